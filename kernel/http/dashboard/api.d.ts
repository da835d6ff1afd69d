// The fields of the API's documents that the dashboard reads. `../openapi` describes them.

/** A zxid, a token or the id of a session. It is text if a number would be rounded. */
export type Id = number | string;

/** `next` is the `after` of the following page. */
export interface Paged<Cursor> {
  next: Cursor | null;
}

export interface Whoami {
  identity: string;
  anonymous: boolean;
  server: number;
}

export interface Status {
  leader: number | null;
  endpoints: (Report | { endpoint: string; error: string })[];
  servers: Server[];
  checks: { name: string; ok: boolean; detail: string }[];
  advice: { topic: string; message: string }[];
  headline: { verdict: string; title: string; lead: string; attention: string[] };
  elections: { term: number; leader: number; at_ms: number; leaderless_ms: number | null }[];
}

export interface Server {
  server: number;
  endpoint: string;
  role: string;
  reachable: boolean;
  stop: { safe: boolean; reasons: string[]; notes: string[] };
}

export interface Report {
  endpoint: string;
  cluster: string;
  server: number;
  role: string;
  term: number;
  commit_index: number;
  applied_index: number;
  applied_zxid: Id;
  state_hash: string;
  sessions: number;
  nodes: number;
  watches: number;
  disk_full: boolean;
  voters: number[];
  failures_survived: number | null;
  last_backup_ms: number | null;
  peers: { server: number; last_contact_ms: number | null }[];
  version: string;
  commit?: string | null;
  feature_level?: number;
  state_bytes?: number;
  state_bytes_max?: number;
  leader: number | null;
  problems?: { code: string; message: string; count: number; age_ms: number; present: boolean }[];
}

export interface Process {
  host: string | null;
  pid: number | null;
  program: string | null;
  address: string | null;
}

export interface Session extends Process {
  id: Id;
  identity: string | null;
  server: number;
  timeout_ms: number;
  opened: number | null;
  ephemerals: number;
  waits: number;
}

export interface OpenSession extends Session {
  cut: string | null;
  expiring: boolean;
  revoked: string[];
}

export interface EndedSession extends Session {
  ended: number;
  zxid: Id;
  cause: string;
  explanation: string;
  paths: string[];
}

export interface SessionNode {
  path: string;
  mount: string;
  name: string | null;
  token: Id;
  ctime_ms: number;
}

export interface OpenDetail extends OpenSession {
  open: true;
  paths: string[];
  grants: SessionNode[];
  waiting: SessionNode[];
  memberships: { group: string; member: string }[];
}

export interface Mount {
  path: string;
  digest: string;
  config: string;
  plugin: string;
  holders: number;
  waiting: number;
}

export interface MountTables extends Paged<string> {
  mount: string;
  name: string | null;
  plugin: string;
  tables: MountTable[];
  former_holders: FormerHolder[];
}

export interface FormerHolder {
  token: Id;
  path: string;
  session: Id;
  identity: string | null;
  process: Process | null;
  since_ms: number;
  until_ms: number;
  end: string;
}

export interface MountTable extends Paged<string> {
  title: string;
  directory: string;
  total: number;
  rows: MountRow[];
}

export interface MountRow {
  path: string;
  name: unknown;
  token: Id;
  ctime_ms: number;
  session: Id | null;
  identity: string | null;
  process: Process | null;
  revoked: boolean;
  fields: Record<string, unknown>;
}

export interface Plugins {
  installed: Plugin[];
  usage: { leader: number; term: number; plugins: Usage[] } | null;
  usage_error: string | null;
}

export interface Plugin {
  digest: string;
  name: string;
  size: number;
  description: string;
  world: string;
  version: string | null;
  mounts: string[];
  groups: string[];
}

export interface Usage {
  mount: string | null;
  plugin: string;
  calls: number;
  events: number;
  rejections: number;
  faults: number;
  nanos: number;
  throttled: boolean;
}

export interface Group {
  group: string;
  members_total: number;
  members_live: number;
  map: MapSummary | null;
}

export interface MapSummary {
  partitions: number;
  replicas: number;
  unowned: number;
  moving: number;
  catching_up?: number;
  policy: string;
  frozen: boolean;
  breaker: string | null;
}

export interface GroupDetail extends Group, Paged<string> {
  config: {
    policy: object | null;
    offline_delay_ms: number;
    revoke_timeout_ms: number;
    balance_per_minute: number;
  } | null;
  detector: string | null;
  members: Member[];
}

export interface Member {
  id: string;
  state: string;
  since: number;
  why: string;
  session: Id | null;
  draining: boolean;
  healthy: boolean;
  zone: string;
  spec: { address: string; meta: Record<string, string> } | null;
  partitions: { owned: number; ready: number; arriving: number; leaving: number };
}

export interface Partition {
  partition: number;
  key: { name?: string };
  owner: { member: string; token: Id; lives: boolean } | null;
  replicas: { member: string; ready: boolean; lives: boolean }[];
  movement: { id: Id; phase: string; target: string[]; reason: string } | null;
  why: string;
  weights: number[];
  move_cost: number;
  pin: string | null;
  allowed: string[];
  frozen: boolean;
  label: string;
}

export interface MapPage extends Paged<number> {
  group: string;
  zxid: Id;
  members: { id: string; zone: string; incarnation: Id | null }[];
  partitions: Partition[];
  total: number;
}

export interface Overview {
  cells: { first: number; last: number; count: number; moving: number; unowned: number }[];
}

export interface Span {
  first: string;
  last: string;
  share: number;
  count: number;
  partition: number;
  owner: string | null;
  load: number | null;
  origin: { from: number[]; reason: string | null } | null;
}

export interface Ranges {
  range_limits: { min: number; max: number } | null;
  ranges: Span[];
  merging: { partition: number; into: number; reason: string | null }[];
  hot_keys: { hash: string; partition: number; load: number; reason: string }[];
}

export interface Explanation {
  partition: Partition;
  members: { member: string; has: string | null; reasons_against: string[] }[];
  members_total: number;
  keys: string;
  why_here: string[];
  why_moving: string[];
  history: MoveStep[];
}

export interface MoveStep {
  zxid: Id;
  at_ms: number;
  step: string;
  from: string | null;
  to: string[];
  reason: string;
  says: string | null;
}

export interface Stat {
  czxid: Id;
  mzxid: Id;
  ctime_ms: number;
  mtime_ms: number;
  version: number;
  ephemeral_owner: Id | null;
  num_children: number;
  data_length: number;
}

export interface Node {
  data?: string;
  data_hex?: string;
  stat: Stat;
  ttl_ms?: number;
  expires_ms?: number;
}

export interface Children extends Paged<string> {
  nodes: (Node & { name: string })[];
}
