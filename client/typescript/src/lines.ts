import { Backlog } from './async.js';

/**
 * A session's requests for exclusive locks that wait in the cluster, by lock.
 *
 * The server orders only the holds that one request lists. In a session with more holds than that,
 * a caller that loops would starve the others, unless it waits for these requests before it asks.
 */
export class Lines {
  readonly #lines = new Map<string, Backlog>();

  /** Records a request until its wait has ended. */
  add(lock: string, wait: Promise<unknown>): void {
    const line = this.#lines.getOrInsertComputed(lock, () => new Backlog());
    line.add(wait);
    const tidy = () => {
      if (this.#lines.get(lock)?.isEmpty === true) this.#lines.delete(lock);
    };
    wait.then(tidy, tidy);
  }

  /** Returns a promise of the end of the present waits, if there are any. */
  ahead(lock: string): Promise<unknown> | undefined {
    return this.#lines.get(lock)?.done();
  }
}
