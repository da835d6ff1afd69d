// The reports and declines of a member. Each is repeated until a list shows its effect.

import type { Assignment } from './assignment.js';
import { sleep } from './async.js';
import { now } from './lease.js';
import type { Replica } from './replica.js';
import type { Task } from './tasks.js';

/** The servers' limits for one request. */
export const PARTITIONS_PER_REQUEST = 4096;
const DECLINES_PER_REQUEST = 256;
const REPEAT_MS = 1000;
/** It is long, because a partition can wait long for another member. */
const GIVE_BACK_MS = 10_000;

/** The problems that a member has with one replica. */
export class Declines {
  hasFailed = false;
  isUnserved = false;
  /** The time at which a `give-back` is due. */
  giveBackAt = Infinity;
  /** An `unready` is sent only once, because a map without readiness never shows its effect. */
  lag: 'due' | 'sent' | undefined;

  changeTask(task: Task | undefined): void {
    if (this.lag === 'sent' || task?.state !== 'follow') this.lag = undefined;
  }

  /** Adds the problems of a former range, because the cluster ignores declines that name it. */
  inherit(former: Declines): void {
    this.hasFailed ||= former.hasFailed;
    if (former.giveBackAt < Infinity) this.giveBackAt = now();
    if (former.lag) this.lag = 'due';
  }
}

export function* chunks<T>(items: T[], size: number): Generator<T[]> {
  for (let at = 0; at < items.length; at += size) yield items.slice(at, at + size);
}

/** The sender of one member's reports and declines. */
export class Reporter {
  readonly #assignment: Assignment;
  readonly #due = new Set<Replica>();
  #isSending = false;

  constructor(assignment: Assignment) {
    this.#assignment = assignment;
    void this.#repeat();
  }

  /** Sends the reports and declines that a replica has at its turn. */
  add(replica: Replica): void {
    this.#due.add(replica);
    if (this.#isSending) return;
    this.#isSending = true;
    // The replicas of one list then share a request.
    setImmediate(() => void this.#sendAll());
  }

  async #repeat(): Promise<void> {
    while (await sleep(REPEAT_MS, this.#assignment.signal)) {
      for (const replica of this.#assignment.replicas.values()) this.add(replica);
    }
  }

  async #sendAll(): Promise<void> {
    while (this.#due.size > 0 && !this.#assignment.signal.aborted) {
      const replicas = [...this.#due];
      this.#due.clear();
      await Promise.all([...this.#report(replicas), ...this.#decline(replicas)]);
    }
    this.#isSending = false;
  }

  *#report(replicas: Replica[]): Generator<Promise<unknown>> {
    const ready = [];
    const released = [];
    for (const { task, isDone, declines } of replicas) {
      if (!task || !isDone) continue;
      const report = { partition: task.partition.id, move: task.move };
      if (task.state === 'prepare' && !declines.hasFailed) ready.push(report);
      if (task.state === 'release') released.push({ ...report, token: task.token });
    }
    for (const [key, reports] of Object.entries({ released, ready })) {
      for (const some of chunks(reports, PARTITIONS_PER_REQUEST)) {
        yield this.#post('report', { [key]: some });
      }
    }
  }

  *#decline(replicas: Replica[]): Generator<Promise<unknown>> {
    const time = now();
    const due = replicas.flatMap((replica) => takeDeclines(replica, time));
    for (const some of chunks(due, DECLINES_PER_REQUEST)) {
      const declines = some.map(({ partition, kind, token }) => ({ partition, kind, token }));
      yield this.#post('decline', { declines }).then((isRecorded) => {
        for (const { kind, of } of some) {
          if (isRecorded && kind === 'unready' && of.lag) of.lag = 'sent';
        }
      });
    }
  }

  async #post(route: 'report' | 'decline', body: object): Promise<boolean> {
    const { session, member, signal } = this.#assignment;
    try {
      await session.write('POST', `${member.route}/${route}`, body, { signal, patient: true });
      return true;
    } catch (error) {
      if (!signal.aborted) this.#assignment.warn(`cannot ${route} partitions`, { error });
      return false;
    }
  }
}

/** Returns the declines of a replica that are due, and schedules their repetition. */
function takeDeclines({ task, declines, held, isBusy }: Replica, time: number) {
  const due: { partition: number; kind: string; token?: bigint; of: Declines }[] = [];
  if (!task) return due;
  const about = { partition: task.partition.id, of: declines };
  if (declines.isUnserved) {
    // An attempt that runs counts as a success until it fails.
    declines.isUnserved = !held;
    due.push({ ...about, kind: 'unserved' });
  }
  // The token states that the work has ended, so the cluster promotes another owner immediately.
  if (declines.hasFailed && !isBusy) {
    due.push({ ...about, kind: 'failed', token: task.token || undefined });
  }
  if (declines.lag === 'due' && task.state === 'follow') due.push({ ...about, kind: 'unready' });
  if (time >= declines.giveBackAt) {
    declines.giveBackAt = time + GIVE_BACK_MS;
    due.push({ ...about, kind: 'give-back' });
  }
  return due;
}
