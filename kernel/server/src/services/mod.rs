//! The parts of a server that its threads share: execution's queue, the views, and the reports of
//! failures.

mod expiring;
mod logins;
mod queue;
pub(crate) mod state_access;
pub(crate) mod trust;

use std::path::PathBuf;
use std::sync::atomic::AtomicU32;
use std::sync::{Arc, OnceLock};

use folkmoot_proto::{LogIndex, ServerId};
use folkmoot_storage::LogService;
use tokio::sync::watch;

pub(crate) use self::expiring::Expiring;
pub(crate) use self::logins::FailedLogins;
pub use self::logins::Login;
pub(crate) use self::queue::{
    Announce, ExecutionInbox, ExecutionQueue, Permit, QueueShare, ToExecution,
};
use self::state_access::StateAccess;
use self::trust::Trust;
use crate::buffers::Buffers;
use crate::clock;
use crate::fatal::Fatal;
use crate::metrics::{Metrics, Sources};
use crate::problems::Problems;
use crate::shares::SharedPool;
use crate::transport::tcp;
use crate::views::{
    Elections, EnsembleView, ExecutionView, LastBackup, ServerKeys, Service, StateLimit, Watchdog,
};

/// The parts of a server that any thread can use. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Services {
    pub(crate) server: ServerId,
    /// The commit from which the program was built.
    pub(crate) commit: Option<&'static str>,
    pub(crate) queue: ExecutionQueue,
    pub(crate) view: Arc<ExecutionView>,
    pub(crate) ensemble: EnsembleView,
    /// What the network stage has decided about the clients of all listeners.
    pub(crate) service: watch::Sender<Service>,
    pub(crate) watchdog: Arc<Watchdog>,
    /// The directories of the checkpoint and of the log.
    pub(crate) directories: Arc<[PathBuf; 2]>,
    pub(crate) buffers: Buffers,
    pub(crate) tcp: tcp::Port,
    /// The connections over TCP of all listeners.
    pub(crate) sockets: SharedPool,
    /// The incoming snapshots in a row for which the memory was too small.
    pub(crate) refused_snapshots: Arc<AtomicU32>,
    pub(crate) last_backup: LastBackup,
    /// The leader's commit index, some time after this server's start. No earlier commit exceeds it.
    pub(crate) leader_commit: Arc<OnceLock<LogIndex>>,
    pub(crate) elections: Elections,
    pub(crate) keys: ServerKeys,
    pub(crate) problems: Problems,
    /// The conditions that become problems unless they pass soon.
    pub(crate) pending: Problems,
    pub(crate) expiring: Expiring,
    pub(crate) trust: Trust,
    pub(crate) logins: FailedLogins,
    pub(crate) metrics: Option<Metrics>,
    pub(crate) fatal: Fatal,
}

impl Services {
    pub(crate) fn state(&self) -> StateAccess {
        StateAccess::new(self.queue.clone())
    }

    /// Updates the problem of the clients' credentials that expire soon.
    pub(crate) fn review_expiries(&self) {
        self.expiring
            .review(self.view.gate().access(), &self.problems);
    }

    /// Returns the values that a scrape reads once the data is loaded.
    pub(crate) fn metric_sources(&self, log: &LogService, state_limit: StateLimit) -> Sources {
        Sources {
            loaded_at: clock::tick(),
            view: self.view.clone(),
            service: self.service.subscribe(),
            buffers: self.buffers.clone(),
            tcp: self.tcp.clone(),
            last_backup: self.last_backup.clone(),
            fatal: self.fatal.clone(),
            state_limit,
            pace: log.pace(),
            growth: log.growth(),
            space: log.space(),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use folkmoot_core::execution::{Execution, ExecutionConfig};
    use folkmoot_core::state::{FEATURE_LEVEL, State};
    use folkmoot_proto::access::Access;
    use folkmoot_proto::batch::{Batch, Txn};
    use folkmoot_proto::bootstrap::{Bootstrap, BootstrapServer};
    use folkmoot_proto::effect::Effect;
    use folkmoot_proto::entry::{Entry, EntryKind};
    use folkmoot_proto::limits::Limits;
    use folkmoot_proto::{ClusterId, Term, WallTime};

    use super::*;

    pub(crate) fn empty_state() -> State {
        state_at(None)
    }

    fn state_at(feature_level: Option<u32>) -> State {
        let bootstrap = Bootstrap {
            cluster: ClusterId([1; 16]),
            created: WallTime(0),
            servers: vec![BootstrapServer {
                id: ServerId(1),
                peer_address: "localhost:1".to_owned(),
                client_address: "localhost:2".to_owned(),
            }],
            limits: Limits::default(),
            restored: None,
            feature_level,
            grants_from: None,
        };
        State::new(bootstrap.to_bytes().into()).expect("a state")
    }

    impl Services {
        /// Returns the services of a server whose threads do not run, and execution's inbox.
        pub(crate) fn idle() -> (Self, ExecutionInbox) {
            let (server, (queue, inbox)) = (ServerId(1), ExecutionQueue::new());
            let config = ExecutionConfig::new(server, 1);
            let execution = Execution::new(config, empty_state(), clock::now());
            let services = Self {
                server,
                commit: None,
                queue,
                view: Arc::new(ExecutionView::new(&execution)),
                ensemble: EnsembleView::default(),
                service: watch::Sender::default(),
                watchdog: Arc::default(),
                directories: Arc::default(),
                buffers: Buffers::new(usize::MAX, Problems::default()),
                tcp: tcp::Port::default(),
                sockets: SharedPool::default(),
                refused_snapshots: Arc::default(),
                last_backup: LastBackup::default(),
                leader_commit: Arc::default(),
                elections: Elections::default(),
                keys: ServerKeys::default(),
                problems: Problems::default(),
                pending: Problems::default(),
                expiring: Expiring::default(),
                trust: Trust::default(),
                logins: FailedLogins::new(false),
                metrics: None,
                fatal: Fatal::default(),
            };
            (services, inbox)
        }

        /// Publishes a state with this access document.
        pub(crate) fn publish_document(&self, json: &str) {
            let mut state = state_at(Some(FEATURE_LEVEL));
            let before = state.position();
            let access = Access::from_stored(1, json.to_owned())
                .expect("a document")
                .into();
            let batch = Batch {
                term: Term(1),
                base_zxid: before.zxid,
                first_zxid: before.zxid.next(),
                log_time: before.log_time,
                wall_time: WallTime(0),
                txns: vec![Txn {
                    effects: vec![Effect::SetAccess { access }],
                    ..Txn::default()
                }],
            };
            let entry = Entry {
                index: before.index.next(),
                term: batch.term,
                last_zxid: batch.last_zxid(),
                kind: EntryKind::Batch,
                payload: batch.encode().into(),
            };
            state.apply_entry(&entry).expect("the next entry");
            let config = ExecutionConfig::new(self.server, 1);
            self.view
                .end_turn(&Execution::new(config, state, clock::now()));
        }
    }
}
