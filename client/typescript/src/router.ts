import { type CallOptions, Notifier, Scope, sleep } from './async.js';
import type { Client } from './client.js';
import { codes } from './codes.js';
import { LocalCopy } from './copy.js';
import { FolkmootError } from './errors.js';
import { groupRoute } from './group-paths.js';
import type { Integer } from './json.js';
import { KeyIndex } from './keys.js';
import { now } from './lease.js';
import { MapChanges, type MapPage, type Placement, type Route, later } from './routes.js';
import type { Session } from './session.js';

/** A server sends an event or a comment within this time, which includes a second for the way. */
const QUIET_MS = 11_000;

/** The position of a server's copy of the map. Its layout is 0 without a map. */
interface Position {
  zxid: bigint;
  layout: bigint;
}

/**
 * A local copy of a partition map, which finds the owner of a key. While the cluster is unreachable,
 * it keeps its last state. A route can always be outdated, so the member must check `partitionOf`.
 */
export class Router extends LocalCopy {
  readonly #route: string;
  readonly #placements = new Map<number, Placement>();
  readonly #index = new KeyIndex();
  #layout = 0n;

  #session: Session | undefined;
  /** The last event of the stream. */
  #announced: Position = { zxid: 0n, layout: 0n };
  /** The zxid that the copy reflects, also without a map. */
  #through = 0n;
  /** The zxid of the newest page so far. An older page could bring back former owners. */
  #floor = 0n;
  /** While the copy lacks an announced change, a time at which it was current. */
  #behindSince: number | undefined;

  private constructor(group: string) {
    super();
    this.#route = `${groupRoute(group)}/map`;
  }

  /** @internal */
  static async open(
    source: Client | Session,
    group: string,
    options?: CallOptions,
  ): Promise<Router> {
    const router = new Router(group);
    await router.keep(
      source,
      `map ${group}`,
      (session, signal) => router.#update(session, signal),
      options,
    );
    return router;
  }

  /**
   * Returns the route of a key, if a partition contains it. In a map of ranges, that is the range
   * with the key's hash. In a map of names, it is the partition with that name.
   */
  route(key: string): Route | undefined {
    const found = this.#index.find(key);
    const placement = found && this.#placements.get(found.id);
    return placement && { ...placement, layout: this.#layout };
  }

  /** Returns the routes of all partitions, ordered by id. */
  routes(): Route[] {
    const routes = [...this.#placements.values()].map((it) => ({ ...it, layout: this.#layout }));
    return routes.sort((a, b) => a.partition.id - b.partition.id);
  }

  /** Returns how old the copy may be, in milliseconds. It is 0 while the copy is current. */
  override age(): number {
    const behindMs = this.#behindSince === undefined ? 0 : Math.ceil(now() - this.#behindSince);
    return Math.max(super.age(), behindMs);
  }

  async #update(session: Session, signal: AbortSignal): Promise<void> {
    // A new session can belong to a cluster with another history.
    if (session !== this.#session) [this.#session, this.#through, this.#floor] = [session, 0n, 0n];
    using scope = new Scope([signal]);
    const events = new Notifier();
    const receive = (event: string, data: unknown) => {
      if (event !== 'changed') return;
      const { zxid, layout } = data as { zxid: Integer; layout: Integer };
      this.#announced = { zxid: BigInt(zxid), layout: BigInt(layout) };
      this.#compare(now() - this.age());
      this.freshness.confirm(QUIET_MS);
      events.notify();
    };
    const tasks = [
      this.#keepReading(session, events, scope.signal),
      session.stream(`${this.#route}/events`, this.freshness, scope.signal, receive),
    ];
    try {
      await Promise.race(tasks);
    } finally {
      scope.abort();
      await Promise.allSettled(tasks);
    }
  }

  /** Records whether the copy, which was current at this time, reflects the last event. */
  #compare(currentAt: number): void {
    this.#behindSince = this.#announced.zxid > this.#through ? currentAt : undefined;
  }

  /** Reads the whole map after the first event, and its changes after later ones. */
  async #keepReading(session: Session, events: Notifier, signal: AbortSignal): Promise<void> {
    await events.wait(signal);
    for (let since = 0n; !signal.aborted; since = this.zxid) {
      const began = now();
      await this.#read(session, since, signal);
      // A large map that changes continuously must not keep the server busy.
      await sleep(Math.min(now() - began, 1000), signal);
      while (this.#behindSince === undefined && !signal.aborted) await events.wait(signal);
    }
  }

  async #read(session: Session, since: bigint, signal: AbortSignal): Promise<void> {
    const currentAt = now() - super.age();
    let [wanted, newest] = [this.#announced, this.#floor];
    // Each page can come from another server, and one that lags must not hide the announced change.
    const lags = (page: MapPage | FolkmootError, floor: bigint) => {
      // The stream can have left the only server with that zxid, or the map can have been removed.
      const { zxid, layout } = this.#announced;
      if (zxid < wanted.zxid || layout === 0n) wanted = this.#announced;
      if (page instanceof FolkmootError) {
        return (
          page.code === codes.UNKNOWN_MAP && (wanted.layout !== 0n || wanted.zxid < this.#floor)
        );
      }
      newest = later(newest, BigInt(page.zxid));
      return [wanted.zxid, this.#floor, floor].some((least) => page.zxid < least);
    };
    const readPage = (query: string, floor: bigint) =>
      session.request<MapPage>('GET', `${this.#route}?${query}`, {
        signal,
        isOutdated: (page) => lags(page, floor),
      });
    const changes = await MapChanges.read(readPage, since);
    this.#apply(changes);
    this.#through = changes.zxid || wanted.zxid;
    this.#floor = later(newest, wanted.zxid);
    this.#compare(currentAt);
    this.updated(changes.zxid, changes.zxid !== this.zxid);
  }

  #apply({ isWhole, removed, placements, layout }: MapChanges): void {
    const ids = [...(isWhole ? this.#placements.keys() : removed)];
    const former = ids.flatMap((id) => this.#placements.get(id)?.partition ?? []);
    for (const id of ids) this.#placements.delete(id);
    const added = [...placements.values()].filter((it) => !this.#placements.has(it.partition.id));
    for (const [id, placement] of placements) this.#placements.set(id, placement);
    this.#index.update(
      former,
      added.map((it) => it.partition),
    );
    this.#layout = layout;
  }
}
