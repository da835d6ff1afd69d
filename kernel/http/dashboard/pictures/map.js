// A partition map as a picture: a column for each zone, a tray for each member, and a tile for each
// partition. A tile keeps its element when its owner changes, so the browser moves it across.

import { h } from '../dom.js';
import { number, shortened } from '../format.js';
import { page } from '../route.js';
import { now } from '../store.js';
import { canvas, roving, width } from './canvas.js';

/** @import { MapPage, Member, Partition } from '../api.js' */
/** @typedef {{x: number, y: number}} Point */
/** @typedef {'owned' | 'leaving' | 'unowned' | 'arriving' | 'ready' | 'behind' | 'queued'} Kind */
/** @typedef {Point & {partition: Partition, kind: Kind}} Slot */
/** @typedef {Point & {id: string, zone: string, state: string, slots: Slot[], width: number, height: number}} Tray */
/** @typedef {{partition: number, from?: string, to: string, why: string, at: number}} Arrival */

// Sizes in pixels: a tile and the gap between two; the padding and header of a tray; the gaps between
// trays and between zones; and the caption of a zone.
const [TILE, GAP] = [26, 4];
const [PADDING, HEADER] = [10, 32];
const [BETWEEN, APART, CAPTION] = [8, 20, 24];
/** The time for which a tile is marked as new on its member. */
const FRESH_MS = 12_000;
/** The time for which the way of a finished move is drawn, as in `pictures.css`. */
const TRAIL_MS = 5000;
/** The tray of the partitions that have no recorded owner. No member has an empty id. */
const NOBODY = '';

/** @type {Record<Kind | 'fresh', string>} */
const LEGEND = {
  owned: 'owned',
  fresh: 'just arrived',
  leaving: 'moving away',
  arriving: 'next owner',
  unowned: 'no owner',
  ready: 'replica',
  behind: 'replica, not ready',
  queued: 'replica, waiting to catch up',
};

/** @param {Kind | 'fresh'} kind */
const isReplica = (kind) => ['ready', 'behind', 'queued'].includes(kind);

/** The owners that the page has shown last, and the changes among them. */
let seen = {
  group: '',
  at: 0,
  owners: /** @type {Map<number, string | undefined>} */ (new Map()),
  arrivals: /** @type {Arrival[]} */ ([]),
};

/**
 * Returns the changes of owners that this page has seen, newest first. Most moves begin and end
 * between two requests.
 * @param {MapPage} map
 */
export function arrivals({ group, partitions }) {
  const at = now();
  const isContinued = seen.group === group;
  // After a pause, nobody knows when an owner has changed.
  const before = isContinued && at - seen.at < 3000 ? seen.owners : new Map();
  const added = partitions.flatMap(({ partition, owner, why }) =>
    owner && before.has(partition) && before.get(partition) !== owner.member
      ? [{ partition, from: before.get(partition), to: owner.member, why, at }]
      : [],
  );
  const owners = new Map(partitions.map(({ partition, owner }) => [partition, owner?.member]));
  seen = { group, at, owners, arrivals: [...added, ...(isContinued ? seen.arrivals : [])].slice(0, 256) };
  return seen.arrivals;
}

/**
 * Returns whether a move only asks replicas to prepare again. Cancelling it changes nothing.
 * @param {Partition['movement']} movement
 */
export const isCatchUp = (movement) => movement?.reason === 'rejoin' && movement.phase === 'preparing';

/**
 * Returns whether the replica of a live member waits for its turn to catch up. Its `lives` is false.
 * @param {Pick<MapPage, 'queued_replicas'>} report
 * @param {number} partition
 * @param {string} member
 */
export const isQueued = ({ queued_replicas }, partition, member) =>
  queued_replicas.some((queue) => queue.member === member && queue.partitions.includes(partition));

/** @param {Partition} partition */
const nextOwner = ({ movement, owner }) =>
  isCatchUp(movement) || (owner?.lives && movement?.target[0] === owner.member) ? undefined : movement?.target[0];

/** @param {Partition} partition */
const labelOf = ({ key, partition }) => shortened(key.name ?? String(partition), 12);

/**
 * Puts each partition and replica into the tray of its member.
 * @param {MapPage} map
 * @param {Member[]} members
 * @param {boolean} hasIdle Whether members without any of these partitions get a tray.
 */
function fill(map, members, hasIdle) {
  /** @type {Map<string, Tray>} */
  const trays = new Map();
  const trayOf = (/** @type {string} */ id) => {
    const known = members.find((member) => member.id === id);
    const named = map.members.find((member) => member.id === id);
    const state = known?.state ?? (named?.incarnation === null ? 'gone' : 'alive');
    const zone = (known ?? named)?.zone.split('/')[0] ?? '';
    /** @type {Tray} */
    const tray = { id, zone, state, slots: [], x: 0, y: 0, width: 0, height: 0 };
    trays.set(id, tray);
    return tray;
  };
  const put = (/** @type {string} */ id, /** @type {Partition} */ partition, /** @type {Kind} */ kind) =>
    (trays.get(id) ?? trayOf(id)).slots.push({ partition, kind, x: 0, y: 0 });
  if (hasIdle) members.forEach((member) => trayOf(member.id));
  for (const partition of map.partitions) {
    const [{ owner }, next] = [partition, nextOwner(partition)];
    put(owner?.member ?? NOBODY, partition, !owner?.lives ? 'unowned' : next ? 'leaving' : 'owned');
    if (next && next !== owner?.member) put(next, partition, 'arriving');
  }
  for (const partition of map.partitions) {
    const others = partition.replicas.filter(
      ({ member }) => member !== partition.owner?.member && member !== nextOwner(partition),
    );
    for (const { member, ready, lives } of others) {
      const unready = isQueued(map, partition.partition, member) ? 'queued' : 'behind';
      put(member, partition, ready && lives ? 'ready' : unready);
    }
  }
  return [...trays.values()].sort((one, other) => one.id.localeCompare(other.id, 'en', { numeric: true }));
}

/**
 * Gives each tray and slot its position. Returns the captions of the zones, and the height.
 * @param {Tray[]} trays
 * @param {number} all The width of the picture.
 * @param {number} tile The width of a tile.
 */
function place(trays, all, tile) {
  const zoneOf = (/** @type {Tray} */ tray) => tray.zone && `Zone ${shortened(tray.zone, 30)}`;
  const zones = [...Map.groupBy(trays, zoneOf)].sort(([one], [other]) =>
    one.localeCompare(other, 'en', { numeric: true }),
  );
  const across = Math.max(1, Math.min(zones.length, Math.floor(all / 260)));
  const block = (all + APART) / across - APART;
  const fitting = Math.floor((block + BETWEEN) / (Math.max(110, tile + 2 * PADDING) + BETWEEN));
  const largest = Math.max(...zones.map(([, own]) => own.length));
  // The columns depend only on the members, so that the trays stay in place while partitions move.
  const columns = Math.max(1, Math.min(fitting, largest, Math.max(Math.floor(block / 360), Math.ceil(largest / 6))));
  const wide = (block + BETWEEN) / columns - BETWEEN;
  const perRow = Math.max(1, Math.floor((wide - 2 * PADDING + GAP) / (tile + GAP)));
  const captions = [];
  let [top, bottom] = [0, 0];
  for (const [index, [caption, own]] of zones.entries()) {
    if (index % across === 0) top = bottom;
    const left = (index % across) * (block + APART);
    captions.push({ caption, x: left + 2, y: top + 14 });
    let y = top + (caption || zones.length > 1 ? CAPTION : 0);
    for (let first = 0; first < own.length; first += columns) {
      const line = own.slice(first, first + columns);
      const rows = Math.max(1, ...line.map((tray) => Math.ceil(tray.slots.length / perRow)));
      const height = HEADER + rows * (TILE + GAP) - GAP + PADDING;
      for (const [column, tray] of line.entries()) {
        Object.assign(tray, { x: Math.round(left + column * (wide + BETWEEN)), y, width: wide, height });
        for (const [index, slot] of tray.slots.entries()) {
          slot.x = tray.x + PADDING + (index % perRow) * (tile + GAP);
          slot.y = y + HEADER + Math.floor(index / perRow) * (TILE + GAP);
        }
      }
      y += height + BETWEEN;
    }
    bottom = Math.max(bottom, y);
  }
  return { captions, height: bottom - BETWEEN };
}

/** @param {Point} point */
const at = ({ x, y }) => ({ transform: `translate(${x}px, ${y}px)` });

/**
 * Returns the way between the centres of two tiles. It leaves and lands upright, so that the
 * neighbours in a row do not hide its ends.
 * @param {Point} from
 * @param {Point} to
 */
function way(from, to) {
  const isLevel = Math.abs(to.y - from.y) < 2 * TILE;
  const leave = isLevel || to.y < from.y ? -1 : 1;
  const land = isLevel ? -1 : -leave;
  const lift = Math.max(40, Math.abs(to.y - from.y) * 0.55, Math.abs(to.x - from.x) * 0.11);
  const [start, end] = [from.y + (leave * TILE) / 2, to.y + land * (TILE / 2 + 2)];
  return `M${from.x} ${start}C${from.x} ${start + leave * lift} ${to.x} ${end + land * lift} ${to.x} ${end}`;
}

/** @param {Partition} partition */
function described(partition) {
  const [{ owner, movement, key }, next] = [partition, nextOwner(partition)];
  const place = owner?.lives ? `on ${owner.member}` : 'without an owner';
  const stays = isCatchUp(movement) ? 'catching up' : 'changing its replicas';
  const move = movement ? `, ${next ? `moving to ${next}` : stays} (${movement.reason})` : '';
  return `Partition ${partition.partition}${key.name ? ` (${key.name})` : ''}, ${place}${move}`;
}

/**
 * @param {Tray} tray
 * @param {...import('../dom.js').Child} content
 */
const onTray = (tray, ...content) =>
  h('g.tray', { key: tray.id, class: tray.id === NOBODY ? 'gone' : tray.state, style: at(tray) }, content);

/**
 * @param {string} group
 * @param {Tray} tray
 * @param {boolean} hasCount Whether the tray has all partitions of its member.
 */
function trayHeader(group, tray, hasCount) {
  const owned = tray.slots.filter(({ kind }) => kind === 'owned' || kind === 'leaving').length;
  const state = tray.state === 'alive' ? '' : tray.state;
  const letters = Math.floor((tray.width - 2 * PADDING - 30) / 7.8) - state.length;
  return onTray(
    tray,
    // The table of members has the same links for the keyboard.
    tray.id === NOBODY
      ? h('text.member', { x: PADDING, y: 22 }, 'nobody')
      : h(
          'a',
          { href: page(['groups', group], { member: tray.id }), tabindex: -1 },
          h(
            'text.member',
            { x: PADDING, y: 22 },
            shortened(tray.id, Math.max(4, letters)),
            h('tspan.state', { dx: 7 }, state),
          ),
        ),
    hasCount &&
      h('text.total', { x: tray.width - PADDING, y: 22 }, number(tray.id === NOBODY ? tray.slots.length : owned)),
  );
}

/**
 * @param {Kind | 'fresh'} kind
 * @param {number} tile
 * @param {string} [label]
 */
const face = (kind, tile, label) => [
  h('rect', { x: 0.5, y: 0.5, width: tile - 1, height: TILE - 1, rx: isReplica(kind) ? TILE / 2 : 6 }),
  kind === 'unowned' && h('path', { d: `M${tile - 5} -1l6 6m0 -6l-6 6` }),
  kind === 'fresh' && h('circle', { cx: tile - 2, cy: 2, r: 3.5 }),
  h('text', { x: tile / 2, y: TILE / 2 + 4 }, label),
];

/**
 * @param {MapPage} map
 * @param {Member[]} members
 * @param {boolean} hasIdle Whether `members` are all, and no filter hides partitions.
 */
export function mapPicture(map, members, hasIdle) {
  const isComplete = hasIdle && map.partitions.length === map.total;
  const all = width();
  const tile = Math.max(TILE, 10 + 7 * Math.max(...map.partitions.map((partition) => labelOf(partition).length)));
  const trays = fill(map, members, hasIdle);
  const { captions, height } = place(trays, all, tile);
  const slots = trays.flatMap((tray) => tray.slots.map((slot) => ({ ...slot, member: tray.id })));
  const isTile = (/** @type {Slot} */ { kind }) => ['owned', 'leaving', 'unowned'].includes(kind);
  const tiles = new Map(slots.filter(isTile).map((slot) => [slot.partition.partition, slot]));
  const centre = (/** @type {Point} */ { x, y }) => ({ x: x + tile / 2, y: y + TILE / 2 });
  const recent = arrivals(map).filter((arrival) => now() - arrival.at < FRESH_MS);
  const fresh = new Set(recent.map((arrival) => arrival.partition));
  const kindOf = (/** @type {Slot} */ { kind, partition }) =>
    kind === 'owned' && fresh.has(partition.partition) ? 'fresh' : kind;

  const trails = recent
    .filter((arrival) => now() - arrival.at < TRAIL_MS)
    .map(({ partition, from, at }) => {
      const [source, target] = [trays.find((tray) => tray.id === from), tiles.get(partition)];
      const start = source && centre({ x: source.x + PADDING, y: source.y + HEADER });
      return start && target && h('path.wake', { key: `${partition} ${at}`, d: way(start, centre(target)) });
    });
  const flights = slots
    .filter(({ kind }) => kind === 'arriving')
    .map((slot) => {
      const source = tiles.get(slot.partition.partition);
      return (
        source &&
        h('path.flight', {
          key: slot.partition.partition,
          d: way(centre(source), centre(slot)),
          'marker-end': 'url(#head)',
        })
      );
    });
  const replicas = slots
    .filter((slot) => !isTile(slot))
    .map((slot) =>
      h(
        'g.tile',
        { key: `${slot.partition.partition} ${slot.member}`, class: slot.kind, style: at(slot) },
        face(slot.kind, tile, labelOf(slot.partition)),
      ),
    );
  const focus = roving('map', [...tiles.keys()]);
  const links = map.partitions.map((partition, index) => {
    const slot = /** @type {Slot} */ (tiles.get(partition.partition));
    // The hue follows the order of the keys, so that the eye can follow a tile.
    const style = { ...at(slot), '--hue': Math.round(135 + (100 * index) / map.partitions.length) };
    return h(
      'a.tile',
      {
        ...focus(partition.partition),
        href: page(['groups', map.group, partition.partition]),
        class: `${kindOf(slot)}${partition.movement ? ' changing' : ''}`,
        style,
        'aria-label': described(partition),
      },
      h('title', {}, described(partition)),
      face(kindOf(slot), tile, labelOf(partition)),
    );
  });
  const head = h(
    'marker',
    { id: 'head', viewBox: '0 0 8 8', refX: 7, refY: 4, markerWidth: 5, markerHeight: 5, orient: 'auto' },
    h('path', { d: 'M0 0L8 4L0 8Z' }),
  );
  const hasReplicas = slots.some(({ kind }) => isReplica(kind));
  const kinds = /** @type {(Kind | 'fresh')[]} */ (Object.keys(LEGEND)).filter((kind) =>
    kind === 'queued' ? map.queued_replicas.length > 0 : hasReplicas || !isReplica(kind),
  );
  return [
    canvas(
      'svg.trays',
      'Partitions by member',
      [all, height],
      head,
      h(
        'g',
        {},
        captions.map(({ caption, x, y }) => h('text.zone', { key: caption, x, y }, caption)),
      ),
      h(
        'g',
        {},
        trays.map((tray) =>
          onTray(tray, h('rect', { x: 0.5, y: 0.5, width: tray.width - 1, height: tray.height - 1, rx: 9 })),
        ),
      ),
      h('g', {}, trails, flights),
      h(
        'g',
        {},
        trays.map((tray) => trayHeader(map.group, tray, isComplete)),
      ),
      h('g', { 'aria-hidden': 'true' }, replicas),
      // A new width would otherwise send all tiles on a journey.
      h('g', { key: all }, links),
    ),
    h(
      'ul.legend',
      { 'aria-hidden': 'true' },
      kinds.map((kind) =>
        h(
          'li',
          {},
          h('svg', { viewBox: `-2 -2 ${TILE + 4} ${TILE + 4}` }, h('g.tile', { class: kind }, face(kind, TILE))),
          LEGEND[kind],
        ),
      ),
    ),
  ];
}
