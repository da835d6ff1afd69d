import { onAbort, type CallOptions } from './async.js';
import type { Client } from './client.js';
import { codes } from './codes.js';
import type { Candidate, Leadership } from './election.js';
import { asError, causesOf, hasCode } from './errors.js';
import { Overruns } from './overrun.js';
import { afterLoss, failureOf, judge, serve, type Verdict } from './service.js';
import type { Session } from './session.js';

/** A candidate, and its election. */
export interface Campaign extends Candidate {
  /** The default is `/elections`. */
  mount?: string | undefined;
  name: string;
}

/** The work of a leader. It must return when `stop` aborts. */
export type LeaderWork = (leadership: Leadership, stop: AbortSignal) => unknown;

export function lead(
  client: Client,
  campaign: Campaign,
  work: LeaderWork,
  options?: CallOptions,
): Promise<void> {
  const { mount = '/elections', name } = campaign;
  const overruns = new Overruns(client, `lead for the election ${name}`);
  const attempt = async (session: Session, signal: AbortSignal): Promise<Verdict> => {
    const won = await session.election(mount, name).campaign(campaign, { signal }).catch(asError);
    if (won instanceof Error) return judge(session, signal, won);
    const { loss, error } = await perform(won, signal, overruns, work);
    // The close of the session waits for the release, and no longer than the lease.
    void won.startRelease();
    if (loss !== undefined) return afterLoss(client, loss, error);
    const verdict = judge(session, signal, error);
    if (verdict.repeats || signal.aborted) return verdict;
    // A refused write can show the work a loss before any news does. The release is then refused
    // too.
    await session.closing.finishChores();
    const { answered } = won.holding;
    const refusal = answered.isSettled ? await answered.promise : undefined;
    return refusal?.code === codes.NOT_HOLDER ? afterLoss(client, refusal, error) : verdict;
  };
  return serve(client, attempt, options);
}

/**
 * Calls the work. `loss` is the reason of its stop, unless that is a shutdown or the program's own
 * act.
 */
async function perform(
  leadership: Leadership,
  shutdown: AbortSignal,
  overruns: Overruns,
  work: LeaderWork,
): Promise<{ loss?: Error | undefined; error?: Error | undefined }> {
  const { session, signal: stop, leaseSignal } = leadership;
  let isShutDownFirst = false;
  const ignoreShutdown = onAbort(shutdown, () => {
    isShutDownFirst = leadership.isSafe();
    leadership.stopWork(asError(shutdown.reason));
  });
  const isExcused = () => hasCode(leaseSignal.reason, codes.RELEASED) || session.isClosedByProgram;
  const returned = overruns.watch(stop, leaseSignal, isExcused);
  const error = stop.aborted ? undefined : await failureOf(() => work(leadership, stop));
  returned();
  ignoreShutdown();
  const reason = stop.reason as Error | undefined;
  if (isShutDownFirst) return { error };
  if (reason === session.closing.reason) return { error: error ?? reason };
  if (!hasCode(reason, codes.RELEASED)) return { loss: reason, error };
  // The work has resigned, and can have failed with the reason of its own signal.
  return causesOf(error).includes(reason) ? {} : { error };
}
