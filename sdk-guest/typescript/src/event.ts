// Events, which the kernel delivers to a recipe without a client's call.

import type { RawEvent } from './kernel.ts';
import { decode } from './text.ts';

/** An event. Other calls can run before it is delivered, so the tree can have changed since. */
export type Event =
  /** A session has ended, and the kernel has deleted its ephemeral nodes at the paths `removed`. */
  | { kind: 'session-closed'; session: bigint; removed: string[] }
  /** The kernel has ended a wait. The usual causes are `deadline`, `session-ended` and `cancelled`. */
  | { kind: 'wait-ended'; ticket: bigint; session: bigint; cause: string; memo: string }
  | { kind: 'timer'; name: string; due: number; payload: string }
  /** Events were lost, or a client has written to the mount's nodes: read the tree again. */
  | { kind: 'resync' }
  /** The mount has another configuration or component. */
  | { kind: 'configuration-changed' }
  /** A client has written to these nodes. A recipe without `handlesChangedNodes` gets `resync`. */
  | { kind: 'nodes-changed'; paths: string[] }
  /** Something has changed in the paths or groups that the mount may read with `outside`. */
  | { kind: 'outside-changed' }
  /** An event of a later release, with its details as JSON. */
  | { kind: 'other'; name: string; payload: string };

export function toEvent(event: RawEvent): Event {
  switch (event.tag) {
    case 'session-closed':
      return { kind: event.tag, ...event.val };
    case 'wait-ended': {
      const { ticket, session, cause, memo } = event.val;
      const name = String(cause.val ?? cause.tag);
      return { kind: event.tag, ticket, session, cause: name, memo: text(memo) };
    }
    case 'timer': {
      const { name, due, payload } = event.val;
      return { kind: event.tag, name, due: Number(due), payload: text(payload) };
    }
    case 'resync':
      return { kind: event.tag };
    case 'other':
      return toOtherEvent(event.val.kind, text(event.val.payload));
  }
}

function toOtherEvent(kind: string, payload: string): Event {
  switch (kind) {
    case 'configuration-changed':
    case 'outside-changed':
      return { kind };
    case 'nodes-changed':
      return { kind, paths: JSON.parse(payload).paths };
    default:
      return { kind: 'other', name: kind, payload };
  }
}

/** The mount's former plugin can have stored other bytes, and an event must not fail for ever. */
function text(bytes: Uint8Array): string {
  return decode(bytes) ?? '';
}
