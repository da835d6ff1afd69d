//! The names that earlier releases used. `CHANGELOG.md` lists those that Rust cannot alias.
#![allow(non_upper_case_globals, reason = "the constants stand for variants")]

use folkmoot_proto::client::Guard;

use crate::{Guards, SessionState, WatchError};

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

#[doc(hidden)]
impl Guards {
    #[deprecated(note = "use `Guards::followed_by`")]
    #[must_use]
    pub fn of_write(&self, own: Vec<Guard>) -> Vec<Guard> {
        self.followed_by(own)
    }
}
