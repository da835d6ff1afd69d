// The documents of the API, with their types.

import { api, names } from './route.js';
import { use } from './store.js';

/** @import * as Api from './api.js' */
/** @import { Query } from './route.js' */
/** @template T @typedef {import('./store.js').Resource<T>} Resource */

/**
 * @template T
 * @param {(string | number)[]} parts
 * @param {Query} [query]
 */
const get = (parts, query) => /** @type {Resource<T>} */ (use(api(parts, query)));

/** Returns the parameter with which nodes are read linearizably, unless the server has no leader. */
const recency = () => (get(['whoami']).isLeaderless ? { stale: true } : {});

export const read = {
  /** @type {() => Resource<Api.Whoami>} */
  whoami: () => get(['whoami']),
  /** @type {() => Resource<Api.Status>} */
  status: () => get(['status']),
  /** @type {(query: Query) => Resource<Api.Get['/v1/sessions']>} */
  sessions: (query) => get(['sessions'], query),
  /** @type {(query: Query) => Resource<Api.Get['/v1/sessions/ended']>} */
  ended: (query) => get(['sessions', 'ended'], query),
  /** @type {(id: string) => Resource<Api.SessionDetail>} */
  session: (id) => get(['sessions', id]),
  /** @type {(query: Query) => Resource<Api.Get['/v1/mounts']>} */
  mounts: (query) => get(['mounts'], query),
  /** @type {(path: string, query: Query) => Resource<Api.MountTables>} */
  mount: (path, query) => get(['mounts', ...names(path)], query),
  /** @type {() => Resource<Api.Plugins>} */
  plugins: () => get(['plugins']),
  /** @type {(query: Query) => Resource<Api.Get['/v1/groups']>} */
  groups: (query) => get(['groups'], query),
  /** @type {(group: string, query: Query) => Resource<Api.GroupDetail>} */
  group: (group, query) => get(['groups', group], query),
  /** @type {(group: string, query: Query) => Resource<Api.MapPage>} */
  map: (group, query) => get(['groups', group, 'map'], query),
  /** @type {(group: string, cells: number) => Resource<Api.Overview>} */
  overview: (group, cells) => get(['groups', group, 'map', 'overview'], { cells }),
  /** @type {(group: string, query: Query) => Resource<Api.Ranges>} */
  ranges: (group, query) => get(['groups', group, 'map', 'ranges'], query),
  /** @type {(group: string, partition: string) => Resource<Api.Explanation>} */
  explanation: (group, partition) => get(['groups', group, 'explain'], { partition }),
  /** @type {(parts: string[]) => Resource<Api.Node>} */
  node: (parts) => get(['nodes', ...parts], recency()),
  /** @type {(parts: string[], query: Query) => Resource<Api.Children>} */
  children: (parts, query) => get(['children', ...parts], { ...query, ...recency() }),
};
