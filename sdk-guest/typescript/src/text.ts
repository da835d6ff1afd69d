// Converts between text and UTF-8.
//
// QuickJS has no `TextEncoder`, and a loop in JavaScript costs 2,000 units of fuel for each byte. So the
// kernel converts for a recipe. Policies, the top level of a module and tests chain native functions
// instead, through a string with one character for each byte. That costs about 500 units for each byte.

/// <reference lib="esnext.typedarrays" />

import type { Conversions } from './kernel.ts';

declare function atob(text: string): string;
declare function btoa(text: string): string;

const EMPTY = new Uint8Array();

let kernel: Conversions | undefined;

/** Leaves all later conversions to the kernel, if it offers them. */
export function convertWith(conversions: Conversions | undefined): void {
  kernel = conversions;
}

/** Returns the bytes of a text. Half of a surrogate pair becomes U+FFFD. */
export function encode(text: string): Uint8Array {
  if (text === '') {
    return EMPTY;
  }
  if (kernel) {
    return kernel.encode(text.toWellFormed());
  }
  const characters = unescape(encodeURIComponent(text.toWellFormed()));
  return Uint8Array.fromBase64(btoa(characters));
}

/** Returns the text in some bytes, or undefined if they are not UTF-8. */
export function decode(bytes: Uint8Array): string | undefined {
  if (kernel) {
    return kernel.decode(bytes) ?? undefined;
  }
  const characters = atob(bytes.toBase64());
  try {
    return decodeURIComponent(escape(characters));
  } catch (error) {
    if (error instanceof URIError) {
      return undefined;
    }
    throw error;
  }
}
