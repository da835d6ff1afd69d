//! Changes of the cluster's record.

use folkmoot_proto::cluster::{Amendment, ClusterRecord};
use folkmoot_proto::reply::{KernelRefusal, Outcome, Refusal};

use super::TransactionBuilder;
use super::revocations::check_level;
use crate::mutation::{self, Mutation};
use crate::state::kernel_nodes::{self, recorded_limits};
use crate::state::{LEVEL_OF_CLUSTER_RECORD, View};

/// Executes an operator's change.
pub(crate) fn amend(
    builder: &mut TransactionBuilder,
    amendment: Amendment,
) -> Result<Outcome, Refusal> {
    let mut record = builder.view().cluster_record()?;
    match amendment {
        Amendment::Retire(service) => record.expected.retire(service),
        Amendment::EndWait => record.wait_ended_in = Some(builder.view().bootstrap().cluster),
        Amendment::GatewayTimeout(millis) => {
            record.gateway_timeout_ms = record.gateway_timeout_ms.max(millis);
        }
        Amendment::RaiseLimit { name, value } => raise_limit(builder, &name, value)?,
    }
    store(builder, &record)?;
    Ok(Outcome::Invoked(b"null".to_vec()))
}

/// Writes the record, if it differs.
pub(crate) fn store(
    builder: &mut TransactionBuilder,
    record: &ClusterRecord,
) -> Result<(), Refusal> {
    check_level(builder.view(), LEVEL_OF_CLUSTER_RECORD)?;
    if builder.view().cluster_record()? == *record {
        return Ok(());
    }
    kernel_nodes::cluster().write(builder, record)
}

/// Writes a limit, which takes effect when a server applies the transaction (rule R74).
fn raise_limit(builder: &mut TransactionBuilder, name: &str, value: u64) -> Result<(), Refusal> {
    check_level(builder.view(), LEVEL_OF_CLUSTER_RECORD)?;
    let recorded = match mutation::is_on(Mutation::RaiseFromAppliedLimits) {
        true => Ok(builder.view().limits().clone()),
        false => recorded_limits(builder.view()),
    };
    // This request is the repair of a bad value, so it begins with the limits that apply in its place.
    let is_repair = recorded.is_err();
    let present = recorded.unwrap_or_else(|_| builder.view().limits().clone());
    let raised = present.raised(name, value).map_err(|error| {
        let reason = error.to_string();
        KernelRefusal::BadArguments { reason }
    })?;
    if raised == present && !is_repair {
        return Ok(());
    }
    kernel_nodes::limits().write(builder, &raised)
}
