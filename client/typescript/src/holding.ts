import { Deferred, Scope, ignore, settles, type CallOptions } from './async.js';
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

/** Returns the error of a wait for other holders. Contention must not read like an outage. */
export function gaveUpTurn(session: Session, mount: string, reason: unknown): FolkmootError {
  const { lastFailure } = session.loop;
  const isHealthy = lastFailure === undefined && session.state === 'active';
  return gaveUp(reason, lastFailure, isHealthy ? ` while it waited for its turn at ${mount}` : '');
}

/** A reply with the grant of another hold of the session. */
interface Repeat {
  guard: Guard;
  /** The keys of the wish, as they were sent. */
  spec: Record<string, unknown>;
  /** Resolves when the session has released that grant. */
  vacated: Promise<void>;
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
  /** Resolves if the cluster has accepted the request, which must wait for its turn. */
  readonly queued = new Deferred();
  /** The reason why the release omits its outcome. */
  outcomeRefusal: FolkmootError | undefined;
  state: News['state'] = 'waiting';
  onState: (() => void) | undefined;
  reply: unknown;
  wish: Wish;
  /** Settles with the wish's reply. */
  #replied = new Deferred<Repeat | undefined>();
  /** Whether the wish's reply has arrived. That can happen after the refusal of a repetition. */
  #hasReply = false;
  readonly #isNested: boolean;
  /** The time at which the argument's `wait_ms` ends. It is set at the first repeat. */
  #waitsUntil: number | undefined;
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
      for (;;) {
        await settles(this.#replied.promise, limit.signal);
        if (!this.#replied.isSettled) {
          const reason: unknown = limit.signal.reason;
          if (this.queued.isSettled) throw gaveUpTurn(session, this.mount, reason);
          throw gaveUp(reason, session.loop.lastFailure);
        }
        const repeat = await this.#replied.promise;
        if (repeat === undefined) break;
        limit.setTimeout(Infinity);
        await this.#askAgain(repeat, limit.signal);
        limit.setTimeout(requestTimeoutMs);
      }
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

  /** Waits for the release of the session's own grant, and adds a new wish. */
  async #askAgain({ guard, spec, vacated }: Repeat, signal: AbortSignal): Promise<void> {
    const argument = (spec.argument ?? {}) as { wait_ms?: unknown };
    const waitMs = typeof argument.wait_ms === 'number' ? argument.wait_ms : Infinity;
    const until = (this.#waitsUntil ??= this.askedAt + waitMs);
    using patience = new Scope([signal], until - now());
    this.queued.resolve();
    await settles(vacated, patience.signal);
    if (signal.aborted) throw gaveUpTurn(this.session, this.mount, signal.reason);
    if (patience.signal.aborted) {
      const code = waitMs === 0 ? codes.HELD : codes.DEADLINE_EXCEEDED;
      throw new FolkmootError(code, `another hold of this session has ${guard.path}`);
    }
    if (until < Infinity) argument.wait_ms = Math.max(Math.ceil(until - now()), 1);
    this.#replied = new Deferred();
    this.#hasReply = false;
    this.wish = this.session.addWish('hold', spec, (news) => this.#receive(news));
  }

  #receive(news: News): void {
    const { state, status, error } = news;
    if (status === 200 && !this.#hasReply) {
      const repeat = this.#recordReply((news.body as { reply?: unknown }).reply);
      this.#replied.resolve(repeat);
      // The state is that of another hold's grant.
      if (repeat !== undefined) return;
    } else if (this.#replied.isSettled) {
      if (status !== undefined || error !== undefined) this.#recordAttempt(news);
    } else if (state === 'ended' && error !== undefined) {
      this.#replied.reject(error);
    } else {
      if (error === undefined) this.queued.resolve();
      this.#onWaiting?.();
    }
    if (state === 'ended') {
      this.answered.resolve(error);
      this.ended.resolve(error);
    }
    if (state !== this.state) {
      this.state = state;
      this.onState?.();
    }
  }

  #recordReply(reply: unknown): Repeat | undefined {
    const { wish } = this;
    this.#hasReply = true;
    this.reply = reply;
    let repeat: Repeat | undefined;
    if (isReceipt(reply)) {
      const guard = guardOf(this.mount, reply);
      const vacated = this.session.claims.add(guard, wish, this.#isNested);
      if (vacated !== undefined) {
        repeat = { guard, spec: wish.spec(), vacated };
        wish.receive = ignore;
      }
    }
    // The later requests need no argument, which can be large.
    wish.amend({ argument: undefined, data_hex: undefined });
    return repeat;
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
