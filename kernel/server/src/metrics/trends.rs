//! The problems that show only in the course of the metrics. The alerts follow these, so that none
//! fires beside a status that says "healthy".

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use folkmoot_proto::{ServerId, Tick};

use super::figures::{Histogram, between};
use super::sample::Sample;
use crate::problems::ProblemKind;

/// The time from which a commit is slow.
const SLOW: Duration = Duration::from_millis(100);
/// The least number of slow ones that counts. One in a hundred must be slow as well.
const SLOW_MIN: u64 = 10;
/// The least number of lost packets that counts. One in twenty must be lost as well.
const LOST_MIN: u64 = 10;
/// A rolling restart of five servers can change the leader five times.
const ELECTIONS_MAX: u64 = 6;
/// The least number of expiries that counts. They must exceed a tenth of the open sessions as well.
const EXPIRIES_MIN: u64 = 3;
/// The longest time that a condition looks back.
const KEPT: Duration = Duration::from_mins(10);

/// The counters at one time.
#[derive(Clone, Debug, Default)]
struct Counts {
    commits: Histogram,
    leader_changes: u64,
    expiries: u64,
    losses: BTreeMap<ServerId, (u64, u64)>,
}

#[derive(Debug, Default)]
pub(super) struct Trends {
    /// The oldest first.
    counts: VecDeque<(Tick, Counts)>,
    /// The number of different states, and when it has last risen.
    mismatches: Option<(u64, Tick)>,
    /// The beginning of each condition that holds.
    since: BTreeMap<ProblemKind, Tick>,
}

impl Trends {
    /// Returns each kind of problem, with its message if it is present.
    pub(super) fn review(&mut self, sample: &Sample) -> Vec<(ProblemKind, Option<String>)> {
        let (now, figures) = (sample.now, &sample.figures);
        let counts = Counts {
            commits: figures.commits,
            leader_changes: figures.leader_changes,
            expiries: figures.expiries,
            losses: figures.losses.clone(),
        };
        self.counts.push_back((now, counts.clone()));
        self.counts.retain(|(at, _)| between(*at, now) <= KEPT);
        if figures.mismatches > self.mismatches.map_or(0, |(count, _)| count) {
            self.mismatches = Some((figures.mismatches, now));
        }
        let conditions = self.conditions(sample, &counts);
        let lasting = |(kind, minutes, message): (ProblemKind, u64, Option<String>)| {
            if message.is_none() {
                self.since.remove(&kind);
                return (kind, None);
            }
            let lasted = between(*self.since.entry(kind).or_insert(now), now);
            (
                kind,
                message.filter(|_| lasted >= Duration::from_mins(minutes)),
            )
        };
        conditions.into_iter().map(lasting).collect()
    }

    /// Returns each kind, the minutes for which it must last, and its message if it holds now.
    fn conditions(&self, sample: &Sample, now: &Counts) -> [(ProblemKind, u64, Option<String>); 7] {
        let before = |minutes| {
            let is_within = |at: &Tick| between(*at, sample.now) <= Duration::from_mins(minutes);
            let first = self.counts.iter().find(|(at, _)| is_within(at));
            first.map_or(now, |(_, counts)| counts)
        };
        // No commit between distant servers is quick.
        let limit = SLOW.max(2 * now.commits.shortest());
        let slow_commits = slow(&before(3).commits, &now.commits, limit).map(|slow| {
            format!(
                "{slow} commits in 3 min have taken over {} ms: look for slow disks, lost packets and \
                 busy processors",
                limit.as_millis()
            )
        });
        let changes = now.leader_changes - before(10).leader_changes;
        let elections = (changes > ELECTIONS_MAX).then(|| {
            format!("the leader has changed {changes} times in 10 min: the logs give the reasons")
        });
        let expired = now.expiries - before(5).expiries;
        let open = sample
            .figures
            .counters
            .map_or(0, |counters| counters.sessions);
        let expiries = (expired >= EXPIRIES_MIN && expired > open / 10).then(|| {
            format!("{expired} sessions have expired in 5 min: see `folkmoot session list --ended`")
        });
        let disk = sample.figures.disk.filter(|(free, size)| *free < size / 10);
        let is_full = disk.is_some_and(|(free, _)| free < 1 << 20);
        let disk = disk.map(|(free, _)| {
            format!(
                "less than a tenth of the disk is free, {} MiB: make room",
                free >> 20
            )
        });
        let backups = sample.backup_interval.zip(sample.running.as_ref());
        let is_old =
            backups.is_some_and(|(every, of)| of.backup_age.is_none_or(|age| age > 2 * every));
        let backup = is_old.then(|| {
            "the server has made no backup for two intervals: check its directory and its log"
                .to_owned()
        });
        let differed = self.mismatches.map(|(_, at)| between(at, sample.now));
        let differs = differed.filter(|ago| *ago < Duration::from_hours(1)).map(|_| {
            "the state of a peer has differed from this server's within the last hour: keep the logs \
             and the data of both, and look for faulty hardware"
                .to_owned()
        });
        [
            (ProblemKind::SlowCommits, 1, slow_commits),
            // The losses of one outage leave the window before they count.
            (ProblemKind::PacketLoss, 2, packet_loss(before(1), now)),
            (ProblemKind::Elections, 0, elections),
            (ProblemKind::Expiries, 0, expiries),
            (ProblemKind::DiskSpace, if is_full { 0 } else { 5 }, disk),
            (ProblemKind::BackupOld, 10, backup),
            (ProblemKind::StateDiffers, 0, differs),
        ]
    }
}

/// Returns how many of the durations between two readings are above a limit, if they are too many.
fn slow(before: &Histogram, now: &Histogram, limit: Duration) -> Option<String> {
    let above = |limit| now.count_above(limit) - before.count_above(limit);
    let (slow, all) = (above(limit), above(Duration::ZERO));
    (slow >= SLOW_MIN && 100 * slow > all).then(|| format!("{slow} of {all}"))
}

/// Describes the links that have lost too many packets between two readings.
fn packet_loss(before: &Counts, now: &Counts) -> Option<String> {
    let links = now.losses.iter().filter_map(|(peer, (lost, sent))| {
        let (lost_before, sent_before) = before.losses.get(peer).unwrap_or(&(0, 0));
        let (lost, sent) = (lost - lost_before, sent - sent_before);
        // A loss can show in a later window than its packet.
        let percent = (100 * lost).checked_div(sent.max(lost))?;
        (lost >= LOST_MIN && percent >= 5).then(|| format!("{percent} % to server {peer}"))
    });
    let links = Vec::from_iter(links).join(", ");
    (!links.is_empty())
        .then(|| format!("packets are lost ({links}): look for a faulty or overloaded network"))
}

#[cfg(test)]
mod tests {
    use folkmoot_core::state::Counters;

    use super::super::figures::Figures;
    use super::*;

    /// Returns the minutes, out of 70, in which a problem is present. `change` runs before each.
    fn minutes_with(kind: ProblemKind, change: impl Fn(u64, &mut Figures)) -> Vec<u64> {
        let (mut trends, mut sample) = (Trends::default(), Sample::default());
        let is_present = |minute: &u64| {
            sample.now = Tick::ZERO.plus_millis(60_000 * minute);
            change(*minute, &mut sample.figures);
            let mut present = trends.review(&sample);
            present.retain(|(_, message)| message.is_some());
            assert!(
                present.iter().all(|(other, _)| *other == kind),
                "{present:?}"
            );
            !present.is_empty()
        };
        (0..70).filter(is_present).collect()
    }

    fn observe(histogram: &mut Histogram, count: u64, millis: u64) {
        (0..count).for_each(|_| histogram.observe(Duration::from_millis(millis)));
    }

    #[test]
    fn commits_between_distant_servers_are_not_slow() {
        let commits = |first_ms, later_ms| {
            minutes_with(ProblemKind::SlowCommits, |minute, figures| {
                let millis = if minute < 67 { first_ms } else { later_ms };
                observe(&mut figures.commits, 60, millis);
            })
        };
        assert_eq!(commits(2, 200), [68, 69]);
        assert_eq!(commits(150, 300), [0; 0]);
        assert_eq!(commits(150, 600), [68, 69]);
    }

    #[test]
    fn elections_expiries_and_different_states_count_for_a_time() {
        let from_20 = |minute, count| if minute < 20 { 0 } else { count };
        let elections = |count| {
            minutes_with(ProblemKind::Elections, |minute, figures| {
                figures.leader_changes = from_20(minute, count);
            })
        };
        assert_eq!((elections(6), elections(7)), (vec![], (20..30).collect()));
        let expiries = |count, sessions| {
            minutes_with(ProblemKind::Expiries, |minute, figures| {
                figures.expiries = from_20(minute, count);
                figures.counters = Some(Counters {
                    sessions,
                    ..Counters::default()
                });
            })
        };
        assert_eq!(expiries(20, 80), [20, 21, 22, 23, 24]);
        assert_eq!((expiries(20, 1000), expiries(2, 4)), (vec![], vec![]));
        let differs = minutes_with(ProblemKind::StateDiffers, |_, figures| {
            figures.mismatches = 1
        });
        assert_eq!(differs, Vec::from_iter(0..60));
    }

    #[test]
    fn a_link_must_keep_losing_packets() {
        let minutes = |lossy: std::ops::Range<u64>, lost, sent| {
            minutes_with(ProblemKind::PacketLoss, |minute, figures| {
                // A busy link must not hide the losses of a quiet one.
                figures.losses.insert(ServerId(1), (0, minute << 20));
                let link = figures.losses.entry(ServerId(2)).or_default();
                link.0 += if lossy.contains(&minute) { lost } else { 0 };
                link.1 += sent;
            })
        };
        assert_eq!(minutes(20..25, 50, 1000), [22, 23, 24]);
        assert_eq!(minutes(20..25, 49, 1000), [0; 0]);
        assert_eq!(minutes(20..25, 9, 20), [0; 0]);
        assert_eq!(minutes(20..22, 500, 0), [0; 0]);
    }

    #[test]
    fn a_disk_must_stay_nearly_full() {
        let minutes = minutes_with(ProblemKind::DiskSpace, |minute, figures| {
            let is_low = (10..13).contains(&minute) || (20..27).contains(&minute);
            let free = if is_low { 9 } else { 10 };
            figures.disk = Some((if minute == 40 { 0 } else { free << 20 }, 100 << 20));
        });
        assert_eq!(minutes, [25, 26, 40]);
    }
}
