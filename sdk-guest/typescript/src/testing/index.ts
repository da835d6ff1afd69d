// Runs plugins in the tests of Node.js, without a cluster and without a component.

export { Mount, type MountOptions, type Waiting } from './mount.ts';
export { assess, PartitionMap, type MapOptions } from './policies.ts';
