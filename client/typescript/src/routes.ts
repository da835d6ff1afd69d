// The pages of a partition map.

import { codes } from './codes.js';
import { hasCode } from './errors.js';
import type { Integer } from './json.js';
import type { Partition } from './keys.js';

/** A member that has a replica of a partition. */
export interface RouteMember {
  readonly id: string;
  readonly address: string;
  readonly zone: string;
}

/** A partition, and the members that have it. */
export interface Route {
  readonly partition: Partition;
  /** It is undefined while the partition has no owner. */
  readonly owner: RouteMember | undefined;
  /**
   * The other members with a ready replica, as for reads. Do not replicate to them: the list lacks
   * the replicas that still copy, which would miss writes.
   */
  readonly followers: readonly RouteMember[];
  /** It changes with the set of partitions. Send it with each request that names a partition. */
  readonly layout: bigint;
}

/** A route without its layout, so that a split changes no other routes. */
export type Placement = Omit<Route, 'layout'>;

export interface MapPage {
  zxid: Integer;
  layout: Integer;
  next?: number | null;
  /** It is absent unless the page belongs to a difference. */
  removed?: number[];
  members: RouteMember[];
  partitions: {
    partition: number;
    key: { range: { first: Integer; last: Integer } } | { name: string };
    owner?: { member: string; lives: boolean } | null;
    replicas: { member: string; ready: boolean; lives: boolean }[];
  }[];
}

/** A function that returns a page whose zxid is at least `floor`. */
export type ReadPage = (query: string, floor: bigint) => Promise<MapPage>;

/** The step from one layout of a map to another, or a whole map. */
export class MapChanges {
  /** The zxid of the oldest page. Like `layout`, it is 0 without a map. */
  zxid = 0n;
  layout = 0n;
  readonly removed = new Set<number>();
  readonly placements = new Map<number, Placement>();

  private constructor(readonly isWhole: boolean) {}

  /**
   * Reads the changes after a zxid, or the whole map.
   *
   * Pages of different layouts can have gaps and overlaps. A further pass then reads the changes
   * since the oldest page, so the passes get shorter until one has a single layout (rule R67).
   */
  static async read(readPage: ReadPage, since: bigint): Promise<MapChanges> {
    const query = () => `limit=1000${since ? `&since=${since}` : ''}`;
    let changes = new MapChanges(false);
    try {
      for (let floor = 0n; ; since = changes.zxid) {
        let page = await readPage(query(), floor);
        if (!page.removed) [changes, since] = [new MapChanges(true), 0n];
        changes.zxid = BigInt(page.zxid);
        changes.layout = BigInt(page.layout);
        const layouts = new Set([changes.#add(page)]);
        while (typeof page.next === 'number') {
          page = await readPage(`${query()}&after=${page.next}`, floor);
          layouts.add(changes.#add(page));
        }
        if (layouts.size === 1) return changes;
        floor = [...layouts].reduce(later);
      }
    } catch (error) {
      if (hasCode(error, codes.UNKNOWN_MAP)) return new MapChanges(true);
      throw error;
    }
  }

  /** Adds a page, and returns its layout. */
  #add(page: MapPage): bigint {
    if (page.zxid < this.zxid) this.zxid = BigInt(page.zxid);
    for (const id of page.removed ?? []) {
      this.removed.add(id);
      this.placements.delete(id);
    }
    const members = new Map(
      page.members.map(({ id, address, zone }) => [id, { id, address, zone }]),
    );
    for (const { partition: id, key, owner: recorded, replicas } of page.partitions) {
      const keys =
        'range' in key ? { first: BigInt(key.range.first), last: BigInt(key.range.last) } : key;
      const owner = recorded?.lives ? members.get(recorded.member) : undefined;
      const ready = replicas.filter((it) => it.ready && it.lives && it.member !== owner?.id);
      const followers = ready.flatMap((it) => members.get(it.member) ?? []);
      this.placements.set(id, { partition: { id, keys }, owner, followers });
    }
    return BigInt(page.layout);
  }
}

/** Returns the later of two zxids. */
export function later(one: bigint, other: bigint): bigint {
  return one > other ? one : other;
}
