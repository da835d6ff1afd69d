import { Deferred, Notifier, Scope, race, sleep, type CallOptions } from './async.js';
import type { Client } from './client.js';
import { codes } from './codes.js';
import { FolkmootError, cureOf, gaveUp } from './errors.js';
import { now } from './lease.js';
import { Outage } from './log.js';
import { ServicePause } from './service.js';
import type { Session } from './session.js';

/** The longest time between two checks of a copy's age. */
const AGE_CHECK_MS = 1000;
/** The time that a server can need to report that it has no leader. */
const LEADERLESS_NOTICE_MS = 15_000;

/** Records when a stream of changes was last current. */
export class Freshness {
  session: Session | undefined;
  #confirmedAt = now();
  /**
   * The silence for which the stream counts as current. It is 0 while it is broken, or catches up.
   */
  #quietMs = 0;
  #wasConfirmed = false;

  constructor(private readonly report?: (error: FolkmootError) => void) {}

  /** Records that the stream has caught up. */
  confirm(quietMs: number): void {
    this.#confirmedAt = now();
    this.#quietMs = quietMs;
    this.#wasConfirmed = true;
  }

  /** Records that the cluster can have further changes. */
  lag(): void {
    this.#quietMs = 0;
  }

  /** Records a sign of life, which counts only after the stream has caught up. */
  prolong(): void {
    if (this.#quietMs > 0) this.#confirmedAt = now();
  }

  /** Records an error after which the stream continues. */
  onFailure(error: FolkmootError): void {
    if (this.#wasConfirmed && error.code === codes.NO_LEADER) {
      this.#confirmedAt = Math.min(this.#confirmedAt, now() - LEADERLESS_NOTICE_MS);
    }
    this.#wasConfirmed = false;
    this.lag();
    this.report?.(error);
  }

  age(): number {
    const silenceMs = now() - this.#confirmedAt;
    const ageMs = silenceMs > this.#quietMs ? silenceMs : 0;
    const { session } = this;
    if (session === undefined || session.state === 'active') return Math.ceil(ageMs);
    const renewedAt = session.lease.until.jeopardy - (session.timeoutMs * 2) / 3;
    return Math.ceil(Math.max(ageMs, now() - renewedAt));
  }
}

/** Reads a whole copy, and updates it until an error or until the signal aborts. */
type Updater = (session: Session, signal: AbortSignal) => Promise<void>;

/**
 * A copy of a part of the cluster's state, in this process's memory. Reading it never waits. In an
 * outage, it keeps its last state, logs one warning, and tries again. Close it after its use.
 */
export abstract class LocalCopy implements Disposable {
  /** The last transaction that the copy reflects. */
  zxid = 0n;
  /** @internal */
  readonly freshness = new Freshness((error) => {
    this.#lastFailure = error;
    // A failover usually cures any other error. If it does not, the age leads to a warning.
    if (cureOf(error) !== 'time') this.#report(error);
  });
  readonly #open = new AbortController();
  readonly #begun = new Deferred();
  readonly #changes = new Notifier();
  #hasUnseenChange = false;
  #warn: ((message: string, error: unknown) => void) | undefined;
  /** The time of the last warning, until the copy has been current again. */
  #warnedAt: number | undefined;
  #outage = new Outage();
  #lastFailure: FolkmootError | undefined;

  /**
   * Returns how old the copy may be, in milliseconds. It is 0 while the copy has caught up, its
   * server shows signs of life, and the session is active.
   */
  age(): number {
    return this.freshness.age();
  }

  /** Waits for a change since the last call. It fails once the copy gets no more updates. */
  async changed({ signal }: CallOptions = {}): Promise<void> {
    const open = this.#open.signal;
    if (!this.#hasUnseenChange && !(await this.#changes.wait(open, signal))) {
      throw gaveUp(open.aborted ? open.reason : signal?.reason);
    }
    this.#hasUnseenChange = false;
  }

  /** Ends the updates. */
  close(): void {
    this.#open.abort(new FolkmootError(codes.SESSION_ENDED, 'the local copy was closed'));
  }

  [Symbol.dispose](): void {
    this.close();
  }

  /** @internal Announces an update. The first one is no change. */
  updated(zxid: bigint, hasChanged = true): void {
    this.zxid = zxid;
    if (hasChanged && this.#begun.isSettled) {
      this.#hasUnseenChange = true;
      this.#changes.notify();
    }
    this.#begun.resolve();
  }

  /** @internal Starts the updates, and waits for the first. They end with their source. */
  async keep(
    source: Client | Session,
    subject: string,
    update: Updater,
    { signal }: CallOptions = {},
  ): Promise<void> {
    const own = 'client' in source ? source : undefined;
    const client = 'client' in source ? source.client : source;
    this.#warn = (message, error) => client.log.warn(message, { of: subject, error });
    void this.#watchAge();
    this.#repeat(client, own, update).catch((error) => {
      this.#begun.reject(error);
      this.#open.abort(error);
    });
    using limit = new Scope([signal], own ? client.settings.requestTimeoutMs : Infinity);
    try {
      await race(this.#begun.promise, limit.signal);
    } catch (error) {
      this.close();
      throw error;
    }
  }

  /** Repeats the updater after every error, once the copy has data. It ends with an error. */
  async #repeat(client: Client, own: Session | undefined, update: Updater): Promise<never> {
    using running = new Scope([this.#open.signal, own?.signal ?? client.closed]);
    const { signal } = running;
    for (const pause = new ServicePause(); !signal.aborted;) {
      try {
        const session = own ?? (await client.session({ signal }));
        this.freshness.session = session;
        using attempt = new Scope([signal, session.signal]);
        await update(session, attempt.signal);
        throw gaveUp(attempt.signal.reason);
      } catch (error) {
        this.freshness.lag();
        if (signal.aborted) break;
        if (!this.#begun.isSettled && cureOf(error) !== 'time') throw error;
        this.#report(error);
        await pause.wait(error, signal);
      }
    }
    if (own?.signal.aborted === true && !own.isClosing) {
      this.#warn?.('a local copy is not updated: its session has ended', own.failure);
    }
    throw gaveUp(signal.reason);
  }

  /** Returns the age, and notices whether the copy has been current since the last warning. */
  #observeAge(): number {
    const ageMs = this.age();
    if (this.#warnedAt !== undefined && now() - ageMs > this.#warnedAt) {
      this.#warnedAt = undefined;
      this.#outage = new Outage();
    }
    if (ageMs === 0) this.#lastFailure = undefined;
    return ageMs;
  }

  /** Logs an outage once. */
  #report(error: unknown): void {
    this.#observeAge();
    if (!this.#outage.isNews(error)) return;
    this.#warnedAt = now();
    this.#warn?.('a local copy is not updated: trying again', error);
  }

  /** Logs an outage that outlasts a failover. */
  async #watchAge(): Promise<void> {
    while (await sleep(AGE_CHECK_MS, this.#open.signal)) {
      const { session } = this.freshness;
      const ageMs = this.#observeAge();
      // Without a session, the attempt to get one reports its errors.
      if (session !== undefined && !session.signal.aborted && ageMs >= session.timeoutMs / 2) {
        const cause = this.#lastFailure;
        this.#report(new FolkmootError(codes.NO_ANSWER, `the copy is ${ageMs} ms old`, { cause }));
      }
    }
  }
}
