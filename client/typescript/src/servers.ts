import { sleep } from './async.js';
import type { Integer } from './json.js';
import { now } from './lease.js';
import type { Session } from './session.js';
import { PATIENCE_MS } from './sync.js';
import type { Transport } from './transport.js';

/** The time between two searches for the cluster's servers. */
const LEARN_EVERY_MS = 60_000;

/** A server's description of itself and its cluster. */
export interface Whoami {
  server: Integer;
  cluster: string;
  servers: { id: Integer; address: string }[];
}

/** The configured endpoints of a client, and those that `learnServers` adds. */
export class Servers {
  /**
   * It begins with the configured ones, and each change replaces it. It never shrinks, because
   * requests name a server by its place.
   */
  endpoints: readonly string[];
  readonly #configured: number;
  #isSearching = false;
  #succeededAt = -Infinity;

  constructor(configured: readonly string[]) {
    this.endpoints = configured;
    this.#configured = configured.length;
  }

  /** Searches for servers while the session lasts, unless another session has just done so. */
  async keepLearning(session: Session): Promise<void> {
    do {
      if (this.#isSearching || now() - this.#succeededAt < LEARN_EVERY_MS) continue;
      this.#isSearching = true;
      // A failure closes all connections of its transport.
      const transport = session.client.newTransport();
      if (await this.#search(session, transport)) this.#succeededAt = now();
      transport.disconnect();
      this.#isSearching = false;
    } while (await sleep(session.timeoutMs * (1 + Math.random()), session.signal));
  }

  /** Adds the servers that the session's server lists. Returns whether the search is complete. */
  async #search({ client, loop, signal }: Session, transport: Transport): Promise<boolean> {
    const source = this.endpoints[loop.server] as string;
    const cluster = await askWhoami(transport, source, signal);
    if (cluster === undefined) return false;
    const listed: string[] = [];
    const added: string[] = [];
    for (const { id, address } of cluster.servers) {
      const endpoint = endpointAt(address, source, cluster);
      listed.push(endpoint);
      if (this.endpoints.some((known) => isSame(known, endpoint))) continue;
      // The address can be private, or have another listener at that port.
      const other = await askWhoami(transport, endpoint, signal);
      if (signal.aborted) return false;
      if (other?.cluster === cluster.cluster && other.server === id) added.push(endpoint);
      else client.log.warn('cannot use a server of the cluster', { server: id, endpoint });
    }
    if (added.length === 0) return true;
    // A new server takes the place of a learned one that has left the cluster.
    const kept = this.endpoints.map((known, place) =>
      place < this.#configured || listed.includes(known) ? known : (added.shift() ?? known),
    );
    this.endpoints = [...kept, ...added];
    return true;
  }
}

/** Returns undefined if no description arrives. */
async function askWhoami(
  transport: Transport,
  endpoint: string,
  signal: AbortSignal,
): Promise<Whoami | undefined> {
  const request = { method: 'GET', path: '/v1/whoami', patienceMs: PATIENCE_MS };
  const { body } = await transport.sendTo(endpoint, request, signal);
  const { servers } = (body ?? {}) as { servers?: ({ address?: unknown } | null)[] };
  const isValid = Array.isArray(servers) && servers.every((it) => typeof it?.address === 'string');
  return isValid ? (body as Whoami) : undefined;
}

/**
 * Returns the endpoint of the server with this address for clients. `source` has sent the
 * description. Either all servers serve HTTP at their ports for clients, or they all use one other.
 */
export function endpointAt(address: string, source: string, { server, servers }: Whoami): string {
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
