//! Failures around the kernel, which a server survives, counts, and reports in its status.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;

use folkmoot_proto::health::{CLIENT_EXPIRY, LOCK_OUT, Problem, RESTART};

use crate::lock::lock;

/// The failing subjects that one problem names. A full disk can make hundreds of plugins fail.
const NAMED_MAX: usize = 4;

/// A kind of failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum ProblemKind {
    /// Lines of the log were lost.
    LogOutput,
    /// A regular backup or the archived log cannot be written.
    BackupStore,
    /// The backups contain another history of this cluster.
    OtherHistory,
    /// The cluster has lost its backups, a port or another service. The leader reports it, or the
    /// server itself if the loss was below feature level 4.
    LostService,
    /// The cluster lacks voters, or a replacement is incomplete.
    Voters,
    /// `[auto]` cannot note that this cluster serves.
    History,
    /// A peer's name cannot be resolved, or only slowly.
    NameServer,
    /// The messages of a peer arrive at other servers, but not at this one.
    Link,
    /// The server could not start again from its files.
    Restart,
    /// The process has nearly as many open files as it may have.
    OpenFiles,
    /// A setting cannot be meant.
    Setting,
    /// A component cannot be compiled or loaded.
    Plugin,
    /// The state has no room to grow.
    Memory,
    /// Connections were closed, because their buffers exceeded the server's budget.
    Buffers,
    /// A certificate expires soon, or its new files cannot be used.
    Certificate,
    /// A certificate or token that a client uses expires soon.
    ClientExpiry,
    /// A port trusts an authority that the same port of a peer does not.
    Trust,
    /// After a restart, the server would refuse the certificate of a connected client.
    LockOut,
    /// A peer runs on a copy of its data directory.
    CopiedData,
    /// A server of another cluster with the same authority connects, such as a former one.
    OtherCluster,
    /// The audit log cannot be written, has a gap, or was changed.
    Audit,
    /// The server has survived a bug of the kernel.
    InternalError,
    /// Leaders leave work undone, because it meets a bug.
    Suspended,
    /// A node of the kernel has a value that cannot be decoded. Only the leader reports it.
    DamagedNode,
    /// New connections are refused, for lack of time or of memory.
    Connections,
    /// New connections of one team are refused, because it has its share.
    ConnectionShare,
    /// The server sends its clients to the others.
    Unfit,
    /// Partitions have no owner. This and the next six kinds come only from the leader.
    Ownerless,
    /// Partitions have fewer replicas than their map wants.
    Replicas,
    /// A map's policy has failed, or waits for approval.
    PolicyStopped,
    /// A mount's handler keeps failing for an event.
    StuckEvents,
    /// Calls of a mount are refused, because it takes too much time.
    Throttled,
    /// A quota is nearly used up.
    Quota,
    /// The cluster grants nothing, because leases of its predecessor can still run.
    FormerLeases,
    /// Writes of the log are slow. This and the following kinds come from the metrics.
    SlowDisk,
    /// Commits are slow.
    SlowCommits,
    /// The leader keeps changing.
    Elections,
    /// Many sessions have expired.
    Expiries,
    /// The disk fills up.
    DiskSpace,
    /// The last backup is too old.
    BackupOld,
    /// A peer's state has differed from this server's.
    StateDiffers,
    /// Many packets to a peer are lost.
    PacketLoss,
}

impl ProblemKind {
    pub(crate) const ALL: [Self; 42] = [
        Self::LogOutput,
        Self::BackupStore,
        Self::OtherHistory,
        Self::LostService,
        Self::Voters,
        Self::History,
        Self::NameServer,
        Self::Link,
        Self::Restart,
        Self::OpenFiles,
        Self::Setting,
        Self::Plugin,
        Self::Memory,
        Self::Buffers,
        Self::Certificate,
        Self::ClientExpiry,
        Self::Trust,
        Self::LockOut,
        Self::CopiedData,
        Self::OtherCluster,
        Self::Audit,
        Self::InternalError,
        Self::Suspended,
        Self::DamagedNode,
        Self::Connections,
        Self::ConnectionShare,
        Self::Unfit,
        Self::Ownerless,
        Self::Replicas,
        Self::PolicyStopped,
        Self::StuckEvents,
        Self::Throttled,
        Self::Quota,
        Self::FormerLeases,
        Self::SlowDisk,
        Self::SlowCommits,
        Self::Elections,
        Self::Expiries,
        Self::DiskSpace,
        Self::BackupOld,
        Self::StateDiffers,
        Self::PacketLoss,
    ];

    /// Returns the name for programs. A new kind also belongs in [`ProblemKind::ALL`], and needs a class
    /// in `client/admin/src/status/classes.rs`.
    pub(crate) const fn code(self) -> &'static str {
        match self {
            Self::LogOutput => "log-output",
            Self::BackupStore => "backup-store",
            Self::OtherHistory => "other-history",
            Self::LostService => "lost-service",
            Self::Voters => "voters",
            Self::History => "history",
            Self::NameServer => "name-server",
            Self::Link => "link",
            Self::Restart => RESTART,
            Self::OpenFiles => "open-files",
            Self::Setting => "setting",
            Self::Plugin => "plugin",
            Self::Memory => "memory",
            Self::Buffers => "buffers",
            Self::Certificate => "certificate",
            Self::ClientExpiry => CLIENT_EXPIRY,
            Self::Trust => "trust",
            Self::LockOut => LOCK_OUT,
            Self::CopiedData => "copied-data",
            Self::OtherCluster => "other-cluster",
            Self::Audit => "audit",
            Self::InternalError => "internal-error",
            Self::Suspended => "suspended",
            Self::DamagedNode => "damaged-node",
            Self::Connections => "connections",
            Self::ConnectionShare => "connection-share",
            Self::Unfit => "unfit",
            Self::Ownerless => "ownerless",
            Self::Replicas => "replicas",
            Self::PolicyStopped => "policy-stopped",
            Self::StuckEvents => "stuck-events",
            Self::Throttled => "throttled",
            Self::Quota => "quota",
            Self::FormerLeases => "former-leases",
            Self::SlowDisk => "slow-disk",
            Self::SlowCommits => "slow-commits",
            Self::Elections => "elections",
            Self::Expiries => "expiries",
            Self::DiskSpace => "disk-space",
            Self::BackupOld => "backup-old",
            Self::StateDiffers => "state-differs",
            Self::PacketLoss => "packet-loss",
        }
    }
}

/// The failures of a server. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Problems(Arc<Mutex<BTreeMap<ProblemKind, Failures>>>);

#[derive(Debug)]
struct Failures {
    count: u64,
    /// The last time at which a failure began or ended.
    last: Instant,
    message: String,
    /// The last message for each subject that still fails.
    present: BTreeMap<String, String>,
}

impl Failures {
    /// Returns the messages of all subjects that still fail, or else the last message.
    fn message(&self) -> String {
        let named = self.present.values().take(NAMED_MAX).map(String::as_str);
        let named = Vec::from_iter(named).join("; ");
        match self.present.len() {
            0 => self.message.clone(),
            1..=NAMED_MAX => named,
            all => format!("{named}; and {} more of this kind", all - NAMED_MAX),
        }
    }
}

impl Problems {
    /// Counts a failure, which lasts until [`Problems::end`] is called for the same `subject`, such
    /// as a name or a digest. The message says what has failed, and after a colon what to do.
    /// Returns whether the subject has worked before, so that callers can log the change.
    pub fn begin(&self, kind: ProblemKind, subject: &str, message: impl Display) -> bool {
        let message = message.to_string();
        let mut problems = self.lock();
        let failures = problems.entry(kind).or_insert_with(|| Failures {
            count: 0,
            last: Instant::now(),
            message: String::new(),
            present: BTreeMap::new(),
        });
        failures.count += 1;
        failures.last = Instant::now();
        failures.message.clone_from(&message);
        let before = failures.present.insert(subject.to_owned(), message);
        before.is_none()
    }

    /// Records that a subject works. Returns whether it has failed before.
    pub fn end(&self, kind: ProblemKind, subject: &str) -> bool {
        let mut problems = self.lock();
        let Some(failures) = problems.get_mut(&kind) else {
            return false;
        };
        let has_failed = failures.present.remove(subject).is_some();
        if has_failed {
            failures.last = Instant::now();
        }
        has_failed
    }

    /// Begins and logs a problem, or ends it without a `message`. One that continues counts once.
    pub fn update(&self, kind: ProblemKind, message: Option<String>) {
        let Some(message) = message else {
            self.end(kind, "");
            return;
        };
        if let Some(failures) = self.lock().get_mut(&kind)
            && let Some(present) = failures.present.get_mut("")
        {
            present.clone_from(&message);
            (failures.message, failures.last) = (message, Instant::now());
            return;
        }
        tracing::warn!("{message}");
        self.begin(kind, "", message);
    }

    /// Records why this server could not start again, or that it could.
    pub(crate) fn set_restart_obstacle(&self, reason: Option<String>) {
        let describe = |reason: String| {
            format!(
                "this server could not start again, so repair its files before you stop it: {reason}"
            )
        };
        self.update(ProblemKind::Restart, reason.map(describe));
    }

    /// Returns each kind that has failed since the start.
    #[must_use]
    pub fn list(&self) -> Vec<Problem> {
        let describe = |(kind, failures): (&ProblemKind, &Failures)| {
            let mut problem = Problem::default();
            problem.code = kind.code().to_owned();
            problem.message = failures.message();
            problem.count = failures.count;
            problem.age_ms = u64::try_from(failures.last.elapsed().as_millis()).unwrap_or(u64::MAX);
            problem.is_present = !failures.present.is_empty();
            problem
        };
        self.lock().iter().map(describe).collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ProblemKind, Failures>> {
        lock(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_lasts_until_all_its_subjects_work() {
        let (problems, kind) = (Problems::default(), ProblemKind::NameServer);
        let listed = || {
            let problem = problems.list().remove(0);
            (problem.count, problem.is_present, problem.message)
        };
        assert!(problems.begin(kind, "a", "a fails"));
        assert!(problems.begin(kind, "b", "b fails"));
        assert!(!problems.begin(kind, "b", "b fails again"));
        assert_eq!(listed(), (3, true, "a fails; b fails again".to_owned()));
        assert!(problems.end(kind, "b"));
        assert_eq!(listed(), (3, true, "a fails".to_owned()));
        assert!(problems.end(kind, "a"));
        assert!(!problems.end(kind, "a"));
        assert_eq!(listed(), (3, false, "b fails again".to_owned()));
    }

    #[test]
    fn the_age_of_an_ended_problem_counts_from_its_end() {
        let (problems, kind) = (Problems::default(), ProblemKind::Unfit);
        let age_after_end = || {
            problems.lock().get_mut(&kind).unwrap().last -= std::time::Duration::from_secs(30);
            problems.end(kind, "");
            problems.list()[0].age_ms
        };
        problems.begin(kind, "", "it fails");
        assert!(age_after_end() < 30_000);
        assert!(age_after_end() >= 30_000, "it ends only once");
    }

    #[test]
    fn a_problem_counts_the_subjects_that_it_does_not_name() {
        let problems = Problems::default();
        let add = |subjects: &[&str]| {
            for subject in subjects {
                problems.begin(ProblemKind::Plugin, subject, subject);
            }
            problems.list().remove(0).message
        };
        assert_eq!(add(&["a", "b", "c", "d"]), "a; b; c; d");
        assert_eq!(add(&["e", "f"]), "a; b; c; d; and 2 more of this kind");
    }
}
