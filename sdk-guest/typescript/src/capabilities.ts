// The interfaces that not every cluster has. A component imports one only if its code uses it.

import * as kernel from './kernel.ts';
import { failed } from './rejection.ts';
import { CHILDREN_MAX, Node, type Page } from './tree.ts';

/** The most members that one call returns. */
const MEMBERS_MAX = 100;

/** The identities and roles of the sessions that use a mount. It needs feature level 2. */
export const callers = {
  /** Returns the identity of a session, such as `pay/api`, or undefined if it is not open. */
  identity(session: bigint): string | undefined {
    return kernel.callers.identity(session) ?? undefined;
  },

  /** Returns whether the session's identity has this role in the access document. */
  hasRole(session: bigint, role: string): boolean {
    return kernel.callers.hasRole(session, role);
  },
};

/** The rest of this call's limits. It needs feature level 5. */
export const budget = {
  /** Returns whether the call should leave further work to a timer. Ask after each short step. */
  isLow(): boolean {
    return kernel.budget.isLow();
  },

  fuelLeft(): number {
    return Number(kernel.budget.fuelLeft());
  },
};

/**
 * Asks the holder of one of the mount's grants to stop and release it. A holder that keeps the grant
 * for a session timeout loses its session. Returns false if there is no such grant.
 *
 * It needs the capability `revoke`, and throws a rejection `not-granted` without it.
 */
export function revoke({ guard, token }: { guard: string; token: bigint }): boolean {
  try {
    return kernel.revocation.revoke(guard, token);
  } catch (error) {
    throw failed(error, guard);
  }
}

/** The date and the time of day. It needs the capability `clock`. */
export const clock = {
  /** Returns the milliseconds since 1970 on the leader's clock. Unlike `cx.now`, they can jump. */
  now(): number {
    try {
      return Number(kernel.clock.now());
    } catch (error) {
      throw failed(error, 'the clock');
    }
  },
};

/** The metadata of a node outside the mount. */
export interface OutsideStat {
  czxid: bigint;
  mzxid: bigint;
  version: number;
}

/** A member of a group. */
export interface GroupMember {
  name: string;
  /** `alive`, `suspect`, `draining` or `gone`. Later releases can add states. */
  state: string;
  /** Whether the member is alive, and has not reported itself unhealthy. */
  available: boolean;
  /** The member's session, unless it is gone. */
  session: bigint | undefined;
  metadata: Map<string, string>;
}

/**
 * The paths and groups outside the mount that the operator has chosen. It needs the capability
 * `outside`. Its functions throw the rejections `not-granted` and `access-denied`.
 */
export const outside = {
  /** Returns the node at an absolute path, or undefined if it does not exist. */
  node(path: string): Node<OutsideStat> | undefined {
    try {
      const node = kernel.outside.get(path);
      if (!node) {
        return undefined;
      }
      const { data, czxid, mzxid, version } = node;
      return new Node(path, data, { czxid, mzxid, version: Number(version) });
    } catch (error) {
      throw failed(error, path);
    }
  },

  /** Returns the names of up to 1,000 children in byte order. A missing node has none. */
  children(path: string, { after, limit = CHILDREN_MAX }: Page = {}): string[] {
    try {
      return kernel.outside.children(path, after ?? null, Math.min(limit, CHILDREN_MAX));
    } catch (error) {
      throw failed(error, path);
    }
  },

  /** Returns up to 100 members in the byte order of their names. A missing group has none. */
  members(group: string, { after, limit = MEMBERS_MAX }: Page = {}): GroupMember[] {
    try {
      const members = kernel.outside.members(group, after ?? null, Math.min(limit, MEMBERS_MAX));
      return members.map(({ name, state, available, session, metadata }) => ({
        name,
        state,
        available,
        session: session ?? undefined,
        metadata: new Map(metadata),
      }));
    } catch (error) {
      throw failed(error, `the group ${group}`);
    }
  },
};
