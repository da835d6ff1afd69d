//! The report on two policies, for people.

use serde_json::Value;

/// Maximum number of partitions or members that are shown for a difference.
const LISTED: usize = 5;

/// Describes a question on which the policies differ.
pub(super) fn difference(difference: &Value) -> Vec<String> {
    let call = part(difference, "call");
    let (what, different, items) = match call.get("plan").and_then(Value::as_str) {
        Some(trigger) => {
            let why = match trigger {
                "member" => "a change of members",
                "leave" => "the loss of a replica",
                "load" => "new loads",
                _ => "a request",
            };
            let partitions = part(call, "partitions");
            (
                format!("a plan after {why}, of {partitions} partitions"),
                part(difference, "elsewhere"),
                lines(difference, "partitions", partition),
            )
        }
        None => (
            format!("an assessment of {} sessions", part(call, "sessions")),
            part(difference, "differently"),
            lines(difference, "members", member),
        ),
    };
    let mut text = vec![format!("difference in {what}")];
    for by in ["active", "candidate"] {
        text.push(format!("  {by:<9}  {}", summary(part(difference, by))));
    }
    let listed = items.len().min(LISTED);
    text.extend(items.into_iter().take(LISTED));
    let different = different.as_u64().unwrap_or(0);
    if different > listed as u64 {
        text.push(format!("  and {} more", different - listed as u64));
    }
    text
}

fn part<'a>(object: &'a Value, name: &str) -> &'a Value {
    object.get(name).unwrap_or(&Value::Null)
}

fn lines(object: &Value, list: &str, line: fn(&Value) -> String) -> Vec<String> {
    let items = part(object, list).as_array();
    items.into_iter().flatten().map(line).collect()
}

fn summary(answer: &Value) -> String {
    if let Some(problem) = part(answer, "problem").as_str() {
        return problem.to_owned();
    }
    let count = |name: &str| part(answer, name).as_u64().unwrap_or(0);
    if part(answer, "moves").is_null() {
        let (suspects, delays) = (count("suspects"), count("delays"));
        return format!("{suspects} suspect, {delays} with a delayed expiry");
    }
    let scores = part(answer, "scores").as_array().into_iter().flatten();
    let scores = scores.map(|score| {
        let number = |name| part(score, name).as_f64().unwrap_or(0.0);
        let name = part(score, "name").as_str().unwrap_or_default();
        format!(", {name} {:.3} → {:.3}", number("before"), number("after"))
    });
    format!("{} moves{}", count("moves"), scores.collect::<String>())
}

/// Describes where a partition is, and where each policy would put it.
fn partition(partition: &Value) -> String {
    let now = names(part(partition, "now"));
    let goes = |by: &str| {
        let members = names(part(part(partition, by), "members"));
        let place = if let Some(change) = part(part(partition, by), "change").as_str() {
            change.to_owned()
        } else if members == now {
            "stays".to_owned()
        } else {
            format!("to {members}")
        };
        format!("{by} {place}{}", reason(part(partition, by)))
    };
    let (active, candidate) = (goes("active"), goes("candidate"));
    format!(
        "  partition {} on {now}: {active}, {candidate}",
        part(partition, "partition")
    )
}

/// Describes a silent member, and the decisions of both detectors.
fn member(member: &Value) -> String {
    let name = match names(part(member, "member")).as_str() {
        "none" => format!("session {}", part(member, "session")),
        name => name.to_owned(),
    };
    let seconds = |name: &str| part(member, name).as_f64().unwrap_or(0.0) / 1000.0;
    let decides = |by: &str| {
        let is = |what: &str| part(part(member, by), what).as_bool() == Some(true);
        let decision = match (is("suspects"), is("delays_expiry")) {
            (false, false) => "not suspect",
            (true, false) => "suspect",
            (false, true) => "expiry delayed",
            (true, true) => "suspect, expiry delayed",
        };
        format!("{by} {decision}{}", reason(part(member, by)))
    };
    format!(
        "  {name}, silent for {:.1} of {:.1} s: {}, {}",
        seconds("silent_ms"),
        seconds("timeout_ms"),
        decides("active"),
        decides("candidate")
    )
}

fn names(list: &Value) -> String {
    let names = list.as_array().into_iter().flatten();
    let names: Vec<&str> = names.filter_map(Value::as_str).collect();
    match names.is_empty() {
        true => "none".to_owned(),
        false => names.join(", "),
    }
}

fn reason(answer: &Value) -> String {
    match part(answer, "says").as_str() {
        None | Some("") => String::new(),
        Some(says) => format!(" ({says})"),
    }
}
