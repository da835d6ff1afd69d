// The operations that clients call.

import type { Context } from './context.ts';
import { s } from './schema.ts';
import type { Fields, NoFields, Parsed, Schema, Written } from './schema.ts';

/** The result of an operation whose reply follows later, through `cx.waits` and `cx.ticket`. */
export class Wait {
  /** The log time at which the kernel ends the wait, or undefined for never. */
  readonly deadline: number | undefined;
  /** A text of up to 1 KiB, which the event `wait-ended` returns. */
  readonly memo: string;

  constructor({ deadline, memo = '' }: { deadline?: number; memo?: string } = {}) {
    this.deadline = deadline;
    this.memo = memo;
  }
}

/** The definition of an operation. Its schemas determine the types of `run`. */
export interface OperationDefinition<F extends Fields, Reply> {
  /** One sentence for the callers. */
  summary: string;
  /** The arguments. Missing, invalid and unknown ones are rejected with `bad-arguments`. */
  takes?: F;
  /** The reply, whether it is immediate or follows a wait. By default, it is `{}`. */
  replies?: Schema<Reply, unknown>;
  /** The codes of the rejections that callers should expect. */
  rejects?: readonly string[];
  /** Whether `run` can return a `Wait`. */
  mayWait?: boolean;
  /** Whether the reply is a grant. `acquireOperation` sets this. */
  grants?: boolean;
  /** Executes the operation in one transaction. It cannot be `async`. */
  run(cx: Context, args: Parsed<F>): NoInfer<Reply> | Wait;
}

/** An operation of a recipe, with the types that its callers see. */
export interface Operation<Arguments = unknown, Reply = unknown> {
  readonly arguments: Schema<unknown, Arguments>;
  readonly reply: Schema<Reply, unknown> | undefined;
  /** Its part of the recipe's description, except the name. */
  readonly description: object;
  run(cx: Context, args: unknown): unknown;
}

/** Defines an operation. */
export function operation<F extends Fields = NoFields, Reply = void>(
  definition: OperationDefinition<F, Reply>,
): Operation<Written<F>, Reply> {
  const { summary, takes = {} as F, replies, rejects = [], mayWait = false, grants } = definition;
  const schema = s.object(takes);
  return {
    arguments: schema,
    reply: replies,
    description: {
      summary,
      arguments: schema.json,
      reply: replies?.json,
      rejections: rejects,
      may_wait: mayWait,
      grants,
    },
    run: definition.run,
  };
}
