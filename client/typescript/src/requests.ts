import { StringDecoder } from 'node:string_decoder';

import { Backoff, Deferred, Scope, settles, sleep, type CallOptions } from './async.js';
import { codes } from './codes.js';
import type { Freshness } from './copy.js';
import { FolkmootError, asError, errorIn, gaveUp, withUnknownOutcome } from './errors.js';
import { parseJson, stringifyJson } from './json.js';
import { now } from './lease.js';
import type { Session } from './session.js';
import { QUIET_MS } from './sync.js';
import { firstAccepted, isFinal, type Result } from './transport.js';

/** Servers give up on a read after 10 s. A longer silence is a failure. */
const READ_PATIENCE_MS = 15_000;
/** Limits the connections of a session's reads. Further ones wait for their turn. */
const READS_AT_ONCE = 32;
/**
 * The attempts whose arriving responses restart the request timeout. They can keep breaking off.
 */
const RESTARTS_MAX = 8;
/** The age from which a stream resets the pause between its connections. */
const STREAM_STEADY_MS = 5000;

export interface WriteOptions extends CallOptions {
  /** Lifts the request timeout. */
  patient?: boolean;
  /** Whether the write changes nothing that matters, so that its outcome is never unknown. */
  isHarmless?: boolean;
}

export interface RequestOptions<T> extends CallOptions {
  body?: unknown;
  inSession?: boolean;
  /** Whether the request first waits for the writes whose callers have got an unknown outcome. */
  isOrdered?: boolean;
  /** Rejects the answer of a server that lags. */
  isOutdated?: (result: T | FolkmootError) => boolean;
}

/** Executes a write once. If the caller gives up after it was sent, the session completes it. */
export async function write<T>(
  session: Session,
  spec: { method: string; path: string; body: unknown },
  { signal, patient = false, isHarmless = false }: WriteOptions,
): Promise<T> {
  const timeoutMs = patient ? Infinity : session.client.settings.requestTimeoutMs;
  using limit = new Scope([session.signal, signal], timeoutMs);
  if (limit.signal.aborted) throw gaveUp(limit.signal.reason);
  const reply = new Deferred<T>();
  let isWaiting = false;
  const wish = session.addWish('write', spec, (news) => {
    // Only the first step needs the request, which can be large.
    if (news.status !== undefined) wish.keepOnly([]);
    if (news.state === 'ended') {
      if (news.error === undefined) reply.resolve(news.body as T);
      else reply.reject(news.error);
    } else if (news.status === 202) {
      isWaiting = true;
      limit.setTimeout(Infinity);
      if (wish.isAbandoned) wish.giveUp();
    }
  });
  await settles(reply.promise, limit.signal);
  // One response can have the result and end the caller's grant, as after the deletion of its node.
  if (reply.isSettled) return await reply.promise;
  if (isWaiting) wish.giveUp();
  else wish.abandon();
  const error = gaveUp(limit.signal.reason, session.loop.lastFailure);
  if (!wish.isSent || isHarmless) throw error;
  session.unsettled.add(reply.promise);
  throw withUnknownOutcome(error);
}

/** Lets a limited number of reads run at once, in the order of their arrival. */
export class Turns {
  /** The time at which a read has last got its answer. */
  answeredAt = -Infinity;
  readonly #waiting = new Set<Deferred>();
  #free = READS_AT_ONCE;

  /** Waits for a turn. Until then, each answer to another read restarts the time limit. */
  async take(limit: Scope): Promise<Disposable> {
    const { signal } = limit;
    const turn = new Deferred();
    if (this.#free > 0) {
      this.#free--;
      turn.resolve();
    } else {
      this.#waiting.add(turn);
      limit.restartedAt = () => this.answeredAt;
      await settles(turn.promise, signal);
      const { answeredAt } = this;
      limit.restartedAt = () => answeredAt;
      this.#waiting.delete(turn);
    }
    if (!turn.isSettled) throw gaveUp(signal.reason);
    return { [Symbol.dispose]: () => this.#pass() };
  }

  #pass(): void {
    const [next] = this.#waiting;
    if (next === undefined) {
      this.#free++;
    } else {
      this.#waiting.delete(next);
      next.resolve();
    }
  }
}

/** Sends a request that can be repeated to one server after the other, from the session's on. */
export async function request<T>(
  session: Session,
  method: string,
  path: string,
  options: RequestOptions<T>,
): Promise<T> {
  const { transport, settings } = session.client;
  using limit = new Scope([session.signal, options.signal], settings.requestTimeoutMs);
  const mustWait = options.isOrdered === true && !session.unsettled.isEmpty;
  if (mustWait && !(await settles(session.unsettled.done(), limit.signal))) {
    const message = 'an earlier write of this session has no reply yet';
    throw gaveUp(limit.signal.reason, new FolkmootError(codes.NO_ANSWER, message));
  }
  const body = options.body === undefined ? undefined : stringifyJson(options.body);
  const headers = options.inSession === true ? session.headers : undefined;
  const turn = await session.readTurns.take(limit);
  const first = session.loop.server;
  const attempt = (number: number, signal: AbortSignal, onProgress: () => void) => {
    const onData = () => {
      onProgress();
      if (number < RESTARTS_MAX) limit.setTimeout(settings.requestTimeoutMs);
    };
    const outgoing = { method, path, body, headers, onData, patienceMs: READ_PATIENCE_MS };
    return transport.send(transport.after(first, number), outgoing, signal);
  };
  let last: FolkmootError | undefined;
  const isAccepted = (result: Result) => {
    last = result.error;
    if (!isFinal(result)) return false;
    if (options.isOutdated?.(result.error ?? (result.body as T)) !== true) {
      session.readTurns.answeredAt = now();
      return true;
    }
    // Behind a balancer, only a new connection leads to another server.
    transport.disconnect();
    return false;
  };
  const attempts = { attempt, isAccepted, headStartMs: QUIET_MS, round: transport.round };
  const result = await firstAccepted(attempts, limit.signal).finally(turn[Symbol.dispose]);
  if (result === undefined) throw gaveUp(limit.signal.reason, last);
  if (result.error !== undefined) throw result.error;
  return result.body as T;
}

/** Follows server-sent events at any server, until the signal aborts or a server refuses. */
export async function stream(
  session: Session,
  path: string,
  freshness: Freshness,
  signal: AbortSignal,
  receive: (event: string, data: unknown) => void,
): Promise<void> {
  const commentMs = Math.ceil(Math.min(session.timeoutMs / 5, QUIET_MS));
  const headers = { 'folkmoot-comment-ms': String(commentMs) };
  const request = { method: 'GET', path, headers, isStream: true };
  const { credentials, transport } = session.client;
  const pause = new Backoff();
  using following = new Scope([session.signal, signal]);
  for (let server = session.loop.server, silences = 0; ;) {
    const begunAt = now();
    // If no server was quick enough, all may be slow.
    const rounds = Math.min(1 + Math.floor(silences / transport.round), 3);
    const patienceMs = commentMs + Math.max(QUIET_MS * rounds, 2 * session.loop.roundTripMs);
    // If the former credential is revoked, its stream can fall silent instead of ending.
    const renewal = credentials.nextRenewal();
    using connection = new Scope([following.signal, renewal]);
    const read = eventReader(freshness, (event, data) => {
      if (connection.signal.aborted) return;
      if (event === 'end') connection.abort(errorIn(data) ?? streamEnded());
      else receive(event, data);
    });
    const onData = (part: Buffer) => {
      silences = 0;
      try {
        read(part);
      } catch (error) {
        connection.abort(error);
      }
    };
    const outgoing = { ...request, patienceMs, onData };
    const result = await transport.send(server, outgoing, connection.signal);
    freshness.lag();
    if (following.signal.aborted) break;
    credentials.refresh();
    if (renewal.aborted) continue;
    const failure = result.status === 200 ? streamEnded() : result.error;
    const error = asError(connection.signal.aborted ? connection.signal.reason : failure);
    if (!(error instanceof FolkmootError)) throw error;
    if (!error.retryable && error.code !== codes.NO_SERVER_REACHABLE) throw error;
    freshness.onFailure(error);
    if (error.cause instanceof DOMException && error.cause.name === 'TimeoutError') silences++;
    server = transport.after(server);
    if (now() - begunAt >= STREAM_STEADY_MS) pause.reset();
    if (!(await sleep(pause.next(), following.signal))) break;
  }
  if (!signal.aborted) session.signal.throwIfAborted();
}

function streamEnded(): FolkmootError {
  return new FolkmootError(codes.NO_ANSWER, 'the server has ended the stream');
}

/** Returns a function that takes the bytes of a stream, and passes its events on. */
function eventReader(
  freshness: Freshness,
  receive: (event: string, data: unknown) => void,
): (part: Buffer) => void {
  const decoder = new StringDecoder();
  let rest = '';
  let event = '';
  return (part) => {
    const lines = (rest + decoder.write(part)).split(/\r?\n/);
    rest = lines.pop() ?? '';
    for (const line of lines) {
      if (line.startsWith(':')) freshness.prolong();
      else if (line.startsWith('event:')) event = line.slice('event:'.length).trim();
      else if (line.startsWith('data:')) receive(event, parseJson(line.slice('data:'.length)));
    }
  };
}
