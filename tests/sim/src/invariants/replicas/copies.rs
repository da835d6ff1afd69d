//! A move gives up no copy that nothing replaces, and the best copy takes over after a loss (rule R38).

use folkmoot_proto::partition::{Assignment, MoveReason, Replica, ReplicaState};

use super::{recorded_time, replica_on, valid_owner};
use crate::invariants::maps::{incarnation, is_awaited, ready};
use crate::oracle::Oracle;
use crate::seen::Event;

/// Checks a move that begins beside an owner. Its end removes the ready replicas outside its target.
pub(super) fn check_move(
    oracle: &Oracle,
    before: &Assignment,
    after: &Assignment,
) -> Result<(), String> {
    let (Some(movement), Some((_, map))) = (&after.movement, &oracle.maps.map) else {
        return Ok(());
    };
    let is_new = before.movement.as_ref().map(|it| it.id) != Some(movement.id)
        && before.owner == after.owner
        && valid_owner(oracle, after).is_some();
    if !is_new || movement.is_catch_up() || after.is_dropping() || oracle.maps.is_stateless() {
        return Ok(());
    }
    let outside = ready(oracle, after).filter(|it| !movement.target.contains(&it.member));
    let leaving = Vec::from_iter(outside.map(|it| it.member));
    let left = after.replicas.len() - leaving.len();
    // An owner that cannot serve hands over at once. That cancels a move, whose empty replicas are no copies yet.
    let is_handover = before.movement.is_some() && movement.reason == MoveReason::Rejoin;
    let is_cancelled = |it: &Replica| {
        is_handover && it.state == ReplicaState::Empty && replica_on(after, it.member).is_none()
    };
    let copies = before.replicas.iter().filter(|it| !is_cancelled(it));
    if left < copies.count().min(map.config.replicas as usize) {
        return Err(format!("nothing replaces the copies on {leaving:?}"));
    }
    Ok(())
}

/// Checks the promotion of a replica that was neither ready, nor had the newest data.
pub(super) fn check_successor(
    oracle: &Oracle,
    before: &Assignment,
    after: &Assignment,
) -> Result<Option<Event>, String> {
    // In a map without data, no replica is better than another.
    if oracle.maps.is_stateless() {
        return Ok(None);
    }
    // The replica of an absent member keeps the state that it had.
    let is_outdated =
        |it: &&Replica| it.state == ReplicaState::Behind || it.fell_behind().is_some();
    let owner = after.owner.filter(|_| before.owner != after.owner);
    let successor = owner.and_then(|it| replica_on(before, it.member));
    let Some(successor) = successor.filter(|it| it.state <= ReplicaState::Behind) else {
        return Ok(None);
    };
    let chosen = before.vacancy.as_ref().and_then(|it| it.chosen);
    let chosen = chosen.and_then(|it| replica_on(before, it));
    if let Some(chosen) = chosen.filter(is_outdated) {
        return match chosen.member == successor.member {
            true => Ok(Some(Event::ChosenReplicaPromoted)),
            false => Err(format!("an operator has chosen {chosen:?}")),
        };
    }
    let is_better = |it: &&Replica| {
        let is_avoided = recorded_time(oracle, it.member, "/failed/until").is_some();
        let can_open = incarnation(oracle, it.member).is_some() && !is_avoided;
        (can_open || is_awaited(oracle, it.member))
            && (it.state, it.behind_since) > (successor.state, successor.behind_since)
    };
    match before.replicas.iter().filter(is_outdated).find(is_better) {
        Some(better) => Err(format!("{better:?} has more of the data")),
        None => Ok(None),
    }
}
