// Lets requests wait until a recipe can grant them, in the order of their arrival.
//
// A recipe that lets nothing wait can ignore this file. One that does calls `enter` for such a request,
// `settle` after it has released something, and `onEvent` for every event. It keeps each grant in an
// ephemeral node that is named `NAME` or `NAME#NUMBER`, so that the end of its session serves that queue.

/* global atob, btoa */

import { follow } from 'folkmoot:plugin/sessions@0.1.0';
import * as timers from 'folkmoot:plugin/timers@0.1.0';
import * as tree from 'folkmoot:plugin/tree@0.1.0';
import { complete, isWaiting } from 'folkmoot:plugin/waits@0.1.0';

const QUEUE = 'queue';
// The timers that continue with all queues, one for each search. The payload is its place in them.
const SWEEP = 'queue-sweep#';
// The number of entries and queues that one call examines. A timer continues with the rest. It must
// not be lowered: the scenarios of existing projects expect these replies without a `!wait`.
const STEPS_MAX = 25;
// The size of a request or a reply that costs about as much fuel as a step.
const STEP_BYTES = 512;

// The queues of a recipe, for the length of one call.
export class FairQueue {
  /**
   * @param {import('folkmoot:plugin/guest@0.1.0').Context} context
   * @param {(name: string, session: bigint, request: any) => any} grant Returns the reply, or undefined if
   *   the request must wait. It can throw a rejection before it has written anything.
   */
  constructor(context, grant) {
    this.context = context;
    this.grant = grant;
    this.steps = 0;
    this.timer = `${SWEEP}${context.zxid}`;
  }

  /**
   * Grants the caller's request, or lets it wait. Without `waitMs`, the wait has no limit.
   * @param {string} name
   * @param {any} [request]
   * @param {number} [waitMs]
   * @returns {import('folkmoot:plugin/guest@0.1.0').Outcome}
   */
  enter(name, request, waitMs) {
    const { session, zxid, now } = this.context;
    checkName(name);
    if (session === undefined) {
      throw rejection('no-caller', 'only a call of a client can wait');
    }
    // The queue is served after each change, so a request in it is one that cannot be granted.
    const reply = first(name) ? undefined : this.grant(name, session, request);
    if (reply !== undefined) {
      follow(session);
      return { tag: 'reply', val: encode(JSON.stringify(reply)) };
    }
    if (!tree.statOf(QUEUE)) {
      tree.create(QUEUE, encode(''));
    }
    const value = encode(JSON.stringify({ ticket: String(zxid), request }));
    const entry = tree.createEphemeralSequential(`${QUEUE}/${name}#`, value, session);
    const deadline = typeof waitMs === 'number' ? now + BigInt(waitMs) : undefined;
    return { tag: 'wait', val: { deadline, memo: encode(entry.name) } };
  }

  /**
   * Grants as many waiting requests as possible.
   * @param {string} name
   */
  settle(name) {
    if (!this.serve(name)) {
      timers.set(this.timer, this.context.now, encode(''));
    }
  }

  /**
   * Grants what an event has freed.
   * @param {import('folkmoot:plugin/guest@0.1.0').Event} event
   */
  onEvent(event) {
    if (event.tag === 'wait-ended') {
      const entry = decode(event.val.memo);
      if (entry.includes('#') && tree.statOf(`${QUEUE}/${entry}`)) {
        tree.delete(`${QUEUE}/${entry}`, undefined);
      }
      this.settle(entry.split('#')[0]);
    } else if (event.tag === 'session-closed' && event.val.removed.length <= STEPS_MAX) {
      for (const path of event.val.removed) {
        this.settle(path.slice(path.lastIndexOf('/') + 1).split('#')[0]);
      }
    } else if (event.tag !== 'timer') {
      this.sweep('');
    } else if (event.val.name.startsWith(SWEEP)) {
      this.timer = event.val.name;
      this.sweep(decode(event.val.payload));
    }
  }

  /** @param {string} after */
  sweep(after) {
    while (tree.statOf(QUEUE)) {
      const name = tree.children(QUEUE, after || undefined, 1)[0]?.split('#')[0];
      if (name === undefined) {
        return;
      }
      if (!this.serve(name)) {
        timers.set(this.timer, this.context.now, encode(after));
        return;
      }
      // This comes after the entries of the name, and before those of any other.
      after = `${name}$`;
    }
  }

  /**
   * Returns false if the call has no steps left.
   * @param {string} name
   */
  serve(name) {
    while (this.steps < STEPS_MAX) {
      this.steps += 1;
      const path = first(name);
      if (!path) {
        return true;
      }
      const { data, stat } = tree.get(path);
      this.steps += Math.floor(data.length / STEP_BYTES);
      const entry = JSON.parse(decode(data));
      const ticket = BigInt(entry.ticket);
      // Its client may have given up, before the event for that has come.
      if (stat.owner !== undefined && isWaiting(ticket)) {
        try {
          const reply = this.grant(name, stat.owner, entry.request);
          if (reply === undefined) {
            return true;
          }
          follow(stat.owner);
          const val = encode(JSON.stringify(reply));
          this.steps += Math.floor(val.length / STEP_BYTES);
          complete(ticket, { tag: 'ok', val });
        } catch (/** @type {any} */ error) {
          const val = error.details ? error : rejection('not-granted', String(error));
          complete(ticket, { tag: 'err', val });
        }
      }
      tree.delete(path, undefined);
    }
    return false;
  }
}

/**
 * Rejects a name that no queue can have.
 * @param {unknown} name
 */
export function checkName(name) {
  if (typeof name !== 'string' || !/^\w[\w.-]{0,199}$/.test(name)) {
    const text = 'a name has letters, digits or `_`, and after the first one also `.` or `-`';
    throw rejection('bad-arguments', text);
  }
}

/**
 * Returns the path of the oldest entry of a name.
 * @param {string} name
 */
function first(name) {
  const [entry] = tree.statOf(QUEUE) ? tree.children(QUEUE, `${name}#`, 1) : [];
  return entry?.startsWith(`${name}#`) ? `${QUEUE}/${entry}` : undefined;
}

/** @type {(code: string, message: string) => import('folkmoot:plugin/types@0.1.0').Rejection} */
export const rejection = (code, message) => ({ code, message, details: [] });

// These two convert between text and its bytes in UTF-8. There is no `TextDecoder`, and a loop would
// use ten times the fuel of these native functions.
/** @type {(bytes: any) => string} */
export const decode = (bytes) =>
  decodeURIComponent(escape(atob(/** @type {any} */ (new Uint8Array(bytes)).toBase64())));

/** @type {(text: string) => Uint8Array} */
export const encode = (text) =>
  /** @type {any} */ (Uint8Array).fromBase64(btoa(unescape(encodeURIComponent(text))));
