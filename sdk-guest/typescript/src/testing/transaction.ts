// The kernel's side of one call, in memory.

import type { Completion, Kernel, RawMember } from '../kernel.ts';
import { importError, indexAfter, Nodes } from './nodes.ts';

const HOST_CALLS_MAX = 1000;
/** Node.js counts no fuel, so only the host calls make the budget low. */
const HOST_CALLS_LOW = 250;
const FUEL = 100_000_000;
/** The capability that each interface needs. */
const CAPABILITIES: Partial<Record<keyof Kernel, string>> = {
  revocation: 'revoke',
  clock: 'clock',
  outside: 'outside',
};

/** The part of a mount that its calls change. */
export class State {
  nodes = new Nodes();
  waits = new Map<bigint, { session: bigint; deadline: number; memo: Uint8Array }>();
  timers = new Map<string, { due: number; payload: Uint8Array }>();
  followed = new Set<bigint>();
  /** The revoked grants, as `TOKEN GUARD`. */
  revoked = new Set<string>();

  copy(): State {
    return Object.assign(new State(), {
      nodes: this.nodes.copy(),
      waits: new Map(this.waits),
      timers: new Map(this.timers),
      followed: new Set(this.followed),
      revoked: new Set(this.revoked),
    });
  }
}

/** The part of a cluster that only a test changes. */
export class Surroundings {
  now = 0;
  /** The milliseconds since 1970 at the log time 0. */
  dateOffset = 0;
  readonly sessions = new Map<bigint, { identity: string; roles: readonly string[] }>();
  /** The nodes outside the mount, by their paths without the first slash. */
  readonly outside = new Nodes();
  /** The members of each group, in the order of their names. */
  readonly groups = new Map<string, RawMember[]>();
  readonly log: string[] = [];
}

/** A call, which changes a copy of the state. */
export class Transaction {
  readonly state: State;
  readonly completions = new Map<bigint, Completion>();
  readonly #zxid: bigint;
  readonly #around: Surroundings;
  readonly #capabilities: readonly string[];
  #hostCalls = 0;

  constructor(state: State, zxid: bigint, around: Surroundings, capabilities: readonly string[]) {
    this.state = state.copy();
    this.#zxid = zxid;
    this.#around = around;
    this.#capabilities = capabilities;
  }

  /** Throws if the kernel would have ended the call with a fault. */
  checkHostCalls(): void {
    if (this.#hostCalls > HOST_CALLS_MAX) {
      throw new Error(`plugin fault: ${this.#hostCalls} host calls exceed ${HOST_CALLS_MAX}`);
    }
  }

  /** Returns the imports of the call. */
  kernel(): Kernel {
    const { state } = this;
    const around = this.#around;
    return {
      tree: this.#counted('tree', this.#tree()),
      sessions: this.#counted('sessions', {
        isOpen: (session) => around.sessions.has(session),
        follow: (session) => {
          state.followed.add(session);
          return around.sessions.has(session);
        },
      }),
      waits: this.#counted('waits', {
        isWaiting: (ticket) => state.waits.has(ticket),
        complete: (ticket, outcome) => {
          if (state.waits.has(ticket)) {
            this.completions.set(ticket, outcome);
          }
          return state.waits.delete(ticket);
        },
      }),
      timers: this.#counted('timers', {
        set: (name, due, payload) => {
          state.timers.set(name, { due: Math.max(Number(due), around.now + 1), payload });
        },
        cancel: (name) => state.timers.delete(name),
      }),
      random: this.#counted('random', {
        next: () => mix(this.#zxid * 1024n + BigInt(this.#hostCalls)),
      }),
      log: this.#counted('log', { write: (line) => around.log.push(line) }),
      callers: this.#counted('callers', {
        identity: (session) => around.sessions.get(session)?.identity ?? null,
        hasRole: (session, role) => around.sessions.get(session)?.roles.includes(role) ?? false,
      }),
      budget: {
        fuelLeft: () => BigInt(Math.max(FUEL - (FUEL / HOST_CALLS_MAX) * this.#hostCalls, 0)),
        isLow: () => this.#hostCalls >= HOST_CALLS_LOW,
      },
      revocation: this.#counted('revocation', {
        revoke: (path, token) => this.#revoke(path, token),
      }),
      clock: this.#counted('clock', { now: () => BigInt(around.dateOffset + around.now) }),
      outside: this.#counted('outside', this.#outside()),
    };
  }

  /** Counts the calls of an interface, and refuses them if the recipe lacks its capability. */
  #counted<Name extends keyof Kernel>(name: Name, functions: Kernel[Name]): Kernel[Name] {
    const capability = CAPABILITIES[name];
    const wrap =
      (call: (...args: unknown[]) => unknown) =>
      (...args: unknown[]) => {
        this.#hostCalls += 1;
        if (capability && !this.#capabilities.includes(capability)) {
          throw importError('not-granted', `add '${capability}' to the recipe's capabilities`);
        }
        return call(...args);
      };
    const entries = Object.entries(functions).map(([key, call]) => [key, wrap(call)]);
    return Object.fromEntries(entries);
  }

  #tree(): Kernel['tree'] {
    const { nodes } = this.state;
    const zxid = this.#zxid;
    const open = (owner: bigint) => {
      if (!this.#around.sessions.has(owner)) {
        throw importError('owner-session-closed');
      }
      return owner;
    };
    const create = (path: string, data: Uint8Array, owner: bigint | null) => {
      nodes.create(path, data, zxid, owner);
      return zxid;
    };
    return {
      get: (path) => {
        const { data, stat } = nodes.get(path);
        return { data: data.slice(), stat };
      },
      statOf: (path) => nodes.find(path)?.stat ?? null,
      create: (path, data) => create(path, data, null),
      createEphemeral: (path, data, owner) => create(path, data, open(owner)),
      createSequential: (path, data) => nodes.createSequential(path, data, zxid, null),
      createEphemeralSequential: (path, data, owner) =>
        nodes.createSequential(path, data, zxid, open(owner)),
      set: (path, data) => nodes.set(path, data, zxid),
      delete: (path) => nodes.delete(path, zxid),
      children: (path, after, limit) => nodes.children(path, after, limit),
    };
  }

  #revoke(path: string, token: bigint): boolean {
    const stat = this.state.nodes.find(path)?.stat;
    const isGrant = stat?.czxid === token && stat.owner !== null;
    if (isGrant) {
      this.state.revoked.add(`${token} ${path}`);
    }
    return isGrant;
  }

  #outside(): Kernel['outside'] {
    const { outside, groups } = this.#around;
    const find = (path: string) => {
      if (!path.startsWith('/')) {
        throw importError('bad-path');
      }
      return outside.find(path.slice(1));
    };
    return {
      get: (path) => {
        const node = find(path);
        return node ? { data: node.data.slice(), ...node.stat } : null;
      },
      children: (path, after, limit) =>
        find(path) ? outside.children(path.slice(1), after, limit) : [],
      members: (group, after, limit) => {
        const members = groups.get(group) ?? [];
        const names = members.map(({ name }) => name);
        return members.slice(after === null ? 0 : indexAfter(names, after)).slice(0, limit);
      },
    };
  }
}

/** Spreads the bits of a number over 64 bits. */
function mix(number: bigint): bigint {
  const product = BigInt.asUintN(64, (number + 1n) * 0x9e3779b97f4a7c15n);
  return product ^ (product >> 32n);
}
