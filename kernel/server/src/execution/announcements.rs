//! Control requests that wait for their line in the audit log (rule R57).

use std::collections::BTreeMap;

use folkmoot_core::execution::Execution;
use tokio::sync::oneshot;

use crate::services::Announce;

/// The waiting requests, by the numbers of their announcements.
#[derive(Debug, Default)]
pub(super) struct Announcements(BTreeMap<u64, oneshot::Sender<()>>);

impl Announcements {
    pub(super) fn begin(&mut self, execution: &mut Execution, request: Announce) {
        // The announcement of a request that has stopped waiting may be lost.
        self.0.retain(|_, logged| !logged.is_closed());
        if let Some(number) = execution.announce(request.credential, request.intent) {
            self.0.insert(number, request.logged);
        }
    }

    /// Lets the requests continue whose announcements are committed.
    pub(super) fn end_turn(&mut self, execution: &mut Execution) {
        for number in execution.take_announced() {
            if let Some(logged) = self.0.remove(&number) {
                // This fails if the request has stopped waiting.
                let _ = logged.send(());
            }
        }
    }
}
