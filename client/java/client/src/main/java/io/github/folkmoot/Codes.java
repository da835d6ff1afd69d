// Code generated from kernel/proto/src/kind.rs. DO NOT EDIT.

package io.github.folkmoot;

import java.util.Map;

/** The values of {@link FolkmootException#code()}, which the manual's page on errors explains. */
public final class Codes {
  public static final String BAD_PATH = "bad-path";
  public static final String RESERVED = "reserved";
  public static final String NO_NODE = "no-node";
  public static final String NODE_EXISTS = "node-exists";
  public static final String NO_PARENT = "no-parent";
  public static final String NOT_EMPTY = "not-empty";
  public static final String UNDELETABLE = "undeletable";
  public static final String BAD_VERSION = "bad-version";
  public static final String GUARD_FAILED = "guard-failed";
  public static final String EPHEMERAL_PARENT = "ephemeral-parent";
  public static final String OWNER_SESSION_CLOSED = "owner-session-closed";
  public static final String TOO_LARGE = "too-large";
  public static final String MULTI_REFUSED = "multi-refused";
  public static final String UNKNOWN_MOUNT = "unknown-mount";
  public static final String MOUNT_EXISTS = "mount-exists";
  public static final String UNKNOWN_COMPONENT = "unknown-component";
  public static final String COMPONENT_IN_USE = "component-in-use";
  public static final String COMPONENT_REFUSED = "component-refused";
  public static final String BAD_MEMBER = "bad-member";
  public static final String MEMBER_IN_USE = "member-in-use";
  public static final String UNKNOWN_MEMBER = "unknown-member";
  public static final String BAD_MAP = "bad-map";
  public static final String UNKNOWN_MAP = "unknown-map";
  public static final String MAP_EXISTS = "map-exists";
  public static final String UNKNOWN_PARTITION = "unknown-partition";
  public static final String PARTITION_BUSY = "partition-busy";
  public static final String NOT_SAFE = "not-safe";
  public static final String WRONG_WORLD = "wrong-world";
  public static final String REJECTED = "rejected";
  public static final String PLUGIN_FAULT = "plugin-fault";
  public static final String PLUGIN_LOADING = "plugin-loading";
  public static final String MOUNT_THROTTLED = "mount-throttled";
  public static final String DEADLINE_EXCEEDED = "deadline-exceeded";
  public static final String WAIT_CANCELLED = "wait-cancelled";
  public static final String MOUNT_REMOVED = "mount-removed";
  public static final String SESSION_ENDED = "session-ended";
  public static final String DISK_FULL = "disk-full";
  public static final String BAD_TIMEOUT = "bad-timeout";
  public static final String TOO_MANY_PARTITIONS = "too-many-partitions";
  public static final String FORBIDDEN = "forbidden";
  public static final String BAD_ACL = "bad-acl";
  public static final String BAD_ARGUMENTS = "bad-arguments";
  public static final String MEMORY_FULL = "memory-full";
  public static final String QUOTA_EXCEEDED = "quota-exceeded";
  public static final String ACCESS_DENIED = "access-denied";
  public static final String INTERNAL_ERROR = "internal-error";
  public static final String UPGRADE_NEEDED = "upgrade-needed";
  public static final String UNKNOWN_OPERATION = "unknown-operation";
  public static final String NOT_A_GRANT = "not-a-grant";
  public static final String OWN_SESSION = "own-session";
  public static final String UNKNOWN_SESSION = "unknown-session";
  public static final String UNKNOWN_NAME = "unknown-name";
  public static final String INVALID_DOCUMENT = "invalid-document";
  public static final String DOCUMENT_CHANGED = "document-changed";
  public static final String LOCK_OUT = "lock-out";
  public static final String UNKNOWN_EVENT = "unknown-event";
  public static final String FORMER_LEASES = "former-leases";
  public static final String TOO_MANY_VIEWS = "too-many-views";
  public static final String TOO_MANY_READS = "too-many-reads";
  public static final String NO_LEADER = "no-leader";
  public static final String RECORDING_IN_PROGRESS = "recording-in-progress";
  public static final String LEADER_CHANGED = "leader-changed";
  public static final String TOO_SLOW = "too-slow";
  public static final String COMPACTED = "compacted";
  public static final String WATCH_ENDED = "watch-ended";
  public static final String MAP_REFUSED = "map-refused";
  public static final String MEMBER_LEFT = "member-left";
  public static final String CONFIGURATION = "configuration";
  public static final String NO_SERVER_REACHABLE = "no-server-reachable";
  public static final String SESSION_REFUSED = "session-refused";
  public static final String NO_ANSWER = "no-answer";
  public static final String OUTCOME_UNKNOWN = "outcome-unknown";
  public static final String BAD_REPLY = "bad-reply";
  public static final String NOT_HELD = "not-held";
  public static final String SERVERS_NOT_CHANGED = "servers-not-changed";
  public static final String CERTIFICATES_NOT_RENEWED = "certificates-not-renewed";
  public static final String BACKUP_FAILED = "backup-failed";
  public static final String NO_DOCUMENT = "no-document";
  public static final String WRONG_SECRET = "wrong-secret";
  public static final String WRONG_NUMBER = "wrong-number";
  public static final String NUMBER_REUSED = "number-reused";
  public static final String UNKNOWN_WAIT = "unknown-wait";
  public static final String NOT_RENEWED = "not-renewed";
  public static final String OLD_RELEASE = "old-release";
  public static final String HELD = "held";
  public static final String WAIT_ENDED = "wait-ended";
  public static final String GRANT_LOST = "grant-lost";
  public static final String SESSION_LOST = "session-lost";
  public static final String PENDING = "pending";
  public static final String SESSION_NEEDED = "session-needed";
  public static final String BAD_NAME = "bad-name";
  public static final String COMMAND = "command";
  public static final String NOT_RELEASED = "not-released";
  public static final String NOT_READING = "not-reading";
  public static final String BAD_LINE = "bad-line";
  public static final String KEEPER_KILLED = "keeper-killed";
  public static final String INTERRUPTED = "interrupted";
  public static final String STDOUT = "stdout";
  public static final String RUNTIME = "runtime";
  public static final String ZOOKEEPER = "zookeeper";
  public static final String ZOOKEEPER_DISCONNECTED = "zookeeper-disconnected";
  public static final String IMPORT_LOSES = "import-loses";
  public static final String TREES_DIFFER = "trees-differ";
  public static final String NO_WAY_BACK = "no-way-back";
  public static final String NO_PLAN = "no-plan";
  public static final String BAD_PLAN = "bad-plan";
  public static final String EXISTS = "exists";
  public static final String MISSING_TOOL = "missing-tool";
  public static final String TOOL_FAILED = "tool-failed";
  public static final String SANDBOX = "sandbox";
  public static final String SCENARIO_FAILED = "scenario-failed";
  public static final String BAD_RECORDING = "bad-recording";
  public static final String NOTHING_COMPARED = "nothing-compared";
  public static final String MIGRATION_FAILED = "migration-failed";
  public static final String DECISIONS_DIFFER = "decisions-differ";
  public static final String NOT_READY = "not-ready";
  public static final String IN_PROGRESS = "in-progress";
  public static final String NOT_TRANSFERRED = "not-transferred";
  public static final String DATA_NEEDED = "data-needed";
  public static final String TOKEN_USED = "token-used";
  public static final String TOKEN_EXPIRED = "token-expired";
  public static final String AUDIT_FLAWED = "audit-flawed";
  public static final String PORT_TAKEN = "port-taken";
  public static final String DATA_DIR_IN_USE = "data-dir-in-use";
  public static final String PERMISSION = "permission";
  public static final String OTHER_CLUSTER = "other-cluster";
  public static final String OTHER_SERVER = "other-server";
  public static final String LATER_FORMAT = "later-format";
  public static final String DAMAGED = "damaged";
  public static final String REFUSED = "refused";
  public static final String NOT_STARTED = "not-started";
  public static final String PANICKED = "panicked";
  public static final String REMOVED = "removed";
  public static final String REPLACED = "replaced";
  public static final String DATA_LOST = "data-lost";
  public static final String COPIED_DATA = "copied-data";
  public static final String SERVER_ENDED = "server-ended";
  public static final String IMPORT_CONFLICTS = "import-conflicts";
  public static final String NOT_AUDITED = "not-audited";
  public static final String BAD_REQUEST = "bad-request";
  public static final String UNAUTHENTICATED = "unauthenticated";
  public static final String OTHER_SITE = "other-site";
  public static final String NO_ROUTE = "no-route";
  public static final String TOO_MANY_CONNECTIONS = "too-many-connections";
  public static final String TOO_MANY_REQUESTS = "too-many-requests";
  public static final String BAD_CONFIGURATION = "bad-configuration";
  public static final String NO_MIGRATION = "no-migration";
  public static final String NO_SESSION = "no-session";
  public static final String BAD_VALUE = "bad-value";
  public static final String NOT_HOLDER = "not-holder";
  public static final String TOO_MANY_PERMITS = "too-many-permits";
  public static final String FULL = "full";
  public static final String INCOMPLETE = "incomplete";
  public static final String CLOSED = "closed";
  public static final String OVERFLOW = "overflow";
  public static final String LIMITED = "limited";
  public static final String TOO_MANY = "too-many";
  public static final String JEOPARDY = "jeopardy";
  public static final String REVOKED = "revoked";
  public static final String RELEASED = "released";
  public static final String MOUNT_IN_USE = "mount-in-use";
  public static final String MOUNT_CHANGED = "mount-changed";
  public static final String ENDS_GRANTS = "ends-grants";
  public static final String TOO_FEW_REPLICAS = "too-few-replicas";
  public static final String NOT_OWNER = "not-owner";

  /** What lets an error pass that is not retryable. */
  enum Cure {
    BY_NEW_SESSION,
    BY_OPERATOR
  }

  static final Map<String, Cure> CURES = Map.ofEntries(
      Map.entry(GUARD_FAILED, Cure.BY_NEW_SESSION),
      Map.entry(UNKNOWN_MOUNT, Cure.BY_OPERATOR),
      Map.entry(UNKNOWN_COMPONENT, Cure.BY_OPERATOR),
      Map.entry(MEMBER_IN_USE, Cure.BY_NEW_SESSION),
      Map.entry(UNKNOWN_MAP, Cure.BY_OPERATOR),
      Map.entry(PARTITION_BUSY, Cure.BY_NEW_SESSION),
      Map.entry(NOT_SAFE, Cure.BY_NEW_SESSION),
      Map.entry(PLUGIN_FAULT, Cure.BY_OPERATOR),
      Map.entry(WAIT_CANCELLED, Cure.BY_NEW_SESSION),
      Map.entry(MOUNT_REMOVED, Cure.BY_OPERATOR),
      Map.entry(SESSION_ENDED, Cure.BY_NEW_SESSION),
      Map.entry(BAD_TIMEOUT, Cure.BY_OPERATOR),
      Map.entry(TOO_MANY_PARTITIONS, Cure.BY_OPERATOR),
      Map.entry(FORBIDDEN, Cure.BY_OPERATOR),
      Map.entry(QUOTA_EXCEEDED, Cure.BY_OPERATOR),
      Map.entry(ACCESS_DENIED, Cure.BY_OPERATOR),
      Map.entry(INTERNAL_ERROR, Cure.BY_OPERATOR),
      Map.entry(UPGRADE_NEEDED, Cure.BY_OPERATOR),
      Map.entry(DOCUMENT_CHANGED, Cure.BY_NEW_SESSION),
      Map.entry(TOO_SLOW, Cure.BY_NEW_SESSION),
      Map.entry(COMPACTED, Cure.BY_NEW_SESSION),
      Map.entry(WATCH_ENDED, Cure.BY_NEW_SESSION),
      Map.entry(MEMBER_LEFT, Cure.BY_NEW_SESSION),
      Map.entry(CONFIGURATION, Cure.BY_OPERATOR),
      Map.entry(OUTCOME_UNKNOWN, Cure.BY_NEW_SESSION),
      Map.entry(NOT_HELD, Cure.BY_NEW_SESSION),
      Map.entry(WRONG_SECRET, Cure.BY_NEW_SESSION),
      Map.entry(UNKNOWN_WAIT, Cure.BY_NEW_SESSION),
      Map.entry(GRANT_LOST, Cure.BY_NEW_SESSION),
      Map.entry(SESSION_LOST, Cure.BY_NEW_SESSION),
      Map.entry(UNAUTHENTICATED, Cure.BY_OPERATOR),
      Map.entry(BAD_VALUE, Cure.BY_OPERATOR),
      Map.entry(NOT_HOLDER, Cure.BY_NEW_SESSION),
      Map.entry(FULL, Cure.BY_NEW_SESSION),
      Map.entry(INCOMPLETE, Cure.BY_NEW_SESSION),
      Map.entry(CLOSED, Cure.BY_NEW_SESSION),
      Map.entry(LIMITED, Cure.BY_NEW_SESSION),
      Map.entry(JEOPARDY, Cure.BY_NEW_SESSION),
      Map.entry(REVOKED, Cure.BY_NEW_SESSION));

  private Codes() {}
}
