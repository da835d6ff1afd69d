# Code generated from kernel/proto/src/kind.rs. DO NOT EDIT.
"""The values of `FolkmootError.code`, which the manual's page on errors explains."""

from typing import Final

BAD_PATH: Final = "bad-path"
RESERVED: Final = "reserved"
NO_NODE: Final = "no-node"
NODE_EXISTS: Final = "node-exists"
NO_PARENT: Final = "no-parent"
NOT_EMPTY: Final = "not-empty"
UNDELETABLE: Final = "undeletable"
BAD_VERSION: Final = "bad-version"
GUARD_FAILED: Final = "guard-failed"
EPHEMERAL_PARENT: Final = "ephemeral-parent"
OWNER_SESSION_CLOSED: Final = "owner-session-closed"
TOO_LARGE: Final = "too-large"
MULTI_REFUSED: Final = "multi-refused"
UNKNOWN_MOUNT: Final = "unknown-mount"
MOUNT_EXISTS: Final = "mount-exists"
UNKNOWN_COMPONENT: Final = "unknown-component"
COMPONENT_IN_USE: Final = "component-in-use"
COMPONENT_REFUSED: Final = "component-refused"
BAD_MEMBER: Final = "bad-member"
MEMBER_IN_USE: Final = "member-in-use"
UNKNOWN_MEMBER: Final = "unknown-member"
BAD_MAP: Final = "bad-map"
UNKNOWN_MAP: Final = "unknown-map"
MAP_EXISTS: Final = "map-exists"
UNKNOWN_PARTITION: Final = "unknown-partition"
PARTITION_BUSY: Final = "partition-busy"
NOT_SAFE: Final = "not-safe"
WRONG_WORLD: Final = "wrong-world"
REJECTED: Final = "rejected"
PLUGIN_FAULT: Final = "plugin-fault"
PLUGIN_LOADING: Final = "plugin-loading"
MOUNT_THROTTLED: Final = "mount-throttled"
DEADLINE_EXCEEDED: Final = "deadline-exceeded"
WAIT_CANCELLED: Final = "wait-cancelled"
MOUNT_REMOVED: Final = "mount-removed"
SESSION_ENDED: Final = "session-ended"
DISK_FULL: Final = "disk-full"
BAD_TIMEOUT: Final = "bad-timeout"
TOO_MANY_PARTITIONS: Final = "too-many-partitions"
FORBIDDEN: Final = "forbidden"
BAD_ACL: Final = "bad-acl"
BAD_ARGUMENTS: Final = "bad-arguments"
MEMORY_FULL: Final = "memory-full"
QUOTA_EXCEEDED: Final = "quota-exceeded"
ACCESS_DENIED: Final = "access-denied"
INTERNAL_ERROR: Final = "internal-error"
UPGRADE_NEEDED: Final = "upgrade-needed"
UNKNOWN_OPERATION: Final = "unknown-operation"
NOT_A_GRANT: Final = "not-a-grant"
OWN_SESSION: Final = "own-session"
UNKNOWN_SESSION: Final = "unknown-session"
UNKNOWN_NAME: Final = "unknown-name"
INVALID_DOCUMENT: Final = "invalid-document"
DOCUMENT_CHANGED: Final = "document-changed"
LOCK_OUT: Final = "lock-out"
UNKNOWN_EVENT: Final = "unknown-event"
FORMER_LEASES: Final = "former-leases"
TOO_MANY_VIEWS: Final = "too-many-views"
TOO_MANY_READS: Final = "too-many-reads"
NO_LEADER: Final = "no-leader"
RECORDING_IN_PROGRESS: Final = "recording-in-progress"
LEADER_CHANGED: Final = "leader-changed"
TOO_SLOW: Final = "too-slow"
COMPACTED: Final = "compacted"
WATCH_ENDED: Final = "watch-ended"
MAP_REFUSED: Final = "map-refused"
MEMBER_LEFT: Final = "member-left"
CONFIGURATION: Final = "configuration"
NO_SERVER_REACHABLE: Final = "no-server-reachable"
SESSION_REFUSED: Final = "session-refused"
NO_ANSWER: Final = "no-answer"
OUTCOME_UNKNOWN: Final = "outcome-unknown"
BAD_REPLY: Final = "bad-reply"
NOT_HELD: Final = "not-held"
SERVERS_NOT_CHANGED: Final = "servers-not-changed"
CERTIFICATES_NOT_RENEWED: Final = "certificates-not-renewed"
BACKUP_FAILED: Final = "backup-failed"
NO_DOCUMENT: Final = "no-document"
WRONG_SECRET: Final = "wrong-secret"
WRONG_NUMBER: Final = "wrong-number"
NUMBER_REUSED: Final = "number-reused"
UNKNOWN_WAIT: Final = "unknown-wait"
NOT_RENEWED: Final = "not-renewed"
OLD_RELEASE: Final = "old-release"
HELD: Final = "held"
WAIT_ENDED: Final = "wait-ended"
GRANT_LOST: Final = "grant-lost"
SESSION_LOST: Final = "session-lost"
PENDING: Final = "pending"
SESSION_NEEDED: Final = "session-needed"
BAD_NAME: Final = "bad-name"
COMMAND: Final = "command"
NOT_RELEASED: Final = "not-released"
NOT_READING: Final = "not-reading"
BAD_LINE: Final = "bad-line"
KEEPER_KILLED: Final = "keeper-killed"
INTERRUPTED: Final = "interrupted"
STDOUT: Final = "stdout"
RUNTIME: Final = "runtime"
ZOOKEEPER: Final = "zookeeper"
ZOOKEEPER_DISCONNECTED: Final = "zookeeper-disconnected"
IMPORT_LOSES: Final = "import-loses"
TREES_DIFFER: Final = "trees-differ"
NO_WAY_BACK: Final = "no-way-back"
NO_PLAN: Final = "no-plan"
BAD_PLAN: Final = "bad-plan"
EXISTS: Final = "exists"
MISSING_TOOL: Final = "missing-tool"
TOOL_FAILED: Final = "tool-failed"
SANDBOX: Final = "sandbox"
SCENARIO_FAILED: Final = "scenario-failed"
BAD_RECORDING: Final = "bad-recording"
NOTHING_COMPARED: Final = "nothing-compared"
MIGRATION_FAILED: Final = "migration-failed"
DECISIONS_DIFFER: Final = "decisions-differ"
NOT_READY: Final = "not-ready"
IN_PROGRESS: Final = "in-progress"
NOT_TRANSFERRED: Final = "not-transferred"
DATA_NEEDED: Final = "data-needed"
TOKEN_USED: Final = "token-used"
TOKEN_EXPIRED: Final = "token-expired"
AUDIT_FLAWED: Final = "audit-flawed"
PORT_TAKEN: Final = "port-taken"
DATA_DIR_IN_USE: Final = "data-dir-in-use"
PERMISSION: Final = "permission"
OTHER_CLUSTER: Final = "other-cluster"
OTHER_SERVER: Final = "other-server"
LATER_FORMAT: Final = "later-format"
DAMAGED: Final = "damaged"
REFUSED: Final = "refused"
NOT_STARTED: Final = "not-started"
PANICKED: Final = "panicked"
REMOVED: Final = "removed"
REPLACED: Final = "replaced"
DATA_LOST: Final = "data-lost"
COPIED_DATA: Final = "copied-data"
SERVER_ENDED: Final = "server-ended"
IMPORT_CONFLICTS: Final = "import-conflicts"
NOT_AUDITED: Final = "not-audited"
BAD_REQUEST: Final = "bad-request"
UNAUTHENTICATED: Final = "unauthenticated"
OTHER_SITE: Final = "other-site"
NO_ROUTE: Final = "no-route"
TOO_MANY_CONNECTIONS: Final = "too-many-connections"
TOO_MANY_REQUESTS: Final = "too-many-requests"
BAD_CONFIGURATION: Final = "bad-configuration"
NO_MIGRATION: Final = "no-migration"
NO_SESSION: Final = "no-session"
BAD_VALUE: Final = "bad-value"
NOT_HOLDER: Final = "not-holder"
TOO_MANY_PERMITS: Final = "too-many-permits"
FULL: Final = "full"
INCOMPLETE: Final = "incomplete"
CLOSED: Final = "closed"
OVERFLOW: Final = "overflow"
LIMITED: Final = "limited"
TOO_MANY: Final = "too-many"
JEOPARDY: Final = "jeopardy"
REVOKED: Final = "revoked"
RELEASED: Final = "released"
MOUNT_IN_USE: Final = "mount-in-use"
MOUNT_CHANGED: Final = "mount-changed"
ENDS_GRANTS: Final = "ends-grants"
TOO_FEW_REPLICAS: Final = "too-few-replicas"
NOT_OWNER: Final = "not-owner"

# What lets an error pass that is not retryable.
_cures: Final[dict[str, str]] = {
    GUARD_FAILED: "new-session",
    UNKNOWN_MOUNT: "operator",
    UNKNOWN_COMPONENT: "operator",
    MEMBER_IN_USE: "new-session",
    UNKNOWN_MAP: "operator",
    PARTITION_BUSY: "new-session",
    NOT_SAFE: "new-session",
    PLUGIN_FAULT: "operator",
    WAIT_CANCELLED: "new-session",
    MOUNT_REMOVED: "operator",
    SESSION_ENDED: "new-session",
    BAD_TIMEOUT: "operator",
    TOO_MANY_PARTITIONS: "operator",
    FORBIDDEN: "operator",
    QUOTA_EXCEEDED: "operator",
    ACCESS_DENIED: "operator",
    INTERNAL_ERROR: "operator",
    UPGRADE_NEEDED: "operator",
    DOCUMENT_CHANGED: "new-session",
    TOO_SLOW: "new-session",
    COMPACTED: "new-session",
    WATCH_ENDED: "new-session",
    MEMBER_LEFT: "new-session",
    CONFIGURATION: "operator",
    OUTCOME_UNKNOWN: "new-session",
    NOT_HELD: "new-session",
    WRONG_SECRET: "new-session",
    UNKNOWN_WAIT: "new-session",
    GRANT_LOST: "new-session",
    SESSION_LOST: "new-session",
    UNAUTHENTICATED: "operator",
    BAD_VALUE: "operator",
    NOT_HOLDER: "new-session",
    FULL: "new-session",
    INCOMPLETE: "new-session",
    CLOSED: "new-session",
    LIMITED: "new-session",
    JEOPARDY: "new-session",
    REVOKED: "new-session",
}
