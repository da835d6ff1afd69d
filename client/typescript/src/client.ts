import { Backlog, Scope, ignore, race, type CallOptions } from './async.js';
import { Cache } from './cache.js';
import { codes } from './codes.js';
import { settingsOf, type Config, type Settings } from './config.js';
import { consume, type Consumer, type ItemWork } from './consume.js';
import { Credentials } from './credentials.js';
import { FolkmootError, gaveUp, hasCode } from './errors.js';
import type { Grant } from './grant.js';
import { Discovery, Router, type Membership } from './groups.js';
import { joinService } from './join.js';
import { lead, type Campaign, type LeaderWork } from './lead.js';
import { now } from './lease.js';
import { attemptScope, type LockOptions, type TryOptions } from './locks.js';
import { Log } from './log.js';
import { open } from './opening.js';
import { Overruns } from './overrun.js';
import { Servers } from './servers.js';
import { ServicePause, repeat } from './service.js';
import { Session } from './session.js';
import { Budgets, Shutdown } from './shutdown.js';
import { Transport } from './transport.js';

/** Limits the wait for the response that shows whether a session has outlived its lease. */
const VERDICT_PATIENCE_MS = 1000;

/**
 * The connection of a process to one cluster. It takes locks, runs services and keeps caches, all
 * across the expiry of sessions. Close it at the end, as `await using` does.
 *
 * `lead`, `consume`, `join` and `run` are services. Each runs until its `signal` aborts or the
 * client is closed, and then waits for its work. The manual's page "Services" has their contract.
 */
export class Client implements AsyncDisposable {
  /** @internal */
  readonly settings: Settings;
  /** @internal */
  readonly log: Log;
  /** @internal */
  readonly servers: Servers;
  /** @internal The connections of reads and streams. */
  readonly transport: Transport;
  /** @internal */
  readonly budgets: Budgets;
  /** @internal It begins with `close`, and is the last part of the shutdowns before it. */
  readonly shutdown: Shutdown;
  /** @internal */
  readonly services = new Backlog();
  /** @internal */
  readonly credentials: Credentials;
  readonly #sessions = new Set<Session>();
  readonly #closing = new AbortController();
  readonly #closed = new AbortController();
  #close: Promise<void> | undefined;
  #shared: Session | undefined;
  #opening: Promise<Session> | undefined;

  /** Checks a configuration, and reads its files. It sends nothing: the first call connects. */
  constructor(config: Config) {
    this.settings = settingsOf(config);
    this.log = new Log(config.logger);
    this.credentials = new Credentials(this.settings);
    this.servers = new Servers(this.settings.endpoints, this.settings.connectTimeoutMs);
    this.transport = this.newTransport();
    this.budgets = new Budgets(this.settings.shutdownTimeoutMs, this.log);
    this.shutdown = new Shutdown(this.#closing.signal, this.budgets, Infinity);
  }

  /**
   * Returns the session that all callers share, and opens another if that has ended. So call it for
   * each piece of work, such as a request. The grants of a former session stay lost.
   */
  async session({ signal }: CallOptions = {}): Promise<Session> {
    if (this.#shared?.state === 'lease-expired') {
      // After a stall of the process, a call can come before the news that the session has ended.
      using brief = new Scope([signal], VERDICT_PATIENCE_MS);
      await this.#shared.stateChanged('lease-expired', brief).catch(ignore);
    }
    this.closed.throwIfAborted();
    if (this.#shared?.signal.aborted === false && !this.#shared.isClosing) return this.#shared;
    this.#opening ??= this.newSession()
      .then((session) => (this.#shared = session))
      .finally(() => (this.#opening = undefined));
    return race(this.#opening, signal);
  }

  /**
   * Opens a session of your own. It lasts until it or the client is closed, or until it expires.
   */
  newSession({ signal }: CallOptions = {}): Promise<Session> {
    return this.openSession(this.shutdown, signal);
  }

  /**
   * Waits for a lock in the shared session, also if that expires or the mount is throttled
   * meanwhile. The callers in one process exclude each other too. The standard mount is `/locks`.
   */
  lock(mount: string, name: string, options: LockOptions = {}): Promise<Grant> {
    return this.#insist((session) => session.lock(mount, name).acquire(options), options, true);
  }

  /**
   * Is like `lock`, but returns undefined if others hold or await the lock for longer than
   * `waitMs`. If the cluster does not answer, it fails with a retryable error, because the lock can
   * be free.
   */
  async tryLock(
    mount: string,
    name: string,
    options: LockOptions & TryOptions = {},
  ): Promise<Grant | undefined> {
    using limit = attemptScope(options);
    const deadline = now() + (options.waitMs ?? 0);
    const attempt = (session: Session) => {
      const waitMs = Math.max(Math.ceil(deadline - now()), 0);
      return session.lock(mount, name).tryAcquire({ ...options, waitMs, signal: limit.signal });
    };
    return await this.#insist(attempt, limit, false);
  }

  /**
   * Calls the work whenever the candidate leads, and resigns when it has returned. `stop` aborts at
   * jeopardy, at a loss or revocation, and at the shutdown. After a loss, it campaigns again.
   * Otherwise it treats the work's result as `run` does.
   */
  lead(campaign: Campaign, work: LeaderWork, options?: CallOptions): Promise<void> {
    return lead(this, campaign, work, options);
  }

  /**
   * Calls the work for one item at a time, keeps the item reserved meanwhile, and then acknowledges
   * it. If the work fails, that is logged, and the item returns after a growing delay. A shutdown
   * does not stop the work, so the present item can finish.
   */
  consume<Item = unknown>(
    consumer: Consumer,
    work: ItemWork<Item>,
    options?: CallOptions,
  ): Promise<void> {
    return consume(this, consumer, work, options);
  }

  /** Keeps this process a member of a group, and leaves at the shutdown. */
  join(membership: Membership, options?: CallOptions): Promise<void> {
    return joinService(this, membership, options);
  }

  /**
   * Calls the work with a session, and again with a new one whenever that has expired. `stop`
   * aborts at the end of the session and at the shutdown, so do not rely on it for mutual
   * exclusion.
   *
   * It resolves when the work has succeeded. After an error that time or an operator can cure, also
   * as the `cause` of your own, it logs that and calls the work again. It rejects with any other.
   */
  run(
    work: (session: Session, stop: AbortSignal) => unknown,
    options?: CallOptions,
  ): Promise<void> {
    const overruns = new Overruns(this, 'run');
    const watched = async (session: Session, stop: AbortSignal) => {
      const returned = overruns.watch(stop, session.signal, () => session.isClosedByProgram);
      try {
        await work(session, stop);
      } finally {
        returned();
      }
    };
    return repeat(this, watched, options);
  }

  /**
   * Keeps a copy of a subtree, which need not exist. It waits for the first state, even while the
   * cluster is unreachable. The signal limits only that wait.
   */
  cache(path: string, options?: CallOptions): Promise<Cache> {
    return Cache.open(this, path, options);
  }

  /** Keeps a copy of a group's members, as `cache` does for nodes. */
  discover(group: string, options?: CallOptions): Promise<Discovery> {
    return Discovery.open(this, group, options);
  }

  /** Keeps a copy of a group's partition map, as `cache` does for nodes. */
  router(group: string, options?: CallOptions): Promise<Router> {
    return Router.open(this, group, options);
  }

  /**
   * Returns the id of the cluster. A store must record it with its data, and refuse another one.
   */
  async clusterId({ signal }: CallOptions = {}): Promise<string> {
    const session = await this.session({ signal });
    return (await session.request<{ cluster: string }>('GET', '/v1/whoami', { signal })).cluster;
  }

  /**
   * Shuts all services down, waits for their work, and then closes all sessions and local copies.
   * So the work of a service must not await this. If the cluster does not answer within the
   * shutdown timeout, it logs that, and leaves the sessions to expire. Nothing keeps the process
   * alive then.
   */
  close(): Promise<void> {
    return (this.#close ??= this.#closeAll());
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** @internal Aborts when the services have returned, and the client opens no more sessions. */
  get closed(): AbortSignal {
    return this.#closed.signal;
  }

  /** @internal */
  checkOpen(): void {
    if (this.#closing.signal.aborted) throw clientClosed();
  }

  /** @internal */
  newTransport(): Transport {
    // If the lease of a session has expired, the cluster can still have the session, so it counts.
    const hasLiveSession = () => this.#sessions.values().some(({ signal }) => !signal.aborted);
    return new Transport(this.servers, this.credentials, hasLiveSession);
  }

  /** @internal */
  async openSession(shutdown: Shutdown, signal: AbortSignal | undefined): Promise<Session> {
    using wanted = new Scope([this.closed, signal]);
    const session = new Session(this, shutdown, await open(this, wanted.signal));
    this.budgets.recordRecovery();
    this.#sessions.add(session);
    void session.closing.finished.promise.then(() => this.#sessions.delete(session));
    if (this.closed.aborted) await session.closing.begin();
    this.closed.throwIfAborted();
    if (this.settings.learnServers === true) void this.servers.keepLearning(session);
    return session;
  }

  /** Makes attempts in the shared session, until one does not fail for the end of that session. */
  async #insist<T>(
    attempt: (session: Session) => Promise<T>,
    { signal }: CallOptions,
    awaitsMount: boolean,
  ): Promise<T> {
    using wanted = new Scope([this.closed, signal]);
    for (const pause = new ServicePause(); ;) {
      const session = await this.session(wanted);
      try {
        return await attempt(session);
      } catch (error) {
        // A plugin can reject a call with any code.
        const hasExpired = hasCode(error, codes.SESSION_ENDED) && session.taking.aborted;
        const failure = error as FolkmootError;
        const isThrottled = hasCode(error, codes.MOUNT_THROTTLED) && failure.retryable;
        if (!hasExpired && !(isThrottled && awaitsMount)) throw error;
        await pause.wait(error, wanted.signal);
        if (wanted.signal.aborted) throw gaveUp(wanted.signal.reason, failure);
      }
    }
  }

  async #closeAll(): Promise<void> {
    this.#closing.abort();
    await this.services.done();
    this.#closed.abort(clientClosed());
    const close = (session: Session) =>
      session.close().catch((error: unknown) => {
        this.log.debug('a session is left to expire', { session: session.id, error });
      });
    await Promise.all([...this.#sessions].map(close));
    this.transport.disconnect();
  }
}

function clientClosed(): FolkmootError {
  return new FolkmootError(codes.SESSION_ENDED, 'the client is closed: create another one');
}
