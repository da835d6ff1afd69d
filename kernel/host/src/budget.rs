//! The interface `budget`: what is left of a call's limits (rule R82).
//!
//! Generated bindings cannot reach the fuel, which is in the store and not in its data. A question is
//! no host call for the limit, so that asking never brings a fault closer.

use folkmoot_core::plugin::{CallCost, Spent};
use wasmtime::StoreContextMut;
use wasmtime::component::Linker;

use crate::state::CallState;

const INTERFACE: &str = "folkmoot:host/budget@0.1.0";

type Store<'a> = StoreContextMut<'a, CallState>;

pub(crate) fn add_to_linker(linker: &mut Linker<CallState>) -> wasmtime::Result<()> {
    let mut budget = linker.instance(INTERFACE)?;
    budget.func_wrap("fuel-left", |store: Store<'_>, (): ()| {
        let actual = store.get_fuel()?;
        Ok((store.data().view()?.fuel_left(actual),))
    })?;
    budget.func_wrap("is-low", |store: Store<'_>, (): ()| {
        let spent = spent(store.data(), store.get_fuel()?);
        Ok((store.data().view()?.is_low(spent),))
    })
}

fn spent(state: &CallState, fuel_left: u64) -> Spent {
    let cpu_time = state.charged_since.map(crate::meter::thread_time_since);
    Spent {
        cost: CallCost {
            cpu_nanos: cpu_time.map_or(0, crate::meter::nanos),
            ..state.fuel_cost(fuel_left)
        },
        host_calls: state.meter.host_calls(),
        written_bytes: state.written_bytes,
    }
}
