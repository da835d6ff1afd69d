//! `folkmoot partition`: which member of a group owns which partition.

pub(crate) mod args;
mod picture;
mod show;
mod simulate;
mod svg;
mod terminal;

use std::time::Duration;

use folkmoot_client::{
    Digest, Explanation, Group, Layout, MapConfig, PartitionChange, PartitionId, PartitionKey,
    PartitionMap, PartitionView, PolicyConfig, Route, Session, Zxid,
};
use serde_json::{Value, json};

use crate::args::Global;
use crate::commands::plugin;
use crate::connect::{Interrupts, with_session};
use crate::failure::{Failure, REFUSED};
use crate::renamed::with_former_key;
use crate::ui::Output;
use args::{Create, Options, Partition, Policy, Set};

pub(crate) async fn run(global: &Global, command: Partition, out: Output) -> Result<(), Failure> {
    if let Partition::Simulate(arguments) = &command {
        return simulate::simulate(arguments, out);
    }
    let body = async |session: &_| operate(session, command, out).await;
    with_session(global, Interrupts::End, body).await
}

async fn operate(session: &Session, command: Partition, out: Output) -> Result<(), Failure> {
    let map = |group: &str| PartitionMap::new(session, group);
    match command {
        Partition::Create(arguments) => create(session, arguments, out).await,
        Partition::List => show::list(session, out).await,
        Partition::Map(arguments) => show::map(session, &arguments, out).await,
        Partition::Plan { group, policy } => plan(session, &group, policy, out).await,
        Partition::Explain { group, partition } => {
            let explained = map(&group).explain(PartitionId(partition)).await?;
            let document = with_former_key(json!(explained), "reasons_against", "not");
            out.print_lines(explanation(&group, &explained), &document)
        }
        Partition::Move {
            group,
            partition,
            members,
        } => {
            let to = members.join(", ");
            let zxid = map(&group).move_to(PartitionId(partition), members).await?;
            print_change(
                &group,
                &format!("moving partition {partition} to {to}"),
                zxid,
                out,
            )
        }
        Partition::Cancel(of) => {
            let zxid = map(&of.group)
                .cancel_move(PartitionId(of.partition))
                .await?;
            print_change(
                &of.group,
                &format!("cancelled the move of partition {}", of.partition),
                zxid,
                out,
            )
        }
        Partition::Freeze(of) => freeze(&map(&of.group), &of, true, out).await,
        Partition::Unfreeze(of) => freeze(&map(&of.group), &of, false, out).await,
        Partition::Approve { group } => {
            let zxid = map(&group).approve().await?;
            print_change(&group, "approved the plans of the policy", zxid, out)
        }
        Partition::Split(of) => {
            let zxid = map(&of.group).split(PartitionId(of.partition)).await?;
            print_change(
                &of.group,
                &format!("split partition {}", of.partition),
                zxid,
                out,
            )
        }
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
            let partitions = args::partitions(&partitions);
            let zxid = map(&group).change(partitions, change).await?;
            print_change(&group, &text, zxid, out)
        }
        Partition::Set(arguments) => set(session, arguments, out).await,
        Partition::Configure { group, options } => {
            let map = map(&group);
            let before = map.view().await?.config;
            let config = configured(session, before.clone(), options).await?;
            if let Some(choice) = &config.policy
                && config.policy != before.policy
            {
                session.check_policy(choice.clone()).await?;
            }
            let zxid = map.configure(config).await?;
            print_change(&group, "changed the configuration", zxid, out)
        }
        Partition::Remove { group } => {
            let zxid = map(&group).remove().await?;
            print_change(&group, "removed the partition map", zxid, out)
        }
        Partition::Route { group, keys } => route(session, &group, &keys, out).await,
        Partition::Simulate(_) => unreachable!("it needs no session"),
    }
}

fn print_change(group: &str, text: &str, zxid: Zxid, out: Output) -> Result<(), Failure> {
    let document = json!({ "group": group, "zxid": zxid });
    out.print(&format!("{group}: {text}"), &document)
}

async fn create(session: &Session, arguments: Create, out: Output) -> Result<(), Failure> {
    let layout = match arguments.ranges {
        Some(count) => Layout::Ranges(count),
        None => Layout::Names(arguments.name),
    };
    let count = layout.count();
    let config = configured(session, MapConfig::default(), arguments.options).await?;
    let group = arguments.group;
    let zxid = PartitionMap::new(session, &group)
        .create(config, layout)
        .await?;
    let document = json!({ "group": group, "partitions": count, "zxid": zxid });
    out.print(
        &format!("{group}: created a map of {count} partitions"),
        &document,
    )
}

/// Returns the configuration with the given options applied.
async fn configured(
    session: &Session,
    mut config: MapConfig,
    options: Options,
) -> Result<MapConfig, Failure> {
    let millis = |time: Duration| (time.as_secs_f64() * 1000.0).round() as u64;
    let set = |at: &mut u32, to: Option<u32>| *at = to.unwrap_or(*at);
    let time = |at: &mut u64, to: Option<Duration>| *at = to.map_or(*at, millis);
    set(&mut config.replicas, options.replicas);
    set(&mut config.moves_in_flight_max, options.max_moves);
    set(
        &mut config.member_moves_in_flight_max,
        options.max_moves_per_member,
    );
    set(&mut config.balance_per_minute, options.balance_per_minute);
    set(&mut config.recovery_per_minute, options.recovery_per_minute);
    set(&mut config.approval_percent, options.approval_percent);
    time(&mut config.offline_delay_ms, options.offline_delay);
    time(&mut config.prepare_timeout_ms, options.prepare_timeout);
    time(&mut config.revoke_timeout_ms, options.revoke_timeout);
    time(&mut config.min_residence_ms, options.min_residence);
    config.readiness = options.readiness.unwrap_or(config.readiness);
    config.policy = chosen(session, config.policy, options.policy).await?;
    Ok(config)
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
        Some(name) => Some(plugin::find_or_install(session, name).await?),
    };
    let kept = |digest: Digest| {
        let same = before.filter(|choice| choice.digest == digest);
        same.map(|choice| choice.configuration)
    };
    match (digest, options.policy_config) {
        (None, Some(_)) => Err(Failure::configuration(
            "--policy-config needs a policy: name one with --policy",
        )),
        (None, None) => Ok(None),
        (Some(digest), given) => Ok(Some(PolicyConfig {
            digest,
            configuration: given.or_else(|| kept(digest)).unwrap_or_default(),
        })),
    }
}

async fn freeze(
    map: &PartitionMap,
    of: &args::MapOrPartitions,
    frozen: bool,
    out: Output,
) -> Result<(), Failure> {
    let zxid = if of.partitions.is_empty() {
        map.freeze(frozen).await?
    } else {
        let change = PartitionChange {
            frozen: Some(frozen),
            ..PartitionChange::default()
        };
        map.change(args::partitions(&of.partitions), change).await?
    };
    let text = if frozen { "frozen" } else { "unfrozen" };
    print_change(&of.group, text, zxid, out)
}

async fn set(session: &Session, arguments: Set, out: Output) -> Result<(), Failure> {
    let Set {
        group,
        partitions,
        weight,
        move_cost,
        label,
        allow,
        allow_all,
    } = arguments;
    let change = PartitionChange {
        weights: (!weight.is_empty()).then_some(weight),
        move_cost,
        allowed: (allow_all || !allow.is_empty()).then_some(allow),
        ..PartitionChange::default()
    };
    let partitions = args::partitions(&partitions);
    let map = PartitionMap::new(session, &group);
    let mut zxid = Zxid::ZERO;
    if let Some(label) = label {
        zxid = map.label(partitions.clone(), label).await?;
    }
    if change != PartitionChange::default() {
        zxid = map.change(partitions, change).await?;
    }
    print_change(&group, "changed the partitions", zxid, out)
}

async fn plan(session: &Session, group: &str, policy: Policy, out: Output) -> Result<(), Failure> {
    let map = PartitionMap::new(session, group);
    let choice = if policy.policy.is_some() || policy.policy_config.is_some() {
        chosen(session, map.view().await?.config.policy, policy).await?
    } else {
        None
    };
    let text = map.plan(choice).await?;
    let plan: Value = serde_json::from_str(&text).map_err(|error| {
        Failure::new(
            REFUSED,
            "bad-plan",
            format!("the plan is not JSON ({error}): {text}"),
        )
    })?;
    if let Some(problem) = plan.get("problem").and_then(Value::as_str) {
        return Err(Failure::new(REFUSED, "no-plan", problem));
    }
    out.print_lines(plan_text(&plan), &plan)
}

/// Formats a plan: each move with its reason, the scores, and the total cost.
fn plan_text(plan: &Value) -> Vec<String> {
    let text = |of: &Value, field: &str| {
        let value = of.get(field);
        match value {
            None | Some(Value::Null) => "none".to_owned(),
            Some(Value::String(text)) => text.clone(),
            Some(Value::Array(texts)) => {
                let texts = texts.iter().filter_map(Value::as_str);
                texts.collect::<Vec<_>>().join(", ")
            }
            Some(value) => value.to_string(),
        }
    };
    let moves = plan.get("moves").and_then(Value::as_array);
    let moves = moves.map(Vec::as_slice).unwrap_or_default();
    let mut lines: Vec<String> = moves
        .iter()
        .map(|of| {
            let comment = match text(of, "says") {
                comment if comment.is_empty() || comment == "none" => String::new(),
                comment => format!(": {comment}"),
            };
            format!(
                "partition {} from {} to {} ({}{comment})",
                text(of, "partition"),
                text(of, "from"),
                text(of, "to"),
                text(of, "reason"),
            )
        })
        .collect();
    let scores = plan.get("scores").and_then(Value::as_array);
    for score in scores.into_iter().flatten() {
        let (before, after) = (text(score, "before"), text(score, "after"));
        lines.push(format!(
            "{}: {before} before, {after} after",
            text(score, "name")
        ));
    }
    lines.push(format!(
        "{} partitions would change, at a cost of {}; {} would have too few replicas",
        moves.len(),
        text(plan, "cost"),
        text(plan, "unplaced"),
    ));
    lines
}

fn explanation(group: &str, explained: &Explanation) -> Vec<String> {
    let Explanation {
        partition, members, ..
    } = explained;
    let mut lines = vec![format!(
        "partition {} of {group}: {}",
        partition.partition,
        key(&partition.key)
    )];
    lines.push(format!("owner     {}", owner(partition)));
    let replicas = partition.replicas.iter().map(|replica| {
        let is = match (replica.lives, replica.ready) {
            (false, _) => "gone",
            (true, true) => "ready",
            (true, false) => "catching up",
        };
        format!("{} {is}", replica.member)
    });
    lines.push(format!(
        "replicas  {}",
        replicas.collect::<Vec<_>>().join(", ")
    ));
    if let Some(movement) = &partition.movement {
        let (to, why) = (movement.target.join(", "), movement.reason.name());
        let phase = json!(movement.phase);
        let phase = phase.as_str().unwrap_or_default();
        lines.push(format!(
            "moving    to {to}: {phase}, {why}, move {}",
            movement.id
        ));
    }
    let weights: Vec<String> = partition.weights.iter().map(u64::to_string).collect();
    lines.push(format!(
        "weight    {}, move cost {}",
        weights.join(","),
        partition.move_cost
    ));
    if !partition.label.is_empty() {
        lines.push(format!("label     {}", partition.label));
    }
    if let Some(pin) = &partition.pin {
        lines.push(format!("pinned    to {pin}"));
    }
    if !partition.allowed.is_empty() {
        lines.push(format!("allowed   {}", partition.allowed.join(", ")));
    }
    if partition.frozen {
        lines.push("frozen    the policy cannot move it".to_owned());
    }
    lines.extend(members.iter().map(|member| {
        let has = member
            .has
            .map_or_else(String::new, |has| format!(" ({has})"));
        match member.reasons_against.as_slice() {
            [] => format!("  {}{has} can own it", member.member),
            not => format!("  {}{has} cannot own it: {}", member.member, not.join("; ")),
        }
    }));
    lines
}

fn key(key: &PartitionKey) -> String {
    match key {
        PartitionKey::Range { first, last } => format!("hashes {first:016x} to {last:016x}"),
        PartitionKey::Name(name) => format!("named {name}"),
    }
}

fn owner(partition: &PartitionView) -> String {
    let why = partition.why.name();
    match &partition.owner {
        None => "none yet".to_owned(),
        Some(owner) if owner.lives => {
            format!("{}, token {}, reason {why}", owner.member, owner.token)
        }
        Some(owner) => format!("none: {}, the last owner, is gone", owner.member),
    }
}

async fn route(
    session: &Session,
    group: &str,
    keys: &[String],
    out: Output,
) -> Result<(), Failure> {
    let router = Group::new(session, group).router().await?;
    if router.layout() == Zxid::ZERO {
        let text = format!("{group} has no partition map");
        return Err(Failure::new(REFUSED, "unknown-map", text));
    }
    let mut rows = Vec::new();
    let mut documents = Vec::new();
    for key in keys {
        let Some(route) = router.route(key) else {
            let text = format!("{group} has no partition for {key:?}");
            return Err(Failure::new(REFUSED, "unknown-partition", text));
        };
        rows.push(routed(key, &route));
        let mut document = json!(route);
        if let Some(fields) = document.as_object_mut() {
            fields.insert("routed".to_owned(), json!(key));
        }
        documents.push(document);
    }
    let headings = ["KEY", "PARTITION", "OWNER", "ADDRESS", "FOLLOWERS"];
    out.table(&headings, &rows, &documents)
}

fn routed(key: &str, route: &Route) -> Vec<String> {
    let owner = route.owner.as_ref();
    let followers: Vec<&str> = route.followers.iter().map(|of| of.id.as_str()).collect();
    vec![
        key.to_owned(),
        route.partition.to_string(),
        owner.map_or_else(|| "none".to_owned(), |owner| owner.id.clone()),
        owner.map_or_else(String::new, |owner| owner.address.clone()),
        followers.join(" "),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_lists_reasons_and_cost() {
        let plan = json!({
            "moves": [
                { "partition": 3, "from": "w1", "to": ["w2", "w3"], "reason": "balance", "says": "w1 has more" },
                { "partition": 4, "from": null, "to": ["w2"], "reason": "recovery", "says": "" },
            ],
            "cost": 7,
            "unplaced": 1,
            "scores": [{ "name": "spread", "before": 1.25, "after": 1.0 }],
        });
        let expected = "\
partition 3 from w1 to w2, w3 (balance: w1 has more)
partition 4 from none to w2 (recovery)
spread: 1.25 before, 1.0 after
2 partitions would change, at a cost of 7; 1 would have too few replicas";
        assert_eq!(plan_text(&plan).join("\n"), expected);
    }
}
