// The interface through which a call reads and changes the cluster.

import { toJson } from './json.ts';
import { log, random, sessions, timers, waits, type RawContext } from './kernel.ts';
import { failed, Rejection, toRawRejection } from './rejection.ts';
import { encode } from './text.ts';
import { Tree } from './tree.ts';

/** The sessions of clients. */
export class Sessions {
  isOpen(session: bigint): boolean {
    return sessions.isOpen(session);
  }

  /** Subscribes to the event `session-closed`. Returns false if the session has already ended. */
  follow(session: bigint): boolean {
    return sessions.follow(session);
  }
}

/** The requests that this mount has answered with a `Wait`. */
export class Waits {
  isWaiting(ticket: bigint): boolean {
    return waits.isWaiting(ticket);
  }

  /** Ends a wait with a reply. Returns false if the wait has already ended. */
  complete(ticket: bigint, reply: unknown): boolean {
    return waits.complete(ticket, { tag: 'ok', val: encode(toJson(reply)) });
  }

  /** Ends a wait with a rejection, or with `exception`. Returns false if it has already ended. */
  reject(ticket: bigint, error: unknown): boolean {
    return waits.complete(ticket, { tag: 'err', val: toRawRejection(error) });
  }
}

/** The mount's timers. */
export class Timers {
  /** Schedules one event `timer` for the log time `due` or later. Replaces the one of this name. */
  set(name: string, due: number, payload = ''): void {
    try {
      timers.set(name, toLogTime(due), encode(payload));
    } catch (error) {
      throw failed(error, `the timer ${name}`);
    }
  }

  /** Cancels a timer. Returns false if it was never set, or has already fired. */
  cancel(name: string): boolean {
    return timers.cancel(name);
  }
}

const TREE = new Tree();
const SESSIONS = new Sessions();
const WAITS = new Waits();
const TIMERS = new Timers();

/** The transaction in which a recipe is called. Only what is written through it outlasts the call. */
export class Context {
  /** The calling session, or undefined for an event or a migration. */
  readonly session: bigint | undefined;
  /** The transaction's zxid, which is the fencing token of every node that this call creates. */
  readonly zxid: bigint;
  /** The milliseconds on the log clock, which stands still while the cluster has no leader. */
  readonly now: number;
  readonly tree: Tree = TREE;
  readonly sessions: Sessions = SESSIONS;
  readonly waits: Waits = WAITS;
  readonly timers: Timers = TIMERS;

  constructor({ session, zxid, now }: RawContext) {
    this.session = session ?? undefined;
    this.zxid = zxid;
    this.now = Number(now);
  }

  /** The calling session. Without one, this throws a rejection `no-session`. */
  get caller(): bigint {
    if (this.session === undefined) {
      throw new Rejection('no-session', 'an event has no calling session');
    }
    return this.session;
  }

  /** The ticket that this call gets if it returns a `Wait`. */
  get ticket(): bigint {
    return this.zxid;
  }

  /** Returns 64 random bits. They derive from the zxid: do not use them as secrets. */
  random(): bigint {
    return random.next();
  }

  /** Writes a line for `folkmoot plugin logs`, even if the call is rejected. */
  log(message: string): void {
    log.write(String(message).toWellFormed());
  }
}

/** Converts milliseconds to a time for the kernel, which is never earlier. */
export function toLogTime(millis: number): bigint {
  return BigInt(Math.min(Math.max(Math.ceil(millis), 0), Number.MAX_SAFE_INTEGER));
}
