//! Sends this server's services to the leader, until the cluster's record has them.

use folkmoot_proto::peer::LeaderMessage;
use folkmoot_proto::{ServerId, Tick};

use super::context::Context;
use crate::state::{LEVEL_OF_CLUSTER_RECORD, View as _};

/// The time between two comparisons with the record. The periodic turns of a server suffice, so
/// this sets no timeout.
const COMPARE_EVERY_MS: u64 = 1000;

#[derive(Debug, Default)]
pub(super) struct ServiceReports {
    due: Tick,
    /// The leader at the last comparison. Another one lacks the report, and would see a loss.
    leader: Option<ServerId>,
}

impl ServiceReports {
    pub(super) fn step(&mut self, cx: &mut Context, leader: Option<ServerId>) {
        if (cx.tick() >= self.due || leader != self.leader)
            && cx.state().feature_level() >= LEVEL_OF_CLUSTER_RECORD
            && let Some(leader) = leader
            && let Some(own) = cx.config.services.clone()
        {
            self.due = cx.tick().plus_millis(COMPARE_EVERY_MS);
            self.leader = Some(leader);
            // The leader does not change a bad record, so a report would be of no use (rule R76).
            if let Ok(record) = cx.state().cluster_record()
                && record.expected.provided_by(cx.server()) != own.as_slice()
            {
                cx.send_to_leader(leader, LeaderMessage::Services(own));
            }
        }
    }
}
