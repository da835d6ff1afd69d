import { isDeepStrictEqual } from 'node:util';

import type { Assignment } from './assignment.js';
import { type CallOptions } from './async.js';
import { codes } from './codes.js';
import { FolkmootError, gaveUp } from './errors.js';
import { type Follower, type Followers, areEnough, notOwner } from './followers.js';
import type { Keys, Partition } from './keys.js';
import { Tenure } from './lease.js';
import type { Replica } from './replica.js';
import { type ReplicateOptions, Replication, type Send } from './replicate.js';

/**
 * A partition that this member owns, for one call of the handler's `serve`. The process can be
 * paused after any check, so attach `guard` to your writes.
 */
export class OwnedPartition extends Tenure implements Partition {
  readonly id: number;
  readonly keys: Keys;
  readonly #assignment: Assignment;
  readonly #replica: Replica;

  /** @internal */
  constructor(assignment: Assignment, replica: Replica, token: bigint) {
    const { id, keys } = replica.partition;
    super({ path: `${assignment.member.group.path}/owners/${id}`, token }, assignment.lease);
    this.id = id;
    this.keys = keys;
    this.#assignment = assignment;
    this.#replica = replica;
  }

  /**
   * Returns whether the member still owns the partition with this token. Unlike `isSafe()`, it stays
   * true while the work finishes after its stop. It reads the clock.
   */
  hasLease(): boolean {
    return this.timeLeft().leaseMs > 0;
  }

  /**
   * Sets the partition's load, in a unit of your choice, for policies such as `load-aware`. The
   * client rounds it, and sends the latest values every 5 s.
   */
  reportLoad(load: number): void {
    this.#assignment.meter.setLoad(this, load);
  }

  /**
   * Passes a write to all followers. Apply the write to your own disk first, and acknowledge it only
   * if this call succeeds. After an error, the write can survive or be lost.
   *
   * It calls `send` for all followers concurrently, also for those that join meanwhile. If `send`
   * fails, it runs again, so a follower can get a write twice. Its signal aborts when it is no longer
   * needed. A follower that does not have the write after `patienceMs` is withdrawn.
   *
   * It fails with `too-few-replicas` if fewer ready replicas have the write than the map requires,
   * and with `not-owner` once the lease has ended. It continues after the stop of `serve`.
   */
  replicate(send: Send, options: ReplicateOptions = {}): Promise<void> {
    return new Replication(this.#assignment, this, send, options).run();
  }

  /**
   * Returns the replicas that each write must reach, and does not ask the cluster. It throws
   * `not-owner` once the lease has ended. Most stores need only {@link replicate}.
   */
  followers(): Followers {
    const { task } = this.#replica;
    if (!task || !this.hasLease()) throw notOwner(this.id, this.token);
    const { minReplicas } = this.#assignment;
    const list = [...task.followers];
    return { token: this.token, list, minReplicas, areEnough: areEnough(list, minReplicas) };
  }

  /** Returns the followers as soon as they differ from `known`. It fails like {@link followers}. */
  async followersChanged(known: Followers, { signal }: CallOptions = {}): Promise<Followers> {
    for (;;) {
      const followers = this.followers();
      if (!isDeepStrictEqual(followers, known)) return followers;
      if (signal?.aborted) throw gaveUp(signal.reason);
      await this.#assignment.changed.wait(signal, this.leaseSignal);
    }
  }

  /**
   * Lets the cluster record that a follower is outdated, because it does not answer. After a success,
   * the writes that you had applied before the call can skip it. {@link replicate} does this for you.
   *
   * It fails with `too-few-replicas` if the partition needs that replica, and with `not-owner`.
   */
  async withdraw(follower: Follower, { signal }: CallOptions = {}): Promise<void> {
    const { member, withdrawals } = this.#assignment;
    // The cluster would refuse the whole request, with the withdrawals of other callers.
    if (follower.member === member.id) {
      throw new FolkmootError(
        codes.BAD_ARGUMENTS,
        'an owner cannot withdraw itself: name a follower',
      );
    }
    if (signal?.aborted) throw gaveUp(signal.reason);
    const { id, token } = this;
    if (!this.hasLease()) throw notOwner(id, token);
    const entry = {
      partition: id,
      token,
      follower: follower.member,
      incarnation: follower.incarnation,
    };
    try {
      await withdrawals.record(entry, signal, this.leaseSignal);
    } catch (error) {
      throw this.hasLease() ? error : notOwner(id, token);
    }
  }
}
