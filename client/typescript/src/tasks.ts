// The lists in which a server sends a member its tasks.

import type { Follower } from './followers.js';
import type { Preparation } from './handler.js';
import type { Integer } from './json.js';
import type { Partition } from './keys.js';

/** A change of a member's replicas. */
export interface TaskList {
  /** It is 0 if the group has no map. */
  layout: Integer;
  /** Whether `changed` has all replicas. */
  complete: boolean;
  removed?: number[];
  changed?: ListedTask[];
  min_replicas?: number;
}

interface ListedTask {
  partition: number;
  state: Task['state'];
  name?: string;
  first?: string;
  last?: string;
  token?: Integer;
  move?: Integer;
  data?: Preparation['data'];
  source_member?: string;
  source_address?: string;
  source_token?: Integer;
  followers?: { member: string; address: string; incarnation: Integer; move?: Integer }[];
}

/** The task of a member for one partition. */
export interface Task {
  partition: Partition;
  state: 'prepare' | 'follow' | 'own' | 'release' | 'idle';
  /** It is 0 unless the member is the owner. */
  token: bigint;
  /** In the state `prepare`, it is 0 while the replica waits for its turn to copy. */
  move: bigint;
  preparation: Preparation;
  followers: Follower[];
}

export function parseTask(listed: ListedTask, incarnation: bigint): Task {
  const { name, first, last, data = 'empty' } = listed;
  const keys =
    name === undefined ? { first: BigInt(`0x${first}`), last: BigInt(`0x${last}`) } : { name };
  const move = BigInt(listed.move ?? 0);
  let preparation: Preparation = { data };
  if (listed.source_member !== undefined) {
    const token = BigInt(listed.source_token ?? 0);
    const source = { member: listed.source_member, address: listed.source_address ?? '', token };
    preparation = { data, source, ticket: `${token}.${move}.${incarnation}` };
  }
  const followers = (listed.followers ?? []).map((it) => ({
    member: it.member,
    address: it.address,
    incarnation: BigInt(it.incarnation),
    isCopying: Boolean(it.move),
    move: BigInt(it.move ?? 0),
  }));
  const partition = { id: listed.partition, keys };
  const token = BigInt(listed.token ?? 0);
  return { partition, state: listed.state, token, move, preparation, followers };
}

/** Returns the numbers in the ticket of a preparation. Its text is the same in all clients. */
export function parseTicket(text: string) {
  // A ready follower has the move 0, and must match no ticket.
  const [, token, move, incarnation] = /^(\d{1,20})\.([1-9]\d{0,19})\.(\d{1,20})$/.exec(text) ?? [];
  if (!token || !move || !incarnation) return undefined;
  return { token: BigInt(token), move: BigInt(move), incarnation: BigInt(incarnation) };
}
