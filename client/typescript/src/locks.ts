import { Scope, settles, type CallOptions } from './async.js';
import { codes } from './codes.js';
import { FolkmootError, hasCode } from './errors.js';
import { Grant, acquire } from './grant.js';
import { gaveUpTurn } from './holding.js';
import { now } from './lease.js';
import { Recipe } from './recipes.js';

/** The time after the end of a limited wait within which the cluster must have answered. */
const ANSWER_GRACE_MS = 1000;

export interface LockOptions extends CallOptions {
  /** Shares the lock with others, but not with an exclusive holder. */
  shared?: boolean | undefined;
}

export interface PermitOptions extends CallOptions {
  /** The number of permits, which are granted together. The default is 1. */
  permits?: number | undefined;
}

export interface TryOptions extends CallOptions {
  /** The longest wait for other holders. The default is 0. */
  waitMs?: number | undefined;
}

/**
 * Returns the signal of an attempt that may wait for so long. Only the cluster ends the wait in
 * time.
 */
export function attemptScope({ waitMs = 0, signal }: TryOptions): Scope {
  if (!Number.isSafeInteger(waitMs) || waitMs < 0) {
    throw new FolkmootError(codes.BAD_ARGUMENTS, '`waitMs` must be whole milliseconds, from 0 on');
  }
  return new Scope([signal], waitMs > 0 ? waitMs + ANSWER_GRACE_MS : Infinity);
}

interface Request {
  shared?: boolean | undefined;
  permits?: number;
  wait_ms?: number;
}

/** A recipe whose requests wait for each other. */
abstract class Contended extends Recipe {
  /** @internal */
  protected hold(argument: Request, { signal }: CallOptions, line?: string): Promise<Grant> {
    const hold = { mount: this.mount, argument: { name: this.name, ...argument } };
    return acquire(this.session, hold, { signal }, Grant, line);
  }

  /** @internal */
  protected async tryHold(argument: Request, options: TryOptions): Promise<Grant | undefined> {
    using attempt = attemptScope(options);
    try {
      return await this.hold({ ...argument, wait_ms: options.waitMs ?? 0 }, attempt);
    } catch (error) {
      if (hasCode(error, codes.HELD) || hasCode(error, codes.DEADLINE_EXCEEDED)) return undefined;
      throw error;
    }
  }
}

/** A named lock. It is not reentrant: the callers of one session exclude each other too. */
export class Lock extends Contended {
  /**
   * Waits for the lock. If the signal aborts, the session releases whatever was granted meanwhile.
   */
  acquire(options: LockOptions = {}): Promise<Grant> {
    return this.hold({ shared: options.shared }, options);
  }

  /**
   * Returns undefined if others hold or await the lock for longer than `waitMs`. If the cluster
   * does not answer, it fails with `no-answer` instead, because the lock can then be free.
   */
  tryAcquire(options: LockOptions & TryOptions = {}): Promise<Grant | undefined> {
    return this.tryHold({ shared: options.shared }, options);
  }

  /** @internal Lets the session's earlier requests go first, for at most the request's own wait. */
  protected override async hold(argument: Request, options: CallOptions): Promise<Grant> {
    if (argument.shared === true) return super.hold(argument, options);
    const { session, mount } = this;
    const line = JSON.stringify([mount, this.name]);
    const ahead = session.lines.ahead(line);
    if (ahead === undefined) return super.hold(argument, options, line);
    const until = now() + (argument.wait_ms ?? Infinity);
    using wanted = new Scope([session.taking, options.signal]);
    using patience = new Scope([wanted.signal], until - now());
    await settles(ahead, patience.signal);
    if (wanted.signal.aborted) throw gaveUpTurn(session, mount, wanted.signal.reason);
    // Even if no time is left, only the cluster's answer distinguishes contention from an outage.
    const rest = until < Infinity ? { wait_ms: Math.max(Math.ceil(until - now()), 0) } : {};
    return await super.hold({ ...argument, ...rest }, options, line);
  }
}

/** A named semaphore. The configuration of its mount sets the number of permits. */
export class Semaphore extends Contended {
  /** Waits for permits, which are granted in the order of the requests. */
  acquire(options: PermitOptions = {}): Promise<Grant> {
    return this.hold({ permits: options.permits ?? 1 }, options);
  }

  /** Is like {@link Lock.tryAcquire}. */
  tryAcquire(options: PermitOptions & TryOptions = {}): Promise<Grant | undefined> {
    return this.tryHold({ permits: options.permits ?? 1 }, options);
  }
}
