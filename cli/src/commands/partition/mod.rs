//! `folkmoot partition`: which member of a group owns which partition.

pub(crate) mod args;
mod backlog;
mod choice;
mod explain;
mod loss;
mod movement;
mod names;
mod picture;
mod range_text;
mod ranges;
mod replica_text;
mod setup;
mod show;
mod simulate;
mod svg;
mod terminal;
mod waits;

use std::time::Duration;

use folkmoot_admin::inspect::maps::{FullMap, Routed};
use folkmoot_admin::inspect::replicas::raised_minimum;
use folkmoot_client::{
    Group, Layout, MapConfig, MoveView, OnLoss, PartitionChange, PartitionMap, PluginUser,
    PolicyConfig, Session, Zxid,
};
use serde::Serialize;
use serde_json::Value;

use crate::args::Global;
use crate::components;
use crate::connect::{Interrupts, with_session_or_stale};
use crate::failure::{Code, Failure};
use crate::ui::{Changed, Output, note};
use args::{Create, OnePartition, Options, Partition, Policy, Set};
pub(crate) use show::maps;

/// The time for which `configure` waits for the first plan of a new policy.
const FIRST_PLAN: Duration = Duration::from_secs(10);

pub(crate) async fn run(global: &Global, command: Partition, out: Output) -> Result<(), Failure> {
    if let Partition::Simulate(arguments) = &command {
        return simulate::simulate(arguments, out);
    }
    if let Partition::Map(arguments) = &command
        && arguments.watch
    {
        return show::watch(global, arguments, out).await;
    }
    let is_local_read = matches!(
        command,
        Partition::Map(_) | Partition::List | Partition::Explain { .. } | Partition::Route { .. }
    );
    let body = async |session: &_, out: Output| operate(session, command, out).await;
    with_session_or_stale(global, Interrupts::End, is_local_read, body).await
}

async fn operate(session: &Session, command: Partition, out: Output) -> Result<(), Failure> {
    let map = |group: &str| PartitionMap::new(session, group);
    match command {
        Partition::Create(arguments) => create(session, arguments, out).await,
        Partition::Add(arguments) => names::add(session, arguments, out).await,
        Partition::Drop(arguments) => names::drop(session, arguments, out).await,
        Partition::List => show::list(session, out).await,
        Partition::Map(arguments) => show::map(session, &arguments, out).await,
        Partition::Plan { group, policy } => plan(session, &group, policy, out).await,
        Partition::Explain { group, partition } => {
            explain::explain(session, &group, partition, out).await
        }
        Partition::Move {
            group,
            partition,
            members,
        } => movement::begin(session, &group, partition, members, out).await,
        Partition::Cancel { chosen, move_id } => cancel(session, chosen, move_id, out).await,
        Partition::AcceptLoss(arguments) => loss::accept(session, arguments, out).await,
        Partition::Freeze(chosen) => freeze(session, &chosen, true, out).await,
        Partition::Unfreeze(chosen) => freeze(session, &chosen, false, out).await,
        Partition::Approve { group } => {
            let zxid = map(&group).approve().await?;
            print_change(&group, "approved the plans of the policy", zxid, out)
        }
        Partition::Split(arguments) => ranges::split(session, arguments, out).await,
        Partition::Merge(arguments) => ranges::merge(session, arguments, out).await,
        Partition::Pin {
            group,
            partitions,
            to,
        } => {
            let text = match &to {
                Some(member) => format!("pinned to {member}"),
                None => "unpinned".to_owned(),
            };
            let change = PartitionChange {
                pin: Some(to),
                ..PartitionChange::default()
            };
            let partitions = choice::ids(&map(&group), &partitions).await?;
            let zxid = map(&group).change(partitions, change).await?;
            print_change(&group, &text, zxid, out)
        }
        Partition::Set(arguments) => set(session, arguments, out).await,
        Partition::Configure { group, options } => {
            configure(session, &group, options, "changed the configuration", out).await
        }
        Partition::Rollback { group } => roll_back(session, &group, out).await,
        Partition::Remove { group } => {
            let zxid = map(&group).remove().await?;
            print_change(&group, "removed the partition map", zxid, out)
        }
        Partition::Route { group, keys } => route(session, &group, &keys, out).await,
        Partition::Simulate(_) => unreachable!("it needs no session"),
    }
}

fn print_change(group: &str, text: &str, zxid: Zxid, out: Output) -> Result<(), Failure> {
    out.print_at(&format!("{group}: {text}"), zxid, Changed::Group { group })
}

async fn cancel(
    session: &Session,
    OnePartition { group, partition }: OnePartition,
    move_id: Option<u64>,
    out: Output,
) -> Result<(), Failure> {
    let map = PartitionMap::new(session, &group);
    let view = map.view().await?;
    let partition = choice::id(&view, partition)?;
    let present = view
        .partition(partition)
        .and_then(|it| it.movement.as_ref());
    if let Some(expected) = move_id
        && present.is_none_or(|movement| movement.id.0 != expected)
    {
        // The record does not show whether this is the same move.
        let text = match present.filter(|it| !it.is_catch_up() && !it.target.is_empty()) {
            Some(MoveView { id, target, .. }) => format!(
                "partition {partition} is moving to {} under another id, so nothing was cancelled: a \
                 new owner changes the id of a move. To cancel this one, pass --move {id}",
                target.join(", ")
            ),
            None => format!("move {expected} has ended, so nothing was cancelled"),
        };
        return Err(Code::GuardFailed.because(text));
    }
    // A leader of an earlier release would drop the replica that catches up.
    if present.is_some_and(MoveView::is_catch_up) {
        let text = format!("partition {partition} only catches up, so nothing was cancelled");
        return print_change(&group, &text, view.zxid, out);
    }
    let zxid = map.cancel_move(partition).await?;
    let text = format!("cancelled the move of partition {partition}");
    print_change(&group, &text, zxid, out)
}

async fn create(session: &Session, arguments: Create, out: Output) -> Result<(), Failure> {
    let limits = ranges::limits(None, &arguments.options)?;
    if limits.is_some() && arguments.ranges.is_none() {
        return Err(Failure::configuration(
            "names cannot be split or merged: use --ranges, or omit the limits",
        ));
    }
    let layout = match arguments.ranges {
        Some(count) => Layout::Ranges(count),
        None => Layout::Names(arguments.name),
    };
    let (group, partitions) = (&arguments.group, layout.count());
    let before = (&MapConfig::default(), OnLoss::default());
    let (mut call, config) = setup::request(session, group, before, arguments.options).await?;
    (call.map.layout, call.map.only_new) = (Some(layout), true);
    let map = PartitionMap::new(session, group);
    let (zxid, _) = setup::send(&map, call, config, [None, limits]).await?;
    let plural = if partitions == 1 { "" } else { "s" };
    let text = format!("{group}: created a map of {partitions} partition{plural}");
    out.print_at(&text, zxid, Changed::Map { group, partitions })
}

#[derive(Serialize)]
struct Configured<'a> {
    group: &'a str,
    /// Why the policy is stopped.
    breaker: Option<String>,
}

async fn roll_back(session: &Session, group: &str, out: Output) -> Result<(), Failure> {
    // A missing map has its own error.
    PartitionMap::new(session, group).view().await?;
    let subject = format!("the partition map of {group}");
    let (choice, label) =
        components::previous::find(session, PluginUser::Map(group), &subject).await?;
    let (digest, policy_config) = choice
        .map(|it| (it.digest.to_string(), it.configuration))
        .unzip();
    let options = Options {
        policy: Policy {
            policy: digest.or_else(|| Some("none".to_owned())),
            policy_config,
        },
        ..Options::default()
    };
    let done = format!("rolled the policy back to {label}");
    configure(session, group, options, &done, out).await
}

async fn configure(
    session: &Session,
    group: &str,
    options: Options,
    done: &str,
    out: Output,
) -> Result<(), Failure> {
    let map = PartitionMap::new(session, group);
    let mut changes = map.watch().await?;
    let before = changes.read(|full| Some(full.map.as_ref()?.config.clone()))?;
    let limits_before = map.range_limits().await?;
    let limits = ranges::limits(limits_before, &options)?;
    let on_loss = map.on_loss().await?;
    let (call, config) = setup::request(session, group, (&before, on_loss), options).await?;
    let plans_again =
        config.policy != before.policy || config.approval_percent != before.approval_percent;
    let warning = changes.read(|full| Some(raised_minimum(full, &config, call.data)))?;
    let (zxid, has_changed) = setup::send(&map, call, config, [limits_before, limits]).await?;
    if let Some(warning) = warning {
        note(format!("warning: {warning}"));
    }
    let awaits_plan = |full: &FullMap| {
        let record = full.map.as_ref()?;
        let mut partitions = full.partitions.values();
        let is_asked = plans_again
            && record.config.policy.is_some()
            && partitions.any(|partition| !partition.assignment.is_dropping());
        let is_behind = has_changed && record.changed < zxid;
        Some(is_behind || (is_asked && !record.approved && record.breaker.is_none()))
    };
    // The change has succeeded, so a failure to observe its effect is not the command's.
    let planned = tokio::time::timeout(FIRST_PLAN, async {
        while changes.read(awaits_plan)? {
            changes.changed().await?;
        }
        changes.read(|full| Some(full.map.as_ref()?.breaker.clone()))
    });
    let breaker = planned.await.ok().and_then(Result::ok);
    let (plan, approve) = (
        format!("`folkmoot partition plan {group}`"),
        format!("`folkmoot partition approve {group}`"),
    );
    let remark = match &breaker {
        Some(None) => String::new(),
        Some(Some(breaker)) if breaker.awaits_approval => {
            let moves = folkmoot_proto::released::without_advice(breaker);
            format!("; the policy waits for approval, because {moves}: see {plan}, then {approve}")
        }
        Some(Some(breaker)) => format!(
            "; the policy is stopped until {approve}: {}",
            breaker.reason
        ),
        None => format!(
            "; the policy has no plan yet: `folkmoot partition map {group}` shows whether it needs \
             approval"
        ),
    };
    let text = format!("{group}: {done}{remark}");
    let breaker = breaker.flatten().map(|breaker| breaker.reason);
    out.print_at(&text, zxid, Configured { group, breaker })
}

/// Returns the policy that the options name, or else the one `before`.
async fn chosen(
    session: &Session,
    before: Option<PolicyConfig>,
    options: Policy,
) -> Result<Option<PolicyConfig>, Failure> {
    let digest = match options.policy.as_deref() {
        None => before.as_ref().map(|choice| choice.digest),
        Some("none") => None,
        Some(name) => Some(components::find_policy(session, before.as_ref(), name).await?),
    };
    match (digest, options.policy_config) {
        (None, Some(_)) => Err(Failure::configuration(
            "--config needs a policy: name one with --policy",
        )),
        (None, None) => Ok(None),
        (Some(digest), given) => Ok(Some(PolicyConfig {
            digest,
            configuration: match given {
                Some(given) => given,
                None => components::kept_configuration(session, before, digest).await?,
            },
        })),
    }
}

async fn freeze(
    session: &Session,
    chosen: &args::MapOrPartitions,
    frozen: bool,
    out: Output,
) -> Result<(), Failure> {
    let map = PartitionMap::new(session, &chosen.group);
    let zxid = if chosen.partitions.is_empty() {
        map.freeze(frozen).await?
    } else {
        let change = PartitionChange {
            frozen: Some(frozen),
            ..PartitionChange::default()
        };
        let partitions = choice::ids(&map, &chosen.partitions).await?;
        map.change(partitions, change).await?
    };
    let text = if frozen { "frozen" } else { "unfrozen" };
    print_change(&chosen.group, text, zxid, out)
}

async fn set(session: &Session, arguments: Set, out: Output) -> Result<(), Failure> {
    let Set { weight, allow, .. } = arguments;
    let change = PartitionChange {
        weights: (!weight.is_empty()).then_some(weight),
        move_cost: arguments.move_cost,
        allowed: (arguments.allow_all || !allow.is_empty()).then_some(allow),
        ..PartitionChange::default()
    };
    let map = PartitionMap::new(session, &arguments.group);
    let partitions = choice::ids(&map, &arguments.partitions).await?;
    let mut zxid = Zxid::ZERO;
    if let Some(label) = arguments.label {
        zxid = map.label(partitions.clone(), label).await?;
    }
    if change != PartitionChange::default() {
        zxid = map.change(partitions, change).await?;
    }
    print_change(&arguments.group, "changed the partitions", zxid, out)
}

async fn plan(session: &Session, group: &str, policy: Policy, out: Output) -> Result<(), Failure> {
    let map = PartitionMap::new(session, group);
    let is_none = policy.policy.as_deref() == Some("none");
    let choice = if policy.policy.is_some() || policy.policy_config.is_some() {
        chosen(session, map.view().await?.config.policy, policy).await?
    } else {
        None
    };
    let has_policy = async || Ok::<_, Failure>(map.view().await?.config.policy.is_some());
    let text = match is_none && has_policy().await? {
        true => map.plan_without_policy().await?,
        false => map.plan(choice).await?,
    };
    let plan: Value = serde_json::from_str(&text).map_err(|error| {
        let text = format!("the plan is not JSON ({error}): {text}");
        Code::BadPlan.because(text)
    })?;
    if let Some(problem) = plan.get("problem").and_then(Value::as_str) {
        return Err(Code::NoPlan.because(problem));
    }
    // Only the kernel's own plan leaves these moves out.
    let moves = plan.get("moves").and_then(Value::as_array);
    let mut moves = moves.into_iter().flatten();
    if moves.any(|step| step["reason"] == "balance") && map.view().await?.frozen {
        note(format!(
            "the map is frozen, so no move for balance begins: `folkmoot partition unfreeze {group}` \
             allows them"
        ));
    }
    out.print_lines(plan_text(&plan), &plan)
}

/// Formats a plan: each move, split and merge with its reason, the scores, and the total cost.
fn plan_text(plan: &Value) -> Vec<String> {
    let text = |object: &Value, field: &str| match object.get(field) {
        None | Some(Value::Null) => "none".to_owned(),
        Some(Value::String(text)) => text.clone(),
        Some(Value::Array(texts)) => {
            let texts = texts.iter().filter_map(Value::as_str);
            texts.collect::<Vec<_>>().join(", ")
        }
        Some(value) => value.to_string(),
    };
    let list = |field| {
        plan.get(field)
            .and_then(Value::as_array)
            .into_iter()
            .flatten()
    };
    let mut lines = Vec::new();
    for step in list("moves") {
        let fields = ["partition", "from", "to", "reason", "says"];
        let [partition, from, to, reason, comment] = fields.map(|field| text(step, field));
        let why = match comment.as_str() {
            "" | "none" => reason,
            comment => format!("{reason}: {comment}"),
        };
        lines.push(format!("partition {partition} from {from} to {to} ({why})"));
    }
    let (moves, cost, unplaced) = (lines.len(), text(plan, "cost"), text(plan, "unplaced"));
    let why = |step: &Value| match step.get("says").and_then(Value::as_str) {
        None | Some("") => String::new(),
        Some(comment) => format!(" ({comment})"),
    };
    for (kind, verb, subject, link, object) in [
        ("splits", "split partition", "partition", "at", "points"),
        ("merges", "merge partition", "partition", "with", "into"),
        ("hot", "hot key: hash", "hash", "with load", "load"),
    ] {
        lines.extend(list(kind).map(|step| {
            let (subject, object) = (text(step, subject), text(step, object));
            format!("{verb} {subject} {link} {object}{}", why(step))
        }));
    }
    let ranges = match (list("splits").count(), list("merges").count()) {
        (0, 0) => String::new(),
        (splits, merges) => format!("; {splits} would be split, and {} merged", 2 * merges),
    };
    let reasons = list("unplaced_because").filter_map(Value::as_str);
    lines.extend(
        reasons
            .filter(|it| !it.is_empty())
            .map(|it| format!("not placed: {it}")),
    );
    for score in list("scores") {
        let [before, after] = ["before", "after"].map(|field| {
            let number = score.get(field).and_then(Value::as_f64);
            number.map_or_else(
                || text(score, field),
                |it| format!("{:?}", (it * 1e4).round() / 1e4),
            )
        });
        let name = text(score, "name");
        lines.push(format!("{name}: {before} before, {after} after"));
    }
    lines.push(format!(
        "{moves} partitions would change, at a cost of {cost}; {unplaced} would have too few replicas{ranges}"
    ));
    lines
}

async fn route(
    session: &Session,
    group: &str,
    keys: &[String],
    out: Output,
) -> Result<(), Failure> {
    let router = Group::new(session, group).router().await?;
    let routes = keys.iter().map(|key| Routed::find(&router, group, key));
    let routes = routes.collect::<Result<Vec<_>, _>>()?;
    let headings = ["KEY", "PARTITION", "OWNER", "ADDRESS", "FOLLOWERS"];
    out.list(headings, &routes, |Routed { routed, route }| {
        let owner = route.owner.as_ref();
        let followers = route.followers.iter().map(|member| member.id.as_str());
        [
            routed.to_string(),
            route.partition.to_string(),
            owner.map_or_else(|| "none".to_owned(), |owner| owner.id.clone()),
            owner.map_or_else(String::new, |owner| owner.address.clone()),
            followers.collect::<Vec<_>>().join(" "),
        ]
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_plan_lists_splits_merges_and_hot_keys() {
        let plan = json!({
            "splits": [{ "partition": 3, "points": ["0a", "0b"], "says": "hot" }],
            "merges": [{ "partition": 4, "into": 5, "says": "" }],
            "hot": [{ "hash": "0a", "load": 9, "says": "too hot" }],
            "cost": 0,
            "unplaced": 0,
        });
        let expected = "\
split partition 3 at 0a, 0b (hot)
merge partition 4 with 5
hot key: hash 0a with load 9 (too hot)
0 partitions would change, at a cost of 0; 0 would have too few replicas; 1 would be split, and 2 merged";
        assert_eq!(plan_text(&plan).join("\n"), expected);
    }

    #[test]
    fn a_plan_lists_reasons_and_cost() {
        let plan = json!({
            "moves": [
                { "partition": 3, "from": "w1", "to": ["w2", "w3"], "reason": "balance", "says": "w1 has more" },
                { "partition": 4, "from": null, "to": ["w2"], "reason": "recovery", "says": "" },
            ],
            "cost": 7,
            "unplaced": 1,
            "scores": [{ "name": "spread", "before": 1.250_000_000_1, "after": 1.0 }],
        });
        let expected = "\
partition 3 from w1 to w2, w3 (balance: w1 has more)
partition 4 from none to w2 (recovery)
spread: 1.25 before, 1.0 after
2 partitions would change, at a cost of 7; 1 would have too few replicas";
        assert_eq!(plan_text(&plan).join("\n"), expected);
    }
}
