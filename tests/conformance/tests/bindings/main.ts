// Runs the example's caller if there are arguments. Otherwise checks the awkward client.

import assert from 'node:assert/strict';

import { Client, configFromEnvironment } from '@folkmoot/client';

import { AwkwardClient, type TakeReplyDeliveriesItemItem } from './awkward.js';
import { LockClient } from './lock.js';

async function sendAndReceive(queues: AwkwardClient): Promise<void> {
  const item: TakeReplyDeliveriesItemItem = {
    class: 'outer',
    kind: '\\u0022',
    or_null: null,
    signed: -(2n ** 63n),
    unsigned: 2n ** 64n - 1n,
    '1 "\'\\é\n😀': null,
    ['__proto__']: 2n ** 53n + 1n,
    'a-b': 3,
    a_b: 0.5,
    hashCode: true,
    value: [
      {
        class: 'inner',
        kind: 'a_b',
        or_null: 'text',
        signed: 1n,
        unsigned: 2n,
        value: { some: 1n, none: null },
      },
    ],
  };
  await queues.put({ name: 'back', items: [item] });
  await queues.put({ name: 'sent', items: [item] });
  const { deliveries } = await queues.take({ name: 'back' });
  assert.deepEqual(deliveries[0]?.item, item);
}

if (process.argv.length > 2) {
  await import('./caller.js');
} else {
  await using client = new Client(configFromEnvironment());
  const session = await client.session();
  await sendAndReceive(new AwkwardClient(session, '/queues'));
  await using held = await new LockClient(session, '/locks').acquire({ name: 'a' });
  assert.equal(held.reply.token, held.token);
}
