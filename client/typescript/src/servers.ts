import { Scope } from './async.js';
import { codes } from './codes.js';
import { FolkmootError } from './errors.js';
import type { Integer } from './json.js';
import { now } from './lease.js';
import type { Session } from './session.js';
import type { Transport } from './transport.js';

/** The time between two searches for the cluster's servers. */
const LEARN_EVERY_MS = 60_000;
/** The shortest time between two searches after moves, so that a flapping link causes no storm. */
const LEARN_PAUSE_MS = 1000;

/** A server's description of itself and its cluster. */
export interface Whoami {
  server: Integer;
  cluster: string;
  /** Releases before 0.1.3 do not list them. */
  servers?: { id: Integer; address: string }[];
}

/**
 * The configured endpoints of a client, and those that `learnServers` adds. Another cluster can get
 * the address of a learned server. So the client retires one that has left its cluster, or that
 * reports another cluster's id.
 */
export class Servers {
  /**
   * It begins with the configured ones, and each change replaces it. It never shrinks, because
   * requests name a server by its place. A configured endpoint fills the place of a retired server,
   * until a new server takes it.
   */
  endpoints: readonly string[];
  readonly #configured: readonly string[];
  readonly #patienceMs: number;
  /** The id that a configured endpoint has last reported. */
  #cluster: string | undefined;
  /** The listed endpoints that a search could not use. Only a new one gets a warning. */
  #unusable = new Set<string>();
  #running: Scope | undefined;
  #begunAt = -Infinity;
  #succeededAt = -Infinity;

  constructor(configured: readonly string[], patienceMs: number) {
    this.endpoints = configured;
    this.#configured = configured;
    this.#patienceMs = patienceMs;
  }

  isLearned(endpoint: string): boolean {
    return !this.#configured.some((it) => it === endpoint || isSame(it, endpoint));
  }

  /**
   * Returns the cluster that requests to this endpoint name. Another cluster can take over a
   * learned address between two searches, and then refuses them.
   */
  clusterAt(endpoint: string): string | undefined {
    return this.isLearned(endpoint) ? this.#cluster : undefined;
  }

  /**
   * Searches for servers while the session lasts, unless another session has just done so. After a
   * move, it searches immediately, because an operator may be replacing one server after the other.
   */
  async keepLearning(session: Session): Promise<void> {
    const { loop, signal } = session;
    const hasMoved = () => loop.movedAt > this.#begunAt;
    while (!signal.aborted) {
      const dueAt = hasMoved()
        ? this.#begunAt + LEARN_PAUSE_MS
        : this.#succeededAt + LEARN_EVERY_MS;
      const isSearching = this.#running?.signal.aborted === false;
      if (now() >= dueAt && (hasMoved() || !isSearching)) void this.#restartSearch(session);
      const pauseMs = hasMoved() ? LEARN_PAUSE_MS : session.timeoutMs * (1 + Math.random());
      using pause = new Scope([signal], pauseMs);
      await loop.moved.wait(pause.signal);
    }
  }

  /** Ends the running search, which a hanging server can hold up, and makes a new one. */
  async #restartSearch(session: Session): Promise<void> {
    this.#running?.abort();
    using running = new Scope([session.signal]);
    this.#running = running;
    this.#begunAt = now();
    this.#succeededAt = -Infinity;
    // A failure closes all connections of its transport.
    const transport = session.client.newTransport();
    if (await this.search(session, transport, running.signal)) this.#succeededAt = now();
    transport.disconnect();
    running.abort();
  }

  /**
   * Adds the servers that the session's server lists, and retires those that have left. Returns
   * whether the search is complete, and its list was up to date.
   */
  async search(
    { client, loop }: Session,
    transport: Transport,
    signal: AbortSignal,
  ): Promise<boolean> {
    const source = this.endpoints[loop.server] as string;
    const cluster = await this.identify(transport, source, signal);
    if (cluster instanceof FolkmootError) return false;
    const listed = new Map(
      cluster.servers?.map(({ id, address }) => [endpointAt(address, source, cluster), id]),
    );
    // A server that was replaced keeps its old list, which lacks the live servers.
    const isCurrent = !cluster.isStale && listed.size > 0;
    if (isCurrent) this.#unusable = this.#unusable.intersection(listed);

    const probe = async (endpoint: string) => {
      // The address can be private, or have another listener at that port.
      const other = await this.identify(transport, endpoint, signal);
      if (signal.aborted) return;
      const answer = other instanceof FolkmootError ? undefined : other;
      const id = listed.get(endpoint);
      if (id === undefined) {
        // A server that follows a leader of this cluster can be newer than the list.
        if (answer === undefined || answer.isStale) this.#replace((it) => it === endpoint);
        return;
      }
      // A listed server that is only down stays.
      if (this.endpoints.includes(endpoint)) return;
      if (answer?.server === id) {
        this.#unusable.delete(endpoint);
        this.#replace(() => false, [endpoint]);
      } else if (!this.#unusable.has(endpoint)) {
        this.#unusable.add(endpoint);
        client.log.warn('cannot use a server of the cluster', { server: id, endpoint });
      }
    };
    const candidates = new Set([...listed.keys(), ...(isCurrent ? this.endpoints : [])]);
    candidates.delete(source);
    await Promise.all([...candidates].filter((it) => this.isLearned(it)).map(probe));
    return isCurrent && !signal.aborted;
  }

  /**
   * Returns the description of a server of the client's cluster. A configured endpoint defines that
   * cluster. Any other endpoint must report the same id, or is retired.
   */
  async identify(
    transport: Transport,
    endpoint: string,
    signal: AbortSignal,
  ): Promise<(Whoami & { isStale: boolean }) | FolkmootError> {
    const patienceMs = this.#patienceMs;
    const request = { method: 'GET', path: '/v1/whoami', patienceMs, isForAnyCluster: true };
    const {
      status,
      body,
      error,
      isStale = false,
    } = await transport.sendTo(endpoint, request, signal);
    if ([0, 401, 403].includes(status) && error !== undefined) return error;
    if (!isWhoami(body)) {
      return unusable(
        `${endpoint} has answered with status ${status}, and without the id of its cluster`,
      );
    }
    if (body.cluster === this.#cluster) return { ...body, isStale };
    if (this.isLearned(endpoint)) {
      this.#replace((it) => it === endpoint);
      return unusable(`${endpoint} belongs to another cluster`);
    }
    this.#cluster = body.cluster;
    this.#replace(() => true);
    return { ...body, isStale };
  }

  /** Retires learned servers, and gives the free places to new ones. */
  #replace(isRetired: (endpoint: string) => boolean, added: readonly string[] = []): void {
    const configured = this.#configured;
    const waiting = [...added];
    const all = this.endpoints.map((known, place) => {
      if (place < configured.length || (this.isLearned(known) && !isRetired(known))) return known;
      return waiting.shift() ?? (configured[place % configured.length] as string);
    });
    all.push(...waiting);
    // A watch begins its round of the servers again after each replacement.
    if (all.some((it, place) => it !== this.endpoints[place])) this.endpoints = all;
  }
}

function isWhoami(body: unknown): body is Whoami {
  const { cluster, servers = [] } = (body ?? {}) as {
    cluster?: unknown;
    servers?: ({ address?: unknown } | null)[];
  };
  const hasServers =
    Array.isArray(servers) && servers.every((it) => typeof it?.address === 'string');
  return hasServers && typeof cluster === 'string';
}

/** Returns a failure that concerns only one endpoint, so that the client tries the others. */
function unusable(message: string): FolkmootError {
  return new FolkmootError(codes.NO_SERVER_REACHABLE, message, { retryable: true });
}

/**
 * Returns the endpoint of the server with this address for clients. `source` has sent the
 * description. Either all servers serve HTTP at their ports for clients, or they all use one other.
 */
export function endpointAt(
  address: string,
  source: string,
  { server, servers = [] }: Whoami,
): string {
  const { protocol, port, pathname } = new URL(source);
  const suffix = `:${port || (protocol === 'https:' ? 443 : 80)}`;
  const hasOtherPort = servers.some((it) => it.id === server && !it.address.endsWith(suffix));
  const host = hasOtherPort ? address.replace(/:\d+$/, suffix) : address;
  return `${protocol}//${host}${pathname.replace(/\/$/, '')}`;
}

/** Ignores the case of a host, and whether the port of the scheme is written. */
function isSame(one: string, other: string): boolean {
  return URL.parse(one)?.href === URL.parse(other)?.href;
}
