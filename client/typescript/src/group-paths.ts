import { codes } from './codes.js';
import { FolkmootError } from './errors.js';

/** Returns a name that the cluster accepts. Other names could change the meaning of a URL. */
export function checked(name: string): string {
  if (typeof name === 'string' && /^(?!\.\.?$)[\w.:-]+$/.test(name)) return name;
  const message = `invalid name '${name}': use letters, digits, '-', '_', '.' and ':'`;
  throw new FolkmootError(codes.BAD_MEMBER, message);
}

/** Returns the path of a group's node. */
export const groupPath = (group: string) => `/folkmoot/groups/${checked(group)}`;

/** Returns the route of a group in the HTTP API. */
export const groupRoute = (group: string) => `/v1/groups/${checked(group)}`;
