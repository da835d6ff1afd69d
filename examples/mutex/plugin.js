// Named mutexes with a fair queue. Copy this into a project of `folkmoot plugin new`.

import { acquireOperation, FairQueue, Grant, recipe, s } from '@folkmoot/sdk';

const queue = new FairQueue({
  grant(cx, name, session) {
    const guard = `holders/${name}`;
    return cx.tree.exists(guard) ? undefined : Grant.create(cx, guard, session);
  },
});

export default recipe({
  name: 'mutex',
  version: '0.2.0',
  queue,
  operations: {
    acquire: acquireOperation({
      summary: 'Waits for the mutex `name`.',
      takes: { name: s.string() },
      rejects: ['bad-name'],
      run: (cx, { name, wait_ms }) => queue.enter(cx, name, null, wait_ms),
    }),
    release: queue.releaseOperation(),
  },
});
