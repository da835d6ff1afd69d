// A lock with readers, and an echo: the twin of `plugin.rs`.

import { acquireOperation, FairQueue, Grant, operation, recipe, s } from '@folkmoot/sdk';

const queue = new FairQueue({
  // Whether the request is that of a reader.
  request: s.boolean(),

  grant(cx, name, session, shared) {
    const writer = `holders/${name}`;
    if (cx.tree.exists(writer)) {
      return undefined;
    }
    const prefix = `${name}#`;
    if (shared) {
      return Grant.createNumbered(cx, `readers/${prefix}`, session);
    }
    const [first] = cx.tree.children('readers', { after: prefix, limit: 1 });
    return first?.startsWith(prefix) ? undefined : Grant.create(cx, writer, session);
  },
});

export default recipe({
  name: 'load',
  version: '0.1.0',
  queue,
  operations: {
    acquire: acquireOperation({
      summary: 'Waits for the lock `name`, which can be `shared`.',
      takes: { name: s.string(), shared: s.boolean().default(false) },
      run: (cx, { name, shared, wait_ms }) => queue.enter(cx, name, shared, wait_ms),
    }),
    release: queue.releaseOperation(),
    echo: operation({
      summary: 'Stores its `text`, and replies with it.',
      takes: { text: s.string() },
      replies: s.object({ text: s.string() }),
      run(cx, { text }) {
        cx.tree.put('text', text);
        return { text };
      },
    }),
  },
});
