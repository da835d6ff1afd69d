// A mount in memory.

import { toJson } from '../json.ts';
import { connect } from '../kernel.ts';
import type { Completion, Guest, RawContext, RawEvent, RawOutcome } from '../kernel.ts';
import type { Operation } from '../operation.ts';
import type { Operations, Recipe } from '../recipe.ts';
import { Rejection } from '../rejection.ts';
import { decode, encode } from '../text.ts';
import { callExport, fromRawRejection, toConfiguration } from './exports.ts';
import { indexAfter } from './nodes.ts';
import { State, Surroundings, Transaction } from './transaction.ts';

type ReplyOf<O> = O extends Operation<unknown, infer Reply> ? Reply : never;
/** The arguments of an operation, which can be left out if none is required. */
type ArgumentsOf<O> =
  O extends Operation<infer A> ? (Partial<A> extends A ? [args?: A] : [args: A]) : never;

export interface MountOptions<Settings> {
  configuration?: Settings;
  /** The zxid of the first transaction. */
  firstZxid?: bigint;
}

/** A request that had to wait. */
export interface Waiting<Reply> {
  readonly isWaiting: boolean;
  /** Returns the reply, or throws the rejection. Throws an error if the request still waits. */
  reply(): Reply;
  cancel(): void;
}

/** The error that a client gets for each cause of the end of a wait. */
const WAIT_ERRORS = {
  deadline: 'deadline-exceeded',
  cancelled: 'wait-cancelled',
  'session-ended': 'session-ended',
};

/**
 * A mount of a recipe, on an imitation of the kernel. A rejected call is undone, and events are
 * delivered immediately. The recipe has all capabilities that it declares. Fuel, time and memory
 * are not limited: scenarios test the component on the real kernel.
 */
export class Mount<O extends Operations, Settings> {
  #recipe: Recipe;
  #configuration: Uint8Array;
  #state = new State();
  #zxid: bigint;
  readonly #around = new Surroundings();
  readonly #completions = new Map<bigint, Completion>();

  constructor(recipe: Recipe<O, Settings>, options: MountOptions<NoInfer<Settings>> = {}) {
    this.#recipe = recipe;
    this.#configuration = checkedConfiguration(recipe, toConfiguration(options.configuration));
    this.#zxid = (options.firstZxid ?? 1n) - 1n;
  }

  /** The lines that the recipe has logged. */
  get log(): readonly string[] {
    return this.#around.log;
  }

  /** The milliseconds on the log clock. */
  get now(): number {
    return this.#around.now;
  }

  openSession(identity = 'client', roles: readonly string[] = []): bigint {
    this.#around.sessions.set(++this.#zxid, { identity, roles });
    return this.#zxid;
  }

  /** Ends a session, with its ephemeral nodes and its waits. */
  closeSession(session: bigint): void {
    const { nodes, waits, followed } = this.#state;
    const zxid = ++this.#zxid;
    this.#around.sessions.delete(session);
    const removed = nodes.ownedBy(session);
    removed.forEach((path) => nodes.delete(path, zxid));
    const tickets = [...waits].filter(([, wait]) => wait.session === session).map(([it]) => it);
    const events = tickets.flatMap((ticket) => this.#endWait(ticket, 'session-ended'));
    if (followed.delete(session) || removed.length > 0) {
      events.push({ tag: 'session-closed', val: { session, removed } });
    }
    this.#deliver(...events);
  }

  /** Calls an operation that must not wait. Returns its reply, or throws its rejection. */
  call<Name extends keyof O & string>(
    session: bigint,
    name: Name,
    ...[args]: ArgumentsOf<O[Name]>
  ): ReplyOf<O[Name]> {
    const { outcome } = this.#invoke(session, name, args);
    if (outcome.tag === 'wait') {
      throw new Error(`${name} waits: use callAndWait`);
    }
    return this.#parseReply(name, outcome.val);
  }

  /** Calls an operation that must wait. */
  callAndWait<Name extends keyof O & string>(
    session: bigint,
    name: Name,
    ...[args]: ArgumentsOf<O[Name]>
  ): Waiting<ReplyOf<O[Name]>> {
    const { outcome, ticket } = this.#invoke(session, name, args);
    if (outcome.tag === 'reply') {
      throw new Error(`${name} does not wait, but replies ${decode(outcome.val)}`);
    }
    const completions = this.#completions;
    return {
      get isWaiting() {
        return !completions.has(ticket);
      },
      reply: () => {
        const completion = completions.get(ticket);
        if (completion?.tag !== 'ok') {
          throw completion ? fromRawRejection(completion.val) : new Error(`${name} still waits`);
        }
        return this.#parseReply(name, completion.val);
      },
      cancel: () => this.#deliver(...this.#endWait(ticket, 'cancelled')),
    };
  }

  /** Lets time pass: timers fire, and waits reach their deadlines. */
  advance(millis: number): void {
    const around = this.#around;
    const end = around.now + millis;
    for (;;) {
      const waits = [...this.#state.waits];
      const timers = [...this.#state.timers];
      const times = [...waits.map(([, it]) => it.deadline), ...timers.map(([, it]) => it.due)];
      const next = times.reduce((a, b) => Math.min(a, b), Infinity);
      if (next > end) {
        around.now = end;
        return;
      }
      around.now = Math.max(around.now, next);
      // As in the kernel, all of these end before the recipe gets the first event.
      const overdue = waits.filter(([, wait]) => wait.deadline <= around.now);
      const events = overdue.flatMap(([ticket]) => this.#endWait(ticket, 'deadline'));
      for (const [name, { due, payload }] of timers.filter(([, it]) => it.due <= around.now)) {
        this.#state.timers.delete(name);
        events.push({ tag: 'timer', val: { name, due: BigInt(due), payload } });
      }
      this.#deliver(...events);
    }
  }

  /** Changes the configuration, or throws the recipe's rejection. */
  configure(settings: Settings): void {
    this.#configuration = checkedConfiguration(this.#recipe, toConfiguration(settings));
    this.#deliver(otherEvent('configuration-changed'));
  }

  /**
   * Replaces the recipe, and migrates the nodes forth or back. Returns this mount with the types of
   * the new recipe. Without `settings`, the configuration stays.
   */
  upgrade<P extends Operations, S>(recipe: Recipe<P, S>, settings?: NoInfer<S>): Mount<P, S> {
    const bytes = settings === undefined ? this.#configuration : toConfiguration(settings);
    const configuration = checkedConfiguration(recipe, bytes);
    const { stateVersion: from = 1, migrateBack } = this.#recipe.definition;
    const { stateVersion: to = 1 } = recipe.definition;
    const migrate = (guest: Guest, context: RawContext) => guest.migrate(context, BigInt(from));
    if (to < from && migrateBack?.to !== to) {
      throw new Rejection('no-migration', `the recipe cannot convert its nodes back to ${to}`);
    }
    if (to < from) {
      this.#commit(this.#run(this.#recipe, this.#configuration, null, migrate).transaction);
    } else if (to > from) {
      this.#commit(this.#run(recipe, configuration, null, migrate).transaction);
    }
    this.#recipe = recipe;
    this.#configuration = configuration;
    this.#deliver(otherEvent('configuration-changed'));
    return this as unknown as Mount<P, S>;
  }

  /** Returns the value of a node as text, or undefined if the node does not exist. */
  read(path: string): string | undefined {
    const node = this.#state.nodes.find(path);
    return node && decode(node.data);
  }

  /** Returns the names of all children of a node. */
  children(path: string): readonly string[] {
    return this.#state.nodes.find(path)?.children ?? [];
  }

  /** Deletes a node of the mount, as a client or an operator can. */
  delete(path: string): void {
    this.#state.nodes.delete(path, ++this.#zxid);
    const changed = otherEvent('nodes-changed', { paths: [path] });
    this.#deliver(this.#recipe.definition.handlesChangedNodes ? changed : { tag: 'resync' });
  }

  /** Returns whether the recipe has revoked a grant. */
  isRevoked({ token, guard }: { token: bigint; guard: string }): boolean {
    return this.#state.revoked.has(`${token} ${guard}`);
  }

  /** Sets the date, which then moves with `advance`. */
  setDate(date: Date): void {
    this.#around.dateOffset = date.getTime() - this.now;
  }

  /** Creates or sets a node at an absolute path outside the mount. Without a text, deletes it. */
  setOutside(path: string, text: string | undefined): void {
    const { outside } = this.#around;
    const zxid = ++this.#zxid;
    const names = path.split('/').slice(1);
    const paths = names.map((_, index) => names.slice(0, index + 1).join('/'));
    if (text === undefined) {
      outside.delete(path.slice(1), zxid);
    } else {
      paths
        .filter((it) => !outside.find(it))
        .forEach((it) => outside.create(it, encode(''), zxid, null));
      outside.set(path.slice(1), encode(text), zxid);
    }
    this.#deliver(otherEvent('outside-changed'));
  }

  /** Adds a member to a group, or changes it. An `unhealthy` member is alive, but not available. */
  setMember(
    group: string,
    name: string,
    state: 'alive' | 'suspect' | 'draining' | 'gone' | 'unhealthy',
    metadata: Readonly<Record<string, string>> = {},
  ): void {
    const { groups } = this.#around;
    const members = groups.get(group) ?? [];
    const former = members.find((member) => member.name === name);
    const others = members.filter((member) => member !== former);
    const member = {
      name,
      state: state === 'unhealthy' ? 'alive' : state,
      available: state === 'alive',
      session: state === 'gone' ? null : (former?.session ?? this.openSession()),
      metadata: Object.entries(metadata),
    };
    const names = others.map((other) => other.name);
    groups.set(group, others.toSpliced(indexAfter(names, name), 0, member));
    this.#deliver(otherEvent('outside-changed'));
  }

  #invoke(session: bigint, name: string, args: unknown): { outcome: RawOutcome; ticket: bigint } {
    if (!this.#around.sessions.has(session)) {
      throw new Error(`the session ${session} is not open`);
    }
    const payload = encode(toJson(args ?? {}));
    const { result: outcome, transaction } = this.#run(
      this.#recipe,
      this.#configuration,
      session,
      (guest, context) => guest.invoke(context, name, payload),
    );
    transaction.checkHostCalls();
    const ticket = this.#zxid;
    if (outcome.tag === 'wait') {
      const deadline = Number(outcome.val.deadline ?? Infinity);
      transaction.state.waits.set(ticket, { session, deadline, memo: outcome.val.memo });
    }
    this.#commit(transaction);
    return { outcome, ticket };
  }

  #deliver(...events: RawEvent[]): void {
    for (const event of events) {
      const handle = (guest: Guest, context: RawContext) => guest.onEvent(context, event);
      const { transaction } = this.#run(this.#recipe, this.#configuration, null, handle);
      transaction.checkHostCalls();
      this.#commit(transaction);
    }
  }

  /** Calls an export in a new transaction, which has no effect until it is committed. */
  #run<T>(
    { guest, definition }: Recipe,
    configuration: Uint8Array,
    session: bigint | null,
    call: (guest: Guest, context: RawContext) => T,
  ): { result: T; transaction: Transaction } {
    const context = { session, zxid: ++this.#zxid, now: BigInt(this.now) };
    const capabilities = definition.capabilities ?? [];
    const transaction = new Transaction(this.#state, context.zxid, this.#around, capabilities);
    connect(transaction.kernel());
    // Another mount of the same recipe can have another configuration.
    guest.configure(configuration);
    try {
      return { result: callExport(() => call(guest, context)), transaction };
    } catch (cause) {
      if (session !== null && transaction.completions.size > 0) {
        throw new Error('plugin fault: the call rejects after it has completed a wait', { cause });
      }
      throw cause;
    }
  }

  #commit({ state, completions }: Transaction): void {
    this.#state = state;
    completions.forEach((completion, ticket) => this.#completions.set(ticket, completion));
  }

  /** Ends a wait as the kernel does, and returns its event, or none if the wait has ended before. */
  #endWait(ticket: bigint, cause: keyof typeof WAIT_ERRORS): RawEvent[] {
    const wait = this.#state.waits.get(ticket);
    if (!wait) {
      return [];
    }
    this.#state.waits.delete(ticket);
    const val = { code: WAIT_ERRORS[cause], message: `the wait has ended: ${cause}`, details: [] };
    this.#completions.set(ticket, { tag: 'err', val });
    const { session, memo } = wait;
    return [{ tag: 'wait-ended', val: { ticket, session, cause: { tag: cause }, memo } }];
  }

  /** Parses a reply, and checks it against the operation's schema. */
  #parseReply<Reply>(name: string, bytes: Uint8Array): Reply {
    const schema = this.#recipe.definition.operations[name]?.reply;
    const json = decode(bytes) ?? '';
    return schema ? (schema.parse(json, 'bad-reply', name) as Reply) : JSON.parse(json);
  }
}

function checkedConfiguration({ guest }: Recipe, bytes: Uint8Array): Uint8Array {
  callExport(() => guest.configure(bytes));
  return bytes;
}

function otherEvent(kind: string, details: object = {}): RawEvent {
  return { tag: 'other', val: { kind, payload: encode(toJson(details)) } };
}
