// Named locks with priorities. A request with a higher priority is served first, and asks a holder
// with a lower one to stop. Mount it with `--allow revoke`.

import { acquireOperation, FairQueue, Grant, recipe, revoke, s } from '@folkmoot/sdk';

const Priority = s.integer({ min: 0, max: 1000 });

const queue = new FairQueue({
  request: Priority,
  priority: (priority) => priority,

  // The queue calls this only for its first request, which has the highest priority.
  grant(cx, name, session, priority) {
    const guard = `holders/${name}`;
    const holder = cx.tree.node(guard);
    if (!holder) {
      return Grant.create(cx, guard, session, String(priority));
    }
    if (priority > holder.json(Priority)) {
      // The request still waits for the release, so that the two never work at the same time.
      revoke({ guard, token: holder.stat.czxid });
    }
    return undefined;
  },
});

export default recipe({
  name: 'priority-lock',
  version: '0.1.0',
  capabilities: ['revoke'],
  queue,
  operations: {
    acquire: acquireOperation({
      summary: 'Waits for the lock `name`, and preempts a holder with a lower `priority`.',
      takes: { name: s.string(), priority: Priority.default(0) },
      rejects: ['bad-name'],
      run: (cx, { name, priority, wait_ms }) => queue.enter(cx, name, priority, wait_ms),
    }),
    release: queue.releaseOperation(),
  },
});
