import { keyHash } from './hash.js';

/** A range of the values of {@link keyHash}. Both ends belong to it. */
export interface HashRange {
  readonly first: bigint;
  readonly last: bigint;
}

/** The keys of a partition: a range of their hashes, or one name. */
export type Keys = HashRange | { readonly name: string };

/** A partition of a map. Ids are never reused, and the keys of an id never change. */
export interface Partition {
  readonly id: number;
  readonly keys: Keys;
}

interface Range extends Partition {
  readonly keys: HashRange;
}

const isRange = (partition: Partition): partition is Range => 'first' in partition.keys;

/** Returns how many hashes two partitions have in common. */
export function sharedHashes(one: Partition, other: Partition): bigint {
  if (!isRange(one) || !isRange(other)) return 0n;
  const first = one.keys.first > other.keys.first ? one.keys.first : other.keys.first;
  const last = one.keys.last < other.keys.last ? one.keys.last : other.keys.last;
  return first <= last ? last - first + 1n : 0n;
}

/** Returns whether the hashes of a range all belong to these other ranges. */
export function isCovered(range: Partition, others: Partition[]): boolean {
  const shared = others.reduce((sum, other) => sum + sharedHashes(range, other), 0n);
  return isRange(range) && shared === sharedHashes(range, range);
}

/** A set of partitions that do not overlap, which can be searched by key. */
export class KeyIndex {
  readonly #names = new Map<string, Partition>();
  /** In ascending order. */
  #ranges: Range[] = [];

  update(removed: Partition[], added: Partition[]): void {
    for (const { keys } of removed) if ('name' in keys) this.#names.delete(keys.name);
    for (const it of added) if ('name' in it.keys) this.#names.set(it.keys.name, it);
    if (removed.length + added.length === 0) return;
    const ids = new Set(removed.map((it) => it.id));
    // The kept ranges are in order, so the sort needs only linear time for a small change.
    this.#ranges = this.#ranges
      .filter((it) => !ids.has(it.id))
      .concat(added.filter(isRange))
      .sort((a, b) => (a.keys.first < b.keys.first ? -1 : 1));
  }

  find(key: string, hash?: bigint): Partition | undefined {
    if (this.#ranges.length === 0) return this.#names.get(key);
    hash ??= keyHash(key);
    const range = this.#ranges[this.#search(hash)];
    return range && range.keys.first <= hash ? range : undefined;
  }

  /** Returns the partitions that have any of these keys. */
  overlapping(keys: Keys): Partition[] {
    if ('name' in keys) return [this.#names.get(keys.name) ?? []].flat();
    const near = this.#ranges.slice(this.#search(keys.first), this.#search(keys.last) + 1);
    return near.filter((it) => it.keys.first <= keys.last);
  }

  /** Returns the position of the first range that does not end before a hash. */
  #search(hash: bigint): number {
    let [low, high] = [0, this.#ranges.length];
    while (low < high) {
      const middle = (low + high) >> 1;
      if (this.#ranges[middle]!.keys.last < hash) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}
