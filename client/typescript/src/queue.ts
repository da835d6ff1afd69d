import type { CallOptions } from './async.js';
import { gaveUp } from './errors.js';
import { Holding, guardOf, type Receipt } from './holding.js';
import type { Guard } from './lease.js';
import type { GuardedOptions, Operation, TxnResult } from './nodes.js';
import { Recipe } from './recipes.js';
import type { Session } from './session.js';

export interface PutOptions extends CallOptions {
  /** Items with a higher priority are delivered first. The default is 0. */
  priority?: number | undefined;
  /** The time before which the item is not delivered. */
  delayMs?: number | undefined;
}

export interface TakeOptions extends CallOptions {
  /**
   * The time after which an item without an acknowledgement returns. The mount sets the default.
   */
  ackTimeoutMs?: number | undefined;
  /** Delays the item after each failed attempt, for a growing time. */
  backoff?: boolean | undefined;
}

/**
 * The numbers of a queue's items that can be taken, wait for a delay, are taken, and are dead
 * letters.
 */
export interface QueueLength {
  ready: number;
  delayed: number;
  taken: number;
  dead: number;
}

interface WireDelivery extends Receipt {
  item: unknown;
  attempt: number;
}

/**
 * An item that a session has taken. Acknowledge or release it. Otherwise it is delivered again
 * after its timeout, or when the session ends.
 */
export class Delivery<Item = unknown> {
  readonly item: Item;
  /** The number of the item's deliveries, including this one. */
  readonly attempt: number;
  /** The fencing token, which is higher than those of the item's earlier deliveries. */
  readonly token: bigint;
  /** A guard that holds while this delivery is the item's present one. */
  readonly guard: Guard;
  readonly session: Session;
  /** @internal A time before the delivery. */
  readonly askedAt: number;
  /** @internal The number of calls that end the delivery, and have not failed. */
  endings = 0;
  readonly #mount: string;
  readonly #receipt: Receipt;

  /** @internal */
  constructor({ session, mount, askedAt }: Holding, { item, attempt, token, guard }: WireDelivery) {
    this.item = item as Item;
    this.attempt = attempt;
    this.token = BigInt(token);
    this.#mount = mount;
    this.#receipt = { token, guard };
    this.guard = guardOf(mount, this.#receipt);
    this.session = session;
    this.askedAt = askedAt;
  }

  /**
   * Removes the item. `not-holder` means that the delivery has ended, and another worker may have
   * the item. The signal limits only the wait for the confirmation.
   */
  ack(options?: CallOptions): Promise<void> {
    return this.#end(this.session.settle(this.#mount, 'ack', this.#receipt), options);
  }

  /** Gives the item back, to be delivered again after the delay. It is otherwise like `ack`. */
  release(options: CallOptions & { delayMs?: number | undefined } = {}): Promise<void> {
    const argument = { ...this.#receipt, delay_ms: options.delayMs ?? 0 };
    return this.#end(this.session.settle(this.#mount, 'release', argument), options);
  }

  /**
   * Removes the item in one transaction with the operations. So they take effect exactly once,
   * however often the item is delivered. This needs the right `write` on the mount.
   */
  ackWith(operations: readonly Operation[], options: GuardedOptions = {}): Promise<TxnResult> {
    const txn = { operations: [...operations, { op: 'delete' as const, path: this.guard.path }] };
    const guards = [this.guard, ...(options.guards ?? [])];
    return this.#end(this.session.txn(txn, { ...options, guards }));
  }

  /** Lets the delivery last for this time from now. */
  async extend(timeoutMs: number, options?: CallOptions): Promise<void> {
    const argument = { ...this.#receipt, timeout_ms: timeoutMs };
    await this.session.call(this.#mount, 'extend', argument, options);
  }

  async #end<T>(ending: Promise<T>, options?: CallOptions): Promise<T> {
    this.endings++;
    try {
      return await this.session.endingStep(ending, options);
    } catch (error) {
      this.endings--;
      throw error;
    }
  }
}

/**
 * A named work queue. Each item is delivered to one worker at a time, until one acknowledges it. An
 * item is anything that JSON can represent. The client does not check that it has the type `Item`.
 */
export class Queue<Item = unknown> extends Recipe {
  put(item: Item, options?: PutOptions): Promise<void> {
    return this.putAll([item], options);
  }

  /** Adds up to 50 items in one transaction. */
  async putAll(items: readonly Item[], options: PutOptions = {}): Promise<void> {
    const { priority, delayMs } = options;
    await this.call('put', { items, priority, delay_ms: delayMs }, options);
  }

  /** Waits for an item. If the signal aborts, one that was delivered meanwhile loses no attempt. */
  async take(options: TakeOptions = {}): Promise<Delivery<Item>> {
    const [delivery] = await this.takeUpTo(1, options);
    return delivery as Delivery<Item>;
  }

  /** Returns undefined if the queue has no item now. */
  async tryTake(options: TakeOptions = {}): Promise<Delivery<Item> | undefined> {
    const [delivery] = await this.#take({ max: 1, wait_ms: 0 }, options);
    return delivery;
  }

  /** Is like `take`, but takes further items that are there, up to 50 in all. */
  takeUpTo(count: number, options: TakeOptions = {}): Promise<Delivery<Item>[]> {
    return this.#take({ max: Math.min(count, 50) }, options);
  }

  length(options: CallOptions = {}): Promise<QueueLength> {
    return this.call('length', {}, options);
  }

  /** Moves the dead letters, which are in the queue `NAME.dead`, back. Returns their number. */
  async redrive(options: CallOptions = {}): Promise<number> {
    for (let all = 0; ;) {
      const { moved } = await this.call<{ moved: number }>('redrive', {}, options);
      if (moved === 0) return all;
      all += moved;
    }
  }

  async #take(limits: object, options: TakeOptions): Promise<Delivery<Item>[]> {
    const { session, mount, name } = this;
    if (options.signal?.aborted === true) throw gaveUp(options.signal.reason);
    const argument = {
      name,
      ...limits,
      timeout_ms: options.ackTimeoutMs,
      backoff: options.backoff,
    };
    const holding = new Holding(session, { mount, operation: 'take', argument, release: 'return' });
    const taken = holding.wait(options);
    // A close would count as an attempt for an item that is on its way back.
    session.chores.add(taken.catch(() => holding.ended.promise));
    await taken;
    holding.wish.disown();
    const { deliveries } = holding.reply as { deliveries: WireDelivery[] };
    return deliveries.map((wire) => new Delivery(holding, wire));
  }
}
