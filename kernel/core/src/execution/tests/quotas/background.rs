//! Work of the leader that a team causes beyond its requests.

use folkmoot_proto::client::{Operation, ServerFrame};
use serde_json::json;

use super::super::clients::{Client, completed, create, invoke, invoke_with};
use super::super::cluster::{Proposals, server};
use super::super::large_writes::ephemerals;
use super::Teams;
use crate::state::View;

/// Gives each team a mount `h`, and `pay` 320 KiB per second.
fn with_mounts() -> (Teams, Client, Client) {
    let mut teams = Teams::new(json!({}), json!({"writes_per_second": 20}));
    let digest = teams.cluster.install(&mut teams.root, "hostile");
    for path in ["/pay/h", "/shop/h"] {
        teams.cluster.mount(&mut teams.root, path, digest);
    }
    let (pay, shop) = (teams.open("pay/a"), teams.open("shop/a"));
    (teams, pay, shop)
}

#[test]
fn r55_the_writes_of_handlers_follow_the_rate_of_their_team() {
    let (Teams { mut cluster, .. }, mut pay, mut shop) = with_mounts();
    for _ in 0..2 {
        for (client, mount) in [(&mut pay, "/pay/h"), (&mut shop, "/shop/h")] {
            cluster.call_ok(client, invoke_with(mount, "timer", b"large".to_vec()));
        }
        cluster.pass_ms(600);
    }
    for expected in [[1, 2], [2, 2]] {
        let handled = |mount| cluster.state(server(1)).children(mount, None, 9).len();
        assert_eq!(["/pay/h", "/shop/h"].map(handled), expected);
        cluster.pass_ms(2_000);
    }
}

#[test]
fn r55_a_lock_is_handed_over_while_timers_wait_for_the_rate() {
    let (mut teams, mut holder, _) = with_mounts();
    let (mut waiter, cluster) = (teams.open("pay/b"), &mut teams.cluster);
    cluster.install_and_mount(&mut teams.root, "lock", "/pay/lock");
    cluster.call_ok(&mut holder, invoke("/pay/lock", "acquire"));
    cluster.call_waiting(&mut waiter, invoke("/pay/lock", "acquire"));
    cluster.call_ok(
        &mut teams.root,
        invoke_with("/pay/h", "timer", b"large".to_vec()),
    );
    cluster.pass_ms(600);
    assert_eq!(
        cluster.state(server(1)).children("/pay/h", None, 9).len(),
        1
    );
    cluster.submit(&mut holder, Operation::CloseSession);
    cluster.pass_ms(80);
    completed(cluster.next_frame(&waiter)).expect("the lock");
}

#[test]
fn r55_a_call_pays_for_what_it_writes() {
    let (Teams { mut cluster, .. }, mut pay, mut shop) = with_mounts();
    cluster.call_ok(&mut pay, invoke_with("/pay/h", "write", vec![1]));
    cluster.submit(&mut pay, create("/pay/next"));
    cluster.call_ok(&mut shop, create("/shop/next"));
    for is_created in [false, true] {
        cluster.pass_ms(2_000);
        assert_eq!(
            cluster.state(server(1)).node("/pay/next").is_some(),
            is_created
        );
    }
}

#[test]
fn r55_failing_handlers_do_not_hide_the_events_of_others() {
    let mut teams = Teams::new(json!({}), json!({}));
    let [mut pay, mut holder, mut waiter] =
        ["pay/a", "shop/a", "shop/b"].map(|name| teams.open(name));
    let (cluster, root) = (&mut teams.cluster, &mut teams.root);
    let digest = cluster.install(root, "hostile");
    for number in 0..200 {
        if number == 150 {
            cluster.install_and_mount(root, "lock", "/shop/lock");
        }
        let path = format!("/pay/{number}");
        cluster.mount(root, &path, digest);
        cluster.call_ok(&mut pay, invoke(&path, "follow"));
    }
    cluster.call_ok(&mut holder, invoke("/shop/lock", "acquire"));
    cluster.call_waiting(&mut waiter, invoke("/shop/lock", "acquire"));
    cluster.server(server(1)).plugins.faults_left = u32::MAX;
    cluster.submit(&mut pay, Operation::CloseSession);
    cluster.submit(&mut holder, Operation::CloseSession);
    // The first back-off is longer.
    cluster.pass_ms(80);
    completed(cluster.next_frame(&waiter)).expect("the lock");
}

#[test]
fn r55_teams_take_turns_to_end_large_sessions() {
    let mut teams = Teams::new(json!({}), json!({}));
    let (mut pay, mut shop) = (teams.open("pay/a"), teams.open("shop/a"));
    let (cluster, name) = (&mut teams.cluster, "n".repeat(4000));
    for part in ["a", "b", "c"] {
        cluster.call_ok(&mut pay, ephemerals(&format!("/pay/{part}{name}"), 400));
    }
    cluster.call_ok(&mut shop, ephemerals(&format!("/shop/{name}"), 400));
    cluster.proposals = Proposals::Hold;
    cluster.submit(&mut pay, Operation::CloseSession);
    cluster.submit(&mut shop, Operation::CloseSession);
    let ended = ServerFrame::SessionEnded { expired: false };
    while !cluster.frames(&shop).contains(&ended) {
        assert!(!cluster.proposed.is_empty());
        cluster.commit_one();
    }
    assert!(cluster.state(server(1)).ending(pay.session).is_some());
}

#[test]
fn r55_a_timer_fires_behind_a_full_step_of_others() {
    let (mut teams, mut pay, mut shop) = with_mounts();
    teams.apply(json!({}), json!({}));
    let cluster = &mut teams.cluster;
    for name in 0..=u8::MAX {
        cluster.call_ok(&mut pay, invoke_with("/pay/h", "timer", vec![name; 1001]));
    }
    cluster.call_ok(&mut shop, invoke("/shop/h", "timer"));
    cluster.pass_ms(540);
    assert_eq!(
        cluster.state(server(1)).children("/shop/h", None, 9).len(),
        1
    );
}
