// Places each partition on the member that holds the fewest.

import { Draft } from './draft.js';
import { configuration, withTraceback } from './policy.js';

// The configuration: the number of replicas for each member. By default, only the capacity of a
// member is the limit.
let settings = { at_most: Infinity };

// The policy. It keeps nothing but its configuration.
export const planner = {
  describe() {
    return JSON.stringify({
      name: 'my-plugin',
      version: '0.1.0',
      summary: 'Places each partition on the member that holds the fewest.',
      needs: [],
      configuration: {
        type: 'object',
        properties: { at_most: { type: 'integer', minimum: 1 } },
        additionalProperties: false,
      },
    });
  },

  configure(bytes) {
    withTraceback(() => {
      settings = configuration(bytes, settings);
    });
  },

  plan(tables) {
    return withTraceback(() => {
      // Replicas stay where they are if possible, because moves are expensive.
      const draft = new Draft(tables);
      for (const partition of draft.partitions) {
        while (draft.lacks(partition)) {
          const candidates = draft
            .candidates(partition)
            .filter((member) => member.count < settings.at_most);
          if (candidates.length === 0) {
            break;
          }
          const fewest = Math.min(...candidates.map((member) => member.count));
          draft.add(partition, candidates.find((member) => member.count === fewest));
        }
      }
      // A new member gets its share: replicas move while one member has two more than another.
      for (let hasMoved = true; hasMoved; ) {
        hasMoved = false;
        for (const partition of draft.partitions) {
          // Followers move first, because a change of the owner interrupts its clients.
          for (const source of [...partition.members].reverse()) {
            const limit = Math.min(source.count - 1, settings.at_most);
            const hasRoom = (member) => member.accepts && member.count < limit;
            const targets = draft.members.some(hasRoom) ? draft.targets(partition, source) : [];
            const [target] = targets.filter(hasRoom).sort((a, b) => a.count - b.count);
            if (target) {
              draft.move(partition, source, target);
              hasMoved = true;
            }
          }
        }
      }
      balanceOwners(draft);
      // These moves can make room for further ones, so ask to be called again.
      const againMs = draft.changes().length > 0 ? 5000 : undefined;
      return draft.tables('the member with the fewest partitions', againMs);
    });
  },
};

// Makes a follower the owner while it owns at least two partitions fewer.
function balanceOwners(draft) {
  const partitions = draft.partitions.filter(({ members }) => members.length > 0);
  const owned = draft.members.map(() => 0);
  for (const { members } of partitions) {
    owned[members[0].row] += 1;
  }
  for (let hasMoved = true; hasMoved; ) {
    hasMoved = false;
    for (const partition of partitions) {
      const [owner] = partition.members;
      const [successor] = draft.successors(partition).sort((a, b) => owned[a.row] - owned[b.row]);
      if (successor && owned[successor.row] + 1 < owned[owner.row]) {
        owned[owner.row] -= 1;
        owned[successor.row] += 1;
        draft.makeOwner(partition, successor);
        hasMoved = true;
      }
    }
  }
}
