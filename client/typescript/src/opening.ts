import { randomBytes, randomInt } from 'node:crypto';
import { hostname } from 'node:os';
import { basename } from 'node:path';

import { Scope } from './async.js';
import type { Client } from './client.js';
import { codes } from './codes.js';
import { FolkmootError, gaveUp, messageOf } from './errors.js';
import type { Integer } from './json.js';
import { now } from './lease.js';
import type { Servers } from './servers.js';
import type { Terms } from './sync.js';
import { firstAccepted, isFinal, type Request, type Result, type Transport } from './transport.js';

/** Servers give up on an opening after 30 s. */
const OPEN_PATIENCE_MS = 31_000;
/** The longest silence before the next server is asked too. */
const HEAD_START_MS = 2500;

/** A session that a server has opened. */
export interface Opening {
  terms: Terms & {
    session: string;
    id: Integer;
    timeout_ms: number;
    next_request: number;
    sync?: boolean;
  };
  sentAt: number;
  server: number;
  /** The connections of the session's repeated request, which so stays at one server. */
  transport: Transport;
  headers: Record<string, string>;
}

/** Asks the servers in turn for a session. It begins at a random one, which spreads the clients. */
export async function open(client: Client, signal: AbortSignal): Promise<Opening> {
  const { connectTimeoutMs, sessionTimeoutMs } = client.settings;
  const { servers } = client;
  const transport = client.newTransport();
  const first = randomInt(transport.distinct.length);
  const failures = new Map<string, FolkmootError>();
  const origins = new Map<Result, { sentAt: number; server: number }>();
  // With the secret of a failed attempt, the next one finds the session that this may have opened.
  // Attempts that overlap need different ones, or each would abort the one before.
  const spareSecrets: string[] = [];
  const attempt = async (number: number, signal: AbortSignal) => {
    const secret = spareSecrets.pop() ?? randomBytes(32).toString('hex');
    const program = basename(process.argv[1] ?? process.argv0);
    const origin = { host: hostname(), pid: process.pid, program };
    const body = JSON.stringify({ timeout_ms: sessionTimeoutMs, secret, ...origin });
    const request = { method: 'POST', path: '/v1/sessions', body, patienceMs: OPEN_PATIENCE_MS };
    const server = transport.after(0, first + number);
    // Another server can take the place during the attempt.
    const endpoint = servers.endpoints[server] as string;
    const sentAt = now();
    const result = await sendOpening(servers, transport, endpoint, request, signal);
    origins.set(result, { sentAt, server });
    if (result.error !== undefined && !signal.aborted) failures.set(endpoint, result.error);
    spareSecrets.push(secret);
    return result;
  };
  const isHopeless = () => transport.distinct.every((it) => failures.get(it)?.retryable === false);
  const isAccepted = (result: Result) => isHopeless() || isAnswer(result);
  const headStartMs = Math.min(connectTimeoutMs / transport.round, HEAD_START_MS);

  using limit = new Scope([signal], connectTimeoutMs);
  const attempts = { attempt, isAccepted, headStartMs, round: transport.round };
  const result = await firstAccepted(attempts, limit.signal);
  const origin = result && origins.get(result);
  const terms = result?.body as Opening['terms'] | null | undefined;
  if (origin !== undefined && typeof terms?.session === 'string') {
    const headers = { 'folkmoot-session': terms.session };
    if (terms.sync === true) return { terms, ...origin, transport, headers };
    const closing = { method: 'DELETE', path: '/v1/session', headers, patienceMs: HEAD_START_MS };
    await transport.send(origin.server, closing, signal);
    transport.disconnect();
    const message =
      'the cluster lacks the route /v1/session/sync: upgrade all servers, and end any hold of the feature level';
    throw new FolkmootError(codes.UPGRADE_NEEDED, message);
  }
  transport.disconnect();
  // A learned server's refusal counts only now, because that server can belong to another cluster.
  const refusal = failures.values().find(isRefusal);
  const isAnswered = result !== undefined && isAnswer(result);
  if (refusal !== undefined && !isAnswered && !signal.aborted) throw refusal;
  if (result !== undefined) {
    const message = 'the response is not that of a Folkmoot server: check the endpoints';
    throw result.error ?? new FolkmootError(codes.BAD_REPLY, message);
  }
  if (signal.aborted) throw gaveUp(signal.reason, [...failures.values()].at(-1));
  throw notOpened(limit.signal.reason, [...failures.values()]);
}

/** Whether a Folkmoot server has answered for good. */
function isAnswer(result: Result): boolean {
  return isFinal(result) && result.error?.code !== codes.BAD_REPLY;
}

function isRefusal({ code, retryable }: FolkmootError): boolean {
  return !retryable && code !== codes.BAD_REPLY && code !== codes.NO_SERVER_REACHABLE;
}

/** First checks the cluster of a learned server, because the reply to an opening does not name it. */
async function sendOpening(
  servers: Servers,
  transport: Transport,
  endpoint: string,
  request: Request,
  signal: AbortSignal,
): Promise<Result> {
  if (servers.isLearned(endpoint)) {
    const answer = await servers.identify(transport, endpoint, signal);
    if (answer instanceof FolkmootError) return { status: 0, isSent: false, error: answer };
  }
  return transport.sendTo(endpoint, request, signal);
}

function notOpened(timeout: unknown, failures: FolkmootError[]): FolkmootError {
  const answer = failures.find((failure) => failure.code !== codes.NO_SERVER_REACHABLE);
  const message = `cannot open a session: ${[timeout, ...failures].map(messageOf).join('; ')}`;
  const code = answer?.code ?? codes.NO_SERVER_REACHABLE;
  return new FolkmootError(code, message, { retryable: true, cause: timeout });
}
