// The tree: one node with its value, and a page of its children.

import { read } from '../documents.js';
import { h } from '../dom.js';
import { bytes, count, duration, number, shortened, utc } from '../format.js';
import {
  ROWS,
  actions,
  age,
  empty,
  facts,
  faint,
  finder,
  hero,
  link,
  loaded,
  moment,
  name,
  pager,
  section,
  sessionLink,
  table,
} from '../parts.js';
import { here, names, page } from '../route.js';
import { folkmoot, quote } from '../shell.js';
import { now } from '../store.js';
import { GRANTS } from './recipes.js';

/** @import { Node } from '../api.js' */

/** The number of characters of a value that the page shows. */
const VALUE_MAX = 16_384;

/** @param {import('../route.js').Route} route */
export function nodes({ parts, query }) {
  const path = `/${parts.join('/')}`;
  const linkTo = (/** @type {string[]} */ parts) => page(['nodes', ...parts]);
  const node = read.node(parts);
  const children = read.children(parts, { data: true, limit: ROWS, after: query.get('after') });
  const steps = parts.map((part, index) =>
    index + 1 < parts.length ? link(linkTo(parts.slice(0, index + 1)), name(part)) : name(part),
  );
  const stat = node.data?.stat;
  // Above its subtrees, an identity sees only the names that lead to them.
  const isOnTheWay = node.failure?.status === 403 && children.failure?.status !== 403;
  const list = () =>
    section(
      'Children',
      [
        stat && h('span', {}, count(stat.num_children, 'child', 'children')),
        (children.data?.next || query.has('after')) && finder('Continue after this name', (after) => here({ after })),
      ],
      loaded(children, ({ nodes, next }) => [
        nodes.length === 0
          ? empty('No children to show')
          : table(nodes, (child) => child.name, [
              ['Name', (child) => link(linkTo([...parts, child.name]), name(child.name))],
              [
                'Value',
                ({ data, data_hex }) =>
                  (data || data_hex) && faint(data ? name(shortened(data.replace(/\s+/g, ' '), 44)) : 'binary'),
              ],
              ['Ephemeral', ({ stat }) => sessionLink(stat.ephemeral_owner)],
              ['Expires', expiry],
              ['Children', ({ stat }) => stat.num_children || null, 'number'],
              ['Size', ({ stat }) => stat.data_length > 0 && bytes(stat.data_length), 'number'],
              ['Changed', ({ stat }) => age(stat.mtime_ms), 'number'],
            ]),
        pager(next),
      ]),
    );
  return [
    h(
      'div.heading',
      {},
      hero({
        trail: [parts.length ? link(linkTo([]), 'Nodes') : 'Nodes', ...steps],
        title: parts.length ? name(path) : 'The root of the tree',
      }),
      finder('Path, such as /app/config', (text) => linkTo(names(text))),
    ),
    isOnTheWay
      ? [
          list(),
          h('p.note', {}, 'Your identity may not read this node. It sees the names that lead to its own subtrees.'),
        ]
      : loaded(node, (node) => [
          (node.stat.num_children > 0 || parts.length === 0) && list(),
          node.stat.czxid !== 0 && h('div.beside', {}, value(node), about(node)),
          actions([
            node.stat.data_length > 0 && ['Print its value.', folkmoot('get', [path])],
            ['Follow its changes, and those below it.', folkmoot('watch', [path], '--recursive')],
            ...(parts.length > 0 && parts[0] !== 'folkmoot' ? changes(path, node) : []),
          ]),
        ]),
  ];
}

/**
 * The version alone would also match a later node with this path, such as that of a lock's next holder.
 * @param {string} path
 * @param {Node['stat']} stat
 */
const unchanged = (path, stat) => `--expect ${stat.version} --guard ${quote(`${path}=${stat.czxid}`)}`;

/**
 * @param {string} path
 * @param {Node} node
 * @returns {Parameters<typeof actions>[0]}
 */
function changes(path, { stat }) {
  // Deleting a grant would let the next holder start while this one still works.
  if (stat.ephemeral_owner && GRANTS.includes(names(path).at(-2) ?? '')) {
    return [['Revoke this grant. The holder gets time to stop.', folkmoot('revoke', [path], `--token ${stat.czxid}`)]];
  }
  return [
    [
      'Set its value from a file, unless it has changed.',
      folkmoot('set', [path], `--file FILE ${unchanged(path, stat)}`),
    ],
    stat.num_children === 0 && ['Delete it, unless it has changed.', folkmoot('delete', [path], unchanged(path, stat))],
  ];
}

/** @param {Node} node */
function value({ data, data_hex, stat }) {
  const whole = data ?? data_hex ?? '';
  const first = whole.slice(0, VALUE_MAX);
  const aside = [
    bytes(stat.data_length),
    data === undefined && ', in hexadecimal digits',
    first !== whole && '. Only its beginning is shown.',
  ];
  // The text stays as it is: parsing JSON would round its large numbers.
  const text = data === undefined ? first.replace(/../g, '$& ') : first;
  return whole
    ? section('Value', h('span', {}, aside), h('pre.card', { tabindex: 0 }, text))
    : section('Value', null, empty('The value is empty'));
}

/** @param {Node} node */
function expiry({ stat, expires_ms }) {
  if (!expires_ms) return null;
  if (stat.num_children > 0) return 'not while it has children';
  return h('time', { title: utc(expires_ms) }, expires_ms > now() ? `in ${duration(expires_ms - now())}` : 'now');
}

/** @param {Node} node */
function kind({ stat, ttl_ms }) {
  if (stat.ephemeral_owner) return ['Ephemeral: it ends with ', sessionLink(stat.ephemeral_owner)];
  return ttl_ms ? `With a time to live of ${duration(ttl_ms)}` : 'Persistent';
}

/** @param {Node} node */
function about(node) {
  const { stat } = node;
  return section(
    'Node',
    null,
    facts([
      ['Kind', kind(node)],
      ['Expires', expiry(node)],
      ['Version', number(stat.version)],
      ['Created', moment(stat.ctime_ms)],
      ['Changed', stat.version > 0 && moment(stat.mtime_ms)],
      [
        'Zxids',
        [
          String(stat.czxid),
          faint(' created'),
          stat.version > 0 && [faint(', '), String(stat.mzxid), faint(' changed')],
        ],
      ],
    ]),
  );
}
