// The interfaces in `wit`, in the form that the compiler gives them. A function with a `result`
// throws an error whose `payload` is the reason.
//
// In a component, `build.mjs` replaces this file by the imports. In tests, a `Mount` connects them.

export interface Variant {
  tag: string;
  val?: unknown;
}

export interface RawRejection {
  code: string;
  message: string;
  details: [string, string][];
}

export interface RawStat {
  czxid: bigint;
  mzxid: bigint;
  pzxid: bigint;
  version: bigint;
  cversion: bigint;
  owner: bigint | null;
  children: bigint;
}

export interface RawMember {
  name: string;
  state: string;
  available: boolean;
  session: bigint | null;
  metadata: [string, string][];
}

/** A sequential node that was created. */
export interface Created {
  /** The node's `czxid`. */
  zxid: bigint;
  /** The last component of its path, including the number. */
  name: string;
}

export type Completion = { tag: 'ok'; val: Uint8Array } | { tag: 'err'; val: RawRejection };

export interface Kernel {
  tree: {
    get(path: string): { data: Uint8Array; stat: RawStat };
    statOf(path: string): RawStat | null;
    create(path: string, data: Uint8Array): bigint;
    createSequential(path: string, data: Uint8Array): Created;
    createEphemeral(path: string, data: Uint8Array, owner: bigint): bigint;
    createEphemeralSequential(path: string, data: Uint8Array, owner: bigint): Created;
    set(path: string, data: Uint8Array, expected: bigint | null): bigint;
    delete(path: string, expected: bigint | null): void;
    children(path: string, after: string | null, limit: number): string[];
  };
  sessions: { isOpen(session: bigint): boolean; follow(session: bigint): boolean };
  waits: {
    isWaiting(ticket: bigint): boolean;
    complete(ticket: bigint, outcome: Completion): boolean;
  };
  timers: {
    set(name: string, due: bigint, payload: Uint8Array): void;
    cancel(name: string): boolean;
  };
  random: { next(): bigint };
  log: { write(message: string): void };
  callers: {
    identity(session: bigint): string | null;
    hasRole(session: bigint, role: string): boolean;
  };
  budget: { fuelLeft(): bigint; isLow(): boolean };
  revocation: { revoke(path: string, token: bigint): boolean };
  clock: { now(): bigint };
  outside: {
    get(path: string): { data: Uint8Array; czxid: bigint; mzxid: bigint; version: bigint } | null;
    children(path: string, after: string | null, limit: number): string[];
    members(group: string, after: string | null, limit: number): RawMember[];
  };
}

export interface RawContext {
  session: bigint | null;
  zxid: bigint;
  now: bigint;
}

export type RawOutcome =
  | { tag: 'reply'; val: Uint8Array }
  | { tag: 'wait'; val: { deadline: bigint | null; memo: Uint8Array } };

export type RawEvent =
  | { tag: 'session-closed'; val: { session: bigint; removed: string[] } }
  | {
      tag: 'wait-ended';
      val: { ticket: bigint; session: bigint; cause: Variant; memo: Uint8Array };
    }
  | { tag: 'timer'; val: { name: string; due: bigint; payload: Uint8Array } }
  | { tag: 'resync' }
  | { tag: 'other'; val: { kind: string; payload: Uint8Array } };

/** The exports of a recipe. */
export interface Guest {
  describe(): string;
  configure(configuration: Uint8Array): void;
  invoke(context: RawContext, operation: string, payload: Uint8Array): RawOutcome;
  onEvent(context: RawContext, event: RawEvent): void;
  migrate(context: RawContext, fromStateVersion: bigint): void;
}

/** The conversions between text and UTF-8. */
export interface Conversions {
  decode(bytes: Uint8Array): string | null;
  encode(text: string): Uint8Array;
}

export let tree: Kernel['tree'];
export let sessions: Kernel['sessions'];
export let waits: Kernel['waits'];
export let timers: Kernel['timers'];
export let random: Kernel['random'];
export let log: Kernel['log'] = { write() {} };
export let callers: Kernel['callers'];
export let budget: Kernel['budget'];
/** Only a component has it. */
export const text = undefined as Conversions | undefined;
export let revocation: Kernel['revocation'];
export let clock: Kernel['clock'];
export let outside: Kernel['outside'];

/** Directs the following calls of the SDK to a kernel. */
export function connect(kernel: Kernel): void {
  ({ tree, sessions, waits, timers, random, log } = kernel);
  ({ callers, budget, revocation, clock, outside } = kernel);
}
