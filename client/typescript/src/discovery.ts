import type { CallOptions } from './async.js';
import type { Client } from './client.js';
import { LocalCopy } from './copy.js';
import { groupPath } from './group-paths.js';
import { type Integer, parseJson } from './json.js';
import type { MemberSpec } from './member.js';
import type { Session } from './session.js';
import type { Transaction } from './watch.js';

/** A member as the cluster records it. */
export interface MemberInfo {
  readonly id: string;
  readonly state: 'alive' | 'suspect' | 'draining' | 'gone';
  /** The reason for the last change of the state, such as `joined` or `session-expired`. */
  readonly why: string;
  readonly healthy: boolean;
  readonly draining: boolean;
  /** Whether the member is alive and healthy, and so can get new work. */
  readonly isAvailable: boolean;
  /** The zxid of its join. Like `session` and `spec`, it is undefined if the member has gone. */
  readonly incarnation: bigint | undefined;
  readonly session: bigint | undefined;
  readonly spec: Readonly<Required<MemberSpec>> | undefined;
}

interface MemberRecord extends Pick<MemberInfo, 'state' | 'why' | 'healthy' | 'draining'> {
  incarnation: Integer | null;
  session: Integer | null;
}

/** A local copy of a group. While the cluster is unreachable, it keeps its last state. */
export class Discovery extends LocalCopy {
  readonly #records = new Map<string, MemberRecord>();
  readonly #specs = new Map<string, MemberInfo['spec']>();

  /** @internal */
  static async open(
    source: Client | Session,
    group: string,
    options?: CallOptions,
  ): Promise<Discovery> {
    const [copy, path] = [new Discovery(), groupPath(group)];
    const update = (session: Session, signal: AbortSignal) =>
      session.mirror(path, copy.freshness, signal, (transaction) => copy.#apply(path, transaction));
    await copy.keep(source, `group ${group}`, update, options);
    return copy;
  }

  /** Returns the members, ordered by id, also those that have gone. It does not ask the cluster. */
  members(): MemberInfo[] {
    const records = [...this.#records].sort(([a], [b]) => (a < b ? -1 : 1));
    return records.map(([id, { state, why, healthy, draining, incarnation, session }]) => ({
      id,
      state,
      why,
      healthy,
      draining,
      isAvailable: state === 'alive' && healthy,
      incarnation: incarnation ? BigInt(incarnation) : undefined,
      session: session ? BigInt(session) : undefined,
      spec: this.#specs.get(id),
    }));
  }

  #apply(root: string, { zxid, isSnapshot, changes }: Transaction): void {
    const folders: Record<string, Map<string, unknown>> = {
      members: this.#records,
      live: this.#specs,
    };
    if (isSnapshot) for (const values of Object.values(folders)) values.clear();
    let hasChanged = isSnapshot;
    for (const { path, kind, text } of changes) {
      const [folder = '', id] = path.slice(root.length + 1).split('/');
      const values = folders[folder];
      if (!values || id === undefined) continue;
      const value = kind === 'deleted' ? undefined : parseIfPossible(text);
      if (value) values.set(id, value);
      else values.delete(id);
      hasChanged = true;
    }
    this.updated(zxid, hasChanged);
  }
}

/** An unreadable value counts as deleted, because a later release can use another format. */
function parseIfPossible(text: string): unknown {
  try {
    return parseJson(text);
  } catch {
    return undefined;
  }
}
