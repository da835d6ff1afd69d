// The commands for groups, members and routers.

import { type Discovery, Group, type Member, type Router, type Session } from '@folkmoot/client';

import { ownerCommands } from './owners.js';
import { type Command, client, handlers, session, store, stored } from './protocol.js';

interface Arguments extends Command {
  group: string;
  member: string;
  address: string;
  name: string;
  key: string;
}

const groupOf = (command: Arguments) => new Group(session(command), command.group);
const SERVICE_ADDRESS = 'w.example:9000';

export const groupCommands = handlers<Arguments>({
  ...ownerCommands,

  async join(command) {
    const { member: id, address, signal } = command;
    const member = await groupOf(command).join(id, { address }, { signal });
    store(command, member);
    return { incarnation: member.incarnation };
  },

  leave: ({ of, signal }) => stored<Member>(of).leave({ signal }),

  async members(command) {
    const all = await groupOf(command).members({ signal: command.signal });
    const members = all.map(({ id, state, spec }) => ({
      id,
      state,
      address: spec?.address ?? null,
    }));
    return { members };
  },

  async discover(command) {
    const { group, signal } = command;
    store(command, await client().discover(group, { signal }));
  },

  discovered({ of }) {
    const discovery = stored<Discovery>(of);
    return { members: discovery.members().map(({ id }) => id), age_ms: discovery.age() };
  },

  async router(command) {
    store(command, await groupOf(command).router({ signal: command.signal }));
  },

  async client_router(command) {
    const { group, signal } = command;
    store(command, await client().router(group, { signal }));
  },

  route(command) {
    const router = stored<Router>(command.of);
    const route = router.route(command.key);
    return {
      partition: route?.partition.id ?? null,
      owner: route?.owner?.id ?? null,
      address: route?.owner?.address ?? null,
      age_ms: router.age(),
    };
  },
});

/** Runs the command `serve` for the service `join`. */
export function joinService(command: Command): Promise<void> {
  const { group, name, signal } = command as Arguments;
  return client().join({ group, id: name, address: SERVICE_ADDRESS }, { signal });
}

/** Runs the work of the service `run` as a member, which leaves after the work's success. */
export async function asMember(
  command: Command,
  lent: Session,
  stop: AbortSignal,
  work: () => Promise<void>,
): Promise<void> {
  const { group, name } = command as Arguments;
  const member = await new Group(lent, group).join(
    name,
    { address: SERVICE_ADDRESS },
    { signal: stop },
  );
  await work();
  await member.leave();
}
