//! The part of a call's limits that is left.
//!
//! A component imports the WIT interface `folkmoot:host/budget` only if it uses this module. It can
//! then be installed once the cluster has feature level 5.

use crate::context::Context;

/// Access to the budget of the present call.
///
/// ```
/// use folkmoot_sdk::prelude::*;
///
/// /// Deletes old entries, and leaves the rest to the timer `sweep`.
/// fn sweep(cx: &mut Context) -> Result<(), Rejection> {
///     while let Some(name) = cx.tree().children("old", None, 1)?.pop() {
///         cx.tree_mut().delete(&format!("old/{name}"))?;
///         if cx.budget().is_low() {
///             let now = cx.now();
///             return Ok(cx.timers().set("sweep", now, "")?);
///         }
///     }
///     Ok(())
/// }
/// ```
#[derive(Clone, Copy)]
pub struct Budget<'a> {
    #[cfg_attr(
        target_arch = "wasm32",
        expect(dead_code, reason = "it calls the imports")
    )]
    host: &'a dyn crate::host::HostCalls,
}

impl Context<'_> {
    /// Returns access to the budget of this call.
    #[must_use]
    pub fn budget(&self) -> Budget<'_> {
        Budget { host: self.host }
    }
}

impl Budget<'_> {
    /// Returns whether the call should leave further work to a timer. This becomes true well before a
    /// fault or throttling, and then stays true. It can be true from the start, so take one step first.
    ///
    /// Native tests count only host calls and writes.
    #[must_use]
    pub fn is_low(&self) -> bool {
        #[cfg(target_arch = "wasm32")]
        return bindings::folkmoot::host::budget::is_low();
        #[cfg(not(target_arch = "wasm32"))]
        self.host.is_budget_low()
    }

    /// Returns the fuel that the call has left. Native code uses none.
    #[must_use]
    pub fn fuel_left(&self) -> u64 {
        #[cfg(target_arch = "wasm32")]
        return bindings::folkmoot::host::budget::fuel_left();
        #[cfg(not(target_arch = "wasm32"))]
        self.host.fuel_left()
    }
}

#[cfg(target_arch = "wasm32")]
#[allow(
    unsafe_code,
    unreachable_pub,
    clippy::all,
    reason = "generated: lifts and lowers values across the boundary"
)]
mod bindings {
    wit_bindgen::generate!({
        path: ["wit", "wit/access", "wit/host"],
        inline: "package folkmoot:sdk; world only-budget { import folkmoot:host/budget@0.1.0; }",
        world: "folkmoot:sdk/only-budget",
        generate_all,
    });
}
