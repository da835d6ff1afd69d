import { Assignment } from './assignment.js';
import { type CallOptions, Deferred, Scope, onAbort, race, settles } from './async.js';
import { codes } from './codes.js';
import { FolkmootError, gaveUp, hasCode, withUnknownOutcome } from './errors.js';
import type { Group } from './group.js';
import type { PartitionHandler } from './handler.js';
import type { Guard } from './lease.js';
import { Owner } from './owner.js';
import type { Session } from './session.js';
import type { TaskList } from './tasks.js';
import type { News, Wish } from './wishes.js';

/** The facts that a member publishes about itself. */
export interface MemberSpec {
  /** The place at which the member serves, in a format of your choice. */
  address?: string | undefined;
  /** The location, such as `zone/rack`, for the placement of partitions. */
  zone?: string | undefined;
  /** The limit of the member's partitions, in each dimension of their weights. */
  capacity?: readonly (number | bigint)[] | undefined;
  meta?: Readonly<Record<string, string>> | undefined;
}

/** The members of each session by their routes, from the join's beginning until the leave's. */
const members = new WeakMap<Session, Map<string, Member>>();

const memberLeft = () =>
  new FolkmootError(codes.MEMBER_LEFT, 'the member has left its group: join again');

/** This process as a member of a group. Its disposal leaves the group. */
export class Member implements AsyncDisposable {
  /** @internal */
  readonly route: string;
  readonly #wish: Wish;
  readonly #stop = new AbortController();
  readonly #joined = new Deferred();
  /** Settles when the cluster no longer has the member, or has refused its leave. */
  readonly #gone = new Deferred();
  #incarnation = 0n;
  #assignment: Assignment | undefined;
  #handover: Promise<void> | undefined;

  /** Aborts when the member begins to leave, or its membership ends in another way. */
  readonly signal: AbortSignal = this.#stop.signal;

  private constructor(
    readonly group: Group,
    readonly id: string,
    spec: MemberSpec,
  ) {
    const { session } = group;
    this.route = group.memberRoute(id);
    const wish = { group: group.name, member: id, spec };
    this.#wish = session.addWish('member', wish, (news) => this.#receive(news));
    const lose = () => this.#lose(session.signal.reason as FolkmootError);
    const forget = onAbort(session.signal, lose);
    this.#gone.promise.then(forget, forget);
  }

  /** @internal */
  static async join(
    group: Group,
    id: string,
    spec: MemberSpec,
    options: CallOptions,
  ): Promise<Member> {
    const { session } = group;
    const route = group.memberRoute(id);
    const known = members.getOrInsertComputed(session, () => new Map());
    using scope = new Scope([options.signal], session.client.settings.requestTimeoutMs);
    // The server would let a second wish for the member wait until the first has left.
    for (let other; (other = known.get(route)) && !scope.signal.aborted;) {
      await settles(other.#joined.promise, scope.signal);
      if (other.signal.aborted) continue;
      await other.#replaceSpec(spec, scope);
      if (!other.signal.aborted) return other;
    }
    if (scope.signal.aborted) throw gaveUp(scope.signal.reason);

    const member = new Member(group, id, spec);
    known.set(route, member);
    member.signal.addEventListener('abort', () => known.delete(route));
    try {
      await race(member.#joined.promise, scope.signal);
      return member;
    } catch (error) {
      // If the join has taken effect, the server leaves again.
      void member.#handOver();
      throw error;
    }
  }

  /** Replaces the spec. If that has begun another incarnation, a new wish must take it over. */
  async #replaceSpec(spec: MemberSpec, { signal }: CallOptions): Promise<void> {
    const { session } = this.group;
    await session.write('PUT', this.route, spec, { signal });
    try {
      const live = await session.exists(this.guard.path, { signal });
      if (live?.czxid === this.#incarnation || this.signal.aborted) return;
    } catch (error) {
      // A member need not have the right to read its group.
      if (hasCode(error, codes.ACCESS_DENIED)) return;
      throw withUnknownOutcome(error as FolkmootError);
    }
    // If the wish were given up, its leave would end the new incarnation.
    this.#wish.forget();
    this.#lose(memberLeft());
  }

  /** The zxid of the join, which can serve as a fencing token. */
  get incarnation(): bigint {
    return this.#incarnation;
  }

  /** The guard for writes that must succeed only while this incarnation lives. */
  get guard(): Guard {
    return { path: `${this.group.path}/live/${this.id}`, token: this.#incarnation };
  }

  /** Reports whether the member can do its work. An unhealthy one gets no new work. */
  async reportHealth(healthy: boolean, options?: CallOptions): Promise<void> {
    await this.#post({ healthy }, options);
  }

  /**
   * Lets the member's partitions wait for this time after its session ends. Then close the session,
   * and do not leave. {@link reportHealth} cancels the announcement.
   */
  async announceRestart(delayMs: number, options?: CallOptions): Promise<void> {
    await this.#post({ healthy: true, restart_delay_ms: delayMs }, options);
  }

  async #post(health: object, options?: CallOptions): Promise<void> {
    // The request would change a later incarnation in this session.
    if (this.#gone.isSettled) this.signal.throwIfAborted();
    await this.group.session.write('POST', `${this.route}/health`, health, options);
  }

  /**
   * Runs a handler for the member's partitions, until the member leaves, its session ends, or you
   * close the owner. A member has only one owner.
   *
   * This returns with the first list of partitions, which is empty if the group has no map yet. The
   * signal limits only that wait.
   */
  async own(handler: PartitionHandler, { signal }: CallOptions = {}): Promise<Owner> {
    const { session } = this.group;
    this.signal.throwIfAborted();
    if (session.isClosing) {
      throw new FolkmootError(codes.SESSION_ENDED, 'the session is closing: open another one');
    }
    if (this.#assignment) {
      const message = `the member ${this.id} has had an owner already: call own once`;
      throw new FolkmootError(codes.BAD_ARGUMENTS, message);
    }
    const assignment = (this.#assignment = new Assignment(this, handler));
    this.#wantLists(true);
    assignment.signal.addEventListener('abort', () => this.#wantLists(false));
    using scope = new Scope([signal], session.client.settings.requestTimeoutMs);
    try {
      await race(assignment.listed.promise, scope.signal);
    } catch (error) {
      // If the list has overtaken the abort, the handler runs, and the caller must get its owner.
      if (assignment.hasList) return new Owner(assignment);
      assignment.stop(memberLeft());
      this.#assignment = undefined;
      throw error;
    }
    return new Owner(assignment);
  }

  #wantLists(isWanted: boolean): void {
    if (!this.#gone.isSettled) this.#wish.change({ partitions: isWanted, followers: isWanted });
  }

  /**
   * Stops the work on the member's partitions, waits until `serve` has returned or the lease has
   * ended, and leaves the group. Other members then get the partitions immediately, so a store should
   * close its session instead. The signal limits only the wait for all this.
   */
  async leave(options: CallOptions = {}): Promise<void> {
    await race(this.#handOver(), options.signal);
    if (this.#gone.isSettled) return this.#gone.promise;
    await this.group.session.endingStep(this.#gone.promise, options);
  }

  /** Is like {@link leave}, but waits for the cluster only within the shutdown timeout. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.#handOver();
    await this.group.session.disposalStep(this.#gone.promise);
  }

  /** Gives the membership up as soon as the work on its partitions has ended. */
  #handOver(): Promise<void> {
    this.#stop.abort(memberLeft());
    this.#joined.reject(memberLeft());
    this.#assignment?.stop(memberLeft());
    return (this.#handover ??= Promise.resolve(this.#assignment?.leasesEnded()).then(() => {
      if (!this.#gone.isSettled) this.#wish.giveUp();
    }));
  }

  #lose(reason: FolkmootError): void {
    this.#gone.resolve();
    this.#joined.reject(reason);
    this.#assignment?.lose(reason);
    this.#stop.abort(reason);
  }

  /** Returns false if the server must send the same news again. */
  #receive(news: News): boolean {
    if (news.state === 'lost') {
      this.#lose(memberLeft());
      this.#wish.giveUp();
    } else if (news.state === 'ended') {
      if (news.error) this.#gone.reject(news.error);
      this.#lose(news.error ?? memberLeft());
    } else if (news.incarnation !== undefined) {
      this.#incarnation = BigInt(news.incarnation);
      this.#joined.resolve();
    }

    const assignment = this.#assignment?.signal.aborted ? undefined : this.#assignment;
    // A later list is a difference from this one, so it counts as received only if it is applied.
    if (news.partitions) {
      return !!(news.lease && assignment?.apply(news.partitions as TaskList, news.lease));
    }
    if (!news.refused) return true;
    assignment?.refuse(news.refused);
    // If the owner has failed to start, the next one needs the refusal too.
    return assignment?.hasList ?? false;
  }
}
