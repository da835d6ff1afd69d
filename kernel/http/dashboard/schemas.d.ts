// Generated from the Rust types and ../openapi: FOLKMOOT_GOLDEN=write cargo xtask test the_schemas_are

export type CallReply = {
  data?: Text;
  data_hex?: Hex;
  reply?: unknown;
  zxid: Unsigned | string;
};

export type CallWaiting = {
  wait: Unsigned;
  zxid: Unsigned | string;
};

export type ChildrenPage = {
  children: Array<string>;
  next: string | null;
  nodes?: Array<{
    data?: Text;
    data_hex?: Hex;
    expires_ms?: number;
    name: string;
    path: string;
    stat: NodeStat;
    truncated?: boolean;
    ttl_ms?: TimeToLive;
  }>;
  path: string;
  zxid: number | string;
};

export type Digits = string;

export type EndedSession = {
  address: string | null;
  cause: "closed" | "replaced" | "silent" | "operator" | "revoked" | "cut-off" | "expired";
  connection?: "unknown" | "open" | "lost" | "closed";
  delayed_by_detector?: string | null;
  delayed_by_outage?: boolean;
  ended: number;
  ephemerals: number;
  explanation: string;
  grant?: string;
  host: string | null;
  id: number | string;
  identity: string | null;
  now?: boolean;
  opened: number | null;
  paths: Array<string>;
  pid: number | null;
  program: string | null;
  reason?: string;
  server: number;
  silent_ms?: number;
  timeout_ms: number;
  waits: number;
  zxid: number | string;
};

export type EndedSessionDetail = EndedSession & {
  open: false;
};

export type Error = {
  code: string;
  hint?: string;
  message: string;
  outcome_unknown: boolean;
  retryable: boolean;
};

export type Follower = {
  address: string;
  incarnation: SessionNumber | string;
  member: string;
  move?: SessionNumber;
};

export type FormerHolder = {
  end: string;
  identity: string | null;
  path: string;
  process: {
    address: string | null;
    host: string | null;
    pid: number | null;
    program: string | null;
  } | null;
  session: number | string;
  since_ms: number;
  token: number | string;
  until_ms: number;
};

export type FoundNode = {
  data?: Text;
  data_hex?: Hex;
  expires_ms?: number;
  path: string;
  stat: NodeStat;
  ttl_ms?: TimeToLive;
};

export type FoundNodes = {
  nodes: Array<FoundNode>;
  truncated: boolean;
  zxid: number | string;
};

export type GroupDetail = GroupSummary & {
  config: MapConfig | null;
  detector: string | null;
  members: Array<GroupMember>;
  next: string | null;
};

export type GroupMember = {
  capacity: Array<number>;
  draining: boolean;
  fenced_until: number | null;
  healthy: boolean;
  id: string;
  incarnation: number | null | string;
  offline_until: number | null;
  partitions: {
    arriving: number;
    leaving: number;
    owned: number;
    ready: number;
  };
  restart_delay_ms: number | null;
  session: number | null | string;
  since: number;
  spec: {
    address: string;
    capacity: Array<number>;
    meta: Record<string, string>;
    zone: string;
  } | null;
  state: "alive" | "suspect" | "draining" | "gone";
  suspect: boolean;
  why: string;
  zone: string;
};

export type GroupSummary = {
  group: string;
  map: MapSummary | null;
  members_live: number;
  members_total: number;
};

export type Guard = {
  path: string;
  token: Id;
};

export type Guards = Array<Guard>;

export type HashRange = {
  first: number;
  last: number;
};

export type Hex = string;

export type Id = Unsigned | string;

export type IdleReplica = {
  first?: string;
  last?: string;
  name?: string;
  partition: number;
};

export type KeyHash = string;

export type KeyRoute = {
  followers: Array<RouteMember>;
  key: PartitionKey;
  layout: number;
  owner: RouteMember | null;
  partition: number;
  routed: string;
};

export type MapChanged = {
  layout: number;
  zxid: number | string;
};

export type MapConfig = {
  approval_percent: number;
  balance_per_minute: number;
  member_moves_in_flight_max: number;
  min_residence_ms: number;
  moves_in_flight_max: number;
  offline_delay_ms: number;
  policy: {
    configuration: string;
    digest: string;
  } | null;
  prepare_timeout_ms: number;
  readiness: boolean;
  recovery_per_minute: number;
  replicas: number;
  revoke_timeout_ms: number;
};

export type MapOverview = MapSummary & {
  age_ms: number;
  cells: Array<{
    count: number;
    first: number;
    last: number;
    moving: number;
    owned: number;
    owner: string | null;
    owners: number;
    target: string | null;
    unowned: number;
  }>;
  exact: boolean;
  total: number;
  zxid: number | string;
};

export type MapPage = {
  age_ms: number;
  breaker: string | null;
  config: MapConfig;
  frozen: boolean;
  group: string;
  holds_data: boolean | null;
  layout: number;
  members: Array<{
    address: string;
    id: string;
    incarnation: number | null | string;
    zone: string;
  }>;
  min_replicas: number;
  next: number | null;
  partitions: Array<PartitionState>;
  partitions_below_minimum: Array<number>;
  policy_name: string;
  queued_replicas: Array<{
    member: string;
    partitions: Array<number>;
  }>;
  removed?: Array<number>;
  total: number;
  zxid: number | string;
};

export type MapRanges = {
  hot_keys: Array<{
    hash: KeyHash;
    load: number;
    partition: number;
    reason: string;
  }>;
  merging: Array<{
    into: number;
    partition: number;
    reason: string | null;
  }>;
  range_limits: {
    max: number;
    min: number;
  } | null;
  ranges: Array<{
    count: number;
    first: KeyHash;
    last: KeyHash;
    load: number | null;
    origin: {
      from: Array<number>;
      reason: string | null;
    } | null;
    owner: string | null;
    partition: number;
    share: number;
  }>;
};

export type MapSummary = {
  below_minimum: number;
  breaker: string | null;
  catching_up: number;
  frozen: boolean;
  group: string;
  holds_data: boolean | null;
  live_members: number;
  min_replicas: number;
  moving: number;
  partitions: number;
  policy: string;
  queued: number;
  replicas: number;
  unowned: number;
};

export type MemberName = string;

export type MemberPartition = {
  data?: "empty" | "behind" | "current";
  first?: string;
  last?: string;
  move?: number;
  name?: string;
  partition: number;
  source_address?: string;
  source_member?: string;
  source_token?: number;
  state: "prepare" | "follow" | "own" | "release";
  token?: number | string;
};

export type Membership = {
  group: string;
  idle?: Array<IdleReplica>;
  incarnation?: number | string;
  layout?: number;
  member: string;
  partitions?: Array<MemberPartition>;
  reason?: string;
  state: "unknown" | "gone" | "refused" | "listed";
};

export type MountRow = {
  ctime_ms: number;
  fields: Record<string, unknown>;
  identity: string | null;
  name: unknown;
  path: string;
  process: {
    address: string | null;
    host: string | null;
    pid: number | null;
    program: string | null;
  } | null;
  revoked: boolean;
  session: number | null | string;
  token: number | string;
};

export type MountSummary = {
  config: string;
  digest: string;
  holders: number;
  id: number | string;
  path: string;
  plugin: string;
  version: number;
  waiting: number;
};

export type MountTable = {
  directory: string;
  next: string | null;
  rows: Array<MountRow>;
  title: string;
  total: number;
};

export type MountTables = {
  former_holders: Array<FormerHolder>;
  mount: string;
  name: string | null;
  next: string | null;
  plugin: string;
  tables: Array<MountTable>;
};

export type MoveStep = {
  at_ms: number;
  from: string | null;
  reason: string;
  says: string | null;
  step: string;
  to: Array<string>;
  zxid: number | string;
};

export type NameKey = {
  name: string;
};

export type Node = {
  data?: Text;
  data_hex?: Hex;
  expires_ms?: number;
  path: string;
  stat: NodeStat;
  ttl_ms?: TimeToLive;
  zxid: number | string;
};

export type NodeComparison = {
  czxid?: Id;
  data?: Text;
  data_hex?: Hex;
  exists?: boolean;
  is?: "equal" | "not-equal" | "less" | "greater";
  mzxid?: Id;
  path: string;
  version?: Unsigned;
};

export type NodeOperation = {
  op: "check";
  path: string;
  version?: Unsigned;
} | {
  data?: Text;
  data_hex?: Hex;
  ephemeral?: boolean;
  op: "create";
  path: string;
  sequential?: boolean;
  ttl_ms?: TimeToLive;
} | {
  data?: Text;
  data_hex?: Hex;
  op: "set";
  path: string;
  remove_ttl?: boolean;
  ttl_ms?: TimeToLive;
  version?: Unsigned;
} | {
  op: "delete";
  path: string;
  version?: Unsigned;
} | {
  data?: Text;
  data_hex?: Hex;
  op: "put";
  parents?: boolean;
  path: string;
  remove_ttl?: boolean;
  ttl_ms?: TimeToLive;
} | {
  op: "get";
  path: string;
};

export type NodeStat = {
  ctime_ms: Unsigned;
  cversion: Unsigned;
  czxid: Unsigned | string;
  data_length: Unsigned;
  ephemeral_owner: number | null | string;
  mtime_ms: Unsigned;
  mzxid: Unsigned | string;
  num_children: Unsigned;
  path?: string;
  pzxid: Unsigned | string;
  version: Unsigned;
};

export type NodeWritten = {
  deleted?: Unsigned;
  path: string;
  version?: Unsigned;
  zxid: Unsigned | string;
};

export type OpenSession = {
  address: string | null;
  cut: string | null;
  ephemerals: number;
  expiring: boolean;
  host: string | null;
  id: number | string;
  identity: string | null;
  opened: number | null;
  pid: number | null;
  program: string | null;
  proof: "none" | {
    key: string;
  } | {
    token: string;
  };
  revoked: Array<string>;
  server: number;
  timeout_ms: number;
  waits: number;
};

export type OpenSessionDetail = OpenSession & {
  grants: Array<SessionNode>;
  memberships: Array<{
    group: string;
    member: string;
  }>;
  open: true;
  paths: Array<string>;
  waiting: Array<SessionNode>;
};

export type PartitionExplanation = {
  history: Array<MoveStep>;
  holds_data: boolean | null;
  keys: string;
  layout: number;
  members: Array<{
    has: "owner" | "replica" | null;
    member: string;
    reasons_against: Array<string>;
  }>;
  members_total: number;
  min_replicas: number;
  partition: PartitionState;
  partitions_below_minimum: Array<number>;
  queued_replicas: Array<{
    member: string;
    partitions: Array<number>;
  }>;
  why_here: Array<string>;
  why_moving: Array<string>;
};

export type PartitionKey = RangeKey | NameKey;

export type PartitionState = {
  allowed: Array<string>;
  frozen: boolean;
  key: PartitionKey;
  label: string;
  move_cost: number;
  movement: {
    deadline: number;
    id: number | string;
    phase: "preparing" | "revoking";
    reason: "recovery" | "rejoin" | "drain" | "balance" | "request" | "split";
    target: Array<string>;
  } | null;
  owner: {
    incarnation: number | string;
    lives: boolean;
    member: string;
    token: number | string;
  } | null;
  partition: number;
  pin: string | null;
  replicas: Array<{
    lives: boolean;
    member: string;
    ready: boolean;
  }>;
  since: number;
  weights: Array<number>;
  why: "recovery" | "rejoin" | "drain" | "balance" | "request" | "split";
};

export type Plugins = {
  installed: Array<{
    description: string;
    digest: string;
    groups: Array<string>;
    mounts: Array<string>;
    name: string;
    size: number;
    version: string | null;
    world: string;
  }>;
  now_ms: number;
  usage: {
    leader: number;
    plugins: Array<{
      calls: number;
      events: number;
      faults: number;
      fuel: number;
      mount: string | null;
      nanos: number;
      plugin: string;
      rejections: number;
      throttled: boolean;
    }>;
    term: number;
  } | null;
  usage_error: string | null;
};

export type PortTrust = {
  authorities: Array<{
    key: string;
    prefix?: string;
  }>;
  issuers: Array<string>;
  port: string;
};

export type PrometheusTarget = {
  labels: Record<string, string>;
  targets: Array<string>;
};

export type RangeKey = {
  range: HashRange;
};

export type RouteMember = {
  address: string;
  id: string;
  zone: string;
};

export type ServerProblem = {
  age_ms: number;
  code: string;
  count: number;
  message: string;
  present: boolean;
};

export type ServerReport = {
  applied_index: number;
  applied_zxid: number | string;
  can_restart?: boolean;
  classes?: Record<string, string>;
  cluster: string;
  commit: string | null;
  commit_index: number;
  detectors: Array<{
    answered_ms: number | null;
    faults: number;
    group: string;
    problem: string;
  }>;
  disk_full: boolean;
  endpoint: string;
  failures_survived: number | null;
  feature_level?: number;
  last_backup_ms: number | null;
  last_index: number;
  last_term?: number;
  last_zxid?: number | string;
  leader: number | null;
  links?: Array<number>;
  nodes: number;
  peers: Array<{
    applied_index: number | null;
    last_contact_ms: number | null;
    match_index: number;
    protocol: number | null;
    server: number;
  }>;
  pending?: Array<ServerProblem>;
  problems?: Array<ServerProblem>;
  role: string;
  server: number;
  servers: Array<{
    client_address: string;
    peer_address: string;
    replaces: number | null;
    role: string;
    server: number;
  }>;
  sessions: number;
  state_bytes?: number;
  state_bytes_max?: number;
  state_hash: string;
  term: number;
  trust?: Array<PortTrust>;
  version: string;
  voters: Array<number>;
  watches: number;
};

export type ServerSummary = {
  endpoint: string;
  reachable: boolean;
  role: string;
  server: number;
  stop: {
    notes: Array<string>;
    reasons: Array<string>;
    safe: boolean;
  };
};

export type SessionDetail = OpenSessionDetail | EndedSessionDetail;

export type SessionGrant = {
  path: string;
  token: SessionNumber | string;
};

export type SessionNode = {
  ctime_ms: number;
  mount: string;
  name: string | null;
  path: string;
  token: number | string;
};

export type SessionNumber = number;

export type SessionSecret = string;

export type Status = {
  advice: Array<{
    message: string;
    topic: "former-endpoint" | "unreachable" | "disk-full" | "state-size" | "backup" | "problem" | "redundancy";
  }>;
  checks: Array<{
    detail: string;
    name: "leader" | "reachable" | "redundancy" | "caught-up" | "disks" | "room" | "problems" | "same-state" | "same-version";
    ok: boolean;
  }>;
  elections: Array<{
    at_ms: number;
    leader: number;
    leaderless_ms: number | null;
    term: number;
  }>;
  endpoints: Array<ServerReport | {
    endpoint: string;
    error: string;
  }>;
  former: Array<string>;
  headline: {
    attention: Array<string>;
    lead: string;
    teams: Array<string>;
    title: string;
    verdict: string;
  };
  leader: number | null;
  now_ms: number;
  servers: Array<ServerSummary>;
};

export type Text = string;

export type TimeToLive = number;

export type Unsigned = number;

export type WatchData = {
  changes?: Array<{
    change: "created" | "set" | "deleted" | "is";
    data?: Text;
    data_hex?: Hex;
    path: string;
    stat?: NodeStat;
    version: Unsigned;
  }>;
  error?: Record<string, unknown>;
  first?: boolean;
  last?: boolean;
  zxid?: Unsigned | string;
};

export type WatchNews = {
  behind: boolean;
  error?: Record<string, unknown>;
  id: number;
  mark: string;
  snapshot?: {
    changes: Array<WatchedChange>;
    first: boolean;
    last: boolean;
  };
  transactions: Array<{
    changes: Array<WatchedChange>;
    zxid: SessionNumber | string;
  }>;
  zxid?: number | string;
};

export type WatchedChange = {
  change: string;
  data?: Text;
  data_hex?: Hex;
  path: string;
  stat?: NodeStat;
  version: number;
};

export type Wish = {
  hold?: WishedHold;
  id: number;
  mark?: string;
  member?: WishedMember;
  version?: number;
  wanted?: boolean;
  write?: WishedWrite;
};

export type WishNews = {
  again: boolean;
  body?: Record<string, unknown>;
  forget: boolean;
  id: number;
  incarnation?: number | string;
  mark: string;
  partitions?: {
    changed: Array<unknown>;
    complete: boolean;
    layout: number;
    min_replicas?: number;
    removed: Array<number>;
  };
  refused?: string;
  state: string;
  status?: number;
};

export type WishedHold = {
  argument?: unknown;
  data?: Text;
  data_hex?: Hex;
  mount: string;
  nested?: boolean;
  operation?: string;
  outcome?: unknown;
  release?: string | null;
  release_with?: Record<string, unknown>;
};

export type WishedMember = {
  followers?: boolean;
  group: MemberName;
  member: MemberName;
  partitions?: boolean;
  predecessor?: SessionSecret;
  spec?: {
    address?: string;
    capacity?: Array<number>;
    meta?: Record<string, string>;
    zone?: string;
  };
};

export type WishedWatch = {
  data?: boolean;
  from?: Id;
  id: number;
  mark?: string;
  path: string;
  scope?: "node" | "children" | "recursive";
  snapshot?: boolean;
};

export type WishedWrite = {
  body?: Record<string, unknown>;
  method?: string;
  path?: string;
};

export interface Get {
  "/v1/children": ChildrenPage;
  "/v1/children/{path}": ChildrenPage;
  "/v1/groups": {
    groups: Array<GroupSummary>;
    next: string | null;
  };
  "/v1/groups/{group}": GroupDetail;
  "/v1/groups/{group}/explain": PartitionExplanation;
  "/v1/groups/{group}/map": MapPage;
  "/v1/groups/{group}/map/overview": MapOverview;
  "/v1/groups/{group}/map/ranges": MapRanges;
  "/v1/groups/{group}/route": KeyRoute;
  "/v1/groups/{group}/targets": Array<PrometheusTarget>;
  "/v1/mounts": {
    mounts: Array<MountSummary>;
    next: string | null;
    total: number;
  };
  "/v1/mounts/{path}": MountTables;
  "/v1/nodes": Node;
  "/v1/nodes/{path}": Node;
  "/v1/openapi.json": Record<string, unknown>;
  "/v1/plugins": Plugins;
  "/v1/session/waits/{number}": CallReply;
  "/v1/sessions": {
    next: number | null | string;
    sessions: Array<OpenSession>;
  };
  "/v1/sessions/ended": {
    next: number | null | string;
    sessions: Array<EndedSession>;
  };
  "/v1/sessions/{id}": SessionDetail;
  "/v1/status": Status;
  "/v1/whoami": {
    anonymous: boolean;
    cluster: string;
    identity: string;
    server: number;
    servers?: Array<{
      address: string;
      id: number;
    }>;
    version: string;
  };
}
