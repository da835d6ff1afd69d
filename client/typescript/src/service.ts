import { Backoff, Scope, settles, sleep, type CallOptions } from './async.js';
import type { Client } from './client.js';
import { asError, causesOf, cureOf, isCancellation } from './errors.js';
import { now } from './lease.js';
import { Outage } from './log.js';
import type { Session } from './session.js';
import { SHUTDOWN_GAP_MS, Shutdown } from './shutdown.js';

const PAUSE_FIRST_MS = 100;
const PAUSE_LAST_MS = 4000;
/**
 * An operator takes long, and the handshakes of a refused fleet would overload the servers
 * meanwhile.
 */
const PAUSE_FOR_OPERATOR_MS = 30_000;
/** After an attempt that has lasted for this time, the pauses are short again. */
const STEADY_MS = 30_000;
/**
 * The time for which a close can delay the next attempt, which could wait for the former grants.
 */
const CLOSE_HEAD_START_MS = 1000;
/** Limits the closes in the background, in case a proxy passes all requests except these. */
const FORMER_SESSIONS_MAX = 16;

/** The growing pause between the attempts of a service or a local copy. */
export class ServicePause {
  readonly #backoff = new Backoff(PAUSE_FIRST_MS);
  #attemptBegunAt = now();

  async wait(error: unknown, signal: AbortSignal): Promise<void> {
    if (now() - this.#attemptBegunAt >= STEADY_MS) this.#backoff.reset();
    const lastMs = cureOf(error) === 'operator' ? PAUSE_FOR_OPERATOR_MS : PAUSE_LAST_MS;
    await sleep(this.#backoff.next(lastMs), signal);
    this.#attemptBegunAt = now();
  }
}

/**
 * The sessions that a service no longer uses. Each repeats its close until the cluster confirms it.
 * After an outage, it would otherwise keep its grants for another timeout.
 */
class FormerSessions {
  #all: { session: Session; wanted: AbortController }[] = [];

  /** Closes a session. Resolves when no work relies on it, without waiting for the cluster. */
  async add(session: Session): Promise<void> {
    this.#all = this.#all.filter((former) => !former.session.closing.finished.isSettled);
    if (this.#all.length === FORMER_SESSIONS_MAX) this.#all.shift()?.wanted.abort();
    const wanted = new AbortController();
    this.#all.push({ session, wanted });
    void session.closing.begin(wanted.signal);
    await session.closing.unused.promise;
  }

  /** Gives the closes a last chance: the budget of a shutdown, or else the last session's lease. */
  async finish(isShutdown: boolean): Promise<void> {
    const last = this.#all.at(-1)?.session;
    if (last === undefined) return;
    const leaseMs = Math.max(last.lease.until.expiry - now(), CLOSE_HEAD_START_MS);
    using limit = new Scope([], isShutdown ? Infinity : Math.min(leaseMs, last.closing.timeoutMs));
    const closes = Promise.all(this.#all.map(({ session }) => session.closing.finished.promise));
    await settles(closes, limit.signal);
    for (const { wanted } of this.#all) wanted.abort();
    await closes;
  }
}

/** The result of a service's work in one session. If it repeats, the error is the reason. */
export interface Verdict {
  repeats: boolean;
  error?: Error | undefined;
}

/** The work of a service in one session. The signal aborts at the shutdown. */
type Attempt = (session: Session, shutdown: AbortSignal) => Promise<Verdict>;

/** The loop of all services. It makes each attempt in a new session. */
export async function serve(
  client: Client,
  attempt: Attempt,
  { signal }: CallOptions = {},
): Promise<void> {
  client.checkOpen();
  using requested = new Scope([signal, client.shutdown.signal]);
  const shutdown = new Shutdown(requested.signal, client.budgets, SHUTDOWN_GAP_MS);
  const former = new FormerSessions();
  const service = repeatAttempts(client, attempt, shutdown, former).finally(() =>
    former.finish(shutdown.signal.aborted),
  );
  client.services.add(service);
  await service;
}

async function repeatAttempts(
  client: Client,
  attempt: Attempt,
  shutdown: Shutdown,
  former: FormerSessions,
): Promise<void> {
  const { signal } = shutdown;
  const pause = new ServicePause();
  let outage = new Outage();
  for (let hadSession = false; !signal.aborted;) {
    const session = await client.openSession(shutdown, signal).catch(asError);
    let error: Error | undefined;
    if (session instanceof Error) {
      if (!hadSession && !signal.aborted && cureOf(session) !== 'time') throw session;
      error = session;
    } else {
      hadSession = true;
      outage = new Outage();
      const verdict = await attempt(session, signal).finally(() => former.add(session));
      error = verdict.error;
      if (!verdict.repeats && error !== undefined) throw error;
      if (!verdict.repeats) return;
      using headStart = new Scope([signal], CLOSE_HEAD_START_MS);
      await settles(session.closing.finished.promise, headStart.signal);
    }
    if (signal.aborted) return;
    client.log[outage.isNews(error) ? 'warn' : 'debug']('trying again with a new session', {
      error,
    });
    await pause.wait(error, signal);
  }
}

/** Runs work, and returns its error if it fails. */
export async function failureOf(work: () => unknown): Promise<Error | undefined> {
  try {
    await work();
    return undefined;
  } catch (thrown) {
    return asError(thrown);
  }
}

/** Returns the verdict on work that a loss has stopped. The stop can cause any error. */
export function afterLoss(client: Client, loss: Error, error: Error | undefined): Verdict {
  if (error !== undefined && !isCancellation(error) && !causesOf(error).includes(loss)) {
    client.log.warn('the work has failed after a loss', { loss, error });
  }
  return { repeats: true, error: loss };
}

/** Returns the verdict on work that has ended without a loss of its grant. */
export function judge(session: Session, shutdown: AbortSignal, error: Error | undefined): Verdict {
  const { failure } = session;
  if (failure !== undefined && failure !== session.closing.reason) {
    return afterLoss(session.client, failure, error);
  }
  if (shutdown.aborted && causesOf(error).includes(shutdown.reason)) return { repeats: false };
  return { repeats: error !== undefined && cureOf(error) !== undefined, error };
}

/** Runs work that must stop when its session ends, and again in each new session. */
export function repeat(
  client: Client,
  work: (session: Session, stop: AbortSignal) => unknown,
  options?: CallOptions,
): Promise<void> {
  const attempt: Attempt = async (session, shutdown) => {
    using stop = new Scope([shutdown, session.signal]);
    return judge(session, shutdown, await failureOf(() => work(session, stop.signal)));
  };
  return serve(client, attempt, options);
}
