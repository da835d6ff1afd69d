import { codes } from './codes.js';
import { FolkmootError } from './errors.js';

/** The value of a node: bytes, or text that is stored as UTF-8. */
export type Data = string | Uint8Array;

/** The form of a value in JSON. */
export interface WireValue {
  data?: string;
  data_hex?: string;
}

/** The value of a node. */
export class Value {
  /** Do not modify these bytes: a cache gives the same ones to all readers. */
  readonly data: Buffer;

  /** @internal */
  constructor({ data, data_hex }: WireValue) {
    this.data = data_hex === undefined ? Buffer.from(data ?? '') : Buffer.from(data_hex, 'hex');
  }

  /** The bytes as UTF-8. */
  get text(): string {
    return this.data.toString();
  }
}

/** Refuses what only JavaScript lets through. */
export function checkData(data: Data): Data {
  if (typeof data !== 'string' && !(data instanceof Uint8Array)) {
    const message = 'a value must be a string or a Uint8Array: use JSON.stringify for an object';
    throw new FolkmootError(codes.BAD_ARGUMENTS, message);
  }
  return data;
}

export function wireValue(data: Data): WireValue {
  checkData(data);
  // JSON needs six bytes for a control character, so a large value could exceed the limit of a
  // body.
  const isPlainText = typeof data === 'string' && !/[^\P{Cc}\n\t]|\p{Cs}/u.test(data);
  return isPlainText ? { data } : { data_hex: Buffer.from(data).toString('hex') };
}

/**
 * Refuses a path that would name another node after its way through a URL. The cluster checks the
 * rest.
 */
export function checkPath(path: string): string {
  if (
    typeof path !== 'string' ||
    !path.startsWith('/') ||
    /\/\/|\/\.\.?(\/|$)|\p{Cs}/u.test(path)
  ) {
    const message = `the path ${JSON.stringify(path)} is invalid: write one such as /app/config`;
    throw new FolkmootError(codes.BAD_PATH, message);
  }
  return path;
}

export function checkMount(mount: string): string {
  return checkPath(mount).replace(/(?<=.)\/$/, '');
}

type Parameter = string | number | boolean | undefined;

/** Returns the URL of a route for a node, with the parameters that are not undefined. */
export function route(
  name: string,
  path: string,
  query: Record<string, Parameter | Parameter[]> = {},
): string {
  const parameters = new URLSearchParams();
  for (const [key, values] of Object.entries(query)) {
    for (const value of [values].flat()) {
      if (value !== undefined) parameters.append(key, String(value));
    }
  }
  const escaped = checkPath(path).split('/').map(encodeURIComponent).join('/');
  return `/v1/${name}${escaped}${parameters.size > 0 ? '?' : ''}${parameters.toString()}`;
}
