//! Searches all states of one partition, with the kernel's own transition function (rules R34–R36, R38,
//! R40–R42, R59, R88, R89).
//!
//! Three members meet every event under fixed settings. Changes of the settings, and the rarer conditions,
//! have smaller searches of their own, because their states would multiply.

mod conditions;
mod list;
mod model;
mod progress;
mod rules;
mod settings;
mod state;
mod step;
mod times;

use folkmoot_core::partitions::transition::Event;
use folkmoot_proto::partition::MoveReason;

use self::conditions::Conditions;
use self::model::Partition;
use self::settings::Settings;
use self::state::{MEMBERS, MOVE, State};

pub(super) fn no_sequence_loses_the_only_replica() -> Result<(), String> {
    Partition::new(3, &[Settings::new(1)]).search()
}

pub(super) fn no_sequence_loses_data_of_two_replicas() -> Result<(), String> {
    Partition::new(3, &[Settings::new(2)]).search()
}

pub(super) fn no_sequence_loses_data_of_three_replicas() -> Result<(), String> {
    Partition::new(3, &[Settings::new(3)]).search()
}

pub(super) fn no_sequence_of_troubles_loses_data() -> Result<(), String> {
    Partition::new(2, &[1, 2].map(Settings::new))
        .with_rare_cases()
        .search()
}

pub(super) fn no_sequence_of_settings_loses_data() -> Result<(), String> {
    let stores = [1, 2].map(Settings::new);
    Partition::new(
        2,
        &[stores.map(Settings::without_readiness), stores].concat(),
    )
    .search()
}

pub(super) fn no_sequence_without_readiness_has_two_owners() -> Result<(), String> {
    Partition::new(3, &[Settings::new(2).without_readiness()]).search()
}

pub(super) fn no_sequence_loses_data_during_an_upgrade() -> Result<(), String> {
    let at_level = |level| [1, 2].map(|it| Settings::new(it).at_level(level));
    Partition::new(2, [3, 4, 5].map(at_level).as_flattened()).search()
}

pub(super) fn no_sequence_of_three_members_loses_data_during_an_upgrade() -> Result<(), String> {
    Partition::new(3, &[4, 5].map(|it| Settings::new(2).at_level(it))).search()
}

pub(super) fn no_sequence_of_wiped_disks_loses_more_than_it_must() -> Result<(), String> {
    Partition::new(3, &[Settings::new(3).with_minimum(2)])
        .with_wipes()
        .with_repairs_only()
        .search()
}

pub(super) fn no_sequence_of_withdrawals_goes_below_the_minimum() -> Result<(), String> {
    Partition::new(2, &[1, 2].map(|it| Settings::new(2).with_minimum(it)))
        .with_wipes()
        .search()
}

pub(super) fn no_sequence_of_stateless_members_waits_for_data() -> Result<(), String> {
    Partition::new(2, &[1, 2].map(|it| Settings::new(it).stateless()))
        .with_rare_cases()
        .search()
}

/// Below level 4, the record cannot tell a lagging member of a target from a new one. This takes three members.
pub(super) fn a_lagging_target_keeps_its_copy_during_an_upgrade() -> Result<(), String> {
    let mut state = State::new(Settings::new(3).at_level(3));
    state.members.iter_mut().for_each(|it| it.lives = true);
    let ([owner, follower, _], reason, movement) = (MEMBERS, MoveReason::Request, MOVE);
    for event in [
        Event::Begin {
            target: MEMBERS.into(),
            reason,
        },
        Event::Ready {
            member: owner,
            movement,
        },
        Event::Ready {
            member: follower,
            movement,
        },
        Event::Unready { member: follower },
        Event::Cancel,
    ] {
        step::take(&mut state, &event, Conditions::CALM);
    }
    (state::copies(&state.assignment).count() == 2)
        .then_some(())
        .ok_or_else(|| format!("a copy is dropped: {state:?}"))
}
