//! The conversion of a mount's nodes for a candidate of another state version.
//!
//! The active recipe keeps writing its own layout. So each compared call begins with the calls of an
//! upgrade, in the same transaction, and both are undone together.

use folkmoot_proto::SessionId;
use serde_json::{Value, json};

use super::Done;
use crate::plugin::{BudgetAnswers, Call, CallCost, GuestCall, PluginRuntime};
use crate::state::{Mount, NodeLayout};
use crate::transaction::TransactionBuilder;

/// Maximum length of the reason for a failure. A rejection can have any length.
const FAILURE_BYTES_MAX: usize = 2048;

/// The change from the active recipe to a candidate.
pub(super) struct Upgrade {
    pub(super) from: NodeLayout,
    pub(super) to: NodeLayout,
    /// The mount with an instance of the active recipe that no live call uses. A replay may lack it.
    pub(super) active: Option<Mount>,
    /// The session that stands for the operator's.
    pub(super) operator: SessionId,
}

/// The migrations of one comparison.
#[derive(Debug, Default)]
pub(super) struct Migrations {
    /// The last pair of state versions that differed.
    versions: Option<(u64, u64)>,
    /// The calls that were not compared, and the reason for the first one.
    failed: u64,
    failure: Option<String>,
    /// The compared calls that differ only as two layouts do.
    pub(super) layout_only: u64,
    pub(super) nanos: u64,
    /// The cost of the last migration, until a shadow charges it to the team.
    pub(super) unpaid: Option<CallCost>,
}

impl Migrations {
    /// Notes the state versions for the report.
    pub(super) fn expect(&mut self, from: NodeLayout, to: NodeLayout) {
        if from.state_version != to.state_version {
            self.versions = Some((from.state_version, to.state_version));
        }
    }

    /// Makes a call with the candidate as if the mount had just been upgraded, and undoes
    /// everything. Returns nothing if the nodes could not be converted.
    pub(super) fn trial(
        &mut self,
        mut builder: TransactionBuilder,
        upgrade: &Upgrade,
        call: Call<'_>,
        budget: &BudgetAnswers,
        plugins: &mut dyn PluginRuntime,
    ) -> (TransactionBuilder, Option<Done>) {
        self.expect(upgrade.from, upgrade.to);
        let mark = builder.mark();
        let before = Done::written(&builder);
        let is_migrated = upgrade.from.state_version != upgrade.to.state_version;
        let mut converted = Ok(());
        if is_migrated {
            (builder, converted) = self.convert(builder, upgrade, &call, plugins);
        }
        let done = match converted {
            Ok(()) => {
                let after = Done::written(&builder);
                let called = call.make_like(budget.clone(), builder, plugins);
                builder = called.0;
                let done = Done::new(&called.1, &builder);
                Some(match is_migrated {
                    true => done.without_migration(before, after),
                    false => done,
                })
            }
            Err(mut failure) => {
                failure.truncate(failure.floor_char_boundary(FAILURE_BYTES_MAX));
                self.failed += 1;
                self.failure.get_or_insert(failure);
                None
            }
        };
        builder.roll_back(mark);
        (builder, done)
    }

    fn convert(
        &mut self,
        builder: TransactionBuilder,
        upgrade: &Upgrade,
        call: &Call<'_>,
        plugins: &mut dyn PluginRuntime,
    ) -> (TransactionBuilder, Result<(), String>) {
        let (who, mount) = match (upgrade.from.converts_back_to(upgrade.to), &upgrade.active) {
            (false, _) => ("the candidate", call.mount),
            (true, Some(active)) => ("the active recipe", active),
            (true, None) => {
                let failure = "only the recorded recipe can convert the nodes back: name its \
                               component with --recorded";
                return (builder, Err(failure.to_owned()));
            }
        };
        let migration = Call {
            term: call.term,
            mount,
            session: Some(upgrade.operator),
            function: GuestCall::Migrate {
                from_state_version: upgrade.from.state_version,
            },
            recorded: call.recorded.clone(),
        };
        let (builder, called) = migration.make(builder, plugins);
        self.nanos += called.cost.nanos;
        self.unpaid = Some(called.cost);
        let converted = match called.result {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(rejection)) => Err(format!(
                "{who} rejected the migration with {}: {}",
                rejection.code, rejection.message
            )),
            Err(fault) => Err(format!("{who} had a fault in the migration: {fault}")),
        };
        (builder, converted)
    }

    /// Returns the part `migration` of a report. It is null if the state versions were the same.
    pub(super) fn report(&self) -> Value {
        self.versions.map_or(Value::Null, |(from, to)| {
            json!({
                "from_state_version": from,
                "to_state_version": to,
                "failed": self.failed,
                "failure": self.failure,
                "layout_only": self.layout_only,
            })
        })
    }
}
