//! Plans keep the invariants and settle, whatever happens to the cluster.

#[path = "../../../sdk-guest/tests/stories/mod.rs"]
mod stories;

use folkmoot_auto_shard::AutoShard;
use proptest::prelude::*;

proptest! {
    #![proptest_config(ProptestConfig {
        failure_persistence: None,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn plans_are_legal_and_settle(story in stories::story()) {
        stories::run(&story, &AutoShard::default());
    }
}
