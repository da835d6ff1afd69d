import assert from 'node:assert/strict';
import { test } from 'node:test';

import { PartitionMap } from '@folkmoot/sdk/testing';

import plugin from './plugin.ts';

test('a new member gets its share, and a lost one loses it', () => {
  const map = new PartitionMap(plugin, { partitions: 12 });
  const first = map.join('a');
  map.join('b');
  assert.deepEqual(map.settle(), { a: 6, b: 6 });
  map.join('c');
  assert.deepEqual(map.settle(), { a: 4, b: 4, c: 4 });
  first.live = 0;
  assert.deepEqual(map.settle(), { a: 0, b: 6, c: 6 });
});
