import { ignore } from './async.js';
import { codes } from './codes.js';
import { FolkmootError, withUnknownOutcome } from './errors.js';
import { parseJson, stringifyJson, type Integer } from './json.js';
import type { Deadlines } from './lease.js';
import type { Result } from './transport.js';

// These are the servers' limits for one request.
const WISHES_MAX = 4096;
const VERSIONS_MAX = 256;
/** A server can close the connection during a larger upload, which would look like an outage. */
const VALUE_BYTES_MAX = (10 << 20) - (64 << 10);
/** This is below the usual limit of proxies. Only a request with a single wish is larger. */
const REQUEST_BYTES_MAX = 768 << 10;
/** The keys with which the server can undo a hold or a member. */
const UNDOING_KEYS = ['mount', 'release', 'release_with', 'group', 'member'];

type Kind = 'hold' | 'member' | 'write';
type Spec = Record<string, unknown>;

/** What a response says about a wish. */
export interface News {
  state: 'waiting' | 'held' | 'revoked' | 'lost' | 'ending' | 'ended';
  /** The status and the body that an ordinary request would have got, if a step has a result. */
  status?: number;
  body?: unknown;
  error?: FolkmootError | undefined;
  /** The lease of the same response. */
  lease?: Deadlines | undefined;
  incarnation?: Integer;
  partitions?: unknown;
  refused?: string;
}

/** Handles news. It returns false if the server is to send the same again. */
export type Receiver = (news: News) => boolean | void;

/** The entry of a watch in the requests. */
export interface Subscription {
  spec: Spec;
  mark?: string;
  /** Keeps the watch out of the requests. */
  isPaused(): boolean;
  /** Handles the watch's entry in a response. */
  receive(news: unknown): void;
  /** Handles a failed request. With `isCause`, the watch was the reason, and has ended. */
  fail(error: FolkmootError, isCause: boolean): void;
}

/** A hold, a membership or a write that the session wants. */
export class Wish {
  /** It is 0 until a server can have the wish. */
  version = 0;
  formerVersion = 0;
  mark: string | undefined;
  isWanted = true;
  /** Whether the wish is dropped if it turns out that no server has it. */
  isAbandoned = false;
  /** Whether a request may have carried the wish out, without a response that shows it. */
  isUncertain = false;
  /** Whether the program waits for the wish's next news. */
  isAwaited = true;
  /** Whether the wish stays out of all requests, so that the server takes no step for it. */
  isParked = false;
  onForgotten: (() => void) | undefined;
  /** The JSON of each key. The program can change its objects after the call. */
  readonly #spec = new Map<string, string>();
  #bytes = 0;

  constructor(
    private readonly list: WishList,
    readonly id: number,
    public kind: Kind,
    spec: Spec,
    public receive: Receiver,
  ) {
    this.amend(spec);
  }

  get isSent(): boolean {
    return this.version > 0;
  }

  /** An upper estimate of the size of the wish's entry. */
  get bytes(): number {
    return this.#bytes + (this.mark?.length ?? 0) + 128;
  }

  /** Returns a copy of the present keys. */
  spec(): Spec {
    return Object.fromEntries(this.#spec.entries().map(([key, json]) => [key, parseJson(json)]));
  }

  /** Changes keys for the next request. `undefined` removes a key. */
  amend(keys: Spec): void {
    for (const [key, value] of Object.entries(keys)) {
      this.#bytes -= Buffer.byteLength(this.#spec.get(key) ?? '');
      this.#spec.delete(key);
      if (value === undefined) continue;
      const json = stringifyJson(value);
      const bytes = Buffer.byteLength(json);
      if (bytes > VALUE_BYTES_MAX) {
        const message = `the ${key} has ${bytes} bytes, which no server accepts: make it smaller`;
        throw new FolkmootError(codes.TOO_LARGE, message);
      }
      this.#spec.set(key, json);
      this.#bytes += bytes;
    }
  }

  /** Changes keys, and sends them at once. */
  change(keys: Spec): void {
    this.amend(keys);
    this.list.wake();
  }

  /** Removes all other keys. */
  keepOnly(keys: string[]): void {
    const others = [...this.#spec.keys()].filter((key) => !keys.includes(key));
    this.amend(Object.fromEntries(others.map((key) => [key, undefined])));
  }

  /** Has the server cancel, release or leave. */
  giveUp(): void {
    if (!this.isWanted) return;
    this.isWanted = false;
    this.isAwaited = true;
    this.abandon();
    this.list.needVersion(this);
  }

  /** Lets a parked wish into the requests again, as one that is given up. */
  giveUpParked(): void {
    if (!this.isParked) return;
    this.isParked = false;
    this.isWanted = false;
    this.list.needVersion(this);
  }

  /** Drops the wish if no server has it. Otherwise it continues. */
  abandon(): void {
    this.isAbandoned = true;
    if (this.isSent) return;
    this.forget();
    this.receive({ state: 'ended' });
  }

  /** Gives a hold up, and leaves its grant alone. That needs no version. */
  disown(): void {
    this.amend({ release: null });
    this.isWanted = false;
  }

  forget(): void {
    this.list.forget(this);
  }

  /** Omits what can have caused the refusal of a request. The version must still be used up. */
  withdraw(refusal: FolkmootError, isDenial: boolean): void {
    if (this.#spec.has('outcome') && !isDenial) {
      this.amend({ outcome: undefined });
      this.receive({ state: 'ending', error: refusal });
    } else if (this.mark === undefined) {
      const { receive } = this;
      const mayHaveEffect = this.isUncertain && this.kind === 'write';
      if (!this.isUncertain) this.kind = 'write';
      this.keepOnly(this.kind === 'write' ? [] : UNDOING_KEYS);
      this.isWanted = false;
      // A hold can still get the grant of another one, which it must not release.
      if (this.kind !== 'hold') this.receive = ignore;
      receive({ state: 'ended', error: mayHaveEffect ? withUnknownOutcome(refusal) : refusal });
    }
  }

  entry(): string {
    const { id, version, mark, isWanted } = this;
    const head = JSON.stringify({ id, version, mark, wanted: isWanted && undefined });
    const keys = Array.from(this.#spec, ([key, json]) => `"${key}":${json}`);
    return `${head.slice(0, -1)},"${this.kind}":{${keys.join()}}}`;
  }
}

/** The content of one request. */
export class Batch {
  /** The wishes of the versions after `answered`. The last `fresh` ones were never sent before. */
  readonly versions: Wish[] = [];
  fresh = 0;
  readonly others: Wish[] = [];
  readonly watches = new Map<number, Subscription>();
  bytes = 0;
  /** Whether something has found no room, so that the request must not wait for long. */
  isPartial = false;

  constructor(
    readonly answered: number,
    private readonly bytesMax: number,
  ) {}

  /** Reserves room for a wish, if there is any. */
  admits(wish: Wish): boolean {
    const count = this.versions.length + this.others.length;
    const fits = count === 0 || (count < WISHES_MAX && this.bytes + wish.bytes <= this.bytesMax);
    if (fits) this.bytes += wish.bytes;
    else this.isPartial = true;
    return fits;
  }

  body(seen: bigint, waitMs: number): string {
    const watches = Array.from(this.watches, ([id, { spec, mark }]) => ({ id, ...spec, mark }));
    const head = { answered: this.answered, seen: seen || undefined, wait_ms: waitMs, watches };
    const wishes = [...this.versions, ...this.others].map((wish) => wish.entry());
    return `${stringifyJson(head).slice(0, -1)},"wishes":[${wishes.join()}]}`;
  }
}

/** A session's wishes and watches. It numbers their changes, and chooses those of each request. */
export class WishList {
  readonly watches = new Map<number, Subscription>();
  readonly #wishes = new Map<number, Wish>();
  /** The wishes that need the next version. */
  #due = new Set<Wish>();
  /** The wishes of the versions after `answered`. */
  readonly #numbered: Wish[] = [];
  #lastId = 0;
  /** It shrinks if a proxy finds a request too large. */
  #bytesMax = REQUEST_BYTES_MAX;
  /** The number of further requests with at most one novelty, so that a refusal shows its cause. */
  #trials = 0;
  /** Whether the last request's versions have crowded others out. The next one then has none. */
  #wasCrowded = false;

  /** `wake` is called after a change that cannot wait for the next request. */
  constructor(
    private answered: number,
    readonly wake: () => void,
  ) {}

  /** Whether the program waits for news, which a server that hangs would hide. */
  get isListening(): boolean {
    if (this.watches.size > 0) return true;
    return this.#wishes.values().some((wish) => wish.isAwaited || wish.kind === 'member');
  }

  add(kind: Kind, spec: Spec, receive: Receiver): Wish {
    const wish = new Wish(this, ++this.#lastId, kind, spec, receive);
    this.#wishes.set(wish.id, wish);
    this.needVersion(wish);
    return wish;
  }

  /** Returns the function that ends the watch. */
  subscribe(subscription: Subscription): () => void {
    const id = ++this.#lastId;
    this.watches.set(id, subscription);
    this.wake();
    return () => this.watches.delete(id);
  }

  needVersion(wish: Wish): void {
    if (!this.#wishes.has(wish.id)) return;
    this.#due.add(wish);
    this.wake();
  }

  forget(wish: Wish): void {
    this.#due.delete(wish);
    if (this.#wishes.delete(wish.id)) wish.onForgotten?.();
  }

  /** Returns the next request. Without `mayNumber`, it has no new version. */
  compose(mayNumber: boolean): Batch {
    const batch = new Batch(this.answered, this.#bytesMax);
    const isTrial = this.#trials > 0;
    if (this.#wasCrowded) batch.isPartial = true;
    else this.#addVersions(batch, mayNumber, isTrial ? 1 : VERSIONS_MAX);
    this.#addOthers(batch);
    this.#wasCrowded = batch.isPartial && batch.versions.length > 0;
    let hasNovelty = batch.versions.length > 0;
    for (const [id, watch] of this.watches) {
      const isNew = watch.mark === undefined;
      if (watch.isPaused() || (isTrial && isNew && hasNovelty)) continue;
      batch.watches.set(id, watch);
      hasNovelty ||= isNew;
    }
    batch.isPartial ||= isTrial;
    return batch;
  }

  #addVersions(batch: Batch, mayNumber: boolean, limit: number): void {
    const add = (wish: Wish) => {
      if (batch.versions.length === limit || !batch.admits(wish)) return false;
      // If a wish changes while its version is unanswered, the server asks for another one.
      this.#due.delete(wish);
      batch.versions.push(wish);
      return true;
    };
    if (!this.#numbered.every(add) || !mayNumber) return;
    for (const wish of this.#due) {
      if (wish.isParked) continue;
      if (!add(wish)) return;
      wish.formerVersion = wish.version;
      wish.version = this.answered + this.#numbered.push(wish);
      batch.fresh++;
    }
  }

  /**
   * Adds the wishes that only get news. If they exceed a request, all but the members take turns.
   */
  #addOthers(batch: Batch): void {
    const idle = [...this.#wishes.values()].filter(
      (it) => it.isSent && !it.isParked && it.version <= this.answered,
    );
    idle.sort((a, b) => Number(b.kind === 'member') - Number(a.kind === 'member'));
    for (const wish of idle) {
      if (batch.admits(wish)) batch.others.push(wish);
    }
    for (const wish of batch.isPartial ? batch.others : []) {
      this.#wishes.delete(wish.id);
      this.#wishes.set(wish.id, wish);
    }
  }

  /** Records the versions that a response has answered. */
  answer(batch: Batch, answered: number): void {
    // A response has no news for a version that its request has omitted.
    const count = Math.min(Math.max(answered - batch.answered, 0), batch.versions.length);
    for (const wish of batch.versions.slice(count)) wish.isUncertain = true;
    this.#numbered.splice(0, count);
    this.answered += count;
    this.#trials = Math.max(this.#trials - 1, 0);
  }

  receive(news: News & { id: number; mark: string; again: boolean; forget: boolean }): void {
    const wish = this.#wishes.get(news.id);
    if (wish === undefined) return;
    wish.isAwaited = news.state === 'waiting' || news.state === 'ending';
    if (wish.receive(news) !== false) wish.mark = news.mark;
    if (news.forget) this.forget(wish);
    else if (news.again) this.needVersion(wish);
  }

  /** Prepares the next request after one that has failed, but not by a refusal. */
  recordFailure(batch: Batch, { isSent }: Result): void {
    const count = isSent ? 0 : batch.fresh;
    const unsent = this.#numbered.splice(this.#numbered.length - count);
    for (const wish of batch.versions.slice(0, batch.versions.length - count)) {
      wish.isUncertain = true;
    }
    // No server has these versions. So a write that is given up now has certainly had no effect.
    this.#due = new Set([...unsent.filter((wish) => this.#wishes.has(wish.id)), ...this.#due]);
    for (const wish of unsent) {
      wish.version = wish.formerVersion;
      if (wish.isAbandoned) wish.abandon();
    }
  }

  /** Prepares the next request after one that would be refused again, and has had no effect. */
  recordRefusal(batch: Batch, status: number, refusal: FolkmootError): void {
    const newWatches = [...batch.watches.values()].filter((watch) => watch.mark === undefined);
    const novelties = batch.versions.length + newWatches.length;
    // These refuse the credential or the route, and so each of the novelties.
    const isDenial = [401, 403, 404, 405].includes(status);
    const hasOthers = batch.others.length > 0 || novelties > 1;
    if (status === 413 && hasOthers) {
      this.#bytesMax = Math.max(Math.min(this.#bytesMax, batch.bytes) / 2, 1024);
      if (batch.bytes > 1024) return;
    }
    if (novelties > 1 && !isDenial) {
      this.#trials = novelties;
      return;
    }
    for (const wish of batch.versions) wish.withdraw(refusal, isDenial);
    for (const watch of newWatches) watch.fail(refusal, true);
  }
}
