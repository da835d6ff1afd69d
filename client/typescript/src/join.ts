// The service that keeps a process in a group, across its sessions.

import { type CallOptions, Scope, aborted } from './async.js';
import type { Client } from './client.js';
import { checked } from './group-paths.js';
import { Group, type Membership } from './group.js';
import { repeat } from './service.js';
import type { Session } from './session.js';

export async function joinService(
  client: Client,
  membership: Membership,
  options?: CallOptions,
): Promise<void> {
  const { group, id, ...spec } = membership;
  // A wrong name must fail even while the cluster is unreachable.
  [group, id].forEach(checked);
  const stay = async (session: Session, stop: AbortSignal) => {
    const member = await new Group(session, group).join(id, spec, { signal: stop });
    using either = new Scope([stop, member.signal]);
    await aborted(either.signal);
    // If only the membership has ended, its error lets the service join again.
    if (!stop.aborted) member.signal.throwIfAborted();
    await member.leave();
  };
  await repeat(client, stay, options);
}
