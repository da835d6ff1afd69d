import type { Assignment } from './assignment.js';
import { Backoff, Notifier, aborted, sleep } from './async.js';
import { codes } from './codes.js';
import { FolkmootError } from './errors.js';
import { type Partition, isCovered } from './keys.js';
import { Lease, now } from './lease.js';
import { OwnedPartition } from './partition.js';
import { Declines } from './reports.js';
import type { Task } from './tasks.js';

/** From this number of failures of `serve` in a row, the member asks for a move. */
const UNSERVED_AFTER = 3;

/** The end of a replica, until the handler has processed it. */
interface Ending {
  /** The ranges that have replaced the replica. Without any, it was dropped. */
  heirs: Partition[];
  /** Whether the handler can free data. */
  frees: boolean;
}

/** One replica of a member. It calls the handler's functions for it, one after the other. */
export class Replica {
  /** It is undefined once the replica has left the list. */
  task: Task | undefined;
  /** Whether the handler has finished the present task. */
  isDone = false;
  /** The ownership, from the call of `serve` until its work has stopped. */
  held: OwnedPartition | undefined;
  ending: Ending | undefined;
  declines = new Declines();
  /** Resolves when the last function has returned. */
  readonly finished: Promise<void>;

  readonly #assignment: Assignment;
  readonly #changed = new Notifier();
  /** The former replicas with some of these keys, whose functions still run (rule R39). */
  readonly #predecessors = new Set<Replica>();
  readonly #successors: Replica[] = [];
  /** Ends a call of `prepare`, or the pause after a failure. */
  #attempt: AbortController | undefined;
  #failures = 0;
  readonly #pauses = new Backoff(100, 10_000);

  constructor(
    assignment: Assignment,
    readonly partition: Partition,
  ) {
    this.#assignment = assignment;
    this.finished = this.#run();
  }

  /** Whether any work on the replica's keys can still run. */
  get isBusy(): boolean {
    return this.held !== undefined || this.#predecessors.size > 0;
  }

  wake(): void {
    this.#changed.notify();
  }

  /** Sets the task, and stops the work that it does not continue. The list has no lease yet. */
  assign(task: Task | undefined): void {
    const former = this.task;
    this.task = task;
    const isSame =
      task?.state === former?.state && task?.token === former?.token && task?.move === former?.move;
    if (!isSame || task?.preparation.ticket !== former?.preparation.ticket) this.#attempt?.abort();
    if (isSame) return;

    const { held, partition } = this;
    if (held && task?.token !== held.token) {
      const message = `this member no longer owns partition ${partition.id}`;
      held.end(new FolkmootError(codes.GRANT_LOST, message));
    } else if (held && task?.state === 'release' && former?.state === 'own') {
      // The cluster can take the partition by force once the previous list's lease has ended.
      held.follow(new Lease(this.#assignment.lease.until));
      held.stopWork(
        new FolkmootError(codes.REVOKED, `partition ${held.id} moves to another member`),
      );
    }
    this.isDone = false;
    this.#forgetFailures();
    this.declines.changeTask(task);
    this.wake();
  }

  /** Ends a replica that has left the list. `heirs` are the new partitions with its keys. */
  retire(heirs: Replica[]): void {
    // A name that is dropped and added again is another partition.
    const parts = 'name' in this.partition.keys ? [] : heirs;
    for (const part of parts) part.declines.inherit(this.declines);
    this.declines = new Declines();
    const ranges = parts.map((it) => it.partition);
    const frees = this.ending?.frees || !isCovered(this.partition, ranges);
    this.ending = { heirs: ranges, frees };
    this.assign(undefined);
  }

  /** Lets new partitions with some of its keys wait for a replica that has left the list. */
  precede(successors: Replica[]): void {
    for (const successor of successors) {
      successor.#predecessors.add(this);
      this.#successors.push(successor);
    }
  }

  /** Asks the running function to return. */
  stop(reason: FolkmootError): void {
    this.#attempt?.abort(reason);
    this.held?.stopWork(reason);
    this.wake();
  }

  async #run(): Promise<void> {
    const assignment = this.#assignment;
    // This also delays the first step until the whole list is applied.
    await assignment.started;
    while (!assignment.signal.aborted && (this.task || this.ending)) {
      await (this.#beginStep() ?? this.#changed.wait());
    }
    assignment.replicas.delete(this.partition.id);
    for (const successor of this.#successors) {
      successor.#predecessors.delete(this);
      successor.wake();
    }
  }

  /** Begins the next step, unless that must wait for a change. */
  #beginStep(): Promise<void> | undefined {
    const { task, ending } = this;
    const { lease, reporter, handler } = this.#assignment;
    // Only `serve` runs beside the functions of former ranges, unless those can free its data.
    const mayOverlap = task?.state === 'own' && !ending;
    if (this.#predecessors.values().some((it) => !mayOverlap || it.ending?.frees)) return undefined;
    if (ending) return this.#end(ending);
    if (this.declines.hasFailed) {
      reporter.add(this);
    } else if (task?.state === 'own' && now() < lease.until.jeopardy) {
      return this.#serve(task);
    } else if (task?.state === 'prepare' && task.move !== 0n && !this.isDone) {
      return this.#prepare(task);
    } else if (task?.state === 'follow' && !this.isDone) {
      this.isDone = true;
      const { partition } = this;
      return this.#assignment.call('follow', () => handler.follow?.(partition), partition.id);
    } else if (task?.state === 'release' && !this.isDone) {
      this.isDone = true;
      reporter.add(this);
    }
    return undefined;
  }

  async #serve(task: Task): Promise<void> {
    const assignment = this.#assignment;
    const held = (this.held = new OwnedPartition(assignment, this, task.token));
    assignment.changed.notify();
    // If a split or a merge leaves all keys with the member, the work has the new ranges' leases.
    const hasKeptKeys = () => this.ending?.frees === false;
    const isExcused = () => hasKeptKeys() || assignment.session.isClosedByProgram;
    const returned = assignment.overruns.watch(held.signal, held.leaseSignal, isExcused);
    try {
      await assignment.handler.serve?.(held, held.signal);
      await aborted(held.signal);
    } catch (error) {
      this.#logFailure('cannot serve a partition', error, held.signal);
    }
    const hasFailed = !held.signal.aborted;
    // The lease continues, so that a leave also waits for the work on the former ranges.
    if (!hasFailed) await Promise.all([...this.#predecessors].map((it) => it.finished));
    returned();
    const pause = (this.#attempt = new AbortController());
    held.end(new FolkmootError(codes.GRANT_LOST, `the work on partition ${held.id} has ended`));
    this.held = undefined;
    if (!hasFailed) return this.#forgetFailures();

    // The work on a former range can be in the way, which another member would not cure.
    if (this.#predecessors.size === 0 && ++this.#failures >= UNSERVED_AFTER) {
      this.declines.isUnserved = true;
      assignment.reporter.add(this);
    }
    await sleep(this.#pauses.next(), pause.signal);
  }

  async #prepare(task: Task): Promise<void> {
    const { signal } = (this.#attempt = new AbortController());
    try {
      await this.#assignment.handler.prepare?.(this.partition, task.preparation, signal);
    } catch (error) {
      this.#logFailure('cannot prepare a partition', error, signal);
      await sleep(this.#pauses.next(), signal);
      return;
    }
    if (signal.aborted) return;
    // The signal must not abort after a success, because the handler can have kept it.
    this.#attempt = undefined;
    this.isDone = true;
    this.declines.lag = undefined;
    this.#assignment.reporter.add(this);
  }

  async #end(ending: Ending): Promise<void> {
    const [assignment, { partition }, { heirs }] = [this.#assignment, this, ending];
    const { handler } = assignment;
    const whole = heirs.find((heir) => isCovered(partition, [heir]));
    if (whole) {
      await assignment.call('merge', () => handler.merge?.(partition, whole), partition.id);
    } else if (heirs.length > 0) {
      await assignment.call('split', () => handler.split?.(partition, [...heirs]), partition.id);
    } else {
      await assignment.call('drop', () => handler.drop?.(partition), partition.id);
    }
    // The replica can have returned and ended again meanwhile.
    if (this.ending === ending) this.ending = undefined;
  }

  #forgetFailures(): void {
    this.#failures = 0;
    this.#pauses.reset();
    this.declines.isUnserved = false;
  }

  #logFailure(message: string, error: unknown, stop: AbortSignal): void {
    const cause = error instanceof Error ? error.cause : undefined;
    const obeysStop = stop.aborted && [error, cause].includes(stop.reason);
    if (!obeysStop) this.#assignment.warn(message, { partition: this.partition.id, error });
  }
}
