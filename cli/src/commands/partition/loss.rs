//! `folkmoot partition accept-loss`.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_admin::inspect::delays::Delays;
use folkmoot_admin::inspect::maps::FullMap;
use folkmoot_admin::inspect::outdated::{Succession, successions};
use folkmoot_admin::inspect::spans::all_spans;
use folkmoot_client::{Group, MapError, PartitionId, PartitionMap, Session, WriteError, Zxid};
use folkmoot_proto::limits::MAP_NAMED_MAX;
use folkmoot_proto::partition::{Assignment, PartitionRecord, Replica, ReplicaState};
use serde::Serialize;

use super::args::AcceptLoss;
use super::picture::spans;
use super::{choice, replica_text};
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
    /// The member that an operator had chosen before this request.
    #[serde(skip_serializing_if = "Option::is_none")]
    ended_choice: Option<String>,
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
    outdated_copies: &'a [Succession],
    dry_run: bool,
}

impl Loss {
    /// Returns none if the request would change nothing: the partition does not wait for its data, its loss
    /// is accepted in the same way already, or `successor` has no outdated copy of it.
    fn find(full: &FullMap, assignment: &Assignment, successor: Option<&String>) -> Option<Self> {
        let vacancy = assignment.vacancy.as_ref()?;
        let chosen = vacancy.chosen.and_then(|it| full.members.get(&it));
        if vacancy.accepted.is_some() && chosen.map(|it| &it.id) == successor {
            return None;
        }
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
        let loss = Self {
            member: holder.map(|it| it.id.clone()),
            outdated: outdated(true),
            absent: outdated(false),
            ended_choice: chosen.map(|it| it.id.clone()),
        };
        let has_copy = |it: &String| loss.outdated.contains(it) || loss.absent.contains(it);
        successor.is_none_or(has_copy).then_some(loss)
    }
}

impl Lost {
    fn line(&self, arguments: &AcceptLoss) -> String {
        let Loss {
            member,
            outdated,
            absent,
            ended_choice,
        } = &self.loss;
        let holder = member.as_deref().unwrap_or("a failed replica");
        let any = |ids: &BTreeSet<String>| Vec::from_iter(ids.iter().cloned()).join(" or ");
        let rest = match (&arguments.successor, outdated.len(), absent.len()) {
            (Some(chosen), ..) if absent.contains(chosen) => {
                format!("they wait for the outdated copy on {chosen}, without a time limit")
            }
            (Some(chosen), ..) => format!("they continue from the outdated copy on {chosen}"),
            (None, 0, 0) => "no other member has a copy, so they start empty".to_owned(),
            (None, 0, _) => format!(
                "they start empty, without the outdated copy on {}. If that member's offline delay \
                 still runs, they wait for it, or for `folkmoot member remove`",
                any(absent)
            ),
            (None, 1, 0) => format!("they continue from the outdated copy on {}", any(outdated)),
            (None, ..) => "they continue from an outdated copy".to_owned(),
        };
        let (group, partitions) = (&arguments.group, all_spans(&self.partitions).join(" "));
        let verb = if arguments.dry_run {
            "would give up"
        } else {
            "giving up"
        };
        let ended = ended_choice.as_ref().map_or_else(String::new, |member| {
            format!("; this ends the choice of the copy on {member}")
        });
        format!(
            "{group}: {verb} the newest data of partitions {partitions}, on {holder}{ended}; {rest}"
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
    if arguments.successor.is_some()
        && arguments.member.is_none()
        && arguments.partitions.is_empty()
    {
        return Err(Failure::configuration(
            "--use needs the partitions, or --member with the member whose data is lost: other partitions \
             may only wait for a restart",
        ));
    }
    let selection = choose(session, &map, &arguments).await?;
    selection.left_alone.iter().for_each(note);
    if !arguments.outdated_too && arguments.successor.is_none() {
        match keep_outdated_copies(&selection.waiting).and_then(|()| keep_best_copies(&selection)) {
            Err(_) if arguments.dry_run => {
                note("without --dry-run, this needs --use or --outdated-too")
            }
            result => result?,
        }
    }
    let Selection {
        seen,
        waiting: mut chosen,
        mut orders,
        ..
    } = selection;
    replica_text::warnings(&orders).iter().for_each(note);
    let (mut losses, mut outcome) = (BTreeMap::<Loss, Vec<PartitionId>>::new(), Ok(Zxid::ZERO));
    for some in Vec::from_iter(chosen.keys().copied()).chunks(MAP_NAMED_MAX) {
        outcome = send(&map, &arguments, some.to_vec(), seen)
            .await
            .map(|(zxid, accepted)| {
                for (id, loss) in accepted.iter().filter_map(|id| chosen.remove_entry(id)) {
                    losses.entry(loss).or_default().push(id);
                }
                zxid
            });
        if outcome.is_err() {
            break;
        }
    }
    let lost = |(loss, partitions)| Lost { loss, partitions };
    let losses = &Vec::from_iter(losses.into_iter().map(lost));
    let mut lines = Vec::from_iter(losses.iter().map(|it| it.line(&arguments)));
    // The requests before a failed one have taken effect.
    let zxid = outcome.inspect_err(|_| lines.iter().for_each(note))?;
    orders.retain_mut(|order| {
        order.partitions.retain(|it| !chosen.contains_key(it));
        !order.partitions.is_empty()
    });
    let skipped = &Vec::from_iter(chosen.into_keys());
    if !skipped.is_empty() {
        note(format!(
            "skipped partitions {}: they have just changed, or wait for the end of a lease",
            spans(skipped)
        ));
    }
    if losses.is_empty() {
        return Err(nothing_given_up(&arguments));
    }
    lines.extend(replica_text::orders(&orders));
    out.print_lines(
        lines,
        &Accepted {
            group,
            zxid,
            losses,
            skipped,
            outdated_copies: &orders,
            dry_run: arguments.dry_run,
        },
    )
}

/// Sends the request, unless it is a dry run. Returns its zxid, and the partitions that it has changed.
async fn send(
    map: &PartitionMap,
    arguments: &AcceptLoss,
    partitions: Vec<PartitionId>,
    seen: Zxid,
) -> Result<(Zxid, Vec<PartitionId>), WriteError> {
    let changed = match &arguments.successor {
        _ if arguments.dry_run => return Ok((seen, partitions)),
        Some(member) => map.accept_loss_using(member, partitions, seen).await?,
        None => map.accept_loss(partitions, seen).await?,
    };
    Ok((changed.zxid, changed.partitions))
}

fn nothing_given_up(arguments: &AcceptLoss) -> Failure {
    let group = &arguments.group;
    let copies = arguments
        .successor
        .as_ref()
        .map_or_else(String::new, |member| {
            format!(", and whether {member} has an outdated copy that is not chosen yet")
        });
    Code::PartitionBusy.because(format!(
        "nothing was given up: `folkmoot partition map {group}` shows which partitions wait for \
         their newest data{copies}. If the awaited member is alive, name it with --member"
    ))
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

/// Fails if a worse copy would take over from the best one, in a map that holds data or in place of an
/// operator's choice. Otherwise, that is only a warning, because scripts of earlier releases rely on it.
fn keep_best_copies(selection: &Selection) -> Result<(), Failure> {
    let ends_choice = selection
        .waiting
        .values()
        .any(|it| it.ended_choice.is_some());
    let warnings = replica_text::warnings(&selection.orders);
    if warnings.is_empty() || !(selection.holds_data || ends_choice) {
        return Ok(());
    }
    Err(Code::PartitionBusy.because(format!(
        "nothing was given up, because {}. To give up the best copy too, pass --outdated-too",
        warnings.join("; ")
    )))
}

/// The waiting partitions that the arguments select.
struct Selection {
    /// The zxid of the map.
    seen: Zxid,
    waiting: BTreeMap<PartitionId, Loss>,
    /// The orders of their outdated copies after the request.
    orders: Vec<Succession>,
    /// Notes on the waiting partitions that would have to be named.
    left_alone: Vec<String>,
    holds_data: bool,
}

async fn choose(
    session: &Session,
    map: &PartitionMap,
    arguments: &AcceptLoss,
) -> Result<Selection, Failure> {
    let members = Group::new(session, &arguments.group).members().await?;
    let changes = map.watch().await?;
    let view = changes.view()?;
    if changes.holds_data()? == Some(false) {
        return Err(Code::BadMap.because(format!(
            "the map of {} holds no data, so none can be given up: `folkmoot partition explain` shows \
             what a partition waits for",
            view.group
        )));
    }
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
    let delays = Delays::read(session, &changes, &members).await?;
    Ok(changes.read(|full| {
        let (all, successor) = (full.partitions.iter(), arguments.successor.as_ref());
        let waiting =
            all.filter_map(|(id, it)| Some((*id, Loss::find(full, &it.assignment, successor)?)));
        let mut waiting = BTreeMap::from_iter(waiting.filter(is_chosen));
        let mut left_alone = Vec::new();
        if named.is_empty() {
            left_alone.extend(leave_choices(&mut waiting));
            left_alone.extend(successor.and_then(|it| leave_better_copies(full, &mut waiting, it)));
        }
        let after = with_choice(full, waiting.keys(), successor);
        Some(Selection {
            seen: view.zxid,
            orders: successions(full, after.iter(), &delays)?,
            waiting,
            left_alone,
            holds_data: full.map.as_ref()?.data.holds_data == Some(true),
        })
    })?)
}

/// Removes the partitions in which an operator has chosen a copy. Returns a note if there are any.
fn leave_choices(waiting: &mut BTreeMap<PartitionId, Loss>) -> Option<String> {
    let removed = waiting.extract_if(.., |_, loss| loss.ended_choice.is_some());
    let ids = Vec::from_iter(removed.map(|(id, _)| id));
    (!ids.is_empty()).then(|| {
        format!(
            "skipped partitions {}: an operator has chosen their copy; name them to end that choice",
            spans(&ids)
        )
    })
}

/// Removes the partitions that have a better copy than that of `successor`. Returns a note if there are any.
fn leave_better_copies(
    full: &FullMap,
    waiting: &mut BTreeMap<PartitionId, Loss>,
    successor: &str,
) -> Option<String> {
    let records = (full.partitions.iter()).filter(|(id, _)| waiting.contains_key(id));
    // The ranks do not depend on the delays.
    let orders = successions(full, records, &Delays::default())?;
    let has_better =
        |order: &Succession| (order.copies.iter()).any(|it| it.member == successor && it.rank > 1);
    let mut ids = Vec::from_iter(
        orders
            .into_iter()
            .filter(has_better)
            .flat_map(|it| it.partitions),
    );
    ids.sort_unstable();
    waiting.retain(|id, _| ids.binary_search(id).is_err());
    (!ids.is_empty()).then(|| {
        format!(
            "skipped partitions {}: they have a better copy than the one on {successor}; name them to use \
             it all the same",
            spans(&ids)
        )
    })
}

/// Returns the records of these partitions, with the operator's choice that the request leaves in them.
fn with_choice<'a>(
    full: &FullMap,
    ids: impl Iterator<Item = &'a PartitionId>,
    successor: Option<&String>,
) -> BTreeMap<PartitionId, PartitionRecord> {
    let chosen = full.members.values().find(|it| Some(&it.id) == successor);
    let changed = ids.filter_map(|id| {
        let mut record = full.partitions.get(id)?.clone();
        record.assignment.vacancy.as_mut()?.chosen = chosen.map(|it| it.member);
        Some((*id, record))
    });
    changed.collect()
}
