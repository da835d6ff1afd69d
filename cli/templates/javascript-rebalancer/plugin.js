// Places each partition on the member that holds the fewest.

import { configuration, rebalancer, s } from '@folkmoot/sdk';

const settings = configuration({
  // The number of replicas for each member. By default, only its capacity is the limit.
  at_most: s.integer({ min: 1 }).optional(),
});

// The policy keeps nothing but its configuration.
export default rebalancer({
  name: 'my-plugin',
  version: '0.1.0',
  summary: 'Places each partition on the member that holds the fewest.',
  configuration: settings,

  // Replicas stay where they are if possible, because moves are expensive.
  plan(draft) {
    const atMost = settings.value.at_most ?? Infinity;
    placeMissing(draft, atMost);
    balanceReplicas(draft, atMost);
    balanceOwners(draft);
    // These moves can make room for further ones, so ask to be called again.
    const againMs = draft.changes().length > 0 ? 5000 : undefined;
    return { reason: 'the member with the fewest partitions', againMs };
  },
});

/** Returns the member with the fewest replicas, if they are fewer than the limit. */
function emptiest(members, limit) {
  const fewest = Math.min(...members.map((member) => member.count));
  return members.find((member) => member.count === fewest && fewest < limit);
}

function placeMissing(draft, atMost) {
  for (const partition of draft.partitions) {
    while (draft.lacks(partition)) {
      const member = emptiest(draft.candidates(partition), atMost);
      if (!member) {
        break;
      }
      draft.add(partition, member);
    }
  }
}

/** Gives a new member its share: replicas move while one member has two more than another. */
function balanceReplicas(draft, atMost) {
  for (let hasMoved = true; hasMoved;) {
    hasMoved = false;
    for (const partition of draft.partitions) {
      // Followers move first, because a change of the owner interrupts its clients.
      for (const source of partition.members.toReversed()) {
        const limit = Math.min(source.count - 1, atMost);
        const hasRoom = draft.members.some((member) => member.accepts && member.count < limit);
        const target = hasRoom && emptiest(draft.targets(partition, source), limit);
        if (target) {
          draft.move(partition, source, target);
          hasMoved = true;
        }
      }
    }
  }
}

/** Makes a follower the owner while it owns at least two partitions fewer. */
function balanceOwners(draft) {
  const counts = new Map();
  const owned = (member) => counts.get(member) ?? 0;
  for (const { members } of draft.partitions) {
    counts.set(members[0], owned(members[0]) + 1);
  }
  for (let hasMoved = true; hasMoved;) {
    hasMoved = false;
    for (const partition of draft.partitions) {
      const [owner] = partition.members;
      const [successor] = draft.successors(partition).sort((a, b) => owned(a) - owned(b));
      if (successor && owned(successor) + 1 < owned(owner)) {
        counts.set(owner, owned(owner) - 1).set(successor, owned(successor) + 1);
        draft.makeOwner(partition, successor);
        hasMoved = true;
      }
    }
  }
}
