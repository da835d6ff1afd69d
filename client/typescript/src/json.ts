import { codes } from './codes.js';
import { FolkmootError, messageOf } from './errors.js';

/** An integer in JSON. It is a `number` if that is exact, and otherwise a `bigint`. */
export type Integer = number | bigint;

/** Is like `JSON.parse`, but returns a `bigint` for each integer that a `number` would round. */
export function parseJson(text: string): unknown {
  // A reviver is slow, and a shorter integer needs none.
  return JSON.parse(text, /\d{16}/.test(text) ? readBigInteger : undefined);
}

function readBigInteger(_key: string, value: unknown, { source = '' }): unknown {
  const isRounded = typeof value === 'number' && !Number.isSafeInteger(value);
  return isRounded && /^-?\d+$/.test(source) ? BigInt(source) : value;
}

/** Is like `JSON.stringify`, but writes a `bigint` as a number, with all its digits. */
export function stringifyJson(value: unknown): string {
  try {
    return JSON.stringify(value, writeBigInteger) ?? 'null';
  } catch (cause) {
    const message = `JSON cannot represent the value: ${messageOf(cause)}`;
    throw new FolkmootError(codes.BAD_ARGUMENTS, message, { cause });
  }
}

function writeBigInteger(this: Record<string, unknown>, key: string, value: unknown): unknown {
  // `value` is a string already if the program has defined `BigInt.prototype.toJSON`.
  const original = this[key];
  // eslint-disable-next-line @typescript-eslint/no-unsafe-call -- The linter's compiler lacks `rawJSON`.
  return typeof original === 'bigint' ? JSON.rawJSON(String(original)) : value;
}
