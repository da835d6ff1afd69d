//! Changes of the cluster's record.

use folkmoot_proto::cluster::{Amendment, CLUSTER, ClusterRecord};
use folkmoot_proto::reply::{Outcome, Refusal};

use super::TransactionBuilder;
use super::groups::json;
use super::revocations::check_level;
use super::tree::put;
use crate::state::{LEVEL_OF_CLUSTER_RECORD, View};

/// Executes an operator's change.
pub(crate) fn amend(
    draft: &mut TransactionBuilder,
    amendment: Amendment,
) -> Result<Outcome, Refusal> {
    let mut record = draft.view().cluster_record();
    match amendment {
        Amendment::Retire(service) => record.expected.retire(service),
        Amendment::EndWait => record.wait_ended_in = Some(draft.view().bootstrap().cluster),
        Amendment::GatewayTimeout(millis) => {
            record.gateway_timeout_ms = record.gateway_timeout_ms.max(millis);
        }
    }
    store(draft, &record)?;
    Ok(Outcome::Invoked(b"null".to_vec()))
}

/// Writes the record, if it differs.
pub(crate) fn store(draft: &mut TransactionBuilder, record: &ClusterRecord) -> Result<(), Refusal> {
    check_level(draft.view(), LEVEL_OF_CLUSTER_RECORD)?;
    if draft.view().cluster_record() == *record {
        return Ok(());
    }
    put(draft, CLUSTER, json(record), None)
}
