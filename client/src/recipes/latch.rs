//! Latches, which use the standard plugin `latch`.

use std::time::Duration;

use folkmoot_proto::released::Refusal;

use crate::error::CallError;
use crate::plugins::call::{json, parse};
use crate::recipes::grant::within;
use crate::session::Session;

/// A named latch at a mount of the `latch` plugin. It holds back everybody who waits until it has
/// been counted down. With a count of 1, it is a barrier that one client opens for all others.
///
/// ```no_run
/// # async fn example(session: folkmoot_client::Session) -> Result<(), Box<dyn std::error::Error>> {
/// use folkmoot_client::Latch;
///
/// let loaded = Latch::new(&session, "/latches", "shards-loaded");
/// loaded.close(3).await?; // before the workers start
/// loaded.wait().await?; // until three workers have called `count_down`
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Latch {
    session: Session,
    mount: String,
    name: String,
}

impl Latch {
    /// Creates a handle. This sends nothing to the cluster.
    #[must_use]
    pub fn new(session: &Session, mount: &str, name: &str) -> Self {
        Self {
            session: session.clone(),
            mount: mount.to_owned(),
            name: name.to_owned(),
        }
    }

    /// Closes the latch until it was counted down `count` times. If it is closed already, this
    /// changes nothing. Returns the count.
    ///
    /// # Errors
    ///
    /// The count is 0, the name is not valid, or no `latch` plugin is mounted there.
    pub async fn close(&self, count: u64) -> Result<u64, CallError> {
        self.ask(
            "close",
            serde_json::json!({"name": self.name, "count": count}),
        )
        .await
    }

    /// Counts the latch down by one, and returns the count. At 0, the latch is open.
    ///
    /// # Errors
    ///
    /// The name is not valid, or no `latch` plugin is mounted there.
    pub async fn count_down(&self) -> Result<u64, CallError> {
        self.ask("count_down", serde_json::json!({"name": self.name}))
            .await
    }

    /// Opens the latch, whatever its count is.
    ///
    /// # Errors
    ///
    /// See [`Latch::count_down`].
    pub async fn open(&self) -> Result<(), CallError> {
        self.ask("open", serde_json::json!({"name": self.name}))
            .await
            .map(drop)
    }

    /// Waits until the latch is open, without a time limit. A latch that was never closed is open.
    ///
    /// # Errors
    ///
    /// See [`Latch::count_down`].
    pub async fn wait(&self) -> Result<(), CallError> {
        self.wait_ms(None).await
    }

    /// Waits until the latch is open, for at most `patience`, in whole milliseconds. Returns whether
    /// it is open.
    ///
    /// # Errors
    ///
    /// See [`Latch::count_down`].
    pub async fn wait_for(&self, patience: Duration) -> Result<bool, CallError> {
        let millis = u64::try_from(patience.as_millis()).unwrap_or(u64::MAX);
        match within(&self.session, patience, self.wait_ms(Some(millis))).await {
            Ok(()) => Ok(true),
            Err(CallError::Refused(Refusal::DeadlineExceeded)) => Ok(false),
            Err(CallError::Rejected { code, .. }) if code == "closed" => Ok(false),
            Err(error) => Err(error),
        }
    }

    async fn wait_ms(&self, millis: Option<u64>) -> Result<(), CallError> {
        let wait = json(&serde_json::json!({"name": self.name, "wait_ms": millis}));
        self.session.call(&self.mount, "wait", wait).await.map(drop)
    }

    async fn ask(&self, operation: &str, payload: serde_json::Value) -> Result<u64, CallError> {
        #[derive(serde::Deserialize)]
        struct Reply {
            count: u64,
        }
        let call = self.session.call(&self.mount, operation, json(&payload));
        Ok(parse::<Reply>(&call.await?)?.count)
    }
}
