import { ignore, type CallOptions } from './async.js';
import { codes } from './codes.js';
import { hasCode, type FolkmootError } from './errors.js';
import { Grant, acquire } from './grant.js';
import type { Integer } from './json.js';
import type { Session } from './session.js';
import { checkMount, route } from './values.js';

/** A name at a mount. Creating a handle sends nothing. */
export abstract class Recipe {
  readonly session: Session;
  readonly mount: string;
  readonly name: string;

  /** @internal */
  constructor(session: Session, mount: string, name: string) {
    this.session = session;
    this.mount = checkMount(mount);
    this.name = name;
  }

  /** @internal */
  protected call<T>(operation: string, argument: object, { signal }: CallOptions): Promise<T> {
    const named = { name: this.name, ...argument };
    return this.session.call(this.mount, operation, named, { signal }) as Promise<T>;
  }
}

/** A 64-bit number at a mount of the plugin `counter`. Each addition counts exactly once. */
export class Counter {
  readonly #session: Session;
  readonly #mount: string;

  /** @internal */
  constructor(session: Session, mount: string) {
    this.#session = session;
    this.#mount = mount;
  }

  /** Adds to the number, and returns the sum. */
  add(amount: number | bigint, options?: CallOptions): Promise<bigint> {
    return this.#call('add', { amount }, options);
  }

  /** Returns the number, with all additions that were acknowledged before. */
  get(options?: CallOptions): Promise<bigint> {
    return this.#call('read', {}, options);
  }

  /** Sets the number to 0, and returns its previous value. */
  reset(options?: CallOptions): Promise<bigint> {
    return this.#call('reset', {}, options);
  }

  async #call(operation: string, argument: object, options?: CallOptions): Promise<bigint> {
    const reply = await this.#session.call(this.#mount, operation, argument, options);
    return BigInt((reply as { total: Integer }).total);
  }
}

/**
 * Holds back all who wait until it has been counted down. A latch that was never closed is open.
 */
export class Latch extends Recipe {
  /** Closes the latch for so many counts, unless it is closed already. Returns its count. */
  async close(count: number, options: CallOptions = {}): Promise<number> {
    return (await this.call<{ count: number }>('close', { count }, options)).count;
  }

  /** Counts down by one, and returns the count. At 0, the latch is open. */
  async countDown(options: CallOptions = {}): Promise<number> {
    return (await this.call<{ count: number }>('count_down', {}, options)).count;
  }

  /** Opens the latch, whatever its count is. */
  async open(options: CallOptions = {}): Promise<void> {
    await this.call('open', {}, options);
  }

  /** Waits until the latch is open. */
  async wait({ signal }: CallOptions = {}): Promise<void> {
    const body = { operation: 'wait', argument: { name: this.name } };
    await this.session.write('POST', route('call', this.mount), body, { signal, isHarmless: true });
  }
}

/** A participant inside a barrier. Its `release` leaves without waiting for the others. */
export class Participant extends Grant {
  /** Leaves the barrier, and waits until all others have left. The signal limits only that wait. */
  async leave(options: CallOptions = {}): Promise<void> {
    const { session, receipt } = this;
    const { mount } = this.holding;
    const signal = options.signal === this.signal ? undefined : options.signal;
    // The server never cancels a release that waits, so this is an ordinary call.
    this.disown();
    try {
      await session.call(mount, 'leave', receipt, { signal });
    } catch (error) {
      // The call can have failed before it has left.
      session.settle(mount, 'leave', { ...receipt, wait_ms: 0 }).catch(ignore);
      throw error;
    }
  }
}

/** A double barrier: participants enter together, and leave together. */
export class Barrier extends Recipe {
  /** Waits until at least this many participants are at the barrier. */
  enter(participants: number, options: CallOptions = {}): Promise<Participant> {
    const argument = { name: this.name, participants };
    const leaving = { release: 'leave', releaseWith: { wait_ms: 0 } };
    const hold = { mount: this.mount, operation: 'enter', argument, ...leaving };
    return acquire(this.session, hold, options, Participant);
  }
}

/** A named token bucket for the whole cluster. The configuration of its mount sets the rate. */
export class RateLimit extends Recipe {
  /** Waits until the permits are available. Requests are served in their order. */
  async take(permits = 1, options: CallOptions = {}): Promise<void> {
    await this.call('take', { permits }, options);
  }

  /**
   * Takes the permits if they are available. Otherwise it returns the time after which they can be.
   */
  async tryTake(
    permits = 1,
    options: CallOptions = {},
  ): Promise<{ granted: boolean; retryAfterMs: number }> {
    try {
      await this.call('take', { permits, wait_ms: 0 }, options);
      return { granted: true, retryAfterMs: 0 };
    } catch (error) {
      if (!hasCode(error, codes.LIMITED)) throw error;
      const retryAfterMs = Number((error as FolkmootError).details.retry_after_ms ?? 1);
      return { granted: false, retryAfterMs };
    }
  }
}
