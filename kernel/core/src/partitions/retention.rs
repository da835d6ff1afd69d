//! The removal of members that are gone, and of unused groups (rule R60).
//!
//! The time of a removal follows from the replicated records, so a new leader only has to search
//! each group once. After that, it searches a group when a removal is due or the group has changed.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::LogTime;
use folkmoot_proto::detector::DETECTORS;
use folkmoot_proto::group::{GROUPS, live_path, members_path};
use folkmoot_proto::limits::GROUP_MEMBERS_MAX;
use folkmoot_proto::partition::MemberIndex;
use folkmoot_proto::reply::Refusal;

use crate::mutation::{self, Mutation};
use crate::state::kernel_nodes::{BadNode, group_config};
use crate::state::{AppliedTxn, LEVEL_OF_GROUP_CHANGES, Notice, View};
use crate::transaction::TransactionBuilder;
use crate::transaction::group_pool::{count, is_unused, remove_nodes};
use crate::transaction::groups::{StoredMember, remove_record};
use crate::transaction::maps::{chosen_members, put_map};
use crate::turn::{Turn, Work};

/// The number of members that one turn examines or removes (rule R69). Their removal fits into the
/// smallest transaction.
const MEMBERS_PER_TURN: usize = 256;
/// The number of members above which a group removes some early, so that new ones can join.
const CROWDED: u64 = GROUP_MEMBERS_MAX as u64 / 10 * 9;
/// The least time between two searches of a group, in milliseconds. Each member adds one, and so
/// do 16 partitions, which bounds the share of the leader's time.
const PAUSE_MS: u64 = 1_000;

/// The leader's searches for members to remove.
#[derive(Debug, Default)]
pub(crate) struct Retention {
    /// Whether all groups were scheduled once.
    has_begun: bool,
    /// The feature level at that time. A higher one can remove more.
    level: u32,
    /// The time of each group's next search.
    due: BTreeMap<String, LogTime>,
    /// The earliest of these times.
    next: Option<LogTime>,
    search: Option<Search>,
}

/// The search of one group. It first examines all members, and then removes the oldest first.
#[derive(Debug)]
struct Search {
    group: String,
    /// The last member that was examined.
    after: Option<String>,
    is_removing: bool,
    found: BTreeSet<(Gone, String)>,
}

/// A member that nothing but the retention keeps. A crowded group removes them in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Gone {
    /// Whether an operator has drained it.
    is_drained: bool,
    /// The end of its retention.
    due: LogTime,
    /// The time until which it may return, or rely on a lease.
    awaited_until: LogTime,
}

impl Retention {
    /// Schedules the groups that these applied transactions have changed.
    pub(crate) fn applied(&mut self, view: &impl View, txns: &[AppliedTxn]) {
        let mut groups = BTreeSet::new();
        for txn in txns {
            groups.extend(txn.changes.iter().filter_map(|change| {
                let below = |top: &str| change.path.strip_prefix(top)?.strip_prefix('/');
                below(GROUPS)
                    .or_else(|| below(DETECTORS))?
                    .split('/')
                    .next()
            }));
            groups.extend(txn.notices.iter().filter_map(|notice| match *notice {
                Notice::Assigned { map, .. } | Notice::MapChanged { map } => {
                    let record = view.map(map);
                    // The group of a removed map is unknown.
                    self.has_begun &= record.is_some();
                    record.map(|record| record.group.as_str())
                }
                _ => None,
            }));
        }
        for group in groups {
            self.schedule(group, view.log_time().plus_millis(pause_ms(view, group)));
        }
    }

    fn schedule(&mut self, group: &str, at: LogTime) {
        let due = self.due.entry(group.to_owned()).or_insert(at);
        *due = at.min(*due);
        self.next = Some(self.next.map_or(at, |next| next.min(at)));
    }

    /// Returns when the next search begins.
    pub(crate) fn due(&self) -> Option<LogTime> {
        self.next.filter(|_| self.has_begun)
    }

    /// Returns whether a search has begun, and needs more turns.
    pub(crate) fn is_searching(&self) -> bool {
        self.search.is_some()
    }

    /// Takes one step of a search.
    pub(crate) fn run(&mut self, turn: &mut impl Turn) {
        if !turn.may_execute() || turn.view().feature_level() < LEVEL_OF_GROUP_CHANGES {
            return;
        }
        let now = turn.log_time();
        let level = turn.view().feature_level();
        self.has_begun &= core::mem::replace(&mut self.level, level) == level;
        if !core::mem::replace(&mut self.has_begun, true) {
            for group in turn.view().children(GROUPS, None, usize::MAX) {
                self.schedule(&group, now);
            }
        }
        let Some(mut search) = self.search.take().or_else(|| self.begin(turn.view(), now)) else {
            return;
        };
        let group = search.group.clone();
        if !turn.attempt(Work::Members { group }) {
            self.search = self.begin(turn.view(), now);
            return;
        }
        if is_unused(turn.view(), &search.group) {
            turn.transact(|builder| remove_nodes(builder, &search.group).map(drop));
            self.search = self.begin(turn.view(), now);
            return;
        }
        let again = match search.is_removing {
            true => Ok(search.remove(turn)),
            false => search.examine(turn.view(), now),
        };
        // A bad configuration can have kept all members, and a bad record can have a fence or an
        // operator's drain. So the group keeps its members (rule R76).
        let again = match again {
            Ok(again) => again,
            Err(bad) => {
                turn.suspend(
                    Work::Members {
                        group: search.group,
                    },
                    bad,
                );
                self.search = self.begin(turn.view(), now);
                return;
            }
        };
        if let Some(again) = again {
            let earliest = now.plus_millis(pause_ms(turn.view(), &search.group));
            self.schedule(&search.group, again.max(earliest));
        }
        let is_done = search.is_removing && search.found.is_empty();
        self.search = match is_done {
            true => self.begin(turn.view(), now),
            false => Some(search),
        };
    }

    /// Returns a search of the group that has been due longest, and is unused or has gone members.
    fn begin(&mut self, view: &impl View, now: LogTime) -> Option<Search> {
        self.next.filter(|next| *next <= now)?;
        let has_gone =
            |group: &str| count(view, &members_path(group)) > count(view, &live_path(group));
        self.due
            .retain(|group, due| *due > now || has_gone(group) || is_unused(view, group));
        let first = self.due.iter().min_by_key(|(_, due)| **due);
        let group = first.filter(|(_, due)| **due <= now);
        let group = group.map(|(group, _)| group.clone());
        self.due.retain(|other, _| Some(other) != group.as_ref());
        self.next = self.due.values().min().copied();
        Some(Search {
            group: group?,
            after: None,
            is_removing: false,
            found: BTreeSet::new(),
        })
    }
}

impl Search {
    /// Examines the next members. Returns when one of those that stay can be removed.
    fn examine(&mut self, view: &impl View, now: LogTime) -> Result<Option<LogTime>, BadNode> {
        let members = members_path(&self.group);
        let ids = view.children(&members, self.after.as_deref(), MEMBERS_PER_TURN);
        self.is_removing = ids.len() < MEMBERS_PER_TURN;
        self.after = ids.last().cloned();
        let is_crowded = count(view, &members) > CROWDED;
        let mut times = Vec::new();
        for id in ids {
            let Some(gone) = Gone::find(view, &self.group, &id)? else {
                continue;
            };
            let at = gone.removal(is_crowded);
            times.extend(at.filter(|at| *at > now));
            if at.is_some_and(|at| at <= now) {
                // A group that is no longer crowded keeps the member until then.
                times.extend(Some(gone.due).filter(|due| *due > now));
                self.found.insert((gone, id));
            }
        }
        Ok(times.into_iter().min())
    }

    /// Removes the next members. Returns when a permit ends that names one of them.
    fn remove(&mut self, turn: &mut impl Turn) -> Option<LogTime> {
        let found = core::iter::from_fn(|| self.found.pop_first());
        let ids: Vec<String> = found.take(MEMBERS_PER_TURN).map(|(_, id)| id).collect();
        let mut again = None;
        turn.transact(|builder| {
            again = remove(builder, &self.group, &ids)?;
            Ok(())
        });
        again
    }
}

impl Gone {
    /// Returns none if the member is alive, or its group keeps all members.
    fn find(view: &impl View, group: &str, id: &str) -> Result<Option<Self>, BadNode> {
        let Some(retention_ms) = group_config(view, group)?.and_then(|it| it.retention_ms) else {
            return Ok(None);
        };
        if view.incarnation(group, id).is_some() {
            return Ok(None);
        }
        let Some(StoredMember {
            record, own_drain, ..
        }) = StoredMember::read(view, group, id)?
        else {
            return Ok(None);
        };
        let awaited = record.offline_until.max(record.fenced_until);
        let awaited = awaited.filter(|_| !mutation::is_on(Mutation::RemoveWithinDelay));
        let awaited_until = awaited.unwrap_or(LogTime::ZERO);
        Ok(Some(Self {
            is_drained: record.draining && !own_drain && !mutation::is_on(Mutation::RemoveDrained),
            due: awaited_until.plus_millis(retention_ms),
            awaited_until,
        }))
    }

    /// Returns the time from which the member can be removed, if there is one.
    fn removal(self, is_crowded: bool) -> Option<LogTime> {
        match (is_crowded, self.is_drained) {
            (false, true) => None,
            (true, false) => Some(self.awaited_until),
            (false, false) | (true, true) => Some(self.due),
        }
    }
}

/// Removes those of the members that are still due, and that the group's map does not name. Returns
/// when a permit ends that names one of them.
fn remove(
    builder: &mut TransactionBuilder,
    group: &str,
    ids: &[String],
) -> Result<Option<LogTime>, Refusal> {
    let (view, now) = (builder.view(), builder.stamp().log_time);
    let mut map = view.map_of(group).map(|(map, it)| (map, it.clone()));
    let mut ids: Vec<(&String, Option<MemberIndex>)> = ids.iter().map(|id| (id, None)).collect();
    let mut again: Option<LogTime> = None;
    if let Some((map, record)) = &map {
        let numbers: BTreeMap<_, _> = record.members.iter().zip((0..).map(MemberIndex)).collect();
        let chosen = chosen_members(view, *map);
        let mut permits = view.ledger(*map).permits;
        permits.retain(|permit| permit.until > now);
        ids.retain_mut(|(id, number)| {
            *number = numbers.get(*id).copied();
            let Some(number) = *number else {
                return true;
            };
            let permit = permits.iter().find(|it| it.members.contains(&number));
            again = again.into_iter().chain(permit.map(|it| it.until)).min();
            permit.is_none()
                && (view.held_by(*map, number).is_empty()
                    || mutation::is_on(Mutation::RemoveHolder))
                && (!chosen.contains(&number) || mutation::is_on(Mutation::RemovePinned))
        });
    }
    for (id, number) in ids {
        let view = builder.view();
        let is_crowded = count(view, &members_path(group)) > CROWDED;
        let at = Gone::find(view, group, id)?.and_then(|gone| gone.removal(is_crowded));
        if at.is_none_or(|at| at > now) {
            continue;
        }
        remove_record(builder, group, id)?;
        if let Some(((_, record), number)) = map.as_mut().zip(number)
            && let Some(name) = record.members.get_mut(number.0 as usize)
        {
            name.clear();
        }
    }
    if let Some((map, record)) = map.filter(|_| builder.len() > 0) {
        put_map(builder, map, record)?;
    }
    Ok(again)
}

fn pause_ms(view: &impl View, group: &str) -> u64 {
    let partitions = view.map_of(group).map_or(0, |(_, map)| map.partitions);
    PAUSE_MS + count(view, &members_path(group)) + u64::from(partitions / 16)
}
