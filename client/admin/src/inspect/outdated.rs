//! The order in which outdated copies take over, if a partition's newest data is given up (rule R38).

use std::cmp::Reverse;
use std::collections::BTreeMap;

use folkmoot_client::PartitionId;
use folkmoot_proto::partition::{Assignment, PartitionRecord, ReplicaState};
use serde::Serialize;

use super::awaited::awaited_vacancy;
use super::delays::Delays;
use super::maps::FullMap;
use super::spans::accept_loss_command;

/// Partitions without an owner that wait for the same member, and whose outdated copies have the same order.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Succession {
    /// In ascending order.
    pub partitions: Vec<PartitionId>,
    /// An operator's choice first, and then from the least outdated copy on. Never empty.
    pub copies: Vec<OutdatedCopy>,
    /// Set if a worse copy would win, because the member with the best one is no longer awaited.
    pub warning: Option<String>,
}

/// One member's outdated replicas of these partitions.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[non_exhaustive]
pub struct OutdatedCopy {
    pub member: String,
    /// The place in the order, from 1. Among copies with the same place, the first ready one takes over.
    pub rank: usize,
    /// How long before the loss of the owner it fell behind, in milliseconds: the most of these partitions.
    /// `None` if an earlier release has recorded no time.
    pub behind_ms: Option<u64>,
    pub presence: Presence,
    /// Whether an operator has named it. The partitions then wait for it without a time limit.
    pub is_chosen: bool,
}

/// Whether the partitions wait for a copy when its turn has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Presence {
    Alive,
    /// The member is absent, and its delay still runs.
    Awaited,
    /// The member has left or flaps, or its delay has passed, or its record does not show that it still runs.
    Overdue,
}

/// Lists the orders for those of these partitions that wait for their data, and have an outdated copy. The
/// partitions must be ordered by id. Returns `None` if the group has no map.
pub fn successions<'a>(
    full: &FullMap,
    partitions: impl Iterator<Item = (&'a PartitionId, &'a PartitionRecord)>,
    delays: &Delays,
) -> Option<Vec<Succession>> {
    let map = full.map.as_ref()?;
    let mut orders = BTreeMap::<_, (Vec<PartitionId>, Vec<OutdatedCopy>)>::new();
    for (id, record) in partitions {
        let copies = ranked_copies(full, &record.assignment, delays);
        if copies.is_empty() {
            continue;
        }
        // The times differ by moments, because the leader examines one partition after the other.
        let order = copies
            .iter()
            .map(|it| (it.member.clone(), it.rank, it.is_chosen));
        // A suggested command must not also give up the partitions of a member that only restarts.
        let holder = record.assignment.owner;
        let holder = holder.and_then(|it| Some(&full.members.get(&it.member)?.id));
        let entry = orders.entry((holder, Vec::from_iter(order)));
        let (ids, known) = entry.or_insert_with(|| (Vec::new(), copies.clone()));
        ids.push(*id);
        for (known, copy) in known.iter_mut().zip(copies) {
            known.behind_ms = known.behind_ms.max(copy.behind_ms);
        }
    }
    let succession = |((holder, _), (partitions, copies)): ((_, _), (Vec<_>, Vec<_>))| Succession {
        warning: warning(&map.group, holder, &partitions, &copies),
        partitions,
        copies,
    };
    let mut all = Vec::from_iter(orders.into_iter().map(succession));
    all.sort_by_key(|it| it.partitions.first().copied());
    Some(all)
}

/// Orders the outdated copies of a partition as the kernel does. Returns none unless it waits for its data.
fn ranked_copies(full: &FullMap, assignment: &Assignment, delays: &Delays) -> Vec<OutdatedCopy> {
    let Some(vacancy) = awaited_vacancy(full, assignment) else {
        return Vec::new();
    };
    let outdated = assignment.replicas.iter().filter_map(|replica| {
        let member = full.members.get(&replica.member)?;
        let merit = (
            vacancy.chosen == Some(replica.member),
            replica.fell_behind(),
        );
        let is_outdated = assignment.state(replica, member.incarnation) == ReplicaState::Behind;
        is_outdated.then_some((merit, member))
    });
    let mut outdated = Vec::from_iter(outdated);
    outdated.sort_by_key(|(merit, member)| (Reverse(*merit), &member.id));
    let copies = outdated.iter().map(|(merit, member)| {
        let (is_chosen, fell_behind) = *merit;
        OutdatedCopy {
            member: member.id.clone(),
            rank: 1 + outdated.iter().filter(|(other, _)| other > merit).count(),
            // The kernel gives a replica without an age the time 1 when it begins to catch up.
            behind_ms: fell_behind
                .filter(|it| it.0 > 1)
                .map(|it| vacancy.since.0.saturating_sub(it.0)),
            presence: match member.incarnation {
                Some(_) => Presence::Alive,
                None if delays.is_awaited(&member.id) => Presence::Awaited,
                None => Presence::Overdue,
            },
            is_chosen,
        }
    });
    copies.collect()
}

fn warning(
    group: &str,
    holder: Option<&String>,
    partitions: &[PartitionId],
    copies: &[OutdatedCopy],
) -> Option<String> {
    let best = &copies.first()?.member;
    let winner = (copies.iter()).find(|it| it.is_chosen || it.presence != Presence::Overdue);
    let instead = match winner {
        Some(winner) if winner.rank == 1 => return None,
        Some(winner) => format!("the worse copy on {}", winner.member),
        None => "an empty replica".to_owned(),
    };
    let command = accept_loss_command(group, partitions, &format!(" --use {best}"));
    let condition = holder.map_or(String::new(), |it| {
        format!("if the data on {it} is gone for good, ")
    });
    Some(format!(
        "the best outdated copy is on {best}, which is absent and no longer awaited, so {instead} would \
         take over: {condition}start {best} first, or run {command}"
    ))
}

impl Succession {
    /// Describes the copies in their order, for people.
    #[must_use]
    pub fn text(&self) -> String {
        let places = self.copies.chunk_by(|one, next| one.rank == next.rank);
        let place = |equals: &[OutdatedCopy]| {
            Vec::from_iter(equals.iter().map(OutdatedCopy::text)).join(" or ")
        };
        Vec::from_iter(places.map(place)).join(", then ")
    }
}

impl OutdatedCopy {
    fn text(&self) -> String {
        let age = match self.behind_ms {
            Some(millis) => format!("fell behind {} before the owner was lost", span(millis)),
            None => "fell behind at an unknown time".to_owned(),
        };
        let chosen = if self.is_chosen {
            "; chosen by an operator"
        } else {
            ""
        };
        let presence = match self.presence {
            Presence::Alive => "",
            _ if self.is_chosen => "; absent",
            Presence::Awaited => "; absent, within its delay",
            Presence::Overdue => "; absent, no longer awaited",
        };
        format!("{} ({age}{chosen}{presence})", self.member)
    }
}

fn span(millis: u64) -> String {
    let (seconds, minutes) = (millis / 1000, millis / 60_000);
    match seconds {
        0 => format!("{millis} ms"),
        1..120 => format!("{seconds}.{} s", millis % 1000 / 100),
        120..7200 => format!("{minutes} min {} s", seconds % 60),
        _ => format!("{} h {} min", minutes / 60, minutes % 60),
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_client::{LogTime, Zxid};
    use folkmoot_proto::partition::{MemberIndex, Replica, Vacancy};

    use super::*;
    use crate::inspect::maps::tests::map_of;

    /// Returns the order of three copies that fell behind at these times. `w2` is absent and overdue.
    fn order(times: [u64; 3], chosen: Option<u32>) -> Succession {
        let mut full = map_of(&[(0, None)]);
        let assignment = &mut full.partitions.values_mut().next().unwrap().assignment;
        let replica = |(member, time)| Replica {
            behind_since: LogTime(time),
            ..Replica::new(MemberIndex(member), Zxid(1), ReplicaState::Behind)
        };
        assignment.owner = None;
        assignment.replicas = (0..).zip(times).map(replica).collect();
        assignment.vacancy = Some(Box::new(Vacancy {
            since: LogTime(200_000),
            chosen: chosen.map(MemberIndex),
            ..Vacancy::default()
        }));
        successions(&full, full.partitions.iter(), &Delays::default())
            .unwrap()
            .remove(0)
    }

    #[test]
    fn the_copy_that_fell_behind_last_comes_first() {
        let order = order([20_000, 198_500, 0], None);
        let expected = "w1 (fell behind 1.5 s before the owner was lost), then w0 (fell behind 3 min 0 s \
                        before the owner was lost), then w2 (fell behind at an unknown time; absent, no \
                        longer awaited)";
        assert_eq!((order.text().as_str(), order.warning), (expected, None));
    }

    #[test]
    fn an_overdue_best_copy_is_a_warning_unless_it_is_chosen_or_has_an_equal() {
        let warning = order([1, 2, 3], None).warning.unwrap();
        assert!(warning.contains("the worse copy on w1 would"), "{warning}");
        assert!(warning.ends_with("g 0 --use w2`"), "{warning}");
        assert_eq!(order([1, 3, 3], None).warning, None);
        assert_eq!(order([1, 2, 3], Some(2)).warning, None);
        let members = order([1, 2, 3], Some(0))
            .copies
            .into_iter()
            .map(|it| it.member);
        assert_eq!(Vec::from_iter(members), ["w0", "w2", "w1"]);
    }
}
