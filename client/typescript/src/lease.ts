import { codes } from './codes.js';
import { FolkmootError } from './errors.js';

/** The longest time between two readings of the clock. Timers miss a suspension of the machine. */
const CLOCK_CHECK_MS = 100;
/** A smaller difference between the two clocks is noise. */
const JUMP_MIN_MS = 20;

let wallOffset = Date.now() - performance.now();
let skippedMs = 0;

/**
 * Reads the clock of leases, in milliseconds. The monotonic clock stops while the machine is
 * suspended, so each forward jump of the wall clock counts too. A backward one does not.
 */
export function now(): number {
  const before = performance.now();
  const wall = Date.now();
  const after = performance.now();
  // A pause between these readings would look like a jump.
  if (after - before > JUMP_MIN_MS / 2) return now();
  const jump = wall - after - wallOffset;
  if (Math.abs(jump) > JUMP_MIN_MS) {
    wallOffset += jump;
    skippedMs += Math.max(jump, 0);
  }
  return after + skippedMs;
}

/** Returns the earliest end of a duration that the cluster measures, because clocks drift by 1 %. */
export function earliestEnd(from: number, durationMs: number): number {
  return from + durationMs * 0.99;
}

/** The times at which work should begin to stop, and must have stopped. */
export interface Deadlines {
  jeopardy: number;
  expiry: number;
}

/**
 * A condition for a write: the node at `path` exists, and the transaction `token` has created it.
 */
export interface Guard {
  readonly path: string;
  readonly token: bigint;
}

/** Deadlines that any number of tenures can share, so that an extension visits none of them. */
export class Lease {
  readonly #tenures = new Set<Tenure>();
  #timer: NodeJS.Timeout | undefined;

  constructor(
    public until: Deadlines,
    readonly subject = 'the lease',
  ) {}

  extend({ jeopardy, expiry }: Deadlines): void {
    // A deadline that has passed must count, even if no timer has noticed it.
    this.#sweep();
    this.until = {
      jeopardy: Math.max(jeopardy, this.until.jeopardy),
      expiry: Math.max(expiry, this.until.expiry),
    };
  }

  add(tenure: Tenure): void {
    this.#tenures.add(tenure);
    this.#schedule();
  }

  remove(tenure: Tenure): void {
    this.#tenures.delete(tenure);
  }

  #sweep(): void {
    if (now() < this.until.jeopardy) return;
    for (const tenure of this.#tenures) tenure.checkClock();
  }

  #schedule(): void {
    if (this.#timer !== undefined || this.#tenures.size === 0) return;
    const time = now();
    const next = time < this.until.jeopardy ? this.until.jeopardy : this.until.expiry;
    const tick = () => {
      this.#timer = undefined;
      this.#sweep();
      this.#schedule();
    };
    const delayMs = time < next ? Math.min(next - time, CLOCK_CHECK_MS) : CLOCK_CHECK_MS;
    this.#timer = setTimeout(tick, delayMs).unref();
  }
}

/**
 * Returns a controller whose signal reads the clock whenever the program reads the signal. After a
 * stall of the event loop, the program runs before any timer.
 */
function clockedController(checkClock: () => void): AbortController {
  const controller = new AbortController();
  const { signal } = controller;
  for (const key of ['aborted', 'reason', 'throwIfAborted']) {
    const get = (): unknown => {
      checkClock();
      return Reflect.get(AbortSignal.prototype, key, signal);
    };
    Object.defineProperty(signal, key, { get });
  }
  return controller;
}

/**
 * The time for which the program holds a grant or a partition. Once it has ended, it never begins
 * again. Each question about it reads the clock, so the answer is right even after a stall of the
 * event loop.
 */
export class Tenure {
  /** The fencing token, for resources outside the cluster. Later holders have higher ones. */
  readonly token: bigint;
  /** Pass this in the `guards` of a write. The cluster refuses it once the tenure has ended. */
  readonly guard: Guard;
  /** The first one is extended. The others are limits. */
  readonly #leases: [Lease, ...Lease[]];
  #stopReason: Error | undefined;
  #endReason: FolkmootError | undefined;
  #work: AbortController | undefined;
  #lease: AbortController | undefined;

  /** @internal */
  constructor(guard: Guard, lease: Lease) {
    this.guard = guard;
    this.token = guard.token;
    this.#leases = [lease];
    lease.add(this);
  }

  /**
   * Aborts when the work should begin to stop. The reason's code is `jeopardy`, `revoked`,
   * `grant-lost`, `released`, `member-left` or `session-ended`.
   */
  get signal(): AbortSignal {
    this.#work ??= clockedController(() => this.checkClock());
    this.#update();
    return this.#work.signal;
  }

  /** Aborts when the work must have stopped. Use it for the last steps, such as a flush. */
  get leaseSignal(): AbortSignal {
    this.#lease ??= clockedController(() => this.checkClock());
    this.#update();
    return this.#lease.signal;
  }

  /**
   * Whether the work may continue. The process can pause after the answer, so guard your writes.
   */
  isSafe(): boolean {
    this.#update();
    return this.#stopReason === undefined;
  }

  /** Returns the times until `signal` and `leaseSignal` abort, unless the lease is extended. */
  timeLeft(): { workMs: number; leaseMs: number } {
    this.#update();
    const left = (deadline: keyof Deadlines) =>
      Math.max(Math.min(...this.#leases.map((lease) => lease.until[deadline])) - now(), 0);
    return {
      workMs: this.#stopReason === undefined ? left('jeopardy') : 0,
      leaseMs: this.#endReason === undefined ? left('expiry') : 0,
    };
  }

  /** @internal */
  checkClock(): void {
    if (this.#endReason !== undefined) return;
    const time = now();
    const due = this.#leases.find((lease) => time >= lease.until.jeopardy);
    if (due === undefined) return;
    this.#stopReason ??= new FolkmootError(codes.JEOPARDY, `${due.subject} ends soon`);
    const over = this.#leases.find((lease) => time >= lease.until.expiry);
    if (over !== undefined) {
      this.#finish(new FolkmootError(codes.GRANT_LOST, `${over.subject} has ended`));
    }
    this.#announce();
  }

  /** @internal */
  stopWork(reason: Error): void {
    this.checkClock();
    this.#stopReason ??= reason;
    this.#announce();
  }

  /** @internal */
  end(reason: FolkmootError): void {
    this.checkClock();
    this.#finish(reason);
    this.#announce();
  }

  /** @internal Replaces the lease that extends the tenure. */
  follow(lease: Lease): void {
    this.checkClock();
    if (this.#endReason !== undefined) return;
    this.#leases[0].remove(this);
    this.#leases[0] = lease;
    lease.add(this);
  }

  /** @internal Adds a lease that must last too. */
  limit(lease: Lease): void {
    if (this.#endReason !== undefined) return;
    this.#leases.push(lease);
    lease.add(this);
  }

  /** @internal Runs once, at the end of the tenure. */
  protected onEnd?(reason: FolkmootError): void;

  #update(): void {
    this.checkClock();
    this.#announce();
  }

  #finish(reason: FolkmootError): void {
    if (this.#endReason !== undefined) return;
    this.#stopReason ??= reason;
    this.#endReason = reason;
    for (const lease of this.#leases) lease.remove(this);
    this.onEnd?.(reason);
  }

  #announce(): void {
    if (this.#stopReason !== undefined) this.#work?.abort(this.#stopReason);
    if (this.#endReason !== undefined) this.#lease?.abort(this.#endReason);
  }
}
