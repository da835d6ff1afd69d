import { setImmediate as nextTurn } from 'node:timers/promises';

import { Backoff, Deferred, Notifier, Scope, sleep } from './async.js';
import { codes } from './codes.js';
import { FolkmootError, describe, errorIn } from './errors.js';
import type { Integer } from './json.js';
import { now, type Deadlines } from './lease.js';
import type { Opening } from './opening.js';
import type { Session } from './session.js';
import { isFinal, type Result } from './transport.js';
import { WishList, type Batch, type News } from './wishes.js';

/** Servers give up on a request of a session after 5 s. A longer silence is a failure. */
export const PATIENCE_MS = 6000;
/** The silence after which a session that watches or waits wants a sign of life from its server. */
export const QUIET_MS = 2000;
/** The time after which a server answers a request whose versions still lack replies. */
const VERSION_WAIT_MS = 500;
/** The wait of a request that had no room for all wishes. */
const PARTIAL_WAIT_MS = 100;

/** The durations of a lease, which count from before their request was sent. */
export interface Terms {
  lease_ms: number;
  jeopardy_ms: number;
  next_ms: number;
}

interface Synced extends Terms {
  answered: number;
  seen: Integer;
  wishes: Parameters<WishList['receive']>[0][];
  watches: { id: number; mark: string }[];
}

export function deadlinesOf(terms: Terms, sentAt: number): Deadlines {
  return { jeopardy: sentAt + terms.jeopardy_ms, expiry: sentAt + terms.lease_ms };
}

/** Turns a success with foreign JSON, such as a proxy's, into a failure. */
function checked(result: Result): Result {
  const { wishes, watches } = (result.body ?? {}) as Partial<Synced>;
  if (result.error !== undefined || (Array.isArray(wishes) && Array.isArray(watches)))
    return result;
  const message = 'the response is not that of a Folkmoot server: check the endpoints';
  return { ...result, error: new FolkmootError(codes.BAD_REPLY, message, { retryable: true }) };
}

function errorInNews({ status = 0, body }: News): FolkmootError | undefined {
  if (status < 300) return undefined;
  const message = `the server has answered with status ${status}, but without an error`;
  return errorIn(body) ?? new FolkmootError(codes.BAD_REPLY, message, { outcomeUnknown: true });
}

/**
 * The one repeated request that carries a session's lease, writes, grants, members and watches. The
 * manual's page "Write a client" specifies it.
 */
export class SyncLoop {
  readonly wishes: WishList;
  /** Announces each lease. */
  readonly renewed = new Notifier();
  /** Announces the first response after a move to another server. */
  readonly moved = new Notifier();
  /** The time of that response. */
  movedAt = -Infinity;
  /** The place of the next request's server among the endpoints. */
  server: number;
  /** The reason why the last request has failed, if it has. */
  lastFailure: FolkmootError | undefined;
  /** The time that the link needs for any response. A single slow response does not raise it. */
  roundTripMs = 0;
  readonly #session: Session;
  readonly #opening: Opening;
  readonly #pause = new Backoff();
  /** The usual time between two leases. */
  readonly #everyMs: number;
  /** The time that a response may take beyond its wait on a fast link. */
  readonly #usualGraceMs: number;
  #leaseDue: number;
  /** The time that the slowest of the recent responses has taken beyond its wait. */
  #latencyMs: number;
  #seen = 0n;
  #failures = 0;
  #isMoving = false;
  /** Whether the next request must not wait, because the last one has got no response. */
  #isUrgent = false;
  /**
   * Whether the cluster may be unreachable. A write without a version can still fail without an
   * effect.
   */
  #isInDoubt = false;
  /** The time of the last response that has answered a version, or has left none unanswered. */
  #progressedAt = now();
  #changed = new Deferred<undefined>();

  constructor(session: Session, opening: Opening) {
    const { terms, sentAt } = opening;
    this.#session = session;
    this.#opening = opening;
    this.server = opening.server;
    this.#everyMs = terms.next_ms;
    this.#usualGraceMs = Math.min(terms.next_ms, PATIENCE_MS);
    this.#leaseDue = sentAt + terms.next_ms;
    this.#latencyMs = now() - sentAt;
    this.wishes = new WishList(terms.next_request - 1, () => this.#changed.resolve(undefined));
  }

  /** Repeats the request until the session ends. */
  async run(): Promise<void> {
    const session = this.#session;
    void this.#logJeopardy();
    try {
      // The callers that have just got their results share the next request.
      for (await nextTurn(); !session.signal.aborted; await nextTurn()) await this.#exchange();
    } catch (cause) {
      session.client.log.error('a response cannot be applied', { error: cause });
      this.#end(`a response cannot be applied: ${describe(cause)}`, cause);
    }
  }

  /** Continues at the next server. */
  moveOn(): void {
    this.#leaveServer();
    // Behind a balancer, only a new connection leads to another server.
    this.#opening.transport.disconnect();
  }

  #leaveServer(): void {
    this.server = this.#opening.transport.after(this.server);
    this.#isMoving = true;
  }

  async #exchange(): Promise<void> {
    const { signal } = this.#session;
    const { transport, headers } = this.#opening;
    this.#changed = new Deferred();
    const batch = this.wishes.compose(!this.#isInDoubt);
    const { waitMs, patienceMs } = this.#times(batch);
    const body = batch.body(this.#seen, waitMs);
    const request = { method: 'POST', path: '/v1/session/sync', headers, body, patienceMs };
    const sentAt = now();
    const response = transport.send(this.server, request, signal).then(checked);
    using pending = new Scope([signal]);
    // Late responses raise the patience, but must not let a hanging server cost the lease.
    const usualMs = Math.min(patienceMs, waitMs + this.#usualGraceMs);
    void this.#keepLease(usualMs + this.#everyMs / 8, pending.signal);
    // A change supersedes a request that only waits for news. Its response could undo a later one.
    const onlyWaits = batch.versions.length === 0 && waitMs > 0;
    const result = await (onlyWaits ? Promise.race([response, this.#changed.promise]) : response);
    pending.abort();
    this.#isUrgent = result === undefined || result.error !== undefined;
    if (result === undefined || signal.aborted) return;
    if (result.error === undefined) {
      this.#measure(result.body as Synced, now() - sentAt - waitMs);
      this.#apply(batch, result.body as Synced, sentAt);
    } else {
      this.#fail(batch, result, result.error);
      await sleep(this.#pause.next(Math.min(this.#everyMs / 4, 500)), signal);
    }
  }

  /** Records the time that a response has taken beyond its wait. */
  #measure({ lease_ms }: Terms, latencyMs: number): void {
    // A server can send a lease before the wait ends. That response does not measure the link.
    if (latencyMs <= 0) return;
    // News without a lease can end the wait early, so it is no sign of a quick link.
    if (lease_ms > 0) {
      this.roundTripMs = Math.min(latencyMs, this.#latencyMs);
      this.#latencyMs /= 2;
    }
    this.#latencyMs = Math.max(latencyMs, this.#latencyMs);
  }

  /** Sends heartbeats to the other servers while a response takes longer than usual. */
  async #keepLease(firstMs: number, pending: AbortSignal): Promise<void> {
    // In the session's own pool, a failed heartbeat would close the connection of the slow request.
    const { transport } = this.#session.client;
    const patienceMs = Math.max(this.#usualGraceMs, 2 * this.roundTripMs);
    const headers = { ...this.#opening.headers, 'folkmoot-seen': String(this.#seen) };
    const request = { method: 'POST', path: '/v1/session/heartbeat', headers, patienceMs };
    let server = transport.after(this.server);
    for (let pauseMs = firstMs; await sleep(pauseMs, pending);) {
      const sentAt = now();
      const result = await transport.send(server, request, pending);
      const terms = result.body as Terms | null | undefined;
      if (terms && terms.lease_ms > 0) {
        this.#extend(deadlinesOf(terms, sentAt));
        pauseMs = sentAt + this.#everyMs - now();
      } else {
        server = transport.after(server);
        pauseMs = this.#everyMs / 8;
      }
    }
  }

  /** Warns once for each jeopardy, because it stops the work on all grants and partitions. */
  async #logJeopardy(): Promise<void> {
    const session = this.#session;
    const { client, lease, signal } = session;
    while (!signal.aborted) {
      // After a stall of the process, the next lease can arrive before the timer fires.
      const { jeopardy } = lease.until;
      using due = new Scope([signal], jeopardy - now());
      await this.renewed.wait(due.signal);
      if (signal.aborted || now() < jeopardy) continue;
      const facts = { session: session.id, ...(this.lastFailure && { error: this.lastFailure }) };
      client.log.warn('a session is in jeopardy: its lease was not extended in time', facts);
      while (session.state !== 'active' && !signal.aborted) await this.renewed.wait(signal);
    }
  }

  #extend(until: Deadlines): void {
    this.#session.lease.extend(until);
    this.renewed.notify();
  }

  /**
   * Returns how long the server may wait for news, and the time after which it counts as silent.
   */
  #times(batch: Batch): { waitMs: number; patienceMs: number } {
    let waitMs = Math.max(Math.floor(this.#leaseDue - now()), 0);
    if (batch.versions.length > 0 && this.#failures === 0) {
      waitMs = Math.min(waitMs, VERSION_WAIT_MS);
    } else if (this.#isUrgent) {
      waitMs = 0;
    } else if (batch.isPartial) {
      waitMs = Math.min(waitMs, PARTIAL_WAIT_MS);
    }
    const usualGraceMs = this.#usualGraceMs;
    // Two silent servers in a row must not cost the lease.
    let graceMs = this.#failures > 0 ? usualGraceMs / 2 : usualGraceMs;
    if (this.wishes.isListening) {
      waitMs = Math.min(waitMs, QUIET_MS);
      graceMs = Math.min(graceMs, 1.5 * QUIET_MS - waitMs);
    }
    // If no server was quick enough, all may be slow. Half of the lease stays for the other
    // servers.
    const rounds = 1 + Math.floor(this.#failures / this.#opening.transport.round);
    const slowMs = Math.min(2 * this.#latencyMs, (this.#session.lease.until.expiry - now()) / 2);
    const limitMs = Math.min(Math.max(graceMs * rounds, slowMs), 3 * usualGraceMs);
    // However little of the lease is left, no server is quicker than the link.
    return { waitMs, patienceMs: waitMs + Math.max(limitMs, 1.5 * this.roundTripMs) };
  }

  #apply(batch: Batch, body: Synced, sentAt: number): void {
    const session = this.#session;
    const lease = body.lease_ms > 0 ? deadlinesOf(body, sentAt) : undefined;
    const hasAnswers = body.answered > batch.answered;
    if (body.seen > this.#seen) this.#seen = BigInt(body.seen);
    // A lease that an operator withholds has a time for the next attempt too.
    if (body.next_ms > 0) this.#leaseDue = sentAt + body.next_ms;
    if (lease !== undefined || hasAnswers) session.client.budgets.recordRecovery();
    this.#failures = 0;
    this.#isInDoubt = false;
    this.lastFailure = undefined;
    this.#pause.reset();
    if (this.#isMoving) {
      this.#isMoving = false;
      this.movedAt = now();
      this.moved.notify();
    }
    // A server whose disk hangs can still extend leases.
    const isStalled = batch.versions.length > 0 && !hasAnswers;
    const hasHung = isStalled && now() - this.#progressedAt > PATIENCE_MS + this.#everyMs;
    if (hasHung) this.moveOn();
    if (hasHung || !isStalled) this.#progressedAt = now();

    this.wishes.answer(batch, body.answered);
    for (const news of body.wishes) {
      this.wishes.receive({ ...news, lease, error: errorInNews(news) });
    }
    for (const news of body.watches) {
      const watch = this.wishes.watches.get(news.id);
      if (watch !== undefined) watch.mark = news.mark;
      watch?.receive(news);
    }
    if (lease !== undefined) this.#extend(lease);
  }

  #fail(batch: Batch, result: Result, error: FolkmootError): void {
    const session = this.#session;
    session.client.log.debug('a request has failed', { session: session.id, error });
    if (error.code === codes.SESSION_ENDED) {
      return this.#end('it has expired, with its grants: open another one');
    }
    if (error.code === codes.WRONG_NUMBER || error.code === codes.NUMBER_REUSED) {
      return this.#end(`its writes are out of order: ${error.message}`, error);
    }
    const isRefusal = isFinal(result) && result.status >= 300 && result.status < 500;
    this.#failures++;
    this.#isInDoubt = !isRefusal;
    this.lastFailure = error;
    if (isRefusal) this.wishes.recordRefusal(batch, result.status, error);
    else this.wishes.recordFailure(batch, result);
    if (result.status !== 429) {
      this.#leaveServer();
      for (const watch of this.wishes.watches.values()) watch.fail(error, false);
    }
    // No server would ever report the end of a session whose requests it refuses.
    if (isRefusal && session.state === 'lease-expired') {
      this.#end(`the servers refuse its requests: ${error.message}`, error);
    }
  }

  #end(reason: string, cause?: unknown): void {
    const message = `the session has ended, because ${reason}`;
    this.#session.end(new FolkmootError(codes.SESSION_ENDED, message, { cause }));
  }
}
