//! Questions about the assignment of a partition, which transitions and plans share.
//!
//! An *assignment* records the owner, the replicas, and the move in progress. These functions read only
//! that record. They do not check whether a member is alive, so the owner can be one that has failed.

use folkmoot_proto::partition::{
    Assignment, MapConfig, MapData, MemberIndex, Move, MovePhase, Replica, ReplicaState,
};

/// Returns the replica on a member, in any state. A member has at most one.
pub(super) fn replica_on(assignment: &Assignment, member: MemberIndex) -> Option<&Replica> {
    assignment.replicas.iter().find(|it| it.member == member)
}

/// Returns the move, if it has asked the owner to release the partition. Such a move can no longer be
/// cancelled (rule R36). A drop is one too.
pub(super) fn revoking(assignment: &Assignment) -> Option<&Move> {
    let movement = assignment.movement.as_ref();
    movement.filter(|movement| movement.phase == MovePhase::Revoking)
}

/// Returns the owner, and then the other members with a replica. The first member of a move's target
/// becomes the owner, so this is the target that changes nothing.
pub(super) fn owner_first(assignment: &Assignment) -> Vec<MemberIndex> {
    let owner = assignment.owner.map(|owner| owner.member);
    let replicas = assignment.replicas.iter().map(|replica| replica.member);
    let others = replicas.filter(|member| Some(*member) != owner);
    owner.into_iter().chain(others).collect()
}

/// Returns the time that a phase of a move can take: for new replicas to get ready, or for the owner
/// to release the partition.
pub(super) fn timeout_ms(config: &MapConfig, phase: MovePhase) -> u64 {
    match phase {
        MovePhase::Preparing => config.prepare_timeout_ms,
        MovePhase::Revoking => config.revoke_timeout_ms,
    }
}

/// Returns all members that the assignment names, each once: the replicas, the owner, and the target
/// of the move. A member whose replica has failed can still be in the target.
pub(super) fn holders(assignment: &Assignment) -> Vec<MemberIndex> {
    let replicas = assignment.replicas.iter().map(|it| it.member);
    let mut members = Vec::from_iter(replicas.chain(assignment.owner.map(|it| it.member)));
    members.extend(assignment.movement.iter().flat_map(|it| &it.target));
    members.sort_unstable();
    members.dedup();
    members
}

/// Returns whether a move to `target` needs no copy, although some of its members are outdated: the next
/// owner is ready, each other member has data, and no ready replica goes. Such a *handover* does not wait
/// for the outdated replicas, which catch up after it (rule R88).
pub(super) fn is_handover(
    assignment: &Assignment,
    target: &[MemberIndex],
    is_ready: impl Fn(&Replica) -> bool,
) -> bool {
    let next_owner = target.first().and_then(|it| replica_on(assignment, *it));
    let has_data = |member: &MemberIndex| {
        replica_on(assignment, *member).is_some_and(|it| it.state != ReplicaState::Empty)
    };
    let mut ready = assignment.replicas.iter().filter(|it| is_ready(it));
    next_owner.is_some_and(&is_ready)
        && target.iter().all(has_data)
        && ready.all(|it| target.contains(&it.member))
}

/// Returns whether a replica is ready, and no examination has found that its member has stopped since.
pub(super) fn is_current(replica: &Replica) -> bool {
    replica.is_ready() && replica.fell_behind().is_none()
}

/// Returns the number of ready replicas that a partition must keep on members without a permit (rule R42).
pub(super) fn replicas_outside_permits(data: MapData, config: &MapConfig) -> usize {
    // Released maps say nothing of their data, and need one replica.
    let is_store = data.holds_data == Some(true) || data.min_replicas.is_some();
    // A store takes no writes below its minimum. But if that is all its replicas, no member could ever stop.
    let minimum = data
        .min_replicas(config)
        .min(config.replicas.saturating_sub(1));
    match is_store {
        true => minimum.max(1) as usize,
        false => 1,
    }
}
