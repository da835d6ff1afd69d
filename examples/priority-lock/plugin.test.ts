import assert from 'node:assert/strict';
import { test } from 'node:test';

import { Mount } from '@folkmoot/sdk/testing';

import lock from './plugin.ts';

test('only a higher priority that can wait preempts the holder', () => {
  const mount = new Mount(lock);
  const [batch, peer, urgent] = [mount.openSession(), mount.openSession(), mount.openSession()];
  const grant = mount.call(batch, 'acquire', { name: 'gpu', priority: 1 });
  const equal = mount.callAndWait(peer, 'acquire', { name: 'gpu', priority: 1 });
  const impatient = { name: 'gpu', priority: 9, wait_ms: 0 };
  assert.throws(() => mount.call(urgent, 'acquire', impatient), { code: 'held' });
  assert.equal(mount.isRevoked(grant), false);

  const higher = mount.callAndWait(urgent, 'acquire', { name: 'gpu', priority: 9 });
  assert.equal(mount.isRevoked(grant), true);
  mount.call(batch, 'release', grant);
  assert.equal(mount.isRevoked(higher.reply()), false);
  assert.equal(equal.isWaiting, true);
});
