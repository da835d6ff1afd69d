// A worker in TypeScript. It shares a partition map with the workers in the other languages.

import { once } from 'node:events';

import {
  Client,
  type FolkmootError,
  type OwnedPartition,
  type Session,
  configFromEnvironment,
} from '@folkmoot/client';

const [id, seconds = '10', ...rest] = process.argv.slice(2);
if (id === undefined || rest.length > 0) {
  console.error('usage: worker ID [SESSION_TIMEOUT_SECONDS]');
  process.exit(2);
}

const shutdown = new AbortController();
for (const signal of ['SIGINT', 'SIGTERM']) {
  process.once(signal, () => {
    console.log(`${id} stopping`);
    shutdown.abort();
  });
}

const sessionTimeoutMs = Number(seconds) * 1000;
await using client = new Client({ ...configFromEnvironment(), sessionTimeoutMs });
const settings = await client
  .cache('/settings', { signal: shutdown.signal })
  .catch((error: unknown) => {
    // A worker that is stopped before it has reached the cluster has nothing to hand over.
    if (shutdown.signal.aborted) process.exit(0);
    throw error;
  });

// The client calls this function again with a new session if the present one expires.
await client.run(
  async (session, stop) => {
    const spec = { address: `${id}.example:9000` };
    await using me = await session.group('workers').join(id, spec, { signal: stop });
    await using owner = await me.own({ serve: (partition) => serve(session, partition) });
    await Promise.race([aborted(stop), aborted(owner.signal)]);
    owner.signal.throwIfAborted();
  },
  { signal: shutdown.signal },
);

/** Runs while the worker owns a partition. The next owner begins when it has returned. */
async function serve(session: Session, partition: OwnedPartition): Promise<void> {
  console.log(`${id} assigned ${partition.id} ${partition.token}`);
  const prefix = settings.get('/settings/prefix')?.text ?? 'entry-';
  try {
    // The guard refuses the write if another worker has become the owner in the meantime.
    await session.create(`/handovers/${prefix}`, `${id} ${partition.id} ${partition.token}`, {
      sequential: true,
      guards: [partition.guard],
      signal: partition.leaseSignal,
    });
  } catch (error) {
    console.error(`${id} cannot record its partition: ${String(error)}`);
  }

  await aborted(partition.signal);
  const { code } = partition.signal.reason as FolkmootError;
  const isHandedOver = code === 'revoked' || code === 'member-left';
  console.log(`${id} ${isHandedOver ? 'revoked' : 'lost'} ${partition.id}`);
}

async function aborted(signal: AbortSignal): Promise<void> {
  if (!signal.aborted) await once(signal, 'abort');
}
