// Sessions: who is connected, and why a session has ended.

import { read } from '../documents.js';
import { h } from '../dom.js';
import { count, duration } from '../format.js';
import {
  ROWS,
  actions,
  age,
  badge,
  choices,
  empty,
  facts,
  faint,
  finder,
  hero,
  link,
  loaded,
  loadedPage,
  message,
  moment,
  name,
  paged,
  pager,
  section,
  table,
} from '../parts.js';
import { here, names, page } from '../route.js';
import { folkmoot } from '../shell.js';

/** @import { EndedSession, OpenDetail, OpenSession, Process, Session, SessionNode } from '../api.js' */
/** @import { Child } from '../dom.js' */
/** @import { Column, Tone } from '../parts.js' */

/** @type {Record<string, [tone: Tone, word: string, predicate: string]>} */
const CAUSES = {
  closed: ['quiet', 'Closed', 'was closed by its client'],
  replaced: ['quiet', 'Replaced', 'was replaced by a successor'],
  silent: ['warn', 'No heartbeat', 'expired without heartbeats'],
  operator: ['warn', 'By an operator', 'was ended by an operator'],
  revoked: ['warn', 'Grant revoked', 'kept a revoked grant, and expired'],
  'cut-off': ['warn', 'Cut off', 'lost its rights, and expired'],
};

/** @param {EndedSession} session */
const causeOf = ({ cause }) => CAUSES[cause] ?? /** @type {const} */ (['warn', 'Expired', 'expired']);

/** @param {import('../route.js').Route} route */
export function sessions({ parts: [id], query }) {
  if (!id) return list(query);
  const trail = [link(page(['sessions']), 'Sessions'), `Session ${id}`];
  return loadedPage(read.session(id), trail, (session) =>
    session.open ? open(session, trail) : ended(session, trail),
  );
}

/** @param {Process | null} process */
export function processOf(process) {
  const place = process?.host ?? process?.address;
  if (!process || !(place || process.program)) return null;
  return [
    process.program && name(process.program),
    place && [faint(' on '), name(place)],
    process.pid && faint(` pid\u00a0${process.pid}`),
  ];
}

/** @type {Column<Session>} */
const ID = ['Session', ({ id }) => link(page(['sessions', id]), String(id))];

/** @type {Column<Session>[]} */
const WHO = [
  ['Identity', ({ identity }) => identity && name(identity)],
  ['Process', processOf],
];

/** @param {EndedSession[]} sessions */
export const endedTable = (sessions) =>
  table(sessions, (session) => session.id, [
    ID,
    ['Why it ended', (session) => badge(causeOf(session)[0], causeOf(session)[1])],
    ...WHO,
    ['Nodes lost', (session) => session.ephemerals, 'number'],
    ['Ended', (session) => age(session.ended), 'number'],
  ]);

/** @param {OpenSession} session */
function stateOf({ cut, expiring, revoked }) {
  const state = cut ? 'Cut off' : expiring ? 'Expiring' : revoked.length > 0 && 'Grant revoked';
  return state && badge('warn', state);
}

/** @param {URLSearchParams} query */
function list(query) {
  const q = query.get('q');
  // A search must find a session however it has ended.
  const isAll = query.has('closed') ? query.get('closed') === 'true' : Boolean(q);
  const nothing = (/** @type {unknown} */ next, /** @type {string} */ title, /** @type {string} */ text) =>
    next !== null
      ? empty('None so far', 'The search continues on the next page.')
      : q
        ? empty(['None matches ', name(q)])
        : empty(title, text);
  const search = finder('Id, identity, host or program', (text) => page(['sessions'], { q: text }), q);
  const which = choices('Ended sessions', [
    ['Expired', here({ closed: false, ended: null }), !isAll],
    ['All', here({ closed: true, ended: null }), isAll],
  ]);
  return [
    h(
      'div.heading',
      {},
      hero({
        trail: ['Sessions'],
        title: 'Open and ended sessions',
        lead: 'A client keeps its locks and memberships for as long as its session is open.',
      }),
      search,
    ),
    section(
      'Ended',
      which,
      loaded(read.ended({ q, expired: !isAll, limit: 8, after: query.get('ended') }), ({ sessions, next }) => [
        sessions.length
          ? endedTable(sessions)
          : nothing(next, 'None to show', 'This server remembers the last sessions that have ended since its start.'),
        pager(next, 'ended'),
      ]),
    ),
    section(
      'Open',
      h(
        'span',
        {},
        'Other identities appear only with ',
        h('code', {}, 'read'),
        ' on ',
        h('code', {}, 'cluster:access'),
        '.',
      ),
      loaded(read.sessions({ q, limit: ROWS, after: query.get('after') }), ({ sessions, next }) => [
        sessions.length
          ? table(sessions, (session) => session.id, [
              ID,
              ...WHO,
              ['State', stateOf],
              ['Server', (session) => session.server, 'number'],
              ['Nodes', (session) => session.ephemerals, 'number'],
              ['Waits', (session) => session.waits, 'number'],
              ['Opened', (session) => age(session.opened), 'number'],
            ])
          : nothing(next, 'No open sessions to show', 'A session appears here when a client connects.'),
        pager(next),
      ]),
    ),
  ];
}

/**
 * @param {Session} session
 * @param {[string, Child][]} more
 */
const about = (session, more) =>
  h(
    'div.beside',
    {},
    section(
      'Client',
      null,
      facts([
        [
          'Identity',
          session.identity ? link(page(['sessions'], { q: session.identity }), name(session.identity)) : 'Unknown',
        ],
        ['Process', processOf(session)],
        ['Address', session.address && name(session.address)],
        ['Server', session.server > 0 && link(page(['cluster', session.server]), `Server ${session.server}`)],
      ]),
    ),
    section(
      'Lifetime',
      null,
      facts([['Opened', moment(session.opened)], ...more, ['Timeout', duration(session.timeout_ms)]]),
    ),
  );

/**
 * @param {EndedSession} session
 * @param {Child[]} trail
 */
function ended(session, trail) {
  const [tone, , predicate] = causeOf(session);
  const { paths, ephemerals, waits } = session;
  const total = `${count(ephemerals, 'ephemeral node')}, ${count(waits, 'waiting request')}`;
  return [
    hero({ trail, tone, title: `Session ${session.id} ${predicate}`, lead: session.explanation }),
    about(session, [
      ['Ended', moment(session.ended)],
      ['At zxid', String(session.zxid)],
    ]),
    paths.length > 0 && section('Lost with it', total, table(paths, String, [['Node', name]])),
    actions([
      [
        'List what it did, if the servers write an audit log. Fill in its directory.',
        folkmoot('audit show', ['DIR'], `--session ${session.id}`),
      ],
    ]),
  ];
}

/**
 * @param {OpenDetail} session
 * @param {Child[]} trail
 */
function open(session, trail) {
  const { id, grants, waiting, memberships, paths } = session;
  const title = `Session ${id} ${session.cut ? 'is cut off' : session.expiring ? 'is expiring' : 'is open'}`;
  const lead = session.cut
    ? message(session.cut)
    : session.expiring
      ? 'An operator has demanded its end, which follows when its lease has ended.'
      : `It has ${count(session.ephemerals, 'ephemeral node')} and ${count(session.waits, 'waiting request')}.`;
  /** @type {(title: string, nodes: SessionNode[], isHeld: boolean) => Child} */
  const recipes = (title, nodes, isHeld) =>
    nodes.length > 0 &&
    section(
      title,
      null,
      paged(nodes, isHeld ? 'grants' : 'waits', (rows) =>
        table(rows, (node) => node.path, [
          [
            'Name',
            (node) => link(page(['recipes', ...names(node.mount)], { name: node.name }), name(node.name ?? node.path)),
          ],
          ['Mount', (node) => name(node.mount)],
          ['State', (node) => session.revoked.includes(node.path) && badge('warn', 'Being revoked')],
          ['Token', (node) => isHeld && String(node.token), 'number'],
          ['For', (node) => age(node.ctime_ms, ''), 'number'],
        ]),
      ),
    );
  const shown = new Set([...grants, ...waiting].map((node) => node.path));
  const others = paths.filter((path) => !shown.has(path));
  return [
    hero({ trail, tone: session.cut || session.expiring ? 'warn' : 'good', title, lead }),
    recipes('Holds', grants, true),
    recipes('Waits for', waiting, false),
    memberships.length > 0 &&
      section(
        'Memberships',
        null,
        table(memberships, (one) => `${one.group}/${one.member}`, [
          ['Member', (one) => link(page(['groups', one.group], { member: one.member }), name(one.member))],
          ['Group', (one) => link(page(['groups', one.group]), name(one.group))],
        ]),
      ),
    about(session, []),
    others.length > 0 &&
      section(
        'Other ephemeral nodes',
        null,
        paged(others, 'nodes', (rows) =>
          table(rows, String, [['Node', (path) => link(page(['nodes', ...names(path)]), name(path))]]),
        ),
      ),
    actions([
      ['End it once its lease has ended. Its locks then pass on safely.', folkmoot('session expire', [id])],
      ['Print it.', folkmoot('session show', [id])],
    ]),
  ];
}
