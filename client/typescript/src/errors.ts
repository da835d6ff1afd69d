import { codes, cures } from './codes.js';

/** The flags and facts of a {@link FolkmootError}. */
export interface ErrorFacts {
  retryable?: boolean | undefined;
  outcomeUnknown?: boolean | undefined;
  details?: Record<string, unknown> | undefined;
  cause?: unknown;
}

/** The codes that are retryable when the client itself reports them. */
const passing = new Set<string>([
  codes.NO_ANSWER,
  codes.NO_SERVER_REACHABLE,
  codes.TOO_FEW_REPLICAS,
]);

/**
 * The error of every call. If your signal has ended the call, `cause` is the signal's reason, and
 * the code is `no-answer` if the call has no effect, and otherwise `outcome-unknown`.
 */
export class FolkmootError extends Error {
  override readonly name = 'FolkmootError';
  /** One of {@link codes}, or the code with which a plugin has rejected the call. */
  readonly code: string;
  /** Whether the same call can succeed later, and is safe to repeat. */
  readonly retryable: boolean;
  /**
   * Whether the request may have taken effect. It does so before the session's next read or write,
   * or never.
   */
  readonly outcomeUnknown: boolean;
  /**
   * Further facts: those of a plugin's rejection, the node's `version` for `bad-version`, and for
   * `multi-refused` the `index` of the refused operation, its `branch`, and its code in `cause`.
   */
  readonly details: Readonly<Record<string, unknown>>;

  constructor(code: string, message: string, facts: ErrorFacts = {}) {
    super(message, facts.cause === undefined ? {} : { cause: facts.cause });
    this.code = code;
    this.retryable = facts.retryable ?? passing.has(code);
    this.outcomeUnknown = facts.outcomeUnknown ?? code === codes.OUTCOME_UNKNOWN;
    this.details = facts.details ?? {};
  }
}

export function hasCode(error: unknown, code: string): boolean {
  return error instanceof FolkmootError && error.code === code;
}

/** Returns the error in the body of a response, if it has one. */
export function errorIn(body: unknown): FolkmootError | undefined {
  const error = (body as { error?: Record<string, unknown> } | null | undefined)?.error;
  if (typeof error?.code !== 'string') return undefined;
  const { code, message, retryable, outcome_unknown, details, ...facts } = error;
  return new FolkmootError(code, String(message), {
    retryable: retryable === true,
    outcomeUnknown: outcome_unknown === true,
    details: { ...facts, ...(details as object | undefined) },
  });
}

/** Returns the error of a call without an effect, whose signal has aborted with `reason`. */
export function gaveUp(reason: unknown, last?: FolkmootError, situation = ''): FolkmootError {
  if (hasCode(reason, codes.SESSION_ENDED)) return reason as FolkmootError;
  const attempt = last === undefined ? '' : `; the last attempt: ${last.message}`;
  const message = `the call has given up${situation}: ${messageOf(reason)}${attempt}`;
  return new FolkmootError(codes.NO_ANSWER, message, { cause: reason });
}

/** Returns the same error for a request that may have taken effect. */
export function withUnknownOutcome(error: FolkmootError): FolkmootError {
  const code = error.code === codes.NO_ANSWER ? codes.OUTCOME_UNKNOWN : error.code;
  return new FolkmootError(code, `the request may have taken effect: ${error.message}`, {
    retryable: false,
    outcomeUnknown: true,
    // A service recognises the end of its session among the causes.
    cause: error.code === codes.SESSION_ENDED ? error : error.cause,
  });
}

export function asError(thrown: unknown): Error {
  return thrown instanceof Error ? thrown : new Error(textOf(thrown), { cause: thrown });
}

/** Never throws, unlike `String` for an object without a prototype. */
function textOf(value: unknown): string {
  try {
    return String(value);
  } catch {
    return 'an object without a text';
  }
}

export function messageOf(error: unknown): string {
  return asError(error).message;
}

/** Returns an error and its causes. Of a failed disposal, the error that it has hidden counts. */
export function causesOf(error: unknown): unknown[] {
  const causes: unknown[] = [];
  for (let next = error; next !== undefined && !causes.includes(next);) {
    causes.push(next);
    if (!(next instanceof Error)) break;
    next = 'suppressed' in next ? next.suppressed : next.cause;
  }
  return causes;
}

/** Returns one line with the messages of an error and its causes. */
export function describe(error: unknown): string {
  let line = '';
  for (const cause of causesOf(error)) {
    if (line.includes(messageOf(cause))) continue;
    const code = cause instanceof FolkmootError ? ` (${cause.code})` : '';
    line += `${line === '' ? '' : ': '}${messageOf(cause)}${code}`;
  }
  return line;
}

/** Whether an error is that with which a signal ends a wait. */
export function isCancellation(error: unknown): boolean {
  return causesOf(error).some((cause) => cause instanceof Error && cause.name === 'AbortError');
}

/**
 * Returns what lets another attempt succeed, or undefined if that needs a change of the program.
 */
export function cureOf(error: unknown): 'time' | 'operator' | undefined {
  const own = causesOf(error).find((cause) => cause instanceof FolkmootError);
  if (own === undefined) return isCancellation(error) ? 'time' : undefined;
  const cure = cures.get(own.code) ?? cures.get(String(own.details.cause));
  if (own.retryable || cure === 'new-session') return 'time';
  // Without the flag `retryable`, this code stands for a refused certificate.
  return own.code === codes.NO_SERVER_REACHABLE ? 'operator' : cure;
}
