//! Semaphores, which use the standard plugin `semaphore`.

use std::time::Duration;

use crate::recipes::grant::{GrantError, GrantGuard, GrantRequest};
use crate::session::Session;

/// A named semaphore at a mount of the `semaphore` plugin. The configuration of the mount sets the
/// number of its permits, which are granted in the order of the requests.
///
/// ```no_run
/// # async fn example(session: folkmoot_client::Session) -> Result<(), Box<dyn std::error::Error>> {
/// use folkmoot_client::Semaphore;
///
/// let connections = Semaphore::new(&session, "/semaphores", "database");
/// let one = connections.acquire().await?;
/// let three = connections.with_permits(3).acquire().await?;
/// three.release().await?;
/// one.release().await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Semaphore {
    pub(crate) request: GrantRequest,
}

impl Semaphore {
    /// Creates a handle that acquires one permit at a time. This sends nothing to the cluster.
    #[must_use]
    pub fn new(session: &Session, mount: &str, name: &str) -> Self {
        Self {
            request: GrantRequest::new(session, mount).with("name", name),
        }
    }

    /// Returns a handle that acquires this number of permits at once, or none of them.
    #[must_use]
    pub fn with_permits(&self, permits: u32) -> Self {
        Self {
            request: self.request.clone().with("permits", permits),
        }
    }

    /// Waits for the permits, without a time limit. Cancel safe.
    ///
    /// # Errors
    ///
    /// See [`GrantRequest::acquire`]. The plugin rejects a request for more permits than there are
    /// with the code `too-many-permits`.
    pub async fn acquire(&self) -> Result<GrantGuard, GrantError> {
        self.request.acquire().await
    }

    /// Waits for the permits for at most `patience`. Returns `None` if that time has passed. Cancel
    /// safe.
    ///
    /// # Errors
    ///
    /// See [`GrantRequest::try_acquire_for`].
    pub async fn try_acquire_for(
        &self,
        patience: Duration,
    ) -> Result<Option<GrantGuard>, GrantError> {
        self.request.try_acquire_for(patience).await
    }

    /// Acquires the permits if enough are free. Returns `None` if they are not, or if others wait
    /// for permits.
    ///
    /// # Errors
    ///
    /// See [`GrantRequest::try_acquire_for`].
    pub async fn try_acquire(&self) -> Result<Option<GrantGuard>, GrantError> {
        self.request.try_acquire().await
    }
}
