//! The incidents of stopping work, which Python fetches and logs.

use std::cell::RefCell;
use std::sync::{Arc, Mutex};

use folkmoot_client::{Client, ClusterId, Incident, ShutdownBudgets};

use crate::error::Result;
use crate::local::lock;

thread_local! {
    /// Each Python session has a client of its own, but a process has one shutdown for each cluster.
    /// This belongs to the client's thread, so a child of `fork` begins without any.
    static BUDGETS: RefCell<Vec<(ClusterId, ShutdownBudgets)>> = const { RefCell::new(Vec::new()) };
}

fn budgets_for(cluster: ClusterId) -> ShutdownBudgets {
    BUDGETS.with_borrow_mut(|all| {
        if let Some((_, budgets)) = all.iter().find(|(id, _)| *id == cluster) {
            return budgets.clone();
        }
        let budgets = ShutdownBudgets::default();
        all.push((cluster, budgets.clone()));
        budgets
    })
}

/// The incidents of one client that Python has not taken yet.
#[derive(Clone, Default)]
pub(crate) struct Incidents(Arc<Mutex<Vec<Incident>>>);

impl Incidents {
    /// Collects the incidents of a new client, and lets it share the shutdowns of this process.
    pub(crate) async fn collect(client: &Client) -> Result<Self> {
        let budgets = budgets_for(client.cluster_id().await?);
        let incidents = Self::default();
        let collected = incidents.clone();
        client.stop_in_binding(budgets, move |incident| lock(&collected.0).push(incident));
        Ok(incidents)
    }

    /// Returns the kind and the detail of each incident.
    pub(crate) fn take(&self) -> Vec<(&'static str, String)> {
        let describe = |incident| match incident {
            Incident::Overrun(work) => Some(("overrun", work)),
            Incident::ShutdownTimedOut(after) => {
                Some(("shutdown-timeout", after.as_secs_f64().to_string()))
            }
            _ => None,
        };
        lock(&self.0).drain(..).filter_map(describe).collect()
    }
}
