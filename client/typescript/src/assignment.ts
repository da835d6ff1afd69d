import { setImmediate } from 'node:timers/promises';

import { Deferred, Notifier, aborted } from './async.js';
import { codes } from './codes.js';
import { FolkmootError } from './errors.js';
import type { PartitionHandler } from './handler.js';
import { KeyIndex, type Partition } from './keys.js';
import { type Deadlines, Lease, now } from './lease.js';
import { Meter } from './loads.js';
import type { Member } from './member.js';
import { Overruns } from './overrun.js';
import type { OwnedPartition } from './partition.js';
import { Replica } from './replica.js';
import { Reporter } from './reports.js';
import type { Session } from './session.js';
import { type Task, type TaskList, parseTask } from './tasks.js';
import { Withdrawals } from './withdrawals.js';

/** The replicas of one member. It applies the servers' lists, and stops the work at the end. */
export class Assignment {
  readonly #stop = new AbortController();
  /** Aborts when the member can no longer own partitions. */
  readonly signal: AbortSignal = this.#stop.signal;
  readonly session: Session;
  /** The replicas that are listed, or whose functions still run. */
  readonly replicas = new Map<number, Replica>();
  /** The listed replicas. */
  readonly index = new KeyIndex();
  /** The deadlines of the last list, which all owned partitions share (rule R35). */
  readonly lease = new Lease({ jeopardy: -Infinity, expiry: -Infinity });
  /** Announces each list, each new ownership, and the stop. */
  readonly changed = new Notifier();
  /** Resolves with the first list, and rejects if the stop comes before it. */
  readonly listed = new Deferred();
  /** Resolves after the stop, when all functions of the handler have returned. */
  readonly finished = new Deferred();
  readonly overruns: Overruns;
  readonly reporter: Reporter;
  readonly meter: Meter;
  readonly withdrawals: Withdrawals;
  hasList = false;
  layout = 0n;
  minReplicas = 1;
  /** The call of `started`. */
  started: Promise<void> | undefined;

  constructor(
    readonly member: Member,
    readonly handler: PartitionHandler,
  ) {
    this.session = member.group.session;
    const what = `the partition handler of the member ${member.id} in ${member.group.name}`;
    this.overruns = new Overruns(this.session.client, what);
    this.reporter = new Reporter(this);
    this.meter = new Meter(this);
    this.withdrawals = new Withdrawals(member);
    const unregister = this.session.onClose((reason) => {
      this.stop(reason);
      return this.finished.promise;
    });
    void this.finished.promise.then(unregister);
  }

  /** Applies a list, and extends the leases. Returns false if it ignores the list. */
  apply(list: TaskList, until: Deadlines): boolean {
    const layout = BigInt(list.layout);
    // The removal of a map must drop no data. It follows the member's end, whose news comes next.
    const isMapRemoved = layout === 0n && this.layout !== 0n;
    if (isMapRemoved || this.signal.aborted) return false;
    const tasks = (list.changed ?? []).map((it) => parseTask(it, this.member.incarnation));
    // The first list with a map has all replicas, even if it is a difference.
    if (layout !== 0n) this.started ??= this.#start(tasks.map((it) => it.partition));
    const missing = new Set(list.complete ? this.replicas.keys() : list.removed);
    for (const task of tasks) missing.delete(task.partition.id);
    const removed = [...missing].flatMap((id) => this.replicas.get(id) ?? []);
    this.#replace(
      removed.filter((it) => it.task),
      tasks,
    );
    this.hasList = true;
    this.layout = layout;
    this.minReplicas = list.min_replicas ?? 1;

    const wasInJeopardy = now() >= this.lease.until.jeopardy;
    this.lease.extend(until);
    if (wasInJeopardy) for (const replica of this.replicas.values()) replica.wake();
    this.listed.resolve();
    this.changed.notify();
    return true;
  }

  async #start(replicas: Partition[]): Promise<void> {
    // The caller of `own` gets its owner first, because the handler's functions can refer to that.
    await setImmediate();
    if (this.signal.aborted) return;
    await this.call('started', () => this.handler.started?.(replicas, this.signal));
  }

  #replace(removed: Replica[], tasks: Task[]): void {
    const added: Partition[] = [];
    const fresh = new Map<number, Replica>();
    for (const task of tasks) {
      const { id } = task.partition;
      let replica = this.replicas.get(id);
      if (!replica) {
        replica = new Replica(this, task.partition);
        this.replicas.set(id, replica);
        fresh.set(id, replica);
      }
      if (!replica.task) added.push(replica.partition);
      replica.assign(task);
    }
    this.index.update(
      removed.map((it) => it.partition),
      added,
    );

    // Only the keys show which ranges replace a former one, because one list can follow any number
    // of splits, merges and moves (rule R39).
    const heirsOf = ({ partition }: Replica) =>
      this.index.overlapping(partition.keys).flatMap(({ id }) => fresh.get(id) ?? []);
    for (const replica of removed) replica.retire(heirsOf(replica));
    if (fresh.size === 0) return;
    for (const replica of this.replicas.values()) {
      if (!replica.task) replica.precede(heirsOf(replica));
    }
  }

  /** Handles a server's refusal to list the partitions. */
  refuse(reason: string): void {
    if (this.hasList) {
      this.warn('the leases of partitions are not extended', { error: reason });
    } else {
      const message = `cannot follow the map of ${this.member.group.name}: ${reason}`;
      this.stop(new FolkmootError(codes.MAP_REFUSED, message));
    }
  }

  /** Returns the partitions on which the member may work now. */
  owned(): OwnedPartition[] {
    return this.#held().filter((it) => it.isSafe());
  }

  #held(): OwnedPartition[] {
    return [...this.replicas.values()].flatMap((it) => it.held ?? []);
  }

  /** Stops all work for ever. A lease lasts until its work has returned, but is not extended. */
  stop(reason: FolkmootError): void {
    if (this.signal.aborted) return;
    this.#stop.abort(reason);
    this.listed.reject(reason);
    const replicas = [...this.replicas.values()];
    for (const replica of replicas) replica.stop(reason);
    this.changed.notify();
    // Only `serve` has a lease of its own. The other functions rely on the session.
    const { session } = this;
    const returned = this.overruns.watch(
      this.signal,
      session.signal,
      () => session.isClosedByProgram,
    );
    void Promise.all([this.started, ...replicas.map((it) => it.finished)]).then(() => {
      returned();
      this.finished.resolve();
    });
  }

  /** Stops all work, and ends the leases, because other members can own the partitions. */
  lose(reason: FolkmootError): void {
    for (const partition of this.#held()) partition.end(reason);
    this.stop(reason);
  }

  /** Waits until each partition's work has returned, or its lease has ended. */
  async leasesEnded(): Promise<void> {
    await Promise.all(this.#held().map((it) => aborted(it.leaseSignal)));
  }

  /** Calls a function of the handler that is not repeated after a failure. */
  async call(name: keyof PartitionHandler, run: () => unknown, partition?: number): Promise<void> {
    try {
      await run();
    } catch (error) {
      this.warn(`the function ${name} of the partition handler has failed`, { partition, error });
    }
  }

  warn(message: string, fields: Record<string, unknown>): void {
    const { group, id } = this.member;
    this.session.client.log.warn(message, { group: group.name, member: id, ...fields });
  }
}
