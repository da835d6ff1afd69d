import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { test } from 'node:test';

import { keyHash } from '../src/hash.js';
import { KeyIndex } from '../src/keys.js';
import { MapChanges, type MapPage } from '../src/routes.js';
import { Sampler } from '../src/sampler.js';
import { sources } from './sources.js';

const LAST = 2n ** 64n - 1n;
const range = (id: number, first: bigint, last: bigint) => ({ id, keys: { first, last } });

test('a key has the hash that it has in the other clients', async () => {
  const text = await readFile(join(sources, 'client/go/testdata/key_hashes.txt'), 'utf8');
  const vectors = [...text.matchAll(/^(\d+) (\w{16})$/gm)];
  assert.ok(vectors.length >= 30);
  for (const [, length, hash] of vectors) {
    const key = Uint8Array.from({ length: Number(length) }, (_, i) => (i * i + 7 * i + 3) % 251);
    assert.equal(keyHash(key), BigInt(`0x${hash}`), `a key of ${length} bytes`);
  }
  assert.equal(keyHash('größe'), keyHash(new TextEncoder().encode('größe')));
});

test('an index finds both ends of a range, and nothing in a gap', () => {
  const index = new KeyIndex();
  const whole = range(0, 0n, LAST);
  index.update([], [whole]);
  index.update([whole], [range(3, 30n, LAST), range(1, 0n, 9n), range(2, 20n, 29n)]);
  const found = [0n, 9n, 10n, 19n, 20n, 29n, 30n, LAST].map((hash) => index.find('', hash)?.id);
  assert.deepEqual(found, [1, 1, undefined, undefined, 2, 2, 3, 3]);
  const overlapping = (first: bigint, last: bigint) =>
    index.overlapping({ first, last }).map(({ id }) => id);
  assert.deepEqual(overlapping(9n, 20n), [1, 2]);
  assert.deepEqual(overlapping(10n, 19n), []);
});

test('a full sampler keeps a heavy key, and the weight of a range', () => {
  const sampler = new Sampler();
  for (let i = 0; i < 20_000; i++) {
    sampler.record(keyHash(`cold ${i}`), 1);
    sampler.record(keyHash('hot'), 1);
  }
  const samples = sampler.samples({ first: 0n, last: LAST });
  assert.ok(samples.length > 16 && samples.length <= 64, `${samples.length} samples`);
  const hashes = samples.map(({ hash }) => hash);
  assert.deepEqual(hashes, [...new Set(hashes)].sort());
  const hot = samples.find(({ hash }) => BigInt(`0x${hash}`) === keyHash('hot'));
  assert.ok(Math.abs(hot!.weight - 5e8) < 1e6, `the hot key weighs ${hot!.weight}`);
  const lowerHalf = samples.filter(({ hash }) => hash < '8' && hash !== hot!.hash);
  const share = lowerHalf.reduce((sum, it) => sum + it.weight + it.before, 0) / 1e9;
  assert.ok(Math.abs(share - 0.25) < 0.05, `half of the cold keys weigh ${share}`);
});

test('pages of different layouts are completed by a further pass', async () => {
  const page = (zxid: number, ids: number[], more: Partial<MapPage>): MapPage => ({
    zxid,
    layout: zxid,
    members: [],
    partitions: ids.map((partition) => ({
      partition,
      key: { name: `${partition}` },
      replicas: [],
    })),
    ...more,
  });
  // Partition 0 is split into 2 and 3 after the first page.
  const pages = new Map([
    ['limit=1000 0', page(10, [0], { next: 0 })],
    ['limit=1000&after=0 0', page(11, [1, 2, 3], {})],
    ['limit=1000&since=10 11', page(11, [2, 3], { removed: [0] })],
  ]);
  const readPage = (query: string, floor: bigint) =>
    Promise.resolve(pages.get(`${query} ${floor}`)!);
  const { isWhole, zxid, layout, placements } = await MapChanges.read(readPage, 0n);
  assert.deepEqual([isWhole, zxid, layout, [...placements.keys()]], [true, 11n, 11n, [1, 2, 3]]);
});
