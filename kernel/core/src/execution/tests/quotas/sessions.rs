//! New sessions, and the results that sessions keep.

use folkmoot_proto::client::{
    AttachRefused, ClientFrame, NodeKind, Operation, ServerFrame, TreeOperation,
};
use folkmoot_proto::zookeeper::{CALL_RESULTS, Call};
use serde_json::json;

use super::super::clients::{create, create_sized, invoke};
use super::super::cluster::server;
use super::{Teams, connect_as, said};
use crate::state::View;

fn result(number: u32) -> Operation {
    TreeOperation::create(
        format!("{CALL_RESULTS}/{number}"),
        vec![0; 10_000],
        NodeKind::EPHEMERAL,
    )
    .into()
}

#[test]
fn r55_undeleted_results_stop_only_the_calls_of_their_team() {
    let mut teams = Teams::new(json!({}), json!({}));
    for path in ["/zk", "/zk/zookeeper", CALL_RESULTS] {
        teams.as_root(create(path)).expect("created");
    }
    (teams.cluster).install_and_mount(&mut teams.root, "lock", "/pay/lock");
    teams
        .cluster
        .server(server(1))
        .execution
        .set_state_limit(1_000_000);
    let [mut pay, mut holder, mut shop] =
        ["pay/a", "pay/b", "shop/web"].map(|name| teams.open(name));
    teams
        .call(&mut holder, invoke("/pay/lock", "acquire"))
        .expect("granted");
    let kept = (0..100).take_while(|number| teams.call(&mut pay, result(*number)).is_ok());
    assert_eq!(kept.count(), 17, "three quarters of a quarter");
    let permanent = create(&format!("{CALL_RESULTS}/permanent"));
    assert!(
        teams
            .call(&mut pay, permanent)
            .is_err_and(|it| it.code() == "forbidden")
    );

    teams
        .cluster
        .server(server(1))
        .execution
        .set_state_limit(800_000);
    let call = Operation::ZooKeeperCall(Box::new(Call {
        identities: Vec::new().into(),
        mount: "/pay/lock".to_owned(),
        operation: "acquire".to_owned(),
        argument: Vec::new(),
    }));
    let refusal = said(teams.call(&mut pay, call.clone()));
    assert!(
        refusal.contains("the team pay has a share of 150000"),
        "{refusal}"
    );
    teams
        .call(&mut shop, invoke("/pay/lock", "acquire"))
        .expect("waiting");
    teams
        .call(&mut shop, create_sized("/shop/a", 400_000))
        .expect("created");
    teams
        .call(&mut holder, invoke("/pay/lock", "release"))
        .expect("released");

    teams.apply(json!({}), json!({"sessions": 9}));
    assert_eq!(teams.cluster.state(server(3)).miscounts(), []);
    teams
        .call(&mut pay, Operation::CloseSession)
        .expect("closed");
    teams.call(&mut holder, call).expect("waiting");
}

#[test]
fn r55_a_full_share_refuses_neither_a_release_nor_its_result() {
    let mut teams = Teams::new(json!({}), json!({}));
    for path in ["/zk", "/zk/zookeeper", CALL_RESULTS] {
        teams.as_root(create(path)).expect("created");
    }
    (teams.cluster).install_and_mount(&mut teams.root, "lock", "/pay/lock");
    let [mut hoarder, mut holder] = ["pay/a", "pay/b"].map(|name| teams.open(name));
    let call = |operation: &str| {
        Operation::ZooKeeperCall(Box::new(Call {
            identities: Vec::new().into(),
            mount: "/pay/lock".to_owned(),
            operation: operation.to_owned(),
            argument: Vec::new(),
        }))
    };
    (teams.call(&mut holder, invoke("/pay/lock", "acquire"))).expect("granted");
    for number in 0..20 {
        teams.call(&mut hoarder, result(number)).expect("created");
    }
    let leader = teams.cluster.server(server(1));
    leader.execution.set_state_limit(800_000);

    teams.cluster.submit(&mut holder, call("release"));
    let state = teams.cluster.state(server(1));
    assert!(state.node("/pay/lock/holder").is_none());
    teams.cluster.frames(&holder);

    let mut ask = |operation| said(teams.call(&mut holder, operation));
    let small = |number: u32| -> Operation {
        let path = format!("{CALL_RESULTS}/small-{number}");
        TreeOperation::create(path, "{}", NodeKind::EPHEMERAL).into()
    };
    assert!(ask(call("acquire")).contains("share of 150000"));
    assert!(ask(result(20)).contains("share of 150000"));
    for number in 0..4 {
        assert_eq!(ask(small(number)), "ok");
    }
    assert!(ask(small(4)).contains("share of 150000"));
}

#[test]
fn r55_only_brief_sessions_count_against_the_rate_of_their_role() {
    let mut teams = Teams::new(json!({}), json!({"writes_per_second": 10}));
    let fleet = Vec::from_iter((0..300).map(|_| teams.open("pay/a")));
    teams.cluster.pass_ms(1100);
    for mut client in fleet {
        (teams.cluster.call(&mut client, Operation::CloseSession)).expect("closed");
    }
    let brief = Vec::from_iter((0..300).map(|_| teams.open("pay/a")));
    for mut client in brief {
        (teams.cluster.call(&mut client, Operation::CloseSession)).expect("closed");
    }
    connect_as(&mut teams.cluster, "pay/a");
    let (stream, secret) = (teams.cluster.new_stream(), teams.cluster.new_secret());
    let timeout_ms = 10_000;
    (teams.cluster).frame(server(3), stream, ClientFrame::Open { secret, timeout_ms });
    teams.cluster.run();
    let refused = ServerFrame::AttachRefused(AttachRefused::TooManySessions);
    assert_eq!(teams.cluster.frames_of(stream), [refused]);
    teams.open("shop/web");
    teams.cluster.pass_ms(1100);
    teams.open("pay/a");
}

#[test]
fn r55_a_new_document_cancels_the_debt_for_brief_sessions() {
    let mut teams = Teams::new(json!({}), json!({"writes_per_second": 10}));
    let brief = Vec::from_iter((0..300).map(|_| teams.open("pay/a")));
    for mut client in brief {
        (teams.cluster.call(&mut client, Operation::CloseSession)).expect("closed");
    }
    teams.apply(json!({}), json!({"writes_per_second": 1000}));
    teams.open("pay/a");
}
