// All partitions of a large map, in cells. A cell leads to its partitions.

import { h } from '../dom.js';
import { number } from '../format.js';
import { page } from '../route.js';
import { canvas, roving, width } from './canvas.js';

/** @import { Overview, Partition } from '../api.js' */

const HEIGHT = 18;

/**
 * @param {string} group
 * @param {Overview} overview
 * @param {Partition[]} shown The partitions in the picture below.
 */
export function strip(group, { cells }, shown) {
  const all = width();
  const rows = Math.ceil(cells.length / Math.floor(all / 17));
  const columns = Math.ceil(cells.length / rows);
  const step = all / columns;
  const [low, high] = [shown[0]?.partition ?? Infinity, shown.at(-1)?.partition ?? -1];
  const focus = roving(
    'strip',
    cells.map((_, index) => index),
  );
  const links = cells.map(({ first, last, moving, unowned }, index) => {
    const label = `Partitions ${first} to ${last}: ${number(moving)} moving or catching up, ${number(unowned)} without an owner`;
    const [x, y] = [step / 2 - 1.5, HEIGHT / 2 - 1.5];
    return h(
      'a.cell',
      {
        ...focus(index),
        href: page(['groups', group], { after: index > 0 ? first - 1 : null }),
        class: unowned ? 'bad' : moving > 0 && 'moving',
        'aria-current': first <= high && last >= low && 'true',
        transform: `translate(${(index % columns) * step + 1.5} ${Math.floor(index / columns) * HEIGHT + 1.5})`,
      },
      h('title', {}, label),
      h('rect', { width: step - 3, height: HEIGHT - 3, rx: 3 }),
      (unowned > 0 || moving > 0) &&
        h('path', { d: unowned ? `M${x - 3} ${y - 3}l6 6m0 -6l-6 6` : `M${x - 1.5} ${y - 3.5}l3.5 3.5l-3.5 3.5` }),
    );
  });
  return canvas('svg.strip', 'The whole map', [all, rows * HEIGHT], links);
}
