//! The operations on a register are linearizable: there is an order that respects real time, in which
//! each read returns the value of the last write. This check does not rely on zxids.
//!
//! The published checker `todc-utils` searches for that order (Wing and Gong 1993, with Lowe's
//! memoisation, 2017). This module only specifies a register, and prepares the history.
//!
//! An operation with an unknown outcome may take effect at any time after it was sent, or never.
//! Every value is written only once. A write whose value was never read can therefore be left out,
//! and one whose value was read took effect before that read was answered.

use std::collections::BTreeMap;

use todc_utils::{Action, History, Specification, WGLChecker};

use crate::history::{Act, Operation};
use crate::time::Moment;
use crate::violation::{Checked, violation};

/// Checks the history of one register. The value before the first write is 0.
///
/// The checker's cost grows with the square of the length, so it gets the history in parts. A part ends
/// with an operation that overlaps no other, because all orders have the same state there.
pub(crate) fn check(register: usize, history: &[Operation]) -> Checked {
    let mut operations = prepared(history).into_iter().peekable();
    let (mut part, mut last_answer) = (Vec::new(), None);
    while let Some(operation) = operations.next() {
        part.push(operation);
        let next = operations.peek();
        let is_alone = last_answer < Some(operation.asked)
            && next.is_some_and(|next| operation.answered < next.asked);
        last_answer = last_answer.max(Some(operation.answered));
        let state = Register::after(operation.act);
        if next.is_none() || (is_alone && !state.is_held) {
            if !is_linearizable(&part) {
                return Err(violation!(
                    "linearizable",
                    "register {register}: its {} operations from {} to {} have no linearizable order\n{part:?}",
                    part.len(),
                    part[0].asked,
                    operation.asked
                ));
            }
            let act = Act::Write(state.value);
            part = vec![Timed { act, ..operation }];
        }
    }
    Ok(())
}

/// The state of a register. The value of a lock is its last token.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Register {
    value: u64,
    is_held: bool,
}

impl Register {
    fn after(act: Act) -> Self {
        let (Act::Write(value)
        | Act::Read(value)
        | Act::Swap { to: value, .. }
        | Act::Acquire(value)
        | Act::Release(value)) = act;
        let is_held = matches!(act, Act::Acquire(_));
        Self { value, is_held }
    }
}

impl Specification for Register {
    type State = Self;
    type Operation = Act;

    fn init() -> Self {
        Self::default()
    }

    fn apply(act: &Act, state: &Self) -> (bool, Self) {
        let is_possible = match *act {
            Act::Write(_) => true,
            Act::Read(value) | Act::Swap { from: value, .. } => state.value == value,
            Act::Acquire(token) => !state.is_held && state.value < token,
            Act::Release(token) => state.is_held && state.value == token,
        };
        (is_possible, Self::after(*act))
    }
}

fn is_linearizable(operations: &[Timed]) -> bool {
    let mut events = Vec::new();
    for (place, operation) in operations.iter().enumerate() {
        events.push((operation.asked, place, Action::Call(operation.act)));
        events.push((operation.answered, place, Action::Response(operation.act)));
    }
    // Operations overlap if one begins at the moment at which the other ends.
    events.sort_by_key(|(at, _, action)| (*at, matches!(action, Action::Response(_))));
    let actions = events.into_iter().map(|(_, place, action)| (place, action));
    WGLChecker::<Register>::is_linearizable(History::from_actions(actions.collect()))
}

/// An operation with an end, which may be inferred.
#[derive(Clone, Copy, Debug)]
struct Timed {
    act: Act,
    asked: Moment,
    answered: Moment,
}

/// Leaves out operations that cannot matter, and gives the others an end. Sorts them by the time of
/// the request.
fn prepared(history: &[Operation]) -> Vec<Timed> {
    let mut first_read: BTreeMap<u64, Moment> = BTreeMap::new();
    for operation in history {
        if let (Act::Read(value), Some(answered)) = (operation.act, operation.answered) {
            let first = first_read.entry(value).or_insert(answered);
            *first = answered.min(*first);
        }
    }
    let timed = history.iter().filter_map(|operation| {
        let answered = match (operation.act, operation.answered) {
            (_, Some(answered)) => answered,
            (Act::Write(value) | Act::Swap { to: value, .. }, None) => *first_read.get(&value)?,
            (Act::Read(_) | Act::Acquire(_) | Act::Release(_), None) => return None,
        };
        Some(Timed {
            act: operation.act,
            asked: operation.asked,
            answered,
        })
    });
    let mut timed: Vec<_> = timed.collect();
    timed.sort_by_key(|operation| operation.asked);
    timed
}

#[cfg(test)]
mod tests {
    use super::*;

    fn operation(act: Act, asked: u64, answered: u64) -> Operation {
        Operation {
            act,
            asked: Moment(asked),
            answered: Some(Moment(answered)),
        }
    }

    #[test]
    fn overlapping_operations_may_take_effect_in_either_order() {
        let history = [
            operation(Act::Write(1), 0, 10),
            operation(Act::Write(2), 5, 15),
            operation(Act::Read(1), 16, 20),
        ];
        assert!(check(0, &history).is_ok());
    }

    #[test]
    fn finds_a_stale_read() {
        let history = [
            operation(Act::Write(1), 0, 10),
            operation(Act::Write(2), 11, 15),
            operation(Act::Read(1), 16, 20),
        ];
        assert!(check(0, &history).is_err());
    }

    #[test]
    fn finds_two_reads_that_disagree_on_the_order() {
        let history = [
            operation(Act::Write(1), 0, 100),
            operation(Act::Write(2), 0, 100),
            operation(Act::Read(2), 10, 20),
            operation(Act::Read(1), 30, 40),
            operation(Act::Read(2), 50, 60),
        ];
        assert!(check(0, &history).is_err());
    }

    #[test]
    fn a_write_of_unknown_outcome_may_have_happened_or_not() {
        let mut lost = operation(Act::Write(1), 0, 0);
        lost.answered = None;
        assert!(check(0, &[lost, operation(Act::Read(0), 50, 60)]).is_ok());
        assert!(check(0, &[lost, operation(Act::Read(1), 50, 60)]).is_ok());
        let flicker = [
            lost,
            operation(Act::Read(1), 50, 60),
            operation(Act::Read(0), 70, 80),
        ];
        assert!(check(0, &flicker).is_err());
    }
}
