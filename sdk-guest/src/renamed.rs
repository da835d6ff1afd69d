//! The names that the first release used. `docs/reference/compatibility.md` lists those that Rust cannot
//! alias.
#![allow(non_upper_case_globals, reason = "the constants stand for variants")]

use crate::host::TreeError;

#[doc(hidden)]
impl TreeError {
    #[deprecated(note = "use `TreeError::OwnerSessionClosed`")]
    pub const OwnerNotOpen: Self = Self::OwnerSessionClosed;
}
