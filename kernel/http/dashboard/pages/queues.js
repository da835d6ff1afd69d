// The standard plugin `queue`: the items of a queue that are ready, delivered or dead.

import { read } from '../documents.js';
import { h } from '../dom.js';
import { count, duration, number, shortened, utc } from '../format.js';
import { ROWS, actions, age, empty, faint, hero, link, name, section, sessionLink, table } from '../parts.js';
import { names, page } from '../route.js';
import { folkmoot } from '../shell.js';
import { now } from '../store.js';

/** @import { MountRow, MountTables } from '../api.js' */
/** @import { Child } from '../dom.js' */
/** @import { Column } from '../parts.js' */

/** The end of the name of a queue of dead letters. */
const DEAD = '.dead';
/** The number of delivered and delayed items that a page reads. Those of all queues are in one list. */
const HIDDEN_MAX = 200;

/** @param {MountRow} row */
const size = (row) => Number(row.fields.children ?? 0);

/**
 * @param {MountTables | undefined} mount
 * @param {string} directory
 */
const tableOf = (mount, directory) => mount?.tables.find((table) => table.directory === directory);

/**
 * Shows the time from which a worker can take a delivered or delayed item.
 * @param {MountRow | undefined} row
 */
function due(row) {
  const ms = Number(row?.fields.due_ms ?? 0);
  return ms > 0 && h('time', { title: utc(ms) }, ms > now() ? `in ${duration(ms - now())}` : 'now');
}

/** @param {MountRow} row A value that is cut has no `item`. */
const storedItem = (row) => /** @type {{value?: unknown, attempts?: number}} */ (row.fields.item ?? {});

/**
 * The columns of a mount's delivered and delayed items, without the fields that only the plugin needs.
 * @type {Column<MountRow>[]}
 */
export const HIDDEN_COLUMNS = [
  [
    'Item',
    (row) =>
      link(page(['nodes', ...names(row.path)]), name(shortened(JSON.stringify(storedItem(row).value) ?? '…', 80))),
  ],
  ['Deliveries', (row) => storedItem(row).attempts ?? faint('0'), 'number'],
  ['Due', due, 'number'],
];

/**
 * Lists the queues of a mount that have ready items.
 * @param {MountTables} mount
 */
export function queues(mount) {
  const items = tableOf(mount, 'items');
  const address = (/** @type {Record<string, string>} */ query) => page(['recipes', ...names(mount.mount)], query);
  return (
    items &&
    section(
      'Queues',
      items.next === null ? count(items.total, 'queue') : link(address({ directory: 'items' }), 'All queues'),
      table(items.rows, (row) => row.path, [
        ['Queue', (row) => link(address({ name: String(row.name) }), name(String(row.name)))],
        ['Ready items', size, 'number'],
      ]),
    )
  );
}

/**
 * Shows the JSON of an item as it is stored: parsing it would round its large numbers.
 * @param {string | undefined} stored
 */
function parts(stored = '') {
  const [, value = stored, attempts = '0'] = /^\{"value":(.*?)(?:,"attempts":(\d+))?\}$/s.exec(stored) ?? [];
  return { value: name(shortened(value, 80)), attempts: Number(attempts) };
}

/**
 * Reads the first items of a queue.
 * @param {string} mount
 * @param {string} own
 */
function ready(mount, own) {
  const resource = read.mount(`${mount}/${own}`, { directory: 'items' });
  const row = tableOf(resource.data, 'items')?.rows[0];
  const first = row && read.children(names(row.path), { data: true, limit: ROWS });
  return { total: row ? size(row) : 0, path: row?.path, nodes: first?.data?.nodes ?? [], isKnown: !!resource.data };
}

/**
 * @param {string} title
 * @param {ReturnType<typeof ready>} items
 */
const itemTable = (title, { total, path = '', nodes }) =>
  nodes.length > 0 &&
  section(
    title,
    total > nodes.length ? link(page(['nodes', ...names(path)]), `All ${number(total)}`) : count(total, 'item'),
    table(nodes, (node) => node.name, [
      ['Place', (_, index) => index + 1, 'narrow'],
      ['Item', (node) => link(page(['nodes', ...names(path), node.name]), parts(node.data).value)],
      ['Deliveries', (node) => parts(node.data).attempts || faint('0'), 'number'],
      ['Here for', (node) => age(node.stat.ctime_ms, ''), 'number'],
    ]),
  );

/**
 * @param {string} mount
 * @param {string} own The name of the queue.
 * @param {Child[]} trail
 * @param {Child} waiting The table of its waiting workers.
 */
export function queue(mount, own, trail, waiting) {
  const [items, dead] = [ready(mount, own), own.endsWith(DEAD) ? undefined : ready(mount, own + DEAD)];
  const top = read.children(names(mount), { data: true, limit: ROWS }).data;
  const hasHidden = top?.nodes.some((node) => node.name === 'hidden');
  const all = hasHidden
    ? read.children([...names(mount), 'hidden'], { data: true, limit: HIDDEN_MAX }).data
    : undefined;
  const isWhole = items.isKnown && (hasHidden ? all?.next === null : top !== undefined);
  // Nodes have a name with slashes in another form.
  const stored = own.includes('/') ? `#${own.replaceAll('%', '%25').replaceAll('~', '%7E').replaceAll('/', '~')}` : own;
  const hidden = (all?.nodes ?? []).filter((node) => node.data?.startsWith(`{"queue":${JSON.stringify(stored)},`));
  const worker = (/** @type {{name: string}} */ node) => node.name.split('#')[1]?.replace(/^0+/, '');
  const item = (/** @type {{data?: string}} */ node) => parts(/,"item":(.*)\} *$/s.exec(node.data ?? '')?.[1]);
  const rows = hidden.length > 0 ? read.mount(mount, { directory: 'hidden', limit: HIDDEN_MAX }).data : undefined;
  const rowOf = (/** @type {{name: string}} */ node) =>
    tableOf(rows, 'hidden')?.rows.find((row) => row.path === `${mount}/hidden/${node.name}`);
  const delivered = hidden.filter(worker).length;
  const atLeast = isWhole ? '' : 'At least ';
  const [next] = items.nodes;
  return [
    hero({
      trail,
      tone: dead?.total ? 'warn' : undefined,
      title: items.isKnown ? [name(own), ` has ${count(items.total, 'ready item')}`] : name(own),
      lead: [
        next && ['The next one has waited for ', age(next.stat.ctime_ms, ''), '. '],
        `${atLeast}${number(delivered)} delivered, ${number(hidden.length - delivered)} delayed`,
        dead && `, ${number(dead.total)} dead`,
        '.',
      ],
    }),
    isWhole && items.total + hidden.length === 0 && section('Items', null, empty('No items to show')),
    dead && itemTable('Dead letters', dead),
    itemTable('Ready', items),
    hidden.length > 0 &&
      section(
        'Delivered or delayed',
        hidden.length > ROWS && `The ${ROWS} that are due first`,
        table(hidden.slice(0, ROWS), (node) => node.name, [
          ['Item', (node) => link(page(['nodes', ...names(mount), 'hidden', node.name]), item(node).value)],
          ['Worker', (node) => sessionLink(worker(node)) ?? faint('Delayed')],
          ['Deliveries', (node) => item(node).attempts || faint('0'), 'number'],
          ['Since', (node) => age(node.stat.ctime_ms), 'number'],
          ['Due', (node) => due(rowOf(node)), 'number'],
        ]),
      ),
    waiting,
    actions([['Print the tables of this mount.', folkmoot('mount show', [mount])]]),
  ];
}
