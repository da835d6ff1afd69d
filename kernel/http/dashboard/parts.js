// The parts from which pages are made.

import { h } from './dom.js';
import { duration, number, sentence, utc } from './format.js';
import { current, here, page } from './route.js';
import { canPass, now, store } from './store.js';

/** @import { Child } from './dom.js' */
/** @import { Failure, Resource } from './store.js' */
/** @typedef {'good' | 'warn' | 'bad' | 'quiet' | 'moving'} Tone */

/** The number of rows on a page of a list. */
export const ROWS = 25;

const CIRCLE = 'M8 1.5a6.5 6.5 0 1 0 0 13 6.5 6.5 0 0 0 0-13Z';

/** Each tone has a shape of its own, for those who do not see its colour. */
const ICONS = {
  good: `${CIRCLE}M5.2 8.2l2 2 3.7-4.2`,
  warn: 'M8 1.8 14.8 13.8H1.2ZM8 6.4v3.2M8 11.6v.1',
  bad: 'M5.3 1.5h5.4l3.8 3.8v5.4l-3.8 3.8H5.3l-3.8-3.8V5.3ZM5.8 5.8l4.4 4.4M10.2 5.8l-4.4 4.4',
  quiet: `${CIRCLE}M8 7.4v3.6M8 5v.1`,
  moving: 'M2 8h11.5M9.5 4l4 4-4 4',
  key: 'M3.5 7h9v7h-9ZM5.5 7V4.7a2.5 2.5 0 0 1 5 0V7',
  copy: 'M5.5 5.5H14V14H5.5ZM10.5 3V2H2v8.5h1',
  pause: 'M5.5 3v10M10.5 3v10',
  play: 'M4.5 2.8v10.4L13 8Z',
  theme: 'M13.6 9.6A6 6 0 1 1 6.4 2.4a5.2 5.2 0 0 0 7.2 7.2Z',
};

/** @param {keyof typeof ICONS} name */
export const icon = (name) =>
  h('svg.icon', { viewBox: '0 0 16 16', 'aria-hidden': 'true' }, h('path', { d: ICONS[name] }));

/**
 * @param {Tone} tone
 * @param {Child} text
 */
export const badge = (tone, text) => h('span.badge', { class: tone }, icon(tone), h('span', {}, text));

/**
 * @param {string} href
 * @param {...Child} text
 */
export const link = (href, ...text) => h('a', { href }, text);

/**
 * Shows a name that a user has chosen. Its direction of writing cannot affect the text around it, and
 * characters that would reverse a part of it are escaped.
 * @param {Child} text
 */
export const name = (text) => h('bdi.name', {}, typeof text === 'string' ? text.replace(REVERSING, escaped) : text);

const REVERSING = /[\u202a-\u202e\u2066-\u2069]/g;
const escaped = (/** @type {string} */ character) => `\\u{${character.charCodeAt(0).toString(16)}}`;

/** @param {Child} text */
export const faint = (text) => h('span.faint', {}, text);

/** @param {import('./api.js').Id | null | undefined} id */
export const sessionLink = (id) => (id ? link(page(['sessions', id]), `session\u00a0${id}`) : null);

/**
 * Shows the time since a moment.
 * @param {number | null | undefined} ms
 */
export const age = (ms, suffix = ' ago') =>
  ms ? h('time', { title: utc(ms) }, duration(Math.max(1, now() - ms)) + suffix) : null;

/**
 * Shows a moment, and the time since.
 * @param {number | null | undefined} ms
 */
export const moment = (ms) => (ms ? [age(ms), ' ', faint(h('time', {}, utc(ms)))] : null);

/**
 * The top of a page. Its heading answers the page's question.
 * @param {{trail?: Child[], tone?: Tone, title: Child, lead?: Child}} content
 */
export function hero({ trail = [], tone, title, lead }) {
  return h(
    'header.hero',
    {},
    h(
      'ol.trail',
      { 'aria-label': 'You are here' },
      trail.map((step) => h('li', {}, step)),
    ),
    h('h1', {}, tone && h('span.mark', { class: tone }, icon(tone)), h('span', {}, title)),
    lead && h('p.lead', {}, lead),
  );
}

/**
 * @param {string} title
 * @param {Child} aside
 * @param {...Child} content
 */
export const section = (title, aside, ...content) =>
  h(
    'section',
    { key: title, 'aria-label': title },
    h('header', {}, h('h2', {}, title), aside && h('div.aside', {}, aside)),
    content,
  );

/**
 * @template T
 * @typedef {[heading: string, cell: (row: T, index: number) => Child, kind?: 'number' | 'wide' | 'narrow']} Column
 */

/**
 * Shows rows. A column without any content is left out.
 * @template T
 * @param {T[]} rows
 * @param {(row: T) => string | number} key
 * @param {Column<T>[]} all
 */
export function table(rows, key, all) {
  const hasContent = (/** @type {Child} */ cell) => Boolean(cell) || cell === 0;
  const filled = all.map(([heading, cell, kind]) => ({ heading, kind, cells: rows.map(cell) }));
  const columns = filled.filter(({ cells }) => cells.some(hasContent));
  const headings = columns.map(({ heading, kind }) => h('th', { key: heading, scope: 'col', class: kind }, heading));
  const cells = (/** @type {number} */ index) =>
    columns.map(({ heading, kind, cells }) => {
      const cell = cells[index];
      return h(
        'td',
        { key: heading, class: kind, 'data-label': hasContent(cell) && heading },
        h('div', {}, typeof cell === 'number' ? number(cell) : cell),
      );
    });
  const body = rows.map((row, index) => h('tr', { key: key(row) }, cells(index)));
  return h('div.card.scrolls', {}, h('table', {}, h('thead', {}, h('tr', {}, headings)), h('tbody', {}, body)));
}

/**
 * @param {string} selector
 * @param {[string, Child][]} pairs
 */
function terms(selector, pairs) {
  const given = pairs.filter(([, value]) => value || value === 0);
  const term = (/** @type {[string, Child]} */ [label, value]) =>
    h('div', { key: label }, h('dt', {}, label), h('dd', {}, typeof value === 'number' ? number(value) : value));
  return h(selector, {}, given.map(term));
}

/** @param {[string, Child][]} pairs Those without a value are left out. */
export const facts = (pairs) => terms('dl.card.facts', pairs);

/** @param {[string, Child][]} pairs */
export const figures = (pairs) => terms('dl.figures', pairs);

/** @param {[Tone, Child, Child?][]} items Each has a statement, and perhaps details. */
export const findings = (items) =>
  h(
    'ul.card.findings',
    {},
    items.map(([tone, text, detail]) =>
      h(
        'li',
        {},
        h('span', { class: tone, role: 'img', 'aria-label': TONES[tone] }, icon(tone)),
        h('div', {}, text, detail && h('p.faint', {}, detail)),
      ),
    ),
  );

const TONES = { good: 'Good:', warn: 'Warning:', bad: 'Problem:', quiet: 'Note:', moving: 'In progress:' };

/**
 * Shows a message of the server, with the text between backquotes as code.
 * @param {string} text
 */
export const message = (text) =>
  sentence(text)
    .split('`')
    .map((part, index) => (index % 2 ? h('code', {}, part) : part));

/** @type {{text: string, at: number} | undefined} */
let copied;

/**
 * @param {Event} event
 * @param {string} text
 */
async function copy(event, text) {
  const code = /** @type {Element} */ (event.currentTarget).previousElementSibling;
  try {
    await navigator.clipboard.writeText(text);
  } catch {
    // Pages over plain HTTP have no clipboard, except on loopback.
    if (code) getSelection()?.selectAllChildren(code);
    if (!document.execCommand('copy')) return;
  }
  copied = { text, at: performance.now() };
  store.onchange();
}

/** @param {string} text */
export function command(text) {
  const isCopied = copied?.text === text && performance.now() - copied.at < 2000;
  const onclick = (/** @type {Event} */ event) => copy(event, text);
  return h(
    'div.command',
    {},
    h('code', {}, text),
    h(
      'button',
      { type: 'button', onclick, 'aria-label': `${isCopied ? 'Copied' : 'Copy'} ${text}`, 'aria-live': 'polite' },
      icon(isCopied ? 'good' : 'copy'),
      isCopied ? 'Copied' : 'Copy',
    ),
  );
}

/** @param {([purpose: string, command: string] | false | null | undefined)[]} all */
export const actions = (all) =>
  section(
    'Commands',
    'This page changes nothing. Copy a command to act.',
    h(
      'div.actions',
      {},
      all.map((one) => one && h('div', { key: one[0] }, h('p', {}, one[0]), command(one[1]))),
    ),
  );

/**
 * @param {Child} title
 * @param {Child} [text]
 * @param {string} [suggestion] A command.
 */
export const empty = (title, text, suggestion) =>
  h('div.empty', {}, h('p.title', {}, title), text && h('p', {}, text), suggestion && command(suggestion));

/** @param {Failure} failure */
function explanation(failure) {
  if (failure.status === 403) {
    return empty([icon('key'), 'Your identity may not see this'], message(failure.message));
  }
  if (failure.status === 404) return empty('Not found', message(failure.message));
  if (!canPass(failure)) return empty('The server refused this request', message(failure.message));
  return empty(...outage(failure));
}

/**
 * Returns what has happened to a request that can succeed later, and what to do about it.
 * @param {Failure} [failure] Absent while the answer is only late.
 * @returns {[Child, Child]}
 */
export function outage(failure) {
  if (failure?.status === 0) return [message(failure.message), 'The page keeps trying. The other servers have it too.'];
  const advice = ['The page keeps trying. ', link(page([]), 'See whether the cluster has a leader.')];
  if (!failure) return ['The answer is late.', advice];
  const isSilent = ['no-answer', 'no-leader'].includes(failure.code);
  return [isSilent ? 'The cluster does not answer.' : message(failure.message), advice];
}

/**
 * Shows a document once it has arrived, or else the reason for its absence.
 * @template T
 * @param {Resource<T>} resource
 * @param {(data: T) => Child} show
 */
export function loaded({ data, failure }, show) {
  if (data !== undefined) return show(data);
  return failure ? explanation(failure) : h('p.loading', { 'aria-busy': 'true' }, 'Loading…');
}

/**
 * Like `loaded`, for a whole page, which needs a heading in any case.
 * @template T
 * @param {Resource<T>} resource
 * @param {Child[]} trail Its last step is that heading.
 * @param {(data: T) => Child} show
 */
export const loadedPage = (resource, trail, show) => [
  resource.data === undefined && hero({ trail, title: trail.at(-1) }),
  loaded(resource, show),
];

/** @type {Map<string, string>} The page from which each later one was reached. The API pages only forwards. */
const earlier = new Map();

/**
 * Shows the links to the other pages of a list.
 * @param {string | number | null | undefined} next The cursor of the next page.
 * @param {string} [parameter] The name of that cursor in the address.
 */
export function pager(next, parameter = 'after') {
  const [isFirst, isLast] = [!current().query.has(parameter), next === null || next === undefined];
  if (isFirst && isLast) return null;
  const [own, following] = [here({}), here({ [parameter]: next })];
  const onclick = () => void earlier.set(parameter + following, own);
  // A link without a target keeps its place and the focus, so that Enter can leaf to the end.
  const step = (/** @type {string} */ text, /** @type {string | false | undefined} */ href, more = {}) =>
    h('a.button', { href, role: 'link', tabindex: href ? null : -1, 'aria-disabled': !href && 'true', ...more }, text);
  return h(
    'nav.pager',
    { 'aria-label': 'Pages' },
    step('First', !isFirst && here({ [parameter]: null })),
    step('Previous', !isFirst && earlier.get(parameter + own)),
    step('Next', !isLast && following, { onclick }),
  );
}

/**
 * Shows a field whose text leads to a page.
 * @param {string} label
 * @param {(text: string) => string} target
 * @param {string | null} [value]
 */
export function finder(label, target, value) {
  const onsubmit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    location.hash = target(String(new FormData(/** @type {HTMLFormElement} */ (event.target)).get('text')).trim());
  };
  const field = { name: 'text', type: 'search', 'aria-label': label, placeholder: label, value, spellcheck: 'false' };
  return h(
    'form.finder',
    { role: 'search', onsubmit },
    h('input', { ...field, autocomplete: 'off' }),
    h('button', {}, 'Go'),
  );
}

/**
 * Shows a share as a bar. The number stands beside it.
 * @param {number} share From 0 to 1.
 */
export const meter = (share) =>
  h('span.meter', { 'aria-hidden': 'true' }, h('span', { style: { width: `${Math.min(1, share || 0) * 100}%` } }));

/**
 * Pages a list that the API returns whole.
 * @template T
 * @param {T[]} all
 * @param {string} parameter The name of the offset in the address.
 * @param {(rows: T[]) => Child} show
 */
export function paged(all, parameter, show) {
  const from = Math.max(0, Number(current().query.get(parameter)) || 0);
  const until = from + ROWS;
  return [show(all.slice(from, until)), pager(until < all.length ? until : null, parameter)];
}

/**
 * Shows links of which one is chosen.
 * @param {string} label
 * @param {[text: Child, href: string, isChosen: boolean][]} all
 */
export const choices = (label, all) =>
  h(
    'nav.choices',
    { 'aria-label': label },
    all.map(([text, href, is]) => h('a', { href, 'aria-current': is && 'true' }, text)),
  );
