//! The partitions that wait for their newest data (rule R38).

use std::collections::BTreeMap;
use std::ops::RangeBounds;
use std::time::UNIX_EPOCH;

use folkmoot_client::{MemberInfo, OnLoss, PartitionId, WallTime};
use folkmoot_proto::partition::{Assignment, Vacancy};
pub use folkmoot_proto::partition::{Awaited, WaitEnd};
use serde::Serialize;

use super::maps::{FullMap, lives};
use super::spans::accept_loss_command;

/// Partitions with the same wait.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct AwaitedData {
    #[serde(flatten)]
    pub wait: Awaited,
    /// In ascending order.
    pub partitions: Vec<PartitionId>,
    /// The member whose outdated copy an operator has chosen to take over.
    pub chosen: Option<String>,
    /// The wait for people, after the words "wait for".
    pub text: String,
}

/// Lists the waits of the partitions in `ids`. Returns `None` if the group has no map.
pub fn awaited(
    full: &FullMap,
    ids: impl RangeBounds<PartitionId>,
    members: &[MemberInfo],
    on_loss: OnLoss,
) -> Option<Vec<AwaitedData>> {
    let map = full.map.as_ref()?;
    let mut waits = BTreeMap::new();
    for (id, record) in full.partitions.range(ids) {
        if let Some(vacancy) = awaited_vacancy(full, &record.assignment) {
            let holder = record
                .assignment
                .owner
                .and_then(|it| full.members.get(&it.member));
            let chosen = vacancy.chosen.and_then(|it| full.members.get(&it));
            let wait = (
                holder.map(|it| &it.id),
                vacancy.accepted.is_some(),
                chosen.map(|it| &it.id),
            );
            let end = vacancy.delay_end(&map.config);
            let (first_end, partitions) = waits.entry(wait).or_insert((end, Vec::new()));
            *first_end = end.min(*first_end);
            partitions.push(*id);
        }
    }
    let now = wall_time();
    let described = waits
        .into_iter()
        .map(|((holder, is_accepted, chosen), (end, partitions))| {
            let member = members.iter().find(|it| Some(&it.id) == holder);
            let holder = (holder.cloned(), member.map(|it| &it.record));
            let wait = Awaited::new(holder, (is_accepted, end), (&map.config, on_loss), now);
            // Without a member to name, the command would also affect other partitions that wait. Released
            // maps keep their text, which is a part of their JSON.
            let is_anonymous = wait.member.is_none() && wait.ends == WaitEnd::Command;
            let needs_partitions = is_anonymous && !map.data.is_unset();
            let text = match chosen {
                Some(member) => choice_text(&map.group, &partitions, member),
                None if needs_partitions => {
                    let command = accept_loss_command(&map.group, &partitions, "");
                    format!("{command}, because the last current replica has failed")
                }
                None => wait.text(&map.group),
            };
            AwaitedData {
                text,
                chosen: chosen.cloned(),
                wait,
                partitions,
            }
        });
    Some(described.collect())
}

/// Returns the vacancy of a partition that waits for its data. In a map without data, none does.
#[doc(hidden)]
pub fn awaited_vacancy<'a>(full: &FullMap, assignment: &'a Assignment) -> Option<&'a Vacancy> {
    let vacancy = assignment.vacancy.as_deref()?;
    // With a ready replica, it only waits for the end of a former lease.
    let mut replicas = assignment.replicas.iter();
    let has_successor = replicas.any(|it| it.is_ready() && lives(full, it.member, it.incarnation));
    (!has_successor && !full.map.as_ref()?.data.is_stateless()).then_some(vacancy)
}

pub(super) fn wall_time() -> WallTime {
    WallTime(UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64)
}

fn choice_text(group: &str, partitions: &[PartitionId], member: &str) -> String {
    format!(
        "{member} to open its outdated copy, without a time limit: an operator has chosen it, and {} ends \
         that choice",
        accept_loss_command(group, partitions, "")
    )
}
