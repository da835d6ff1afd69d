// A web service whose instances number invoices, without gaps or duplicates. The README shows how
// to run it.

import { once } from 'node:events';
import { createServer, type IncomingMessage } from 'node:http';
import type { AddressInfo } from 'node:net';

import { Client, configFromEnvironment, FolkmootError } from '@folkmoot/client';

const LAST_NUMBER = '/last-invoice';
const LOCK_TIMEOUT_MS = 30_000;

// All requests share one client, which replaces its session if that expires.
await using client = new Client(configFromEnvironment());

async function nextNumber(): Promise<number> {
  // The lock excludes the other instances, and the other requests of this one.
  const grant = await client.lock('/locks', 'invoices', {
    signal: AbortSignal.timeout(LOCK_TIMEOUT_MS),
  });
  const { session, signal, guard, token } = grant;
  console.log(`${token} begins`);
  try {
    const { nodes } = await session.getMany([LAST_NUMBER], { signal });
    const number = Number(nodes[0]?.text ?? 0) + 1;
    // The guard refuses the write if the lock was lost.
    await session.put(LAST_NUMBER, String(number), { guards: [guard] });
    return number;
  } finally {
    console.log(`${token} ends`);
    // After the write, the number is valid even if the release fails. `await using` would throw.
    await grant.release().catch(console.error);
  }
}

async function respond(request: IncomingMessage): Promise<[status: number, body: object]> {
  if (request.method !== 'POST' || request.url !== '/invoices') {
    return [404, { error: 'use POST /invoices' }];
  }
  try {
    return [201, { number: await nextNumber() }];
  } catch (error) {
    console.error(error);
    return error instanceof FolkmootError
      ? [503, { error: error.code, outcomeUnknown: error.outcomeUnknown }]
      : [500, { error: 'internal' }];
  }
}

const server = createServer((request, response) => {
  void respond(request).then(([status, body]) => {
    // A connection that stays open would delay the shutdown.
    response.setHeader('connection', server.listening ? 'keep-alive' : 'close');
    response.writeHead(status, { 'content-type': 'application/json' });
    response.end(JSON.stringify(body));
  });
});

const terminated = Promise.race([once(process, 'SIGTERM'), once(process, 'SIGINT')]);
await once(server.listen(Number(process.env.PORT ?? 8080), '127.0.0.1'), 'listening');
console.error(`listening on port ${(server.address() as AddressInfo).port}`);

// The requests in flight finish first. The client closes after them, at the end of this module.
await terminated;
server.close();
console.error('stopping');
await once(server, 'close');
