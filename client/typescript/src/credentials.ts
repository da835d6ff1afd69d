import { createSecureContext, type ConnectionOptions } from 'node:tls';

import { misconfigured, readText, type Config } from './config.js';
import { now } from './lease.js';

/** The name in the certificates that the cluster's own authority issues to servers. */
const SERVER_NAME = 'server.folkmoot.internal';
/** The time after which a request reads the files again. */
const REREAD_MS = 1000;

/** What a connection trusts and shows. */
export interface Identity {
  tls: ConnectionOptions;
  token: string | undefined;
}

/** The present contents of the files with certificates, keys and tokens. */
export class Credentials {
  readonly #config: Config;
  #identity: Identity;
  #contents: (string | undefined)[];
  #readAt = now();
  #renewal = new AbortController();

  constructor(config: Config) {
    if (config.token !== undefined && config.tokenFile !== undefined) {
      throw misconfigured('the options `token` and `tokenFile` exclude each other: remove one');
    }
    if ((config.certificateFile === undefined) !== (config.keyFile === undefined)) {
      throw misconfigured('a certificate and its key belong together: name both files, or neither');
    }
    this.#config = config;
    this.#contents = this.#read();
    this.#identity = this.#parse(this.#contents);
  }

  /** Returns the same object until a file is renewed. */
  current(): Identity {
    if (now() - this.#readAt >= REREAD_MS) this.refresh();
    return this.#identity;
  }

  /** Returns a signal that aborts when the present identity is replaced. */
  nextRenewal(): AbortSignal {
    this.current();
    return this.#renewal.signal;
  }

  refresh(): void {
    this.#readAt = now();
    try {
      const contents = this.#read();
      if (contents.every((content, place) => content === this.#contents[place])) return;
      this.#identity = this.#parse(contents);
      this.#contents = contents;
      this.#renewal.abort();
      this.#renewal = new AbortController();
    } catch {
      // During a renewal, a file can be missing or empty, or the key can belong to another
      // certificate.
    }
  }

  #read(): (string | undefined)[] {
    const { caFile, certificateFile, keyFile, tokenFile } = this.#config;
    const files = [caFile, certificateFile, keyFile, tokenFile];
    return files.map((file) => (file === undefined ? undefined : readText(file).trim()));
  }

  #parse([ca, cert, key, token = this.#config.token]: (string | undefined)[]): Identity {
    const { caFile, certificateFile, keyFile, tokenFile } = this.#config;
    if (token !== undefined && !/^[!-~]+$/.test(token)) {
      const source = tokenFile ?? 'the option `token`';
      throw misconfigured(`${source} contains no token: create one with \`folkmoot auth token\``);
    }
    // Node would accept such a file, and then trust nobody.
    if (ca?.includes('BEGIN CERTIFICATE') === false) {
      throw misconfigured(`${caFile} contains no certificate: pass ca.pem`);
    }
    if (ca === undefined && cert === undefined) return { token, tls: {} };
    try {
      if (cert === '' || key === '') throw new Error('a file is empty');
      const secureContext = createSecureContext({ ca, cert, key });
      const name = ca === undefined ? {} : { servername: SERVER_NAME };
      return { token, tls: { secureContext, ...name } };
    } catch (cause) {
      throw misconfigured(`cannot use the certificate ${certificateFile} with ${keyFile}`, cause);
    }
  }
}
