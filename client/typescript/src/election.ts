import type { CallOptions } from './async.js';
import { Grant, acquire } from './grant.js';
import { Recipe } from './recipes.js';
import type { Value } from './values.js';
import { Watch } from './watch.js';

/** A candidate of an election. Its `id` and `data` are published while it leads. */
export interface Candidate {
  id: string;
  /** Any text, such as an address. With the id, it has at most 16 KiB. */
  data?: string | undefined;
  /** Among the candidates that wait, the highest priority comes first. The default is 0. */
  priority?: number | undefined;
}

/** The leader of an election. */
export interface Leader {
  id: string;
  data: string;
  /** It is higher than those of all earlier leaders. */
  token: bigint;
}

/** One term of a leader. Release it to resign. */
export class Leadership extends Grant {
  /** Changes the published data for the rest of this term. The token and the guard stay valid. */
  async proclaim(data: string, options?: CallOptions): Promise<void> {
    await this.session.call(this.holding.mount, 'proclaim', { ...this.receipt, data }, options);
  }
}

/** A named election. It has one leader at a time, and the other candidates wait. */
export class Election extends Recipe {
  /** Waits until this candidate leads. To lead again after each loss, use the client's `lead`. */
  campaign({ id, data, priority }: Candidate, options: CallOptions = {}): Promise<Leadership> {
    const hold = { mount: this.mount, argument: { name: this.name, id, data, priority } };
    return acquire(this.session, hold, options, Leadership);
  }

  /** Returns the present leader, or undefined if nobody leads. */
  async leader(options?: CallOptions): Promise<Leader | undefined> {
    const [node] = (await this.session.getMany([this.#path()], options)).nodes;
    return node && leaderIn(node, node.stat.czxid);
  }

  /**
   * Yields the present leader, and then each change, with undefined while nobody leads. If the
   * servers no longer have the changes since an interruption, it continues with the present leader.
   */
  async *observe({ signal }: CallOptions = {}): AsyncGenerator<Leader | undefined, void> {
    const query = { path: this.#path(), data: true, snapshot: true, skipsGaps: true };
    let token = 0n;
    for await (const { zxid, changes } of await Watch.open(this.session, query, signal)) {
      // If a leader resigns, the same transaction creates the node of the next one.
      const creation = changes.findLast((change) => change.kind === 'created');
      if (creation !== undefined) token = creation.stat?.czxid ?? zxid;
      const last = changes.at(-1);
      yield last === undefined || last.kind === 'deleted' ? undefined : leaderIn(last, token);
    }
  }

  /** Returns the leader's node, whose name the recipe escapes like this. */
  #path(): string {
    const escaped = this.name.replaceAll('%', '%25').replaceAll('~', '%7E').replaceAll('/', '~');
    return `${this.mount}/leaders/${this.name.includes('/') ? `#${escaped}` : this.name}`;
  }
}

function leaderIn(node: Value, token: bigint): Leader | undefined {
  try {
    const { id, data = '' } = JSON.parse(node.text) as { id: string; data?: string };
    return { id, data, token };
  } catch {
    // A later version of the plugin can publish the leader in another format.
    return undefined;
  }
}
