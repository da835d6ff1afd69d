//! The wait of a restored cluster for the leases of the former one (rule R73).

use std::fmt::Display;
use std::time::{Duration, Instant};

use folkmoot_client::ErrorKind;
use folkmoot_proto::bootstrap::Bootstrap;
use folkmoot_proto::client::KernelOperation;
use folkmoot_proto::cluster::Amendment;
use folkmoot_server::{Entrance, ServerConfig};

use crate::connect;
use crate::failure::Failure;
use crate::ui::note;

/// The pause between two requests. An operator can end the wait at any time.
const PAUSE: Duration = Duration::from_secs(1);
const NOTE_EVERY: Duration = Duration::from_secs(10);
/// The longest pause between two attempts to record a timeout. They fail until an upgrade is complete.
const RECORD_PAUSE_MAX: Duration = Duration::from_secs(60);

/// A command's wait. Former clients count as holders, so `--wait` limits it. For a command that runs
/// no job, a `--timeout` on the command line does too.
pub(crate) struct LeaseWait {
    began: Instant,
    limit: Option<Duration>,
    note_after: Duration,
}

impl LeaseWait {
    pub(crate) fn new(limit: Option<Duration>) -> Self {
        Self {
            began: Instant::now(),
            limit,
            note_after: Duration::ZERO,
        }
    }

    /// Returns the rest of the limit.
    pub(crate) fn left(&self) -> Option<Duration> {
        self.limit
            .map(|limit| limit.saturating_sub(self.began.elapsed()))
    }

    /// Returns whether the command repeats a request that has failed in this way.
    pub(crate) fn outlasts(&self, kind: ErrorKind) -> bool {
        kind == ErrorKind::FormerLeases && self.left() != Some(Duration::ZERO)
    }

    /// Waits until the next request is due. Prints the refusal from time to time: it has the remaining wait.
    pub(crate) async fn pause(&mut self, refusal: impl Display) {
        if self.began.elapsed() >= self.note_after {
            self.note_after = self.began.elapsed() + NOTE_EVERY;
            note(format!("waiting: {refusal}"));
        }
        tokio::time::sleep(self.left().unwrap_or(PAUSE).min(PAUSE)).await;
    }
}

/// Returns the longest session timeout of a server's gateway, unless the cluster's limit covers it.
pub(crate) fn excess_timeout_ms(config: &ServerConfig) -> Option<u32> {
    let timeout_ms = config.zookeeper.as_ref()?.timeout_max_ms;
    let bytes = config.read_bootstrap().unwrap_or_default();
    let limit_ms =
        Bootstrap::from_bytes(&bytes).map_or(0, |file| file.limits.session_timeout_max_ms);
    (timeout_ms > limit_ms).then_some(timeout_ms)
}

/// Records a gateway's timeout in the cluster, because a backup contains no `server.toml`.
pub(crate) async fn record_timeout(entrance: Entrance, timeout_ms: u32) {
    let mut pause = PAUSE;
    while let Err(failure) = amend(&entrance, Amendment::GatewayTimeout(timeout_ms)).await {
        tracing::info!("zookeeper.timeout_max_ms is not recorded for restores yet: {failure}");
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(RECORD_PAUSE_MAX);
    }
}

async fn amend(entrance: &Entrance, amendment: Amendment) -> Result<(), Failure> {
    let client = connect::within_server(entrance)?;
    let session = client.open_session().await?;
    let operation = KernelOperation::AmendCluster(Box::new(amendment));
    let amended = session.kernel_operation(operation).await;
    connect::close(&session).await;
    client.close().await;
    amended.map(drop).map_err(Failure::from)
}
