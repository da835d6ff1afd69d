//! The failures of a member in its group's map, and the time for which it gets no partitions (rule R41).

use folkmoot_proto::LogTime;
use folkmoot_proto::partition::{MapConfig, MemberIndex};
use serde::{Deserialize, Serialize};

use crate::mutation::{self, Mutation};

/// The first pause lasts this many prepare timeouts, in which a partition can try other members.
const PAUSE_TIMEOUTS: u64 = 4;
const PAUSE_MS_MIN: u64 = 10_000;
const PAUSE_MS_MAX: u64 = 3_600_000;
/// The time without a failure after which the pauses begin short again.
const FORGOTTEN_MS: u64 = 2 * PAUSE_MS_MAX;
/// An incarnation is short if it ends within this time.
const SHORT_LIFE_MS: u64 = 60_000;
/// The number of failed incarnations in a row that make a member flap.
const SHORT_LIVES_MAX: u8 = 3;
/// Copies share a member's bandwidth, so their number is divided by this after a timeout.
const FEWER_MOVES: usize = 4;
/// The bounds of the time for which a member gets no copies after an owner has withdrawn it.
const REST_MS_MIN: u64 = 1_000;
const REST_MS_MAX: u64 = 15_000;
/// A withdrawal within this time after a rest continues the same silence.
const SILENCE_GAP_MS: u64 = 60_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Failure {
    NotReady,
    NoRelease,
    Flapping,
    /// The member has reported it.
    Failed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Failed {
    pub(crate) kind: Failure,
    pub(crate) count: u32,
    pub(crate) at: LogTime,
    /// The end of its pause. A transaction removes this, so that all who read the record agree.
    pub(crate) until: Option<LogTime>,
}

/// A lower limit for a member's moves, because its copies have timed out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Slowed {
    pub(crate) moves_max: usize,
    /// Whether the copies came from this member. Otherwise, they went to it.
    pub(crate) is_source: bool,
    at: LogTime,
}

/// A copy from a member that has timed out beside others, the first one within a prepare timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct LateCopy {
    receiver: MemberIndex,
    moves: usize,
    at: LogTime,
}

/// A series of withdrawals, each of which came soon after the rest that followed the last one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Silence {
    since: LogTime,
    rests_until: LogTime,
}

/// A reason to change the limit of a member's moves.
#[derive(Clone, Copy)]
pub(crate) enum Pace {
    /// Copies from it have timed out, with so many moves in progress. The receivers differ if there were several.
    Late {
        moves: usize,
        receivers: [MemberIndex; 2],
    },
    /// So many copies from it or to it have finished early.
    Quick { copies: usize },
    /// Its catch-ups have timed out beside each other.
    Crowded,
    /// An owner has withdrawn it as a follower.
    Withdrawn,
}

/// How far an incarnation has got with its replicas. Of those of several replicas, the greatest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Achievement {
    /// No partition has depended on it.
    NothingToDo,
    /// It has copies from an earlier incarnation, or was to become an owner, and has got nothing ready.
    NoneReady,
    SomeReady,
    /// A partition of which it has the newest data still waits for it.
    LeftUnowned,
}

/// The end of an incarnation that has neither left its group nor announced a restart.
#[derive(Clone, Copy, Debug)]
pub(super) struct End {
    /// Whether it has closed its own session. Otherwise, that has expired, or its id was taken over.
    pub(super) is_own_close: bool,
    /// The time by which the cluster can have noticed the end late, in milliseconds.
    pub(super) delay_ms: u32,
    pub(super) achievement: Achievement,
}

/// What a map remembers of a member, across its incarnations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FailureHistory {
    /// When it last joined or went.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) changed: Option<LogTime>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    short_lives: Option<u8>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) failed: Option<Failed>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    slowed: Option<Slowed>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    late_copy: Option<LateCopy>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    silence: Option<Silence>,
}

impl FailureHistory {
    pub(crate) fn avoided_until(&self) -> Option<LogTime> {
        self.failed?.until
    }

    /// Returns whether it is avoided, because it keeps restarting.
    pub(crate) fn flaps(&self) -> bool {
        self.avoided_until().is_some() && self.short_lives >= Some(SHORT_LIVES_MAX)
    }

    /// Returns whether it is not avoided, and has not just restarted for the second time in a row.
    pub(crate) fn is_sound(&self, now: LogTime) -> bool {
        let is_young = self
            .changed
            .is_some_and(|at| now < at.plus_millis(SHORT_LIFE_MS));
        self.avoided_until().is_none()
            && !(is_young && self.short_lives >= Some(SHORT_LIVES_MAX - 1))
    }

    /// Returns the `why` of its record, while it is avoided.
    pub(crate) fn why(&self) -> Option<&'static str> {
        Some(match self.failed.filter(|it| it.until.is_some())?.kind {
            Failure::NotReady => "avoided-not-ready",
            Failure::NoRelease => "avoided-no-release",
            Failure::Flapping => "avoided-flapping",
            Failure::Failed => "avoided-failed",
        })
    }

    /// Begins a pause of twice the former length. Moves that fail during a pause began before it, or
    /// had no other member to go to, so they do not count.
    pub(crate) fn fail(&mut self, kind: Failure, config: &MapConfig, now: LogTime) {
        let is_known = self.avoided_until().is_some() && kind != Failure::Flapping;
        if is_known || mutation::is_on(Mutation::ForgetFailures) {
            return;
        }
        let before = self.recent_failures(now);
        let first = (PAUSE_TIMEOUTS * config.prepare_timeout_ms).max(PAUSE_MS_MIN);
        let pause = first.saturating_mul(2_u64.saturating_pow(before));
        self.failed = Some(Failed {
            kind,
            count: before.saturating_add(1),
            at: now,
            until: Some(now.plus_millis(pause.min(PAUSE_MS_MAX))),
        });
    }

    /// Records a timeout with so many moves in progress. Later timeouts of the same moves do not count.
    pub(crate) fn slow_down(
        &mut self,
        (moves, is_source): (usize, bool),
        config: &MapConfig,
        now: LogTime,
    ) {
        if moves <= 1 || mutation::is_on(Mutation::RetryAllCopies) {
            return;
        }
        let before = self.slowed(now);
        let is_source = is_source || before.is_some_and(|it| it.is_source);
        let known = before.filter(|it| now < it.at.plus_millis(config.prepare_timeout_ms));
        let (moves_max, at) = known.map_or((moves.div_ceil(FEWER_MOVES), now), |it| {
            (it.moves_max, it.at)
        });
        self.slowed = Some(Slowed {
            moves_max,
            is_source,
            at,
        });
    }

    /// Records the timeout of a copy from this member. A single receiver can be sick, so it takes two.
    pub(crate) fn sent_late(
        &mut self,
        (moves, receiver): (usize, MemberIndex),
        config: &MapConfig,
        now: LogTime,
    ) {
        let overlaps = |it: &LateCopy| now < it.at.plus_millis(config.prepare_timeout_ms);
        match self.late_copy.filter(overlaps) {
            Some(first) if first.receiver != receiver => {
                self.slow_down((first.moves, true), config, now)
            }
            None if moves > 1 => {
                self.late_copy = Some(LateCopy {
                    receiver,
                    moves,
                    at: now,
                })
            }
            _ => {}
        }
    }

    /// Lets the member continue with one copy at a time. If that one is late too, the member is to blame.
    pub(crate) fn restart_slowly(&mut self, now: LogTime) {
        self.slowed = Some(Slowed {
            moves_max: 1,
            is_source: self.slowed(now).is_some_and(|it| it.is_source),
            at: now,
        });
    }

    /// Returns whether the copy with this deadline has begun before the member's limit was lowered.
    pub(crate) fn was_crowded(&self, config: &MapConfig, deadline: LogTime) -> bool {
        let slowed = self.slowed(deadline);
        slowed.is_some_and(|it| deadline < it.at.plus_millis(config.prepare_timeout_ms))
    }

    /// Records that an owner has withdrawn this member (rule R89).
    ///
    /// A copy makes it a follower again, and then delays the writes if it still hangs. So it rests for as
    /// long as it has been silent, and begins with one copy. Like an absent member, it keeps its replicas
    /// for the offline delay.
    pub(crate) fn withdrawn(&mut self, config: &MapConfig, now: LogTime) {
        if self.is_resting(now) || mutation::is_on(Mutation::WithdrawnReturnsAtOnce) {
            return;
        }
        let former = self.silence.filter(|_| self.is_silent(now));
        let since = former.map_or(now, |it| it.since);
        let silent_ms = now.millis_since(since);
        let rests_until = now.plus_millis(silent_ms.clamp(REST_MS_MIN, REST_MS_MAX));
        self.silence = Some(Silence { since, rests_until });
        self.restart_slowly(now);
        if former.is_some() && silent_ms >= config.offline_delay_ms {
            self.fail(Failure::NotReady, config, now);
        }
    }

    /// Returns whether a further withdrawal would continue the silence of the last one.
    pub(crate) fn is_silent(&self, now: LogTime) -> bool {
        self.silence
            .is_some_and(|it| now < it.rests_until.plus_millis(SILENCE_GAP_MS))
    }

    /// Returns whether the member gets no copies, because it was withdrawn recently.
    pub(crate) fn is_resting(&self, now: LogTime) -> bool {
        self.silence.is_some_and(|it| now < it.rests_until)
    }

    pub(crate) fn speed_up(&mut self, copies: usize, config: &MapConfig) {
        self.slowed.take_if(|it| {
            it.moves_max += copies;
            it.moves_max >= config.member_moves_in_flight_max as usize
        });
    }

    pub(crate) fn slowed(&self, now: LogTime) -> Option<Slowed> {
        self.slowed
            .filter(|it| now < it.at.plus_millis(FORGOTTEN_MS))
    }

    pub(crate) fn recent_failures(&self, now: LogTime) -> u32 {
        let recent = self
            .failed
            .filter(|it| now < it.at.plus_millis(FORGOTTEN_MS));
        recent.map_or(0, |it| it.count)
    }

    pub(crate) fn end_pause(&mut self) {
        if let Some(failed) = &mut self.failed {
            failed.until = None;
        }
    }

    /// A restart is the usual repair, so it ends the pause, unless restarts are the fault.
    pub(crate) fn joined(&mut self, now: LogTime) {
        (self.changed, self.slowed, self.silence) = (Some(now), None, None);
        if !self.flaps() {
            self.end_pause();
        }
    }

    /// Records an end that the member has announced, or by which it gives up its partitions.
    pub(crate) fn stopped(&mut self, now: LogTime) {
        (self.changed, self.short_lives) = (Some(now), None);
    }

    /// Records any other end. Each one renews the offline delay, so a crash loop would keep its places forever.
    pub(super) fn ended(&mut self, config: &MapConfig, end: End, now: LogTime) {
        let short_ms = SHORT_LIFE_MS + u64::from(end.delay_ms);
        let joined = self.changed.replace(now);
        let was_short = joined.is_some_and(|joined| now < joined.plus_millis(short_ms));
        let has_failed = match end.achievement {
            // Opening the data can take longer than a short life, and crash each time.
            Achievement::LeftUnowned => true,
            Achievement::SomeReady if end.is_own_close => false,
            // Such a run shows neither a fault nor a repair.
            Achievement::NothingToDo if end.is_own_close && was_short => return,
            _ => was_short,
        };
        self.short_lives = has_failed.then(|| self.short_lives.unwrap_or(0).saturating_add(1));
        if self.short_lives >= Some(SHORT_LIVES_MAX) {
            self.fail(Failure::Flapping, config, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn r41_timeouts_as_a_receiver_do_not_lift_the_limit_as_an_owner() {
        let config = MapConfig::default();
        for (later, moves_max) in [(LogTime(1), 8), (LogTime(config.prepare_timeout_ms), 2)] {
            for (first, second) in [(false, false), (false, true), (true, false), (true, true)] {
                let mut failure_history = FailureHistory::default();
                failure_history.slow_down((32, first), &config, LogTime(0));
                failure_history.slow_down((8, second), &config, later);
                let slowed = failure_history.slowed(later).unwrap();
                assert_eq!(
                    (slowed.moves_max, slowed.is_source),
                    (moves_max, first || second)
                );
            }
        }
    }
}
