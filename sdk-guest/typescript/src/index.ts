// The SDK for plugins in TypeScript and JavaScript. `docs/extend/typescript.md` introduces it.

export { budget, callers, clock, outside, revoke } from './capabilities.ts';
export type { GroupMember, OutsideStat } from './capabilities.ts';
export { configuration, type Configuration } from './configuration.ts';
export type { Context, Sessions, Timers, Waits } from './context.ts';
export type { Event } from './event.ts';
export { FairQueue, type QueueRules } from './fair-queue.ts';
export { acquireOperation, Grant, type AcquireDefinition, type TimedGrant } from './grant.ts';
export { toJson } from './json.ts';
export type { Created } from './kernel.ts';
export { operation, Wait, type Operation, type OperationDefinition } from './operation.ts';
export { failureDetector } from './policy/detector.ts';
export type { FailureDetector, Observation, Subject, Verdict } from './policy/detector.ts';
export type { Draft, Member, Partition } from './policy/draft.ts';
export type { MemberCells, PartitionCells, PlanInput, Sample } from './policy/input.ts';
export { RANGE_NEEDS, rebalancer, type Plan, type Rebalancer } from './policy/rebalancer.ts';
export { NONE } from './policy/tables.ts';
export { QueueName } from './queue-name.ts';
export { recipe, type Capability, type Recipe, type RecipeDefinition } from './recipe.ts';
export { Rejection } from './rejection.ts';
export { s, type Bounds, type Fields, type Infer, type Input, type Schema } from './schema.ts';
export type { Data, Node, Page, Stat, Tree } from './tree.ts';
