// Runs policies in tests. Only scenarios check a plan as the kernel does.

import type { FailureDetector, Observation, Subject, Verdict } from '../policy/detector.ts';
import { Draft } from '../policy/draft.ts';
import type { MemberCells, PartitionCells, PlanInput } from '../policy/input.ts';
import type { Rebalancer } from '../policy/rebalancer.ts';
import { callExport, toConfiguration } from './exports.ts';

/** The number of plans after which a policy counts as one that never settles. */
const PLANS_MAX = 100;

export interface MapOptions<Settings> {
  partitions: number;
  /** The number of replicas of each partition, by default 1. */
  replicas?: number;
  configuration?: Settings;
}

/** A partition map in memory, whose moves take no time. */
export class PartitionMap<Settings> {
  /** The tables of the next plan. Change them to set loads, labels, metadata and so on. */
  readonly input: PlanInput;
  readonly #policy: Rebalancer<Settings>;
  readonly #configuration: Uint8Array;

  constructor(policy: Rebalancer<Settings>, options: MapOptions<NoInfer<Settings>>) {
    const { partitions: length, replicas = 1 } = options;
    const partition = (_: unknown, row: number): PartitionCells => ({
      id: BigInt(row),
      key: hash(String(row)),
      replicas,
    });
    this.input = { partitions: Array.from({ length }, partition), members: [], replicas: [] };
    this.#policy = policy;
    this.#configuration = toConfiguration(options.configuration);
  }

  /** Adds a live member, and returns its cells. Set `live` to 0 to lose it. */
  join(name: string, cells: Partial<MemberCells> = {}): MemberCells {
    const member = { name, key: hash(name), live: 1, ...cells };
    this.input.members.push(member);
    return member;
  }

  /** Carries out plans until nothing changes. Returns the number of each member's replicas. */
  settle(): Record<string, number> {
    callExport(() => this.#policy.planner.configure(this.#configuration));
    const { input } = this;
    for (let plans = 0; plans < PLANS_MAX; plans++) {
      input.replicas = input.replicas.filter(({ member }) => input.members[member]?.live !== 0);
      const draft = new Draft(input);
      this.#policy.definition.plan(draft);
      const changes = new Set(draft.changes());
      if (changes.size === 0) {
        const count = (row: number) => input.replicas.filter(({ member }) => member === row).length;
        return Object.fromEntries(input.members.map(({ name }, row) => [name, count(row)]));
      }
      input.replicas = draft.partitions.flatMap((partition) =>
        (changes.has(partition) ? partition.members : partition.before).map(({ row }, index) => ({
          partition: partition.row,
          member: row,
          role: Math.min(index, 1),
        })),
      );
    }
    throw new Error(`the policy still moves partitions after ${PLANS_MAX} plans`);
  }

  /** Returns the names of the members that hold a partition, with the owner first. */
  holders(partition: number): string[] {
    const replicas = this.input.replicas.filter((replica) => replica.partition === partition);
    return replicas.map(({ member }) => this.input.members[member]?.name ?? '');
  }
}

/** Returns a detector's verdict about one session, whose timeout is 10 s by default. */
export function assess<Settings>(
  policy: FailureDetector<Settings>,
  cells: Partial<Subject>,
  { configuration, ...tables }: Partial<Observation> & { configuration?: NoInfer<Settings> } = {},
): Verdict | undefined {
  callExport(() => policy.detector.configure(toConfiguration(configuration)));
  const times = { silentMs: 0, timeoutMs: 10_000, ceilingMs: 60_000 };
  const subject = { key: 1n, touch: 1n, zone: 0, ...times, ...cells };
  const verdicts = policy.definition.assess({
    samples: [],
    zones: [{ name: 'zone' }],
    observer: { sinceElectedMs: 3_600_000 },
    ...tables,
    subjects: [subject, ...(tables.subjects ?? [])],
  });
  return verdicts.find((verdict) => verdict.subject.key === subject.key);
}

/** Returns a stable hash of 64 bits, with the algorithm FNV-1a. */
function hash(text: string): bigint {
  const step = (sum: bigint, character: string) =>
    BigInt.asUintN(64, (sum ^ BigInt(character.charCodeAt(0))) * 0x100000001b3n);
  return [...text].reduce(step, 0xcbf29ce484222325n);
}
