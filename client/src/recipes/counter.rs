//! Counters, which use the standard plugin `counter`.

use crate::error::CallError;
use crate::plugins::call::{json, parse};
use crate::session::Session;

/// A counter: one 64-bit number at a mount of the `counter` plugin. Clients can add to it
/// concurrently, without locks or retries, and each addition counts exactly once.
///
/// ```no_run
/// # async fn example(session: folkmoot_client::Session) -> Result<(), Box<dyn std::error::Error>> {
/// let visits = folkmoot_client::Counter::new(&session, "/counter");
/// println!("visit number {}", visits.add(1).await?);
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Counter {
    session: Session,
    mount: String,
}

#[derive(serde::Serialize)]
struct Add {
    amount: i64,
}

#[derive(serde::Deserialize)]
struct Total {
    total: i64,
}

impl Counter {
    /// Creates a handle. This sends nothing to the cluster.
    #[must_use]
    pub fn new(session: &Session, mount: &str) -> Self {
        Self {
            session: session.clone(),
            mount: mount.to_owned(),
        }
    }

    /// Adds to the number, and returns the sum.
    ///
    /// # Errors
    ///
    /// The sum does not fit into 64 bits, or no `counter` plugin is mounted there.
    pub async fn add(&self, amount: i64) -> Result<i64, CallError> {
        self.ask("add", json(&Add { amount })).await
    }

    /// Returns the number, including everything that any client had added before this call.
    ///
    /// # Errors
    ///
    /// No `counter` plugin is mounted there.
    pub async fn read(&self) -> Result<i64, CallError> {
        self.ask("read", b"{}".to_vec()).await
    }

    /// Sets the number to 0, and returns its previous value.
    ///
    /// # Errors
    ///
    /// No `counter` plugin is mounted there.
    pub async fn reset(&self) -> Result<i64, CallError> {
        self.ask("reset", b"{}".to_vec()).await
    }

    async fn ask(&self, operation: &str, payload: Vec<u8>) -> Result<i64, CallError> {
        let reply = self.session.call(&self.mount, operation, payload).await?;
        Ok(parse::<Total>(&reply)?.total)
    }
}
