import type { CallOptions } from './async.js';
import { codes } from './codes.js';
import { Discovery, type MemberInfo } from './discovery.js';
import { type FolkmootError, hasCode, withUnknownOutcome } from './errors.js';
import { checked, groupPath, groupRoute } from './group-paths.js';
import { Member, type MemberSpec } from './member.js';
import { Router } from './router.js';
import type { Session } from './session.js';

/**
 * The partition map that a service needs, with the settings of `folkmoot partition create`. An absent
 * setting keeps its present value, or has its default in a new map.
 */
export interface MapSpec {
  /** The number of ranges in a new map. Without `ranges` and `names`, the map must exist. */
  ranges?: number;
  /** The partitions of a new map of names. */
  names?: readonly string[];
  /** An installed rebalancer, as `NAME` or `NAME@VERSION`, or `none`. */
  policy?: string;
  /** The policy's configuration. It is sent as JSON, or unchanged if it is a string. */
  policyConfig?: unknown;
  /**
   * Whether the members hold the only copies of the data. It selects the defaults of `onLoss`,
   * `offlineDelayMs` and `prepareTimeoutMs`.
   */
  holdsData?: boolean;
  replicas?: number;
  /** The number of ready replicas that a write needs, including the owner's. */
  minReplicas?: number;
  /** The choice if the member with the newest data stays away. */
  onLoss?: 'continue' | 'wait';
  /** Whether a member must prepare its replica before it becomes the owner. */
  readiness?: boolean;
  /** The limits within which the policy merges and splits ranges. `fixedRanges` removes both. */
  minPartitions?: number;
  maxPartitions?: number;
  fixedRanges?: boolean;
  offlineDelayMs?: number;
  prepareTimeoutMs?: number;
  revokeTimeoutMs?: number;
  minResidenceMs?: number;
  movesInFlightMax?: number;
  memberMovesInFlightMax?: number;
  balancePerMinute?: number;
  recoveryPerMinute?: number;
  approvalPercent?: number;
}

/** The membership that the service `join` keeps. */
export interface Membership extends MemberSpec {
  group: string;
  id: string;
}

/** A named set of processes. Each is a member until it leaves, or its session ends. */
export class Group {
  /** The path of the group's node. */
  readonly path: string;

  /** Creates a handle, and does no I/O. The first member creates the group. */
  constructor(
    readonly session: Session,
    readonly name: string,
  ) {
    this.path = groupPath(name);
  }

  /** @internal */
  memberRoute(id: string): string {
    return `${groupRoute(this.name)}/members/${checked(id)}`;
  }

  /**
   * Makes the session a member. It fails with `member-in-use` while another session has the id. If
   * this session has the id, the call replaces the spec, and returns the same member.
   */
  join(id: string, spec: MemberSpec = {}, options: CallOptions = {}): Promise<Member> {
    return Member.join(this, id, spec, options);
  }

  /** Returns all members as of one transaction, ordered by id, also those that have gone. */
  async members(options?: CallOptions): Promise<MemberInfo[]> {
    using discovery = await this.discover(options);
    return discovery.members();
  }

  /** Keeps a copy of the group until the session ends, or you close the copy. */
  discover(options?: CallOptions): Promise<Discovery> {
    return Discovery.open(this.session, this.name, options);
  }

  /** Keeps a copy of the map, which need not exist, until the session ends or you close the copy. */
  router(options?: CallOptions): Promise<Router> {
    return Router.open(this.session, this.name, options);
  }

  /** Moves a member's partitions away, and assigns no new ones, even after its restart. */
  async drain(id: string, options?: CallOptions): Promise<void> {
    await this.session.write('POST', `${this.memberRoute(id)}/drain`, { drain: true }, options);
  }

  /** Lets a drained member get partitions again. */
  async undrain(id: string, options?: CallOptions): Promise<void> {
    await this.session.write('POST', `${this.memberRoute(id)}/drain`, { drain: false }, options);
  }

  /**
   * Creates or configures the group's partition map atomically. An existing map keeps its partitions,
   * so each process can call this at its start. Returns whether the last attempt has changed anything.
   * After an unknown outcome, call it again.
   */
  async ensureMap(spec: MapSpec, { signal }: CallOptions = {}): Promise<boolean> {
    const snakeCase = (key: string) =>
      key.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
    const body = Object.fromEntries(
      Object.entries(spec).map(([key, value]) => [snakeCase(key), value]),
    );
    const route = `${groupRoute(this.name)}/map`;
    try {
      const { changed } = await this.session.request<{ changed: boolean }>('PUT', route, {
        body,
        signal,
      });
      return changed;
    } catch (error) {
      const hasGivenUp = hasCode(error, codes.NO_ANSWER) || hasCode(error, codes.SESSION_ENDED);
      throw hasGivenUp ? withUnknownOutcome(error as FolkmootError) : error;
    }
  }
}
