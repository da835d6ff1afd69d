import { Deferred, Scope, settles, type CallOptions } from './async.js';
import { codes } from './codes.js';
import { FolkmootError, gaveUp } from './errors.js';
import type { Integer } from './json.js';
import { now, type Guard } from './lease.js';
import type { Session } from './session.js';
import { checkMount, wireValue } from './values.js';
import type { News, Wish } from './wishes.js';

/** The number of faults after which the server releases a grant without its outcome. */
const OUTCOME_FAULTS_MAX = 5;

/** A request for a grant of any recipe whose reply has a `token` and a `guard`. */
export interface Hold {
  mount: string;
  /** The operation that grants. The default is `acquire`. */
  operation?: string | undefined;
  /** Its argument, as in `call`. */
  argument?: unknown;
  /** The operation that gives the grant back. The default is `release`. */
  release?: string | undefined;
  /** Further arguments of that operation. */
  releaseWith?: Record<string, unknown> | undefined;
  /**
   * Accepts a grant that the session holds already, in place of waiting for its release. Use it
   * only with a recipe that counts its grants, such as a `reentrant` lock.
   */
  nested?: boolean | undefined;
}

/** A grant as recipes describe it. Its guard is relative to the mount. */
export interface Receipt {
  token: Integer;
  guard: string;
}

export function guardOf(mount: string, { token, guard }: Receipt): Guard {
  return { path: `${mount}/${guard}`, token: BigInt(token) };
}

export function isReceipt(reply: unknown): reply is Receipt {
  const { token, guard } = (reply ?? {}) as Partial<Receipt>;
  return typeof guard === 'string' && (Number.isInteger(token) || typeof token === 'bigint');
}

/** Returns the keys of a call's argument: bytes as they are, and anything else as JSON. */
export function wireArgument(argument: unknown): object {
  return argument instanceof Uint8Array ? wireValue(argument) : { argument };
}

/** The wish for a grant or for the items of a queue, from its request until its release. */
export class Holding {
  readonly mount: string;
  /** A time before the request was sent. */
  readonly askedAt = now();
  /** Resolves with the first answer to the release, and with its error if it has one. */
  readonly answered = new Deferred<FolkmootError | undefined>();
  /** Resolves when the server is done, and with the error of its last step if that has one. */
  readonly ended = new Deferred<FolkmootError | undefined>();
  /** The reason why the release omits its outcome. */
  outcomeRefusal: FolkmootError | undefined;
  state: News['state'] = 'waiting';
  onState: (() => void) | undefined;
  reply: unknown;
  readonly wish: Wish;
  readonly #granted = new Deferred();
  readonly #isNested: boolean;
  /** The grant's entry in the session's set. */
  #key: string | undefined;
  #onWaiting: (() => void) | undefined;
  #faults = 0;

  constructor(
    readonly session: Session,
    { mount, operation, argument, release, releaseWith, nested }: Hold,
  ) {
    session.taking.throwIfAborted();
    this.mount = checkMount(mount);
    this.#isNested = nested === true;
    const releasing = { release, release_with: releaseWith, nested };
    const spec = { mount: this.mount, operation, ...wireArgument(argument), ...releasing };
    this.wish = session.addWish('hold', spec, (news) => this.#receive(news));
    const { name } = (argument ?? {}) as { name?: unknown };
    this.wish.rivalry = `${this.mount} ${typeof name === 'string' ? name : ''}`;
  }

  /**
   * Waits for the reply, and for a lease. If it fails, the server gives back what it has granted.
   */
  async wait({ signal }: CallOptions): Promise<void> {
    const { session } = this;
    const { requestTimeoutMs } = session.client.settings;
    using limit = new Scope([session.taking, signal], requestTimeoutMs);
    this.#onWaiting = () => limit.setTimeout(Infinity);
    try {
      await settles(this.#granted.promise, limit.signal);
      if (!this.#granted.isSettled) throw gaveUp(limit.signal.reason, session.loop.lastFailure);
      await this.#granted.promise;
      // After a failover or a stall of the event loop, a grant can arrive before the next lease.
      limit.setTimeout(requestTimeoutMs);
      while (session.state !== 'active') {
        if (!(await session.loop.renewed.wait(limit.signal))) throw gaveUp(limit.signal.reason);
      }
      session.taking.throwIfAborted();
    } catch (error) {
      this.wish.giveUp();
      throw error;
    } finally {
      this.#onWaiting = undefined;
    }
  }

  #receive(news: News): void {
    const { state, status, error } = news;
    if (this.#granted.isSettled) {
      if (status !== undefined || error !== undefined) this.#recordAttempt(news);
    } else if (state === 'ended' && error !== undefined) {
      this.#granted.reject(error);
    } else if (status === 200) {
      this.#grant((news.body as { reply?: unknown }).reply);
    } else {
      this.#onWaiting?.();
    }
    if (state === 'ended') {
      if (this.#key !== undefined) this.session.heldGrants.delete(this.#key);
      this.#key = undefined;
      this.answered.resolve(error);
      this.ended.resolve(error);
    }
    if (state !== this.state) {
      this.state = state;
      this.onState?.();
    }
  }

  #grant(reply: unknown): void {
    this.reply = reply;
    this.wish.isAsking = false;
    // The later requests need no argument, which can be large.
    this.wish.amend({ argument: undefined, data_hex: undefined });
    if (isReceipt(reply) && !this.#isNested) {
      const key = `${reply.token} ${this.mount}/${reply.guard}`;
      // The request has lacked the holder, as after a refusal, so the server has not noticed this.
      if (this.session.heldGrants.has(key)) {
        this.wish.disown();
        const message = `this session holds ${this.mount}/${reply.guard} already: release it first`;
        return this.#granted.reject(new FolkmootError(codes.HELD, message));
      }
      this.session.heldGrants.add((this.#key = key));
    }
    this.#granted.resolve();
  }

  /** Handles the result of an attempt to release. The server repeats it after a temporary error. */
  #recordAttempt({ state, error }: News): void {
    this.answered.resolve(error);
    if (state !== 'ending' || error === undefined) return;
    const isEarlyFault = error.code === codes.PLUGIN_FAULT && ++this.#faults < OUTCOME_FAULTS_MAX;
    const isTemporary = error.retryable || error.code === codes.INTERNAL_ERROR || isEarlyFault;
    if (!isTemporary) this.outcomeRefusal ??= error;
  }
}
