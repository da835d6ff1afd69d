//! The losses of data that a server has applied, for its log and its metrics (rule R38).

use folkmoot_proto::partition::{OnLoss, PartitionId};
use folkmoot_proto::{WallTime, Zxid};

use crate::partitions::requests::loss;
use crate::state::{AppliedTxn, Notice, View};

/// Partitions whose newest data a transaction has given up.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DataLoss {
    pub zxid: Zxid,
    pub at: WallTime,
    /// Empty if the same entry removes the map.
    pub group: String,
    pub on_loss: OnLoss,
    pub partitions: Vec<PartitionId>,
    /// The member that has the data; empty if it has reported its replica as failed.
    pub holder: String,
    /// Whether an operator has accepted the loss.
    pub accepted: bool,
}

pub(super) fn collect(view: &impl View, txns: &[AppliedTxn], losses: &mut Vec<DataLoss>) {
    for txn in txns {
        for notice in &txn.notices {
            if let Notice::DataLost {
                map,
                partitions,
                holder,
                accepted,
            } = notice
            {
                let group = view
                    .map(*map)
                    .map(|it| it.group.clone())
                    .unwrap_or_default();
                // Each server reports the loss, also if the setting is bad. It only labels the report, and a
                // map that waits loses data only if an operator accepts that (rule R76).
                let implied = if *accepted {
                    OnLoss::Wait
                } else {
                    OnLoss::Continue
                };
                losses.push(DataLoss {
                    zxid: txn.zxid,
                    at: txn.wall_time,
                    on_loss: loss::setting(view, &group).unwrap_or(implied),
                    group,
                    partitions: partitions.clone(),
                    holder: holder.clone(),
                    accepted: *accepted,
                });
            }
        }
    }
}
