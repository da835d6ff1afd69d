//! Plans keep the invariants and settle, whatever happens to the cluster.

mod auto_shard;
mod bounded_load;
mod labels;
mod load_aware;
mod rendezvous;
mod require;
mod sticky_balanced;
mod stories;

use proptest::prelude::*;

proptest! {
    #![proptest_config(ProptestConfig {
        failure_persistence: None,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn plans_of_auto_shard_are_legal_and_settle(story in stories::story()) {
        stories::run(&story, &folkmoot_auto_shard::AutoShard::default());
    }

    #[test]
    fn plans_of_bounded_load_are_legal_and_settle(story in stories::story()) {
        stories::run(&story, &folkmoot_bounded_load::BoundedLoad::default());
    }

    #[test]
    fn plans_of_load_aware_are_legal_and_settle(story in stories::story()) {
        stories::run(&story, &folkmoot_load_aware::LoadAware::default());
    }

    #[test]
    fn plans_of_rendezvous_are_legal_and_settle(story in stories::story()) {
        stories::run(&story, &folkmoot_rendezvous::Rendezvous);
    }

    #[test]
    fn plans_of_sticky_balanced_are_legal_and_settle(story in stories::story()) {
        stories::run(&story, &folkmoot_sticky_balanced::StickyBalanced::default());
    }
}
