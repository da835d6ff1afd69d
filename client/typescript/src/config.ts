import { existsSync, readFileSync } from 'node:fs';
import { homedir } from 'node:os';
import { dirname, join, resolve } from 'node:path';

import { parse as parseToml } from 'smol-toml';

import { codes } from './codes.js';
import { FolkmootError, messageOf } from './errors.js';
import type { Logger } from './log.js';

/** The configuration of a client. It reads its files again while it runs, so you can renew them. */
export interface Config {
  /**
   * The HTTP listeners of the servers, such as `https://db-1:7201` or `http://127.0.0.1:7201`. An
   * endpoint without a scheme uses TLS. One address of a load balancer is enough.
   */
  endpoints: readonly string[];
  /**
   * Adds the other servers of the cluster to `endpoints`, also those that join later. It suits
   * clients that can reach the addresses that the servers advertise. Without TLS, any listener at
   * such an address gets the client's token.
   */
  learnServers?: boolean | undefined;
  /**
   * The cluster's `ca.pem`. Without it, servers need certificates that Node trusts for their hosts.
   */
  caFile?: string | undefined;
  /** The client's certificate, as a PEM file. It needs `keyFile`. */
  certificateFile?: string | undefined;
  /** The certificate's key, as a PEM file. */
  keyFile?: string | undefined;
  /** A bearer token of `folkmoot auth token`, in place of a certificate. */
  token?: string | undefined;
  /** A file with such a token. */
  tokenFile?: string | undefined;
  /** The silence after which the cluster ends a session. The default is 10 s. */
  sessionTimeoutMs?: number | undefined;
  /** Limits the opening of a session. The default is 10 s. */
  connectTimeoutMs?: number | undefined;
  /**
   * Limits a request with its repetitions, but not a wait in the cluster, or behind other reads that
   * get their answers. The default is 30 s.
   */
  requestTimeoutMs?: number | undefined;
  /**
   * Limits how long a whole shutdown waits for the cluster, without your work. The default is 5 s.
   * It also limits the disposal of a grant or a member.
   */
  shutdownTimeoutMs?: number | undefined;
  /** Ends the process with status 70 if work outlasts its lease. Otherwise, that is only logged. */
  exitOnOverrun?: boolean | undefined;
  /** By default, warnings and errors go to the console. */
  logger?: Logger | undefined;
}

const defaultTimeouts = {
  sessionTimeoutMs: 10_000,
  connectTimeoutMs: 10_000,
  requestTimeoutMs: 30_000,
  shutdownTimeoutMs: 5_000,
};

const otherKeys: (keyof Config)[] = [
  'endpoints',
  'learnServers',
  'caFile',
  'certificateFile',
  'keyFile',
  'token',
  'tokenFile',
  'exitOnOverrun',
  'logger',
];

/** A configuration that is checked and complete. */
export type Settings = Config & typeof defaultTimeouts;

export function misconfigured(message: string, cause?: unknown): FolkmootError {
  const reason = cause === undefined ? '' : `: ${messageOf(cause)}`;
  return new FolkmootError(codes.CONFIGURATION, message + reason, { cause });
}

export function settingsOf(config: Config): Settings {
  const keys = [...otherKeys, ...Object.keys(defaultTimeouts)];
  const unknown = Object.keys(config).find((key) => !keys.includes(key));
  if (unknown !== undefined) {
    throw misconfigured(`the option \`${unknown}\` does not exist: choose from ${keys.join(', ')}`);
  }
  if (!isListOfStrings(config.endpoints) || config.endpoints.length === 0) {
    throw misconfigured("`endpoints` must list the servers, such as ['http://127.0.0.1:7201']");
  }
  const timeouts = { ...defaultTimeouts };
  for (const key of Object.keys(timeouts) as (keyof typeof timeouts)[]) {
    timeouts[key] = config[key] ?? timeouts[key];
    if (!Number.isSafeInteger(timeouts[key]) || timeouts[key] < 1) {
      throw misconfigured(`\`${key}\` must be a positive number of whole milliseconds`);
    }
  }
  return { ...config, ...timeouts, endpoints: config.endpoints.map(normalEndpoint) };
}

function isListOfStrings(value: unknown): value is string[] {
  return Array.isArray(value) && value.every((item) => typeof item === 'string');
}

function normalEndpoint(endpoint: string): string {
  const text = endpoint.includes('://') ? endpoint : `https://${endpoint}`;
  if (!/^https?:\/\/[^/?#@][^?#@]*$/.test(text) || !URL.canParse(text)) {
    throw misconfigured(
      `the endpoint "${endpoint}" is invalid: write https://HOST:PORT or http://HOST:PORT`,
    );
  }
  // `folkmoot dev` prints the address with /v1.
  return text.replace(/(\/v1)?\/*$/, '');
}

export function readText(file: string): string {
  try {
    return readFileSync(file, 'utf8').replace(/^\uFEFF/, '');
  } catch (cause) {
    throw misconfigured(`cannot read ${file}`, cause);
  }
}

/**
 * Reads `FOLKMOOT_ENDPOINTS`, a list with commas, and `FOLKMOOT_CA`, `FOLKMOOT_CERTIFICATE`,
 * `FOLKMOOT_KEY` and `FOLKMOOT_TOKEN`. The key's file can hold a token.
 *
 * Without endpoints, it takes all missing settings from the context file that `FOLKMOOT_CONTEXT`
 * names, or else from the user's. With endpoints, it reads only a named file, and only if they use
 * TLS and no variable has a credential.
 */
export function configFromEnvironment(
  environment: Readonly<Record<string, string | undefined>> = process.env,
): Config {
  const variable = (name: string) => environment[name]?.trim() || undefined;
  const own = {
    endpoints: variable('FOLKMOOT_ENDPOINTS')?.match(/[^\s,]+/g) ?? [],
    caFile: variable('FOLKMOOT_CA'),
    certificateFile: variable('FOLKMOOT_CERTIFICATE'),
    keyFile: variable('FOLKMOOT_KEY'),
    token: variable('FOLKMOOT_TOKEN'),
  };
  const named = variable('FOLKMOOT_CONTEXT');
  const hasCredential = own.keyFile !== undefined || own.token !== undefined;
  const isPlain = own.endpoints.some((endpoint) => endpoint.startsWith('http://'));
  if (own.endpoints.length > 0 && (named === undefined || hasCredential || isPlain)) {
    return withTokenFile(own);
  }
  const directory = variable('XDG_CONFIG_HOME') ?? join(variable('HOME') ?? homedir(), '.config');
  const file = named ?? join(directory, 'folkmoot', 'context.toml');
  if (named === undefined && !existsSync(file)) {
    throw misconfigured(
      'FOLKMOOT_ENDPOINTS is not set, nor FOLKMOOT_CONTEXT: for `folkmoot dev --http`, set the ' +
        'first to http://127.0.0.1:7201',
    );
  }
  return completed(own, file);
}

/** Reads a context file, such as the `context.toml` of `folkmoot certificate client`. */
export function configFromContext(file: string): Config {
  return completed({ endpoints: [] }, file);
}

function completed(own: Config, file: string): Config {
  const text = readText(file);
  let context: Record<string, unknown>;
  try {
    context = parseToml(text);
  } catch (cause) {
    throw misconfigured(`${file} is not valid TOML`, cause);
  }
  const pathAt = (key: string) => {
    const path = context[key];
    if (typeof path !== 'string') throw misconfigured(`${file} needs \`${key}\`, a path in quotes`);
    return resolve(dirname(file), path);
  };
  if (!isListOfStrings(context.endpoints)) {
    throw misconfigured(`${file} needs \`endpoints\`, a list of addresses in quotes`);
  }
  const config = {
    ...own,
    endpoints: own.endpoints.length > 0 ? own.endpoints : context.endpoints,
    caFile: own.caFile ?? pathAt('ca'),
  };
  if (own.token === undefined) {
    config.keyFile ??= pathAt('key');
    if ('certificate' in context) config.certificateFile ??= pathAt('certificate');
  }
  return withTokenFile(config);
}

/** Recognises a token in the key's file. */
function withTokenFile(config: Config): Config {
  const { endpoints, caFile, keyFile } = config;
  const hasToken = keyFile !== undefined && readText(keyFile).trim().startsWith('folkmoot_');
  return hasToken ? { endpoints, caFile, tokenFile: keyFile } : config;
}
