import type { Assignment } from './assignment.js';
import { sleep } from './async.js';
import { codes } from './codes.js';
import { FolkmootError } from './errors.js';
import { keyHash } from './hash.js';
import { now } from './lease.js';
import type { OwnedPartition } from './partition.js';
import { PARTITIONS_PER_REQUEST, chunks } from './reports.js';
import { Sampler } from './sampler.js';

const REPORT_MS = 5000;
/** The shortest time that gives a rate. Until then, the leader keeps the former owner's load. */
const WINDOW_MIN_MS = REPORT_MS / 2;
/** The servers' limit for one request. */
const SAMPLED_RANGES_MAX = 32;

interface Usage {
  /** The recorded cost since this time. */
  since: number;
  cost: number;
  /** The load that the program has set, which takes precedence. */
  load?: number;
}

/** The loads of one member. It sends them regularly, once the program has given any. */
export class Meter {
  readonly #assignment: Assignment;
  readonly #usages = new WeakMap<OwnedPartition, Usage>();
  #sampler: Sampler | undefined;
  #memberLoad: number | undefined;
  #isReporting = false;

  constructor(assignment: Assignment) {
    this.#assignment = assignment;
  }

  setLoad(partition: OwnedPartition, load: number): void {
    this.#usage(partition).load = Math.round(this.#accept('load', load));
  }

  setMemberLoad(load: number): void {
    this.#memberLoad = Math.round(this.#accept('load', load));
  }

  record(key: string, cost: number): void {
    this.#accept('cost', cost);
    this.#sampler ??= new Sampler();
    const { index, replicas } = this.#assignment;
    const hash = keyHash(key);
    const found = index.find(key, hash);
    const partition = found && replicas.get(found.id)?.held;
    if (!partition?.isSafe()) return;
    this.#usage(partition).cost += cost;
    this.#sampler.record(hash, cost);
  }

  /** Checks a number from the program, and begins the reports. */
  #accept(name: string, amount: number): number {
    if (!(amount >= 0 && amount <= Number.MAX_SAFE_INTEGER)) {
      const message = `invalid ${name} ${amount}: pass a number from 0 to 2^53 - 1`;
      throw new FolkmootError(codes.BAD_ARGUMENTS, message);
    }
    if (!this.#isReporting) void this.#keepReporting();
    return amount;
  }

  #usage(partition: OwnedPartition): Usage {
    let usage = this.#usages.get(partition);
    if (!usage) this.#usages.set(partition, (usage = { since: now(), cost: 0 }));
    return usage;
  }

  async #keepReporting(): Promise<void> {
    this.#isReporting = true;
    const { session, member, signal } = this.#assignment;
    for (let pause = 0; await sleep(pause, signal); pause = REPORT_MS) {
      try {
        for (const [route, body] of this.#measure()) {
          await session.request('POST', `${member.route}/${route}`, {
            body,
            inSession: true,
            signal,
          });
        }
      } catch (error) {
        // Loads are hints, and the next report replaces these.
        session.client.log.debug('cannot report loads', { member: member.id, error });
      }
    }
  }

  /** Returns the requests with the present loads, and with the samples of the hottest ranges. */
  #measure(): [route: string, body: object][] {
    const loads = [];
    const ranges = [];
    const measured = this.#assignment.owned().flatMap((partition) => {
      const load = this.#takeLoad(this.#usage(partition));
      return load === undefined ? [] : { partition, load };
    });
    for (const { partition, load } of measured.sort((a, b) => b.load - a.load)) {
      const { id, token, keys } = partition;
      loads.push({ partition: id, token, load });
      if (this.#sampler && 'first' in keys && load > 0 && ranges.length < SAMPLED_RANGES_MAX) {
        ranges.push({ partition: id, token, samples: this.#sampler.samples(keys) });
      }
    }
    this.#sampler?.age();

    const requests: [string, object][] = [];
    for (const some of chunks(loads, PARTITIONS_PER_REQUEST))
      requests.push(['loads', { loads: some }]);
    if (ranges.length > 0) requests.push(['samples', { ranges }]);
    if (this.#memberLoad !== undefined) {
      const member = { incarnation: this.#assignment.member.incarnation, load: this.#memberLoad };
      requests.push(['loads', { loads: [], member }]);
    }
    return requests;
  }

  /** Returns a partition's load, if it has one, and then begins the next window. */
  #takeLoad(usage: Usage): number | undefined {
    const windowMs = now() - usage.since;
    if (usage.load !== undefined || !this.#sampler || windowMs < WINDOW_MIN_MS) return usage.load;
    const rate = Math.round((usage.cost * 1000) / windowMs);
    // Only an idle partition reports 0.
    const least = usage.cost > 0 ? 1 : 0;
    usage.since += windowMs;
    usage.cost = 0;
    return Math.min(Math.max(rate, least), Number.MAX_SAFE_INTEGER);
  }
}
