// The commands for an owner of partitions and for its followers.

import { once } from 'node:events';

import {
  type Follower,
  type Followers,
  FolkmootError,
  type Guard,
  type Member,
  type OwnedPartition,
  type Owner,
  type Partition,
  type PartitionHandler,
} from '@folkmoot/client';

import { type Command, emit, handlers, session, store, stored } from './protocol.js';

interface Arguments extends Command {
  slow?: boolean;
  slow_prepare?: boolean;
  only?: number;
  busy?: boolean;
  failures?: number;
  partition: number;
  key: string;
  count: number;
  kind: 'failed' | 'unready' | 'give-back';
  known: number;
  ticket: string;
  member: string;
  patience_ms: number;
  failing: string[];
  hanging: string[];
}

/** The object of a command `own`. */
interface Owning {
  owner: Owner;
  /** The last assignment of each partition, even if that has ended. */
  assignments: Map<number, OwnedPartition>;
  proceed: () => void;
  guardOf(partition: number): Guard;
}

const ownerOf = ({ of }: Command) => stored<Owning>(of).owner;
const assignmentOf = (command: Arguments) =>
  stored<Owning>(command.of).assignments.get(command.partition);
const aborted = async (signal: AbortSignal) => signal.aborted || once(signal, 'abort');
const ids = (partitions: Partition[]) => partitions.map(({ id }) => id).sort((a, b) => a - b);
const askedFailure = () => new Error('the case has asked for a failure');

/** Returns whether the work on a partition was stopped for an orderly handover. */
function mayFinish(partition: OwnedPartition): boolean {
  const { code } = partition.signal.reason as FolkmootError;
  const isStopping = code === 'member-left' || code === 'session-ended';
  return code === 'revoked' || (isStopping && partition.hasLease());
}

/** Returns a handler that reports the stop of `serve` as `revoked` or `lost`, by its reason. */
function handler(
  command: Arguments,
  assignments: Owning['assignments'],
  proceeds: Promise<void>,
): PartitionHandler {
  const { slow, slow_prepare, only, busy, failures = 0 } = command;
  const report = (event: string, { id }: Partition, fields?: object) =>
    emit(event, command.id, { partition: id, ...fields });
  let calls = 0;
  return {
    async serve(partition, stop) {
      if (busy) await session().get('/', { signal: stop });
      assignments.set(partition.id, partition);
      report('assigned', partition, { token: partition.token });
      if (++calls <= failures) throw askedFailure();
      await aborted(stop);
      const isSlow = slow && (only ?? partition.id) === partition.id;
      if (mayFinish(partition)) {
        report('revoked', partition);
        if (!isSlow) return;
        const hasExpired = await Promise.race([proceeds, aborted(partition.leaseSignal)]);
        if (!hasExpired) return;
      }
      report('lost', partition);
      if (isSlow) await proceeds;
    },
    async prepare(partition, preparation, stop) {
      report('prepare', partition, preparation);
      if (slow_prepare) await Promise.race([proceeds, aborted(stop)]);
    },
    follow: (partition) => report('follow', partition),
    drop: (partition) => report('dropped', partition),
    split: (partition, parts) => report('split', partition, { parts: ids(parts) }),
    merge: (partition, whole) => report('merged', partition, { whole: whole.id }),
    started: (replicas) => emit('started', command.id, { partitions: ids(replicas) }),
  };
}

function describeFollower({ member, address, incarnation, isCopying }: Follower): object {
  return { member, address, incarnation, copies: isCopying };
}

/** Returns the reply with a list of followers, which is null for a partition of another member. */
async function listed(
  command: Arguments,
  get: () => Followers | undefined | Promise<Followers>,
): Promise<object> {
  try {
    const followers = await get();
    if (!followers) return { followers: null };
    store(command, followers);
    const { token, list, minReplicas, areEnough } = followers;
    const counts = { min_replicas: minReplicas, enough: areEnough };
    return { followers: { token, list: list.map(describeFollower), ...counts } };
  } catch (error) {
    if (error instanceof FolkmootError && error.code === 'not-owner') return { followers: null };
    throw error;
  }
}

export const ownerCommands = handlers<Arguments>({
  async own(command) {
    const assignments: Owning['assignments'] = new Map();
    const { promise: proceeds, resolve: proceed } = Promise.withResolvers<void>();
    const { of, signal } = command;
    const owner = await stored<Member>(of).own(handler(command, assignments, proceeds), { signal });
    const guardOf = (partition: number) => assignments.get(partition)!.guard;
    store(command, { owner, assignments, proceed, guardOf } satisfies Owning);
  },

  proceed: ({ of }) => stored<Owning>(of).proceed(),

  record: (command) => ownerOf(command).recordKey(command.key, command.count),

  decline(command) {
    const { kind, partition } = command;
    const methods = { failed: 'fail', unready: 'unready', 'give-back': 'giveBack' } as const;
    ownerOf(command)[methods[kind]](partition);
  },

  owns: (command) => ({
    token: ownerOf(command).partition(command.partition)?.token ?? null,
  }),

  followers: (command) => listed(command, () => assignmentOf(command)?.followers()),

  followers_changed(command) {
    const { known, signal } = command;
    return listed(command, () =>
      assignmentOf(command)?.followersChanged(stored(known), { signal }),
    );
  },

  async admit_copy(command) {
    const { partition, ticket, signal } = command;
    const follower = await ownerOf(command).admitCopy(partition, ticket, { signal });
    return { follower: describeFollower(follower) };
  },

  withdraw(command) {
    const { member, signal } = command;
    const partition = assignmentOf(command)!;
    const follower = partition.followers().list.find((it) => it.member === member)!;
    return partition.withdraw(follower, { signal });
  },

  replicate(command) {
    const { id, failing, hanging, patience_ms, signal } = command;
    const send = async ({ member }: Follower, stop: AbortSignal) => {
      emit('send', id, { member });
      if (hanging.includes(member)) await aborted(stop);
      stop.throwIfAborted();
      if (failing.includes(member)) throw askedFailure();
    };
    return assignmentOf(command)!.replicate(send, { patienceMs: patience_ms, signal });
  },
});
