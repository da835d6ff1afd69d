//! Calls that come near their limits, as those of an interpreter do (rule R82).

use folkmoot_core::plugin::{
    Attempt, CallResult, FaultKind, GuestCall, GuestOutcome, Spent, TxnView,
};
use folkmoot_test_kernel::native;

use super::{Known, configured, fault};
use crate::dice::Dice;

/// An operation of all recipes: it takes steps until its budget is low, and replies with their number.
pub(crate) const BATCH: &str = "batch";
/// The durations that a step can have, in microseconds.
const STEP_MICROS: [u64; 3] = [50, 200, 1_000];

/// Runs [`BATCH`]. Returns its duration in microseconds, and its result.
pub(super) fn batch(view: &TxnView, dice: &mut Dice) -> (u64, CallResult) {
    let mut spent = Spent::default();
    while !view.is_low(spent) {
        spent.host_calls += 1;
        spent.cost.cpu_nanos += 1000 * dice.pick(&STEP_MICROS).copied().unwrap_or_default();
    }
    let reply = GuestOutcome::Reply(spent.host_calls.to_string().into());
    (spent.cost.cpu_nanos / 1000, Ok(Ok(reply)))
}

/// Makes a call whose first attempt runs out of memory at its very end.
pub(super) fn on_worn_instance(
    known: Known,
    config: &[u8],
    call: &GuestCall,
    view: TxnView,
) -> (TxnView, CallResult) {
    let mut is_warm = true;
    view.attempt_twice(|mut view| {
        let is_worn_out = std::mem::take(&mut is_warm);
        let mut result = match configured(known, config) {
            Ok(instance) => native::call(&instance, call.clone(), &mut view),
            Err(rejection) => Ok(Err(rejection)),
        };
        if is_worn_out {
            result = Err(fault(FaultKind::Memory, "simulated"));
        }
        Attempt {
            view,
            result,
            is_worn_out,
        }
    })
}
