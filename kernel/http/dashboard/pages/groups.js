// Groups: their members, and their partition maps.

import { read } from '../documents.js';
import { h } from '../dom.js';
import { capital, count, number, shortened } from '../format.js';
import {
  ROWS,
  actions,
  age,
  badge,
  choices,
  empty,
  facts,
  faint,
  figures,
  finder,
  hero,
  icon,
  link,
  loaded,
  loadedPage,
  meter,
  name,
  pager,
  section,
  table,
} from '../parts.js';
import { arrivals, isCatchUp, mapPicture } from '../pictures/map.js';
import { strip } from '../pictures/strip.js';
import { here, page } from '../route.js';
import { folkmoot } from '../shell.js';
import { partition } from './partition.js';
import { ranges } from './ranges.js';

/** @import { Group, GroupDetail, MapPage, MapSummary, Member } from '../api.js' */
/** @import { Child } from '../dom.js' */
/** @import { Tone } from '../parts.js' */

/** The number of members on a page. The picture of a larger group has only some of them. */
const MEMBERS = 48;
/** The number of partitions in the picture. */
const TILES = 256;
const MOVES = 8;

/** @param {import('../route.js').Route} route */
export function groups({ parts: [group, id], query }) {
  if (!group) return list(query);
  if (id) return partition(group, id);
  const trail = [link(page(['groups']), 'Groups'), name(group)];
  return loadedPage(read.group(group, { limit: MEMBERS }), trail, (detail) =>
    one(recounted(detail, query), trail, query),
  );
}

/** @param {MapSummary} map */
const moveCount = ({ moving, catching_up = 0 }) => moving - catching_up;

/** @param {Group} group */
function state({ map, members_live }) {
  if (map?.unowned) return badge('bad', `${number(map.unowned)} without an owner`);
  if (map?.below_minimum) return badge('bad', `${number(map.below_minimum)} without writes`);
  if (map?.breaker) return badge('warn', 'Policy stopped');
  if (map && moveCount(map)) return badge('moving', `${number(moveCount(map))} moving`);
  if (map?.catching_up) return badge('moving', `${number(map.catching_up)} catching up`);
  if (map?.queued) return badge('moving', `${number(map.queued)} waiting to catch up`);
  if (map?.frozen) return badge('quiet', 'Frozen');
  return map ? badge('good', 'Settled') : members_live === 0 ? badge('quiet', 'No live members') : faint('No map');
}

/**
 * @param {Group[]} groups
 * @param {boolean} isBrief
 */
export const groupTable = (groups, isBrief) =>
  table(groups, ({ group }) => group, [
    ['Group', ({ group }) => link(page(['groups', group]), name(group))],
    ['State', state],
    ['Policy', ({ map }) => !isBrief && map && name(map.policy)],
    ['Live members', (group) => [number(group.members_live), faint(` of ${number(group.members_total)}`)], 'number'],
    ['Partitions', ({ map }) => map?.partitions, 'number'],
    ['Replicas', ({ map }) => !isBrief && map?.replicas, 'number'],
  ]);

/** @param {URLSearchParams} query */
const list = (query) => [
  h(
    'div.heading',
    {},
    hero({
      trail: ['Groups'],
      title: 'Members and their partitions',
      lead: 'Your processes join groups, and a map divides partitions among the members.',
    }),
    finder('Name of a group', (group) => page(['groups', group])),
  ),
  loaded(read.groups({ limit: ROWS, after: query.get('after') }), ({ groups, next }) => [
    groups.length
      ? groupTable(groups, false)
      : empty(
          'No groups to show',
          'The first member creates its group:',
          folkmoot('member join workers --id w1 -- sleep 600'),
        ),
    pager(next),
  ]),
];

/**
 * @param {GroupDetail} detail
 * @returns {{tone?: Tone, title: Child, lead?: Child}}
 */
function verdict({ group, map, config, members_live }) {
  const has = (/** @type {string} */ text) => [name(group), ` ${text}`];
  if (!map) return { title: has(`has ${count(members_live, 'live member')}`), lead: 'It has no partition map.' };
  const policy = [
    config?.policy ? ['The policy is ', name(map.policy), '.'] : 'No policy balances the map.',
    map.holds_data && ` Its members hold data, and a write needs ${count(map.min_replicas, 'ready replica')}.`,
    map.holds_data === false && ' Its members hold no data.',
    map.queued > 0 && ` Replicas of ${count(map.queued, 'partition')} wait for their turn to catch up.`,
    map.frozen && ' The map is frozen: nothing moves for balance.',
    map.breaker && [' It is stopped until you approve it: ', h('bdi', {}, map.breaker), '.'],
  ];
  if (map.unowned) {
    const wait = ' Open such a partition to see what it waits for.';
    return { tone: 'bad', title: has(`has ${count(map.unowned, 'partition')} without an owner`), lead: [policy, wait] };
  }
  if (map.below_minimum)
    return { tone: 'bad', title: has(`takes no writes in ${count(map.below_minimum, 'partition')}`), lead: policy };
  if (map.breaker) return { tone: 'warn', title: has('waits for your approval'), lead: policy };
  if (moveCount(map))
    return { tone: 'moving', title: has(`is moving ${count(moveCount(map), 'partition')}`), lead: policy };
  if (map.catching_up)
    return { tone: 'moving', title: has(`has ${count(map.catching_up, 'partition')} catching up`), lead: policy };
  if (map.queued) return { tone: 'moving', title: has('has replicas waiting to catch up'), lead: policy };
  return { tone: 'good', title: has('is settled'), lead: ['Each partition has an owner. ', policy] };
}

/**
 * Returns the partitions for the picture.
 * @param {GroupDetail} detail
 * @param {URLSearchParams} query
 */
function pictured({ group, next }, query) {
  const [show, member] = [query.get('show'), query.get('member')];
  const limit = next === null || member ? TILES : MEMBERS;
  const filter = { member, moving: show === 'moving' || null, unowned: show === 'unowned' || null };
  return { limit, resource: read.map(group, { ...filter, limit, after: query.get('after') }) };
}

/**
 * Takes the counts from the picture if it has the whole map. The two documents are of different
 * moments, and the heading must not contradict the picture.
 * @param {GroupDetail} detail
 * @param {URLSearchParams} query
 * @returns {GroupDetail}
 */
function recounted(detail, query) {
  const part = detail.map && pictured(detail, query).resource.data;
  if (!detail.map || part?.partitions.length !== detail.map.partitions) return detail;
  const all = part.partitions;
  const queued = new Set(part.queued_replicas.flatMap(({ partitions }) => partitions)).size;
  const below_minimum = part.partitions_below_minimum.length;
  const moving = all.filter(({ movement }) => movement).length;
  const catching_up = all.filter(({ movement }) => isCatchUp(movement)).length;
  const unowned = all.filter(({ owner }) => !owner?.lives).length;
  return { ...detail, map: { ...detail.map, moving, catching_up, queued, below_minimum, unowned } };
}

/**
 * Returns a member, also from beyond the first page.
 * @param {GroupDetail} detail
 * @param {string} id
 */
function find({ group, members, next }, id) {
  const is = (/** @type {Member} */ member) => member.id === id;
  // No id lies between this text and the wanted one, because `~` follows all characters of ids.
  const after = `${id.slice(0, -1)}${String.fromCharCode(id.charCodeAt(id.length - 1) - 1)}~`;
  return (
    members.find(is) ?? (next === null ? undefined : read.group(group, { limit: 1, after }).data?.members.find(is))
  );
}

/**
 * @param {GroupDetail} detail
 * @param {Child[]} trail
 * @param {URLSearchParams} query
 */
function one(detail, trail, query) {
  const { group, map } = detail;
  const chosen = query.get('member');
  const members = read.group(group, { limit: MEMBERS, after: query.get('members') });
  const member = chosen ? find(detail, chosen) : undefined;
  return [
    h(
      'div.heading',
      {},
      hero({ trail, ...verdict(detail) }),
      map &&
        figures([
          ['Partitions', [number(map.partitions), map.replicas > 1 && faint(` × ${map.replicas}`)]],
          ['Live members', detail.members_live],
          ['Moving', moveCount(map)],
          ['No owner', map.unowned],
        ]),
    ),
    map && ranges(detail, query),
    map && picture(detail, map, query),
    member &&
      section(`Member ${member.id}`, link(here({ member: null, after: null }), 'All members'), memberFacts(member)),
    section(
      'Members',
      detail.detector && ['Failure detector ', name(detail.detector)],
      loaded(members, ({ members, next }) => [
        members.length ? memberTable(members, map) : empty('No members', 'A process becomes a member when it joins.'),
        pager(next, 'members'),
      ]),
    ),
    actions(
      chosen
        ? memberActions(group, chosen, member, map)
        : [
            map?.breaker ? ['Approve the plan, or resume the policy.', folkmoot('partition approve', [group])] : null,
            map && ['Preview the moves that the policy would make.', folkmoot('partition plan', [group])],
            map &&
              (map.frozen
                ? ['Resume balancing.', folkmoot('partition unfreeze', [group])]
                : ['Stop balancing.', folkmoot('partition freeze', [group])]),
            !map && ['Follow its members.', folkmoot('member watch', [group])],
            !map && [
              'Give it a partition map.',
              folkmoot('partition create', [group], '--ranges 64 --policy sticky-balanced'),
            ],
          ],
    ),
  ];
}

/**
 * @param {GroupDetail} detail
 * @param {MapSummary} map
 * @param {URLSearchParams} query
 */
function picture(detail, map, query) {
  const { group } = detail;
  const [show, member] = [query.get('show'), query.get('member')];
  const isWhole = detail.next === null;
  const { limit, resource } = pictured(detail, query);
  const choice = (/** @type {Child} */ text, /** @type {string | null} */ value) =>
    /** @type {[Child, string, boolean]} */ ([
      text,
      page(['groups', group], { show: value }),
      !member && show === value,
    ]);
  const tools = [
    choices('Partitions to show', [
      choice('All', null),
      choice(map.catching_up ? 'Moving or catching up' : 'Moving', 'moving'),
      choice('No owner', 'unowned'),
      ...(member ? [/** @type {[Child, string, boolean]} */ ([name(member), here({}), true])] : []),
    ]),
    finder('Partition id or member', (text) =>
      /^\d+$/.test(text) ? page(['groups', group, text]) : page(['groups', group], { member: text }),
    ),
  ];
  const isFiltered = Boolean(show || member);
  const cells = Math.min(512, Math.ceil(map.partitions / 16));
  return [
    section(
      'Map',
      tools,
      h(
        'div.card.map',
        {},
        map.partitions > limit &&
          loaded(read.overview(group, cells), (all) =>
            strip(group, all, isFiltered ? [] : (resource.data?.partitions ?? [])),
          ),
        loaded(resource, (part) =>
          part.partitions.length === 0
            ? empty(
                show === 'moving'
                  ? 'No partition is moving'
                  : show === 'unowned'
                    ? 'Each partition has an owner'
                    : 'No partitions here',
              )
            : [
                part.partitions.length < part.total && h('p.window', {}, span(part)),
                mapPicture(part, detail.members, isWhole && !isFiltered),
              ],
        ),
      ),
      resource.data && pager(resource.data.next),
    ),
    moves(group, map, resource.data),
  ];
}

/** @param {MapPage} part */
const span = ({ partitions, total }) =>
  `${partitions.length} of ${number(total)} partitions, from ${partitions[0]?.partition} to ${partitions.at(-1)?.partition}`;

/**
 * @param {string | undefined} from
 * @param {string[]} target
 */
const change = (from, [to, ...replicas]) => [
  to && from === to
    ? faint('stays ')
    : [from ? name(from) : faint('none'), h('span.to', { role: 'img', 'aria-label': 'to' }, icon('moving'))],
  to ? name(to) : faint('dropped'),
  replicas.length > 0 && faint([', with replicas on ', name(replicas.join(', '))]),
];

/**
 * Lists the moves in progress, and then those whose ends this page has seen.
 * @param {string} group
 * @param {MapSummary} map
 * @param {MapPage} [part]
 */
function moves(group, map, part) {
  const isComplete = part?.partitions.length === map.partitions;
  // The filter also passes catch-ups.
  const limit = map.catching_up ? TILES : MOVES;
  const source = isComplete ? part : moveCount(map) > 0 ? read.map(group, { moving: true, limit }).data : undefined;
  const running = (source?.partitions ?? []).flatMap(({ partition, owner, movement }) =>
    movement && !isCatchUp(movement)
      ? [
          {
            partition,
            change: change(owner?.member, movement.target),
            why: movement.reason,
            state: badge('moving', capital(movement.phase)),
            at: 0,
          },
        ]
      : [],
  );
  const done = (part ? arrivals(part) : []).map((one) => ({
    ...one,
    change: change(one.from, [one.to]),
    state: faint(['Done ', age(one.at)]),
  }));
  const rows = [...running, ...done].slice(0, MOVES);
  const more =
    moveCount(map) > Math.min(running.length, MOVES) &&
    link(page(['groups', group], { show: 'moving' }), `All ${number(moveCount(map))} in progress`);
  return (
    (rows.length > 0 || more) &&
    section(
      'Moves',
      more || 'In progress, or done while this page was open.',
      table(rows, (row) => `${row.partition} ${row.at}`, [
        ['Partition', (row) => link(page(['groups', group, row.partition]), `Partition ${row.partition}`)],
        ['Owner', (row) => row.change],
        ['Reason', (row) => capital(row.why)],
        ['State', (row) => row.state],
      ]),
    )
  );
}

/** @param {Member} member */
function memberState({ state, healthy }) {
  if (state === 'alive') return healthy ? badge('good', 'Alive') : badge('warn', 'Unavailable');
  return badge(state === 'gone' ? 'bad' : state === 'draining' ? 'moving' : 'warn', capital(state));
}

/** @param {Member} member */
const lastChange = ({ why, since }) => [h('bdi', {}, capital(why.replaceAll('-', ' '))), ' ', faint(age(since))];

/**
 * @param {Member[]} members
 * @param {MapSummary | null} map
 */
function memberTable(members, map) {
  const most = Math.max(...members.map((member) => member.partitions.owned));
  return table(members, (member) => member.id, [
    ['Member', (member) => link(here({ member: member.id, show: null, after: null }), name(member.id))],
    ['State', memberState],
    ['Last change', lastChange],
    ['Zone', (member) => member.zone && name(member.zone)],
    ['Address', ({ spec }) => spec?.address && name(spec.address)],
    ['Session', ({ session }) => session && link(page(['sessions', session]), String(session))],
    ['Owns', ({ partitions }) => map && [meter(partitions.owned / most), number(partitions.owned)]],
    ['Replicas', ({ partitions }) => partitions.ready || null, 'number'],
  ]);
}

/** @param {Member} member */
const memberFacts = (member) =>
  facts([
    ['State', memberState(member)],
    ['Last change', lastChange(member)],
    ['Session', member.session && link(page(['sessions', member.session]), String(member.session))],
    ['Address', member.spec?.address && name(member.spec.address)],
    [
      'Metadata',
      name(
        shortened(
          Object.entries(member.spec?.meta ?? {})
            .map((pair) => pair.join('='))
            .join('\n'),
          2000,
        ) || 'none',
      ),
    ],
  ]);

/**
 * @param {string} group
 * @param {string} id
 * @param {Member | undefined} member
 * @param {MapSummary | null} map
 * @returns {Parameters<typeof actions>[0]}
 */
const memberActions = (group, id, member, map) => [
  member?.draining
    ? ['Allow partitions on this member again.', folkmoot('member undrain', [group, id])]
    : ['Drain this member: move its partitions away.', folkmoot('member drain', [group, id])],
  member?.state === 'gone'
    ? ['Remove its record.', folkmoot('member remove', [group, id])]
    : map && ['Check whether it can stop, and reserve a permit.', folkmoot('member safe-to-stop', [group, id])],
];
