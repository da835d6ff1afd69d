// Rebalancers: policies that place the partitions of a map on the members of a group.

import { rejecting } from '../rejection.ts';
import { Draft } from './draft.ts';
import type { PlanInput } from './input.ts';
import { policyExports, type PolicyDefinition, type PolicyExports } from './policy.ts';
import { readTables, type Table } from './tables.ts';

/** The `needs` of a policy that splits and merges. */
export const RANGE_NEEDS: readonly string[] = [
  'partitions.load',
  'partitions.load-age',
  'partitions.first',
  'partitions.last',
  'partitions.created',
  'partitions.merging',
  'request.partitions-min',
  'request.partitions-max',
  'samples.hash',
];

/** The remarks on a finished draft. */
export interface Plan {
  /** The reason for the moves, which operators see. */
  reason: string;
  /** The time after which the kernel should call again, for a policy that moves a little at a time. */
  againMs?: number;
}

export interface RebalancerDefinition<Settings> extends PolicyDefinition<Settings> {
  /** Changes the draft, which begins with the replicas that can stay where they are. */
  plan(draft: Draft): Plan;
}

/** A rebalancer. It must be the default export of `plugin.ts` or `plugin.js`. */
export interface Rebalancer<Settings = unknown> {
  readonly definition: RebalancerDefinition<Settings>;
  readonly planner: PolicyExports & { plan(tables: Table[]): Table[] };
}

/** Defines a rebalancer. */
export function rebalancer<Settings = never>(
  definition: RebalancerDefinition<Settings>,
): Rebalancer<Settings> {
  const plan = (tables: Table[]) =>
    rejecting(() => {
      const draft = new Draft(readTables(tables) as unknown as PlanInput);
      const { reason, againMs } = definition.plan(draft);
      return draft.toTables(reason, againMs);
    });
  return { definition, planner: { ...policyExports(definition), plan } };
}
