import { Backlog, Backoff, Scope, settles, sleep, type CallOptions } from './async.js';
import { Claims } from './claims.js';
import type { Client } from './client.js';
import { Closing } from './closing.js';
import { codes } from './codes.js';
import type { Freshness } from './copy.js';
import { Election } from './election.js';
import { FolkmootError, gaveUp, withUnknownOutcome } from './errors.js';
import { Grant, acquire } from './grant.js';
import { Group } from './groups.js';
import { wireArgument, type Hold } from './holding.js';
import { Lease, now } from './lease.js';
import { Lines } from './lines.js';
import { Lock, Semaphore } from './locks.js';
import type { GuardedOptions } from './nodes.js';
import type { Opening } from './opening.js';
import { Queue } from './queue.js';
import { Barrier, Counter, Latch, RateLimit } from './recipes.js';
import { Turns, request, stream, write } from './requests.js';
import type { RequestOptions, WriteOptions } from './requests.js';
import { beginDisposal, type Shutdown } from './shutdown.js';
import { SyncLoop, deadlinesOf } from './sync.js';
import { Tree } from './tree.js';
import { Value, checkMount, route, type WireValue } from './values.js';
import { Follower, Watch, type Transaction, type WatchOptions } from './watch.js';
import type { Receiver, Wish } from './wishes.js';

/** The longest time between two readings of the clock, for those who wait for another state. */
const STATE_CHECK_MS = 100;
/**
 * The pause after a bug of the leader. Each of its panics costs it the instances of all plugins.
 */
const BUG_PAUSE_MS = 5000;

/**
 * The state of a session, by the client's clock. In `jeopardy`, the lease ends soon. With
 * `lease-expired`, the cluster may have ended the session. From both, it can become `active` again.
 */
export type SessionState = 'active' | 'jeopardy' | 'lease-expired' | 'ended';

/**
 * A session with the cluster. It keeps its lease, and moves to another server if its own fails. Its
 * ephemeral nodes, grants and memberships end with it. It keeps the process alive until it is
 * closed.
 *
 * Concurrent writes share requests, so one session is enough for a busy process.
 */
export class Session extends Tree implements AsyncDisposable {
  /** The number by which `folkmoot session list` names the session. */
  readonly id: bigint;
  /** The silence after which the cluster ends the session. */
  readonly timeoutMs: number;
  /** @internal */
  readonly client: Client;
  /** @internal That of the session's service, or else the client's. */
  readonly shutdown: Shutdown;
  /** @internal */
  readonly headers: Record<string, string>;
  /** @internal */
  readonly lease: Lease;
  /** @internal */
  readonly loop: SyncLoop;
  /** @internal */
  readonly closing: Closing;
  /** @internal The grants whose leases last. */
  readonly grants = new Set<Grant>();
  /** @internal */
  readonly claims = new Claims();
  /** @internal */
  readonly lines = new Lines();
  /** @internal The writes with an unknown outcome, for which reads wait. */
  readonly unsettled = new Backlog();
  /** @internal The releases, leaves and takes, for which a close waits. */
  readonly chores = new Backlog();
  /** @internal */
  readonly readTurns = new Turns();
  /**
   * @internal Whether the program has closed the session or its client. Its work then cannot
   * overrun.
   */
  isClosedByProgram = false;
  readonly #life = new AbortController();

  /** @internal */
  constructor(client: Client, shutdown: Shutdown, opening: Opening) {
    super();
    this.client = client;
    this.shutdown = shutdown;
    this.id = BigInt(opening.terms.id);
    this.timeoutMs = opening.terms.timeout_ms;
    this.headers = opening.headers;
    this.lease = new Lease(deadlinesOf(opening.terms, opening.sentAt));
    this.closing = new Closing(this, opening.transport);
    this.loop = new SyncLoop(this, opening);
    void this.loop.run();
  }

  /**
   * Aborts when the session has ended. A client that is cut off cannot notice that, so rely on a
   * grant's signal, or on `state`.
   */
  get signal(): AbortSignal {
    return this.#life.signal;
  }

  /** Reads the clock, and returns the state. */
  get state(): SessionState {
    if (this.signal.aborted) return 'ended';
    const time = now();
    if (time >= this.lease.until.expiry) return 'lease-expired';
    return time >= this.lease.until.jeopardy ? 'jeopardy' : 'active';
  }

  /** Waits until the state differs from the given one, and returns the new one. */
  async stateChanged(from: SessionState, { signal }: CallOptions = {}): Promise<SessionState> {
    using waiting = new Scope([this.signal, signal]);
    while (this.state === from) {
      if (waiting.signal.aborted) throw gaveUp(waiting.signal.reason);
      await sleep(STATE_CHECK_MS, waiting.signal);
    }
    return this.state;
  }

  /**
   * Calls an operation of the plugin at a mount, and returns its reply. Both the argument and the
   * reply are JSON, or else bytes. An integer is a `bigint` if a `number` would round it.
   *
   * A call can wait in the cluster without a limit. The signal cancels that wait, but does not undo
   * what the plugin has done. So take grants with `hold`.
   */
  async call(
    mount: string,
    operation: string,
    argument?: unknown,
    { guards, signal }: GuardedOptions = {},
  ): Promise<unknown> {
    const url = route('call', checkMount(mount));
    const body = { operation, ...wireArgument(argument), guards };
    const called = await this.write<WireValue & { reply?: unknown }>('POST', url, body, { signal });
    return 'reply' in called ? called.reply : new Value(called).data;
  }

  /**
   * Waits for a grant of any recipe. The signal limits only that wait: if it aborts, the session
   * cancels the request, and releases whatever was granted meanwhile.
   */
  hold(hold: Hold, options: CallOptions = {}): Promise<Grant> {
    return acquire(this, hold, options, Grant);
  }

  /**
   * Follows a node, which need not exist. It resolves when the watch has begun, which lasts until
   * the signal aborts or the session ends. Prefer one recursive watch to many small ones.
   */
  watch(path: string, { signal, ...options }: WatchOptions = {}): Promise<Watch> {
    return Watch.open(this, { ...options, path }, signal);
  }

  /** Returns the handle of a lock. The standard mount is `/locks`. */
  lock(mount: string, name: string): Lock {
    return new Lock(this, mount, name);
  }

  /** Returns the handle of a semaphore. The standard mount is `/semaphores`. */
  semaphore(mount: string, name: string): Semaphore {
    return new Semaphore(this, mount, name);
  }

  /** Returns the handle of an election. The standard mount is `/elections`. */
  election(mount: string, name: string): Election {
    return new Election(this, mount, name);
  }

  /** Returns the handle of a queue. The standard mount is `/queues`. */
  queue<Item = unknown>(mount: string, name: string): Queue<Item> {
    return new Queue(this, mount, name);
  }

  /** Returns the handle of a counter. The standard mount is `/counter`. */
  counter(mount: string): Counter {
    return new Counter(this, mount);
  }

  /** Returns the handle of a latch. The standard mount is `/latches`. */
  latch(mount: string, name: string): Latch {
    return new Latch(this, mount, name);
  }

  /** Returns the handle of a barrier. The standard mount is `/barriers`. */
  barrier(mount: string, name: string): Barrier {
    return new Barrier(this, mount, name);
  }

  /** Returns the handle of a rate limit. The standard mount is `/rate-limits`. */
  rateLimit(mount: string, name: string): RateLimit {
    return new RateLimit(this, mount, name);
  }

  /** Returns the handle of a group. */
  group(name: string): Group {
    return new Group(this, name);
  }

  /**
   * Hands the session's work over in order, and closes the session:
   *
   * 1. It stops the work on all partitions, and waits until their handlers have returned.
   * 2. It aborts the signals of all grants, and waits until they are released.
   * 3. It finishes the releases, and returns the items that cancelled takes have got.
   * 4. It ends all watches and calls. The cluster releases the rest, and deletes the ephemeral nodes.
   *
   * Each of the first three steps ends with the lease at the latest. After an error, the session is
   * left to expire.
   */
  async close(): Promise<void> {
    this.isClosedByProgram = true;
    const failure = await this.closing.begin();
    if (failure !== undefined) throw failure;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** @internal */
  get isClosing(): boolean {
    return this.closing.hasBegun;
  }

  /** @internal Aborts when the session accepts no more grants and items. */
  get taking(): AbortSignal {
    return this.closing.taking.signal;
  }

  /** @internal The reason why the session has ended. */
  get failure(): FolkmootError | undefined {
    return this.signal.reason as FolkmootError | undefined;
  }

  /** @internal */
  end(reason: FolkmootError): void {
    this.#life.abort(reason);
    for (const grant of this.grants) grant.end(reason);
  }

  /** @internal */
  addWish(kind: Wish['kind'], spec: Record<string, unknown>, receive: Receiver): Wish {
    this.signal.throwIfAborted();
    return this.loop.wishes.add(kind, spec, receive);
  }

  /** @internal */
  write<T>(method: string, path: string, body?: unknown, options: WriteOptions = {}): Promise<T> {
    return write(this, { method, path, body }, options);
  }

  /** @internal */
  request<T>(method: string, path: string, options: RequestOptions<T> = {}): Promise<T> {
    return request(this, method, path, options);
  }

  /** @internal */
  stream(
    path: string,
    freshness: Freshness,
    signal: AbortSignal,
    receive: (event: string, data: unknown) => void,
  ): Promise<void> {
    return stream(this, path, freshness, signal, receive);
  }

  /**
   * @internal Follows a subtree with its values. It begins with a snapshot, as it does after a gap.
   */
  async mirror(
    path: string,
    freshness: Freshness,
    signal: AbortSignal,
    apply: (transaction: Transaction) => void,
  ): Promise<void> {
    const query = {
      path,
      scope: 'recursive',
      data: true,
      snapshot: true,
      skipsGaps: true,
    } as const;
    await new Follower(this, query, freshness, apply).run(signal);
  }

  /** @internal Calls an operation that frees something, and repeats it after temporary refusals. */
  async settle(mount: string, operation: string, argument: object): Promise<void> {
    for (const pause = new Backoff(); ;) {
      try {
        await this.write('POST', route('call', mount), { operation, argument }, { patient: true });
        return;
      } catch (error) {
        await this.pauseAfter(error, pause, this.signal);
      }
    }
  }

  /**
   * @internal Waits until a request can be repeated after a temporary refusal, and throws any other
   * error. Returns false if the signal has aborted.
   */
  async pauseAfter(error: unknown, pause: Backoff, signal: AbortSignal): Promise<boolean> {
    const { code, retryable } = error as FolkmootError;
    const isBug = code === codes.INTERNAL_ERROR;
    if (!retryable && !isBug && code !== codes.PLUGIN_FAULT) throw error;
    return await sleep(isBug ? BUG_PAUSE_MS : pause.next(), signal);
  }

  /**
   * @internal Waits until the cluster has confirmed an end. The step continues if the wait fails,
   * and must settle at the end of the session.
   */
  async endingStep<T>(
    step: Promise<T>,
    { signal }: CallOptions = {},
    shutdown = this.shutdown,
  ): Promise<T> {
    const { requestTimeoutMs } = this.client.settings;
    this.chores.add(step);
    using limit = new Scope([signal], requestTimeoutMs);
    if (await shutdown.waitFor(step, limit.signal)) return await step;
    // Reads must not wait for ever for a step that a plugin keeps refusing.
    const patience = new Scope([this.signal], requestTimeoutMs);
    this.unsettled.add(settles(step, patience.signal).finally(() => patience.close()));
    const reason: unknown = limit.signal.reason ?? new Error('the shutdown timeout has passed');
    throw withUnknownOutcome(gaveUp(reason, this.loop.lastFailure));
  }

  /**
   * @internal Is like `endingStep`, for a disposal. `await using` runs that before the client's
   * close, so it counts as a part of a shutdown.
   */
  disposalStep(step: Promise<void>): Promise<void> {
    return this.endingStep(step, {}, beginDisposal(this.client.budgets));
  }

  /** @internal Adds work that a close stops first. Returns the function that removes it. */
  onClose(stop: (reason: FolkmootError) => Promise<void>): () => void {
    this.closing.stops.add(stop);
    return () => this.closing.stops.delete(stop);
  }

  /** @internal Waits for work, until the present lease or the session has ended. */
  async withinLease(work: Promise<unknown>): Promise<void> {
    using lease = new Scope([this.signal], this.lease.until.expiry - now());
    await settles(work, lease.signal);
  }
}
