// The adapter of the TypeScript client. The README of the suite describes its protocol.

import { createInterface } from 'node:readline';

import { Client, configFromEnvironment, parseJson } from '@folkmoot/client';

import { groupCommands } from './groups.js';
import { nodeCommands } from './nodes.js';
import { client, describe, emit, handlers, opened, session, store, write } from './protocol.js';
import type { Command } from './protocol.js';
import { recipeCommands } from './recipes.js';
import { serviceCommands } from './services.js';

interface Arguments {
  timeout_ms: number;
  request_timeout_ms?: number;
  shutdown_timeout_ms?: number;
  exit_on_overrun?: boolean;
}

const running = new Map<number, AbortController>();

// The client's default logger is the console.
console.warn = (message: string) => write({ event: 'log', level: 'warning', message });
console.error = (message: string) => write({ event: 'log', level: 'error', message });

const sessionCommands = handlers<Arguments>({
  async open(command) {
    opened.client = new Client({
      ...configFromEnvironment(),
      sessionTimeoutMs: command.timeout_ms,
      requestTimeoutMs: command.request_timeout_ms,
      shutdownTimeoutMs: command.shutdown_timeout_ms,
      exitOnOverrun: command.exit_on_overrun,
    });
    opened.session = await client().newSession();
    return { session: session().id };
  },

  async session(command) {
    const shared = await client().session({ signal: command.signal });
    store(command, shared);
    return { session: shared.id };
  },

  async until_signal({ id }) {
    await new Promise((resolve) => {
      process.once('SIGINT', resolve).once('SIGTERM', resolve);
      emit('waiting', id);
    });
    await session().close();
  },

  close: () => session().close(),
  close_client: () => client().close(),
  cancel: ({ of }) => running.get(of)?.abort(),
  shutdown: ({ of }) => running.get(of)?.abort(),
  cluster_id: async ({ signal }) => ({ cluster: await client().clusterId({ signal }) }),
});

const commands = {
  ...sessionCommands,
  ...nodeCommands,
  ...recipeCommands,
  ...serviceCommands,
  ...groupCommands,
};

async function run(line: string): Promise<void> {
  const controller = new AbortController();
  const command = { ...(parseJson(line) as Command), signal: controller.signal };
  running.set(command.id, controller);
  try {
    const handler = commands[command.op];
    if (handler === undefined) throw new Error(`unknown operation ${command.op}`);
    write({ id: command.id, ok: (await handler(command)) ?? {} });
  } catch (error) {
    write({ id: command.id, error: describe(error, command.signal) });
  }
}

createInterface({ input: process.stdin })
  .on('line', (line) => void run(line))
  .on('close', () => process.exit());
