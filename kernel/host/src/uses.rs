//! Compares what a call has used with the limits of a release build, for `folkmoot plugin test`.

use folkmoot_core::plugin::{
    CallResult, GuestCall, GuestOutcome, MEMO_BYTES_MAX, MIGRATION_HOST_CALLS_MAX,
    MIGRATION_RELEASE_MILLIS_MAX, TxnView,
};
use folkmoot_proto::limits::TXN_EFFECTS_MAX;
use folkmoot_proto::replacement::BudgetUse;

use crate::imports::rejection_bytes;
use crate::limits::{CallLimits, RELEASE_MILLIS_MAX};
use crate::meter;
use crate::state::CallState;

/// Measures a call that has just ended, and has used this much `fuel`.
pub(crate) fn measure(
    state: &CallState,
    fuel: u64,
    call: &GuestCall,
    view: &TxnView,
    result: &CallResult,
) -> Vec<BudgetUse> {
    let micros = meter::nanos(meter::thread_time_since(state.meter.began())) / 1000;
    let limits = CallLimits::default();
    let (millis_max, host_calls_max) = match call.is_migration() {
        true => (MIGRATION_RELEASE_MILLIS_MAX, MIGRATION_HOST_CALLS_MAX),
        false => (RELEASE_MILLIS_MAX, limits.host_calls),
    };
    let (reply, memo) = match result {
        Ok(Ok(GuestOutcome::Reply(reply))) => (reply.len(), 0),
        Ok(Ok(GuestOutcome::Wait { memo, .. })) => (0, memo.len()),
        Ok(Err(rejection)) => (rejection_bytes(rejection), 0),
        Ok(Ok(GuestOutcome::Done)) | Err(_) => (0, 0),
    };
    let (effects, completions) = view.written();
    let host_calls = state.meter.host_calls();
    let sized = |name, used: usize, limit: usize| BudgetUse::new(name, used as u64, limit as u64);
    vec![
        BudgetUse::new("fuel", fuel, state.fuel_max),
        BudgetUse::new("microseconds", micros, millis_max * 1000),
        BudgetUse::new("host calls", host_calls.into(), host_calls_max.into()),
        sized(
            "changes",
            effects.len() + completions.len(),
            TXN_EFFECTS_MAX,
        ),
        sized("memory", state.meter.memory.bytes(), limits.memory_bytes),
        sized("writes", state.written_bytes, limits.write_bytes),
        sized("reply", reply, limits.output_bytes),
        sized("memo", memo, MEMO_BYTES_MAX),
    ]
}
