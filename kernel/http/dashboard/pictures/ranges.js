// Ranges as bars in the order of their hashes: as wide as their share, and as high as their load.

import { h } from '../dom.js';
import { listed, number, rounded } from '../format.js';
import { here, page } from '../route.js';
import { canvas, roving, width } from './canvas.js';

/** @import { Ranges, Span } from '../api.js' */

/** Each bar has this width before it gets its share, so that a range of one hash is visible. */
const NARROWEST = 5;
const LOWEST = 6;
const HIGHEST = 150;
/** The height of the captions above and below the bars. */
const CAPTION = 22;
/** The number of owners in the legend. */
const OWNERS = 16;

/** Returns the number of bars that fit. It changes in steps, because each new number needs a request. */
export const capacity = () => 16 * Math.max(1, Math.floor(width() / NARROWEST / 28));

/** @param {string | null} reason */
export const cause = (reason) => (reason ? `: ${reason}` : reason === null ? ' by an operator' : ' by the policy');

/** @param {Span} span */
export const origin = ({ origin }) =>
  origin && `${origin.from.length === 1 ? 'Split' : 'Merged'} from ${listed(origin.from)}${cause(origin.reason)}`;

/** @param {Span} span */
export const extent = ({ first, last, share }) =>
  first === last ? 'one hash' : `${share < 1e-6 ? '< 0.0001' : rounded(100 * share)}\u00a0%`;

/** @param {Span} span */
function label(span) {
  const facts = `${span.owner ? `on ${span.owner}` : 'without an owner'}, load ${span.load === null ? 'unknown' : number(span.load)}`;
  return span.count > 1
    ? `${number(span.count)} ranges (${extent(span)}). The busiest is ${facts}`
    : `Range ${span.partition} (${extent(span)}), ${facts}. ${origin(span) ?? ''}`;
}

/**
 * @param {string} group
 * @param {Ranges} all
 * @param {string[]} members Their order decides the colours, which therefore survive moves.
 */
export function rangesPicture(group, { ranges, hot_keys }, members) {
  const owners = [...new Set(ranges.flatMap(({ owner }) => owner ?? []))].sort();
  const known = [...new Set([...members, ...owners])];
  // Steps of the golden angle keep any number of hues apart.
  const colour = (/** @type {string} */ owner) => ({ '--hue': (175 + 137.5 * known.indexOf(owner)) % 360 });
  const all = width();
  const scale = (all - NARROWEST * ranges.length) / ranges.reduce((sum, { share }) => sum + share, 0);
  const peak = Math.max(0, ...ranges.map(({ load }) => load ?? 0));
  const highest = peak ? HIGHEST : 4 * LOWEST;
  const focus = roving(
    'ranges',
    ranges.map(({ partition }) => partition),
  );
  let end = 0;
  const bars = ranges.map((span) => {
    const { first, last, partition, owner } = span;
    const [x, wide] = [end, NARROWEST + span.share * scale - 1];
    end += wide + 1;
    const height = peak ? LOWEST + ((HIGHEST - LOWEST) * (span.load ?? 0)) / peak : highest;
    const y = CAPTION + highest - height;
    return h(
      'a.range',
      {
        ...focus(partition),
        href: span.count > 1 ? here({ first, last }) : page(['groups', group, partition]),
        class: !owner ? 'unowned' : span.count > 1 && 'several',
        style: owner && colour(owner),
      },
      h('title', {}, label(span)),
      // All links have the same height, for the pointer and for the arrow keys.
      h('rect.column', { x, y: CAPTION - 8, width: wide + 1, height: highest + 8 }),
      h('rect.load', { x, y, width: wide, height, rx: 1.5 }),
      hot_keys.some(({ hash }) => first <= hash && hash <= last) && h('circle', { cx: x + wide / 2, cy: y - 5, r: 3 }),
    );
  });
  const bottom = highest + 2 * CAPTION - 6;
  return [
    canvas(
      'svg.bars',
      'The ranges by width and load',
      [all, bottom],
      h('text.zone', { y: 10 }, peak ? `Load, up to ${number(peak)}` : 'No load is reported'),
      bars,
      h('text.zone', { y: bottom }, ranges[0]?.first),
      h('text.zone', { x: all, y: bottom, 'text-anchor': 'end' }, ranges.at(-1)?.last),
    ),
    h(
      'ul.legend',
      {},
      owners.slice(0, OWNERS).map((owner) => h('li', {}, h('span.range', { style: colour(owner) }), owner)),
      owners.length > OWNERS && h('li', {}, `and ${owners.length - OWNERS} more`),
      ranges.some(({ owner }) => !owner) && h('li', {}, h('span.range.unowned'), 'No owner'),
      hot_keys.length > 0 && h('li', {}, '● Hot key'),
      ranges.some(({ count }) => count > 1) &&
        h('li', {}, 'A pale bar shows the busiest of several ranges: click it to zoom in.'),
    ),
  ];
}
