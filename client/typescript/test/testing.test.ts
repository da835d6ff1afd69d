import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { test, type TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';

import { DevServer } from '../src/testing.js';

const bounded = { timeout: 120_000 };

async function temporaryDirectory(t: TestContext): Promise<string> {
  const directory = await mkdtemp(join(tmpdir(), 'folkmoot-test-'));
  t.after(() => rm(directory, { recursive: true, force: true }));
  return directory;
}

function isListening(url: string): Promise<boolean> {
  return fetch(url, { method: 'HEAD' }).then(
    () => true,
    () => false,
  );
}

test('a server runs commands until it is closed', bounded, async () => {
  await using server = await DevServer.start();
  await server.run('put', '/colour', 'red');
  assert.match(await server.run('get', '/colour', '--timeout', '60'), /red/);
  await assert.rejects(server.run('get', '/missing'), /\/missing/);
  assert.equal(await isListening(server.url), true);
  await server.close();
  assert.equal(await isListening(server.url), false);
});

for (const [ending, lastStatement] of [
  ['forgets it', ''],
  ['is killed', "process.kill(process.pid, 'SIGKILL')"],
]) {
  test(`a server ends with a process that ${ending}`, bounded, async (t) => {
    const directory = await temporaryDirectory(t);
    const script = `
      import { DevServer } from '${new URL('../src/testing.js', import.meta.url).href}';
      const server = await DevServer.start();
      process.stdout.write(server.url + '\\n', () => { ${lastStatement} });`;
    const user = spawn(process.execPath, ['--input-type=module', '--eval', script], {
      env: { ...process.env, TMPDIR: directory },
      stdio: ['ignore', 'pipe', 'inherit'],
    });
    t.after(() => user.kill('SIGKILL'));
    const exited = once(user, 'exit');
    const [url] = (await once(createInterface(user.stdout), 'line')) as [string];
    await exited;
    while ((await isListening(url)) || (await readdir(directory)).length > 0) {
      await sleep(20, undefined, { signal: t.signal });
    }
  });
}

test('a missing binary is explained', async () => {
  await assert.rejects(DevServer.start({ program: '/no/such/folkmoot' }), /set FOLKMOOT_PROGRAM/);
});

for (const [code, starts] of [
  ['port-taken', 3],
  ['data-dir-in-use', 1],
] as const) {
  test(`the error ${code} is reported after start ${starts}`, bounded, async (t) => {
    const program = join(await temporaryDirectory(t), 'folkmoot');
    const script = `#!/bin/sh\nprintf x >> "$0.starts"\necho '{"error":"${code}"}' >&2\nexit 1\n`;
    await writeFile(program, script, { mode: 0o755 });
    await assert.rejects(DevServer.start({ program }), new RegExp(`not become ready:\n.*${code}`));
    assert.equal(await readFile(`${program}.starts`, 'utf8'), 'x'.repeat(starts));
  });
}
