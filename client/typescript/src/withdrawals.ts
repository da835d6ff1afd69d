import { Deferred, race } from './async.js';
import { codes } from './codes.js';
import { FolkmootError } from './errors.js';
import { notOwner, tooFewReplicas } from './followers.js';
import type { Member } from './member.js';

/** The servers' limit. */
const WITHDRAWALS_PER_REQUEST = 256;

interface Withdrawal {
  partition: number;
  token: bigint;
  follower: string;
  incarnation: bigint;
}

/** A withdrawal for which callers wait. A follower that hangs has as many as it has writes. */
interface Shared {
  entry: Withdrawal;
  result: Deferred;
  callers: number;
}

/** The sender of one owner's withdrawals. It has one request in flight at a time. */
export class Withdrawals {
  readonly #member: Member;
  /**
   * A caller may join only these. A withdrawal that was sent can have taken effect before that
   * caller's write, and the follower can have begun another copy since.
   */
  readonly #unsent = new Map<string, Shared>();
  #isSending = false;

  constructor(member: Member) {
    this.#member = member;
  }

  /** Waits until the cluster has recorded a withdrawal, or one of the signals aborts. */
  async record(entry: Withdrawal, ...signals: (AbortSignal | undefined)[]): Promise<void> {
    const key = Object.values(entry).join(' ');
    const shared = this.#unsent.get(key) ?? { entry, result: new Deferred(), callers: 0 };
    this.#unsent.set(key, shared);
    shared.callers++;
    if (!this.#isSending) void this.#sendAll();
    try {
      await race(shared.result.promise, ...signals);
    } finally {
      // The follower can have answered meanwhile, and then needs no new copy.
      if (--shared.callers === 0 && this.#unsent.get(key) === shared) this.#unsent.delete(key);
    }
  }

  async #sendAll(): Promise<void> {
    this.#isSending = true;
    while (this.#unsent.size > 0) {
      const batch = this.#unsent.entries().take(WITHDRAWALS_PER_REQUEST).toArray();
      for (const [key] of batch) this.#unsent.delete(key);
      await this.#send(batch.map(([, shared]) => shared));
    }
    this.#isSending = false;
  }

  async #send(batch: Shared[]): Promise<void> {
    const { group, route } = this.#member;
    const body = { withdrawals: batch.map((it) => it.entry) };
    try {
      const reply = await group.session.write<{ results: string[] }>(
        'POST',
        `${route}/withdraw`,
        body,
      );
      for (const [i, { entry, result }] of batch.entries()) {
        if (reply.results[i] === 'recorded') result.resolve();
        else result.reject(refusal(entry, reply.results[i]));
      }
    } catch (error) {
      for (const { result } of batch) result.reject(error);
    }
  }
}

function refusal({ partition, token, follower }: Withdrawal, result?: string): FolkmootError {
  if (result === 'not-owner') return notOwner(partition, token);
  if (result === 'too-few-replicas') {
    return tooFewReplicas(`partition ${partition} has too few ready replicas without ${follower}`);
  }
  const message = `a withdrawal has the unknown result ${result}: upgrade this client`;
  return new FolkmootError(codes.BAD_REPLY, message);
}
