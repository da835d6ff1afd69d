//! Watches the partitions whose leases have ended, until their callbacks have ended the work.

use std::collections::HashMap;
use std::future::ready;

use folkmoot_proto::partition::PartitionId;

use crate::session::Session;
use crate::session::overrun::{Overrun, Watchdog};

#[derive(Default)]
pub(super) struct Overruns {
    watchdogs: HashMap<PartitionId, Watchdog>,
    /// The one report for all partitions that are watched together. An owner can have thousands.
    report: Option<Overrun>,
}

impl Overruns {
    pub(super) fn lease_ended(&mut self, session: &Session, group: &str, partition: PartitionId) {
        let report = self.report.get_or_insert_with(|| {
            let work = format!("the work on a partition of {group}");
            Overrun::new(session, work)
        });
        self.watchdogs
            .entry(partition)
            .or_insert_with(|| report.clone().watch(ready(()), ready(())));
    }

    pub(super) fn work_ended(&mut self, partition: PartitionId) {
        self.watchdogs.remove(&partition);
        if self.watchdogs.is_empty() {
            self.report = None;
        }
    }
}
