//! Records the detectors' suspicions in the records of group members. Each change is logged. To
//! keep the changes few, a suspicion is withdrawn only after a while, and many changes share a
//! transaction (rule R41).

use folkmoot_proto::{SessionId, Tick, Zxid};

use super::Detection;
use super::subjects::{Subject, SuspicionState};
use crate::transaction::groups;
use crate::turn::Turn;

/// Interval between two transactions that record suspicions, in milliseconds.
const UPDATE_INTERVAL_MS: u64 = 200;
/// Maximum number of changes that one transaction records; each takes some 400 bytes in the log.
const CHANGES_PER_TXN: usize = 128;
/// Time without suspicion after which a member is no longer marked as suspect, in milliseconds.
const CALM_MS_MIN: u64 = 2_000;
/// Maximum of this time, which doubles for a member that is suspected repeatedly.
const CALM_MS_MAX: u64 = 64_000;
/// The reason in the record of a member that is no longer suspected.
const RECOVERED: &str = "recovered";
/// Maximum size of a detector's reason in a record, in bytes.
const WHY_BYTES_MAX: usize = 96;

/// A change to a member's record.
#[derive(Debug)]
struct SuspicionChange {
    session: SessionId,
    group: String,
    member: String,
    /// The reason for the suspicion; none if it is withdrawn.
    why: Option<String>,
}

impl SuspicionState {
    /// Records a suspicion at `now`, after `touch`. `is_new` means that the member was not marked
    /// before.
    fn suspected(&mut self, now: Tick, touch: u64, is_new: bool) {
        self.last = Some((now, touch));
        if is_new {
            let since = self.cleared_at.map(|at| now.millis_since(at));
            let is_again = since.is_some_and(|since_ms| since_ms < CALM_MS_MAX);
            let doubled = if is_again { self.calm_ms * 2 } else { 0 };
            self.calm_ms = doubled.clamp(CALM_MS_MIN, CALM_MS_MAX);
        }
    }

    /// Returns whether the last suspicion is old enough.
    fn is_calm(&self, now: Tick) -> bool {
        let calm_ms = self.calm_ms.max(CALM_MS_MIN);
        self.last
            .is_none_or(|(at, _)| now.millis_since(at) >= calm_ms)
    }
}

impl Detection {
    /// Returns the changes to record, and whether any member is marked as suspect. Also records the
    /// time of suspicions that continue.
    fn suspicion_changes(&mut self, now: Tick) -> (Vec<SuspicionChange>, bool) {
        let (mut changes, mut any_marked) = (Vec::new(), false);
        let mut still_suspected = Vec::new();
        for (session, subject) in self.subjects.iter() {
            for membership in subject.memberships().iter().filter(|_| !subject.stale) {
                any_marked |= membership.suspect;
                let detector = self.serves(&membership.group);
                let verdict =
                    detector.and_then(|detector| self.current_verdict(subject, detector, now));
                let why = verdict
                    .filter(|verdict| verdict.suspect)
                    .map(|verdict| verdict.why.clone());
                if why.is_some() && membership.suspect {
                    still_suspected.push(session);
                }
                let is_over = || self.may_trust(subject, detector, now);
                let is_changed = match &why {
                    Some(_) => !membership.suspect,
                    None => membership.suspect && is_over(),
                };
                if is_changed && changes.len() < CHANGES_PER_TXN {
                    changes.push(SuspicionChange {
                        session,
                        group: membership.group.clone(),
                        member: membership.member.clone(),
                        why,
                    });
                }
            }
        }
        for session in still_suspected {
            if let Some(subject) = self.subjects.get_mut(session) {
                subject.suspicion.suspected(now, subject.touch, false);
            }
        }
        (changes, any_marked)
    }

    /// Returns whether the mark of a member that is no longer suspected can be removed. The last
    /// suspicion must be old enough, and either a later touch or a recent answer of the detector is
    /// required. Without a detector, the mark is always removed.
    fn may_trust(&self, subject: &Subject, detector: Option<Zxid>, now: Tick) -> bool {
        let Some(detector) = detector.and_then(|zxid| self.detectors.get(&zxid)) else {
            return true;
        };
        let last_touch = subject.suspicion.last.map(|(_, touch)| touch);
        let is_touched = last_touch.is_none_or(|touch| touch != subject.touch);
        let is_answered = detector.answered.is_some_and(|at| super::is_fresh(at, now));
        (is_touched || is_answered) && subject.suspicion.is_calm(now)
    }

    /// Updates the subject after a change was recorded.
    fn recorded(&mut self, change: &SuspicionChange, now: Tick) {
        let Some(subject) = self.subjects.get_mut(change.session) else {
            return;
        };
        match change.why {
            Some(_) => subject.suspicion.suspected(now, subject.touch, true),
            None => subject.suspicion.cleared_at = Some(now),
        }
        let placement = subject.placement.as_mut();
        let mut memberships = placement
            .into_iter()
            .flat_map(|placement| &mut placement.memberships);
        let membership =
            memberships.find(|other| other.group == change.group && other.member == change.member);
        if let Some(membership) = membership {
            membership.suspect = change.why.is_some();
        }
    }

    /// Records in one transaction which members are suspected, and which are no longer.
    pub(super) fn record_suspicions(&mut self, turn: &mut impl Turn, all_read: bool) {
        let now = turn.tick();
        if !turn.may_execute() || now < self.next_update {
            return;
        }
        let (changes, any_marked) = self.suspicion_changes(now);
        self.none_marked = all_read && !any_marked && changes.is_empty();
        if changes.is_empty() {
            return;
        }
        self.next_update = now.plus_millis(UPDATE_INTERVAL_MS);
        let mut recorded = 0;
        turn.transact(|builder| {
            builder.as_far_as_fits(&changes, |builder, change| {
                let suspect = change.why.is_some();
                let why = change.why.as_deref().map(plain);
                let why = why.as_deref().unwrap_or(RECOVERED);
                let (group, member) = (&change.group, &change.member);
                groups::set_suspect(builder, (group, member), change.session, suspect, why)?;
                recorded += 1;
                Ok(())
            })
        });
        for change in changes.iter().take(recorded) {
            self.recorded(change, now);
        }
    }
}

/// Shortens a detector's reason, and removes characters that JSON would escape.
fn plain(why: &str) -> String {
    let mut plain = String::from("suspected");
    let kept = why
        .chars()
        .filter(|char| !char.is_control() && !"\"\\".contains(*char));
    for (place, char) in kept.enumerate() {
        if place == 0 {
            plain.push_str(": ");
        }
        if plain.len() + char.len_utf8() > WHY_BYTES_MAX {
            break;
        }
        plain.push(char);
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_is_short_and_plain() {
        assert_eq!(plain(""), "suspected");
        assert_eq!(plain("φ 5.1\n\"\\"), "suspected: φ 5.1");
        let long = plain(&"φ".repeat(1000));
        assert!((WHY_BYTES_MAX - 1..=WHY_BYTES_MAX).contains(&long.len()));
    }

    #[test]
    fn repeated_suspicions_are_withdrawn_later() {
        let at = |millis: u64| Tick(millis * 1000);
        let mut suspicion = SuspicionState::default();
        suspicion.suspected(at(0), 1, true);
        assert!(!suspicion.is_calm(at(CALM_MS_MIN - 1)));
        assert!(suspicion.is_calm(at(CALM_MS_MIN)));
        suspicion.cleared_at = Some(at(2_000));
        suspicion.suspected(at(3_000), 2, true);
        assert!(!suspicion.is_calm(at(3_000 + 2 * CALM_MS_MIN - 1)));
        assert!(suspicion.is_calm(at(3_000 + 2 * CALM_MS_MIN)));
        suspicion.cleared_at = Some(at(7_000));
        suspicion.suspected(at(7_000 + CALM_MS_MAX), 3, true);
        assert!(suspicion.is_calm(at(7_000 + CALM_MS_MAX + CALM_MS_MIN)));
    }
}
