//! The names that the first release used. `docs/reference/compatibility.md` lists those that Rust cannot
//! alias.
#![allow(non_upper_case_globals, reason = "the constants stand for variants")]

use crate::{SessionState, WatchError};

#[doc(hidden)]
impl SessionState {
    #[deprecated(note = "use `SessionState::Active`")]
    pub const Safe: Self = Self::Active;
    #[deprecated(note = "use `SessionState::LeaseExpired`")]
    pub const LeaseOver: Self = Self::LeaseExpired;
}

#[doc(hidden)]
impl WatchError {
    #[deprecated(note = "use `WatchError::RuntimeStopped`")]
    pub const TaskGone: Self = Self::RuntimeStopped;
}
