//! The limit on the moves in progress that all maps share (rules R37, R55).
//!
//! Each move in progress takes one *slot*. With an access document, a map belongs to a *team*, and a team
//! gets only a share of the slots that the others leave. So one team cannot stop the moves of all others.
//!
//! The *class* of a move is its urgency. A move competes only with those of its own and of more urgent
//! classes, so a partition without an owner never waits for moves for balance.

use core::ops::ControlFlow;

use folkmoot_proto::MapId;
use folkmoot_proto::access::{Target, Team};
use folkmoot_proto::limits::MOVES_IN_FLIGHT_MAX;
use folkmoot_proto::partition::PartitionId;
use folkmoot_proto::reply::Refusal;

use super::urgency::{Class, InFlight};
use crate::fairness::share;
use crate::state::{Key, View};

const SLOTS: u64 = MOVES_IN_FLIGHT_MAX as u64;
/// The most slots that count as taken by other teams. Their moves can exceed all slots, because more
/// urgent ones begin regardless. Without this bound, they would then leave this team none.
const FOREIGN_MAX: u64 = SLOTS - SLOTS / 16;

/// The moves in progress outside one map.
#[derive(Debug, Default)]
pub(in crate::partitions) struct MoveSlots {
    /// The team of that map.
    team: Option<Team>,
    /// The moves in the other maps of this team. Without an access document, these are all.
    own: InFlight,
    /// The moves of other teams.
    foreign: InFlight,
}

impl MoveSlots {
    /// Counts the moves of all maps but `map`. The caller counts those of `map` itself, because they
    /// change during its transaction.
    pub(in crate::partitions) fn around(view: &impl View, map: MapId) -> Self {
        let mut slots = Self {
            team: team_on(view, map),
            ..Self::default()
        };
        // The index of moves is ordered by map, so each map's team is looked up once.
        let moving = moving_outside(view, map);
        for in_one_map in moving.chunk_by(|(one, _), (next, _)| one == next) {
            let team = in_one_map
                .first()
                .and_then(|(other, _)| team_on(view, *other));
            let in_flight = if team == slots.team {
                &mut slots.own
            } else {
                &mut slots.foreign
            };
            let records = in_one_map
                .iter()
                .filter_map(|&(other, id)| view.partition(other, id));
            let classes = records.filter_map(|record| Class::in_progress(&record.assignment));
            classes.for_each(|class| in_flight.add(class, 1));
        }
        slots
    }

    /// Returns whether a planned move can begin in the map, in which it competes with `in_map` others.
    pub(in crate::partitions) fn has_free_slot(&self, class: Class, in_map: usize) -> bool {
        let in_team = in_map + self.own.competing_with(class);
        (in_team as u64) < self.team_limit(class)
    }

    /// Checks that a map's team has a slot for a move that a client requests. Such a move obeys no
    /// limit of its map, so a team could otherwise take all slots by requests.
    pub(in crate::partitions) fn check_request(
        view: &impl View,
        map: MapId,
    ) -> Result<(), Refusal> {
        // A map without a team has no share to exceed.
        let Some(team) = team_on(view, map) else {
            return Ok(());
        };
        // A requested move has the least urgent class, so all moves in progress count.
        let class = Class::Balance;
        let slots = Self::around(view, map);
        let in_map = moves_in_progress(view, map);
        let with_request = (in_map + slots.own.competing_with(class) + 1) as u64;
        let limit = slots.team_limit(class);
        if with_request > limit {
            let team = team.to_string();
            return Err(Refusal::beyond_share(&team, "moves", limit, with_request));
        }
        Ok(())
    }

    /// Returns how many moves of this class and of more urgent ones the map's team can have in progress.
    fn team_limit(&self, class: Class) -> u64 {
        let foreign = self.foreign.competing_with(class) as u64;
        match self.team {
            Some(_) => share_of_moves(foreign),
            None => SLOTS - foreign.min(FOREIGN_MAX),
        }
    }
}

/// Returns how many moves a team can have in progress, beside those of other teams. It leaves some of the
/// free slots for a team that comes later.
pub(crate) fn share_of_moves(foreign: u64) -> u64 {
    share(SLOTS, foreign.min(FOREIGN_MAX))
}

/// Returns the number of slots that the moves of a map take.
pub(crate) fn moves_in_progress(view: &impl View, map: MapId) -> usize {
    let moving = view.handovers(map).into_iter();
    let classes = moving.filter_map(|id| Class::in_progress(&view.partition(map, id)?.assignment));
    classes.count()
}

/// Returns the moving partitions of all maps but `map`, ordered by map. The index also has the scheduled
/// catch-ups, which have no class.
fn moving_outside(view: &impl View, map: MapId) -> Vec<(MapId, PartitionId)> {
    let mut moving = Vec::new();
    let first = Key::Handover(MapId::ZERO, PartitionId(0));
    view.scan(&first, &mut |key, _| {
        // The scan continues into other kinds of keys after the end of the index.
        let &Key::Handover(other, partition) = key else {
            return ControlFlow::Break(());
        };
        if other != map {
            moving.push((other, partition));
        }
        ControlFlow::Continue(())
    });
    moving
}

/// Returns the team to which the access document assigns a map's group, if there is one.
fn team_on(view: &impl View, map: MapId) -> Option<Team> {
    view.access()?
        .target_team(Target::Group(&view.map(map)?.group))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn r55_no_number_of_foreign_moves_takes_all_places() {
        let mut slots = MoveSlots {
            team: Some("pay".into()),
            ..MoveSlots::default()
        };
        slots.foreign.add(Class::Recovery, 100_000);
        assert!(slots.has_free_slot(Class::Balance, 191));
        assert!(!slots.has_free_slot(Class::Balance, 192));
    }
}
