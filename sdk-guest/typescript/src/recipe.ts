// Recipes: plugins that implement coordination primitives.

import { configure, type Configurable } from './configuration.ts';
import { Context, toLogTime } from './context.ts';
import { toEvent, type Event } from './event.ts';
import { toJson } from './json.ts';
import { log, text, type Guest, type RawOutcome } from './kernel.ts';
import { Wait, type Operation } from './operation.ts';
import { rejecting, Rejection, traceback } from './rejection.ts';
import { convertWith, decode, encode } from './text.ts';

/** The operations of a recipe, by their names. */
export type Operations = Readonly<Record<string, Operation>>;

/** Something that the operator must allow for a mount. */
export type Capability = 'revoke' | 'clock' | 'outside';

/** The definition of a recipe. Keep all state in the tree, and none in variables. */
export interface RecipeDefinition<O extends Operations, Settings> extends Configurable<Settings> {
  name: string;
  version: string;
  operations: O;
  /** The `FairQueue` that the operations use. It gets every event, after `onEvent`. */
  queue?: { settleAfter(cx: Context, event: Event): void };
  /** Handles an event. If this throws, its writes are undone, and the event is delivered again. */
  onEvent?(cx: Context, event: Event): void;
  /** Whether a client's write to the mount's nodes causes `nodes-changed` instead of `resync`. */
  handlesChangedNodes?: boolean;
  /** The capabilities that the recipe uses. */
  capabilities?: readonly Capability[];
  /** The version of the layout of the nodes, by default 1. */
  stateVersion?: number;
  /** The conversions to this layout, by the state version from which each of them converts. */
  migrateFrom?: Readonly<Record<number, (cx: Context) => void>>;
  /** The conversion back to an earlier state version, which a rollback needs. */
  migrateBack?: { to: number; run(cx: Context): void };
  /** The names of other recipes that honour the grants and waits of this one, and the reverse. */
  succeeds?: readonly string[];
  /** Tables for `folkmoot mount show`. `nodes` is a pattern such as `holders/{name}#{number}`. */
  views?: readonly { title: string; nodes: string }[];
}

/** A recipe. It must be the default export of `plugin.ts` or `plugin.js`. */
export interface Recipe<O extends Operations = Operations, Settings = unknown> {
  readonly definition: RecipeDefinition<O, Settings>;
  readonly guest: Guest;
  /** The build calls it after the top level of all modules, which cannot call the kernel. */
  enterComponent(): void;
}

type Definition = RecipeDefinition<Operations, unknown>;

/** Defines a recipe. */
export function recipe<O extends Operations, Settings = never>(
  definition: RecipeDefinition<O, Settings>,
): Recipe<O, Settings> {
  const guest: Guest = {
    describe: () => describe(definition),
    configure: (bytes) => rejecting(() => configure(definition, bytes)),
    invoke: (context, name, payload) =>
      rejecting(() => invoke(definition, new Context(context), name, payload)),
    onEvent: (context, event) => handle(definition, new Context(context), toEvent(event)),
    migrate: (context, from) =>
      rejecting(() => migrate(definition, new Context(context), Number(from))),
  };
  return { definition, guest, enterComponent: () => convertWith(text) };
}

function describe(definition: Definition): string {
  const operations = Object.entries(definition.operations);
  return toJson({
    name: definition.name,
    version: definition.version,
    succeeds: definition.succeeds,
    state_version: definition.stateVersion ?? 1,
    migrates_back_to: definition.migrateBack?.to,
    operations: operations.map(([name, { description }]) => ({ name, ...description })),
    events: definition.handlesChangedNodes ? ['nodes-changed'] : undefined,
    capabilities: definition.capabilities,
    views: definition.views,
    configuration: definition.configuration?.schema.json,
  });
}

function invoke(definition: Definition, cx: Context, name: string, bytes: Uint8Array): RawOutcome {
  const { operations } = definition;
  const operation = Object.hasOwn(operations, name) ? operations[name] : undefined;
  if (!operation) {
    throw new Rejection('unknown-operation', `unknown operation ${JSON.stringify(name)}`);
  }
  const json = bytes.length === 0 ? '{}' : decode(bytes);
  const result = finished(
    operation.run(cx, operation.arguments.parse(json, 'bad-arguments', name)),
  );
  if (result instanceof Wait) {
    const deadline = result.deadline === undefined ? null : toLogTime(result.deadline);
    return { tag: 'wait', val: { deadline, memo: encode(result.memo) } };
  }
  const isEmpty = result === undefined && !operation.reply;
  return { tag: 'reply', val: encode(isEmpty ? '{}' : toJson(result)) };
}

function handle(definition: Definition, cx: Context, event: Event): void {
  try {
    finished(definition.onEvent?.(cx, event));
    definition.queue?.settleAfter(cx, event);
  } catch (error) {
    // The fault's message contains the last line of the log, but not the exception.
    log.write(`the event ${event.kind} could not be handled: ${traceback(error)}`);
    throw error;
  }
}

function migrate(definition: Definition, cx: Context, from: number): void {
  const { stateVersion = 1, migrateFrom, migrateBack } = definition;
  const isBack = from === stateVersion;
  const convert = isBack ? migrateBack?.run : migrateFrom?.[from];
  if (!convert) {
    const object = isBack ? 'its nodes back' : `state version ${from}`;
    throw new Rejection('no-migration', `this plugin cannot convert ${object}`);
  }
  finished(convert(cx));
}

/** Refuses the result of an `async` function, which would hide its rejections and its rest. */
function finished<T>(result: T): T {
  if (result instanceof Promise) {
    throw new TypeError('a function of a recipe cannot be async: return a Wait to reply later');
  }
  return result;
}
