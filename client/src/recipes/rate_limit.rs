//! Rate limits, which use the standard plugin `rate-limit`.

use std::time::Duration;

use folkmoot_proto::released::Refusal;

use crate::error::CallError;
use crate::plugins::call::json;
use crate::recipes::grant::within;
use crate::session::Session;

/// A named token bucket at a mount of the `rate-limit` plugin, whose configuration sets the rate.
/// All clients of the cluster share it.
///
/// ```no_run
/// # async fn example(session: folkmoot_client::Session) -> Result<(), Box<dyn std::error::Error>> {
/// use folkmoot_client::RateLimit;
///
/// let api = RateLimit::new(&session, "/rate-limits", "partner-api");
/// api.take(1).await?; // waits for its turn
/// if let Err(later) = api.try_take(5).await? {
///     println!("try again in {later:?}");
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct RateLimit {
    session: Session,
    mount: String,
    name: String,
}

impl RateLimit {
    /// Creates a handle. This sends nothing to the cluster.
    #[must_use]
    pub fn new(session: &Session, mount: &str, name: &str) -> Self {
        Self {
            session: session.clone(),
            mount: mount.to_owned(),
            name: name.to_owned(),
        }
    }

    /// Waits until enough permits are available, and takes them. Serves requests in their order.
    ///
    /// # Errors
    ///
    /// A rejection `too-many` if the bucket can never contain that many permits. The name is not
    /// valid, or no `rate-limit` plugin is mounted there.
    pub async fn take(&self, permits: u64) -> Result<(), CallError> {
        self.ask(permits, None).await
    }

    /// Takes the permits if they are there. Otherwise returns `Err` with the time after which they
    /// can be there.
    ///
    /// # Errors
    ///
    /// See [`RateLimit::take`].
    pub async fn try_take(&self, permits: u64) -> Result<Result<(), Duration>, CallError> {
        self.try_take_for(permits, Duration::ZERO).await
    }

    /// Waits for the permits for at most `patience`, in whole milliseconds. If that is too short,
    /// this returns `Err` immediately, with the time after which the permits can be there.
    ///
    /// # Errors
    ///
    /// See [`RateLimit::take`].
    pub async fn try_take_for(
        &self,
        permits: u64,
        patience: Duration,
    ) -> Result<Result<(), Duration>, CallError> {
        let millis = u64::try_from(patience.as_millis()).unwrap_or(u64::MAX);
        match within(&self.session, patience, self.ask(permits, Some(millis))).await {
            Ok(()) => Ok(Ok(())),
            Err(CallError::Rejected { code, details, .. }) if code == "limited" => {
                let mut details = details.iter();
                let time = details.find(|(name, _)| name == "retry_after_ms");
                let millis = time.and_then(|(_, millis)| millis.parse().ok());
                Ok(Err(Duration::from_millis(millis.unwrap_or(1))))
            }
            // Others came first.
            Err(CallError::Refused(Refusal::DeadlineExceeded)) => Ok(Err(Duration::from_millis(1))),
            Err(error) => Err(error),
        }
    }

    async fn ask(&self, permits: u64, wait_ms: Option<u64>) -> Result<(), CallError> {
        let name = &self.name;
        let take = serde_json::json!({"name": name, "permits": permits, "wait_ms": wait_ms});
        let call = self.session.call(&self.mount, "take", json(&take));
        call.await.map(drop)
    }
}
