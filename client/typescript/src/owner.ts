import type { Assignment } from './assignment.js';
import { type CallOptions, Scope, race } from './async.js';
import { codes } from './codes.js';
import { FolkmootError, gaveUp } from './errors.js';
import { type Follower, notOwner } from './followers.js';
import { now } from './lease.js';
import type { OwnedPartition } from './partition.js';
import type { Replica } from './replica.js';
import { parseTicket } from './tasks.js';

/** The time for which an owner waits for the list that its follower has got first. */
const ADMISSION_MS = 5000;

/** The partitions of a member. Its queries read the clock, and do not ask the cluster. */
export class Owner implements AsyncDisposable {
  /** Aborts when the member can no longer own partitions. Its reason is a `FolkmootError`. */
  readonly signal: AbortSignal;
  readonly #assignment: Assignment;

  /** @internal */
  constructor(assignment: Assignment) {
    this.#assignment = assignment;
    this.signal = assignment.signal;
  }

  /**
   * The zxid of the map's layout, or 0 without a map. Reject a request that names a partition and
   * has another layout, because its key may belong to another partition.
   */
  get layout(): bigint {
    return this.#assignment.layout;
  }

  /** Returns the partitions on which the member may work, ordered by id. */
  owned(): OwnedPartition[] {
    return this.#assignment.owned().sort((a, b) => a.id - b.id);
  }

  /** Returns a partition if the member owns it, and may still work on it. */
  partition(id: number): OwnedPartition | undefined {
    const held = this.#assignment.replicas.get(id)?.held;
    return held?.isSafe() ? held : undefined;
  }

  /** Returns the partition that contains a key, like {@link partition}. */
  partitionOf(key: string): OwnedPartition | undefined {
    const found = this.#assignment.index.find(key);
    return found && this.partition(found.id);
  }

  /**
   * Records work for a key, so that a policy such as `auto-shard` can split hot ranges. Call it for
   * each request, with a cost in a unit of your choice. It ignores a key of another member.
   *
   * From the first call on, each partition without `reportLoad` reports its cost per second as its
   * load. The call does no I/O, and only hashes of keys leave the process.
   */
  recordKey(key: string, cost = 1): void {
    this.#assignment.meter.record(key, cost);
  }

  /** Sets the load of the member as a whole, for policies that need `members.load`. */
  reportMemberLoad(load: number): void {
    this.#assignment.meter.setMemberLoad(load);
  }

  /**
   * Reports that a replica is useless, as after an error of its disk, and stops its work. The
   * cluster then removes the replica, **even if it is the last one**, and avoids this member for a
   * while. Do not call this for an error that can pass, or for the abort of a signal.
   *
   * Like {@link giveBack} and {@link unready}, this does nothing if the member has no such replica.
   * Until `split` or `merge` has returned for a former range, it applies to the new ranges.
   */
  fail(id: number): void {
    this.#decline(id, (replica) => {
      replica.declines.hasFailed = true;
      const message = `this member has failed at partition ${replica.partition.id}`;
      replica.stop(new FolkmootError(codes.GRANT_LOST, message));
    });
  }

  /**
   * Asks for a replica to move to another member, as in a drain. This member keeps it until another
   * one can take it, and then does not get it back for ten minutes.
   */
  giveBack(id: number): void {
    this.#decline(id, ({ declines }) => {
      if (declines.giveBackAt === Infinity) declines.giveBackAt = now();
    });
  }

  /**
   * Reports that a follower has fallen behind, so that it is not promoted. `prepare` runs again when
   * the limits of moves allow it. This does nothing for an owner, or while `prepare` runs.
   */
  unready(id: number): void {
    this.#decline(id, ({ declines, task }) => {
      if (!task?.token) declines.lag = 'due';
    });
  }

  #decline(id: number, mark: (replica: Replica) => void): void {
    const { replicas, index, reporter } = this.#assignment;
    const named = replicas.get(id);
    // The index has the present ranges, also if a part was split again.
    const isReplaced = named && !named.task && named.ending?.heirs.length;
    for (const partition of isReplaced ? index.overlapping(named.partition.keys) : [{ id }]) {
      const replica = replicas.get(partition.id);
      if (!replica?.task) continue;
      mark(replica);
      reporter.add(replica);
    }
  }

  /**
   * Returns the follower that has sent the ticket of its preparation. Call this for each request of
   * a copy, before you read the data. From then on, `replicate` sends each write to that follower.
   *
   * The follower can get its task before the owner gets its list, so this waits for up to 5 s. It then
   * fails with `not-owner` if the member lacks the ticket's token, and otherwise with `no-answer`.
   */
  async admitCopy(id: number, ticket: string, { signal }: CallOptions = {}): Promise<Follower> {
    const parsed = parseTicket(ticket);
    if (!parsed) {
      const message = "the ticket is invalid: pass that of the follower's preparation";
      throw new FolkmootError(codes.BAD_ARGUMENTS, message);
    }
    const { token, move, incarnation } = parsed;
    using patience = new Scope([signal, this.signal], ADMISSION_MS);
    for (;;) {
      const { task, held } = this.#assignment.replicas.get(id) ?? {};
      const isOutdated = task !== undefined && task.token > token;
      if (isOutdated || this.signal.aborted) throw notOwner(id, token);
      const list = held?.token === token ? held.followers().list : undefined;
      const follower = list?.find((it) => it.incarnation === incarnation && it.move === move);
      if (follower) return follower;
      if (signal?.aborted) throw gaveUp(signal.reason);
      if (patience.signal.aborted) throw list ? unlisted(id, ticket) : notOwner(id, token);
      await this.#assignment.changed.wait(patience.signal);
    }
  }

  /**
   * Stops the work on all partitions, and waits until the handler's functions have returned. So
   * those functions must not wait for this call.
   *
   * The member keeps its partitions, and cannot start another owner. Next, leave the group, or close
   * the session if the partitions should wait for your restart.
   */
  async close({ signal }: CallOptions = {}): Promise<void> {
    this.#assignment.stop(
      new FolkmootError(codes.MEMBER_LEFT, 'the owner of partitions is closed'),
    );
    await race(this.#assignment.finished.promise, signal);
  }

  /** Closes the owner. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

function unlisted(id: number, ticket: string): FolkmootError {
  const problem = `partition ${id} has no follower with the ticket ${ticket}`;
  const message = `${problem}: that preparation has ended, or this member's list is old`;
  return new FolkmootError(codes.NO_ANSWER, message, { retryable: true });
}
