// The public API for groups and partition maps.

export { Discovery, type MemberInfo } from './discovery.js';
export type { Follower, Followers } from './followers.js';
export { Group, type MapSpec, type Membership } from './group.js';
export type { PartitionHandler, Preparation } from './handler.js';
export { keyHash } from './hash.js';
export type { HashRange, Keys, Partition } from './keys.js';
export { Member, type MemberSpec } from './member.js';
export { Owner } from './owner.js';
export { OwnedPartition } from './partition.js';
export type { ReplicateOptions, Send } from './replicate.js';
export { Router } from './router.js';
export type { Route, RouteMember } from './routes.js';
