//! The splits and merges of a policy (rule R66).

use folkmoot_proto::client::ServerFrame;
use folkmoot_proto::group::{GroupOperation, MemberSpec};
use folkmoot_proto::partition::{HotKey, MapConfig, MapOperation, PartitionId};
use folkmoot_proto::reply::Outcome;
use serde_json::{Value, json};

use super::super::cluster::server;
use super::super::policies::policy_config;
use super::super::shadow::{report, shadow};
use super::plans::{assign, following, keeps_all, u32s};
use super::{GROUP, Shards, config, move_to};
use crate::policy::{Cells, Table};
use crate::state::kernel_nodes;

/// The width of each of four ranges.
const QUARTER: u64 = 1 << 62;

/// Splits each row at one point.
pub(in crate::execution::tests) fn split(rows: &[(u32, u64)]) -> Table {
    let (partitions, points) = rows.iter().copied().unzip();
    Table::new("split", rows.len())
        .with("partition", Cells::U32s(partitions))
        .with("points", Cells::U64s(points))
        .with(
            "points.offsets",
            Cells::U32s((0..=rows.len() as u32).collect()),
        )
}

fn merge(rows: &[(u32, u32)]) -> Table {
    let (partitions, into) = rows.iter().copied().unzip();
    Table::new("merge", rows.len())
        .with("partition", Cells::U32s(partitions))
        .with("into", Cells::U32s(into))
}

fn hot(loads: &[f64]) -> Table {
    Table::new("hot", loads.len())
        .with("hash", Cells::U64s(vec![7; loads.len()]))
        .with("load", Cells::F64s(loads.to_vec()))
}

/// Returns four ranges, which `a` and `b` own in turn.
fn unlimited(config: MapConfig) -> Shards {
    let plan = assign(&[(0, &[0]), (1, &[1]), (2, &[0]), (3, &[1])]);
    let mut shards = following(|_| Ok(plan.clone()), config, 4, 2);
    shards.cluster.raise_feature_level();
    shards
}

fn limited(config: MapConfig, min: u32, max: u32) -> Shards {
    let mut shards = unlimited(config);
    assert_eq!(shards.limit(min, max), "ok");
    shards.answer_all(keeps_all);
    shards
}

/// Causes a question, and answers it with these tables. Returns the number of questions that follow.
fn propose(shards: &mut Shards, tables: &[Table]) -> usize {
    shards.configure(|_| {});
    shards.pass(200);
    assert_eq!(shards.answer_waiting(|_| Ok(tables.to_vec())), 1);
    shards.answer_all(keeps_all)
}

#[test]
pub(in crate::execution::tests) fn r66_only_a_map_with_limits_follows_proposals() {
    let mut shards = unlimited(config());
    let tables = [
        split(&[(0, 9)]).with("reason", Cells::U32s(vec![0])),
        merge(&[(2, 3)]),
        Table::new("reasons", 1).with("text", Cells::Strings(vec!["hot".to_owned()])),
    ];
    propose(&mut shards, &tables);
    assert_eq!(shards.ids(), [0, 1, 2, 3]);
    assert_eq!(shards.limit(1, 8), "ok");
    assert!(propose(&mut shards, &tables) > 0);
    assert_eq!(shards.ids(), [1, 4, 5, 6]);
    assert_eq!(
        [4, 5, 6].map(|id| shards.owner_name(id).unwrap()),
        ["a", "a", "b"]
    );
    assert_eq!(shards.origin(5).unwrap().reason.as_deref(), Some("hot"));
}

#[test]
pub(in crate::execution::tests) fn r66_the_limits_count_waiting_merges() {
    let mut shards = limited(MapConfig::default(), 3, 5);
    shards.obedient = false;
    propose(&mut shards, &[merge(&[(0, 1)])]);
    propose(&mut shards, &[merge(&[(2, 3)])]);
    assert_eq!(shards.assignment(PartitionId(2)).movement, None);
    // The policy can neither move nor split the range that stays.
    propose(&mut shards, &assign(&[(1, &[0])]));
    propose(
        &mut shards,
        &[split(
            &[1, 2, 3].map(|row: u32| (row, u64::from(row) * QUARTER + 9)),
        )],
    );
    assert_eq!(
        (shards.ids(), shards.is_merging()),
        (vec![0, 1, 3, 4, 5], true)
    );
    assert_eq!(shards.limit(5, 5), "ok");
    shards.pass(100);
    assert!(!shards.is_merging());
}

#[test]
fn r66_splits_and_merges_use_the_budget_for_balance() {
    let mut shards = limited(
        MapConfig {
            balance_per_minute: 1,
            ..config()
        },
        1,
        8,
    );
    propose(
        &mut shards,
        &[split(&[(0, 9), (1, QUARTER + 9)]), merge(&[(2, 3)])],
    );
    assert_eq!(shards.ids(), [1, 2, 3, 4, 5]);
}

#[test]
fn r66_a_proposal_that_must_wait_is_dropped_without_a_fault() {
    let cases: [(fn(&mut Shards), _); 4] = [
        (
            |it| assert!(it.ask(MapOperation::Freeze { frozen: true }).is_ok()),
            split(&[(0, 9)]),
        ),
        (
            |it| it.set(0, |change| change.frozen = Some(true)),
            split(&[(0, 9)]),
        ),
        (
            |it| it.configure(|config| config.min_residence_ms = 600_000),
            merge(&[(0, 1)]),
        ),
        (|it| assert!(it.label(&[0], "eu").is_ok()), merge(&[(0, 1)])),
    ];
    for (prepare, table) in cases {
        let mut shards = limited(config(), 1, 8);
        prepare(&mut shards);
        shards.answer_all(|_| Ok(vec![table.clone()]));
        assert_eq!(
            (shards.ids(), shards.map().1.breaker),
            (vec![0, 1, 2, 3], None)
        );
    }
}

#[test]
fn r66_a_proposal_for_a_former_owner_or_beyond_a_capacity_is_dropped() {
    let mut shards = limited(config(), 1, 8);
    let worker = shards.cluster.open(server(2));
    shards.workers.insert("c".to_owned(), worker);
    let spec = MemberSpec {
        capacity: vec![1],
        ..MemberSpec::at("c")
    };
    shards
        .group(
            "c",
            GroupOperation::Join {
                spec,
                predecessor: None,
            },
        )
        .expect("joined");
    shards.pass(200);
    shards.ask(move_to(0, &["b"])).expect("a move");
    shards.ask(move_to(1, &["c"])).expect("a move");
    shards.pass(100);
    assert_eq!(shards.answer_waiting(|_| Ok(vec![split(&[(0, 9)])])), 1);
    propose(&mut shards, &[split(&[(1, QUARTER + 9)])]);
    propose(&mut shards, &[merge(&[(0, 1)])]);
    assert_eq!(shards.ids(), [0, 1, 2, 3]);
}

#[test]
fn r66_nonsense_makes_the_whole_plan_invalid() {
    let cases = [
        (split(&[(0, QUARTER)]), "must ascend"),
        (split(&[(4, 9)]), "missing row"),
        (merge(&[(0, 2)]), "not neighbours"),
        (merge(&[(0, 1), (2, 1)]), "twice"),
        (merge(&[(2, 3)]), "is assigned"),
        (Table::new("merge", 1), "merge.partition"),
        (hot(&[-1.0]), "not negative"),
    ];
    for (table, problem) in cases {
        let mut shards = unlimited(config());
        assert_eq!(shards.limit(1, 8), "ok");
        for _ in 0..10 {
            shards.pass(1_000);
            shards.answer_waiting(|_| Ok([assign(&[(3, &[0])]), vec![table.clone()]].concat()));
        }
        shards.assert_breaker(problem);
        assert_eq!(shards.owner_name(3).as_deref(), Some("b"));
    }
}

#[test]
fn r66_only_new_loads_let_a_policy_undo_its_split() {
    let mut shards = limited(config(), 1, 8);
    propose(&mut shards, &[split(&[(0, 9)])]);
    for first in [7, 10, 13, 16] {
        shards.send_load("b", 1, shards.token(1), 5);
        shards.pass(10_000);
        shards.answer_all(|call| match u32s(call, "partitions", "replicas").len() {
            4 => Ok(vec![split(&[(3, 9)])]),
            _ => Ok(vec![merge(&[(3, 4)])]),
        });
        assert_eq!(shards.ids(), [1, 2, 3, first, first + 1]);
    }
}

#[test]
fn r66_splits_count_for_the_approval_of_a_first_plan() {
    let mut shards = limited(config(), 1, 8);
    let digest = shards.cluster.install(&mut shards.admin, "rebalancer-1");
    shards.configure(|config| config.policy = Some(policy_config(digest, "")));
    shards.answer_all(|_| Ok(vec![split(&[(0, 9), (1, QUARTER + 9)])]));
    shards.assert_breaker("2 of 4");
    assert_eq!(shards.ids(), [0, 1, 2, 3]);
}

#[test]
fn the_note_of_hot_keys_ignores_noise_and_missing_reports() {
    let mut shards = limited(config(), 1, 8);
    let mut noted = |tables: &[Table]| {
        propose(&mut shards, tables);
        let note: Vec<HotKey> = kernel_nodes::hot_keys(GROUP)
            .read(shards.view())
            .unwrap()
            .unwrap_or_default();
        note.first().map(|it| it.load)
    };
    assert_eq!(
        [noted(&[hot(&[100.0])]), noted(&[hot(&[125.0])]), noted(&[])],
        [Some(100); 3]
    );
    assert_eq!(
        [noted(&[hot(&[126.0])]), noted(&[hot(&[])])],
        [Some(126), None]
    );
}

#[test]
fn previews_and_shadows_show_proposals_without_effect() {
    let mut shards = limited(config(), 1, 8);
    let tables = vec![split(&[(0, 255)]), merge(&[(2, 3)])];
    shards
        .ask(MapOperation::Plan { policy: None })
        .expect("a wait");
    shards.answer_all(|_| Ok(tables.clone()));
    let frames = shards.cluster.frames(&shards.admin);
    let plan = frames.iter().find_map(|frame| match frame {
        ServerFrame::Completion {
            reply: Ok(Outcome::Planned(text)),
            ..
        } => serde_json::from_str::<Value>(text).ok(),
        _ => None,
    });
    let plan = plan.expect("a preview");
    assert_eq!(plan["splits"][0]["points"], json!(["00000000000000ff"]));
    assert_eq!(plan["merges"][0]["into"], 3);

    let candidate = shards.cluster.install(&mut shards.admin, "rebalancer-1");
    shards.call(shadow(GROUP, "rebalancer-1")).expect("a wait");
    shards.answer_all(|call| match call.digest == candidate {
        true => Ok(tables.clone()),
        false => keeps_all(call),
    });
    let report = report(&mut shards.cluster, &shards.admin);
    let merged = &report["differences"][0]["partitions"][1];
    assert_eq!(merged["candidate"]["change"], "merges into 3", "{report}");
    assert_eq!(shards.ids(), [0, 1, 2, 3]);
}
