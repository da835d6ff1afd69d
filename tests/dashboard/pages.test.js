// The dashboard in chromium, against one cluster. The tests run in order, and the last ones stop its servers.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer, request } from 'node:http';
import { join } from 'node:path';
import { after, afterEach, before, test } from 'node:test';

import { launch, open, visit } from './browser.js';
import { Cluster, until } from './cluster.js';

const MARKUP = `<img src=x onerror=alert(1)><b>it's "$HOME" & ?%`;
const ACCESS = `
[role.admin]
members = ["client"]
manage = ["*"]

[role.pay]
members = ["pay/*"]
read = ["/pay", "group:pay.*"]
`;

const cluster = new Cluster();
let browser, page, holder, waiter, expired, moving, token;
const others = [];

/** Waits until an element contains a text. */
const shows = (locator, text) => locator.filter({ hasText: text }).first().waitFor();
const heading = (page) => page.locator('main h1');
const region = (page, name) => page.getByRole('region', { name, exact: true });
const link = (scope, name) => scope.getByRole('link', { name, exact: true });
const tab = (page, name) => link(page.getByRole('navigation', { name: 'Main' }), name);
const rowsOf = async (path) => (await cluster.ask('mount', 'show', path)).tables.flatMap((table) => table.rows);

async function another(base, options) {
  others.push(await open(browser, base, options));
  return others.at(-1);
}

/** Starts a job that holds a lock or waits for it, and returns its row. */
async function lock(path, place = 0) {
  const job = cluster.spawn('lock', path, '--', 'sleep', '600');
  const row = await until(`a request for ${path}`, async () => job.exitCode !== null || (await rowsOf(path))[place]);
  assert.equal(job.exitCode, null, cluster.log());
  return { pid: job.pid, ...row };
}

async function addLocks() {
  await cluster.run('mount', 'add', '/locks', 'lock');
  await cluster.run('mount', 'add', '/pay/locks', 'lock');
  [holder] = await Promise.all(['/locks/nightly', `/locks/${MARKUP}`, '/pay/locks/invoices'].map((path) => lock(path)));
  waiter = await lock('/locks/nightly', 1);
  await cluster.run(
    'call',
    '/queues',
    'put',
    JSON.stringify({ name: 'mail', items: Array(40).fill(MARKUP), delay_ms: 3_600_000 }),
  );
}

/** The session gets no heartbeat. A busy machine may need several attempts to write in time. */
async function addExpiredSession() {
  expired = await until('an ephemeral node', async () => {
    const { id, session } = await cluster.send('POST', 'sessions', { timeout_ms: 2000 });
    const numbered = { 'folkmoot-session': session, 'folkmoot-request': '1' };
    await cluster.send('POST', `nodes/crashed-${id}`, { ephemeral: true }, numbered);
    return id;
  });
}

/** The members never report a replica as ready, so the move stays in its first phase. */
async function addMovingPartition() {
  for (const id of ['w1', 'w2']) {
    cluster.spawn(
      'member',
      'join',
      'shards',
      '--id',
      id,
      '--address',
      MARKUP,
      '--meta',
      `note=${MARKUP}`,
      '--',
      'sleep',
      '600',
    );
  }
  await until('two members', async () => (await cluster.ask('member', 'list', 'shards')).length === 2);
  await cluster.run(
    'partition',
    'create',
    'shards',
    '--ranges',
    '300',
    '--readiness',
    'false',
    '--prepare-timeout',
    '3600',
  );
  const map = () => cluster.ask('partition', 'map', 'shards');
  await until('owners', async () =>
    (await map()).partitions.every((partition) => partition.owner && !partition.movement),
  );
  const from = (await map()).partitions[3].owner.member;
  moving = { from, to: from === 'w1' ? 'w2' : 'w1' };
  await cluster.run('partition', 'configure', 'shards', '--readiness', 'true');
  await cluster.run('partition', 'set', 'shards', '3', '--label', MARKUP);
  await cluster.run('partition', 'move', 'shards', '3', moving.to);
}

async function addNodes() {
  await cluster.run('create', '/shop/secret', 'of the shop', '--parents');
  await cluster.run('create', `/shop/${MARKUP}#`, `<script>alert(1)</script>${MARKUP}`);
  await cluster.run('create', '/many');
  const operations = Array.from({ length: 60 }, (_, number) => ({ op: 'create', path: `/many/n${100 + number}` }));
  await cluster.send('POST', 'multi', { operations });
}

before(async () => {
  // Server 3 demands a token.
  [browser] = await Promise.all([launch(), cluster.start(['anonymous = "client"', 'anonymous = "client"', ''])]);
  writeFileSync(join(cluster.folder, 'access.toml'), ACCESS);
  await until('an access document', () => cluster.run('auth', 'apply', 'access.toml'));
  await cluster.run('create', '/pay/config', 'of the team', '--parents');
  token = (await cluster.run('auth', 'token', 'pay/ann', '--valid-for', '1h')).trim();
  await Promise.all([addLocks(), addExpiredSession(), addMovingPartition(), addNodes()]);
  page = await open(browser, cluster.url(1), { permissions: ['clipboard-read', 'clipboard-write'] });
});

afterEach(async () => {
  const faults = [page, ...others].flatMap((page) => page.faults.splice(0));
  await Promise.all(others.splice(0).map((page) => page.close()));
  assert.deepEqual(faults, []);
});

after(async () => {
  await browser?.close();
  await cluster.stop();
});

test('two clicks show who holds a lock, since when, and who waits', async () => {
  await visit(page, '#/');
  await tab(page, 'Recipes').click();
  await link(page, 'nightly').click();
  await shows(heading(page), 'nightly is held by client');
  const since = new Date(holder.ctime_ms).toISOString().slice(11, 19);
  for (const fact of [`pid ${holder.pid}`, String(holder.token), since]) await shows(region(page, 'Holders'), fact);
  await link(region(page, 'Waiting'), String(waiter.session)).waitFor();
});

test("a lock shows its last holders, and the command of a grant's node spares the next one", async () => {
  const path = '/locks/a/b';
  await cluster.run('lock', path, '--', 'true');
  const first = await lock(path);
  await visit(page, `#/nodes${first.path.replace('#', '%23')}`);
  const commands = await page.locator('.command code').allTextContents();
  assert.ok(!commands.some((command) => / (set|delete) /.test(command)), commands.join());
  const revoke = commands.find((command) => command.includes('revoke'));
  await cluster.shell(revoke);
  await until('a free lock', async () => (await rowsOf(path)).length === 0);
  const second = await lock(path);
  await assert.rejects(cluster.shell(revoke));
  assert.equal((await rowsOf(path))[0].revoked, false);

  await visit(page, '#/recipes/locks?name=a%2Fb');
  await shows(region(page, 'Holders'), String(second.token));
  const former = await region(page, 'Last holders').locator('tbody tr').allTextContents();
  assert.equal(former.length, 2);
  assert.match(former[0], new RegExp(`sleep \\(folkmoot\\).*${first.token}`));
  assert.match(former[1], /true \(folkmoot\)/);
});

test('the command that deletes a node spares a later one with the same path', async () => {
  await cluster.run('create', '/again');
  await visit(page, '#/nodes/again');
  const command = await page.locator('.command code').filter({ hasText: 'delete' }).textContent();
  await cluster.shell(command);
  await cluster.run('create', '/again');
  await assert.rejects(cluster.shell(command), ({ stderr }) => stderr.includes('guard'));
});

test('a node shows its time to live, and its commands have a large token exactly', async () => {
  await cluster.run('put', '/brief', 'on', '--ttl', '10m');
  const token = String(2n ** 61n + 1n);
  await page.route('**/v1/nodes/brief*', async (route) => {
    const text = await (await route.fetch()).text();
    await route.fulfill({ body: text.replace(/"czxid":\d+/, `"czxid":${token},"czxid_text":"${token}"`) });
  });
  await visit(page, '#/nodes/brief');
  for (const fact of ['With a time to live of 10', 'Expires', `/brief=${token}`])
    await shows(page.locator('main'), fact);
  await page.unrouteAll({ behavior: 'wait' });
});

test('a row of a mount shows the keys and large numbers of its value exactly', async () => {
  const [number, text] = [String(2n ** 61n + 1n), String(2n ** 62n + 1n)];
  await cluster.run('mount', 'add', '/noted', 'lock');
  await cluster.run('create', '--parents', '/noted/notes/a', `{"id": ${number}, "id_text": "${text}"}`);
  await visit(page, '#/recipes/noted');
  for (const fact of [number, text]) await shows(page.locator('main'), fact);
});

test('a queue shows its ready, delayed and dead items', async () => {
  await cluster.run('mount', 'add', '/jobs', 'queue');
  const put = (name, items, more) => cluster.run('call', '/jobs', 'put', JSON.stringify({ name, items, ...more }));
  await put('eu/jobs', ['first', 'second']);
  await put('eu/jobs', ['later'], { delay_ms: 3_600_000 });
  await put('eu/jobs.dead', ['poison']);
  await visit(page, '#/recipes/jobs');
  await shows(region(page, 'Delivered or delayed'), /"later".*in [45]\d\smin/);
  assert.doesNotMatch(await region(page, 'Delivered or delayed').textContent(), /\.due|\.place/);
  await link(region(page, 'Queues'), 'eu/jobs').click();
  await shows(heading(page), 'eu/jobs has 2 ready items');
  await shows(page.locator('.lead'), '0 delivered, 1 delayed, 1 dead');
  await shows(region(page, 'Ready'), '"second"');
  await shows(region(page, 'Delivered or delayed'), /"later".*in [45]\d\smin/);
  await shows(region(page, 'Dead letters'), '"poison"');
});

test('two clicks show why a partition is where it is, and why it moves', async () => {
  await visit(page, '#/');
  await link(page, 'shards').click();
  await page.locator('.flight').waitFor({ state: 'attached' });
  await page.getByRole('link', { name: `Partition 3, on ${moving.from}, moving to ${moving.to}` }).click();
  await shows(heading(page), `Partition 3 is moving from ${moving.from} to ${moving.to}`);
  await shows(region(page, 'Why it is here'), 'it had no owner');
  await shows(region(page, 'Why it is moving'), 'operator');
  await shows(page.locator('.lead'), /The move began .* ago/);
  await shows(region(page, 'Last moves'), /Move began.*Request.*New owner.*Recovery/);
});

test('a replica that catches up is not shown as a move', async (t) => {
  t.after(() => page.unrouteAll({ behavior: 'wait' }));
  await page.route(/\/v1\/groups\/shards(\/map)?(\?|$)/, async (route) => {
    const json = await (await route.fetch()).json();
    if (json.map) json.map.catching_up = json.map.moving;
    for (const { movement } of json.partitions ?? []) if (movement) movement.reason = 'rejoin';
    await route.fulfill({ json });
  });
  await visit(page, '#/groups/shards');
  await shows(heading(page), 'shards has 1 partition catching up');
  await page.getByRole('link', { name: `Partition 3, on ${moving.from}, catching up` }).waitFor();
  assert.equal(await region(page, 'Moves').count(), 0);
});

test('a replica that waits to catch up is not shown as gone', async () => {
  const join = (id) => cluster.spawn('member', 'join', 'store', '--id', id, '--', 'sleep', '600');
  join('w1');
  await cluster.shell('folkmoot partition create store --ranges 1 --readiness false');
  await until('an owner', async () => (await cluster.ask('partition', 'map', 'store')).partitions[0].owner);
  join('w2');
  await until('w2', async () => (await cluster.ask('member', 'list', 'store')).length === 2);
  await page.route(/\/v1\/groups\/store\/(map|explain)\?/, async (route) => {
    const json = await (await route.fetch()).json();
    (json.partition ?? json.partitions[0]).replicas.push({ member: 'w2', ready: false, lives: false });
    await route.fulfill({ json: { ...json, queued_replicas: [{ member: 'w2', partitions: [0] }] } });
  });
  try {
    await visit(page, '#/groups/store');
    await shows(heading(page), 'store has replicas waiting to catch up');
    await page.locator('.trays .tile.queued').waitFor({ state: 'attached' });
    await visit(page, '#/groups/store/0');
    await shows(region(page, 'Who can own it'), 'Replica, waiting to catch up');
  } finally {
    await page.unrouteAll({ behavior: 'wait' });
  }
});

test('ranges show their widths, loads and origins, and one hash stays visible among many', async () => {
  cluster.spawn('member', 'join', 'split', '--id', 'w1', '--', 'sleep', '600');
  await cluster.shell('folkmoot partition create split --ranges 256 --readiness false');
  await until('owners', async () =>
    (await cluster.ask('partition', 'map', 'split')).ranges.every(({ owner }) => owner),
  );
  await cluster.run('partition', 'split', 'split', '0', '--at', '0080000000000000,0080000000000001');
  await cluster.run('partition', 'merge', 'split', '1', '2');
  // This member reports no loads.
  await page.route('**/map/ranges*', async (route) => {
    const json = await (await route.fetch()).json();
    for (const span of json.ranges) span.load = span.partition === 257 ? 900 : 10;
    json.hot_keys = [{ hash: '0080000000000000', partition: 257, load: 900, reason: MARKUP }];
    await route.fulfill({ json });
  });
  await visit(page, '#/groups/split');
  const ranges = region(page, 'Ranges');
  for (const text of ['Split from 0 by an operator', 'Merged from 1 and 2', MARKUP]) await shows(ranges, text);
  const bar = (id) => ranges.getByRole('link', { name: `Range ${id} (` });
  const [single, merged] = await Promise.all([257, 259].map((id) => bar(id).locator('.load').boundingBox()));
  assert.ok(single.width >= 3 && single.width < merged.width && single.height > 10 * merged.height);
  assert.ok(single.x < merged.x);
  await page.unrouteAll({ behavior: 'wait' });

  await ranges.locator('.several').first().click();
  await bar(4).waitFor();
  await link(ranges, 'All hashes').click();
  await bar(257).click();
  await shows(region(page, 'Why it is here'), 'It was split from 0 by an operator');
});

test('one click shows which plugin is slow', async () => {
  await Promise.all(
    ['/locks', '/pay/locks'].map((mount) => cluster.run('call', mount, 'acquire', '{"name": "brief"}')),
  );
  await visit(page, '#/');
  await tab(page, 'Plugins').click();
  const each = (usage) => usage.nanos / (usage.calls + usage.events);
  await until('the slowest plugin of `plugin top`', async () => {
    const { plugins } = await cluster.ask('plugin', 'top', '--once');
    const [slowest] = plugins
      .filter((usage) => usage.mount && usage.nanos)
      .sort((one, other) => each(other) - each(one));
    return (await heading(page).textContent()) === `${slowest.plugin} at ${slowest.mount} is the slowest recipe`;
  });
});

test('one click shows that a server can stop', async () => {
  await visit(page, '#/');
  await link(region(page, 'Servers'), 'Server 2').click();
  await shows(heading(page), 'You can stop server 2 now');
  await page.getByRole('button', { name: 'Pause updates' }).click();
  await shows(heading(page), 'The present status is unknown');
  await page.getByRole('button', { name: 'Resume updates' }).click();
  await shows(heading(page), 'You can stop server 2 now');
});

test('two clicks show why a session has ended', async () => {
  await visit(page, '#/');
  await tab(page, 'Sessions').click();
  await link(region(page, 'Ended'), String(expired)).click();
  await shows(heading(page), `Session ${expired} expired without heartbeats`);
  await shows(region(page, 'Lost with it'), '/crashed');
});

test('the keyboard reaches a partition, and copies its command', async () => {
  await visit(page, '#/groups');
  const focused = () => page.evaluate(() => document.activeElement.ariaLabel ?? document.activeElement.textContent);
  const tabTo = async (start) => {
    for (let presses = 0; !start.test(await focused()); presses++) {
      assert.ok(presses < 20, `Tab does not reach ${start}`);
      await page.keyboard.press('Tab');
    }
  };
  await tabTo(/^shards/);
  await page.keyboard.press('Enter');
  await page.locator('.trays').waitFor();
  await page.locator('.strip').waitFor();
  await tabTo(/^Partition \d/);
  const first = await focused();
  await page.keyboard.press('ArrowRight');
  assert.notEqual(await focused(), first);
  const [, id] = (await focused()).match(/^Partition (\d+)/);
  await page.keyboard.press('Enter');
  await shows(heading(page), `Partition ${id} is`);
  await tabTo(/^Copy folkmoot partition freeze/);
  await page.keyboard.press('Enter');
  await shows(page.getByRole('button'), 'Copied');
  assert.equal(await page.evaluate(() => navigator.clipboard.readText()), `folkmoot partition freeze shards ${id}`);
});

test('long lists have pages', async () => {
  await visit(page, '#/nodes/many');
  for (const [step, first] of [
    ['Next', 'n125'],
    ['Next', 'n150'],
    ['Previous', 'n125'],
    ['First', 'n100'],
  ]) {
    await link(page, step).press('Enter');
    await shows(region(page, 'Children').locator('tbody tr').first(), first);
    assert.equal(await page.evaluate(() => document.activeElement.textContent), step);
  }
  await visit(page, '#/recipes/queues');
  await link(page, 'All rows').click();
  await link(page, 'Next').click();
  await until('the last 15 of 40 items', async () => (await page.locator('tbody tr').count()) === 15);
  await visit(page, '#/groups/shards');
  await page.getByRole('link', { name: /^Partitions \d+ to 299:/ }).click();
  await page.getByRole('link', { name: /^Partition 299,/ }).waitFor();
});

test('an update keeps the focus, the selection and the scroll position', async () => {
  await visit(page, '#/nodes/many');
  await link(page, 'n120').focus();
  await link(page, 'n110').evaluate((link) => getSelection().selectAllChildren(link));
  await link(page, 'n120').focus();
  const state = () => page.evaluate(() => [document.activeElement.textContent, String(getSelection()), scrollY]);
  await page.evaluate(() => scrollTo(0, 100));
  await cluster.run('create', '/many/n105a');
  await link(page, 'n105a').waitFor();
  assert.deepEqual(await state(), ['n120', 'n110', 100]);
});

test('each page keeps markup as text, fits a narrow window, and has valid commands', async () => {
  const own = encodeURIComponent(MARKUP);
  const { digest } = (await cluster.ask('plugin', 'list'))[0];
  const withMarkup = [
    'recipes',
    'recipes/locks',
    'recipes/queues',
    'recipes/queues?name=mail',
    `recipes/locks?name=${own}`,
    'groups/shards?member=w1',
    'groups/shards/3',
    'nodes/shop',
    `nodes/shop/${own}%23`,
  ];
  const plain = [
    '',
    'cluster/1',
    'cluster/2',
    'sessions',
    `sessions/${holder.session}`,
    `sessions/${expired}`,
    'groups',
    'groups/shards',
    'groups/shards/4',
    'nodes',
    'plugins',
    `plugins/${digest}`,
  ];
  const narrow = await another(cluster.url(1), { viewport: { width: 360, height: 700 }, colorScheme: 'dark' });
  const commands = new Set();
  for (const address of [...withMarkup, ...plain]) {
    await visit(narrow, `#/${address}`);
    if (withMarkup.includes(address)) await shows(narrow.locator('main'), '<img src=x onerror=alert(1)>');
    assert.doesNotMatch(await narrow.locator('main').textContent(), /Not found|refused this/, address);
    assert.equal(await narrow.locator('main :is(img, b, script)').count(), 0, address);
    assert.equal(await narrow.evaluate(() => document.documentElement.scrollWidth > innerWidth), false, address);
    for (const command of await narrow.locator('.command code').allTextContents()) commands.add(command);
  }
  assert.ok(commands.size > 20);
  // A command reads its context after it has checked its arguments.
  for (const command of [...commands].filter((command) => !command.includes('audit show'))) {
    await assert.rejects(
      cluster.shell(`touch FILE; FOLKMOOT_CONTEXT=absent.toml ${command}`),
      ({ stderr }) => stderr.includes('absent.toml'),
      command,
    );
  }
  await cluster.shell([...commands].find((command) => command.includes('revoke') && command.includes('<img')));
  assert.deepEqual(await rowsOf(`/locks/${MARKUP}`), []);
});

test('the files have a strict policy, and are cached until they change', async () => {
  const { headers } = await fetch(cluster.url(3));
  assert.match(headers.get('content-security-policy'), /default-src 'none'.*frame-ancestors 'none'/);
  assert.doesNotMatch(headers.get('content-security-policy'), /unsafe|\*/);
  assert.equal(headers.get('x-content-type-options'), 'nosniff');
  const again = (file) => fetch(cluster.url(3) + file, { headers: { 'if-none-match': headers.get('etag') } });
  assert.deepEqual([(await again('')).status, (await again('dashboard/main.js')).status], [304, 200]);
});

test('it works behind a proxy with a path prefix', async (context) => {
  const prefix = '/tools/folkmoot/';
  const proxy = createServer((incoming, outgoing) => {
    if (!incoming.url.startsWith(prefix)) return outgoing.writeHead(404).end();
    const forward = (response) => response.pipe(outgoing.writeHead(response.statusCode, response.headers));
    request(cluster.url(2) + incoming.url.slice(prefix.length), { headers: incoming.headers }, forward)
      .on('error', () => outgoing.destroy())
      .end();
  });
  context.after(() => proxy.close());
  await once(proxy.listen(0, '127.0.0.1'), 'listening');
  const proxied = await another(`http://127.0.0.1:${proxy.address().port}${prefix}`);
  await tab(proxied, 'Recipes').click();
  await link(proxied, 'nightly').click();
  await proxied.reload();
  await shows(heading(proxied), 'nightly is held');
});

test("a viewer with a team's token sees only that team's subtree", async () => {
  const viewer = await another(cluster.url(3));
  const signIn = async (token) => {
    await viewer.getByLabel('Bearer token').fill(token);
    await viewer.keyboard.press('Enter');
  };
  await signIn('wrong');
  await shows(viewer.getByRole('alert'), 'token');
  await signIn(token);
  await shows(viewer.getByRole('button'), 'pay/ann');
  await viewer.reload();
  await shows(region(viewer, 'Servers'), 'Leader');
  const allowed = {
    '': 'Server 3',
    recipes: 'invoices',
    nodes: 'pay',
    'nodes/pay/config': 'of the team',
    plugins: '/pay/locks',
    groups: 'No groups',
    sessions: 'No open',
  };
  for (const [address, text] of Object.entries(allowed)) {
    await visit(viewer, `#/${address}`);
    await shows(viewer.locator('main'), text);
    assert.doesNotMatch(
      await viewer.locator('main').textContent(),
      new RegExp(`shop|nightly|shards|/queues|pid\\s${waiter.pid}`),
      address,
    );
  }
  for (const address of ['nodes/shop/secret', 'recipes/locks', 'groups/shards']) {
    await visit(viewer, `#/${address}`);
    await shows(viewer.locator('main'), 'Your identity may not see this');
  }
  await viewer.getByRole('button', { name: 'Sign out' }).click();
  await viewer.getByLabel('Bearer token').waitFor();
  assert.equal(await viewer.evaluate(() => sessionStorage.length), 0);
});

test('with one server stopped, no other one may stop', async () => {
  await cluster.kill(3);
  await visit(page, '#/cluster/2');
  await shows(heading(page), 'Do not stop server 2 now');
  await visit(page, '#/cluster/3');
  await shows(heading(page), 'Server 3 cannot be reached');
  assert.doesNotMatch(await page.locator('main').textContent(), /can stop|cluster replace/);
  for (const address of ['recipes', 'sessions', 'groups', 'nodes', 'plugins']) {
    await visit(page, `#/${address}`);
    await shows(page.getByRole('status'), 'Server 3 cannot be reached');
  }
  await tab(page, 'Cluster').click();
  await shows(heading(page), 'Server 3 cannot be reached');
  assert.equal(await page.locator('main h2').first().textContent(), 'Needs attention');
  await shows(region(page, 'Last elections'), /Server \d/);
});

test('the cluster is shown without a leader, and its data marked as old without a server', async () => {
  await cluster.kill(2);
  await shows(heading(page), 'Server 1 cannot reach a leader');
  await page.reload();
  await shows(page.locator('.lead'), 'Servers 2 and 3 cannot be reached');
  for (const [fragment, text] of [
    ['#/nodes/pay', 'locks'],
    ['#/recipes', '/pay/locks'],
    ['#/cluster', 'Server 1'],
  ]) {
    await visit(page, fragment);
    await shows(page.locator('main'), text);
    await shows(page.getByRole('status'), /no leader.*can be stale/);
    await shows(page.locator('.pulse'), 'Stale');
  }
  await cluster.kill(1);
  await shows(page.getByRole('status'), /does not answer.*old data/);
  await shows(heading(page), 'The present status is unknown');
  await shows(region(page, 'Servers'), 'Server 1');
});
