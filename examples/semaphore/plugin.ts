// The tutorial's semaphore. Copy this into a project of `folkmoot plugin new --language typescript`.

import { acquireOperation, configuration, FairQueue, Grant, recipe, s } from '@folkmoot/sdk';

const settings = configuration({ permits: s.integer({ min: 0 }).default(3) });

const queue = new FairQueue({
  grant(cx, name, session) {
    if (cx.tree.count('holders') >= settings.value.permits) {
      return undefined;
    }
    return Grant.createNumbered(cx, `holders/${name}#`, session);
  },
});

export default recipe({
  name: 'my-semaphore',
  version: '0.3.0',
  configuration: settings,
  queue,
  operations: {
    acquire: acquireOperation({
      summary: 'Acquires a permit, and waits for it.',
      run: (cx, { wait_ms }) => queue.enter(cx, 'permit', null, wait_ms),
    }),
    release: queue.releaseOperation(),
  },
});
