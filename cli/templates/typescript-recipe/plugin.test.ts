import assert from 'node:assert/strict';
import { test } from 'node:test';

import { Mount } from '@folkmoot/sdk/testing';

import plugin from './plugin.ts';

test('items are taken only if there are enough', () => {
  const mount = new Mount(plugin);
  const session = mount.openSession();
  assert.equal(mount.call(session, 'add', { amount: 5 }), 5);
  assert.equal(mount.call(session, 'take', { amount: 3 }), 2);
  assert.throws(() => mount.call(session, 'take', { amount: 3 }), { code: 'too-few' });
  assert.equal(mount.read('stock'), '2');
});
