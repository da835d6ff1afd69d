// The time that disposals get from the shutdown timeout, on a simulated clock.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';

import { sleep } from '../src/async.js';
import { Log } from '../src/log.js';
import { Budgets, beginDisposal } from '../src/shutdown.js';

const SHUTDOWN_TIMEOUT_MS = 5000;
const ANSWER_MS = 2000;
const TICK_MS = 500;

test('overlapping disposals do not use up the timeout while the cluster answers', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout', 'Date'], now: Date.now() });
  // The clock of leases reads both clocks, and a real pause of the process must not count.
  const origin = Date.now() - performance.now();
  t.mock.method(performance, 'now', () => Date.now() - origin);
  const budgets = new Budgets(SHUTDOWN_TIMEOUT_MS, new Log());
  const confirmations: boolean[] = [];
  for (let ms = 0; ms < 3 * SHUTDOWN_TIMEOUT_MS; ms += TICK_MS) {
    // Each piece of work begins with the answer to its request for a lock.
    budgets.recordRecovery();
    const waited = beginDisposal(budgets).waitFor(sleep(ANSWER_MS), t.signal);
    void waited.then((isConfirmed) => confirmations.push(isConfirmed));
    await setImmediate();
    t.mock.timers.tick(TICK_MS);
    await setImmediate();
  }
  assert.deepEqual(new Set(confirmations), new Set([true]));
});
