import { Deferred, race, sleep, type CallOptions } from './async.js';
import { codes } from './codes.js';
import { FolkmootError, gaveUp, hasCode } from './errors.js';
import { Holding, guardOf, isReceipt, type Hold, type Receipt } from './holding.js';
import { Lease, Tenure, earliestEnd, now } from './lease.js';
import type { Session } from './session.js';

export interface ReleaseOptions extends CallOptions {
  /** A report on the work, which the recipe gets as JSON. */
  outcome?: unknown;
}

/**
 * Something that a recipe has given to a session: a lock, permits or a leadership. Stop its work
 * when `signal` aborts, and then release it, as `await using` does.
 */
export class Grant extends Tenure implements AsyncDisposable {
  /** The session that holds the grant. */
  readonly session: Session;
  /** The recipe's whole reply. An integer in it is a `bigint` if a `number` would round it. */
  readonly reply: unknown;
  /** @internal */
  readonly holding: Holding;
  /** @internal Resolves at the end of the grant's lease, with the reason. */
  readonly ended = new Deferred<FolkmootError>();
  #released: Promise<void> | undefined;

  /** @internal */
  constructor(holding: Holding) {
    const { session, reply } = holding;
    super(guardOf(holding.mount, reply as Receipt), session.lease);
    this.session = session;
    this.reply = reply;
    this.holding = holding;
    session.grants.add(this);
    const durationMs = (reply as { grant_duration_ms?: unknown }).grant_duration_ms;
    if (typeof durationMs === 'number') {
      const expiry = earliestEnd(holding.askedAt, durationMs);
      const noticeMs = Math.max(Math.min(expiry - now(), session.timeoutMs), 0) / 3;
      this.limit(new Lease({ jeopardy: expiry - noticeMs, expiry }, 'the duration of the grant'));
    }
    holding.onState = () => this.#applyState();
    this.#applyState();
  }

  /** @internal The token and the guard, as the recipe's other operations take them. */
  get receipt(): Receipt {
    const { token, guard } = this.reply as Receipt;
    return { token, guard };
  }

  /**
   * Ends the grant, and gives it back. The signal limits only the wait for the confirmation: the
   * session completes the release in any case. Further calls return the same.
   *
   * The error `grant-lost` means that the work may have overlapped with the next holder's, except
   * for guarded writes. If the recipe rejects the outcome, the grant is released without it, and
   * the error has the reason.
   */
  async release({ outcome, signal }: ReleaseOptions = {}): Promise<void> {
    const released = this.startRelease(outcome);
    // The release itself aborts the grant's signals, and so any signal that follows them.
    const isOwnSignal = hasCode(signal?.reason, codes.RELEASED) || signal === this.signal;
    await this.session.endingStep(released, { signal: isOwnSignal ? undefined : signal });
  }

  /** Is like {@link release}, but waits for the cluster only within the shutdown timeout. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.session.disposalStep(this.startRelease());
  }

  /** @internal Begins the release, unless an earlier call has. */
  startRelease(outcome?: unknown): Promise<void> {
    if (this.#released === undefined) {
      const released = new Deferred();
      this.#released = released.promise;
      this.#giveBack(outcome).then(
        () => released.resolve(),
        (error) => released.reject(error),
      );
    }
    return this.#released;
  }

  /** @internal Ends the grant, and leaves it to the caller to give it back. */
  disown(): void {
    this.#released ??= Promise.resolve();
    this.end(new FolkmootError(codes.RELEASED, 'the grant was released'));
    this.holding.wish.disown();
  }

  /** @internal */
  protected override onEnd(reason: FolkmootError): void {
    const { session } = this;
    session.grants.delete(this);
    this.ended.resolve(reason);
    if (reason.code !== codes.GRANT_LOST) return;
    // The session can live on, and would then block the others for ever. The holder may react
    // first.
    void sleep(session.timeoutMs / 10, session.signal).then(() => void this.startRelease());
  }

  async #giveBack(outcome: unknown): Promise<void> {
    const { session, holding } = this;
    this.end(new FolkmootError(codes.RELEASED, 'the grant was released'));
    try {
      holding.wish.amend({ outcome });
    } catch (error) {
      holding.outcomeRefusal = error as FolkmootError;
    }
    holding.wish.giveUp();
    session.chores.add(holding.answered.promise);
    const failure = await race(holding.ended.promise, session.signal).catch(gaveUp);
    const reason = await this.ended.promise;
    if (reason.code === codes.GRANT_LOST) throw reason;
    if (failure?.code === codes.NOT_HOLDER) {
      const message = `${this.guard.path} is no longer held with the token ${this.token}`;
      throw new FolkmootError(codes.GRANT_LOST, message);
    }
    const error = failure ?? holding.outcomeRefusal;
    if (error !== undefined) throw error;
  }

  #applyState(): void {
    const { path } = this.guard;
    if (this.holding.state === 'lost') {
      this.end(new FolkmootError(codes.GRANT_LOST, `the grant's node ${path} was deleted`));
    } else if (this.holding.state === 'revoked') {
      const message = `an operator has revoked ${path}: stop, and release it`;
      this.stopWork(new FolkmootError(codes.REVOKED, message));
      // Without a release within one timeout, the cluster would stop extending the whole session.
      const expiry = now() + (this.session.timeoutMs * 2) / 3;
      this.limit(new Lease({ jeopardy: expiry, expiry }, 'the time after the revocation'));
    }
  }
}

/**
 * Waits for a grant, and returns it as an object of the given class. If the request must wait for
 * its turn, it joins the session's `line`.
 */
export async function acquire<G extends Grant>(
  session: Session,
  hold: Hold,
  options: CallOptions,
  Kind: new (holding: Holding) => G,
  line?: string,
): Promise<G> {
  if (options.signal?.aborted === true) throw gaveUp(options.signal.reason);
  const holding = new Holding(session, hold);
  const wait = holding.wait(options);
  if (line !== undefined) void holding.queued.promise.then(() => session.lines.add(line, wait));
  await wait;
  if (!session.taking.aborted && isReceipt(holding.reply)) return new Kind(holding);
  holding.wish.giveUp();
  session.taking.throwIfAborted();
  const message = `the reply of ${hold.mount} has no token and guard, and so is no grant: use call`;
  throw new FolkmootError(codes.BAD_REPLY, message, { outcomeUnknown: true });
}
