// The passing of one write to all followers (rule R89).

import type { Assignment } from './assignment.js';
import { Backoff, type CallOptions, Notifier, settles, sleep } from './async.js';
import { codes } from './codes.js';
import { FolkmootError, describe, hasCode } from './errors.js';
import { type Follower, type Followers, areEnough, tooFewReplicas } from './followers.js';
import type { OwnedPartition } from './partition.js';

const PATIENCE_MS = 2000;
const WITHDRAW_AGAIN_MS = 1000;

/** A function that succeeds only when this incarnation of the follower has the write. */
export type Send = (follower: Follower, signal: AbortSignal) => Promise<unknown>;

/** The options of {@link OwnedPartition.replicate}. */
export interface ReplicateOptions extends CallOptions {
  /** The time after which a follower without the write is withdrawn. The default is 2 s. */
  patienceMs?: number | undefined;
}

/** The progress of the write at one follower. */
interface Delivery {
  follower: Follower;
  stop: AbortController;
  /** An error is the cluster's refusal to withdraw the follower. */
  result?: 'sent' | 'withdrawn' | FolkmootError;
}

/** One call of `replicate`. */
export class Replication {
  /** One entry for each follower of the last list, in its order. */
  #deliveries: Delivery[] = [];
  readonly #progress = new Notifier();

  constructor(
    private readonly assignment: Assignment,
    private readonly partition: OwnedPartition,
    private readonly send: Send,
    private readonly options: ReplicateOptions,
  ) {}

  async run(): Promise<void> {
    const { signal, patienceMs = PATIENCE_MS } = this.options;
    if (!(patienceMs > 0)) {
      const message = `invalid patienceMs ${patienceMs}: pass a positive number`;
      throw new FolkmootError(codes.BAD_ARGUMENTS, message);
    }
    try {
      for (;;) {
        // The write is judged by a list and a lease from after the last result.
        const followers = this.partition.followers();
        if (signal?.aborted) {
          const message = `the write may not have reached all followers: ${describe(signal.reason)}`;
          throw new FolkmootError(codes.OUTCOME_UNKNOWN, message, { cause: signal.reason });
        }
        this.#follow(followers.list, patienceMs);
        if (this.#isComplete(followers)) return;
        const change = Promise.race([this.#progress.wait(), this.assignment.changed.wait()]);
        await settles(change, signal, this.partition.leaseSignal);
      }
    } finally {
      this.#follow([], patienceMs);
    }
  }

  /** Begins the deliveries that a list needs, and stops the others. */
  #follow(list: readonly Follower[], patienceMs: number): void {
    const former = this.#deliveries;
    this.#deliveries = list.map(
      (listed) =>
        former.find((it) => continues(it.follower, listed)) ?? this.#begin(listed, patienceMs),
    );
    for (const it of former) if (!this.#deliveries.includes(it)) it.stop.abort();
  }

  /** Returns whether the write may be acknowledged, and throws if it never may. */
  #isComplete({ list, minReplicas }: Followers): boolean {
    const results = this.#deliveries.map((it) => it.result);
    const refusal = results.find((result) => result instanceof FolkmootError);
    if (refusal) throw refusal;
    if (results.includes(undefined)) return false;
    // The list can still have a withdrawn follower, which must not count as a ready replica.
    const reached = list.filter((_, i) => results[i] === 'sent');
    if (areEnough(reached, minReplicas)) return true;
    // Such a list can also lack the readiness of another follower, so the next list decides.
    if (areEnough(list, minReplicas)) return false;
    throw tooFewReplicas(
      `partition ${this.partition.id} has fewer than ${minReplicas} ready replicas`,
    );
  }

  #begin(follower: Follower, patienceMs: number): Delivery {
    const delivery: Delivery = { follower, stop: new AbortController() };
    const { signal } = delivery.stop;
    const finish = (result: Delivery['result']) => {
      if (signal.aborted) return;
      delivery.result = result;
      delivery.stop.abort();
      this.#progress.notify();
    };
    void this.#keepSending(follower, signal).then(finish);
    void this.#withdrawAfter(patienceMs, follower, signal).then(finish);
    return delivery;
  }

  async #keepSending(follower: Follower, signal: AbortSignal): Promise<Delivery['result']> {
    const { send, assignment } = this;
    const pauses = new Backoff(10, 200);
    do {
      try {
        await send(follower, signal);
        return 'sent';
      } catch (error) {
        const fields = { partition: this.partition.id, follower: follower.member, error };
        if (!signal.aborted) assignment.session.client.log.debug('cannot send a write', fields);
      }
    } while (await sleep(pauses.next(), signal));
    return undefined;
  }

  async #withdrawAfter(
    pauseMs: number,
    follower: Follower,
    signal: AbortSignal,
  ): Promise<Delivery['result']> {
    for (; await sleep(pauseMs, signal); pauseMs = WITHDRAW_AGAIN_MS) {
      try {
        await this.partition.withdraw(follower, { signal });
        return 'withdrawn';
      } catch (error) {
        const isFinal = hasCode(error, codes.TOO_FEW_REPLICAS) || hasCode(error, codes.NOT_OWNER);
        if (isFinal) return error as FolkmootError;
        const fields = { partition: this.partition.id, follower: follower.member, error };
        if (!signal.aborted) this.assignment.warn('cannot withdraw a follower', fields);
      }
    }
    return undefined;
  }
}

/** Returns whether a listed follower is a known one. A new copy needs the write again. */
function continues(known: Follower, listed: Follower): boolean {
  const isSameCopy = !listed.isCopying || listed.move === known.move;
  return listed.member === known.member && listed.incarnation === known.incarnation && isSameCopy;
}
