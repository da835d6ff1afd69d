// The calls for groups that the conformance suite does not make.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';

import { Client, Group, type Session } from '../src/index.js';
import { DevServer } from '../src/testing.js';
import { generous, until } from './waiting.js';

const bounded = { timeout: 120_000 };

let server: DevServer;
let client: Client;
let session: Session;

before(async () => {
  server = await DevServer.start();
  client = new Client({ ...server.config, ...generous });
  session = await client.session();
});

after(async () => {
  await client.close();
  await server.close();
});

test('a discovery shows the spec, health and end of a member', bounded, async (t) => {
  const group = new Group(session, 'web');
  using discovery = await group.discover();
  const shown = () => discovery.members()[0];
  const spec = { address: 'a:1', zone: 'z', capacity: [4], meta: { role: 'db' } };
  const [member, again] = await Promise.all([group.join('w'), group.join('w', spec)]);
  assert.equal(again, member);
  await until(t.signal, () => shown()?.spec?.address === 'a:1');
  assert.deepEqual(shown()?.spec, spec);
  assert.deepEqual([shown()?.incarnation, shown()?.session], [member.incarnation, session.id]);
  assert.equal(shown()?.isAvailable, true);

  await member.reportHealth(false);
  await until(t.signal, () => !shown()?.isAvailable);
  await member.announceRestart(1000);
  await group.drain('w');
  await until(t.signal, () => shown()?.healthy && shown()?.draining);
  await group.undrain('w');
  await until(t.signal, () => shown()?.isAvailable);
  await member.leave();
  await until(t.signal, () => shown()?.state === 'gone');
  assert.equal(shown()?.spec, undefined);
});

test('a former handle does not affect the next incarnation', bounded, async () => {
  const group = new Group(session, 'again');
  const former = await group.join('w');
  const [, next] = await Promise.all([former.leave(), group.join('w')]);
  assert.ok(next.incarnation > former.incarnation);
  await former.leave();
  await assert.rejects(former.reportHealth(false), { code: 'member-left' });
  await assert.rejects(former.own({}), { code: 'member-left' });
  await session.create('/guarded', '', { guards: [next.guard] });
});

test('an owner and a router follow a map that is created later', bounded, async (t) => {
  const group = new Group(session, 'tenants');
  using router = await group.router();
  await using member = await group.join('w', { address: 'a:1' });
  await using owner = await member.own({});
  assert.deepEqual([router.route('acme'), owner.layout], [undefined, 0n]);

  const spec = { names: ['acme', 'globex'], holdsData: false, revokeTimeoutMs: 9000 };
  assert.deepEqual([await group.ensureMap(spec), await group.ensureMap(spec)], [true, false]);
  await until(t.signal, () => owner.owned().length === 2 && router.route('acme')?.owner);
  const route = router.route('acme')!;
  assert.deepEqual([route.owner?.address, route.layout], ['a:1', owner.layout]);
  assert.equal(route.partition.id, owner.partitionOf('acme')?.id);

  await server.run('partition', 'drop', 'tenants', 'acme');
  await until(t.signal, () => !router.route('acme') && !owner.partitionOf('acme'));
  assert.equal(router.routes().length, 1);
});

test('the cluster gets the load that an owner sets', bounded, async (t) => {
  const group = new Group(session, 'shards');
  await group.ensureMap({ ranges: 1 });
  await using member = await group.join('w');
  await using owner = await member.own({ serve: (partition) => partition.reportLoad(4711.2) });
  assert.throws(() => owner.recordKey('key', NaN), { code: 'bad-arguments' });
  await until(t.signal, async () => {
    const response = await fetch(`${server.url}/v1/groups/shards/map/ranges`);
    const { ranges } = (await response.json()) as { ranges: { load?: number }[] };
    return ranges[0]?.load === 4711;
  });
});

test('a name that would change a URL is refused', bounded, async () => {
  for (const name of ['', '.', '..', 'a/b', 'a?b', 'a\n']) {
    assert.throws(() => new Group(session, name), { code: 'bad-member' });
    await assert.rejects(new Group(session, 'g').join(name), { code: 'bad-member' });
    await assert.rejects(client.join({ group: 'g', id: name }), { code: 'bad-member' });
  }
});
