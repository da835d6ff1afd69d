import http from 'node:http';
import https from 'node:https';

import { Backoff, Deferred, Scope, ignore, onAbort, settles } from './async.js';
import { codes } from './codes.js';
import type { Credentials, Identity } from './credentials.js';
import { FolkmootError, errorIn, messageOf } from './errors.js';
import { parseJson } from './json.js';

/** Servers close an idle connection after 60 s. */
const IDLE_MS = 45_000;
/** The slowest upload that is no failure. */
const UPLOAD_BYTES_PER_MS = 256;
/** The number of attempts that stands for asking each server behind a balancer. */
const BALANCED_ATTEMPTS = 4;
/**
 * The last ALPN name of a client with a live session. A busy server handles such handshakes first,
 * so that a flood of new clients cannot cost the session its lease.
 */
const RESUMING_MARK = 'folk/r';

export interface Request {
  method: string;
  path: string;
  body?: string | undefined;
  headers?: Record<string, string> | undefined;
  /** Whether a server of another cluster should answer too, so that a search gets its id. */
  isForAnyCluster?: boolean;
  /** The longest silence of the server. Each step in the setup of a connection ends a silence. */
  patienceMs: number;
  /** Gets each part of a successful response. */
  onData?: (part: Buffer) => void;
  /** Whether the response is a stream, which only `onData` gets. */
  isStream?: boolean;
}

export interface Result {
  /** It is 0 if no whole response has arrived. */
  status: number;
  /** It is false if the request cannot have reached a server. */
  isSent: boolean;
  body?: unknown;
  /** Whether the server has lost its leader, so that the body can be out of date. */
  isStale?: boolean;
  error?: FolkmootError | undefined;
}

/** Whether a server has answered for good, so that another attempt would not help. */
export function isFinal({ status, error }: Result): boolean {
  return error === undefined || (status !== 0 && !error.retryable);
}

/** The part of `Servers` that a transport uses. The package's declarations cannot include that class. */
interface Destinations {
  readonly endpoints: readonly string[];
  clusterAt(endpoint: string): string | undefined;
}

/**
 * A pool of connections to the servers, which are named by their places. It uses HTTP/1.1: with
 * HTTP/2, an abandoned request would leave its dead connection in use.
 */
export class Transport {
  readonly #agents = new Map<string, http.Agent>();
  #identity: Identity | undefined;

  constructor(
    private readonly servers: Destinations,
    private readonly credentials: Credentials,
    private readonly hasLiveSession: () => boolean,
  ) {}

  /** Each endpoint once. In the list of the servers, an endpoint can fill several places. */
  get distinct(): string[] {
    return [...new Set(this.servers.endpoints)];
  }

  /** The number of attempts after which each server was probably asked. */
  get round(): number {
    const { length } = this.distinct;
    return length > 1 ? length : BALANCED_ATTEMPTS;
  }

  /** Returns the place that is `steps` distinct endpoints further. It stays if the list grows. */
  after(server: number, steps = 1): number {
    const { distinct } = this;
    const { endpoints } = this.servers;
    const index = distinct.indexOf(endpoints[server] as string) + steps;
    return endpoints.indexOf(distinct[index % distinct.length] as string);
  }

  /** Makes one attempt, and never rejects. */
  send(server: number, request: Request, signal: AbortSignal): Promise<Result> {
    return this.sendTo(this.servers.endpoints[server] as string, request, signal);
  }

  /** Is like `send`, for an endpoint that need not be in the list. */
  async sendTo(endpoint: string, request: Request, signal: AbortSignal): Promise<Result> {
    const identity = this.credentials.current();
    const result = await this.#exchange(endpoint, identity, request, signal);
    if (concernsCredentials(result)) {
      this.credentials.refresh();
      if (this.credentials.current() !== identity) return this.sendTo(endpoint, request, signal);
    }
    // The other connections are probably dead too. And behind a balancer, only a new one leads to
    // another server.
    const isBalanced = this.distinct.length === 1;
    const hasFailed = result.status === 0 || (isBalanced && result.status >= 500);
    if (hasFailed && !signal.aborted) this.disconnect();
    return result;
  }

  /** Closes the idle connections, and the others after their requests. */
  disconnect(): void {
    for (const agent of this.#agents.values()) {
      agent.maxFreeSockets = 0;
      for (const socket of Object.values(agent.freeSockets).flat()) socket?.destroy();
    }
    this.#agents.clear();
  }

  #agentFor(protocol: string, identity: Identity): http.Agent {
    // A connection keeps the certificate with which it began.
    if (identity !== this.#identity) this.disconnect();
    this.#identity = identity;
    let agent = this.#agents.get(protocol);
    if (agent === undefined) {
      const pool = { keepAlive: true, timeout: IDLE_MS, maxFreeSockets: 32 };
      // `NODE_TLS_REJECT_UNAUTHORIZED=0`, meant for another library, must not turn the check off.
      const tls = { ...identity.tls, rejectUnauthorized: true };
      agent =
        protocol === 'https:'
          ? new MarkingAgent({ ...pool, ...tls }, this.hasLiveSession)
          : new http.Agent(pool);
      this.#agents.set(protocol, agent);
    }
    return agent;
  }

  async #exchange(
    endpoint: string,
    identity: Identity,
    request: Request,
    signal: AbortSignal,
  ): Promise<Result> {
    const { body, patienceMs } = request;
    const stepMs = patienceMs + (body?.length ?? 0) / UPLOAD_BYTES_PER_MS;
    using silence = new Scope([signal], stepMs);
    let isSent = false;
    let cancel = ignore;
    try {
      silence.signal.throwIfAborted();
      const outgoing = this.#begin(endpoint, identity, request);
      const begun = new Deferred<http.IncomingMessage>();
      outgoing.on('error', (error) => begun.reject(error));
      outgoing.on('response', (incoming) => begun.resolve(incoming.on('error', ignore)));
      outgoing.on('socket', (socket) => {
        const ready = endpoint.startsWith('https:') ? 'secureConnect' : 'connect';
        isSent = outgoing.reusedSocket;
        if (isSent) return;
        socket.once(ready, () => (isSent = true));
        // TCP, TLS and the request take a round trip each.
        for (const step of ['connect', 'secureConnect']) {
          socket.once(step, () => silence.setTimeout(stepMs));
        }
        // If an abort meets the end of a response, Node has no listener for the socket's error, and
        // would end the process.
        socket.on('error', ignore);
      });
      cancel = onAbort(silence.signal, () => outgoing.destroy(new Error('aborted')));
      outgoing.end(body);
      const incoming = await begun.promise;
      const status = incoming.statusCode ?? 0;
      const parts: Buffer[] = [];
      for await (const part of incoming as AsyncIterable<Buffer>) {
        silence.setTimeout(patienceMs);
        if (status < 300) request.onData?.(part);
        if (status >= 300 || request.isStream !== true) parts.push(part);
      }
      const isStale = 'folkmoot-stale' in incoming.headers;
      return { ...resultOf(endpoint, status, Buffer.concat(parts).toString()), isStale };
    } catch (error) {
      const cause: unknown = silence.signal.aborted ? silence.signal.reason : error;
      return { status: 0, isSent, error: unreachable(endpoint, cause) };
    } finally {
      cancel();
    }
  }

  #begin(endpoint: string, identity: Identity, request: Request): http.ClientRequest {
    const url = new URL(endpoint);
    const headers = { ...request.headers };
    const cluster = request.isForAnyCluster === true ? undefined : this.servers.clusterAt(endpoint);
    if (cluster !== undefined) headers['folkmoot-cluster'] = cluster;
    if (request.body !== undefined) headers['content-type'] = 'application/json';
    if (identity.token !== undefined) headers.authorization = `Bearer ${identity.token}`;
    return (url.protocol === 'https:' ? https : http).request(url, {
      method: request.method,
      path: url.pathname.replace(/\/$/, '') + request.path,
      headers,
      agent: this.#agentFor(url.protocol, identity),
    });
  }
}

/**
 * A pool that chooses the ALPN names for each new connection. If a request named them, Node would
 * keep a pool for each choice, and a new session could not reuse the connection of its opening.
 */
class MarkingAgent extends https.Agent {
  constructor(
    options: https.AgentOptions,
    private readonly hasLiveSession: () => boolean,
  ) {
    super(options);
  }

  override createConnection(...[options, callback]: Parameters<https.Agent['createConnection']>) {
    const ALPNProtocols = this.hasLiveSession() ? ['http/1.1', RESUMING_MARK] : ['http/1.1'];
    const named = { ...options, ALPNProtocols };
    return super.createConnection(named, callback);
  }
}

function resultOf(endpoint: string, status: number, text: string): Result {
  let body: unknown;
  try {
    body = parseJson(text);
  } catch {
    // A proxy's response is no JSON.
  }
  if (status < 300 && body !== undefined) return { status, isSent: true, body };
  return { status, isSent: true, error: errorIn(body) ?? foreignError(endpoint, status) };
}

/** Returns the error of a response that no Folkmoot server has written. */
function foreignError(endpoint: string, status: number): FolkmootError {
  const answered = `${endpoint} has answered with status ${status}`;
  if (status === 413 || status === 414) {
    const problem = 'as a proxy for which the request is too large: raise its limit';
    return new FolkmootError(codes.TOO_LARGE, `${answered}, ${problem}`);
  }
  const problem =
    status >= 502 && status <= 504
      ? 'as a proxy that reaches no server: check the servers behind it'
      : 'but not as a Folkmoot server: check the endpoint';
  const retryable = status >= 500 || status === 429 || status === 408;
  return new FolkmootError(codes.BAD_REPLY, `${answered}, ${problem}`, { retryable });
}

/** A pattern for the code and the message of Node's error, and the explanation. */
type Problem = [RegExp, string];

const protocolProblems: Problem[] = [
  [
    /wrong version number|packet length too long/,
    'does not use TLS: if that is intended, as with `folkmoot dev --http`, write http:// before it',
  ],
  [
    /HPE_|no application protocol/,
    'serves no HTTP, or needs https://: in server.toml, https:// needs [http.tls], and ' +
      'http:// needs [http]. Use the port of that section',
  ],
];

const certificateProblems: Problem[] = [
  [/ALTNAME_INVALID/, 'has a certificate for another name: check `caFile` or FOLKMOOT_CA'],
  [
    /CERT_HAS_EXPIRED|CERT_NOT_YET_VALID/,
    'has a certificate that is not valid now: renew it, or correct the clock',
  ],
  [
    /UNABLE_TO_VERIFY|UNABLE_TO_GET_ISSUER|SELF_SIGNED|CERT_SIGNATURE/,
    'is not trusted: name its authority in `caFile` or FOLKMOOT_CA',
  ],
  [
    /alert (\w+ )?certificate|alert unknown ca|alert decrypt error/,
    "refuses the client's certificate: use a valid one of this cluster",
  ],
];

function explain(problems: Problem[], cause: unknown): string | undefined {
  const { code = '' } = (cause ?? {}) as { code?: string };
  return problems.find(([pattern]) => pattern.test(`${code} ${messageOf(cause)}`))?.[1];
}

/** Whether renewed files can cure a refusal. The server has not executed such a request. */
function concernsCredentials({ status, error }: Result): boolean {
  if (status === 0) return explain(certificateProblems, error?.cause) !== undefined;
  return status === 401 || status === 403;
}

function unreachable(endpoint: string, cause: unknown): FolkmootError {
  const { code = '' } = (cause ?? {}) as { code?: string };
  const reason = messageOf(cause).trim() || code;
  const lasting = explain([...protocolProblems, ...certificateProblems], cause);
  const passing =
    code === 'ECONNREFUSED'
      ? 'refuses the connection: check that the server runs, with this port in ' +
        '[http.tls] for https://, or in [http] for http://'
      : 'does not answer';
  const message = `${endpoint} ${lasting ?? passing} (${reason})`;
  return new FolkmootError(codes.NO_SERVER_REACHABLE, message, { retryable: !lasting, cause });
}

/** A request that any server can answer, however often it is sent. */
export interface Attempts {
  /** Makes the attempt with this number. It calls `onData` while its response arrives. */
  attempt: (number: number, signal: AbortSignal, onData: () => void) => Promise<Result>;
  isAccepted: (result: Result) => boolean;
  /** The silence after which the next attempt begins. It doubles after each `round` of attempts. */
  headStartMs: number;
  round: number;
}

/**
 * Makes attempts until one is accepted. A silent attempt continues beside the next one, because its
 * server can be slow instead of dead. Returns undefined if the signal aborts.
 */
export async function firstAccepted(
  { attempt, isAccepted, headStartMs, round }: Attempts,
  signal: AbortSignal,
): Promise<Result | undefined> {
  using all = new Scope([signal]);
  const accepted = new Deferred<Result>();
  const pause = new Backoff();
  for (let number = 0; !all.signal.aborted && !accepted.isSettled; number++) {
    const silenceMs = headStartMs * 2 ** Math.min(Math.floor(number / round), 2);
    using turn = new Scope([all.signal], silenceMs);
    attempt(number, all.signal, () => turn.setTimeout(silenceMs))
      .then((result) => {
        if (all.signal.aborted) return;
        if (isAccepted(result)) accepted.resolve(result);
        else turn.setTimeout(pause.next());
      })
      .catch((error) => accepted.reject(error));
    await settles(accepted.promise, turn.signal);
    turn.abort();
  }
  all.abort();
  return accepted.isSettled ? await accepted.promise : undefined;
}
