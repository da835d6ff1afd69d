import { setTimeout as sleep } from 'node:timers/promises';

/** Time limits of a client that an overloaded machine does not exceed. */
export const generous = {
  sessionTimeoutMs: 60_000,
  connectTimeoutMs: 60_000,
  requestTimeoutMs: 60_000,
  shutdownTimeoutMs: 60_000,
};

export async function until(signal: AbortSignal, isMet: () => unknown): Promise<void> {
  while (!(await isMet())) await sleep(10, undefined, { signal });
}
