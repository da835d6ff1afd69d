//! The additions to the counter, as a history for the linearizability checker.

use folkmoot_sim::{Act, History, Moment, Operation};

/// The number of additions that the checker gets at a time. Its cost grows with the square.
const PART: usize = 100;

/// An addition of 1 to the counter.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Addition {
    pub(crate) sent: Moment,
    /// The time of the reply, and the sum in it. None if the outcome is unknown.
    pub(crate) added: Option<(Moment, i64)>,
}

/// Returns the additions in parts, each of which must be linearizable. `last` is the final value.
pub(crate) fn history(additions: &[Addition], last: i64) -> History {
    let mut registers = Vec::new();
    let (mut before, mut latest) = (0, Moment::START);
    for part in with_sums(additions, last).chunks(PART) {
        // One operation stands for all earlier parts. It cannot precede any of their requests.
        let mut operations = vec![swap(0, before, latest, latest)];
        for &(sum, sent, received) in part {
            operations.push(swap(sum - 1, sum, sent, received));
            (before, latest) = (sum, latest.max(sent));
        }
        registers.push(operations);
    }
    History { registers }
}

/// Returns the sum, the time of the request and that of the reply for each addition, by sum.
///
/// Sums that no client has received go to the earliest additions with an unknown outcome. The checker
/// would otherwise try each subset of these.
fn with_sums(additions: &[Addition], last: i64) -> Vec<(i64, Moment, Moment)> {
    // The final read counts as an addition after all others.
    let end = Moment(u64::MAX);
    let (mut known, mut unknown) = (vec![(last + 1, end, end)], Vec::new());
    for addition in additions {
        match addition.added {
            Some((received, sum)) => known.push((sum, addition.sent, received)),
            None => unknown.push(addition.sent),
        }
    }
    known.sort_unstable();
    unknown.sort_unstable();
    let (mut all, mut unknown, mut before) = (Vec::new(), unknown.into_iter(), 0);
    for (sum, sent, received) in known {
        let missing = (before + 1..sum).zip(&mut unknown);
        all.extend(missing.map(|(sum, sent)| (sum, sent, received)));
        all.push((sum, sent, received));
        before = sum;
    }
    all
}

fn swap(from: i64, to: i64, asked: Moment, answered: Moment) -> Operation {
    let [from, to] = [from, to].map(i64::cast_unsigned);
    Operation {
        act: Act::Swap { from, to },
        asked,
        answered: Some(answered),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addition(sent: u64, received: u64, sum: i64) -> Addition {
        Addition {
            sent: Moment(sent),
            added: Some((Moment(received), sum)),
        }
    }

    fn holds(additions: &[Addition], last: i64) -> bool {
        history(additions, last).check().is_ok()
    }

    #[test]
    fn an_addition_counts_once() {
        let unknown = Addition {
            sent: Moment(6),
            added: None,
        };
        let additions = [addition(1, 5, 1), addition(2, 4, 2), unknown];
        let verdicts = [1, 2, 3, 4].map(|last| holds(&additions, last));
        assert_eq!(verdicts, [false, true, true, false]);
        assert!(!holds(&[addition(1, 2, 1), addition(3, 4, 1)], 1));
        assert!(holds(&[addition(1, 7, 2), unknown], 2));
        assert!(!holds(&[addition(1, 5, 2), unknown], 2));
    }

    #[test]
    fn sums_follow_real_time_within_parts_and_between_them() {
        let one = |at: u64| addition(2 * at, 2 * at + 1, at.cast_signed());
        let sound: Vec<_> = (1..=300).map(one).collect();
        assert!(holds(&sound, 300));
        for late in [1, PART - 1, PART] {
            let mut additions = sound.clone();
            additions[late] = addition(1000, 1001, i64::try_from(late).unwrap() + 1);
            assert!(!holds(&additions, 300), "{late}");
        }
    }
}
