//! Requests on large maps. Cost is counted in touched keys, never in time.

use std::cell::Cell;
use std::rc::Rc;

use folkmoot_proto::client::{KernelOperation, Operation};
use folkmoot_proto::group_call::{AcceptLoss, AddPartitions, LimitRanges, RemoveGroup, SetOnLoss};
use folkmoot_proto::partition::{
    Layout, MapConfig, MapOperation, OnLoss, PartitionId, RangeLimits,
};
use folkmoot_proto::reply::Refusal;
use serde_json::json;

use super::super::clients::{create, join_at, map_write, member_write, replies};
use super::super::cluster::{Cluster, Proposals, server};
use super::super::partitions::costs::create_map;
use super::super::partitions::{plans, proposals};
use super::super::policies::policy_config;
use super::Teams;
use crate::state::{View, progress};

fn touched(teams: &mut Teams) -> u64 {
    teams
        .cluster
        .server(server(1))
        .execution
        .cx
        .overlay()
        .touched()
}

#[test]
fn r55_partitions_beyond_a_quota_are_refused_before_the_work() {
    let quotas = json!({"pay": {"on": ["group:pay.*"], "bytes": 640_000}});
    let mut teams = Teams::new(quotas, json!({}));
    let mut pay = teams.open("pay/a");
    let named = |group: &str, count: u32| {
        let layout = Layout::Names((0..count).map(|number| format!("p{number:019}")).collect());
        let config = MapConfig::default();
        map_write(group, MapOperation::Create { config, layout })
    };
    teams
        .call(&mut pay, named("pay.names", 1))
        .expect("created");
    let new = |number: u32| json!({"name": format!("n{number}"), "label": "l".repeat(20)});
    let add = json!({"group": "pay.names", "partitions": Vec::from_iter((0..1900).map(new))});
    let add: AddPartitions = serde_json::from_value(add).expect("a request");
    for operation in [
        create_map("pay.g", 131_072),
        create_map("pay.g", 2000),
        named("pay.g", 1900),
        KernelOperation::AddPartitions(add).into(),
    ] {
        let before = touched(&mut teams);
        let reply = teams.cluster.call_again(&mut pay, operation);
        assert!(
            matches!(reply, Err(Refusal::QuotaExceeded { .. })),
            "{reply:?}"
        );
        let keys = touched(&mut teams) - before;
        assert!(keys < 1900, "{keys} keys");
    }
    teams
        .call(&mut pay, create_map("pay.g", 1985))
        .expect("it fits");
    teams.as_root(create_map("pay.root", 300)).expect("exempt");
}

#[test]
fn r55_only_its_team_decides_on_the_losses_of_a_map_even_without_room() {
    let quotas = json!({"pay": {"on": ["group:pay.*"], "bytes": 100}});
    let mut teams = Teams::new(quotas, json!({}));
    let [mut pay, mut shop] = ["pay/a", "shop/a"].map(|name| teams.open(name));
    let (config, layout) = (MapConfig::default(), Layout::Ranges(1));
    let created = map_write("pay.g", MapOperation::Create { config, layout });
    teams.as_root(created).expect("exempt");
    teams.cluster.server(server(1)).execution.set_state_limit(0);
    for operation in [
        KernelOperation::SetOnLoss(SetOnLoss {
            group: "pay.g".to_owned(),
            on_loss: OnLoss::Wait,
        }),
        KernelOperation::AcceptLoss(AcceptLoss {
            group: "pay.g".to_owned(),
            partitions: vec![PartitionId(0)],
            seen: folkmoot_proto::Zxid::ZERO,
        }),
    ] {
        let reply = teams.call(&mut shop, operation.clone().into());
        assert!(matches!(reply, Err(Refusal::AccessDenied(_))), "{reply:?}");
        teams.call(&mut pay, operation.into()).expect("a repair");
    }
}

#[test]
fn r55_the_splits_of_a_policy_obey_the_quota_of_its_group() {
    for (bytes, partitions) in [(100, 1), (100_000, 2)] {
        let mut teams = Teams::new(
            json!({"pay": {"on": ["group:pay.*"], "bytes": bytes}}),
            json!({}),
        );
        let digest = teams.cluster.install(&mut teams.root, "rebalancer-1");
        let config = MapConfig {
            policy: Some(policy_config(digest, "")),
            readiness: false,
            ..MapConfig::default()
        };
        let (layout, limits) = (Layout::Ranges(1), Some(RangeLimits { min: 1, max: 2 }));
        let group = "pay.g".to_owned();
        teams
            .as_root(member_write(&group, "a", join_at("a", None)))
            .expect("joined");
        for (operation, answer) in [
            (
                map_write(&group, MapOperation::Create { config, layout }),
                plans::assign(&[(0, &[0])]),
            ),
            (
                KernelOperation::LimitRanges(LimitRanges { group, limits }).into(),
                vec![proposals::split(&[(0, 9)])],
            ),
        ] {
            teams.as_root(operation).expect("exempt");
            for _ in 0..3 {
                teams.cluster.pass_ms(200);
                for (at, id, _) in teams.cluster.questions() {
                    teams.cluster.answer(at, id, Ok(answer.clone()));
                }
            }
        }
        assert_eq!(
            teams.cluster.state(server(1)).counters().partitions,
            partitions
        );
        teams.check_usages();
    }
}

#[test]
fn r55_an_expensive_request_pauses_only_the_expensive_requests_of_its_team() {
    for limits in [json!({}), json!({"writes_per_second": 1000})] {
        let mut teams = Teams::new(json!({}), limits);
        let [mut first, mut cheap] = ["pay/a", "pay/b"].map(|name| teams.open(name));
        let group = "pay.g".to_owned();
        let expensive: [Operation; 3] = [
            create_map("pay.h", 1000),
            map_write("pay.g", MapOperation::Remove),
            KernelOperation::RemoveGroup(RemoveGroup { group }).into(),
        ];
        let mut others = expensive.map(|operation| (teams.open("pay/c"), operation));
        // All have passed the rate when the first one is executed.
        teams
            .cluster
            .send(&mut first, create_map("pay.g", 32 * 1024));
        for (client, operation) in &mut others {
            teams.cluster.send(client, operation.clone());
        }
        teams.cluster.call_ok(&mut cheap, create("/pay/a"));
        assert_eq!(replies(&teams.cluster.frames(&first)).len(), 1);
        for (client, operation) in &others {
            assert_eq!(
                replies(&teams.cluster.frames(client)).len(),
                0,
                "{operation:?}"
            );
        }
        teams
            .cluster
            .call_ok(&mut cheap, create_map("pay.small", 8));
        teams.as_root(create_map("other", 1000)).expect("created");
        teams.cluster.pass_ms(3000);
        teams
            .call(&mut cheap, create_map("pay.later", 1000))
            .expect("the pause is over");
    }
}

#[test]
fn r55_the_costs_of_smaller_maps_add_up() {
    let mut teams = Teams::new(json!({}), json!({}));
    let mut pay = teams.open("pay/a");
    for number in 0..40 {
        teams
            .cluster
            .send(&mut pay, create_map(&format!("pay.{number}"), 2000));
    }
    teams.cluster.run();
    let maps = teams.cluster.state(server(1)).maps().len();
    assert!((2..20).contains(&maps), "{maps} maps");
}

#[test]
fn r19_a_large_map_reports_its_progress() {
    let mut cluster = Cluster::new(1);
    let mut client = cluster.open(server(1));
    let reports = Rc::new(Cell::new(0));
    let counter = reports.clone();
    progress::observe(move || counter.set(counter.get() + 1));
    cluster.proposals = Proposals::Hold;
    for operation in [create_map("g", 2000), map_write("g", MapOperation::Remove)] {
        reports.set(0);
        cluster.submit(&mut client, operation);
        assert!(reports.get() >= 3);
        cluster.commit_one();
        cluster.run();
    }
}

#[test]
fn r68_a_quota_counts_hidden_partitions_and_waits_for_their_deletion() {
    let quotas = json!({"pay": {"on": ["group:pay.*"], "bytes": 1_640_000}});
    let mut teams = Teams::new(quotas, json!({}));
    let [mut first, mut second] = ["pay/a", "pay/b"].map(|name| teams.open(name));
    teams.cluster.send(&mut first, create_map("pay.g", 5000));
    let reply = teams.call(&mut second, create_map("pay.h", 200));
    assert_matches!(reply, Err(Refusal::QuotaExceeded { .. }));
    assert!(replies(&teams.cluster.frames(&first))[0].1.is_ok());
    teams.cluster.pass_ms(500);
    teams
        .cluster
        .send(&mut first, map_write("pay.g", MapOperation::Remove));
    second.next = teams.cluster.send(&mut second, create_map("pay.h", 200));
    teams.cluster.run_with(|cluster| {
        assert_eq!(cluster.state(server(3)).miscounts(), []);
        false
    });
    assert_eq!(replies(&teams.cluster.frames(&second)), []);
    teams
        .call(&mut second, create_map("pay.h", 200))
        .expect("there is room");
}

#[test]
fn r68_a_refusal_does_not_wait_for_a_deletion_outside_its_quota() {
    let quotas = json!({"pay": {"on": ["group:pay.h*"], "bytes": 10_000}});
    let mut teams = Teams::new(quotas, json!({}));
    let [mut first, mut second] = ["pay/a", "pay/b"].map(|name| teams.open(name));
    teams
        .call(&mut first, create_map("pay.g", 5000))
        .expect("created");
    teams.cluster.pass_ms(500);
    teams
        .cluster
        .send(&mut first, map_write("pay.g", MapOperation::Remove));
    let reply = teams.call(&mut second, create_map("pay.h", 200));
    assert_matches!(reply, Err(Refusal::QuotaExceeded { .. }));
    assert!(replies(&teams.cluster.frames(&first))[0].1.is_ok());
}
