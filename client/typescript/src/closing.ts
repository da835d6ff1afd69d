import { Deferred, Scope, onAbort } from './async.js';
import { codes } from './codes.js';
import { FolkmootError, gaveUp, withUnknownOutcome } from './errors.js';
import { Lease, now } from './lease.js';
import type { Session } from './session.js';
import { PATIENCE_MS } from './sync.js';
import { firstAccepted, isFinal, type Transport } from './transport.js';

/**
 * The silence after which a close asks the next server too. One server must not use up a shutdown.
 */
const HEAD_START_MS = 1000;

/** The steps with which a session ends in order. */
export class Closing {
  /** The reason with which a close ends the session, and the work that relies on it. */
  readonly reason = new FolkmootError(codes.SESSION_ENDED, 'the session was closed');
  /** The functions that stop the work on partitions, and wait for it. */
  readonly stops = new Set<(reason: FolkmootError) => Promise<void>>();
  /** Aborts when the session accepts no more grants and items. */
  readonly taking: Scope;
  /** Resolves when no work relies on the session any more. */
  readonly unused = new Deferred();
  /** Resolves when nothing is left to do, and with an error if the session is left to expire. */
  readonly finished = new Deferred<FolkmootError | undefined>();
  /** Whether the session is being closed, and has not ended for another reason before. */
  hasBegun = false;
  #isRunning = false;

  constructor(
    private readonly session: Session,
    private readonly transport: Transport,
  ) {
    this.taking = new Scope([session.signal]);
    // The end of the session begins its close too, so that no handler and no connection remains.
    onAbort(session.signal, () => queueMicrotask(() => void this.#run()));
  }

  /** The time after which a session that nobody closes ends anyway, or a request gives up. */
  get timeoutMs(): number {
    return Math.min(this.session.timeoutMs, this.session.client.settings.requestTimeoutMs);
  }

  /** Begins the close. With `wanted`, it repeats its request until that signal aborts. */
  begin(wanted?: AbortSignal): Promise<FolkmootError | undefined> {
    if (!this.session.signal.aborted) this.hasBegun = true;
    void this.#run(wanted);
    return this.finished.promise;
  }

  /**
   * Waits for the answers to the releases, leaves and cancelled takes, within the present lease.
   */
  async finishChores(): Promise<void> {
    const { session } = this;
    using lease = new Scope([session.signal], session.lease.until.expiry - now());
    await session.shutdown.waitFor(session.chores.done(), lease.signal);
  }

  async #run(wanted?: AbortSignal): Promise<void> {
    if (this.#isRunning) return;
    this.#isRunning = true;
    const { session } = this;
    const reason = session.failure ?? this.reason;
    const handlers = Promise.allSettled([...this.stops].map(async (stop) => stop(reason)));
    await session.withinLease(handlers);
    await session.withinLease(this.#stopGrants());
    await this.finishChores();
    session.end(this.reason);
    // While a handler runs, the successor must wait until the session expires.
    await handlers;
    this.unused.resolve();
    const failure = session.failure === this.reason ? await this.#request(wanted) : undefined;
    this.transport.disconnect();
    this.finished.resolve(failure);
  }

  /** Stops the work under all grants, and waits for their ends. */
  #stopGrants(): Promise<unknown> {
    const { grants, lease } = this.session;
    this.taking.abort(this.reason);
    // The session's lease is still extended, so work that never ends would keep its grant for ever.
    const last = new Lease(lease.until);
    const all = [...grants];
    for (const grant of all) {
      grant.follow(last);
      grant.stopWork(this.reason);
    }
    return Promise.all(all.map((grant) => grant.ended.promise));
  }

  async #request(wanted: AbortSignal | undefined): Promise<FolkmootError | undefined> {
    const { session, transport } = this;
    const { headers, loop } = session;
    const request = { method: 'DELETE', path: '/v1/session', headers, patienceMs: PATIENCE_MS };
    const attempt = (number: number, signal: AbortSignal) =>
      transport.send(transport.after(loop.server, number), request, signal);
    const { round } = transport;
    using limit = new Scope([wanted], wanted === undefined ? this.timeoutMs : Infinity);
    const attempts = { attempt, isAccepted: isFinal, headStartMs: HEAD_START_MS, round };
    const closed = firstAccepted(attempts, limit.signal);
    await session.shutdown.waitFor(closed, limit.signal);
    limit.abort(new Error('the shutdown timeout has passed'));
    const result = await closed;
    if (result === undefined) return withUnknownOutcome(gaveUp(limit.signal.reason));
    return result.error?.code === codes.SESSION_ENDED ? undefined : result.error;
  }
}
