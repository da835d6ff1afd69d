// The names of queues and of their entries, which are the same as in the SDK for Rust.

import { Rejection } from './rejection.ts';
import { encode } from './text.ts';

/** The parent of all entries. */
export const QUEUE = 'queue';
/** The number of digits that the kernel appends to the names of sequential nodes. */
const NUMBER_DIGITS = 20;
const BYTES_MAX = 200;
/** The maximum length of a name with slashes as the name of a node. */
const ENCODED_BYTES_MAX = 220;
const PRIORITY_MAX = 2 ** 32 - 1;

/** Names that need no further checks. */
const SIMPLE = /^\w[\w.:-]{0,199}$/;
/** The separator of an entry's position, control characters, and halves of surrogate pairs. */
const FORBIDDEN = /[#\p{Cc}\p{Cs}]/u;
/** The rest of an entry's name: the separator, the priority if there is one, and the number. */
const POSITION = /^#(-\d{10}-)?\d{20}$/;

/**
 * The name of a queue, and of the lock that its requests wait for: 1 to 200 bytes without `#` and
 * control characters. No part between slashes can be empty, `.` or `..`.
 *
 * The name of a node has no slash. So `db/migrate` has the form `#db~migrate` there, which is also
 * its form in a template such as `holders/${name}`.
 */
export class QueueName {
  /** The name as clients and configurations have it. */
  readonly original: string;
  /** The name as nodes have it. */
  readonly node: string;

  private constructor(original: string, node: string) {
    this.original = original;
    this.node = node;
  }

  /** Validates a name in either form, or throws a rejection `bad-name`. */
  static parse(name: string): QueueName {
    const parsed = QueueName.#fromClient(name) ?? QueueName.#fromNode(name);
    if (!parsed) {
      const message =
        "invalid name: use 1 to 200 bytes without '#' and control characters, and no part " +
        "between slashes that is empty, '.' or '..'";
      throw new Rejection('bad-name', message, { name });
    }
    return parsed;
  }

  /** Returns the name in the path of a grant or an entry: `holders/NAME` or `holders/NAME#7`. */
  static fromPath(path: string): QueueName | undefined {
    const node = path.slice(path.lastIndexOf('/') + 1);
    return QueueName.#fromNode(node.slice(0, endOfName(node)));
  }

  /** Returns the queue of an entry, or undefined for any other text, such as a recipe's own memo. */
  static fromEntry(entry: string): QueueName | undefined {
    const end = endOfName(entry);
    return POSITION.test(entry.slice(end)) ? QueueName.#fromNode(entry.slice(0, end)) : undefined;
  }

  static #fromClient(name: string): QueueName | undefined {
    if (SIMPLE.test(name)) {
      return new QueueName(name, name);
    }
    const isValid =
      name.length <= BYTES_MAX &&
      encode(name).length <= BYTES_MAX &&
      !FORBIDDEN.test(name) &&
      !name.split('/').some((part) => part === '' || part === '.' || part === '..');
    if (!isValid || !name.includes('/')) {
      return isValid ? new QueueName(name, name) : undefined;
    }
    const node = `#${name.replaceAll('%', '%25').replaceAll('~', '%7E').replaceAll('/', '~')}`;
    return encode(node).length <= ENCODED_BYTES_MAX ? new QueueName(name, node) : undefined;
  }

  static #fromNode(node: string): QueueName | undefined {
    const original = node.startsWith('#')
      ? node.slice(1).replaceAll('~', '/').replaceAll('%7E', '~').replaceAll('%25', '%')
      : node;
    const name = QueueName.#fromClient(original);
    return name?.node === node ? name : undefined;
  }

  toString(): string {
    return this.node;
  }

  toJSON(): string {
    return this.original;
  }
}

/** Returns the index of the separator that follows the queue's name in the name of a node. */
function endOfName(node: string): number {
  const end = node.indexOf('#', 1);
  return end === -1 ? node.length : end;
}

/** Returns whether a path below the mount is that of an entry. */
export function isInQueue(path: string): boolean {
  return path === QUEUE || path.startsWith(`${QUEUE}/`);
}

/** Returns the name of a new entry, without its number. `-` sorts before all digits. */
export function entryPrefix(name: QueueName, priority: number): string {
  if (!Number.isInteger(priority) || priority < 0 || priority > PRIORITY_MAX) {
    throw new RangeError(`the priority ${priority} is not an integer from 0 to ${PRIORITY_MAX}`);
  }
  const position = priority === 0 ? '' : `-${String(PRIORITY_MAX - priority).padStart(10, '0')}-`;
  return `${name.node}#${position}`;
}

/** Returns whether a new entry sorts before an existing one of its queue, whatever its number is. */
export function sortsBefore(prefix: string, entry: string): boolean {
  return prefix + '9'.repeat(NUMBER_DIGITS) < entry;
}
