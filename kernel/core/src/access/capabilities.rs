//! The capabilities of a mount under the present access document (rule R84).

use folkmoot_proto::MountId;
use folkmoot_proto::access::{Denial, Target};
use folkmoot_proto::capability::Capability;
use folkmoot_proto::group::{live_path, members_path};

use crate::mutation::{self, Mutation};
use crate::state::kernel_nodes::{self, BadNode};
use crate::state::{PathKey, View};

/// A capability that an operator has allowed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Allowed {
    pub(crate) capability: Capability,
    /// The reason why the mount's team may not use it now.
    pub(crate) denial: Option<String>,
}

/// Returns the capabilities of the mount with this id and path.
pub(crate) fn allowed(
    view: &impl View,
    mount: MountId,
    path: &str,
) -> Result<Vec<Allowed>, BadNode> {
    let stored = kernel_nodes::capabilities(mount).read(view)?;
    let stored = stored.unwrap_or_default();
    let judge = |capability: Capability| {
        let check = |target| check_read(view, path, target, stored.for_team).err();
        let denial = capability.target().and_then(check).map(String::from);
        Allowed { capability, denial }
    };
    Ok(stored.allowed.into_iter().map(judge).collect())
}

/// Checks that the team of a mount may read a target. A mount without a team belongs to the
/// administrators, who can give themselves any permission. `for_team` says whether the mount had a team
/// when the target was allowed, or when its plugin changed.
pub(crate) fn check_read(
    view: &impl View,
    mount: &str,
    target: Target<'_>,
    for_team: bool,
) -> Result<(), Denial> {
    let Some(access) = view.access() else {
        return Ok(());
    };
    match access.mount_team(mount) {
        Some(team) => access.check_team_reads(&team, target),
        // The removal of a role must not give its recipes more than the role had.
        None if for_team && !mutation::is_on(Mutation::NoTeamReadsAll) => {
            Err(Denial::new(format!(
                "the mount has lost its team: an administrator must allow it to read {target} again"
            )))
        }
        None => Ok(()),
    }
}

/// Returns the tops of the subtrees that a recipe can read now, in order. None is below another.
pub(crate) fn readable_subtrees(allowed: &[Allowed]) -> Vec<PathKey> {
    let is_usable =
        |it: &&Allowed| it.denial.is_none() || mutation::is_on(Mutation::EventsBeyondTeam);
    let mut tops = Vec::new();
    for Allowed { capability, .. } in allowed.iter().filter(is_usable) {
        if let Capability::Read(path) = capability {
            tops.push(PathKey::new(path));
        } else if let Capability::Group(name) = capability {
            tops.extend([live_path(name), members_path(name)].map(|path| PathKey::new(&path)));
        }
    }
    tops.sort();
    tops.dedup_by(|inner, outer| inner.is_within(outer.as_str()));
    tops
}
