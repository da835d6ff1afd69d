//! `auto-shard` meets its goals on the kernel, with noisy samples.

use folkmoot_auto_shard::AutoShard;
use folkmoot_sdk::rebalancer::{Input, PartitionRow, Plan, Rebalancer};
use folkmoot_trials::rebalancing::{Options, Planner};
use folkmoot_trials::sharding::{Measures, POLICIES, TRACES, Trace, run};

fn play(trace: &str, name: &str, policy: &mut Planner<'_>) -> Measures {
    let options = Options {
        members: 6,
        partitions: 24,
        seed: 1,
    };
    let trace = Trace::new(
        TRACES.into_iter().find(|it| it.0 == trace).unwrap(),
        &options,
    );
    let measures = Measures {
        history: Vec::new(),
        ..run(&trace, name, policy)
    };
    assert_eq!(measures.first_refusal, None);
    measures
}

fn play_configured(trace: &str, configuration: &str) -> Measures {
    let mut policy = AutoShard::default();
    policy.configure(configuration.as_bytes()).unwrap();
    play(trace, "auto-shard", &mut |input| policy.plan(input))
}

/// Checks the goals that hold for each lasting skew, and returns the results of `auto-shard`.
fn judge(trace: &str) -> Measures {
    let [own, model] = ["auto-shard", "slicer-model"].map(|name| {
        let (_, policy) = POLICIES.into_iter().find(|it| it.0 == name).unwrap();
        let measures = play(trace, name, &mut policy());
        assert!(
            measures.steady <= (1.05 * measures.bound).max(1.2),
            "{measures:?}"
        );
        measures
    });
    assert!(own.keys_moved < model.keys_moved, "{own:?} {model:?}");
    assert_eq!(own.late_changes, 0, "{own:?}");
    own
}

#[test]
fn partitions_follow_a_moving_hot_spot() {
    assert_eq!(judge("moving-spot").hot_keys, 0);
}

#[test]
fn a_hot_key_gets_a_partition_and_a_report() {
    assert_eq!(judge("hot-key").hot_keys, 1);
}

#[test]
fn members_that_join_in_turn_share_the_load_and_the_data() {
    let own = play_configured("joins", "");
    assert!(own.steady <= 1.2 && own.fullest <= 1.3, "{own:?}");
    assert_eq!(own.late_changes, 0, "{own:?}");
}

#[test]
fn partitions_do_not_chase_sequential_keys() {
    let [own, hasty] = ["", r#"{"reports":1}"#].map(|it| play_configured("sequential-keys", it));
    assert!(10 * own.moves < hasty.moves, "{own:?} {hasty:?}");
    assert!(own.busiest < 1.05 * hasty.busiest, "{own:?} {hasty:?}");
}

#[test]
fn a_policy_gets_the_earlier_loads_that_members_have_reported() {
    let (row, mut seen) = (PartitionRow(0), Vec::new());
    play("hot-key", "observer", &mut |input| {
        // A component gets its input as tables.
        let input = Input::from_tables(&input.to_tables()).unwrap();
        let earlier = input.partition_details(row).earlier_loads.clone();
        seen.extend(input.spec(row).load.map(|it| (it.value, earlier.unwrap())));
        Ok(Plan::new())
    });
    assert!(seen[0].1.len() < 5, "{seen:?}");
    assert_eq!(seen.last().unwrap().1.len(), 5);
    for pair in seen.windows(2) {
        assert!(pair[1].1.contains(&pair[0].0), "{pair:?}");
    }
}
