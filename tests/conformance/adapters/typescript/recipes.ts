// The commands for calls, grants and the standard recipes.

import type { Delivery, Grant, Participant } from '@folkmoot/client';

import {
  client,
  describe,
  emit,
  handlers,
  session,
  store,
  stored,
  whenAborted,
} from './protocol.js';
import type { Command } from './protocol.js';

interface Arguments {
  mount: string;
  name: string;
  operation: string;
  argument: unknown;
  wait_ms?: number;
  recipe: 'lock' | 'semaphore' | 'grant' | 'election';
  shared?: boolean;
  permits?: number;
  candidate: string;
  by_client?: boolean;
  outcome?: unknown;
  amount: number | bigint;
  item: string;
  count: number;
  participants: number;
}

/** Returns the options of a call whose only time limit is its signal. */
function limited({ signal, wait_ms }: Command & Arguments): { signal: AbortSignal } {
  if (wait_ms === undefined) return { signal };
  const limit = new AbortController();
  whenAborted(signal, () => limit.abort(signal.reason));
  setTimeout(() => limit.abort(new DOMException('wait_ms has passed', 'TimeoutError')), wait_ms);
  return { signal: limit.signal };
}

function acquire(command: Command & Arguments): Promise<Grant | undefined> {
  const { mount, name, recipe, shared, permits, wait_ms: waitMs, signal } = command;
  const options = { shared, permits, waitMs, signal };
  const own = session(command);
  if (command.by_client === true) {
    return waitMs === undefined
      ? client().lock(mount, name, options)
      : client().tryLock(mount, name, options);
  }
  if (recipe === 'grant') return own.hold({ mount, argument: { name } }, limited(command));
  if (recipe === 'election')
    return own.election(mount, name).campaign({ id: command.candidate }, { signal });
  const handle = recipe === 'lock' ? own.lock(mount, name) : own.semaphore(mount, name);
  return waitMs === undefined ? handle.acquire(options) : handle.tryAcquire(options);
}

export const recipeCommands = handlers<Arguments>({
  async call(command) {
    const { mount, operation, argument } = command;
    return { reply: await session().call(mount, operation, argument, limited(command)) };
  },

  async acquire(command) {
    const grant = await acquire(command);
    if (grant === undefined) return { token: null };
    store(command, grant);
    whenAborted(grant.signal, () => emit('stop', command.id));
    return { token: grant.token, reply: grant.reply };
  },

  safe: ({ of }) => ({ safe: stored<Grant>(of).isSafe() }),
  release: ({ of, outcome, signal }) => stored<Grant>(of).release({ outcome, signal }),

  observe({ id, mount, name, signal }) {
    // The reply follows the first leader, so that the observer has begun by then.
    return new Promise<void>((resolve, reject) => {
      const report = async () => {
        for await (const leader of session().election(mount, name).observe({ signal })) {
          emit('leader', id, {
            leader: leader?.id ?? null,
            data: leader?.data,
            token: leader?.token,
          });
          resolve();
        }
      };
      report().catch((error: Error) => {
        emit('ended', id, { code: describe(error).code });
        reject(error);
      });
    });
  },

  add: async ({ mount, amount, signal }) => ({
    total: await session().counter(mount).add(amount, { signal }),
  }),
  put: ({ mount, name, item, signal }) => session().queue(mount, name).put(item, { signal }),

  async take(command) {
    const delivery = await session().queue(command.mount, command.name).take(limited(command));
    store(command, delivery);
    return { item: delivery.item, attempt: delivery.attempt };
  },

  ack: ({ of, signal }) => stored<Delivery>(of).ack({ signal }),
  length: ({ mount, name, signal }) => session().queue(mount, name).length({ signal }),

  async latch_close({ mount, name, count, signal }) {
    await session().latch(mount, name).close(count, { signal });
  },

  async latch_count_down({ mount, name, signal }) {
    return { count: await session().latch(mount, name).countDown({ signal }) };
  },

  latch_wait: ({ mount, name, signal }) => session().latch(mount, name).wait({ signal }),

  async barrier_enter(command) {
    const { mount, name, participants, signal } = command;
    store(command, await session().barrier(mount, name).enter(participants, { signal }));
  },

  barrier_leave: ({ of, signal }) => stored<Participant>(of).leave({ signal }),
  rate_try: ({ mount, name, permits, signal }) =>
    session().rateLimit(mount, name).tryTake(permits, { signal }),
});
