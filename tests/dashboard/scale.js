// Loads a cluster with a million nodes, 10,000 sessions and 100,000 partitions, and prints how long
// each page of the dashboard takes.

import { setTimeout } from 'node:timers/promises';

import { launch, open, visit } from './browser.js';
import { Cluster, until } from './cluster.js';

const [NODES, SESSIONS, PARTITIONS, MEMBERS, LOCKS] = [1_000_000, 10_000, 100_000, 1000, 2000];
const TIMEOUT_MS = 300_000;
const PATIENCE_MS = 1_200_000;

const cluster = new Cluster();
const sessions = [];
let isStopping = false;
const began = Date.now();
const log = (text) => console.log(`[${String(Math.round((Date.now() - began) / 1000)).padStart(4)} s] ${text}`);

/** Runs `work` for each number below `count`, many at a time. */
function each(count, work) {
  let next = 0;
  return Promise.all(
    Array.from({ length: 64 }, async () => {
      while (next < count) await work(next++);
    }),
  );
}

async function openSession(number) {
  const { session } = await cluster.send('POST', 'sessions', {
    timeout_ms: TIMEOUT_MS,
    host: `host-${number}`,
    program: 'worker',
  });
  const headers = { 'folkmoot-session': session };
  sessions.push(headers);
  const first = { ...headers, 'folkmoot-request': '1' };
  if (number < MEMBERS) {
    await cluster.send('PUT', `groups/shards/members/m${number}`, { zone: 'abc'[number % 3] }, first);
  } else if (number < MEMBERS + 2 * LOCKS) {
    await cluster.send(
      'POST',
      'call/locks',
      { operation: 'acquire', argument: { name: `job-${number % LOCKS}` } },
      first,
    );
  }
}

async function keepSessions() {
  for (;;) {
    await setTimeout(TIMEOUT_MS / 3);
    await each(sessions.length, (number) => cluster.send('POST', 'session/heartbeat', {}, sessions[number]));
  }
}

await cluster.start(['anonymous = "client"\nrequests_per_second_max = 1000000']);
log(`creating ${NODES} nodes`);
await cluster.run('bench', 'load', '--nodes', String(NODES), '--clients', '4', '--pipeline', '64');
log(`opening ${SESSIONS} sessions: ${MEMBERS} are members, ${LOCKS} hold a lock, and as many wait`);
await cluster.run('mount', 'add', '/locks', 'lock');
keepSessions().catch((error) => {
  // A heartbeat can cross the end of the server.
  if (!isStopping) throw error;
});
await each(SESSIONS, openSession);
log(`assigning ${PARTITIONS} partitions`);
await cluster.run(
  'partition',
  'create',
  'shards',
  '--ranges',
  String(PARTITIONS),
  '--readiness',
  'false',
  '--recovery-per-minute',
  '1000000',
);
await until(
  'owners',
  async () => (await setTimeout(1000), (await cluster.send('GET', 'groups/shards?limit=1')).map.unowned === 0),
  PATIENCE_MS,
);

/** Returns the path of the node with the most children, at or below `path`. */
async function widest(path) {
  const { nodes } = await cluster.send('GET', `children${path}?stat=true&limit=20`);
  const [child] = nodes
    .filter((node) => !['folkmoot', 'locks'].includes(node.name))
    .sort((one, other) => other.stat.num_children - one.stat.num_children);
  return child?.stat.num_children ? widest(child.path) : path;
}

const session = (await cluster.send('GET', 'sessions?limit=2')).sessions[1].id;
const addresses = [
  'cluster',
  'cluster/1',
  'recipes',
  'recipes/locks',
  'recipes/locks?name=job-1999',
  'sessions',
  `sessions?q=host-${SESSIONS - 1}`,
  `sessions/${session}`,
  'groups',
  'groups/shards',
  `groups/shards?after=${PARTITIONS - 100}`,
  'groups/shards?member=m999',
  `groups/shards/${PARTITIONS - 1}`,
  'nodes',
  `nodes${await widest('')}`,
  'plugins',
];
const browser = await launch();
const rows = {};
for (const address of addresses) {
  // A new profile has none of the documents yet.
  const page = await open(browser, cluster.url(1), {}, '#/none');
  await visit(page, '#/none');
  const since = await page.evaluate(() => performance.now());
  await visit(page, `#/${address}`);
  rows[address] = await page.evaluate((since) => {
    const requests = performance.getEntriesByType('resource').filter((request) => request.startTime >= since);
    if (requests.some((request) => request.responseStatus !== 200))
      throw new Error(`a request of ${location.hash} has failed`);
    return {
      'ms until complete': Math.round(performance.now() - since),
      'ms of the slowest request': Math.round(Math.max(...requests.map((request) => request.duration))),
      KiB: Math.ceil(requests.reduce((sum, request) => sum + request.decodedBodySize, 0) / 1024),
      elements: document.querySelectorAll('*').length,
    };
  }, since);
  if (page.faults.length > 0) throw new Error(page.faults.join('\n'));
  await page.close();
}
const [report] = (await cluster.send('GET', 'status')).endpoints;
log(`the server has ${report.nodes} nodes and ${report.sessions} sessions`);
console.table(rows);
await browser.close();
isStopping = true;
await cluster.stop();
process.exit();
