// The documents of the API that the page shows. A page asks for them while it is drawn, and they are
// polled for as long as it does. No request waits for a change, because a browser has only six
// connections to a server.

/** @typedef {{status: number, code: string, message: string}} Failure Status 0 stands for no answer. */
/**
 * @template T
 * @typedef {object} Resource
 * @property {T} [data] The latest document. It survives failures that can pass.
 * @property {number} at The time at which it was requested, by `performance.now`.
 * @property {{data: T, at: number}} [before] The document before that one.
 * @property {boolean} [isLeaderless] Whether the latest answer came from a server without a leader.
 * @property {Failure} [failure] The failure of the latest request.
 */
/** @typedef {Resource<unknown> & {due: number, drawn: number, asked?: number, request?: AbortController}} Entry */

const POLL_MS = 2000;
/** The time without an answer after which data counts as stale. */
const LATE_MS = 4000;
/** The age from which a document permits no verdict, as after the return to a hidden tab. */
const CURRENT_MS = 15_000;
const TIMEOUT_MS = 20_000;
/** The time for which the documents of a former page are kept, so that going back is immediate. */
const KEEP_MS = 30_000;
/** Several clusters can share the origin of a proxy. */
const TOKEN = `folkmoot-token ${location.pathname}`;
/** The keys with the type `Id`. */
const IDS = /^(.*zxid|id|token|session|incarnation|ephemeral_owner|next)$/;

/** @type {Map<string, Entry>} */
const entries = new Map();
/** @type {Set<Entry>} Those of the present drawing. */
let wanted = new Set();
/** @type {Set<Entry>} Those of the drawing before. */
let shown = new Set();
let aheadMs = 0;

export const store = {
  paused: false,
  /** @type {Failure | undefined} The reason for which the server demands a token. */
  refusal: undefined,
  onchange: () => {},
};

/** Returns the time on the server's clock, which also wrote the times in the documents. */
export const now = () => Date.now() + aheadMs;

export const hasToken = () => sessionStorage.getItem(TOKEN) !== null;

/**
 * Changes the token, and forgets all that the former one has read.
 * @param {string | null} token
 */
export function setToken(token) {
  if (token === null) sessionStorage.removeItem(TOKEN);
  else sessionStorage.setItem(TOKEN, token);
  forget();
  Object.assign(store, { refusal: undefined, paused: false });
  store.onchange();
}

function forget() {
  for (const entry of entries.values()) entry.request?.abort();
  entries.clear();
}

/**
 * Returns what has arrived of a document so far.
 * @param {string} url
 * @returns {Resource<unknown>}
 */
export function use(url) {
  const entry = entries.get(url) ?? { ...neighbour(url), due: 0, drawn: 0 };
  entries.set(url, entry);
  wanted.add(entry);
  entry.drawn = performance.now();
  return entry;
}

/**
 * Returns the page of the same list that was shown last. It stays until the new page has arrived, so
 * that leafing keeps the focus and the scroll position.
 * @param {string} url
 */
function neighbour(url) {
  const list = (/** @type {string} */ url) => url.replace(/&after=[^&]*/, '');
  const [, entry] = [...entries].find(([other, entry]) => shown.has(entry) && list(other) === list(url)) ?? [];
  return { data: entry?.data, at: entry?.at ?? 0 };
}

/**
 * Draws a page, and then requests those of its documents that are due.
 * @template T
 * @param {() => T} draw
 */
export function tracking(draw) {
  [shown, wanted] = [wanted, new Set()];
  const drawn = draw();
  const time = performance.now();
  for (const [url, entry] of entries) {
    if (!wanted.has(entry)) {
      entry.request?.abort();
      Object.assign(entry, { failure: undefined, isLeaderless: undefined });
      if (time - entry.drawn > KEEP_MS) entries.delete(url);
    } else if (!entry.request && time >= entry.due && !(store.paused && entry.due > 0)) {
      void load(url, entry);
    }
  }
  return drawn;
}

/**
 * @param {string} url
 * @param {Entry} entry
 */
async function load(url, entry) {
  const [asked, request] = [performance.now(), new AbortController()];
  Object.assign(entry, { asked, request });
  const signal = AbortSignal.any([request.signal, AbortSignal.timeout(TIMEOUT_MS)]);
  const { data, failure, isLeaderless } = await get(url, signal);
  Object.assign(entry, { asked: undefined, request: undefined });
  if (!request.signal.aborted) {
    Object.assign(entry, { failure, isLeaderless });
    // A document that is expensive for the server is requested less often.
    entry.due = asked + Math.max(POLL_MS - 100, failure ? 0 : 2 * (performance.now() - asked));
    if (!failure || !canPass(failure)) {
      entry.before = entry.data === undefined || failure ? undefined : { data: entry.data, at: entry.at };
      Object.assign(entry, { data, at: asked });
    }
    if (failure?.status === 401) {
      store.refusal = failure;
      forget();
    }
  }
  store.onchange();
}

/** @param {Failure} failure */
export const canPass = ({ status }) => status === 0 || status === 429 || status >= 500;

/**
 * Replaces a rounded id by its text. A command or a link would otherwise name another grant or session.
 * @this {Record<string, unknown>}
 * @param {string} key
 * @param {unknown} value
 */
function exact(key, value) {
  if (key === 'fields' && 'ctime_ms' in this) return this.fields_text ?? value;
  const isRounded = typeof value === 'number' && value > Number.MAX_SAFE_INTEGER;
  return isRounded && IDS.test(key) ? (this[`${key}_text`] ?? value) : value;
}

/**
 * @param {string} url
 * @param {AbortSignal} signal
 * @returns {Promise<{data?: unknown, failure?: Failure, isLeaderless?: boolean}>}
 */
async function get(url, signal) {
  const token = sessionStorage.getItem(TOKEN);
  const headers = new Headers(token === null ? {} : { authorization: `Bearer ${token}` });
  try {
    const response = await fetch(url, { headers, signal, cache: 'no-store' });
    // The header has whole seconds, so a small difference says nothing.
    const ahead = Date.parse(response.headers.get('date') ?? '') + 500 - Date.now();
    if (Math.abs(ahead - aheadMs) > 2000) aheadMs = ahead;
    const isLeaderless = response.headers.has('folkmoot-stale');
    if (response.ok) return { data: JSON.parse(await response.text(), exact), isLeaderless };
    const { error } = await response.json().catch(() => ({}));
    if (error?.code) return { failure: { status: response.status, code: error.code, message: error.message } };
    return { failure: { status: 0, code: 'proxy', message: `a proxy answered with status ${response.status}` } };
  } catch {
    return { failure: { status: 0, code: 'no-connection', message: 'this server does not answer' } };
  }
}

/** @param {{asked?: number}} entry */
const isLate = ({ asked }) => asked !== undefined && performance.now() - asked > LATE_MS;

/**
 * Returns whether a document describes the present.
 * @param {Resource<unknown> & {asked?: number}} resource
 */
export const isCurrent = (resource) =>
  !store.paused && !resource.failure && !isLate(resource) && performance.now() - resource.at < CURRENT_MS;

/**
 * Returns why the page is not current, and the age of its oldest such document.
 * @returns {{failure?: Failure, ageMs?: number, isLeaderless?: boolean} | undefined}
 */
export function staleness() {
  const time = performance.now();
  const isStale = (/** @type {Entry} */ entry) =>
    entry.failure?.status === 0 ||
    entry.failure?.code === 'no-leader' ||
    (entry.data !== undefined && (entry.failure !== undefined || isLate(entry)));
  const stale = [...wanted].filter(isStale);
  if (stale.length === 0) return [...wanted].some((entry) => entry.isLeaderless) ? { isLeaderless: true } : undefined;
  const ages = stale.filter((entry) => entry.data !== undefined).map((entry) => time - entry.at);
  return { failure: stale.find((entry) => entry.failure)?.failure, ageMs: ages.length ? Math.max(...ages) : undefined };
}
