// Runs a command as the job `backup`. The README shows how to generate once-per-period.ts.

import { spawn } from 'node:child_process';
import { once } from 'node:events';

import { Client, configFromEnvironment } from '@folkmoot/client';

import { OncePerPeriodClient } from './once-per-period.js';

const [program, ...words] = process.argv.slice(2);
if (program === undefined) {
  throw new Error('usage: caller COMMAND...');
}

await using client = new Client(configFromEnvironment());
const jobs = new OncePerPeriodClient(await client.session(), '/once');
await using run = await jobs.acquire({ name: 'backup' });
console.log(`period ${run.reply.period}, attempt ${run.reply.attempt}`);
// The signal aborts in jeopardy, which stops the job.
const job = spawn(program, words, { stdio: 'inherit', signal: run.signal, killSignal: 'SIGKILL' });
await once(job, 'exit');
await run.release({ outcome: { ok: job.exitCode === 0 } });

const status = await jobs.status({ name: 'backup' });
if (status?.done) {
  console.log('done');
}
