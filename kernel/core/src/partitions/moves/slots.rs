//! The places for moves that all maps share (rules R37, R55).

use core::ops::ControlFlow;

use folkmoot_proto::MapId;
use folkmoot_proto::access::{Target, Team};
use folkmoot_proto::limits::MOVES_IN_FLIGHT_MAX;
use folkmoot_proto::partition::PartitionId;
use folkmoot_proto::reply::Refusal;

use super::urgency::{Class, InFlight};
use crate::fairness::share;
use crate::state::{Key, View};

const PLACES: u64 = MOVES_IN_FLIGHT_MAX as u64;
/// The most that the moves of other teams count. They can exceed the places, because drops and more
/// urgent moves begin regardless.
const FOREIGN_MAX: u64 = PLACES - PLACES / 16;

/// The moves in progress outside one map.
#[derive(Debug, Default)]
pub(in crate::partitions) struct MoveSlots {
    team: Option<Team>,
    /// The moves in the other maps of this team. Without an access document, these are all.
    own: InFlight,
    foreign: InFlight,
}

impl MoveSlots {
    pub(in crate::partitions) fn around(view: &impl View, map: MapId) -> Self {
        let mut places = Self {
            team: team_on(view, map),
            ..Self::default()
        };
        let mut moving = Vec::new();
        view.scan(
            &Key::Handover(MapId::ZERO, PartitionId(0)),
            &mut |key, _| {
                let &Key::Handover(other, partition) = key else {
                    return ControlFlow::Break(());
                };
                moving.extend((other != map).then_some((other, partition)));
                ControlFlow::Continue(())
            },
        );
        for within in moving.chunk_by(|one, next| one.0 == next.0) {
            let team = within.first().and_then(|(other, _)| team_on(view, *other));
            let moves = match team == places.team {
                true => &mut places.own,
                false => &mut places.foreign,
            };
            let records = within
                .iter()
                .filter_map(|&(other, id)| view.partition(other, id));
            let classes = records.filter_map(|record| Class::in_progress(&record.assignment));
            classes.for_each(|class| moves.add(class, 1));
        }
        places
    }

    /// Returns whether a move can begin in the map, where `in_map` take places of its class.
    pub(in crate::partitions) fn has_room(&self, class: Class, in_map: usize) -> bool {
        ((in_map + self.own.before(class)) as u64) < self.limit(class)
    }

    /// Checks that a map's team has a place for a move that a client requests.
    pub(in crate::partitions) fn check_request(
        view: &impl View,
        map: MapId,
    ) -> Result<(), Refusal> {
        let Some(team) = team_on(view, map) else {
            return Ok(());
        };
        let (places, class) = (Self::around(view, map), Class::Balance);
        let moving = view.handovers(map).into_iter();
        let in_map =
            moving.filter_map(|id| Class::in_progress(&view.partition(map, id)?.assignment));
        let actual = (in_map.count() + places.own.before(class) + 1) as u64;
        match places.limit(class) {
            limit if actual <= limit => Ok(()),
            limit => Err(Refusal::beyond_share(
                &team.to_string(),
                "moves",
                limit,
                actual,
            )),
        }
    }

    fn limit(&self, class: Class) -> u64 {
        let foreign = FOREIGN_MAX.min(self.foreign.before(class) as u64);
        match self.team {
            Some(_) => share(PLACES, foreign),
            None => PLACES - foreign,
        }
    }
}

fn team_on(view: &impl View, map: MapId) -> Option<Team> {
    view.access()?
        .target_team(Target::Group(&view.map(map)?.group))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn r55_no_number_of_foreign_moves_takes_all_places() {
        let mut places = MoveSlots {
            team: Some("pay".into()),
            ..MoveSlots::default()
        };
        places.foreign.add(Class::Recovery, 100_000);
        assert!(places.has_room(Class::Balance, 191));
        assert!(!places.has_room(Class::Balance, 192));
    }
}
