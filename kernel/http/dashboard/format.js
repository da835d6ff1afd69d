// Numbers, sizes and times as text.

const GROUPED = new Intl.NumberFormat('en');
const ROUNDED = new Intl.NumberFormat('en', { maximumSignificantDigits: 3 });

/** @param {number} value */
export const number = (value) => GROUPED.format(value);

/** @param {number} value */
export const rounded = (value) => ROUNDED.format(value);

/**
 * @param {number} value
 * @param {string} one
 * @param {string} [many]
 */
export const count = (value, one, many = `${one}s`) => `${number(value)} ${value === 1 ? one : many}`;

/**
 * Formats a value in the largest of the units that it reaches.
 * @param {number} value
 * @param {number} step
 * @param {string[]} units
 */
function scaled(value, step, units) {
  const power = Math.max(
    0,
    units.findLastIndex((_, power) => value >= step ** power),
  );
  return `${rounded(value / step ** power)}\u00a0${units[power]}`;
}

/** @param {number} value */
export const bytes = (value) => scaled(value, 1024, ['B', 'KiB', 'MiB', 'GiB', 'TiB']);

/** @param {number} value */
export const nanos = (value) => scaled(value, 1000, ['ns', 'µs', 'ms', 's']);

/** @param {number} ms */
export function duration(ms) {
  const seconds = Math.max(0, Math.floor(ms / 1000));
  const [minutes, hours] = [Math.floor(seconds / 60), Math.floor(seconds / 3600)];
  if (ms > 0 && seconds === 0) return '<\u00a01\u00a0s';
  if (seconds < 120) return `${seconds}\u00a0s`;
  if (minutes < 120) return `${minutes}\u00a0min`;
  return hours < 48 ? `${hours}\u00a0h` : `${number(Math.floor(hours / 24))}\u00a0days`;
}

/**
 * Formats a time in UTC, like the command line and the logs.
 * @param {number} ms
 */
export function utc(ms) {
  const date = new Date(ms);
  return Number.isNaN(date.getTime()) ? String(ms) : `${date.toISOString().slice(0, 19).replace('T', ' ')} UTC`;
}

/**
 * Makes a sentence of each line in a message of the server.
 * @param {string} text
 */
export const sentence = (text) =>
  text
    .split('\n')
    .map((line) => line.trim().replace(/^[a-z]+(?=[ ,])/, capital) + (/[.?:]$/.test(line) ? '' : '.'))
    .join(' ');

/** @param {string} text */
export const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/**
 * @param {string} text
 * @param {number} most
 */
export const shortened = (text, most) => (text.length > most ? `${text.slice(0, most - 1)}…` : text);

/** @param {(string | number)[]} items */
export const listed = (items) => new Intl.ListFormat('en-GB').format(items.map(String));
