//! The mutation that is on in this thread.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};

use super::Mutation;

thread_local! {
    static ON: Cell<Option<Mutation>> = const { Cell::new(None) };
}

/// Switches a mutation on for this thread, in place of the active one.
pub fn switch_on(mutation: Mutation) {
    ON.set(Some(mutation));
}

/// Switches the active mutation off.
pub fn switch_off() {
    ON.set(None);
}

#[must_use]
#[inline]
pub fn is_on(mutation: Mutation) -> bool {
    ON.get() == Some(mutation)
}

/// Returns whether a check panics with the mutation, and passes without it.
pub fn finds(mutation: Mutation, check: impl Fn()) -> bool {
    switch_on(mutation);
    let fails = catch_unwind(AssertUnwindSafe(&check)).is_err();
    switch_off();
    fails && catch_unwind(AssertUnwindSafe(&check)).is_ok()
}
