import assert from 'node:assert/strict';
import { X509Certificate, generateKeyPairSync, sign } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempDisposableSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';

import { Deferred } from '../src/async.js';
import { Client } from '../src/index.js';
import { generous } from './waiting.js';

const bounded = { timeout: 120_000 };
const lease = { lease_ms: 891_000, jeopardy_ms: 600_000, next_ms: 180_000 };
const terms = { ...lease, session: 's', id: 7, timeout_ms: 900_000, next_request: 1, sync: true };

/** Encodes a value of fewer than 256 bytes in DER. */
function der(tag: number, ...parts: Buffer[]): Buffer {
  const content = Buffer.concat(parts);
  const length = content.length < 128 ? [content.length] : [0x81, content.length];
  return Buffer.from([tag, ...length, ...content]);
}

/** Returns a self-signed certificate (RFC 5280) and its key. Node has no function for that. */
function newIdentity() {
  const { publicKey, privateKey } = generateKeyPairSync('ed25519');
  const sequence = (...parts: Buffer[]) => der(0x30, ...parts);
  const ed25519 = sequence(der(0x06, Buffer.from([43, 101, 112])));
  const commonName = der(0x06, Buffer.from([85, 4, 3]));
  const host = der(0x0c, Buffer.from('server.folkmoot.internal'));
  const name = sequence(der(0x31, sequence(commonName, host)));
  const from = der(0x17, Buffer.from('000101000000Z'));
  const until = der(0x18, Buffer.from('99991231235959Z'));
  const serial = der(0x02, Buffer.from([1]));
  const shown = publicKey.export({ type: 'spki', format: 'der' });
  const signed = sequence(serial, ed25519, name, sequence(from, until), name, shown);
  const signature = der(0x03, Buffer.from([0]), sign(null, signed, privateKey));
  const cert = new X509Certificate(sequence(signed, ed25519, signature)).toString();
  return { cert, key: privateKey.export({ type: 'pkcs8', format: 'pem' }) };
}

test('only a client with a live session marks its handshakes', bounded, async (t) => {
  const identity = newIdentity();
  const offers = new WeakMap<object, string[]>();
  function ALPNCallback(this: object, { protocols }: { protocols: string[] }) {
    offers.set(this, protocols);
    return 'http/1.1';
  }
  const opened = new Deferred<unknown>();
  const closing = new Deferred<() => void>();
  const server = createServer({ ...identity, ALPNCallback }, ({ url, socket }, response) => {
    const answer = (body: unknown) =>
      void response.setHeader('connection', 'close').end(JSON.stringify(body));
    if (url === '/offer') answer(offers.get(socket));
    if (url === '/v1/session') closing.resolve(() => answer({}));
    if (url === '/v1/sessions') {
      opened.resolve(offers.get(socket));
      answer(terms);
    }
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  using directory = mkdtempDisposableSync(join(tmpdir(), 'folkmoot-'));
  const caFile = join(directory.path, 'ca.pem');
  writeFileSync(caFile, identity.cert);
  const endpoints = [`https://127.0.0.1:${(server.address() as AddressInfo).port}`];
  const client = new Client({ ...generous, endpoints, caFile });
  t.after(async () => {
    void closing.promise.then((answer) => answer());
    await client.close();
    server.close().closeAllConnections();
  });
  // The pool is older than the session, and the server closes each connection after one request.
  const request = { method: 'GET', path: '/offer', patienceMs: bounded.timeout };
  const nextOffer = async () => {
    const { body, error } = await client.transport.send(0, request, t.signal);
    assert.ifError(error);
    return body;
  };

  assert.deepEqual(await nextOffer(), ['http/1.1']);
  const session = await client.newSession();
  assert.deepEqual(await opened.promise, ['http/1.1']);
  assert.deepEqual(await nextOffer(), ['http/1.1', 'folk/r']);
  // The client lists an ended session until the server has answered its close.
  void session.closing.begin();
  await closing.promise;
  assert.deepEqual(await nextOffer(), ['http/1.1']);
});
