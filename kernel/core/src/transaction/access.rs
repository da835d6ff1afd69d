//! The replacement of the access document (rule R54).

use std::sync::Arc;

use folkmoot_proto::SessionId;
use folkmoot_proto::access::{
    Access, Applied, CONFLICT, ClusterPart, Credential, INVALID, LOCK_OUT, Right, Rights,
    SetAccess, Target,
};
use folkmoot_proto::effect::Effect;
use folkmoot_proto::reply::{Outcome, Refusal};

use super::TransactionBuilder;
use super::bounds::Bounds;
use super::groups::json;
use super::revocations::{check_level, rejected};
use crate::access::identity_of;
use crate::state::{LEVEL_OF_ACCESS, View};

/// Executes the kernel's operation `set-access`.
pub(crate) fn set(
    draft: &mut TransactionBuilder,
    caller: SessionId,
    payload: &[u8],
) -> Result<Outcome, Refusal> {
    let access = next(draft.view(), payload)?;
    check_keeps_control(draft.view(), caller, &access)?;
    let version = access.version();
    // An operator's low limit for transactions must not stand in the way of a revocation.
    draft.bounds = Bounds::WIDEST;
    let access = Arc::new(access);
    draft.effect(Effect::SetAccess { access })?;
    Ok(Outcome::Invoked(json(&Applied { version })))
}

/// Returns the document that a [`SetAccess`] would install.
pub(crate) fn next(view: &impl View, payload: &[u8]) -> Result<Access, Refusal> {
    check_level(view, LEVEL_OF_ACCESS)?;
    let invalid = |error: &dyn ToString| rejected(INVALID, error.to_string());
    let SetAccess {
        expected,
        mut document,
    } = serde_json::from_slice(payload).map_err(|error| invalid(&error))?;
    let version = view.access().map_or(0, |access| access.version());
    if expected != version {
        let message = format!(
            "the access document has version {version}, not {expected}: somebody else has changed \
             it, so look at the difference again"
        );
        return Err(rejected(CONFLICT, message));
    }
    if let Some(former) = view.access() {
        document.revoked.extend(&former.document().revoked);
    }
    Access::new(version + 1, document).map_err(|error| invalid(&error))
}

/// Checks that the caller could replace the document again.
pub(crate) fn check_keeps_control(
    view: &impl View,
    caller: SessionId,
    access: &Access,
) -> Result<(), Refusal> {
    let unnamed = Credential::named(identity_of(view, caller));
    let credential = view.credential(caller).unwrap_or(&unnamed);
    let document = Target::Cluster(ClusterPart::Access);
    let kept = Rights::admit(Some(access), credential);
    let kept = kept.and_then(|rights| rights.check(Right::Manage, document));
    kept.map_err(|denial| {
        let message = format!(
            "this document would lock you out, because then {denial}. Apply it as an identity \
             that keeps manage on cluster:access, or with --authority"
        );
        rejected(LOCK_OUT, message)
    })
}
