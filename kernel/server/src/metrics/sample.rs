//! One reading of all figures.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use folkmoot_core::execution::ExecutionStatus;
use folkmoot_proto::Tick;
use folkmoot_proto::health::Problem;
use folkmoot_storage::{LogGrowth, LogPace, LogSpace};
use tokio::sync::watch;

use super::Shared;
use super::figures::{Figures, between};
use crate::buffers::Buffers;
use crate::clock;
use crate::fatal::Fatal;
use crate::lock::lock;
use crate::transport::tcp;
use crate::views::{ExecutionView, LastBackup, Service, StateLimit};

/// The figures that the threads share with each other anyway.
#[derive(Debug)]
pub(crate) struct Sources {
    pub(crate) loaded_at: Tick,
    pub(crate) view: Arc<ExecutionView>,
    pub(crate) service: watch::Receiver<Service>,
    pub(crate) buffers: Buffers,
    pub(crate) tcp: tcp::Port,
    pub(crate) last_backup: LastBackup,
    pub(crate) fatal: Fatal,
    pub(crate) state_limit: StateLimit,
    pub(crate) pace: Arc<LogPace>,
    pub(crate) growth: Arc<LogGrowth>,
    pub(crate) space: Arc<LogSpace>,
}

impl Sources {
    fn read(&self) -> Running {
        Running {
            status: self.view.status(),
            state_bytes_max: self.state_limit.bytes(),
            connections: self.buffers.connections(),
            connections_max: self.buffers.connections_max(),
            tcp_connections: self.tcp.connections(),
            buffer_bytes: self.buffers.bytes(),
            buffer_bytes_max: self.buffers.bytes_max(),
            last_sync: Duration::from_millis(self.pace.millis()),
            replay_bytes: self.growth.bytes(),
            is_disk_full: !self.space.has_room(),
            backup_age: self.last_backup.age_ms().map(Duration::from_millis),
        }
    }
}

/// The values of the [`Sources`].
#[derive(Debug)]
pub(super) struct Running {
    pub(super) status: ExecutionStatus,
    pub(super) state_bytes_max: u64,
    pub(super) connections: usize,
    pub(super) connections_max: usize,
    pub(super) tcp_connections: usize,
    pub(super) buffer_bytes: usize,
    pub(super) buffer_bytes_max: usize,
    pub(super) last_sync: Duration,
    pub(super) replay_bytes: u64,
    pub(super) is_disk_full: bool,
    pub(super) backup_age: Option<Duration>,
}

#[derive(Debug, Default)]
pub(super) struct Sample {
    pub(super) now: Tick,
    pub(super) figures: Figures,
    pub(super) problems: Vec<Problem>,
    pub(super) commit: Option<&'static str>,
    pub(super) started: Option<SystemTime>,
    pub(super) backup_interval: Option<Duration>,
    /// `None` while the data loads, like `running`.
    pub(super) loaded_at: Option<Tick>,
    pub(super) running: Option<Running>,
    pub(super) is_stopping: bool,
    pub(super) service: Service,
}

impl Sample {
    pub(super) fn take(shared: &Shared) -> Self {
        let (figures, sources) = (lock(&shared.figures).clone(), shared.sources.get());
        Self {
            now: clock::tick(),
            figures,
            problems: shared.problems.list(),
            commit: shared.commit,
            started: Some(shared.started),
            backup_interval: shared.backup_interval,
            loaded_at: sources.map(|sources| sources.loaded_at),
            running: sources.map(Sources::read),
            service: sources.map_or(Service::Serves, |sources| *sources.service.borrow()),
            is_stopping: sources.is_some_and(|sources| sources.fatal.stops_within(Duration::ZERO)),
        }
    }

    /// Returns `None` until the state has been current once.
    pub(super) fn staleness(&self) -> Option<Duration> {
        Some(between(self.figures.current_at?, self.now))
    }
}
