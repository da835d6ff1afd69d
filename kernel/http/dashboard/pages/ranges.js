// The ranges of a map: where its load is, and why they were split or merged.

import { read } from '../documents.js';
import { h } from '../dom.js';
import { number } from '../format.js';
import { findings, link, loaded, name, section, table } from '../parts.js';
import { capacity, cause, extent, origin, rangesPicture } from '../pictures/ranges.js';
import { here, page } from '../route.js';

/** @import { GroupDetail, Ranges } from '../api.js' */

/** The number of entries in each list below the picture. */
const LISTED = 6;

/**
 * @param {GroupDetail} detail
 * @param {URLSearchParams} query
 */
export function ranges({ group, members }, query) {
  const [first, last] = [query.get('first'), query.get('last')];
  const resource = read.ranges(group, { spans: capacity(), first, last });
  const { range_limits: limits, ranges = [], merging = [] } = resource.data ?? {};
  // Equal ranges without loads have nothing to show.
  const matters = limits || merging.length > 0 || ranges.some((span) => span.load || span.origin);
  if (!matters && !first && !resource.failure) return null;
  const ids = members.map(({ id }) => id);
  return section(
    'Ranges',
    first
      ? link(here({ first: null, last: null }), 'All hashes')
      : limits && `The policy splits and merges, between ${number(limits.min)} and ${number(limits.max)} ranges.`,
    loaded(resource, (all) =>
      h('div.ranges', {}, h('div.card.map', {}, rangesPicture(group, all, ids)), reasons(group, all)),
    ),
  );
}

/**
 * @param {string} group
 * @param {Ranges} all
 */
function reasons(group, { ranges, merging, hot_keys }) {
  const hot = hot_keys.map(
    (key) =>
      `Partition ${key.partition} has a hot key, with hash ${key.hash} and load ${number(key.load)}: ${key.reason}`,
  );
  const waiting = merging.map(
    (merge) => `Partition ${merge.partition} is being merged with ${merge.into}${cause(merge.reason)}`,
  );
  const newest = ranges
    .filter((span) => span.count === 1 && span.origin)
    .sort((one, other) => other.partition - one.partition);
  return [
    hot.length > 0 && findings(hot.slice(0, LISTED).map((text) => ['warn', text])),
    waiting.length > 0 && findings(waiting.slice(0, LISTED).map((text) => ['moving', text])),
    newest.length > 0 &&
      table(newest.slice(0, LISTED), (span) => span.first, [
        ['Newest ranges', ({ partition }) => link(page(['groups', group, partition]), `Partition ${partition}`)],
        ['Owner', ({ owner }) => owner && name(owner)],
        ['Width', extent],
        ['Load', ({ load }) => load, 'number'],
        ['Origin', (span) => h('bdi', {}, origin(span)), 'wide'],
      ]),
  ];
}
