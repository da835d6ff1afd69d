import { ignore, onAbort, sleep } from './async.js';
import type { Client } from './client.js';
import { now } from './lease.js';

/** Lets work obey a stop that arrives together with the end of its lease, as after a pause. */
const OVERRUN_GRACE_MS = 1000;
/** Lets work return from a call that the end of its lease has interrupted, such as a last write. */
const RETURN_GRACE_MS = 250;
/** EX_SOFTWARE of sysexits.h. */
const OVERRUN_STATUS = 70;

/** Reports the work of one service that outlasts its lease. */
export class Overruns {
  /**
   * The functions that overrun now. Only the first is logged: a member loses all partitions at
   * once.
   */
  readonly #overrunning = new Set<unknown>();

  constructor(
    private readonly client: Client,
    private readonly what: string,
  ) {}

  /**
   * Observes work until the result is called. `isExcused` tells whether the lease has ended without
   * a loss, or the program has closed the session.
   */
  watch(stop: AbortSignal, lease: AbortSignal, isExcused: () => boolean): () => void {
    const running = new AbortController();
    const judge = async (stoppedAt: number) => {
      const graceMs = Math.max(stoppedAt + OVERRUN_GRACE_MS - now(), RETURN_GRACE_MS);
      if (!(await sleep(graceMs, running.signal)) || isExcused()) return;
      if (this.#overrunning.add(running).size === 1) this.#report();
    };
    let ignoreLease = ignore;
    const ignoreStop = onAbort(stop, () => {
      const stoppedAt = now();
      ignoreLease = onAbort(lease, () => void judge(stoppedAt));
    });
    return () => {
      ignoreStop();
      ignoreLease();
      running.abort();
      this.#overrunning.delete(running);
    };
  }

  #report(): void {
    const { log, settings } = this.client;
    const problem = `the work of ${this.what} outlasts its lease, and can overlap with its successor`;
    if (settings.exitOnOverrun !== true) {
      return log.error(`${problem}: return at the stop, or set exitOnOverrun to end the process`);
    }
    log.error(`${problem}: the process ends, because exitOnOverrun is set`);
    process.exit(OVERRUN_STATUS);
  }
}
