// The first example of docs/use/typescript.md. manual.test.ts runs it as a process.

import { Client, configFromEnvironment } from '@folkmoot/client';

await using client = new Client(configFromEnvironment());
await using grant = await client.lock('/locks', 'nightly');
// The guard refuses the write if the lock was lost.
await grant.session.put('/report', 'done', { guards: [grant.guard] });
