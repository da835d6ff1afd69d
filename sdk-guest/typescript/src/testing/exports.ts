// Calls the exports of a plugin as the kernel does.

import { toJson } from '../json.ts';
import type { RawRejection } from '../kernel.ts';
import { Rejection } from '../rejection.ts';
import { encode } from '../text.ts';

/** Returns a configuration as a plugin receives it. */
export function toConfiguration(settings: unknown): Uint8Array {
  return encode(settings === undefined ? '' : toJson(settings));
}

export function fromRawRejection({ code, message, details }: RawRejection): Rejection {
  return new Rejection(code, message, Object.fromEntries(details));
}

/** Calls an export, and throws its rejection as a `Rejection`. */
export function callExport<T>(call: () => T): T {
  try {
    return call();
  } catch (error) {
    throw error instanceof Error ? error : fromRawRejection(error as RawRejection);
  }
}
