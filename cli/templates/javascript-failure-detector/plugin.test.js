import assert from 'node:assert/strict';
import { test } from 'node:test';

import { assess } from '@folkmoot/sdk/testing';

import plugin from './plugin.js';

test('a session is suspected after a share of its timeout', () => {
  const session = { silentMs: 5000, timeoutMs: 10_000 };
  assert.equal(assess(plugin, session)?.suspect, true);
  assert.equal(assess(plugin, session, { configuration: { percent: 80 } })?.suspect, false);
});
