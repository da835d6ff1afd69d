import { Backoff, Scope, onAbort, sleep, type CallOptions } from './async.js';
import type { Client } from './client.js';
import { codes } from './codes.js';
import { FolkmootError, hasCode } from './errors.js';
import { Lease, Tenure, earliestEnd, now, type Deadlines } from './lease.js';
import { Overruns } from './overrun.js';
import type { Delivery } from './queue.js';
import { failureOf, repeat } from './service.js';
import type { Session } from './session.js';

/** A worker, and its queue. */
export interface Consumer {
  /** The default is `/queues`. */
  mount?: string | undefined;
  name: string;
  /** The time for which an item is taken, and then repeatedly extended. The default is 30 s. */
  ackTimeoutMs?: number | undefined;
}

/** The work on one item. `stop` aborts if another worker can get the item. */
export type ItemWork<Item> = (delivery: Delivery<Item>, stop: AbortSignal) => unknown;

/** Works on the items of one queue. */
class Worker<Item> {
  readonly #overruns: Overruns;

  constructor(
    private readonly client: Client,
    private readonly name: string,
    private readonly timeoutMs: number,
    private readonly work: ItemWork<Item>,
  ) {
    this.#overruns = new Overruns(client, `consume for the queue ${name}`);
  }

  /** Calls the work, and ends the delivery. `serviceStop` does not stop the work. */
  async process(delivery: Delivery<Item>, serviceStop: AbortSignal): Promise<void> {
    const lease = new Lease(this.#deadlines(delivery.askedAt), 'the time for the item');
    // After a wait, the client cannot know how long ago the cluster has delivered the item.
    if (now() - delivery.askedAt > this.timeoutMs / 3) {
      const sentAt = await delivery.session.endingStep(this.#confirm(delivery, serviceStop));
      lease.extend(this.#deadlines(sentAt));
    }
    const error = await this.#perform(delivery, lease);
    if (error !== undefined) {
      const facts = { queue: this.name, attempt: delivery.attempt, error };
      this.client.log.warn('the work on an item has failed', facts);
    }
    if (delivery.endings === 0) await (error === undefined ? delivery.ack() : delivery.release());
  }

  async #perform(delivery: Delivery<Item>, lease: Lease): Promise<Error | undefined> {
    const { session } = delivery;
    const held = new Held(delivery, session.lease);
    held.limit(lease);
    const stop = held.leaseSignal;
    const ignoreEnd = onAbort(session.signal, () => held.end(session.failure as FolkmootError));
    const returned = this.#overruns.watch(stop, stop, () => session.isClosedByProgram);
    using working = new Scope([stop]);
    void this.#keepExtended(delivery, lease, held, working.signal);
    const failure = stop.aborted ? undefined : await failureOf(() => this.work(delivery, stop));
    // Work that was stopped can be incomplete.
    const error = failure ?? (stop.reason as Error | undefined);
    returned();
    ignoreEnd();
    working.abort();
    held.leave();
    return error;
  }

  async #keepExtended(
    delivery: Delivery<Item>,
    lease: Lease,
    held: Tenure,
    signal: AbortSignal,
  ): Promise<void> {
    const { timeoutMs } = this;
    const pauseMs = () =>
      Math.max(lease.until.expiry - (timeoutMs * 2) / 3 - now(), timeoutMs / 10);
    while (await sleep(pauseMs(), signal)) {
      if (delivery.endings > 0) continue;
      const error = await failureOf(() => this.#extend(delivery, lease, signal));
      if (hasCode(error, codes.NOT_HOLDER)) {
        held.end(error as FolkmootError);
      } else if (error !== undefined && !signal.aborted) {
        this.client.log.warn('cannot extend an item', { queue: this.name, error });
      }
    }
  }

  /** Repeats an extension after temporary refusals. Returns when the last one was sent. */
  async #confirm(delivery: Delivery<Item>, serviceStop: AbortSignal): Promise<number> {
    for (const pause = new Backoff(); ;) {
      const sentAt = now();
      const error = await failureOf(() => delivery.extend(this.timeoutMs));
      // The plugin has accepted such a call, so the item is still ours. Its ack frees space.
      const lacksSpace = hasCode(error, codes.MEMORY_FULL) || hasCode(error, codes.QUOTA_EXCEEDED);
      if (error === undefined || lacksSpace) return sentAt;
      if (!(await delivery.session.pauseAfter(error, pause, serviceStop))) throw error;
    }
  }

  async #extend(delivery: Delivery<Item>, lease: Lease, signal: AbortSignal): Promise<void> {
    const sentAt = now();
    await delivery.extend(this.timeoutMs, { signal });
    lease.extend(this.#deadlines(sentAt));
  }

  #deadlines(from: number): Deadlines {
    const expiry = earliestEnd(from, this.timeoutMs);
    return { jeopardy: expiry, expiry };
  }
}

/**
 * The time for which a worker has an item. Work that has ended its delivery itself cannot lose it.
 */
class Held extends Tenure {
  readonly #delivery: Delivery;

  constructor(delivery: Delivery, lease: Lease) {
    super(delivery.guard, lease);
    this.#delivery = delivery;
  }

  override checkClock(): void {
    if (this.#delivery.endings === 0) super.checkClock();
  }

  override end(reason: FolkmootError): void {
    if (this.#delivery.endings === 0) super.end(reason);
  }

  leave(): void {
    super.end(new FolkmootError(codes.RELEASED, 'the work on the item has returned'));
  }
}

export async function consume<Item>(
  client: Client,
  { mount = '/queues', name, ackTimeoutMs = 30_000 }: Consumer,
  work: ItemWork<Item>,
  options?: CallOptions,
): Promise<void> {
  if (!Number.isSafeInteger(ackTimeoutMs) || ackTimeoutMs < 1) {
    const message = '`ackTimeoutMs` must be a positive number of whole milliseconds';
    throw new FolkmootError(codes.BAD_ARGUMENTS, message);
  }
  const worker = new Worker(client, name, ackTimeoutMs, work);
  const takeAll = async (session: Session, signal: AbortSignal) => {
    for (const queue = session.queue<Item>(mount, name); ;) {
      const delivery = await queue.take({ ackTimeoutMs, backoff: true, signal });
      const error = await failureOf(() => worker.process(delivery, signal));
      if (hasCode(error, codes.NOT_HOLDER)) client.log.warn('an item was lost', { name, error });
      else if (error !== undefined) throw error;
    }
  };
  await repeat(client, takeAll, options);
}
