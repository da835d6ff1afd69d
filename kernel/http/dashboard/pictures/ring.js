// The servers, seated in a ring. It repeats the table beside it, so screen readers skip it.

import { h } from '../dom.js';
import { page } from '../route.js';

/** @import { Seat } from '../pages/cluster.js' */

const RADIUS = 72;

/**
 * @param {Seat[]} seats
 * @param {number} [term]
 * @param {number} [chosen]
 */
export function ring(seats, term, chosen) {
  const size = Math.min(20, 180 / seats.length);
  const placed = seats.map((seat, index) => {
    const angle = (2 * Math.PI * index) / seats.length;
    return { seat, x: RADIUS * Math.sin(angle), y: -RADIUS * Math.cos(angle) };
  });
  const leader = placed.find(({ seat }) => seat.leads);
  const spokes = placed.map(
    ({ seat, x, y }) =>
      leader &&
      seat.reachable &&
      !seat.leads &&
      h('path.spoke', { key: seat.server, d: `M${leader.x} ${leader.y}L${x} ${y}` }),
  );
  const discs = placed.map(({ seat, x, y }) =>
    h(
      'a.seat',
      {
        key: seat.server,
        href: page(['cluster', seat.server]),
        tabindex: -1,
        class: seat.leads ? 'leads' : !seat.reachable ? 'absent' : !leader && 'waits',
        transform: `translate(${x} ${y})`,
      },
      h('circle.halo', { r: size + 5, class: seat.server === chosen && 'chosen' }),
      h('circle', { r: size }),
      h('text', { y: 5.5 }, seat.server),
      (seat.leads || !seat.reachable) &&
        h('text.caption', { y: y < 0 ? -size - 11 : size + 21 }, seat.leads ? 'leader' : 'unreachable'),
    ),
  );
  return h(
    'svg.ring',
    { viewBox: '-120 -118 240 212', 'aria-hidden': 'true' },
    h('circle.table', { r: RADIUS }),
    spokes,
    term !== undefined && [h('text.caption', { y: 2 }, 'term'), h('text.term', { y: 22 }, term)],
    discs,
  );
}
