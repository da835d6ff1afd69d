// The sources of a configuration, and its mistakes.

import assert from 'node:assert/strict';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { after, test } from 'node:test';

import { settingsOf } from '../src/config.js';
import { Credentials } from '../src/credentials.js';
import { Client, type Config, configFromContext, configFromEnvironment } from '../src/index.js';

const home = mkdtempSync(join(tmpdir(), 'folkmoot-'));
after(() => rmSync(home, { recursive: true }));

function file(name: string, text: string): string {
  const path = join(home, name);
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, text);
  return path;
}

/** Returns a configuration without the keys that are undefined. */
const given = (config: Config): unknown => JSON.parse(JSON.stringify(config));

const key = file('.config/folkmoot/client.key', 'a key');
const context = file(
  '.config/folkmoot/context.toml',
  `endpoints = ["db-1:7201", 'db-2:7201'] # both
  ca = "/etc/ca.pem"
  certificate = "client.pem"
  key = "client.key"`,
);
const inContext = {
  endpoints: ['db-1:7201', 'db-2:7201'],
  caFile: '/etc/ca.pem',
  certificateFile: join(dirname(context), 'client.pem'),
  keyFile: key,
};

test("a context's paths are relative to its file", () => {
  assert.deepEqual(given(configFromContext(context)), inContext);
});

test("without endpoints, the environment completes the user's context", () => {
  const config = configFromEnvironment({ HOME: home, FOLKMOOT_CA: '/other.pem' });
  assert.deepEqual(given(config), { ...inContext, caFile: '/other.pem' });
});

test('endpoints get the credential of a context only if it is named, and they use TLS', () => {
  const read = (more: object) => given(configFromEnvironment({ HOME: home, ...more }));
  const named = { FOLKMOOT_CONTEXT: context };
  assert.deepEqual(read({ FOLKMOOT_ENDPOINTS: 'a:1, b:2' }), { endpoints: ['a:1', 'b:2'] });
  assert.deepEqual(read({ ...named, FOLKMOOT_ENDPOINTS: 'a:1' }), {
    ...inContext,
    endpoints: ['a:1'],
  });
  assert.deepEqual(read({ ...named, FOLKMOOT_ENDPOINTS: 'http://a:1' }), {
    endpoints: ['http://a:1'],
  });
});

test("a token replaces a context's certificate, also in the key's file", () => {
  const { endpoints, caFile } = inContext;
  const tokenFile = file('token', 'folkmoot_a\n');
  const read = (more: object) => given(configFromEnvironment({ HOME: home, ...more }));
  assert.deepEqual(read({ FOLKMOOT_TOKEN: 'folkmoot_b\n' }), {
    endpoints,
    caFile,
    token: 'folkmoot_b',
  });
  assert.deepEqual(read({ FOLKMOOT_KEY: tokenFile }), { endpoints, caFile, tokenFile });
});

test('a token stays in use while its file is being renewed', () => {
  const credentials = new Credentials({ endpoints: [], tokenFile: file('renewed', 'folkmoot_a') });
  const tokens = ['', 'folkmoot_b\n'].map((text) => {
    file('renewed', text);
    credentials.refresh();
    return credentials.current().token;
  });
  assert.deepEqual(tokens, ['folkmoot_a', 'folkmoot_b']);
});

test('an endpoint uses TLS by default, and can be the address that `folkmoot dev` prints', () => {
  const { endpoints } = settingsOf({ endpoints: ['a:1', 'http://[::1]:2/v1/', 'https://b/c'] });
  assert.deepEqual(endpoints, ['https://a:1', 'http://[::1]:2', 'https://b/c']);
});

test('each mistake has an error that names it', () => {
  const client = (config: object) => () => new Client({ endpoints: ['a:1'], ...config });
  const contextWith = (text: string) => () => configFromContext(file('wrong.toml', text));
  const mistakes: [() => unknown, RegExp][] = [
    [client({ endpoints: [] }), /`endpoints` must list/],
    [client({ endpoints: 'a:1' }), /`endpoints` must list/],
    [client({ endpoints: ['ftp://a:1'] }), /"ftp:\/\/a:1" is invalid/],
    [client({ sessionTimeout: 5 }), /`sessionTimeout` does not exist/],
    [client({ sessionTimeoutMs: 0.5 }), /`sessionTimeoutMs` must be/],
    [client({ token: 'two words' }), /contains no token/],
    [client({ token: 'a', tokenFile: key }), /exclude each other/],
    [client({ keyFile: key }), /name both files/],
    [client({ keyFile: key, certificateFile: key }), /cannot use the certificate/],
    [client({ caFile: key }), /contains no certificate/],
    [client({ caFile: join(home, 'missing') }), /cannot read .*missing/],
    [contextWith('endpoints = ['), /not valid TOML/],
    [contextWith('endpoints = ["a:1"]'), /needs `ca`/],
    [() => configFromEnvironment({ HOME: join(home, 'nobody') }), /FOLKMOOT_ENDPOINTS is not set/],
  ];
  for (const [mistake, message] of mistakes) {
    assert.throws(mistake, { code: 'configuration', message });
  }
});
