// Grants: nodes that belong to a session and have a fencing token.

import type { Context } from './context.ts';
import { operation, type Operation, type Wait } from './operation.ts';
import { isInQueue, QueueName } from './queue-name.ts';
import { Rejection } from './rejection.ts';
import { s, Schema } from './schema.ts';
import type { Fields, NoFields, Parsed, Written } from './schema.ts';
import type { Data } from './tree.ts';

/** A grant to a session: the reply of `acquire`, and the arguments of `release`. */
export interface Grant {
  /** The fencing token: the `czxid` of the node `guard`. */
  token: bigint;
  /** The path of the node that exists as long as the grant, relative to the mount. */
  guard: string;
}

/** A grant that its recipe ends at a certain time. */
export interface TimedGrant extends Grant {
  grant_duration_ms: number;
}

const fields = { token: s.u64(), guard: s.string() };

export const Grant = {
  /** The fields of a grant, for a reply or a release with further ones. */
  fields,
  schema: s.object(fields),
  timedSchema: s.object({ ...fields, grant_duration_ms: s.integer({ min: 0 }) }),

  /** Creates the node of a grant and its parent. The kernel deletes it when the session ends. */
  create(cx: Context, guard: string, session: bigint, data: Data = ''): Grant {
    const token = cx.tree.withParent(parentOf(guard), () => cx.tree.create(guard, data, session));
    return { token, guard };
  },

  /** Creates a grant with a number behind its name, so that several can have the same prefix. */
  createNumbered(cx: Context, prefix: string, session: bigint, data: Data = ''): Grant {
    const parent = parentOf(prefix);
    const create = () => cx.tree.createSequential(prefix, data, session);
    const { zxid, name } = cx.tree.withParent(parent, create);
    return { token: zxid, guard: parent === '' ? name : `${parent}/${name}` };
  },

  /**
   * Returns a reply that makes the holder stop before the log time `end`. Set a timer that deletes
   * the grant then. `asked` is `cx.now` of the request's own call, even if the request has waited.
   */
  until(grant: Grant, asked: number, end: number): TimedGrant {
    return { ...grant, grant_duration_ms: Math.max(Math.floor(end - asked), 0) };
  },

  /** Throws a rejection `not-holder` unless the caller has this grant. */
  check(cx: Context, { token, guard }: Grant): void {
    const stat = cx.tree.stat(guard);
    if (stat?.owner !== cx.caller || stat.czxid !== token || isInQueue(guard)) {
      const details = stat && { holder: stat.owner ?? 0, token: stat.czxid };
      throw new Rejection('not-holder', 'this session does not have this grant', details);
    }
  },

  /** Ends a grant of the caller, and returns the queue of those who wait for it. */
  delete(cx: Context, grant: Grant): QueueName {
    Grant.check(cx, grant);
    const name = QueueName.fromPath(grant.guard);
    if (!name) {
      throw new Rejection('not-holder', 'the guard is not that of a grant');
    }
    cx.tree.delete(grant.guard);
    return name;
  },
};

function parentOf(path: string): string {
  return path.slice(0, Math.max(path.lastIndexOf('/'), 0));
}

const U64 = s.u64();
/** Clients can send any 64 bits. Rounding does no harm here. */
const WAIT_MS = new Schema<number>(U64.json, (value) => Number(U64.convert(value)))
  .optional()
  .describe('The longest wait in milliseconds. With 0, the request does not wait.');

type WithWait<F> = F & { wait_ms: typeof WAIT_MS };

/** The definition of an operation that replies with a grant. */
export interface AcquireDefinition<F extends Fields, Reply extends Grant> {
  summary: string;
  /** The arguments except `wait_ms`. */
  takes?: F;
  /** A reply with more than `Grant.fields`. */
  replies?: Schema<Reply, unknown>;
  /** The codes of the rejections except `held`. */
  rejects?: readonly string[];
  /** Usually returns the result of `FairQueue.enter`, to which it must pass `wait_ms`. */
  run(cx: Context, args: Parsed<F> & { wait_ms?: number }): NoInfer<Reply> | Wait;
}

/**
 * Defines an operation that replies with a grant, as the clients expect it: it accepts `wait_ms`, can
 * wait, and can reject with `held`.
 */
export function acquireOperation<F extends Fields = NoFields, Reply extends Grant = Grant>(
  definition: AcquireDefinition<F, Reply>,
): Operation<Written<WithWait<F>>, Reply> {
  const { summary, takes, replies, rejects = [], run } = definition;
  return operation<WithWait<F>, Reply>({
    summary,
    takes: { ...(takes as F), wait_ms: WAIT_MS },
    replies: replies ?? (Grant.schema as Schema<Reply, unknown>),
    rejects: ['held', ...rejects],
    mayWait: true,
    grants: true,
    run: (cx, args) => run(cx, args as Parameters<typeof run>[1]),
  });
}
