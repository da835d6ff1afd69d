//! The edge: the forms that released programs, servers and logs have, and their conversions.
//!
//! The rest of the software uses the present types. Only this module recognises anything by a text.
//! [`crate::frame`] converts frames, and the client library converts the errors that it returns.

mod assignments;
mod calls;
mod conversions;
mod errors;
mod former;
// The tests of the golden files decode frames into the types of these two modules.
#[doc(hidden)]
pub mod v1;
#[doc(hidden)]
pub mod v3;

pub use self::calls::malformed_call;
pub(crate) use self::conversions::{
    AWAITS_APPROVAL, DENIED, NOT_CAUGHT_UP, OTHER_CLUSTER, split_rejection,
};
pub use self::conversions::{
    denial_in, expiry_in, expiry_subject, is_denial_of_access_document, is_kernel_mark,
    is_long_path, rejection_kind, without_advice,
};
pub use self::errors::{ReadRefusal, Refusal, Reply, WatchEnd};

/// Returns whether a problem shows that its server could not start again, although that server does not
/// report [`can_restart`](crate::health::ServerHealth::can_restart).
#[must_use]
pub fn prevents_restart(problem: &crate::health::Problem) -> bool {
    let is_unusable = problem
        .message
        .contains("the former certificates remain in use");
    problem.is_present && problem.code == "certificate" && is_unusable
}
