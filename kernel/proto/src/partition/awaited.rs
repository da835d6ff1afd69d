//! The wait for a partition's newest data (rule R38), in the same words for the status and the commands.

use serde::Serialize;

use super::{MapConfig, OnLoss, Vacancy};
use crate::calendar::time_text;
use crate::group::MemberRecord;
use crate::{LogTime, WallTime};

/// The member for which partitions wait, and the end of that wait.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Awaited {
    /// The member with the newest data. `None` if the last current replica has failed.
    pub member: Option<String>,
    /// Whether that member is alive again.
    pub has_returned: bool,
    pub ends: WaitEnd,
    /// The earliest end of an absent member's delay. It is an estimate, because the log clock decides.
    pub until: Option<WallTime>,
    /// The later end for a member that has gone again during the wait, unless it counts as flapping.
    pub until_unless_flapping: Option<WallTime>,
}

/// The event that ends a wait, unless the awaited member gets ready first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum WaitEnd {
    Timeout,
    /// An operator must accept the loss.
    Command,
    /// The loss is permitted, and happens when another replica gets ready.
    NextReplica,
}

impl Vacancy {
    /// Returns the end of the single delay that a flapping member has for all its restarts.
    #[must_use]
    pub fn delay_end(&self, config: &MapConfig) -> LogTime {
        self.since
            .plus_millis(self.restart_delay_ms.unwrap_or(config.offline_delay_ms))
    }
}

impl Awaited {
    /// Describes vacancies, given their recorded owner, its record, and their first [`Vacancy::delay_end`].
    #[must_use]
    pub fn new(
        (member, record): (Option<String>, Option<&MemberRecord>),
        (is_accepted, delay_end): (bool, LogTime),
        (config, on_loss): (&MapConfig, OnLoss),
        now: WallTime,
    ) -> Self {
        let has_returned = record.is_some_and(|it| it.incarnation.is_some());
        let absent = record.filter(|it| !has_returned && it.why != "left");
        let latest = absent.map(|it| {
            let delay_ms = it.restart_delay_ms.unwrap_or(config.offline_delay_ms);
            WallTime(it.since.0.saturating_add(delay_ms))
        });
        let ends = match on_loss {
            _ if is_accepted => WaitEnd::NextReplica,
            OnLoss::Wait => WaitEnd::Command,
            OnLoss::Continue if has_returned || latest.is_some_and(|it| it.0 > now.0) => {
                WaitEnd::Timeout
            }
            OnLoss::Continue => WaitEnd::NextReplica,
        };
        let latest = latest.filter(|_| ends == WaitEnd::Timeout);
        // A member that has announced its restart does not flap.
        let offline_until = absent
            .filter(|it| it.restart_delay_ms.is_none())
            .and_then(|it| it.offline_until);
        let earlier_ms = offline_until.map_or(0, |it| it.0.saturating_sub(delay_end.0));
        Self {
            member,
            has_returned,
            ends,
            until: latest.map(|it| WallTime(it.0.saturating_sub(earlier_ms))),
            until_unless_flapping: latest.filter(|_| earlier_ms > 0),
        }
    }

    /// Describes the wait, after the words "wait for".
    #[must_use]
    pub fn text(&self, group: &str) -> String {
        let command = format!("folkmoot partition accept-loss {group}");
        let Some(member) = &self.member else {
            let cause = "because the last current replica has failed";
            return match self.ends {
                WaitEnd::Command => format!("`{command}`, {cause}"),
                _ => format!("any replica to get ready, {cause}"),
            };
        };
        let event = match self.has_returned {
            true => format!("{member} to open the newest data"),
            false => format!("{member} to return with the newest data"),
        };
        let otherwise = self.until_unless_flapping.map_or(String::new(), |it| {
            format!(" if it is flapping, and otherwise until {}", time_text(it))
        });
        match (self.ends, self.until) {
            (WaitEnd::NextReplica, _) => format!(
                "any replica to get ready, even without the newest data, which {member} has: an \
                 absent member with an outdated copy is awaited first, during its delay"
            ),
            (WaitEnd::Command, _) => format!(
                "{event}, without a time limit: only `{command} --member {member}` gives that data up"
            ),
            (WaitEnd::Timeout, Some(until)) => format!(
                "{event}, at most until {}{otherwise} (--offline-delay, or its announced restart): \
                 then that data is given up",
                time_text(until)
            ),
            (WaitEnd::Timeout, None) => format!(
                "{event}, for the rest of its delay, and at least for --prepare-timeout unless it is \
                 flapping: then that data is given up"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::MemberSpec;
    use crate::{SessionId, Zxid};

    #[test]
    fn a_wait_names_its_member_and_its_end() {
        use OnLoss::{Continue, Wait};
        let live = MemberRecord::joined(
            None,
            &MemberSpec::at("a"),
            SessionId(1),
            Zxid(1),
            WallTime(0),
        );
        let ended = |why, restart_delay_ms| {
            let mut record = MemberRecord {
                restart_delay_ms,
                ..live.clone()
            };
            record.end(why, LogTime(0), WallTime(5));
            Some(record)
        };
        let gone = |delay| ended("session-closed", delay);
        // It has gone again, 20 s after the wait began.
        let again = |delay| {
            gone(delay).map(|it| MemberRecord {
                offline_until: Some(LogTime(20_000)),
                ..it
            })
        };
        let both = "10.005Z if it is flapping, and otherwise until 1970-01-01T00:00:30.005Z";
        for (record, is_accepted, on_loss, expected) in [
            (gone(None), false, Continue, "T00:00:30.005Z ("),
            (again(None), false, Continue, both),
            (
                again(Some(96)),
                false,
                Continue,
                "most until 1970-01-01T00:00:00.101Z (",
            ),
            (gone(Some(96)), false, Continue, "T00:00:00.101Z"),
            (gone(Some(95)), false, Continue, "any replica"),
            (ended("left", None), false, Continue, "any replica"),
            (gone(Some(95)), false, Wait, "accept-loss g --member a`"),
            (gone(None), true, Wait, "any replica"),
            (Some(live.clone()), false, Continue, "--prepare-timeout"),
            (Some(live.clone()), false, Wait, "a to open"),
            (None, false, Wait, "accept-loss g`, because"),
            (None, false, Continue, "ready, because"),
        ] {
            let holder = (record.as_ref().map(|_| "a".to_owned()), record.as_ref());
            let map = (&MapConfig::default(), on_loss);
            let awaited = Awaited::new(holder, (is_accepted, LogTime(0)), map, WallTime(100));
            let text = awaited.text("g");
            assert!(text.contains(expected), "{expected}: {text}");
        }
    }
}
