// Recipes: who holds a lock, and who waits. Each directory below a mount is a table, so that the
// recipes of teams need no code here.

import { read } from '../documents.js';
import { h } from '../dom.js';
import { count, duration, number, shortened, utc } from '../format.js';
import {
  ROWS,
  actions,
  age,
  badge,
  empty,
  faint,
  finder,
  hero,
  link,
  loaded,
  loadedPage,
  name,
  pager,
  section,
  sessionLink,
  table,
} from '../parts.js';
import { here, names, page } from '../route.js';
import { folkmoot } from '../shell.js';
import { HIDDEN_COLUMNS, queue, queues } from './queues.js';
import { processOf } from './sessions.js';

/** @import { Mount, MountRow, MountTable, MountTables } from '../api.js' */
/** @import { Child } from '../dom.js' */
/** @import { Column } from '../parts.js' */

/** The number of mounts whose holders the list shows. Each needs a request. */
const BUSY_MOUNTS = 5;
const FIELDS_MAX = 8;
/** The number of holders of one name that get a command each. */
const REVOKED_MAX = 5;
/** The directories in which the standard plugins keep grants. */
export const GRANTS = ['holders', 'readers', 'leaders'];
/** @type {Record<string, string>} */
const ENDS = { released: 'Released', closed: 'Session closed', removed: 'Removed by another' };

/** @param {MountTable} table */
const isHeld = ({ directory }) => GRANTS.includes(directory);

/** @param {MountTable} table */
const isQueue = ({ directory }) => directory === 'queue';

/**
 * @param {MountTables} mount
 * @param {(table: MountTable) => boolean} is
 */
const rowsOf = (mount, is) => mount.tables.filter(is).flatMap((table) => table.rows);

/** @param {unknown} value */
const text = (value) => (typeof value === 'string' ? value : JSON.stringify(value));

/**
 * Shows a field. The children of a row, such as the items of a queue, are on the page of its node.
 * @param {MountRow} row
 * @param {string} key
 */
function cell(row, key) {
  const value = name(shortened(text(row.fields[key]), 80));
  return key === 'children' ? link(page(['nodes', ...names(row.path)]), value) : faint(value);
}

/** @param {import('../route.js').Route} route */
export function recipes({ parts, query }) {
  if (parts.length === 0) return list(query);
  const path = `/${parts.join('/')}${query.get('name') ? `/${query.get('name')}` : ''}`;
  const resource = read.mount(path, { limit: ROWS, directory: query.get('directory'), after: query.get('after') });
  const top = link(page(['recipes']), 'Recipes');
  return loadedPage(resource, [top, name(path)], (mount) => {
    if (mount.name === null) return whole(mount, top, query);
    const trail = [top, link(page(['recipes', ...names(mount.mount)]), name(mount.mount)), name(mount.name)];
    if (!holdsQueues(mount)) return named(mount, mount.name, trail, query);
    const waiting = { ...mount, tables: mount.tables.filter(isQueue) };
    return queue(mount.mount, mount.name, trail, tables(waiting, query));
  });
}

/** @param {MountTables} mount */
const holdsQueues = ({ plugin }) => /^queue\b(?!-)/.test(plugin);

/**
 * @param {string} mount
 * @param {MountRow} row
 */
const nameLink = (mount, row) =>
  typeof row.name === 'string'
    ? link(page(['recipes', ...names(mount)], { name: row.name }), name(row.name))
    : link(page(['nodes', ...names(row.path)]), name(row.path.slice(mount.length + 1)));

/** @type {Column<MountRow>[]} */
const WHO = [
  ['Identity', (row) => row.identity && name(row.identity)],
  ['Process', (row) => processOf(row.process)],
  ['Session', (row) => row.session && link(page(['sessions', row.session]), String(row.session))],
  ['State', (row) => row.revoked && badge('warn', 'Being revoked')],
];

/**
 * @param {Mount[]} mounts
 * @param {boolean} isBrief
 */
export const mountTable = (mounts, isBrief) =>
  table(mounts, (mount) => mount.path, [
    ['Mount', (mount) => link(page(['recipes', ...names(mount.path)]), name(mount.path))],
    ['Plugin', (mount) => !isBrief && mount.plugin && link(page(['plugins', mount.digest]), name(mount.plugin))],
    ['Configuration', (mount) => !isBrief && mount.config && faint(name(shortened(mount.config, 80)))],
    ['Holders', (mount) => mount.holders || faint('0'), 'number'],
    ['Waiting', (mount) => mount.waiting || faint('0'), 'number'],
  ]);

/** @param {URLSearchParams} query */
const list = (query) => [
  h(
    'div.heading',
    {},
    hero({
      trail: ['Recipes'],
      title: 'Holders and waiters',
      lead: 'Locks, elections, semaphores, queues, and the recipes of your teams.',
    }),
    finder('Path, such as /locks/nightly', (path) => page(['recipes', ...names(path)])),
  ),
  loaded(read.mounts({ limit: ROWS, after: query.get('after') }), ({ mounts, total, next }) =>
    total === 0
      ? section(
          'Mounts',
          null,
          empty(
            'No mounts to show',
            'Install the standard recipes, and mount them at their usual paths:',
            folkmoot('plugin install --standard'),
          ),
        )
      : [held(mounts), section('Mounts', count(total, 'mount'), mountTable(mounts, false), pager(next))],
  ),
];

/** @param {Mount[]} mounts */
function held(mounts) {
  const total = mounts.reduce((sum, mount) => sum + mount.holders, 0);
  if (total === 0) return section('Held now', null, empty('Nothing is held in these mounts'));
  const busy = mounts.filter((mount) => mount.holders > 0).toSorted((one, other) => other.waiting - one.waiting);
  const resources = busy.slice(0, BUSY_MOUNTS).map((mount) => read.mount(mount.path, { limit: ROWS }));
  const rows = resources.flatMap(({ data }) => {
    if (!data) return [];
    const [waiters, isCut] = [
      rowsOf(data, isQueue),
      data.tables.some((table) => isQueue(table) && table.next !== null),
    ];
    const waiting = (/** @type {MountRow} */ row) => waiters.filter((waiter) => waiter.name === row.name).length;
    return rowsOf(data, isHeld).map((row) => ({ ...row, mount: data.mount, waiting: waiting(row), isCut }));
  });
  const shown = rows.toSorted((one, other) => other.waiting - one.waiting).slice(0, 15);
  const aside =
    shown.length < total
      ? `${shown.length} of ${number(total)}. Open a mount for all of its holders.`
      : count(total, 'grant');
  return section(
    'Held now',
    aside,
    loaded(resources[0] ?? { at: 0 }, () =>
      table(shown, (row) => row.path, [
        ['Name', (row) => nameLink(row.mount, row)],
        ['Mount', (row) => faint(name(row.mount))],
        ...WHO,
        ['Held for', (row) => age(row.ctime_ms, ''), 'number'],
        [
          'Waiting',
          (row) => (row.isCut ? `≥ ${row.waiting}` : row.waiting ? h('strong', {}, row.waiting) : faint('0')),
          'number',
        ],
      ]),
    ),
  );
}

/**
 * @param {MountTables} mount
 * @param {URLSearchParams} query
 */
function tables(mount, query) {
  const isAlone = query.has('directory');
  const isFirst = !query.has('after');
  const one = (/** @type {MountTable} */ one) => {
    const keys = new Set(
      one.rows.flatMap((row) => Object.keys(row.fields).filter((key) => key !== 'name' && row.fields[key] !== null)),
    );
    // A field of a value must not pass for a fact of the kernel.
    const field = (/** @type {string} */ key) =>
      /** @type {Column<MountRow>} */ ([
        `.${shortened(key, 30)}`,
        (row) => Object.hasOwn(row.fields, key) && cell(row, key),
      ]);
    const more = one.next !== null && !isAlone && link(here({ directory: one.directory, after: null }), 'All rows');
    const size = mount.name === null && one.directory && count(one.total, 'row');
    return section(
      shortened(one.title, 80),
      [size && h('span', {}, size), more],
      table(one.rows, (row) => row.path, [
        ['Place', (_, index) => mount.name !== null && isQueue(one) && isFirst && index + 1, 'narrow'],
        ['Name', (row) => mount.name === null && nameLink(mount.mount, row)],
        ...WHO,
        ...(holdsQueues(mount) && one.directory === 'hidden'
          ? HIDDEN_COLUMNS
          : [...keys].slice(0, FIELDS_MAX).map(field)),
        ['Token', (row) => row.session && !isQueue(one) && String(row.token), 'number'],
        ['Since', (row) => mount.name !== null && faint(h('time', {}, utc(row.ctime_ms))), 'number'],
        [isQueue(one) ? 'Has waited' : isHeld(one) ? 'Held for' : 'Age', (row) => age(row.ctime_ms, ''), 'number'],
      ]),
    );
  };
  return [
    mount.tables.map(one),
    pager(isAlone ? mount.tables[0]?.next : mount.next),
    isAlone && h('p.note', {}, link(here({ directory: null, after: null }), 'Back to all tables')),
  ];
}

/**
 * @param {MountTables} mount
 * @param {Child} top
 * @param {URLSearchParams} query
 */
const whole = (mount, top, query) => [
  h(
    'div.heading',
    {},
    hero({
      trail: [top, name(mount.mount)],
      title: name(mount.mount),
      lead: mount.plugin && ['The plugin ', name(mount.plugin), ' is mounted here.'],
    }),
    finder('Name in this mount', (text) => page(['recipes', ...names(mount.mount)], { name: text })),
  ),
  mount.tables.length === 0 &&
    section(
      'Content',
      null,
      empty('Nothing is held or stored', 'Holders and waiters appear here when clients call this recipe.'),
    ),
  holdsQueues(mount) && !query.has('directory')
    ? [
        queues(mount),
        tables({ ...mount, tables: mount.tables.filter(({ directory }) => directory !== 'items') }, query),
      ]
    : tables(mount, query),
  actions([
    ['Print these tables.', folkmoot('mount show', [mount.mount])],
    ['Record its calls for ten seconds.', folkmoot('plugin record', [mount.mount])],
  ]),
];

/**
 * @param {MountTables} mount
 * @param {string} own The name of one lock, election or semaphore.
 * @param {Child[]} trail
 * @param {URLSearchParams} query
 */
function named(mount, own, trail, query) {
  const path = `${mount.mount}/${own}`;
  const [holders, waiters] = [rowsOf(mount, isHeld), rowsOf(mount, isQueue)];
  const atLeast = (/** @type {typeof isHeld} */ is) =>
    mount.tables.some((table) => is(table) && table.next !== null) ? 'more than ' : '';
  const waits =
    waiters.length === 0
      ? 'Nobody waits.'
      : `Behind it, ${atLeast(isQueue)}${count(waiters.length, 'request waits', 'requests wait')}.`;
  const holder = holders.length === 1 ? holders[0] : undefined;
  /** @type {{title: Child, lead?: Child}} */
  let answer = { title: name(own) };
  if (query.has('directory')) {
    answer.lead = 'This page shows one of its tables.';
  } else if (holder) {
    const since = [
      'Held for ',
      h('strong', {}, age(holder.ctime_ms, '')),
      ' by ',
      sessionLink(holder.session) ?? 'no session',
      `, with token ${holder.token}. `,
    ];
    answer = {
      title: [name(own), ' is held by ', holder.identity ? name(holder.identity) : `session ${holder.session}`],
      lead: [since, waits],
    };
  } else if (holders.length > 0) {
    answer = { title: [name(own), ` has ${atLeast(isHeld)}${holders.length} holders`], lead: waits };
  } else if (mount.tables.length === 0) {
    answer = {
      title: ['Nobody holds ', name(own)],
      lead: 'Nobody waits for it, and nothing is stored under this name.',
    };
  }
  /** @type {(row: MountRow) => [string, string]} */
  const revoke = ({ session, token }) => [
    `Revoke the grant of session ${session}, with token ${token}. The holder gets time to stop.`,
    folkmoot('revoke', [path], `--token ${token}`),
  ];
  return [
    hero({ trail, ...answer }),
    tables(mount, query),
    formerHolders(mount),
    actions([
      ...holders.slice(0, REVOKED_MAX).map(revoke),
      ['Print its holders and waiters.', folkmoot('mount show', [path])],
    ]),
  ];
}

/** @param {MountTables} mount */
const formerHolders = ({ former_holders: all }) =>
  all.length > 0 &&
  section(
    'Last holders',
    'As this server has seen them since its start.',
    table(all, (row) => `${row.token} ${row.path}`, [
      ['Ended', (row) => age(row.until_ms)],
      ['How', (row) => ENDS[row.end] ?? badge('warn', 'Session expired')],
      ['Identity', (row) => row.identity && name(row.identity)],
      ['Process', (row) => processOf(row.process)],
      ['Session', (row) => link(page(['sessions', row.session]), String(row.session))],
      ['Token', (row) => String(row.token), 'number'],
      ['Held for', (row) => duration(Math.max(1, row.until_ms - row.since_ms)), 'number'],
    ]),
  );
