//! `auto-shard` meets its goals on the kernel, with noisy samples.

use folkmoot_trials::rebalancing::Options;
use folkmoot_trials::sharding::{Measures, POLICIES, TRACES, Trace, run};

/// Checks the goals that hold for each trace, and returns the results of `auto-shard`.
fn judge(trace: &str) -> Measures {
    let options = Options {
        members: 6,
        partitions: 24,
        seed: 1,
    };
    let trace = Trace::new(
        TRACES.into_iter().find(|it| it.0 == trace).unwrap(),
        &options,
    );
    let [own, model] = ["auto-shard", "slicer-model"].map(|name| {
        let (_, policy) = POLICIES.into_iter().find(|it| it.0 == name).unwrap();
        let measures = Measures {
            history: Vec::new(),
            ..run(&trace, name, &mut policy())
        };
        assert_eq!(measures.first_refusal, None);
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
