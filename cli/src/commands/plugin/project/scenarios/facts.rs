//! The lines of scenarios that give a rebalancer further facts: metadata, names, ranges, loads, failures and time.

use folkmoot_test_kernel::TestCluster;

use crate::args::duration;

/// Executes a line. Returns none if it is of another kind.
pub(super) fn act(
    cluster: &TestCluster,
    action: &str,
    words: &[&str],
) -> Option<Result<TestCluster, String>> {
    let form = match action {
        "meta" => "meta MEMBER NAME=VALUE…",
        "name" => "name PARTITION NAME",
        "load" => "load MEMBER-OR-PARTITION NUMBER",
        "fail" => "fail MEMBER PARTITION",
        "ranges" => "ranges MIN MAX",
        "key" => "key 0xHASH LOAD",
        "wait" => "wait SECONDS",
        _ => return None,
    };
    let problem = || {
        let hint = match action {
            "ranges" => "with a minimum from 1 to the maximum",
            "key" => "after the line `ranges`",
            _ => "with members that have joined and numbers of partitions that exist",
        };
        format!("write `{form}`, {hint}")
    };
    Some(change(cluster.clone(), action, words).ok_or_else(problem))
}

fn change(mut cluster: TestCluster, action: &str, words: &[&str]) -> Option<TestCluster> {
    let input = cluster.input();
    let is_member = |name: &str| input.members().values().iter().any(|it| it.name == name);
    let partition = |text: &str| text.parse().ok().filter(|it| *it < input.specs().len());
    let load = |text: &str| {
        text.parse()
            .ok()
            .filter(|it: &f64| it.is_finite() && *it >= 0.0)
    };
    Some(match (action, words) {
        ("meta", [member, entries @ ..]) if is_member(member) && !entries.is_empty() => {
            for entry in entries {
                let (name, value) = entry.split_once('=')?;
                cluster = cluster.meta(member, name, value);
            }
            cluster
        }
        ("name", [number, name]) => cluster.named(partition(number)?, name),
        ("load", [member, value]) if is_member(member) => cluster.member_load(member, load(value)?),
        ("load", [number, value]) => cluster.load(partition(number)?, load(value)?),
        ("fail", [member, number]) if is_member(member) => cluster.fail(member, partition(number)?),
        ("ranges", [min, max]) => {
            let (min, max) = min.parse::<u32>().ok().zip(max.parse().ok())?;
            (1..=max).contains(&min).then(|| cluster.ranges(min, max))?
        }
        ("key", [key, value]) if input.range_limits().is_some() => {
            cluster.key_load(hash(key)?, load(value)?)
        }
        ("wait", [time]) => {
            cluster.advance_millis(duration(time).ok()?.as_millis().try_into().ok()?)
        }
        _ => return None,
    })
}

/// Reads a hash such as `0x7f`.
pub(super) fn hash(text: &str) -> Option<u64> {
    u64::from_str_radix(text.strip_prefix("0x")?, 16).ok()
}

#[cfg(test)]
mod tests {
    use folkmoot_sdk::rebalancer::{MemberRow, MoveState, PartitionRow};

    use super::*;

    fn after(cluster: &TestCluster, line: &str) -> Result<TestCluster, String> {
        let words = Vec::from_iter(line.split(' '));
        act(cluster, words[0], &words[1..]).unwrap()
    }

    #[test]
    fn each_fact_reaches_the_input() {
        let mut cluster = TestCluster::new(2, 2);
        for line in [
            "wait 5",
            "meta b version=2 gpu=",
            "name 1 acme",
            "load b 7",
            "load 0 3",
            "fail b 0",
        ] {
            cluster = after(&cluster, line).unwrap();
        }
        let (input, b) = (cluster.input(), MemberRow(1));
        let details = input.member_details(b);
        assert_eq!(
            [input.meta(b, "version"), input.meta(b, "gpu")],
            [Some("2"), Some("")]
        );
        assert_eq!((details.failures, details.failed_ms), (1, 5_000));
        let loads = [details.load, input.spec(PartitionRow(0)).load];
        assert_eq!(loads.map(|it| it.unwrap().value), [7.0, 3.0]);
        assert_eq!(input.partition_details(PartitionRow(1)).name, "acme");
        assert_eq!(
            (input.moves()[0].to, input.moves()[0].state),
            (b, MoveState::Failed)
        );
        for line in [
            "meta c x=1",
            "meta a x",
            "name 2 x",
            "load a NaN",
            "fail a 2",
            "wait soon",
            "ranges 3 2",
            "key 0x7 1",
        ] {
            assert!(
                after(&cluster, line).unwrap_err().starts_with("write `"),
                "{line}"
            );
        }
    }

    #[test]
    fn partitions_become_ranges_with_keys() {
        let cluster = after(&TestCluster::new(2, 2), "ranges 1 9").unwrap();
        let cluster = after(&cluster, "key 0x7f 40")
            .unwrap()
            .try_check(|input| {
                let mut plan = folkmoot_sdk::rebalancer::Plan::new();
                let key = input.samples(PartitionRow(0))[0];
                plan.split(PartitionRow(0), &[key.hash], "hot");
                plan.report_hot_key(key.hash, key.load, "hot");
                Ok(plan)
            })
            .unwrap();
        for (right, wrong) in [
            ("3 partitions", "at most 2 partitions"),
            ("0x7f on a", "0x7f on b"),
            ("0x7f is hot", "0x7e is hot"),
            ("load at most 40", "load at most 39"),
        ] {
            let checked =
                [right, wrong].map(|it| super::super::placement::check(&cluster, it).is_ok());
            assert_eq!(checked, [true, false], "{right}");
        }
    }

    #[test]
    fn loads_age_and_failures_expire() {
        let mut cluster = TestCluster::new(2, 2).load(0, 3.0).member_load("b", 7.0);
        for (line, moves, failures) in [
            ("fail b 0", 1, 1),
            ("fail b 0", 1, 2),
            ("wait 599", 1, 2),
            ("wait 1", 0, 2),
            ("wait 6599", 0, 2),
            ("wait 1", 0, 0),
        ] {
            cluster = after(&cluster, line).unwrap();
            let input = cluster.input();
            let (details, now_ms) = (input.member_details(MemberRow(1)), input.request.now_ms);
            assert_eq!(
                (input.moves().len(), details.failures),
                (moves, failures),
                "{now_ms}"
            );
            let loads = [details.load, input.spec(PartitionRow(0)).load];
            assert_eq!(loads.map(|it| it.unwrap().age_ms), [now_ms; 2]);
        }
    }
}
