// Addresses. Those of pages are fragments, and those of the API are relative, so that both work
// below any prefix of a proxy.

/** @typedef {Record<string, string | number | boolean | null | undefined>} Query */
/** @typedef {{parts: string[], query: URLSearchParams}} Route */

/**
 * @param {(string | number)[]} parts
 * @param {Query} query
 */
function address(parts, query) {
  const given = Object.entries(query).filter(([, value]) => value !== null && value !== undefined && value !== '');
  const search = new URLSearchParams(given.map(([name, value]) => [name, String(value)])).toString();
  return parts.map(encodeURIComponent).join('/') + (search && `?${search}`);
}

/**
 * Returns the address of a page.
 * @param {(string | number)[]} parts
 * @param {Query} [query]
 */
export const page = (parts, query = {}) => `#/${address(parts, query)}`;

/**
 * Returns the address of a document of the API.
 * @param {(string | number)[]} parts
 * @param {Query} [query]
 */
export const api = (parts, query = {}) => `v1/${address(parts, query)}`;

/**
 * Returns the names in a path. A browser would resolve dots, and so leave the API.
 * @param {string} path
 */
export const names = (path) => path.split('/').filter((name) => !['', '.', '..'].includes(name));

/** @returns {Route} */
export function current() {
  const [path = '', ...search] = location.hash.slice(1).split('?');
  return { parts: names(decoded(path)), query: new URLSearchParams(search.join('?')) };
}

/** Returns the address of the current page, without the parameters that only filter or page it. */
export function subject() {
  const { parts, query } = current();
  return page(parts, Object.fromEntries(['name', 'member', 'directory'].map((key) => [key, query.get(key)])));
}

/** @param {string} text */
function decoded(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

/**
 * Returns the address of the current page with other parameters.
 * @param {Query} changes
 */
export function here(changes) {
  const { parts, query } = current();
  return page(parts, { ...Object.fromEntries(query), ...changes });
}
