//! The point at which a call should leave its further work to a timer (rule R82).
//!
//! That point depends on the machine and on the component. So the answers of a live call are kept, and
//! the candidate of a shadow or a replay gets the same ones.

use super::{
    CallCost, HOST_CALLS_MAX, MIGRATION_FUEL_MAX, MIGRATION_HOST_CALLS_MAX, MIGRATION_MILLIS_MAX,
};
use crate::mutation::{self, Mutation};
use crate::transaction::TransactionBuilder;

/// The fuel of one call of a compiled recipe.
pub const FUEL_MAX: u64 = 10_000_000;
/// The factor by which an interpreter has more fuel, in the same time.
pub const INTERPRETER_FUEL_FACTOR: u64 = 10;
/// The total size of what one call writes.
pub const WRITE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Duration beyond which a client's call is long, in nanoseconds. A compiled recipe that uses up its
/// fuel, or makes all of its host calls, takes half as long. While a call runs, all others wait. Only
/// CPU time counts, because any call is long on a busy machine.
pub(crate) const LONG_NANOS: u64 = 3_000_000;
/// Fuel beyond which a call is *heavy*, like one that is long or faults: half of its budget. A team
/// has the same time for heavy calls as a mount has for long ones. Its share would not protect the
/// latency of others, who wait for the whole of each call.
pub(crate) const HEAVY_FUEL: u64 = FUEL_MAX / 2;
/// The fuel at which an interpreter's budget is low. It lasts about as long as the time until then, so
/// that tests without a clock divide the work as a server does.
const INTERPRETER_LOW_FUEL: u64 = 10_000_000;
/// The number of answers about the fuel that are kept. A candidate that asks more often gets its own.
const FUEL_ANSWERS_MAX: usize = 1_000;

/// The resources that a running call has used.
#[derive(Clone, Copy, Debug, Default)]
pub struct Spent {
    /// Its fuel and its CPU time. A runtime without a clock reports no time.
    pub cost: CallCost,
    pub host_calls: u32,
    pub written_bytes: usize,
}

/// The answers that a call has received about its budget.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct BudgetAnswers {
    /// How often the budget was not low.
    pub(crate) not_low: u64,
    /// Whether it was low afterwards. It then stays low.
    pub(crate) became_low: bool,
    pub(crate) fuel_left: Vec<u64>,
}

/// The budget of one call.
#[derive(Clone, Debug, Default)]
pub(super) struct Budget {
    is_migration: bool,
    /// The answers of the call that this one is compared with.
    model: BudgetAnswers,
    given: BudgetAnswers,
}

impl Budget {
    pub(super) fn new(is_migration: bool, model: BudgetAnswers) -> Self {
        let model = match mutation::is_on(Mutation::CandidateHasOwnBudget) {
            true => BudgetAnswers::default(),
            false => model,
        };
        Self {
            is_migration,
            model,
            given: BudgetAnswers::default(),
        }
    }

    pub(super) fn answers(&self) -> BudgetAnswers {
        self.given.clone()
    }

    pub(super) fn is_low(&mut self, spent: Spent, builder: &TransactionBuilder) -> bool {
        if self.given.became_low {
            return true;
        }
        let is_low = self.given.not_low >= self.model.not_low
            && (self.model.became_low || self.has_reached_mark(spent, builder));
        match is_low {
            true => self.given.became_low = true,
            false => self.given.not_low += 1,
        }
        is_low
    }

    pub(super) fn fuel_left(&mut self, actual: u64) -> u64 {
        let asked = self.given.fuel_left.len();
        if asked == FUEL_ANSWERS_MAX {
            return actual;
        }
        let answer = self.model.fuel_left.get(asked).copied().unwrap_or(actual);
        self.given.fuel_left.push(answer);
        answer
    }

    /// Returns whether the call has used half of what it can use without a fault or throttling. For
    /// bytes it is a quarter, because a single value can take another.
    fn has_reached_mark(&self, spent: Spent, builder: &TransactionBuilder) -> bool {
        let cost = spent.cost;
        let (changes_max, bytes_max) = builder.capacity();
        let fills_transaction = builder.len() >= changes_max / 2
            || builder.written_bytes() >= bytes_max / 4
            || spent.written_bytes >= WRITE_BYTES_MAX / 4;
        if self.is_migration {
            return fills_transaction
                || cost.fuel >= MIGRATION_FUEL_MAX * cost.fuel_factor() / 2
                || cost.cpu_nanos >= MIGRATION_MILLIS_MAX * 1_000_000 / 2
                || spent.host_calls >= MIGRATION_HOST_CALLS_MAX / 2;
        }
        let low_fuel = match cost.is_interpreted {
            true => INTERPRETER_LOW_FUEL,
            false => HEAVY_FUEL / 2,
        };
        let becomes_long =
            cost.cpu_nanos >= LONG_NANOS / 2 && !mutation::is_on(Mutation::BudgetIgnoresTime);
        fills_transaction
            || becomes_long
            || cost.fuel >= low_fuel
            || spent.host_calls >= HOST_CALLS_MAX / 2
    }
}
