// The lines of the protocol, and the objects that commands store.

import { type Client, FolkmootError, type Session, stringifyJson } from '@folkmoot/client';

export interface Command {
  id: number;
  op: string;
  of: number;
  /** The commands `cancel` and `shutdown` abort it. */
  signal: AbortSignal;
  [argument: string]: unknown;
}

/** Runs a command, and returns its reply. */
export type Handler = (command: Command) => Promise<object | void> | object | void;

/** Returns handlers that know the types of their commands' arguments. */
export function handlers<Arguments>(
  table: Record<string, (command: Command & Arguments) => ReturnType<Handler>>,
): Record<string, Handler> {
  return table as Record<string, Handler>;
}

/** An error of the program. The library cannot cure it, unless it has a cause. */
export class OwnError extends Error {}

const objects = new Map<number, unknown>();
export const opened: { client?: Client; session?: Session } = {};

export function write(line: object): void {
  process.stdout.write(`${stringifyJson(line)}\n`);
}

export function emit(event: string, of: number, fields: object = {}): void {
  write({ event, of, ...fields });
}

export function store(command: Command, value: unknown): void {
  objects.set(command.id, value);
}

export function stored<T>(id: number): T {
  return objects.get(id) as T;
}

export function client(): Client {
  return opened.client as Client;
}

/** Returns the session that the command names in `of`, or else the adapter's. */
export function session(command?: Command): Session {
  return command?.of === undefined ? (opened.session as Session) : stored(command.of);
}

/** Calls `react` when a signal aborts, or now if it has. */
export function whenAborted(signal: AbortSignal, react: () => void): void {
  if (signal.aborted) react();
  else signal.addEventListener('abort', react);
}

export function describe(error: unknown, signal?: AbortSignal): Record<string, unknown> {
  if (error instanceof OwnError) {
    const { message } = error;
    return { code: 'service-ended', retryable: false, outcome_unknown: false, message };
  }
  if (!(error instanceof FolkmootError)) throw error;
  const { retryable, outcomeUnknown, message } = error;
  const isCancelled = signal?.aborted === true && error.cause === signal.reason;
  const code = isCancelled ? 'cancelled' : error.code;
  return { code, retryable, outcome_unknown: outcomeUnknown, message };
}
