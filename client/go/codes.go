// Code generated from kernel/proto/src/kind.rs. DO NOT EDIT.

package folkmoot

// The codes of the manual's page on errors. Some occur only on the command line.
const (
	// The path is invalid: correct it.
	ErrBadPath Code = "bad-path"
	// Only the kernel writes below `/folkmoot`: choose another path.
	ErrReserved Code = "reserved"
	// The node does not exist: create it.
	ErrNoNode Code = "no-node"
	// The node exists: set it, or choose another path.
	ErrNodeExists Code = "node-exists"
	// The parent is missing: create it first.
	ErrNoParent Code = "no-parent"
	// The node has children: delete them first.
	ErrNotEmpty Code = "not-empty"
	// The kernel needs this node: keep it.
	ErrUndeletable Code = "undeletable"
	// The node has changed: read it again.
	ErrBadVersion Code = "bad-version"
	// The guard's grant has ended: stop its work.
	ErrGuardFailed Code = "guard-failed"
	// Ephemeral nodes have no children: choose another parent.
	ErrEphemeralParent Code = "ephemeral-parent"
	// The session that should own the ephemeral node has ended: choose an open session.
	ErrOwnerSessionClosed Code = "owner-session-closed"
	// The request exceeds a limit: make it smaller.
	ErrTooLarge Code = "too-large"
	// One operation was refused, so none took effect: correct it.
	ErrMultiRefused Code = "multi-refused"
	// Nothing is mounted there: see `mount list`.
	ErrUnknownMount Code = "unknown-mount"
	// Mounts cannot be nested: choose another path.
	ErrMountExists Code = "mount-exists"
	// The component is not installed: install it.
	ErrUnknownComponent Code = "unknown-component"
	// A mount, map or detector uses it: change that first.
	ErrComponentInUse Code = "component-in-use"
	// The component is unusable: correct and rebuild it.
	ErrComponentRefused Code = "component-refused"
	// A group's or member's name or description is invalid: correct it.
	ErrBadMember Code = "bad-member"
	// Another session has this member's id: wait until that session ends, or pass the member's secret.
	ErrMemberInUse Code = "member-in-use"
	// The member does not exist in the group or session: join.
	ErrUnknownMember Code = "unknown-member"
	// The map's configuration or change is invalid: correct it.
	ErrBadMap Code = "bad-map"
	// The group has no partition map: create one.
	ErrUnknownMap Code = "unknown-map"
	// The group has a map: change that one.
	ErrMapExists Code = "map-exists"
	// The partition never existed, or was split: read the map.
	ErrUnknownPartition Code = "unknown-partition"
	// The partition's state prevents this: try later.
	ErrPartitionBusy Code = "partition-busy"
	// These members cannot stop together: stop fewer, or wait.
	ErrNotSafe Code = "not-safe"
	// The plugin is of the wrong kind, such as a rebalancer in place of a recipe: choose another.
	ErrWrongWorld Code = "wrong-world"
	// A plugin rejected the call: see the plugin's own code.
	ErrRejected Code = "rejected"
	// The plugin failed without any effect: correct the plugin.
	ErrPluginFault Code = "plugin-fault"
	// The leader could not compile the plugin yet: try again.
	ErrPluginLoading Code = "plugin-loading"
	// The plugin is slow or faulty: try later.
	ErrMountThrottled Code = "mount-throttled"
	// The call waited until its deadline: call again.
	ErrDeadlineExceeded Code = "deadline-exceeded"
	// The waiting call was cancelled: call again.
	ErrWaitCancelled Code = "wait-cancelled"
	// The mount was removed while the call waited: mount it again.
	ErrMountRemoved Code = "mount-removed"
	// The session was closed or expired: open another.
	ErrSessionEnded Code = "session-ended"
	// Disks are full: free space.
	ErrDiskFull Code = "disk-full"
	// The session timeout is out of range: change it.
	ErrBadTimeout Code = "bad-timeout"
	// All maps together exceed their limit: use fewer partitions.
	ErrTooManyPartitions Code = "too-many-partitions"
	// The access control list forbids this: use another identity.
	ErrForbidden Code = "forbidden"
	// The access control list is invalid: correct it.
	ErrBadACL Code = "bad-acl"
	// An argument is invalid: correct it.
	ErrBadArguments Code = "bad-arguments"
	// The cluster's data has reached its memory limit: delete nodes, or add memory.
	ErrMemoryFull Code = "memory-full"
	// A quota is used up: delete something, or raise it.
	ErrQuotaExceeded Code = "quota-exceeded"
	// The identity lacks the right that the message names: see `auth whoami`.
	ErrAccessDenied Code = "access-denied"
	// A server met a bug, and the request had no effect: report it.
	ErrInternalError Code = "internal-error"
	// A server's release lacks this: upgrade all servers.
	ErrUpgradeNeeded Code = "upgrade-needed"
	// The mount lacks this operation: correct its name.
	ErrUnknownOperation Code = "unknown-operation"
	// The node is not ephemeral, so it cannot be revoked: delete it instead.
	ErrNotAGrant Code = "not-a-grant"
	// A session cannot expire itself: close it.
	ErrOwnSession Code = "own-session"
	// The session is not open: see `session list`.
	ErrUnknownSession Code = "unknown-session"
	// The component does not have this name: see `folkmoot plugin list`.
	ErrUnknownName Code = "unknown-name"
	// The access document has a mistake, or is too large: correct it.
	ErrInvalidDocument Code = "invalid-document"
	// Others keep changing the access document: try again.
	ErrDocumentChanged Code = "document-changed"
	// The document takes `cluster:access` from you: keep it, or use `--authority`.
	ErrLockOut Code = "lock-out"
	// The event was delivered or skipped meanwhile: see `folkmoot cluster status`.
	ErrUnknownEvent Code = "unknown-event"
	// The cluster has just replaced another one, whose clients can still hold locks: try again after the time in the message.
	ErrFormerLeases Code = "former-leases"
	// Too many listings and snapshots are open, in total or for the team: try later.
	ErrTooManyViews Code = "too-many-views"
	// Too many reads are waiting, in total or for the team: try later.
	ErrTooManyReads Code = "too-many-reads"
	// The cluster has no leader: start the missing servers.
	ErrNoLeader Code = "no-leader"
	// Another recording is running: wait.
	ErrRecordingInProgress Code = "recording-in-progress"
	// The recording or comparison ended with its leader: begin another.
	ErrLeaderChanged Code = "leader-changed"
	// A recording was read, or the body of an HTTP request was sent, too slowly: use a faster connection.
	ErrTooSlow Code = "too-slow"
	// The events are no longer available: watch from the current state.
	ErrCompacted Code = "compacted"
	// The client read its events too slowly, or there are too many watches: read faster, or watch less.
	ErrWatchEnded Code = "watch-ended"
	// The group's name is invalid, or the session watches too many maps.
	ErrMapRefused Code = "map-refused"
	// The member has left: join again.
	ErrMemberLeft Code = "member-left"
	// An option or file is invalid or unusable: correct it.
	ErrConfiguration Code = "configuration"
	// No server answers: check addresses and certificates.
	ErrNoServerReachable Code = "no-server-reachable"
	// The cluster refused the session: see the message.
	ErrSessionRefused Code = "session-refused"
	// No answer arrived in time: try again.
	ErrNoAnswer Code = "no-answer"
	// The request may have taken effect: check before repeating it.
	ErrOutcomeUnknown Code = "outcome-unknown"
	// The plugin's reply is unreadable: check the mount and the effect.
	ErrBadReply Code = "bad-reply"
	// Nobody holds the grant: see `mount show`.
	ErrNotHeld Code = "not-held"
	// The leader refused the change: see the message.
	ErrServersNotChanged Code = "servers-not-changed"
	// Some servers keep their certificates: try again.
	ErrCertificatesNotRenewed Code = "certificates-not-renewed"
	// A backup cannot be made, verified or restored: see the message.
	ErrBackupFailed Code = "backup-failed"
	// Tokens and revocations need an access document: apply one.
	ErrNoDocument Code = "no-document"
	// The session has another secret or identity: check both.
	ErrWrongSecret Code = "wrong-secret"
	// The write is neither the last nor the next one: use `next_request`.
	ErrWrongNumber Code = "wrong-number"
	// Another write has this number: repeat that one, then use the next.
	ErrNumberReused Code = "number-reused"
	// The request with this number did not have to wait, or you have already acknowledged its result.
	ErrUnknownWait Code = "unknown-wait"
	// The heartbeat extended no lease: release revoked grants, and repeat it.
	ErrNotRenewed Code = "not-renewed"
	// The leader's release is too old to report what plugins use: upgrade it.
	ErrOldRelease Code = "old-release"
	// Nothing was granted in time: try later.
	ErrHeld Code = "held"
	// The call still waited after `--wait`: wait longer.
	ErrWaitEnded Code = "wait-ended"
	// The grant was lost: check the job's work.
	ErrGrantLost Code = "grant-lost"
	// The lease expired, and the job was stopped: join again.
	ErrSessionLost Code = "session-lost"
	// The revocation has not ended yet: wait.
	ErrPending Code = "pending"
	// Grants and ephemeral nodes need a session: open one for the HTTP request.
	ErrSessionNeeded Code = "session-needed"
	// The recipe refuses this name: choose another.
	ErrBadName Code = "bad-name"
	// The job cannot be started or supervised: see the message.
	ErrCommand Code = "command"
	// The job did not release a partition in time, and was stopped: release sooner.
	ErrNotReleased Code = "not-released"
	// The job did not read its events, and was stopped: keep reading them.
	ErrNotReading Code = "not-reading"
	// The job wrote an invalid reply, and was stopped: correct it.
	ErrBadLine Code = "bad-line"
	// A supervising process was killed: check that the job has ended.
	ErrKeeperKilled Code = "keeper-killed"
	// SIGINT or SIGTERM ended the command. Another signal N gives 128 + N.
	ErrInterrupted Code = "interrupted"
	// The output cannot be written: check its reader or disk.
	ErrStdout Code = "stdout"
	// Threads cannot start: check the process's limits.
	ErrRuntime Code = "runtime"
	// The import's source failed: see the message.
	ErrZookeeper Code = "zookeeper"
	// The connection to ZooKeeper was lost: import again.
	ErrZookeeperDisconnected Code = "zookeeper-disconnected"
	// The import or export cannot keep everything: see the list.
	ErrImportLoses Code = "import-loses"
	// The copy differs from ZooKeeper: import again.
	ErrTreesDiffer Code = "trees-differ"
	// The mount's upgrade cannot be undone: correct the plugin, or add `--no-way-back`. Or `rollback` finds no previous plugin.
	ErrNoWayBack Code = "no-way-back"
	// The policy produced no plan: see the message.
	ErrNoPlan Code = "no-plan"
	// The plan is unreadable: report this bug.
	ErrBadPlan Code = "bad-plan"
	// The project's directory exists: choose another name.
	ErrExists Code = "exists"
	// A build tool is missing: install it.
	ErrMissingTool Code = "missing-tool"
	// A build tool failed: read its output.
	ErrToolFailed Code = "tool-failed"
	// The plugin host cannot start: see the message.
	ErrSandbox Code = "sandbox"
	// A scenario failed: correct it or the plugin.
	ErrScenarioFailed Code = "scenario-failed"
	// The recording is unreadable: record again.
	ErrBadRecording Code = "bad-recording"
	// The recording has no calls: record while clients call.
	ErrNothingCompared Code = "nothing-compared"
	// The nodes cannot be migrated for the candidate: see the message.
	ErrMigrationFailed Code = "migration-failed"
	// The replay decided differently: read its report.
	ErrDecisionsDiffer Code = "decisions-differ"
	// No server may stop now, or the cluster is not healthy: wait, or repair what is named.
	ErrNotReady Code = "not-ready"
	// The change has not ended: see `cluster status`.
	ErrInProgress Code = "in-progress"
	// The leader is unchanged: choose a running voter.
	ErrNotTransferred Code = "not-transferred"
	// The cluster needs this server's data: start the others first.
	ErrDataNeeded Code = "data-needed"
	// The join token was used: remove the server, and add it again.
	ErrTokenUsed Code = "token-used"
	// The join token has expired: remove the server, and add it again.
	ErrTokenExpired Code = "token-expired"
	// Lines or files of the audit log are missing or changed: read the report.
	ErrAuditFlawed Code = "audit-flawed"
	// Another process uses the port: stop it.
	ErrPortTaken Code = "port-taken"
	// Another process uses the data directory: stop it.
	ErrDataDirInUse Code = "data-dir-in-use"
	// The data is not accessible: correct its owner and mode.
	ErrPermission Code = "permission"
	// The data belongs to another cluster: correct the configuration.
	ErrOtherCluster Code = "other-cluster"
	// The data belongs to another server: correct the configuration.
	ErrOtherServer Code = "other-server"
	// A later release wrote the data: start that release.
	ErrLaterFormat Code = "later-format"
	// The data is damaged: run `rebuild`.
	ErrDamaged Code = "damaged"
	// The data directory records why this server must not start: see the message.
	ErrRefused Code = "refused"
	// A thread or the plugin host cannot start: check the limits.
	ErrNotStarted Code = "not-started"
	// The start failed: report this bug.
	ErrPanicked Code = "panicked"
	// The server was removed: delete its files.
	ErrRemoved Code = "removed"
	// Another data directory took this one's place: delete this one.
	ErrReplaced Code = "replaced"
	// The server's data was lost: run `cluster replace`.
	ErrDataLost Code = "data-lost"
	// The data is an old copy or clone: rebuild or delete it.
	ErrCopiedData Code = "copied-data"
	// The server stopped by itself: see the message.
	ErrServerEnded Code = "server-ended"
	// The import would undo changes in the cluster: see the list.
	ErrImportConflicts Code = "import-conflicts"
	// The audit log does not show the document at that point: see the message.
	ErrNotAudited Code = "not-audited"
	// The request is malformed: correct it.
	ErrBadRequest Code = "bad-request"
	// The credential is missing, invalid or revoked: send a valid one.
	ErrUnauthenticated Code = "unauthenticated"
	// A page of another web site has caused the request: use the dashboard.
	ErrOtherSite Code = "other-site"
	// The path or its method does not exist: see `/v1/openapi.json`.
	ErrNoRoute Code = "no-route"
	// The server has too many connections: reuse yours, or try another server.
	ErrTooManyConnections Code = "too-many-connections"
	// Too many requests are open: wait for their responses.
	ErrTooManyRequests Code = "too-many-requests"
	// The plugin does not accept this configuration: correct it.
	ErrBadConfiguration Code = "bad-configuration"
	// The plugin cannot convert the mount's nodes: choose another version.
	ErrNoMigration Code = "no-migration"
	// The plugin asked for the caller's session during an event, which has no caller: correct the plugin.
	ErrNoSession Code = "no-session"
	// A node of the queue has a value that is no item: delete it.
	ErrBadValue Code = "bad-value"
	// The session does not have this grant: stop its work.
	ErrNotHolder Code = "not-holder"
	// The semaphore has fewer permits in total: ask for fewer.
	ErrTooManyPermits Code = "too-many-permits"
	// The queue is full: try later.
	ErrFull Code = "full"
	// Other participants of the barrier are missing: wait.
	ErrIncomplete Code = "incomplete"
	// The latch is closed: wait.
	ErrClosed Code = "closed"
	// The counter's total would exceed 64 bits: add less.
	ErrOverflow Code = "overflow"
	// The rate limit has too few permits now: try later.
	ErrLimited Code = "limited"
	// The rate limit's bucket never has that many permits: ask for fewer.
	ErrTooMany Code = "too-many"
	// The lease ends soon: stop the work.
	ErrJeopardy Code = "jeopardy"
	// An operator demands the grant back, or the partition moves: stop the work.
	ErrRevoked Code = "revoked"
	// The program has released it.
	ErrReleased Code = "released"
	// The mount has holders or waiters, which a recipe of another name could ignore: wait, or add `--force`.
	ErrMountInUse Code = "mount-in-use"
	// Somebody else has changed the mount: look at it again.
	ErrMountChanged Code = "mount-changed"
	// The mount's migration would end grants: wait until they are released, or add `--end-grants`.
	ErrEndsGrants Code = "ends-grants"
	// The partition has fewer ready replicas than `--min-replicas`: do not acknowledge the write.
	ErrTooFewReplicas Code = "too-few-replicas"
	// The member does not own the partition with this token: send the request to the present owner.
	ErrNotOwner Code = "not-owner"
)

// cure is what lets an error pass that is not retryable.
type cure int

const (
	byNewSession cure = iota + 1
	byOperator
)

var cures = map[string]cure{
	"guard-failed":        byNewSession,
	"unknown-mount":       byOperator,
	"unknown-component":   byOperator,
	"member-in-use":       byNewSession,
	"unknown-map":         byOperator,
	"partition-busy":      byNewSession,
	"not-safe":            byNewSession,
	"plugin-fault":        byOperator,
	"wait-cancelled":      byNewSession,
	"mount-removed":       byOperator,
	"session-ended":       byNewSession,
	"bad-timeout":         byOperator,
	"too-many-partitions": byOperator,
	"forbidden":           byOperator,
	"quota-exceeded":      byOperator,
	"access-denied":       byOperator,
	"internal-error":      byOperator,
	"upgrade-needed":      byOperator,
	"document-changed":    byNewSession,
	"too-slow":            byNewSession,
	"compacted":           byNewSession,
	"watch-ended":         byNewSession,
	"member-left":         byNewSession,
	"configuration":       byOperator,
	"outcome-unknown":     byNewSession,
	"not-held":            byNewSession,
	"wrong-secret":        byNewSession,
	"unknown-wait":        byNewSession,
	"grant-lost":          byNewSession,
	"session-lost":        byNewSession,
	"unauthenticated":     byOperator,
	"bad-value":           byOperator,
	"not-holder":          byNewSession,
	"full":                byNewSession,
	"incomplete":          byNewSession,
	"closed":              byNewSession,
	"limited":             byNewSession,
	"jeopardy":            byNewSession,
	"revoked":             byNewSession,
}
