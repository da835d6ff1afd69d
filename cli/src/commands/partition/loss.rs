//! `folkmoot partition accept-loss`, and the option `--on-loss`.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_admin::inspect::maps::FullMap;
use folkmoot_client::{MapConfig, MapError, OnLoss, PartitionId, PartitionMap, Session, Zxid};
use folkmoot_proto::limits::MAP_NAMED_MAX;
use folkmoot_proto::partition::{Assignment, Replica, ReplicaState};
use serde::Serialize;

use super::args::{AcceptLoss, LossAction};
use super::choice;
use super::picture::spans;
use crate::failure::{Code, Failure};
use crate::ui::{Output, note};

/// Returns the new setting, if it differs from the one `before`. Fails if it does not suit `config`, or if
/// the servers lack it.
pub(super) async fn checked_change(
    map: &PartitionMap,
    before: OnLoss,
    given: Option<LossAction>,
    config: &MapConfig,
) -> Result<Option<OnLoss>, Failure> {
    let after = given.map_or(before, |given| match given {
        LossAction::Continue => OnLoss::Continue,
        LossAction::Wait => OnLoss::Wait,
    });
    if after == OnLoss::Wait && !config.readiness {
        return Err(Failure::configuration(
            "--on-loss wait needs reports of readiness: use --readiness true, or --on-loss continue",
        ));
    }
    if after == before {
        return Ok(None);
    }
    // This changes nothing, and the leader checks the feature level before it looks for the map.
    if after == OnLoss::Wait
        && let Err(failure) = map.accept_loss(Vec::new()).await.map_err(Failure::from)
        && failure.code == Code::UpgradeNeeded
    {
        return Err(failure);
    }
    Ok(Some(after))
}

/// The data that a partition gives up, and the data that remains.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct Loss {
    /// The member with the newest data, unless its replica has failed.
    member: Option<String>,
    /// The live members with an outdated replica.
    outdated: BTreeSet<String>,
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
}

impl Loss {
    /// Returns none if the partition does not wait.
    fn find(full: &FullMap, assignment: &Assignment) -> Option<Self> {
        let outdated = |replica: &Replica| {
            let member = full.members.get(&replica.member)?;
            let state = assignment.state(replica, Some(member.incarnation?));
            (state == ReplicaState::Behind).then(|| member.id.clone())
        };
        let holder = assignment.owner.and_then(|it| full.members.get(&it.member));
        assignment.vacancy.is_some().then(|| Self {
            member: holder.map(|it| it.id.clone()),
            outdated: assignment.replicas.iter().filter_map(outdated).collect(),
        })
    }
}

impl Lost {
    fn line(&self, group: &str) -> String {
        let Loss { member, outdated } = &self.loss;
        let holder = member.as_deref().unwrap_or("a failed replica");
        let rest = match Vec::from_iter(outdated.iter().map(String::as_str)).as_slice() {
            [] => "no other live member has a copy, so they can start empty".to_owned(),
            some => format!(
                "they continue from the outdated copy on {}",
                some.join(" or ")
            ),
        };
        let partitions = spans(&self.partitions);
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
    let mut chosen = choose(&map, &arguments).await?;
    let (mut losses, mut outcome) = (BTreeMap::<Loss, Vec<PartitionId>>::new(), Ok(Zxid::ZERO));
    for some in Vec::from_iter(chosen.keys().copied()).chunks(MAP_NAMED_MAX) {
        outcome = map.accept_loss(some.to_vec()).await.map(|accepted| {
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
    if losses.is_empty() {
        return Err(Code::PartitionBusy.because(format!(
            "no chosen partition of {group} still waits for its newest data, so nothing was given up: see \
             `folkmoot partition map {group}`"
        )));
    }
    out.print_lines(
        lines,
        &Accepted {
            group,
            zxid,
            losses,
        },
    )
}

/// Returns the waiting partitions that the arguments select.
async fn choose(
    map: &PartitionMap,
    arguments: &AcceptLoss,
) -> Result<BTreeMap<PartitionId, Loss>, Failure> {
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
        Some(waiting.filter(is_chosen).collect())
    })?)
}
