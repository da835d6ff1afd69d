// The errors that a plugin returns to its callers.

import { log, type RawRejection, type Variant } from './kernel.ts';

/** The refusal of a request. Throw it: the caller receives it, and the call's writes are undone. */
export class Rejection extends Error {
  /** The code that programs check, in kebab-case, such as `held`. */
  readonly code: string;
  /** Further facts, such as the `holder` of a lock. Callers receive them as text. */
  readonly details: Readonly<Record<string, string | number | bigint>>;

  constructor(code: string, message: string, details: Rejection['details'] = {}) {
    super(message);
    this.code = code;
    this.details = details;
  }
}

const MESSAGES: Readonly<Record<string, string>> = {
  'bad-path': 'the path is invalid',
  'no-node': 'the node does not exist',
  'node-exists': 'the node already exists',
  'no-parent': 'the parent does not exist: create it first, with `ensure` or `withParent`',
  'not-empty': 'the node has children',
  'bad-version': 'the node has another version',
  'ephemeral-parent': 'an ephemeral node cannot have children',
  'owner-session-closed': "the owner's session is not open",
  'too-large': 'a limit is exceeded',
};

/** Returns the reason in the error of an import, or undefined for any other error. */
export function reasonIn(error: unknown): Variant | undefined {
  return (error as { payload?: Variant } | null)?.payload;
}

/** Converts the error of an import to a rejection about a path or name. Returns others unchanged. */
export function failed(error: unknown, subject: string): unknown {
  const reason = reasonIn(error);
  if (!reason) {
    return error;
  }
  if (reason.tag === 'other') {
    return new Rejection(String(reason.val), `${subject}: ${reason.val}`);
  }
  const parts = [subject, MESSAGES[reason.tag], reason.val];
  return new Rejection(reason.tag, parts.filter((part) => part !== undefined).join(': '));
}

/**
 * Converts anything that a plugin has thrown to a rejection for the kernel. An exception gets the
 * code `exception`, and its traceback also goes to the log.
 */
export function toRawRejection(error: unknown): RawRejection {
  if (error instanceof Rejection) {
    const details = Object.entries(error.details);
    return {
      code: error.code,
      // The interpreter aborts if it must pass half of a surrogate pair to the kernel.
      message: error.message.toWellFormed(),
      details: details.map(([name, value]) => [name, String(value).toWellFormed()]),
    };
  }
  // QuickJS throws these without memory. After a fault, the kernel uses a fresh instance.
  if (error === null || (error instanceof Error && error.name === 'InternalError')) {
    throw error;
  }
  const message = traceback(error);
  log.write(message);
  return { code: 'exception', message, details: [] };
}

/** Calls a function for an export that can reject. */
export function rejecting<T>(call: () => T): T {
  try {
    return call();
  } catch (error) {
    throw toRawRejection(error);
  }
}

/** Returns an exception with its stack, in which the places are those of the sources. */
export function traceback(error: unknown): string {
  const stack = (error instanceof Error && error.stack) || '';
  // `build.mjs` appends this to the bundle.
  const origins = (globalThis as { folkmootOrigins?: string }).folkmootOrigins?.split('\n');
  if (!origins) {
    return stack || String(error);
  }
  const places = stack.replace(
    /[^\s(]*bundle\.js:(\d+):\d+/g,
    (place, line) => origins[Number(line) - 1] || place,
  );
  return `${String(error)}\n${places}`.toWellFormed();
}
