import { codes } from './codes.js';
import { FolkmootError } from './errors.js';

/** A replica that each write must reach. */
export interface Follower {
  readonly member: string;
  readonly address: string;
  /** The run of the member that has the replica. Send it with each write: other runs reject it. */
  readonly incarnation: bigint;
  /** Whether the follower is not ready yet. It needs each write all the same. */
  readonly isCopying: boolean;
  /** The id of its preparation while it copies, and 0 once it is ready. */
  readonly move: bigint;
}

/** The other replicas of an owned partition, for one token. */
export interface Followers {
  readonly token: bigint;
  /** The replicas that are ready or copying, without the owner's. */
  readonly list: readonly Follower[];
  /** The number of ready replicas that a write needs, including the owner's. */
  readonly minReplicas: number;
  /** Whether the partition has that number. Otherwise, the owner must acknowledge no write. */
  readonly areEnough: boolean;
}

/** Returns whether the owner and the ready ones of these followers reach a number of replicas. */
export function areEnough(followers: readonly Follower[], minReplicas: number): boolean {
  return 1 + followers.filter((it) => !it.isCopying).length >= minReplicas;
}

export function notOwner(id: number, token: bigint): FolkmootError {
  const problem = `this member does not own partition ${id} with the token ${token}`;
  return new FolkmootError(codes.NOT_OWNER, `${problem}: ask the present owner`);
}

export function tooFewReplicas(problem: string): FolkmootError {
  const message = `${problem}: do not acknowledge the write`;
  return new FolkmootError(codes.TOO_FEW_REPLICAS, message, { retryable: true });
}
