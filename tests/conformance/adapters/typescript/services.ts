// The commands for services.

import { type Delivery, FolkmootError, type Leadership, codes } from '@folkmoot/client';

import { asMember, joinService } from './groups.js';
import { OwnError, client, emit, handlers, store, stored, whenAborted } from './protocol.js';
import type { Command } from './protocol.js';

interface Arguments {
  mount: string;
  name: string;
  timeout_ms: number;
  candidate: string;
  data?: string;
  failures?: number;
  service: 'lead' | 'consume' | 'run' | 'join';
  group?: string;
  obeys?: boolean;
  with: 'success' | 'own_error' | 'curable_error' | 'cancellation';
  text: string;
}

/** Ends the present work of a `serve`, with an error or with a success. */
type Ending = (error?: Error) => void;

/** Returns a promise that the command `finish` resolves. */
function finished(command: Command): Promise<void> {
  return new Promise((resolve) => store(command, resolve));
}

function errorOf({ with: ending, text }: Arguments): Error | undefined {
  const causes = {
    own_error: undefined,
    curable_error: new FolkmootError(codes.GRANT_LOST, 'the grant was lost'),
    cancellation: new DOMException('the wait was aborted', 'AbortError'),
  };
  return ending === 'success' ? undefined : new OwnError(text, { cause: causes[ending] });
}

/** Is the work of a `serve`, which ends when and how the suite commands it. */
async function scripted(
  command: Command & Arguments,
  stop: AbortSignal,
  facts: object,
): Promise<void> {
  let isRunning = true;
  const error = await new Promise<Error | undefined>((end: Ending) => {
    store(command, end);
    emit('work', command.id, facts);
    whenAborted(stop, () => {
      if (isRunning) emit('stop', command.id);
      if (command.obeys === true) end();
    });
  });
  isRunning = false;
  emit('returning', command.id);
  if (error !== undefined) throw error;
}

function factsOf({ session, token, guard }: Leadership | Delivery): object {
  return { session: session.id, token, guard: guard.path };
}

export const serviceCommands = handlers<Arguments>({
  run(command) {
    const { id, mount, name, timeout_ms: ackTimeoutMs, signal } = command;
    const finish = finished(command);
    return client().run(
      async (session, stop) => {
        for (;;) {
          const delivery = await session.queue(mount, name).take({ ackTimeoutMs, signal: stop });
          emit('work', id, { item: delivery.item, attempt: delivery.attempt });
          await finish;
          await delivery.ack({ signal: stop });
        }
      },
      { signal },
    );
  },

  lead(command) {
    const { id, mount, name, candidate, data, signal } = command;
    const finish = finished(command);
    const work = async (leadership: Leadership, stop: AbortSignal) => {
      if (data !== undefined) await leadership.proclaim(data, { signal: stop });
      emit('work', id, factsOf(leadership));
      await new Promise<void>((resolve) => whenAborted(stop, resolve));
      emit('stop', id);
      await finish;
    };
    return client().lead({ mount, name, id: candidate }, work, { signal });
  },

  consume(command) {
    const { id, mount, name, timeout_ms: ackTimeoutMs, failures = 0, signal } = command;
    const finish = finished(command);
    const work = async ({ item, attempt }: Delivery, stop: AbortSignal) => {
      emit('work', id, { item, attempt });
      await finish;
      emit('returning', id, { stopped: stop.aborted });
      if (attempt <= failures) throw new OwnError('the case has asked for a failure');
    };
    return client().consume({ mount, name, ackTimeoutMs }, work, { signal });
  },

  serve(command) {
    const { mount, name, timeout_ms: ackTimeoutMs, signal } = command;
    switch (command.service) {
      case 'lead':
        return client().lead(
          { mount, name, id: name },
          (leadership, stop) => scripted(command, stop, factsOf(leadership)),
          { signal },
        );
      case 'consume':
        return client().consume(
          { mount, name, ackTimeoutMs },
          (delivery, stop) =>
            scripted(command, stop, { ...factsOf(delivery), item: delivery.item }),
          { signal },
        );
      case 'join':
        return joinService(command);
      case 'run':
        return client().run(
          (session, stop) => {
            const work = () => scripted(command, stop, { session: session.id });
            return command.group === undefined ? work() : asMember(command, session, stop, work);
          },
          { signal },
        );
    }
  },

  finish: ({ of }) => stored<() => void>(of)(),
  end: (command) => stored<Ending>(command.of)(errorOf(command)),
});
