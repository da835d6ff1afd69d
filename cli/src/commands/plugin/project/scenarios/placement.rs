//! The lines of scenarios that select partitions: labels, and checks of where partitions are.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_test_kernel::TestCluster;

use super::facts::hash;
use super::first_word;

/// The number of partitions that a failure lists.
const LISTED: usize = 12;
const FORMS: &str = "write the replicas of each member as JSON, or PARTITIONS, then `on`, `not on` \
                     or `owned by`, and then members or a count such as `at most 2 zones`";

/// Executes `label TARGET TEXT`. The target is a member, or else a selection of partitions.
pub(super) fn label(mut cluster: TestCluster, line: &str) -> Result<TestCluster, String> {
    let (target, label) = first_word(line);
    if target.is_empty() {
        return Err("the partitions or the member are missing: write `label 0-5 acme`".to_owned());
    }
    if cluster.counts().contains_key(target) {
        // A policy sees no other label of a member.
        return Ok(cluster.with_member(target, |member| label.clone_into(&mut member.topology)));
    }
    let partitions = select(&cluster, target).map_err(|reason| match span(target) {
        Some(_) => reason,
        None => format!("there is no member {target}, and {reason}"),
    })?;
    for partition in partitions {
        cluster = cluster.label(partition, label);
    }
    Ok(cluster)
}

/// Checks a result such as `acme on 2 members` or `3 owned by a`.
pub(super) fn check(cluster: &TestCluster, expected: &str) -> Result<(), String> {
    let words = expected.split_whitespace().collect::<Vec<_>>().join(" ");
    if let Some((holds, found)) = measure(cluster, &words) {
        return holds
            .then_some(())
            .ok_or_else(|| format!("expected {words}, but found {found}"));
    }
    let split = |verb| Some((verb, words.split_once(&format!(" {verb} "))?));
    let parts = ["not on", "owned by", "on"].into_iter().find_map(split);
    let Some((verb, (selection, places))) = parts else {
        return Err(format!("cannot read the result {expected}: {FORMS}"));
    };
    let partitions = select(cluster, selection)?;
    let members_of = |partition: usize| {
        let mut members = cluster.members_of(partition);
        members.truncate(if verb == "owned by" { 1 } else { usize::MAX });
        members
    };
    let input = cluster.input();
    let zones = input.members().iter();
    let zones: BTreeMap<_, _> = zones.map(|(_, it)| (it.name.as_str(), it.zone())).collect();
    let members: BTreeSet<_> = partitions.iter().flat_map(|it| members_of(*it)).collect();
    let used: BTreeSet<_> = members
        .iter()
        .filter_map(|it| zones.get(it).copied())
        .collect();
    // Two members are no success for a tenant if half of its partitions have no place.
    let are_placed = partitions.iter().all(|it| !members_of(*it).is_empty());
    let holds = match (verb, Count::parse(places)) {
        ("not on", Some(_)) => return Err("`not on` takes the names of members".to_owned()),
        (_, Some(count)) => {
            let found = if count.of_zones { &used } else { &members }.len();
            count.range.contains(&found) && (are_placed || *count.range.end() == 0)
        }
        (_, None) => {
            let named: BTreeSet<_> = places.split(' ').collect();
            if let Some(unknown) = named.iter().find(|name| !zones.contains_key(*name)) {
                return Err(format!("there is no member {unknown}: {FORMS}"));
            }
            match verb {
                "not on" => members.is_disjoint(&named),
                _ => members == named && are_placed,
            }
        }
    };
    if holds {
        return Ok(());
    }
    let place = |partition: &usize| match members_of(*partition).join(" ") {
        members if members.is_empty() => format!("{partition} nowhere"),
        members => format!("{partition} on {members}"),
    };
    // Partitions without a place come first, because they can be the only reason.
    let mut listed = partitions.clone();
    listed.sort_by_key(|partition| !members_of(*partition).is_empty());
    let listed: Vec<_> = listed.iter().take(LISTED).map(place).collect();
    let more = if partitions.len() > LISTED {
        ", …"
    } else {
        ""
    };
    let names = |names: &BTreeSet<&str>| Vec::from_iter(names.iter().copied()).join(" ");
    Err(format!(
        "expected {words}, but found {} members [{}] in {} zones [{}]: {}{more}",
        members.len(),
        names(&members),
        used.len(),
        names(&used),
        listed.join(", "),
    ))
}

/// Evaluates `3 partitions`, `load at most 40` or `0x7f is hot`. Returns whether it holds, and the facts.
fn measure(cluster: &TestCluster, words: &str) -> Option<(bool, String)> {
    if let Some(bound) = words
        .strip_suffix(" partitions")
        .or_else(|| words.strip_suffix(" partition"))
    {
        let count = cluster.input().specs().len();
        return Some((numbers(bound)?.contains(&count), count.to_string()));
    }
    if let Some(most) = words.strip_prefix("load at most ") {
        let (most, loads) = (most.parse::<f64>().ok()?, cluster.loads());
        return Some((loads.values().all(|it| *it <= most), format!("{loads:.1?}")));
    }
    let key = hash(words.strip_suffix(" is hot")?)?;
    let hot = Vec::from_iter(cluster.plan().hot_keys().map(|it| it.hash));
    Some((hot.contains(&key), format!("the hot keys {hot:x?}")))
}

/// An expected number of members or zones.
struct Count {
    range: std::ops::RangeInclusive<usize>,
    of_zones: bool,
}

impl Count {
    fn parse(text: &str) -> Option<Self> {
        let (bound, unit) = text.rsplit_once(' ')?;
        let of_zones = match unit {
            "member" | "members" => false,
            "zone" | "zones" => true,
            _ => return None,
        };
        let range = numbers(bound)?;
        Some(Self { range, of_zones })
    }
}

/// Reads `2`, `at most 2` or `at least 2`.
fn numbers(bound: &str) -> Option<std::ops::RangeInclusive<usize>> {
    let (words, number) = bound.rsplit_once(' ').unwrap_or(("", bound));
    let number = number.parse().ok()?;
    Some(match words {
        "" => number..=number,
        "at most" => 0..=number,
        "at least" => number..=usize::MAX,
        _ => return None,
    })
}

/// Returns the partitions `N` or `N-M`, the range with a hash, or those with a label.
fn select(cluster: &TestCluster, selection: &str) -> Result<Vec<usize>, String> {
    let input = cluster.input();
    let count = input.partitions().len();
    if let Some(partition) = hash(selection).and_then(|it| cluster.partition_at(it)) {
        return Ok(vec![partition]);
    }
    if let Some((first, last)) = span(selection) {
        return match first <= last && last < count {
            true => Ok((first..=last).collect()),
            false => Err(format!(
                "{selection} is not among the {count} partitions, whose numbers begin with 0"
            )),
        };
    }
    let labelled = input.partitions().enumerate();
    let labelled = labelled.filter(|(_, partition)| partition.label == selection);
    let labelled: Vec<_> = labelled.map(|(place, _)| place).collect();
    match labelled.is_empty() {
        true => Err(format!("no partition has the label {selection}")),
        false => Ok(labelled),
    }
}

fn span(text: &str) -> Option<(usize, usize)> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    first.parse().ok().zip(last.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns six partitions on `a`, `b` and `c` in turn. `a` and `b` are in one zone.
    fn cluster() -> TestCluster {
        let lines = ["0-1 acme", "3 acme", "2 big one", "a east/1", "b east/2"];
        let cluster = TestCluster::new(3, 6);
        lines.into_iter().try_fold(cluster, label).unwrap()
    }

    #[test]
    fn members_and_zones_are_named_or_counted() {
        for (expected, holds) in [
            ("0 on a", true),
            ("0 on a b", false),
            ("acme on b \t a", true),
            ("acme on a", false),
            ("acme on 2 members", true),
            ("acme on 1 member", false),
            ("acme on 1 zone", true),
            ("acme on at least 2 zones", false),
            ("0-5 on at least 2 zones", true),
            ("0-5 on at most 2 members", false),
            ("acme on at most 2 members", true),
            ("acme not on c", true),
            ("acme not on b c", false),
            ("big one owned by c", true),
        ] {
            assert_eq!(check(&cluster(), expected).is_ok(), holds, "{expected}");
        }
    }

    #[test]
    fn only_the_first_replica_is_the_owner() {
        let cluster = TestCluster::vacant(2, 1).replicas(2).try_check(|input| {
            let members: Vec<_> = input.members().rows().collect();
            let mut plan = folkmoot_sdk::rebalancer::Plan::new();
            for partition in input.partitions() {
                plan.assign(partition.row, &members, 0, "placed");
            }
            Ok(plan)
        });
        let cluster = cluster.unwrap();
        let checked = ["0 on a b", "0 owned by a", "0 owned by b"].map(|it| check(&cluster, it));
        assert_eq!(checked.map(|it| it.is_ok()), [true, true, false]);
    }

    #[test]
    fn a_failure_says_where_the_partitions_are() {
        let failure = "expected acme on 1 member, but found 1 members [a] in 1 zones [east]: \
                       1 nowhere, 0 on a, 3 on a";
        let checked = check(&cluster().lose("b"), "acme on 1 member");
        assert_eq!(checked, Err(failure.to_owned()));
    }

    #[test]
    fn mistakes_are_named() {
        for (expected, reason) in [
            ("acne on a", "no partition has the label acne"),
            ("6 on a", "6 is not among the 6 partitions"),
            ("3-1 on a", "3-1 is not among"),
            ("acme not on d", "there is no member d"),
            ("acme on two members", "there is no member"),
            ("acme not on 2 members", "takes the names"),
            ("acme", "cannot read the result"),
        ] {
            let failure = check(&cluster(), expected).unwrap_err();
            assert!(failure.contains(reason), "{failure}");
        }
        for (line, reason) in [("", "missing"), ("d x", "no member d"), ("0-6 x", "among")] {
            let failure = label(cluster(), line).unwrap_err();
            assert!(failure.contains(reason), "{failure}");
        }
    }
}
