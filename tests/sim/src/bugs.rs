//! A planted bug, at which the leaders of a world panic now and then (rule R63). All invariants hold
//! as in other worlds, so nothing half done may survive.

use std::cell::Cell;
use std::rc::Rc;

use folkmoot_core::execution::{Bug, Work};
use folkmoot_core::mutation::planted::{self, Site};

use crate::dice::Dice;
use crate::seen::Event;

/// The beginnings of the effects at which a bug can strike. The empty one stands for all.
const EFFECTS: [&str; 8] = [
    "",
    "",
    "Delete",
    "Assign",
    "EndWait",
    "Dequeue",
    "CloseSession",
    "QueueEvent",
];

thread_local! {
    static IS_SPARED: Cell<bool> = const { Cell::new(false) };
}

/// Runs work that only some runs of a seed do. It draws nothing from the bug's dice, so that the
/// bug strikes at the same effects in all of them.
pub(crate) fn spare<R>(work: impl FnOnce() -> R) -> R {
    IS_SPARED.set(true);
    let result = work();
    IS_SPARED.set(false);
    result
}

#[derive(Debug)]
pub(crate) struct PlantedBug {
    /// Whether it can strike.
    is_armed: Rc<Cell<bool>>,
}

impl PlantedBug {
    /// Plants a bug in this thread for some seeds, until the result is dropped.
    pub(crate) fn of(seed: u64) -> Option<Self> {
        if seed % 7 != 5 {
            return None;
        }
        let mut dice = Dice::new(seed, "bug");
        let effect = dice.one_of(&EFFECTS);
        let per_mille = if effect.is_empty() { 5 } else { 100 };
        // Otherwise, it would mostly strike while the clients set the world up.
        let mut spared = dice.below(2_000);
        let is_armed = Rc::new(Cell::new(true));
        let trigger = is_armed.clone();
        planted::plant_with(move |site, subject| {
            if site != Site::Execute || IS_SPARED.get() {
                return false;
            }
            spared = spared.saturating_sub(1);
            spared == 0
                && dice.chance(per_mille)
                && format!("{subject:?}").starts_with(effect)
                && trigger.replace(false)
        });
        Some(Self { is_armed })
    }

    /// Handles a server's report. Returns none if this bug is not its cause.
    pub(crate) fn reported(&self, bug: &Bug) -> Option<Event> {
        let Bug::Panic { work, message } = bug else {
            return None;
        };
        // A second panic of other work would suspend it, and worlds have no operator for that.
        let is_request = matches!(work, Work::Request { .. } | Work::Connection);
        self.is_armed.set(is_request);
        let event = if is_request {
            Event::RequestPanicked
        } else {
            Event::OwnWorkPanicked
        };
        (message == planted::MESSAGE).then_some(event)
    }
}

impl Drop for PlantedBug {
    fn drop(&mut self) {
        planted::uproot();
    }
}
