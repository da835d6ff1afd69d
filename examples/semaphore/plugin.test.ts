import assert from 'node:assert/strict';
import { test } from 'node:test';

import { Mount } from '@folkmoot/sdk/testing';

import semaphore from './plugin.ts';

test('a released permit goes to the next in line', () => {
  const mount = new Mount(semaphore, { configuration: { permits: 1 } });
  const [ann, bob] = [mount.openSession(), mount.openSession()];
  const grant = mount.call(ann, 'acquire');
  assert.throws(() => mount.call(bob, 'acquire', { wait_ms: 0 }), { code: 'held' });
  const request = mount.callAndWait(bob, 'acquire');
  mount.call(ann, 'release', grant);
  assert.ok(request.reply().token > grant.token);
});
