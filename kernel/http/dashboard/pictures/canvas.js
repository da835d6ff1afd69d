// What the pictures of maps share: their width, and the keyboard.

import { h } from '../dom.js';

/** @import { Attributes, Child } from '../dom.js' */

/** The padding and border of the card around a picture, on both sides together. */
const FRAME = 34;

/** @type {Record<string, [number, number]>} */
const DIRECTIONS = { ArrowLeft: [-1, 0], ArrowRight: [1, 0], ArrowUp: [0, -1], ArrowDown: [0, 1] };

/** @type {Map<string, number>} The link of each picture that had the focus last. */
const stops = new Map();

/** Returns the width that a picture has, in pixels. */
export function width() {
  const main = document.querySelector('main');
  return main ? main.clientWidth - 2 * parseFloat(getComputedStyle(main).paddingLeft) - FRAME : 800;
}

/**
 * Returns the attributes of a picture's links. Tab stops at only one of them.
 * @param {string} picture
 * @param {number[]} keys
 * @returns {(key: number) => Attributes}
 */
export function roving(picture, keys) {
  const stop = keys.find((key) => key === stops.get(picture)) ?? keys[0];
  return (key) => ({
    key,
    tabindex: key === stop ? 0 : -1,
    'data-roving': true,
    onfocus: () => stops.set(picture, key),
  });
}

/**
 * Moves the focus to the nearest link in the direction of an arrow key.
 * @param {KeyboardEvent} event
 */
function onkeydown(event) {
  const direction = DIRECTIONS[event.key];
  if (!direction || event.altKey || event.metaKey) return;
  event.preventDefault();
  const [dx, dy] = direction;
  const own = /** @type {SVGElement} */ (event.target);
  const from = own.getBoundingClientRect();
  const links = /** @type {NodeListOf<SVGElement>} */ (
    /** @type {Element} */ (event.currentTarget).querySelectorAll('[data-roving]')
  );
  const ahead = [...links].flatMap((link) => {
    const to = link.getBoundingClientRect();
    const [x, y] = [to.x + to.width / 2 - from.x - from.width / 2, to.y + to.height / 2 - from.y - from.height / 2];
    const along = x * dx + y * dy;
    // Left and right keep to the row, and up and down take the next row.
    return along > 4 ? [{ link, cost: Math.abs(y) * 1000 + Math.abs(x) }] : [];
  });
  const nearest = ahead.sort((one, other) => one.cost - other.cost)[0]?.link;
  if (!nearest) return;
  own.setAttribute('tabindex', '-1');
  nearest.setAttribute('tabindex', '0');
  nearest.focus();
}

/**
 * @param {string} selector
 * @param {string} label
 * @param {[width: number, height: number]} size
 * @param {...Child} content
 */
export const canvas = (selector, label, [width, height], ...content) =>
  h(
    selector,
    { key: selector, width, height, role: 'group', 'aria-label': `${label}. Arrow keys move within it.`, onkeydown },
    content,
  );
