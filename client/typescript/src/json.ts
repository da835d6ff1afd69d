import { randomUUID } from 'node:crypto';

import { codes } from './codes.js';
import { FolkmootError, messageOf } from './errors.js';

/** An integer in JSON. It is a `number` if that is exact, and otherwise a `bigint`. */
export type Integer = number | bigint;

// The JSON functions of Node 20 know no big integers, so these pass through them as marked strings.
// The mark is random, so that no data can have it.
const MARK = randomUUID();
const MARKED = new RegExp(`"${MARK}(-?\\d+)"`, 'g');
/** A pattern for whole strings would overflow the stack at millions of escapes. */
const ESCAPE_QUOTE_OR_NUMBER = /\\.|"|-?\d[\d.eE+-]*/g;

/** Is like `JSON.parse`, but returns a `bigint` for each integer that a `number` would round. */
export function parseJson(text: string): unknown {
  if (!/\d{16}/.test(text)) return JSON.parse(text);
  let isInString = false;
  const marked = text.replace(ESCAPE_QUOTE_OR_NUMBER, (token) => {
    if (token === '"') isInString = !isInString;
    if (isInString) return token;
    const isBig = /^-?[1-9]\d{15,}$/.test(token) && !Number.isSafeInteger(Number(token));
    return isBig ? `"${MARK}${token}"` : token;
  });
  return JSON.parse(marked, (_, value: unknown) =>
    typeof value === 'string' && value.startsWith(MARK) ? BigInt(value.slice(MARK.length)) : value,
  );
}

/** Is like `JSON.stringify`, but writes a `bigint` as a number, with all its digits. */
export function stringifyJson(value: unknown): string {
  try {
    const text = JSON.stringify(value, markBigInteger) as string | undefined;
    return text?.replace(MARKED, '$1') ?? 'null';
  } catch (cause) {
    const message = `JSON cannot represent the value: ${messageOf(cause)}`;
    throw new FolkmootError(codes.BAD_ARGUMENTS, message, { cause });
  }
}

function markBigInteger(this: Record<string, unknown>, key: string, value: unknown): unknown {
  // `value` is a string already if the program has defined `BigInt.prototype.toJSON`.
  const original = this[key];
  return typeof original === 'bigint' ? `${MARK}${original}` : value;
}
