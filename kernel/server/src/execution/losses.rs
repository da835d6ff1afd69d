//! Reports the partitions whose newest data a map has given up (rule R38).

use folkmoot_core::audit::time_text;
use folkmoot_core::execution::DataLoss;
use folkmoot_proto::WallTime;

use crate::services::Services;

/// The partitions in one line of the log.
const PER_LINE: usize = 256;

/// Logs a loss, and counts it unless it is older than the server's start. A restart applies entries again.
pub(super) fn report(loss: &DataLoss, services: &Services, started: WallTime) {
    if let Some(metrics) = services.metrics.as_ref().filter(|_| loss.at >= started) {
        metrics.count_loss(loss);
    }
    let cause = match (loss.holder.as_str(), loss.accepted) {
        ("", _) => "their last current replica has failed".to_owned(),
        (holder, true) => format!("an operator has ended the wait for member {holder}"),
        (holder, false) => format!("member {holder} did not get ready in time"),
    };
    for some in loss.partitions.chunks(PER_LINE) {
        let partitions = Vec::from_iter(some.iter().map(ToString::to_string)).join(" ");
        tracing::warn!(
            zxid = loss.zxid.0,
            at = %time_text(loss.at),
            accepted = loss.accepted,
            "group {} has given up the newest data of partitions {partitions}, because {cause}: \
             if its members store data, restore the missing writes",
            loss.group
        );
    }
}
