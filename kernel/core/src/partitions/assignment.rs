//! Questions about the assignment of a partition, which steps and plans share.

use folkmoot_proto::partition::{Assignment, MapConfig, MemberIndex, Move, MovePhase, Replica};

/// Returns the replica on a member.
pub(super) fn replica_on(assignment: &Assignment, member: MemberIndex) -> Option<&Replica> {
    assignment.replicas.iter().find(|it| it.member == member)
}

/// Returns the move that is revoking the partition from its owner.
pub(super) fn revoking(assignment: &Assignment) -> Option<&Move> {
    let movement = assignment.movement.as_ref();
    movement.filter(|movement| movement.phase == MovePhase::Revoking)
}

/// Returns the owner, and then the other members with a replica.
pub(super) fn owner_first(assignment: &Assignment) -> Vec<MemberIndex> {
    let owner = assignment.owner.map(|owner| owner.member);
    let replicas = assignment.replicas.iter().map(|replica| replica.member);
    let others = replicas.filter(|member| Some(*member) != owner);
    owner.into_iter().chain(others).collect()
}

/// Returns the time that a phase of a move can take.
pub(super) fn timeout_ms(config: &MapConfig, phase: MovePhase) -> u64 {
    match phase {
        MovePhase::Preparing => config.prepare_timeout_ms,
        MovePhase::Revoking => config.revoke_timeout_ms,
    }
}

/// Returns the members that have a partition, or are a move's target for it, each once.
pub(super) fn holders(assignment: &Assignment) -> Vec<MemberIndex> {
    let replicas = assignment.replicas.iter().map(|it| it.member);
    let mut members = Vec::from_iter(replicas.chain(assignment.owner.map(|it| it.member)));
    members.extend(assignment.movement.iter().flat_map(|it| &it.target));
    members.sort_unstable();
    members.dedup();
    members
}
