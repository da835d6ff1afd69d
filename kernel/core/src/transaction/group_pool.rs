//! The creation and the removal of groups (rules R55, R60).
//!
//! A group of the same name can follow a removed one. Incarnations and tokens are zxids, so they keep
//! rising, and watches belong to paths, so they continue. Only the fence of a member that was taken
//! over would be lost, so it keeps its group (rule R34).

use folkmoot_proto::access::Target;
use folkmoot_proto::detector::detector_path;
use folkmoot_proto::group::{GROUPS, group_path, live_path, members_path};
use folkmoot_proto::limits::GROUPS_MAX;
use folkmoot_proto::reply::Refusal;

use super::groups::{StoredMember, check_unfenced, remove_record};
use super::shares::Demand;
use super::tree::{check_children, delete_unchecked, put};
use super::{TransactionBuilder, detectors};
use crate::state::{LEVEL_OF_REMOVALS, View};

/// The most members that go with a group which makes room. Those of two groups fit into the smallest
/// transaction.
const EARLY_MEMBERS_MAX: u64 = 256;
/// The number of records that one search for such a group reads (rule R69).
const EXAMINED_MAX: usize = 2048;
/// An upper bound of the bytes that the removal of a member adds to a transaction.
const REMOVAL_BYTES: usize = 400;

/// Creates a group's own nodes, unless they exist.
pub(crate) fn make_group(builder: &mut TransactionBuilder, group: &str) -> Result<(), Refusal> {
    let root = group_path(group);
    if builder.view().node(&root).is_some() {
        return Ok(());
    }
    make_room(builder, group)?;
    for path in [root, members_path(group), live_path(group)] {
        put(builder, &path, Vec::new(), None)?;
    }
    Ok(())
}

/// Removes idle groups if there is no room for a new one.
fn make_room(builder: &mut TransactionBuilder, group: &str) -> Result<(), Refusal> {
    // A team's share grows by at least one when two groups of others go.
    for _ in 0..2 {
        let Err(refusal) = check_room(builder, group) else {
            return Ok(());
        };
        let (idle, is_own) = find_idle(builder, group).ok_or(refusal)?;
        remove_nodes(builder, &idle)?;
        // An exchange is no growth, so it also serves a team that is above its share.
        if is_own {
            return Ok(());
        }
    }
    check_room(builder, group)
}

fn check_room(builder: &TransactionBuilder, group: &str) -> Result<(), Refusal> {
    check_children("groups of the cluster", builder, GROUPS, GROUPS_MAX)?;
    let view = builder.view();
    let demand = Demand::one("groups", count(view, GROUPS), GROUPS_MAX as u64);
    demand.check_target(view, Target::Group(group), |is_own| {
        let all = view.children(GROUPS, None, usize::MAX).into_iter();
        all.filter(|other| is_own(Target::Group(other))).count()
    })
}

/// Returns a group that only the default retention keeps, and whether it has the same team as `new`.
/// The groups of that team come first, and among them the one that was left first.
fn find_idle(builder: &TransactionBuilder, new: &str) -> Option<(String, bool)> {
    let view = builder.view();
    let team_on = |group: &str| view.access()?.target_team(Target::Group(group));
    let team = team_on(new);
    let all = view.children(GROUPS, None, usize::MAX).into_iter();
    let mut left = Vec::from_iter(all.filter_map(|group| {
        let live = view.node(&live_path(&group))?.stat;
        (live.num_children == 0).then(|| (team_on(&group) != team, live.pzxid, group))
    }));
    left.sort_unstable();
    let mut budget = 0..EXAMINED_MAX;
    left.into_iter().find_map(|(is_foreign, _, group)| {
        let members = members_path(&group);
        let is_idle = !budget.is_empty()
            && is_plain(view, &group)
            && count(view, &members) <= EARLY_MEMBERS_MAX
            && (view.children(&members, None, usize::MAX).iter())
                .all(|id| budget.next().is_some() && is_dispensable(builder, &group, id));
        is_idle.then_some((group, !is_foreign))
    })
}

/// Returns whether the record of a gone member has neither a fence nor an operator's decision. Its
/// offline delay does not matter, because the group has no partitions. A bad record can have either.
fn is_dispensable(builder: &TransactionBuilder, group: &str, id: &str) -> bool {
    StoredMember::read(builder.view(), group, id)
        .ok()
        .flatten()
        .is_some_and(|stored| {
            (stored.own_drain || !stored.record.draining)
                && !stored.cordoned
                && check_unfenced(builder, id, &stored.record).is_ok()
        })
}

/// Returns whether a group exists, and the kernel may remove it with its last member.
fn is_plain(view: &impl View, group: &str) -> bool {
    view.feature_level() >= LEVEL_OF_REMOVALS
        && view
            .node(&group_path(group))
            .is_some_and(|node| node.data.is_empty())
        && view.map_of(group).is_none()
        && view.node(&detector_path(group)).is_none()
}

/// Returns whether a group has no members, no map and no settings.
pub(crate) fn is_unused(view: &impl View, group: &str) -> bool {
    count(view, &members_path(group)) == 0 && is_plain(view, group)
}

/// Checks that a group exists, and that none of its members may rely on a lease.
pub(crate) fn check_removable(builder: &TransactionBuilder, group: &str) -> Result<(), Refusal> {
    let (view, path, members) = (builder.view(), group_path(group), members_path(group));
    if view.node(&path).is_none() {
        return Err(Refusal::NoNode { path });
    }
    if let Some(member) = view.children(&live_path(group), None, 1).pop() {
        let group = group.to_owned();
        return Err(Refusal::MemberInUse { group, member });
    }
    for id in view.children(&members, None, usize::MAX) {
        if let Some(stored) = StoredMember::read(view, group, &id)? {
            check_unfenced(builder, &id, &stored.record)?;
        }
    }
    Ok(())
}

/// Removes a group that has no map and no live member. Returns false if only some of its members fit
/// into the transaction, which needs a lowered `txn_bytes_max`.
pub(crate) fn remove_nodes(builder: &mut TransactionBuilder, group: &str) -> Result<bool, Refusal> {
    let (root, members) = (group_path(group), members_path(group));
    let most = builder
        .bounds
        .txn_bytes
        .saturating_sub(builder.written_bytes())
        / REMOVAL_BYTES;
    for id in builder.view().children(&members, None, most) {
        remove_record(builder, group, &id)?;
    }
    if count(builder.view(), &members) > 0 {
        return Ok(false);
    }
    for child in builder.view().children(&root, None, usize::MAX) {
        delete_unchecked(builder, &format!("{root}/{child}"))?;
    }
    delete_unchecked(builder, &root)?;
    detectors::choose(builder, group, None).map(|_| true)
}

/// Returns the number of a node's children.
pub(crate) fn count(view: &impl View, path: &str) -> u64 {
    view.node(path).map_or(0, |node| node.stat.num_children)
}
