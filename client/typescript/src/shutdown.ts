import { Scope, onAbort, settles } from './async.js';
import { now } from './lease.js';
import type { Log } from './log.js';

/** The time within which a step costs nothing, so that a working cluster can answer any number. */
const FREE_WAIT_MS = 1000;
/** The idle time after which the shutdown of a further service counts as a new one. */
export const SHUTDOWN_GAP_MS = 1000;

/** The time for which the steps of a shutdown can wait. Steps that wait together count once. */
class Budget {
  /** Whether the cluster has answered since the last charge. */
  hasRecovered = false;
  readonly #spent = new AbortController();
  #hasWarned = false;
  #usedMs = 0;
  /** The number of steps that have waited for more than the free time, and still do. */
  #slowSteps = 0;
  /** The time up to which the used time is complete. */
  #chargedAt = -Infinity;

  constructor(
    private readonly limitMs: number,
    private readonly log: Log,
  ) {}

  /** Whether steps have used some of the budget, and the cluster has answered since. */
  get isOutlived(): boolean {
    return this.#usedMs > 0 && this.hasRecovered;
  }

  /** Whether the budget belongs to a shutdown that is over. */
  isOld(gapMs: number): boolean {
    const isOver = this.hasRecovered || now() - this.#chargedAt >= gapMs;
    return this.#usedMs > 0 && this.#slowSteps === 0 && isOver;
  }

  /** Waits for a step. Returns false if the budget is spent first, or if the signal aborts. */
  async waitFor(step: Promise<unknown>, signal: AbortSignal): Promise<boolean> {
    const begunAt = now();
    const spent = this.#spent.signal;
    using free = new Scope([signal, spent], Math.min(FREE_WAIT_MS, this.limitMs));
    if (await settles(step, free.signal)) return true;
    if (signal.aborted) return false;
    using rest = new Scope([signal, spent], this.#charge(begunAt, +1));
    const hasEnded = await settles(step, rest.signal);
    this.#charge(begunAt, -1);
    if (!hasEnded && !signal.aborted) this.#spent.abort();
    return hasEnded;
  }

  /** Logs once that a shutdown has given up. */
  warn(): void {
    if (this.#hasWarned) return;
    this.#hasWarned = true;
    this.log.warn(
      `the cluster has not answered within the shutdown timeout of ${this.limitMs} ms: ` +
        'sessions that close now are left to expire',
    );
  }

  /**
   * Adds the part of a step's wait that no other step has paid for. Returns the time that is left.
   */
  #charge(begunAt: number, slowStepsChange: number): number {
    const from = this.#slowSteps === 0 ? Math.max(begunAt, this.#chargedAt) : this.#chargedAt;
    this.#chargedAt = now();
    this.#usedMs += this.#chargedAt - from;
    this.#slowSteps += slowStepsChange;
    this.hasRecovered = false;
    return this.limitMs - this.#usedMs;
  }
}

/** Lets the shutdowns of a client share one budget, as long as they belong together. */
export class Budgets {
  #latest: Budget | undefined;

  constructor(
    private readonly limitMs: number,
    private readonly log: Log,
  ) {}

  /** Returns the budget for a shutdown that begins now. */
  join(gapMs: number): Budget {
    if (this.#latest === undefined || this.#latest.isOld(gapMs)) {
      this.#latest = new Budget(this.limitMs, this.log);
    }
    return this.#latest;
  }

  /** Lets the next shutdown get a new budget if the cluster answers again, even while steps wait. */
  dropOutlived(): void {
    if (this.#latest?.isOutlived === true) this.#latest = undefined;
  }

  /**
   * Records a lease or a write's reply. Both come from the leader, so the cluster has no outage.
   */
  recordRecovery(): void {
    if (this.#latest !== undefined) this.#latest.hasRecovered = true;
  }
}

/** Limits the ending steps of a service or a client, once its signal has aborted. */
export class Shutdown {
  #budget: Budget | undefined;

  constructor(
    readonly signal: AbortSignal,
    budgets: Budgets,
    gapMs: number,
    /** A disposal closes no session, and its caller gets an error. So it logs nothing. */
    private readonly isDisposal = false,
  ) {
    // Slow work must not get a new budget after the other services have spent the common one.
    onAbort(signal, () => (this.#budget = budgets.join(gapMs)));
  }

  /**
   * Waits until the cluster has confirmed the end of a delivery, a grant, a membership or a
   * session. Returns false if the shutdown timeout passes first, or if the signal aborts.
   */
  async waitFor(step: Promise<unknown>, signal: AbortSignal): Promise<boolean> {
    if (await settles(step, this.signal, signal)) return true;
    const hasEnded = (await this.#budget?.waitFor(step, signal)) ?? false;
    if (!hasEnded && !signal.aborted && !this.isDisposal) this.#budget?.warn();
    return hasEnded;
  }
}

/** Returns the limit for the disposal of a grant or a member. */
export function beginDisposal(budgets: Budgets): Shutdown {
  // The disposals of a busy process overlap for ever, and would use one budget up at a slow cluster.
  budgets.dropOutlived();
  return new Shutdown(AbortSignal.abort(), budgets, Infinity, true);
}
