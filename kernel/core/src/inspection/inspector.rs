//! The owner of a recording or a shadow. Each can have one at a time, so that no team has to wait
//! for another (rule R56).

use folkmoot_proto::SessionId;
use folkmoot_proto::access::{Right, Target};

use crate::access::rights_of;
use crate::state::View;

/// The role that lets a session manage the inspected plugin. An identity would not do, because a
/// team can have any number of them. `root`, and all clients without a document, have no role.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Inspector(Option<String>);

impl Inspector {
    /// Returns the team for which a session inspects a target.
    pub(super) fn new(view: &impl View, session: SessionId, target: Target<'_>) -> Self {
        let role = rights_of(view, session).granting_role(Right::Manage, target);
        Self(role.map(str::to_owned))
    }

    /// Returns its name in a refusal.
    pub(super) fn name(&self) -> String {
        let role = self.0.as_ref();
        role.map_or_else(
            || "the cluster".to_owned(),
            |role| format!("the role {role}"),
        )
    }
}
