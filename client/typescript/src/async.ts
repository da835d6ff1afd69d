import { gaveUp } from './errors.js';
import { now } from './lease.js';

/** The options of each call that waits. */
export interface CallOptions {
  /** Ends the call. For a time limit, pass `AbortSignal.timeout(milliseconds)`. */
  signal?: AbortSignal | undefined;
}

type Signals = (AbortSignal | undefined)[];

/** Node runs a timer with a longer delay at once. */
const DELAY_MAX_MS = 2 ** 31 - 1;

export function ignore(): void {}

/** A promise with the means to settle it. Its rejection is never an unhandled one. */
export class Deferred<T = void> {
  readonly #resolvers = Promise.withResolvers<T>();
  readonly promise = this.#resolvers.promise;
  isSettled = false;

  constructor() {
    this.promise.catch(ignore);
  }

  resolve(value: T): void {
    this.isSettled = true;
    this.#resolvers.resolve(value);
  }

  reject(error: unknown): void {
    this.isSettled = true;
    this.#resolvers.reject(error);
  }
}

/** Wakes all who wait for the next notification. */
export class Notifier {
  readonly #waiting = new Set<Deferred>();

  /** Returns false if a signal aborts first. Nothing remains of such a wait. */
  async wait(...signals: Signals): Promise<boolean> {
    const next = new Deferred();
    this.#waiting.add(next);
    const isNotified = await settles(next.promise, ...signals);
    this.#waiting.delete(next);
    return isNotified;
  }

  notify(): void {
    for (const next of this.#waiting) next.resolve();
    this.#waiting.clear();
  }
}

// With a listener for each of thousands of calls, a signal would take quadratic time, and warn.
const reactions = new WeakMap<AbortSignal, Set<() => void>>();

function runReactions(this: AbortSignal): void {
  for (const react of reactions.get(this) ?? []) react();
}

/** Calls `react` when a signal aborts, or now if it has. Returns a function that cancels this. */
export function onAbort(signal: AbortSignal | undefined, react: () => void): () => void {
  if (signal === undefined) return ignore;
  if (signal.aborted) {
    react();
    return ignore;
  }
  const all = reactions.getOrInsertComputed(signal, () => new Set()).add(react);
  if (all.size === 1) signal.addEventListener('abort', runReactions);
  return () => {
    if (all.delete(react) && all.size === 0) signal.removeEventListener('abort', runReactions);
  };
}

/**
 * A signal that aborts with the first of others, or after a time. Close it after its use. Unlike
 * with `AbortSignal.any`, its time limit can change, and it leaves nothing on a long-lived signal.
 */
export class Scope implements Disposable {
  readonly #controller = new AbortController();
  readonly signal: AbortSignal = this.#controller.signal;
  /** Returns a time from which the limit counts again. Unlike `setTimeout`, many can share it. */
  restartedAt = () => -Infinity;
  readonly #cancellations: (() => void)[];
  #timer: NodeJS.Timeout | undefined;

  constructor(signals: Signals, timeoutMs = Infinity) {
    this.#cancellations = signals.map((it) => onAbort(it, () => this.abort(it?.reason)));
    this.setTimeout(timeoutMs);
  }

  /** Replaces the time limit, counted from now. */
  setTimeout(timeoutMs: number): void {
    clearTimeout(this.#timer);
    if (timeoutMs > DELAY_MAX_MS || this.signal.aborted) return;
    const expire = () => {
      const leftMs = this.restartedAt() + timeoutMs - now();
      if (leftMs > 0) {
        this.#timer = setTimeout(expire, leftMs);
        return;
      }
      const message = `no answer has arrived within ${Math.round(timeoutMs)} ms`;
      this.abort(new DOMException(message, 'TimeoutError'));
    };
    this.#timer = setTimeout(expire, Math.max(timeoutMs, 0));
  }

  abort(reason?: unknown): void {
    clearTimeout(this.#timer);
    this.#controller.abort(reason);
  }

  close(): void {
    clearTimeout(this.#timer);
    for (const cancel of this.#cancellations) cancel();
  }

  [Symbol.dispose](): void {
    this.close();
  }
}

export function aborted(signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => onAbort(signal, resolve));
}

/** Returns true if the promise settles before any signal aborts, or has settled already. */
export async function settles(promise: Promise<unknown>, ...signals: Signals): Promise<boolean> {
  const first = new Deferred<boolean>();
  const win = () => first.resolve(true);
  promise.then(win, win);
  const lose = () => queueMicrotask(() => first.resolve(false));
  const cancellations = signals.map((signal) => onAbort(signal, lose));
  const hasSettled = await first.promise;
  for (const cancel of cancellations) cancel();
  return hasSettled;
}

/** Returns the result of a promise, unless a signal aborts first. */
export async function race<T>(promise: Promise<T>, ...signals: Signals): Promise<T> {
  if (await settles(promise, ...signals)) return promise;
  throw gaveUp(signals.find((signal) => signal?.aborted)?.reason);
}

/** Returns false if the signal has aborted. The pause keeps the process alive. */
export async function sleep(ms: number, signal?: AbortSignal): Promise<boolean> {
  const over = new Deferred();
  const timer = setTimeout(() => over.resolve(), Math.min(Math.max(ms, 0), DELAY_MAX_MS));
  await settles(over.promise, signal);
  clearTimeout(timer);
  return signal?.aborted !== true;
}

/** The growing pause between attempts. It is random, so that clients do not act together. */
export class Backoff {
  #pauseMs = 0;

  constructor(
    private readonly firstMs = 20,
    private readonly lastMs = 500,
  ) {}

  next(lastMs = this.lastMs): number {
    this.#pauseMs = Math.min(Math.max(2 * this.#pauseMs, this.firstMs), lastMs);
    return (this.#pauseMs * (1 + Math.random())) / 2;
  }

  reset(): void {
    this.#pauseMs = 0;
  }
}

/** A set of unfinished work. */
export class Backlog {
  readonly #open = new Set<Promise<unknown>>();

  get isEmpty(): boolean {
    return this.#open.size === 0;
  }

  add(work: Promise<unknown>): void {
    const remove = () => this.#open.delete(work);
    this.#open.add(work);
    work.then(remove, remove);
  }

  /** Settles after the present work, and does not wait for later work. */
  done(): Promise<unknown> {
    return Promise.allSettled(this.#open);
  }
}
