// Failure detectors: policies that assess silent sessions.

import { rejecting } from '../rejection.ts';
import { policyExports, type PolicyDefinition, type PolicyExports } from './policy.ts';
import { readTables, writeTable, type Table } from './tables.ts';

/** A session. To be sure of an optional cell, list its column in `needs`: `subjects.rtt-ms`. */
export interface Subject {
  /** The session's id. */
  key: bigint;
  /** The id of its last heartbeat. */
  touch: bigint;
  /** Its row in `zones`, or `NONE`. */
  zone: number;
  silentMs: number;
  /** The silence before which the session cannot expire. */
  timeoutMs: number;
  /** The longest silence that the session can survive. */
  ceilingMs: number;
  class?: string;
  server?: bigint;
  ageMs?: number;
  /** 0: normal, 1: suspect, 2: the expiry is being delayed. */
  state?: number;
  arrivalsN?: number;
  arrivalsMeanMs?: number;
  arrivalsSdMs?: number;
  arrivalsP99Ms?: number;
  rttMs?: number;
  /** 0: unknown, 1: open, 2: lost, 3: closed by the client. */
  connection?: number;
  declaredPauseMs?: number;
}

/** The input of a failure detector. */
export interface Observation {
  subjects: Subject[];
  /** The latest intervals between heartbeats, oldest first. `subject` is a row in `subjects`. */
  samples: { subject: number; intervalMs: number }[];
  zones: { name: string; population?: number; suspects?: number; expired?: number }[];
  /** The health of the leader itself. */
  observer: {
    sinceElectedMs: number;
    lagMs?: number;
    stallMs?: number;
    sinceStallMs?: number;
    fsyncMs?: number;
    backlog?: number;
  };
}

/** The assessment of a session. */
export interface Verdict {
  subject: Subject;
  /** A number in a unit of your choice, which increases with the silence. */
  suspicion: number;
  suspect: boolean;
  /** The time for which the session should not expire. */
  holdMs?: number;
  /** The time within which the leader should call the detector again. */
  lookMs?: number;
  /** The reason, for operators. */
  why?: string;
}

export interface DetectorDefinition<Settings> extends PolicyDefinition<Settings> {
  /** Returns the verdicts. A session without one is not suspect. */
  assess(observation: Observation): Verdict[];
}

/** A failure detector. It must be the default export of `plugin.ts` or `plugin.js`. */
export interface FailureDetector<Settings = unknown> {
  readonly definition: DetectorDefinition<Settings>;
  readonly detector: PolicyExports & { assess(tables: Table[]): Table[] };
}

/** Defines a failure detector. */
export function failureDetector<Settings = never>(
  definition: DetectorDefinition<Settings>,
): FailureDetector<Settings> {
  const assess = (tables: Table[]) =>
    rejecting(() => [writeVerdicts(definition.assess(readObservation(tables)))]);
  return { definition, detector: { ...policyExports(definition), assess } };
}

function readObservation(tables: Table[]): Observation {
  const { subjects = [], samples = [], zones = [], observer = [] } = readTables(tables);
  const leader = { sinceElectedMs: 0, ...observer[0] };
  return { subjects, samples, zones, observer: leader } as unknown as Observation;
}

function writeVerdicts(verdicts: Verdict[]): Table {
  const rows = verdicts.map(
    ({ subject, suspicion, suspect, holdMs = 0, lookMs = 0, why = '' }) => ({
      key: subject.key,
      touch: subject.touch,
      suspicion,
      suspect: suspect ? 1 : 0,
      'hold-ms': holdMs,
      'look-ms': lookMs,
      why,
    }),
  );
  const types = {
    key: 'u64s',
    touch: 'u64s',
    suspicion: 'f64s',
    suspect: 'u32s',
    'hold-ms': 'u64s',
    'look-ms': 'u64s',
    why: 'strings',
  } as const;
  return writeTable('verdicts', types, rows);
}
