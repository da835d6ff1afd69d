// Fair queues: requests that wait for a lock, a permit or anything else that a recipe grants. The
// nodes and timers are those of the SDK for Rust, so that either recipe can replace the other.

import { budget } from './capabilities.ts';
import type { Context } from './context.ts';
import type { Event } from './event.ts';
import { Grant } from './grant.ts';
import { toJson } from './json.ts';
import { operation, Wait, type Operation } from './operation.ts';
import { entryPrefix, isInQueue, QUEUE, QueueName, sortsBefore } from './queue-name.ts';
import { Rejection } from './rejection.ts';
import { Mismatch, s, Schema } from './schema.ts';
import { decode } from './text.ts';

/** The timer that continues with one queue, at its front. */
const TIMER_SETTLE = 'settle#';
/** The timer that continues with one queue, behind the requests that were passed over. */
const TIMER_RESUME = 'resume#';
/** The timers that continue with all queues. The payload is the place among them. */
const TIMER_RESYNC = 'resync#';
/**
 * The end of the name of the node with the last entry that was passed over. It sorts before the
 * entries. A timer's payload would not do: a release cannot withdraw a timer that has fired.
 */
const RESUME = '+resume';

/** The decisions that a queue leaves to its recipe. */
export interface QueueRules<Request, Reply> {
  /** The content of a request, which is stored as JSON while it waits. By default, it is null. */
  request?: Schema<Request, unknown>;

  /**
   * Grants a request if that is possible now, and returns the reply. Returns undefined if the request
   * must wait. Older requests are served first, so check only whether enough is free.
   *
   * An error rejects the request. Throw it before you write anything: the current call can be that
   * of another client, and continues.
   */
  grant(cx: Context, name: QueueName, session: bigint, request: Request): Reply | undefined;

  /** Throws a rejection if a request can never be granted. Called again when its turn has come. */
  check?(name: QueueName, request: Request): void;

  /** Returns a number from 0 to 2^32 - 1. Requests with a higher one are served first. */
  priority?(request: Request): number;

  /**
   * Returns whether a request is blocked by something that later ones may not need, such as a busy
   * zone. It then keeps its place, and the queue examines the next one. It starves if later ones
   * keep taking what it needs. Call `settle` whenever a request may no longer be blocked.
   */
  passesOver?(cx: Context, name: QueueName, request: Request): boolean;

  /** Whether the end of a session can free what it was granted. By default, it can. */
  followsSessions?: boolean;
}

/** The value of a waiting request's node. */
interface Entry<Request> {
  ticket: bigint;
  /** The mismatch, if the mount's former plugin has accepted the request. */
  request: Request | Mismatch;
}

/** The way in which a call goes through a queue. */
interface Search {
  /** Whether it begins behind the entries that an unfinished search has passed over. */
  resumes: boolean;
  /** Whether it grants waiting requests, or leaves them to the event that has made this possible. */
  serves: boolean;
}

const SETTLE: Search = { resumes: false, serves: true };

/** The fate of an entry. A removable one has got its reply, or its wait has ended. */
type Served = 'not-yet' | 'passed-over' | 'removable';

/**
 * Lets requests wait until a recipe can grant them. No request overtakes another unless the rules
 * allow it, requests whose clients have given up are skipped, and a timer continues with a long queue
 * when the call's budget is low. It needs feature level 5.
 *
 * Pass the queue to `recipe`, so that it gets the events. Name each grant's node after its queue, as
 * in `holders/NAME` or `holders/NAME#7`: the end of a session serves the queues with these names.
 */
export class FairQueue<Request = null, Reply = Grant> {
  readonly #rules: QueueRules<Request, Reply>;
  readonly #entry: Schema<Entry<Request> | undefined>;
  /** The last call that has examined an entry. */
  #steppedIn: Context | undefined;

  constructor(rules: QueueRules<Request, Reply>) {
    this.#rules = rules;
    this.#entry = entrySchema(rules.request);
  }

  /**
   * Grants the caller's request, or lets it wait for up to `waitMs`, or without a limit. If the
   * request cannot be granted and `waitMs` is 0, this throws a rejection `held`.
   */
  enter(
    cx: Context,
    queue: QueueName | string,
    request: Request,
    waitMs: number | undefined,
  ): Reply | Wait {
    const rules = this.#rules;
    const session = cx.caller;
    const name = toName(queue);
    rules.check?.(name, request);
    const priority = rules.priority?.(request) ?? 0;
    const prefix = entryPrefix(name, priority);
    const next = this.#advance(cx, name, {
      // A stream of new requests must not keep a search from reaching the end of the queue. But with
      // a priority, a request can enter before the place of that search.
      resumes: priority === 0,
      // The rejection of a caller that cannot wait would undo grants to others.
      serves: waitMs !== 0,
    });
    const isFirst = next === undefined || sortsBefore(prefix, next);
    if (isFirst && !rules.passesOver?.(cx, name, request)) {
      const reply = rules.grant(cx, name, session, request);
      if (reply !== undefined) {
        this.#follow(cx, session);
        return reply;
      }
    }
    if (waitMs === 0) {
      const message = `${name.original} cannot be granted without waiting`;
      throw new Rejection('held', message, { name: name.original });
    }
    if (priority > 0) {
      // The search that this call has left unfinished could skip the new entry.
      cx.tree.delete(resumePath(name));
    }
    const value = `{"ticket":${cx.ticket},"request":${toJson(request)}}`;
    const create = () => cx.tree.createSequential(`${QUEUE}/${prefix}`, value, session);
    const entry = cx.tree.withParent(QUEUE, create);
    const deadline = waitMs === undefined ? undefined : cx.now + waitMs;
    return new Wait({ deadline, memo: entry.name });
  }

  /** Grants as many waiting requests as possible. Call it after a change that may permit a grant. */
  settle(cx: Context, queue: QueueName | string): void {
    this.#advance(cx, toName(queue), SETTLE);
  }

  /** Calls `settle` at a later log time. A queue has one such time: the last one that was set. */
  settleAt(cx: Context, queue: QueueName | string, due: number): void {
    cx.timers.set(TIMER_SETTLE + toName(queue).node, due);
  }

  /** Ends a grant of the caller and serves its queue, or throws a rejection `not-holder`. */
  release(cx: Context, grant: Grant): void {
    this.settle(cx, Grant.delete(cx, grant));
  }

  /** Defines the operation `release`, as the clients expect it. */
  releaseOperation(): Operation<{ token: bigint | number; guard: string }, void> {
    return operation({
      summary: 'Takes the reply of `acquire`, and ends the grant.',
      takes: Grant.fields,
      rejects: ['not-holder'],
      run: (cx, grant) => this.release(cx, grant),
    });
  }

  /** Grants what an event has freed. `recipe` calls this. */
  settleAfter(cx: Context, event: Event): void {
    switch (event.kind) {
      case 'session-closed':
        // The kernel sends an event of its own for each wait of the session.
        return this.#settlePaths(cx, event.removed, isInQueue);
      case 'nodes-changed':
        return this.#settlePaths(cx, event.paths, () => false);
      case 'wait-ended': {
        const name = QueueName.fromEntry(event.memo);
        if (name) {
          // The entry still exists if its session is open.
          cx.tree.delete(`${QUEUE}/${event.memo}`);
          this.settle(cx, name);
        }
        return;
      }
      case 'timer':
        return this.#continueAfter(cx, event.name, event.payload);
      case 'resync':
      case 'configuration-changed':
      case 'outside-changed':
        return this.#beginResync(cx);
    }
  }

  #continueAfter(cx: Context, timer: string, payload: string): void {
    if (timer.startsWith(TIMER_RESYNC)) {
      return this.#resync(cx, timer, payload || undefined);
    }
    const prefix = [TIMER_SETTLE, TIMER_RESUME].find((prefix) => timer.startsWith(prefix));
    const name = prefix && QueueName.fromPath(timer.slice(prefix.length));
    if (name) {
      this.#advance(cx, name, { resumes: prefix === TIMER_RESUME, serves: true });
    }
  }

  /** Settles the queues that these nodes are named after. */
  #settlePaths(cx: Context, paths: string[], isIgnored: (path: string) => boolean): void {
    const settled = new Set<string>();
    for (const path of paths) {
      // On a fresh instance, the budget can be low from the start.
      if (path !== paths[0] && budget.isLow()) {
        return this.#beginResync(cx);
      }
      const name = isIgnored(path) ? undefined : QueueName.fromPath(path);
      if (name && !settled.has(name.node)) {
        settled.add(name.node);
        this.settle(cx, name);
      }
    }
  }

  /** Settles every queue. Each search has a timer of its own, so that an earlier one can finish. */
  #beginResync(cx: Context): void {
    this.#resync(cx, TIMER_RESYNC + cx.zxid, undefined);
  }

  #resync(cx: Context, timer: string, after: string | undefined): void {
    do {
      const [entry] = cx.tree.children(QUEUE, { after, limit: 1 });
      if (entry === undefined) {
        return;
      }
      const name = QueueName.fromEntry(entry);
      if (name) {
        this.settle(cx, name);
      }
      // `$` follows `#`, so this sorts behind all entries of the queue.
      after = name ? `${name.node}$` : entry;
    } while (!budget.isLow());
    cx.timers.set(timer, cx.now, after);
  }

  /**
   * Serves the requests of a queue in their order, and removes those that no longer wait. Returns the
   * first entry that remains, and that was not passed over.
   */
  #advance(cx: Context, name: QueueName, { resumes, serves }: Search): string | undefined {
    const prefix = `${name.node}#`;
    let passed: string | undefined;
    for (;;) {
      const entry = cx.tree.children(QUEUE, { after: passed ?? prefix, limit: 1 })[0];
      if (!entry?.startsWith(prefix)) {
        return undefined;
      }
      if (entry === prefix + RESUME) {
        const place = takePlace(cx, name);
        passed = resumes ? place : undefined;
        continue;
      }
      // Each call takes one step, so that a queue advances even if the budget is low from the start.
      if (this.#steppedIn === cx && budget.isLow()) {
        // Until the timer fires, the entry remains, so that no request overtakes it.
        continueLater(cx, name, passed);
        return entry;
      }
      this.#steppedIn = cx;
      const path = `${QUEUE}/${entry}`;
      switch (this.#serve(cx, name, path, serves)) {
        case 'not-yet':
          return entry;
        case 'passed-over':
          passed = entry;
          break;
        case 'removable':
          cx.tree.delete(path);
      }
    }
  }

  #serve(cx: Context, name: QueueName, path: string, serves: boolean): Served {
    const node = cx.tree.node(path);
    const session = node?.stat.owner;
    const entry = node && this.#parseEntry(node.data);
    if (session === undefined || !entry || !cx.waits.isWaiting(entry.ticket)) {
      return 'removable';
    }
    const { ticket, request } = entry;
    let reply;
    try {
      // The mount can have another plugin or configuration since the request entered the queue.
      if (request instanceof Mismatch) {
        throw new Rejection('bad-arguments', `the request is no longer valid: ${request}`);
      }
      this.#rules.check?.(name, request);
      if (this.#rules.passesOver?.(cx, name, request)) {
        return 'passed-over';
      }
      reply = serves ? this.#grantWaiting(cx, name, session, request, path) : undefined;
    } catch (error) {
      return serves ? answered(cx.waits.reject(ticket, error)) : 'not-yet';
    }
    if (reply === undefined) {
      return 'not-yet';
    }
    this.#follow(cx, session);
    return answered(cx.waits.complete(ticket, reply));
  }

  #grantWaiting(
    cx: Context,
    name: QueueName,
    session: bigint,
    request: Request,
    path: string,
  ): Reply | undefined {
    try {
      return this.#rules.grant(cx, name, session, request);
    } catch (error) {
      if (!(error instanceof Rejection)) {
        throw error;
      }
      // The entry is also a node of the session, which may have no room for another one.
      cx.tree.delete(path);
      const reply = this.#rules.grant(cx, name, session, request);
      if (reply === undefined) {
        throw error;
      }
      return reply;
    }
  }

  /** Returns undefined for a node that no queue has written. */
  #parseEntry(data: Uint8Array): Entry<Request> | undefined {
    try {
      return this.#entry.parse(decode(data));
    } catch (error) {
      if (error instanceof Rejection) {
        return undefined;
      }
      throw error;
    }
  }

  #follow(cx: Context, session: bigint): void {
    if (this.#rules.followsSessions !== false) {
      cx.sessions.follow(session);
    }
  }
}

function toName(queue: QueueName | string): QueueName {
  return queue instanceof QueueName ? queue : QueueName.parse(queue);
}

function entrySchema<Request>(
  schema: Schema<Request, unknown> | undefined,
): Schema<Entry<Request> | undefined> {
  const u64 = s.u64();
  return new Schema({}, (value) => {
    // The entries of the first release's lock have no request.
    const { ticket: written, request = {} } = Object(value);
    // `fair-queue.js`, which projects had before this SDK, writes the ticket as a string.
    const isText = typeof written === 'string' && /^\d+$/.test(written);
    const ticket = u64.convert(isText ? BigInt(written) : written);
    try {
      return { ticket, request: schema ? schema.convert(request) : request };
    } catch (error) {
      if (error instanceof Mismatch) {
        return { ticket, request: error };
      }
      throw error;
    }
  });
}

function answered(isCompleted: boolean): Served {
  if (!isCompleted) {
    throw new Rejection('too-large', 'the transaction has no room for the reply');
  }
  return 'removable';
}

function resumePath(name: QueueName): string {
  return `${QUEUE}/${name.node}#${RESUME}`;
}

/**
 * Continues in the next transaction, behind any entry that was passed over. The timer is not that of
 * `settleAt`, whose time must remain.
 */
function continueLater(cx: Context, name: QueueName, passed: string | undefined): void {
  if (passed !== undefined) {
    cx.tree.create(resumePath(name), passed);
  }
  cx.timers.set(TIMER_RESUME + name.node, cx.now);
}

/** Removes the node of an unfinished search, and returns the last entry that it has passed over. */
function takePlace(cx: Context, name: QueueName): string | undefined {
  const node = cx.tree.node(resumePath(name));
  cx.tree.delete(resumePath(name));
  const passed = node && decode(node.data);
  return passed?.startsWith(`${name.node}#`) ? passed : undefined;
}
