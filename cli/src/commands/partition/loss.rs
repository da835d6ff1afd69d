//! `folkmoot partition accept-loss`.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_admin::inspect::maps::FullMap;
use folkmoot_client::{MapError, PartitionId, PartitionMap, Session, Zxid};
use folkmoot_proto::limits::MAP_NAMED_MAX;
use folkmoot_proto::partition::{Assignment, Replica, ReplicaState};
use serde::Serialize;

use super::args::AcceptLoss;
use super::choice;
use super::picture::{all_spans, spans};
use crate::failure::{Code, Failure};
use crate::ui::{Output, note};

/// The data that a partition gives up, and the data that remains.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct Loss {
    /// The member with the newest data, unless its replica has failed.
    member: Option<String>,
    /// The live members with an outdated replica.
    outdated: BTreeSet<String>,
    /// The other members with an outdated replica.
    absent: BTreeSet<String>,
}

#[derive(Serialize)]
struct Lost {
    #[serde(flatten)]
    loss: Loss,
    partitions: Vec<PartitionId>,
}

#[derive(Serialize)]
struct Accepted<'a> {
    group: &'a str,
    zxid: Zxid,
    losses: &'a [Lost],
    /// The chosen partitions that the cluster has left as they are.
    skipped: &'a [PartitionId],
}

impl Loss {
    /// Returns none if the partition does not wait for its newest data.
    fn find(full: &FullMap, assignment: &Assignment) -> Option<Self> {
        assignment
            .vacancy
            .as_ref()
            .filter(|it| it.accepted.is_none())?;
        let outdated = |lives: bool| {
            let name = |replica: &Replica| {
                let member = full.members.get(&replica.member)?;
                let is_behind =
                    assignment.state(replica, member.incarnation) == ReplicaState::Behind;
                (is_behind && member.incarnation.is_some() == lives).then(|| member.id.clone())
            };
            assignment.replicas.iter().filter_map(name).collect()
        };
        let holder = assignment.owner.and_then(|it| full.members.get(&it.member));
        Some(Self {
            member: holder.map(|it| it.id.clone()),
            outdated: outdated(true),
            absent: outdated(false),
        })
    }
}

impl Lost {
    fn line(&self, group: &str) -> String {
        let Loss {
            member,
            outdated,
            absent,
        } = &self.loss;
        let holder = member.as_deref().unwrap_or("a failed replica");
        let any = |ids: &BTreeSet<String>| Vec::from_iter(ids.iter().cloned()).join(" or ");
        let rest = match (outdated.is_empty(), absent.is_empty()) {
            (false, _) => format!("they continue from the outdated copy on {}", any(outdated)),
            (true, false) => format!(
                "they start empty, without the outdated copy on {}. If that member's offline delay \
                 still runs, they wait for it, or for `folkmoot member remove`",
                any(absent)
            ),
            (true, true) => "no other member has a copy, so they start empty".to_owned(),
        };
        let partitions = all_spans(&self.partitions).join(" ");
        format!(
            "{group}: giving up the newest data of partitions {partitions}, on {holder}; {rest}"
        )
    }
}

pub(super) async fn accept(
    session: &Session,
    arguments: AcceptLoss,
    out: Output,
) -> Result<(), Failure> {
    let group = &arguments.group;
    let map = PartitionMap::new(session, group);
    let (seen, mut chosen) = choose(&map, &arguments).await?;
    if !arguments.outdated_too {
        keep_outdated_copies(&chosen)?;
    }
    let (mut losses, mut outcome) = (BTreeMap::<Loss, Vec<PartitionId>>::new(), Ok(Zxid::ZERO));
    for some in Vec::from_iter(chosen.keys().copied()).chunks(MAP_NAMED_MAX) {
        outcome = map.accept_loss(some.to_vec(), seen).await.map(|accepted| {
            for (id, loss) in accepted
                .partitions
                .iter()
                .filter_map(|id| chosen.remove_entry(id))
            {
                losses.entry(loss).or_default().push(id);
            }
            accepted.zxid
        });
        if outcome.is_err() {
            break;
        }
    }
    let lost = |(loss, partitions)| Lost { loss, partitions };
    let losses = &Vec::from_iter(losses.into_iter().map(lost));
    let lines = Vec::from_iter(losses.iter().map(|it| it.line(group)));
    // The requests before a failed one have taken effect.
    let zxid = outcome.inspect_err(|_| lines.iter().for_each(note))?;
    let skipped = &Vec::from_iter(chosen.into_keys());
    if !skipped.is_empty() {
        note(format!(
            "skipped partitions {}: they have just changed, or wait for the end of a lease",
            spans(skipped)
        ));
    }
    if losses.is_empty() {
        return Err(Code::PartitionBusy.because(format!(
            "nothing was given up: `folkmoot partition map {group}` shows which partitions wait for \
             their newest data. If the awaited member is alive, name it with --member"
        )));
    }
    out.print_lines(
        lines,
        &Accepted {
            group,
            zxid,
            losses,
            skipped,
        },
    )
}

/// Fails if a partition can start empty, although an absent member has most of its data.
fn keep_outdated_copies(chosen: &BTreeMap<PartitionId, Loss>) -> Result<(), Failure> {
    let at_risk = chosen
        .iter()
        .filter(|(_, it)| it.outdated.is_empty() && !it.absent.is_empty());
    let members = BTreeSet::from_iter(at_risk.clone().flat_map(|(_, it)| it.absent.clone()));
    if members.is_empty() {
        return Ok(());
    }
    Err(Code::PartitionBusy.because(format!(
        "nothing was given up, because the outdated copies of partitions {} are on absent members: \
         start {} first, or pass --outdated-too to let these partitions start empty",
        spans(&Vec::from_iter(at_risk.map(|(id, _)| *id))),
        Vec::from_iter(members).join(", ")
    )))
}

/// Returns the zxid of the map, and the waiting partitions that the arguments select.
async fn choose(
    map: &PartitionMap,
    arguments: &AcceptLoss,
) -> Result<(Zxid, BTreeMap<PartitionId, Loss>), Failure> {
    let changes = map.watch().await?;
    let view = changes.view()?;
    let named = BTreeSet::from_iter(choice::find(&view, &arguments.partitions)?);
    if let Some(&partition) = named.iter().find(|id| view.partition(**id).is_none()) {
        let group = view.group;
        return Err(MapError::NoPartition { group, partition }.into());
    }
    let live = view.members.iter().filter(|it| it.incarnation.is_some());
    let live = BTreeSet::from_iter(live.map(|it| &it.id));
    let is_chosen = |(id, loss): &(PartitionId, Loss)| {
        // A member that is back is about to open its data, so it must be named.
        let is_back =
            arguments.member.is_none() && loss.member.as_ref().is_some_and(|it| live.contains(it));
        ((named.is_empty() && !is_back) || named.contains(id))
            && (arguments.member.is_none() || arguments.member == loss.member)
    };
    Ok(changes.read(|full| {
        let all = full.partitions.iter();
        let waiting = all.filter_map(|(id, it)| Some((*id, Loss::find(full, &it.assignment)?)));
        Some((view.zxid, waiting.filter(is_chosen).collect()))
    })?)
}
