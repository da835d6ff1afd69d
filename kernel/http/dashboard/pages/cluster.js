// The cluster: whether it is well, and which of its servers can stop.

import { read } from '../documents.js';
import { h } from '../dom.js';
import { bytes, capital, count, duration, number } from '../format.js';
import {
  ROWS,
  actions,
  badge,
  empty,
  facts,
  faint,
  figures,
  findings,
  hero,
  link,
  loaded,
  loadedPage,
  message,
  moment,
  name,
  section,
  table,
} from '../parts.js';
import { ring } from '../pictures/ring.js';
import { page } from '../route.js';
import { folkmoot } from '../shell.js';
import { isCurrent } from '../store.js';
import { groupTable } from './groups.js';
import { mountTable } from './recipes.js';
import { endedTable } from './sessions.js';

/** @import { Report, Server, Status } from '../api.js' */
/** @import { Child } from '../dom.js' */
/** @import { Tone } from '../parts.js' */
/** @typedef {Server & {report?: Report, error?: string, leads: boolean, behind?: number}} Seat */

/** @param {import('../route.js').Route} route */
export function cluster({ parts: [id] }) {
  const trail = id ? [link(page([]), 'Cluster'), `Server ${id}`] : ['Cluster'];
  const resource = read.status();
  const isLive = isCurrent(resource);
  return loadedPage(resource, trail, (status) =>
    id ? server(status, isLive, id, trail) : overview(status, isLive, trail),
  );
}

/** Returns the line with which every other page shows that the cluster is not healthy. */
export function verdictBanner() {
  const resource = read.status();
  const headline = isCurrent(resource) && resource.data?.headline;
  if (!headline || headline.verdict === 'healthy') return undefined;
  const attributes = { key: 'verdict', class: VERDICTS[headline.verdict] ?? 'bad' };
  return h('p', attributes, h('strong', {}, `${headline.title}.`), ' ', link(page([]), 'See why.'));
}

/** @param {Child[]} trail */
const outdated = (trail) =>
  hero({ trail, tone: 'quiet', title: 'The present status is unknown', lead: 'This page shows an earlier answer.' });

/**
 * Joins each server with its report.
 * @param {Status} status
 * @returns {Seat[]}
 */
function seats({ servers, endpoints, leader }) {
  const reports = endpoints.filter((endpoint) => 'server' in endpoint);
  const committed = reports.find((report) => report.server === leader)?.commit_index;
  return servers.map((server) => {
    const report = reports.find((report) => report.server === server.server);
    const error = endpoints.filter((one) => 'error' in one).find((one) => one.endpoint === server.endpoint)?.error;
    const behind = report && committed !== undefined ? Math.max(0, committed - report.applied_index) : undefined;
    return { ...server, report, error, behind, leads: server.server === leader };
  });
}

/** @type {Record<string, Tone>} */
const VERDICTS = { healthy: 'good', degraded: 'warn' };

/** @param {Seat} seat */
function role({ report, role, leads }) {
  if (!report) return badge('bad', 'Unreachable');
  const text = capital(role === 'voter' || leads ? report.role : role);
  const isWell = leads || (report.role === 'follower' && ['voter', 'observer'].includes(role));
  return isWell ? h(leads ? 'strong' : 'span', {}, text) : badge('warn', text);
}

/**
 * @param {Status} status
 * @param {boolean} isLive
 * @param {Child[]} trail
 */
function overview(status, isLive, trail) {
  const all = seats(status);
  const best = (all.find((seat) => seat.leads) ?? all.find((seat) => seat.report))?.report;
  const totals =
    best &&
    figures([
      ['Sessions', link(page(['sessions']), number(best.sessions))],
      ['Nodes', link(page(['nodes']), number(best.nodes))],
      ['State', best.state_bytes !== undefined && bytes(best.state_bytes)],
      ['Last zxid', String(best.applied_zxid)],
    ]);
  const servers = table(all, (seat) => seat.server, [
    ['Server', (seat) => link(page(['cluster', seat.server]), `Server ${seat.server}`)],
    ['Role', role],
    [
      'Can it stop now?',
      ({ stop, reachable }) => isLive && reachable && (stop.safe ? badge('good', 'Yes') : badge('bad', 'No')),
    ],
    ['Address', (seat) => name(seat.endpoint)],
    ['Version', (seat) => seat.report?.version],
    ['Zxid', (seat) => seat.report && String(seat.report.applied_zxid), 'number'],
    ['Entries behind', (seat) => seat.behind, 'number'],
    ['Watches', (seat) => seat.report?.watches, 'number'],
  ]);
  const { verdict, title, lead, attention, teams } = status.headline;
  const isNew = (/** @type {string} */ text) =>
    ![...attention, ...teams].some((shown) => text.startsWith(shown)) &&
    !status.checks.some(({ detail }) => detail === text);
  const advice = status.advice.filter((one) => isNew(one.message));
  const passed = status.checks.filter((check) => check.ok);
  return [
    h(
      'div.assembly',
      {},
      h(
        'div',
        {},
        isLive ? hero({ trail, tone: VERDICTS[verdict] ?? 'bad', title, lead }) : outdated(trail),
        attention.length > 0 &&
          section('Needs attention', null, findings(attention.map((text) => ['bad', message(text)]))),
        teams.length > 0 && section('Concerns a team', null, findings(teams.map((text) => ['warn', message(text)]))),
        totals,
      ),
      ring(all, best?.term),
    ),
    section('Servers', 'Stop one at a time.', servers),
    h(
      'div.beside',
      {},
      h(
        'div',
        {},
        advice.length > 0 &&
          section('Advice', null, findings(advice.map((one) => [toneOf(one.topic), message(one.message)]))),
        elections(status),
        isLive &&
          section(
            'Checks that pass',
            `${passed.length} of ${status.checks.length}`,
            findings(passed.map(({ detail }) => ['good', message(detail)])),
          ),
      ),
      // Without a leader, these requests would only wait.
      h('div', {}, status.leader !== null && [groups(), busyMounts()]),
    ),
    status.leader !== null && expiries(),
    status.leader === null && actions([['See the servers from another host.', folkmoot('cluster status')]]),
  ];
}

/**
 * @param {string} topic
 * @returns {Tone}
 */
const toneOf = (topic) => (['redundancy', 'backup', 'former-endpoint'].includes(topic) ? 'quiet' : 'warn');

/** @param {Status} status */
const elections = ({ elections }) =>
  elections.length > 0 &&
  section(
    'Last elections',
    'As this server has seen them since its start.',
    table(elections, ({ term }) => term, [
      ['When', ({ at_ms }) => moment(at_ms)],
      ['Leader', ({ leader }) => link(page(['cluster', leader]), `Server ${leader}`)],
      ['Term', ({ term }) => term, 'number'],
      ['No leader for', ({ leaderless_ms: ms }) => (ms === null ? faint('unknown') : duration(ms || 1)), 'number'],
    ]),
  );

function busyMounts() {
  const busy = (read.mounts({ limit: ROWS }).data?.mounts ?? []).filter((mount) => mount.holders + mount.waiting > 0);
  return (
    busy.length > 0 &&
    section('Recipes in use', link(page(['recipes']), 'All recipes'), mountTable(busy.slice(0, 4), true))
  );
}

const groups = () =>
  section(
    'Groups',
    link(page(['groups']), 'All groups'),
    loaded(read.groups({ limit: 6 }), ({ groups }) =>
      groups.length ? groupTable(groups, true) : empty('No groups to show'),
    ),
  );

const expiries = () =>
  section(
    'Sessions that expired',
    link(page(['sessions']), 'All sessions'),
    loaded(read.ended({ expired: true, limit: 5 }), ({ sessions }) =>
      sessions.length
        ? endedTable(sessions)
        : empty('None to show', 'A session expires when its client stops sending heartbeats.'),
    ),
  );

/**
 * Returns the top of a server's page.
 * @param {Status} status
 * @param {Seat} seat
 * @param {Child[]} trail
 */
function standing({ headline, advice }, { server: id, reachable, stop }, trail) {
  /** @type {(tone: Tone, texts: string[]) => [Tone, Child][]} */
  const lines = (tone, texts) => texts.map((text) => [tone, message(text)]);
  const own = advice.map((one) => one.message).filter((text) => text.startsWith(`server ${id} `));
  const reasons = reachable ? [...lines('bad', stop.reasons), ...lines('quiet', stop.notes)] : lines('warn', own);
  const top = !reachable
    ? hero({ trail, tone: 'bad', title: `Server ${id} cannot be reached`, lead: headline.lead })
    : stop.safe
      ? hero({
          trail,
          tone: VERDICTS[headline.verdict] ?? 'warn',
          title: `You can stop server ${id} now`,
          lead: 'The cluster does not need it, if no other server stops at the same time.',
        })
      : hero({ trail, tone: 'bad', title: `Do not stop server ${id} now` });
  return [top, reasons.length > 0 && findings(reasons)];
}

/**
 * @param {Status} status
 * @param {boolean} isLive
 * @param {string} id
 * @param {Child[]} trail
 */
function server(status, isLive, id, trail) {
  const all = seats(status);
  const seat = all.find((seat) => String(seat.server) === id);
  if (!seat) return hero({ trail, tone: 'quiet', title: `The cluster has no server ${id}` });
  const { report } = seat;
  const contact = all
    .find((one) => one.leads)
    ?.report?.peers.find((peer) => peer.server === seat.server)?.last_contact_ms;
  const problems = report?.problems ?? [];
  return [
    h(
      'div.assembly',
      {},
      h('div', {}, isLive ? standing(status, seat, trail) : outdated(trail)),
      ring(all, report?.term, seat.server),
    ),
    problems.length > 0 &&
      section(
        'Problems',
        null,
        findings(
          problems.map((problem) => [
            problem.present ? (report?.classes?.[problem.code] === 'team' ? 'warn' : 'bad') : 'quiet',
            message(
              problem.present || /^(audit|buffers|internal-error)$/.test(problem.code)
                ? problem.message
                : 'a problem has ended',
            ),
            `${problem.code}, ${count(problem.count, 'time')}, last ${duration(problem.age_ms)} ago`,
          ]),
        ),
      ),
    h(
      'div.beside',
      {},
      section(
        'Server',
        ownDashboard(seat, all),
        facts([
          ['Role', [role(seat), ' ', faint(`· ${seat.role}`)]],
          ['Address', name(seat.endpoint)],
          ['Error', seat.error && message(seat.error)],
          ['Last contact', typeof contact === 'number' && `${duration(Math.max(1, contact))} ago, with the leader`],
          [
            'Version',
            report && [report.version, report.feature_level && faint(` · feature level ${report.feature_level}`)],
          ],
          ['Commit', report?.commit],
          ['Watches', report?.watches],
          [
            'Last backup',
            report && (report.last_backup_ms === null ? 'None' : `${duration(report.last_backup_ms)} ago`),
          ],
        ]),
      ),
      report &&
        section(
          'Data',
          null,
          facts([
            ['Zxid', String(report.applied_zxid)],
            ['Entries behind', seat.behind],
            ['State hash', name(report.state_hash)],
            [
              'Size',
              report.state_bytes !== undefined && [
                bytes(report.state_bytes),
                faint(` of ${bytes(report.state_bytes_max ?? 0)}`),
              ],
            ],
            ['Disk', report.disk_full && badge('bad', 'Full')],
            ['Cluster', name(report.cluster)],
          ]),
        ),
    ),
    actions([
      ['Check again, just before you stop a running server.', folkmoot('cluster upgrade-check')],
      seat.leads && all.length > 1 && ['Transfer its leadership.', folkmoot('cluster transfer')],
      !seat.leads &&
        seat.reachable &&
        seat.role === 'voter' && ['Make it the leader.', folkmoot('cluster transfer', [], `--to ${seat.server}`)],
      !seat.reachable && ['See it from another host.', folkmoot('cluster status')],
    ]),
  ];
}

/**
 * Links to a server's own dashboard, if this one is at its server's client address. Otherwise, a
 * proxy or the configuration decides, and the address is unknown.
 * @param {Seat} seat
 * @param {Seat[]} all
 */
function ownDashboard({ endpoint, reachable }, all) {
  const isDirect = all.some((seat) => seat.endpoint === location.host) && endpoint !== location.host;
  return isDirect && reachable && link(`${location.protocol}//${endpoint}/`, 'Its own dashboard');
}
