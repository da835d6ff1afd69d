//! The shares of groups, and their removal (rule R60).

use folkmoot_proto::client::{KernelOperation, Operation};
use folkmoot_proto::group::{GROUPS, GroupOperation, group_path};
use folkmoot_proto::group_call::{CordonMember, RemoveGroup};
use folkmoot_proto::limits::{GROUPS_MAX, Limits, SESSION_MEMBERSHIPS_MAX, TXN_BYTES_MIN};
use folkmoot_proto::partition::MapOperation;
use folkmoot_proto::reply::Outcome;

use super::super::clients::{Client, join_at, map_write, member_write};
use super::super::cluster::{Cluster, assert_same_state, server};
use super::super::partitions::retention::retain;
use super::super::policies::policy_config;
use super::pools::{Shared, assert_beyond, call, create_map, open};
use crate::state::{View, usage};

fn join(group: &str) -> Operation {
    member_write(group, "m", join_at("", None))
}

fn remove(group: &str) -> Operation {
    let group = group.to_owned();
    KernelOperation::RemoveGroup(RemoveGroup { group }).into()
}

/// Joins a group and leaves it.
#[track_caller]
fn visit(cluster: &mut Cluster, client: &mut Client, group: &str, member: &str) {
    for operation in [join_at("", None), GroupOperation::Leave] {
        call(cluster, client, member_write(group, member, operation)).expect(group);
    }
}

fn groups(cluster: &Cluster) -> Vec<String> {
    cluster.state(server(1)).children(GROUPS, None, usize::MAX)
}

#[test]
fn r55_a_team_has_a_share_of_the_groups() {
    let mut it = Shared::new(Limits::default());
    // The idle groups of others do not reduce it.
    for number in 0..8 {
        visit(
            &mut it.cluster,
            &mut it.pay,
            &format!("pay.idle-{number}"),
            "m",
        );
    }
    it.fill(768, "768 groups", |team, number| {
        retain(&format!("{team}.{number}"), None)
    });
    it.shop(remove("shop.0")).expect("removed");
    it.shop(join("shop.next")).expect("there is room again");
}

#[test]
fn r55_a_team_with_a_group_for_each_job_continues() {
    let mut it = Shared::new(Limits::default());
    visit(&mut it.cluster, &mut it.pay, "pay.idle", "m");
    let mut former = open(&mut it.cluster, "shop");
    it.cluster.call_ok(&mut former, join("shop.fenced"));
    it.shop(member_write(
        "shop.fenced",
        "m",
        join_at("", Some(former.secret)),
    ))
    .unwrap();
    let kept =
        ["fenced", "live", "map", "set", "drained", "cordoned"].map(|it| format!("shop.{it}"));
    for group in &kept {
        visit(&mut it.cluster, &mut it.shop, group, "m");
    }
    let (group, member, cordoned) = ("shop.cordoned".to_owned(), "m".to_owned(), true);
    for operation in [
        join("shop.live"),
        create_map("shop.map", 1),
        retain("shop.set", Some(60_000)),
        member_write("shop.drained", "m", GroupOperation::Drain { drain: true }),
        KernelOperation::CordonMember(CordonMember {
            group,
            member,
            cordoned,
        })
        .into(),
    ] {
        it.shop(operation).unwrap();
    }
    // The names descend, so that their order is not that of age.
    for job in (0..800).rev() {
        visit(
            &mut it.cluster,
            &mut it.shop,
            &format!("shop.{job:03}"),
            "m",
        );
    }
    let jobs = (0..768 - kept.len()).map(|job| format!("shop.{job:03}"));
    let mut expected = Vec::from_iter(jobs.chain(kept).chain(["pay.idle".to_owned()]));
    expected.sort();
    assert_eq!(groups(&it.cluster), expected);
    it.pay(join("pay.next")).expect("another team continues");
}

#[test]
fn r60_groups_of_an_earlier_release_make_room_and_go_by_themselves() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    for job in 0..GROUPS_MAX {
        visit(&mut cluster, &mut client, &job.to_string(), "m");
    }
    cluster.call_ok(&mut client, member_write("7", "m", GroupOperation::Forget));
    cluster.pass_ms(2_000);
    assert!(cluster.call(&mut client, join("a")).is_err());
    assert_eq!(
        cluster
            .call(&mut client, remove("7"))
            .unwrap_err()
            .kind()
            .code(),
        "upgrade-needed"
    );
    cluster.raise_feature_level();
    assert!(cluster.state(server(1)).node(&group_path("7")).is_none());
    let mut client = cluster.open(server(1));
    for group in ["a", "b"] {
        visit(&mut cluster, &mut client, group, "m");
    }
    assert_eq!(groups(&cluster).len(), GROUPS_MAX);
}

#[test]
fn r60_a_group_goes_with_the_last_thing_in_it() {
    let (mut cluster, mut root) = Cluster::with_root(3);
    let digest = cluster.install(&mut root, "failure-detector");
    let detect = |choice| Operation::SetDetector {
        group: "detector".to_owned(),
        choice,
    };
    for group in ["detector", "map", "plain", "set"] {
        visit(&mut cluster, &mut root, group, "m");
    }
    for operation in [
        detect(Some(policy_config(digest, ""))),
        create_map("map", 1),
        retain("set", Some(0)),
    ] {
        cluster.call_ok(&mut root, operation);
    }
    for millis in [3_700_000, 2_000] {
        cluster.pass_ms(millis);
    }
    assert_eq!(groups(&cluster), ["detector", "map", "set"]);
    let mut client = cluster.open(server(1));
    for (operation, left) in [
        (detect(None), 2),
        (map_write("map", MapOperation::Remove), 1),
    ] {
        cluster.call_ok(&mut client, operation);
        cluster.pass_ms(2_000);
        assert_eq!(groups(&cluster).len(), left);
    }
    assert_same_state(&cluster);
}

#[test]
fn r60_a_team_removes_its_group_with_all_that_it_has() {
    let limits = Limits {
        txn_bytes_max: TXN_BYTES_MIN,
        mounts_max: 8,
        ..Limits::default()
    };
    let (mut it, group) = (Shared::new(limits), "shop.counted");
    let digest = it.cluster.install(&mut it.root, "failure-detector");
    for member in 0..2_700 {
        visit(&mut it.cluster, &mut it.shop, group, &member.to_string());
    }
    let choice = Some(policy_config(digest, ""));
    let detect = Operation::SetDetector {
        group: group.to_owned(),
        choice,
    };
    for operation in [
        join(group),
        create_map(group, 2),
        retain(group, None),
        detect,
    ] {
        it.shop(operation).unwrap();
    }
    let former = it.state().incarnation(group, "m");
    assert_eq!(it.shop(remove(group)).unwrap_err().code(), "member-in-use");
    it.shop(member_write(group, "m", GroupOperation::Leave))
        .unwrap();
    assert_eq!(it.pay(remove(group)).unwrap_err().code(), "access-denied");
    for is_done in ["false", "true"] {
        assert_eq!(it.shop(remove(group)), Ok(Outcome::Invoked(is_done.into())));
    }
    assert_eq!(it.shop(remove(group)).unwrap_err().code(), "no-node");
    it.cluster.pass_ms(2_000);
    assert_eq!(usage::space_of(it.state(), "shop").bytes, 0);
    it.shop(join(group)).unwrap();
    assert!(it.state().incarnation(group, "m") > former);
}

#[test]
fn r55_a_team_has_a_share_of_the_members_of_a_common_group() {
    let mut it = Shared::new(Limits::default());
    for number in 0..7_500 {
        if number % SESSION_MEMBERSHIPS_MAX == 0 {
            it.shop = open(&mut it.cluster, "shop");
        }
        it.shop(member_write("both", &number.to_string(), join_at("", None)))
            .unwrap();
    }
    assert_beyond(it.shop(join("both")), "7500 live members");
    it.pay(join("both")).expect("another team continues");
}
