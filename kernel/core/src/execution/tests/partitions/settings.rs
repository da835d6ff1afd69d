//! A changed configuration applies to what waits.

use folkmoot_proto::partition::{MapConfig, MovePhase, PartitionId};

use super::super::cluster::server;
use super::super::policies::policy_config;
use super::plans::everything_to_the_first;
use super::{Shards, config, move_to};

/// Returns a partition of `a` that has been moving to `b` for 4 s. Neither sends reports.
fn waiting(config: MapConfig) -> Shards {
    let mut shards = Shards::named(config, &["x"], 1);
    shards.join("b");
    shards.obedient = false;
    assert!(shards.ask(move_to(0, &["b"])).is_ok());
    shards.pass(4_000);
    shards
}

#[test]
fn without_readiness_no_move_waits_for_a_report_from_level_2_on() {
    for (is_raised, owned) in [(false, 0), (true, 4)] {
        let mut shards = Shards::new(MapConfig::default(), 4, 2);
        if is_raised {
            shards.cluster.raise_feature_level();
        }
        shards.obedient = false;
        shards.pass(1_000);
        assert_eq!(shards.owned(), 0);
        shards.configure(|config| config.readiness = false);
        assert_eq!(shards.owned(), owned);
    }
}

#[test]
fn a_changed_prepare_timeout_counts_from_the_beginning_of_the_move() {
    let mut shards = waiting(MapConfig {
        prepare_timeout_ms: 5_000,
        ..MapConfig::default()
    });
    shards.configure(|config| config.prepare_timeout_ms = 100_000);
    shards.pass(4_000);
    shards.configure(|config| config.prepare_timeout_ms = 10_000);
    shards.cluster.change_leader(server(2));
    shards.pass(1_500);
    assert_eq!(shards.movement(0).phase, MovePhase::Preparing);
    shards.pass(1_000);
    assert_eq!(shards.assignment(PartitionId(0)).movement, None);
}

#[test]
fn a_shorter_revoke_timeout_still_waits_for_the_lease() {
    let mut shards = waiting(MapConfig {
        revoke_timeout_ms: 100_000,
        ..config()
    });
    shards.configure(|config| config.revoke_timeout_ms = 0);
    shards.pass(5_000);
    assert_eq!(shards.owner_name(0).as_deref(), Some("a"));
    shards.pass(1_500);
    assert_eq!(shards.owner_name(0).as_deref(), Some("b"));
}

#[test]
fn a_changed_offline_delay_applies_to_absent_members() {
    let mut shards = Shards::named(config(), &["x"], 1);
    shards.join("b");
    shards.close("a");
    shards.pass(20_000);
    shards.configure(|config| config.offline_delay_ms = 100_000);
    shards.pass(20_000);
    assert_eq!(shards.owner_name(0), None);
    shards.configure(|config| config.offline_delay_ms = 35_000);
    shards.pass(500);
    assert_eq!(shards.owner_name(0).as_deref(), Some("b"));
}

#[test]
fn changed_limits_apply_to_a_plan_that_waits() {
    let strict = MapConfig {
        min_residence_ms: 1_000_000,
        balance_per_minute: 0,
        moves_in_flight_max: 1,
        ..config()
    };
    let mut shards = Shards::named(strict, &["w", "x", "y", "z"], 2);
    shards.pass(1_000);
    shards.obedient = false;
    let digest = shards.cluster.install(&mut shards.admin, "rebalancer-1");
    let mut moves_after = |change: &dyn Fn(&mut MapConfig)| {
        shards.configure(change);
        shards.answer_all(everything_to_the_first);
        let moves = |id: &u32| shards.assignment(PartitionId(*id)).movement.is_some();
        (
            shards.map().1.breaker.is_some(),
            (0..4).filter(moves).count(),
        )
    };
    let policy = Some(policy_config(digest, ""));
    assert_eq!(moves_after(&|it| it.policy = policy.clone()), (true, 0));
    assert_eq!(moves_after(&|it| it.approval_percent = 40), (true, 0));
    assert_eq!(moves_after(&|it| it.approval_percent = 50), (false, 0));
    assert_eq!(moves_after(&|it| it.min_residence_ms = 0), (false, 0));
    assert_eq!(moves_after(&|it| it.balance_per_minute = 60), (false, 1));
    assert_eq!(moves_after(&|it| it.moves_in_flight_max = 2), (false, 2));
}
