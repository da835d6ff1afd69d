import { cureOf, describe } from './errors.js';

/** The destination of the failures that no call returns. `console`, pino and winston all fit. */
export interface Logger {
  /** Gets each failed attempt that the client repeats by itself. */
  debug?(message: string): void;
  warn(message: string): void;
  error(message: string): void;
}

type Fields = Record<string, unknown>;

const standardError: Logger = {
  warn: (message) => console.warn(message),
  error: (message) => console.error(message),
};

/** Writes lines with fields to a logger. */
export class Log {
  constructor(private readonly logger: Logger = standardError) {}

  debug(message: string, fields?: Fields): void {
    this.#write('debug', message, fields);
  }

  warn(message: string, fields?: Fields): void {
    this.#write('warn', message, fields);
  }

  error(message: string, fields?: Fields): void {
    this.#write('error', message, fields);
  }

  #write(level: keyof Logger, message: string, fields: Fields = {}): void {
    const facts = Object.entries(fields).map(([name, value]) => `; ${name}: ${describe(value)}`);
    try {
      this.logger[level]?.(`folkmoot: ${message}${facts.join('')}`);
    } catch {
      // A broken logger must not end a session or a service.
    }
  }
}

/** Selects the failures of one outage that deserve a warning. */
export class Outage {
  #hasFailure = false;
  #hasRefusal = false;

  /** Returns true for the first failure, and for the first refusal, which an operator must cure. */
  isNews(error: unknown): boolean {
    const isRefusal = cureOf(error) !== 'time';
    const isKnown = isRefusal ? this.#hasRefusal : this.#hasFailure;
    this.#hasFailure = true;
    this.#hasRefusal ||= isRefusal;
    return !isKnown;
  }
}
