import { Backoff, Deferred, Notifier, Scope, race, settles, sleep } from './async.js';
import type { CallOptions } from './async.js';
import { codes } from './codes.js';
import { Freshness } from './copy.js';
import { FolkmootError, asError, errorIn, gaveUp } from './errors.js';
import type { Integer } from './json.js';
import { statOf, type Stat, type WireStat } from './nodes.js';
import type { Session } from './session.js';
import { QUIET_MS } from './sync.js';
import { Value, checkPath, type WireValue } from './values.js';

/** The size of the unread changes from which a watch is left out of the requests. */
const BACKLOG_BYTES_MAX = 1 << 20;
/** The size of a change beside its path and its value. */
const CHANGE_BYTES = 128;

interface WireChange extends WireValue {
  path: string;
  change: Change['kind'] | 'is';
  version: number;
  stat?: WireStat | null;
}

interface WatchNews {
  zxid?: Integer | null;
  behind?: boolean;
  snapshot?: { first: boolean; last: boolean; changes: WireChange[] } | null;
  transactions?: { zxid: Integer; changes: WireChange[] }[];
}

/** A change of a node. Its value is empty unless the watch has the option `data`. */
export class Change extends Value {
  readonly path: string;
  /** In a snapshot, each node counts as created. */
  readonly kind: 'created' | 'set' | 'deleted';
  readonly version: number;
  /** Only a snapshot has this, for the nodes that have not changed while it was sent. */
  readonly stat: Stat | undefined;

  /** @internal */
  constructor(wire: WireChange) {
    super(wire);
    this.path = wire.path;
    this.kind = wire.change === 'is' ? 'created' : wire.change;
    this.version = wire.version;
    this.stat = wire.stat ? statOf(wire.stat) : undefined;
  }
}

/** All watched changes of one transaction, or a snapshot. */
export interface Transaction {
  zxid: bigint;
  isSnapshot: boolean;
  changes: Change[];
}

export interface WatchOptions extends CallOptions {
  /** The default is the node alone. */
  scope?: 'node' | 'children' | 'recursive' | undefined;
  /** Includes the values. */
  data?: boolean | undefined;
  /** Begins with a snapshot of the existing nodes. */
  snapshot?: boolean | undefined;
  /** Begins after this transaction, in place of the present. */
  from?: bigint | undefined;
}

export interface Query extends Omit<WatchOptions, 'signal'> {
  path: string;
  /** Whether a gap in the history leads to a new snapshot, in place of the error `compacted`. */
  skipsGaps?: boolean;
}

/** Follows nodes in a session's requests, and turns the news into whole transactions. */
export class Follower {
  /** Resolves when the server has begun to follow the nodes. */
  readonly begun = new Deferred();
  isPaused = false;
  /** The follower has passed on all changes up to this transaction. */
  position: bigint | undefined;
  /** The nodes of an incomplete snapshot. */
  #parts = new Map<string, Change>();

  constructor(
    private readonly session: Session,
    private readonly query: Query,
    private readonly freshness: Freshness,
    private readonly receive: (transaction: Transaction) => void,
  ) {
    checkPath(query.path);
    this.position = query.from;
  }

  /** Resolves when the signal aborts. Rejects after a refusal, and at the end of the session. */
  async run(signal: AbortSignal): Promise<void> {
    const { session, freshness } = this;
    using running = new Scope([signal, session.signal]);
    const pause = new Backoff();
    await settles(session.unsettled.done(), running.signal);
    let { endpoints } = session.client.servers;
    for (let askedServers = 0; !running.signal.aborted; await sleep(pause.next(), running.signal)) {
      const from = this.position;
      const error = await this.#subscribe(running.signal);
      freshness.lag();
      if (error === undefined) break;
      // The steps so far can have passed the place of a server that the client has learned since.
      if (from !== this.position || endpoints !== session.client.servers.endpoints)
        askedServers = 0;
      ({ endpoints } = session.client.servers);
      // Another server can have a longer history.
      const mayExist = error.code === codes.COMPACTED;
      if (mayExist && ++askedServers < session.client.transport.round) session.loop.moveOn();
      else if (error.retryable) freshness.onFailure(error);
      else throw error;
    }
    if (!signal.aborted) session.signal.throwIfAborted();
  }

  /** Returns the error that has ended one subscription, unless the signal has. */
  async #subscribe(signal: AbortSignal): Promise<FolkmootError | undefined> {
    const { path, scope, data, skipsGaps } = this.query;
    const from = this.position;
    const snapshot = from === undefined ? this.query.snapshot : skipsGaps;
    const ended = new Deferred<FolkmootError>();
    const unsubscribe = this.session.loop.wishes.subscribe({
      spec: { path, scope: scope === 'node' ? undefined : scope, data, snapshot, from },
      isPaused: () => this.isPaused,
      receive: (news) => {
        const error = signal.aborted ? undefined : (this.#read(news as WatchNews) ?? errorIn(news));
        if (error !== undefined) ended.resolve(error);
      },
      fail: (error, isCause) => {
        if (isCause) ended.resolve(error);
        else if (!ended.isSettled) this.freshness.onFailure(error);
      },
    });
    const hasEnded = await settles(ended.promise, signal);
    unsubscribe();
    return hasEnded && !signal.aborted ? ended.promise : undefined;
  }

  #read({ zxid, behind, snapshot, transactions = [] }: WatchNews): FolkmootError | undefined {
    if (snapshot && this.position !== undefined && this.query.skipsGaps !== true) {
      const message = 'the server no longer has the missed changes: begin again with a snapshot';
      return new FolkmootError(codes.COMPACTED, message);
    }
    if (snapshot?.first === true) this.#parts = new Map();
    for (const wire of snapshot?.changes ?? []) {
      if (wire.change === 'deleted') this.#parts.delete(wire.path);
      else this.#parts.set(wire.path, new Change({ ...wire, change: 'created' }));
    }
    const at = zxid === undefined || zxid === null ? undefined : BigInt(zxid);
    // A snapshot is current at its end, even if the server has not begun to follow the changes.
    const isCurrent = at !== undefined && (behind !== true || snapshot?.last === true);
    // The next response can need its wait, and then its grace.
    if (isCurrent) this.freshness.confirm(2 * QUIET_MS);
    else this.freshness.lag();
    if (snapshot?.last === true && at !== undefined) {
      this.#pass({ zxid: at, isSnapshot: true, changes: [...this.#parts.values()] });
      this.#parts = new Map();
    }
    for (const { zxid, changes } of transactions) {
      const all = changes.map((wire) => new Change(wire));
      this.#pass({ zxid: BigInt(zxid), isSnapshot: false, changes: all });
    }
    if (at !== undefined) {
      this.position = at;
      this.begun.resolve();
    }
    return undefined;
  }

  #pass(transaction: Transaction): void {
    this.position = transaction.zxid;
    this.receive(transaction);
  }
}

function sizeOf({ changes }: Transaction): number {
  return changes.reduce((sum, it) => sum + CHANGE_BYTES + it.path.length + it.data.length, 0);
}

/**
 * A stream of transactions, for `for await`. They arrive whole, in order and once, also across
 * failovers. Leaving the loop closes the watch.
 *
 * The loop throws if the session ends or the watch's signal aborts. After `compacted`, no server
 * has the missed changes, and you must begin again with a snapshot.
 */
export class Watch implements AsyncIterableIterator<Transaction>, Disposable {
  readonly #session: Session;
  readonly #freshness = new Freshness();
  readonly #follower: Follower;
  readonly #closing = new AbortController();
  readonly #arrived = new Notifier();
  readonly #backlog: Transaction[] = [];
  #backlogBytes = 0;
  #failure: Error | undefined;
  /** The last transaction before those of the backlog. */
  #position: bigint | undefined;

  private constructor(session: Session, query: Query) {
    if (query.snapshot === true && query.from !== undefined) {
      const message = 'a snapshot shows the present: remove the option `snapshot` or `from`';
      throw new FolkmootError(codes.BAD_ARGUMENTS, message);
    }
    this.#session = session;
    this.#freshness.session = session;
    this.#follower = new Follower(session, query, this.#freshness, (it) => this.#push(it));
  }

  /** @internal */
  static async open(session: Session, query: Query, signal?: AbortSignal): Promise<Watch> {
    const watch = new Watch(session, query);
    void watch.#run(signal);
    using limit = new Scope([], session.client.settings.requestTimeoutMs);
    try {
      await race(watch.#follower.begun.promise, limit.signal);
    } catch (error) {
      watch.close();
      throw error;
    }
    return watch;
  }

  /** A zxid up to which you have got all changes. Another watch can continue `from` it. */
  get position(): bigint {
    return (this.#backlog.length > 0 ? this.#position : this.#follower.position) ?? 0n;
  }

  /**
   * Returns how old the received state may be, in milliseconds. It is 0 while the watch is current.
   */
  age(): number {
    return this.#freshness.age();
  }

  async next(): Promise<IteratorResult<Transaction, undefined>> {
    while (!this.#closing.signal.aborted) {
      const value = this.#backlog.shift();
      if (value !== undefined) {
        this.#position = value.zxid;
        this.#backlogBytes -= sizeOf(value);
        if (this.#follower.isPaused && this.#backlog.length === 0) {
          this.#follower.isPaused = false;
          this.#session.loop.wishes.wake();
        }
        return { done: false, value };
      }
      if (this.#failure !== undefined) throw this.#failure;
      await this.#arrived.wait();
    }
    return { done: true, value: undefined };
  }

  return(): Promise<IteratorResult<Transaction, undefined>> {
    this.close();
    return Promise.resolve({ done: true, value: undefined });
  }

  /** Ends the watch, and its loop without an error. */
  close(): void {
    this.#closing.abort();
    this.#arrived.notify();
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  [Symbol.dispose](): void {
    this.close();
  }

  async #run(signal: AbortSignal | undefined): Promise<void> {
    using running = new Scope([this.#closing.signal, signal]);
    this.#failure = await this.#follower
      .run(running.signal)
      .then(() => gaveUp(running.signal.reason), asError);
    this.#follower.begun.reject(this.#failure);
    this.#arrived.notify();
  }

  #push(transaction: Transaction): void {
    if (this.#backlog.length === 0 && !transaction.isSnapshot)
      this.#position = transaction.zxid - 1n;
    this.#backlog.push(transaction);
    this.#backlogBytes += sizeOf(transaction);
    // A slow reader must neither fill the memory, nor delay the session.
    this.#follower.isPaused = this.#backlogBytes >= BACKLOG_BYTES_MAX;
    this.#arrived.notify();
  }
}
