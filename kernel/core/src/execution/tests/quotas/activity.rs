use folkmoot_proto::access::Gauge;
use folkmoot_proto::client::{
    AttachRefused, ClientFrame, NotAdmitted, Operation, ServerFrame, TreeOperation, Watch,
    WatchEnd, WatchScope,
};
use folkmoot_proto::partition::MapDetail;
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::session::ClientProcess;
use folkmoot_proto::zookeeper::{Identities, Write, WriteOperation};
use folkmoot_proto::{RequestId, WatchId};
use serde_json::json;

use super::super::clients::{Client, create, invoke, replies};
use super::super::cluster::server;
use super::{Teams, connect_as, said};
use crate::state::View as _;

fn set(bytes: usize) -> Operation {
    TreeOperation::set("/pay", vec![0; bytes], None).into()
}

impl Teams {
    fn send_many(&mut self, client: &mut Client, count: usize, operation: &Operation) {
        for _ in 0..count {
            self.cluster.send(client, operation.clone());
        }
        self.cluster.run();
    }

    fn answered(&mut self, client: &Client) -> usize {
        replies(&self.cluster.frames(client)).len()
    }

    /// Returns whether a watch begins.
    fn watch(&mut self, client: &Client, id: u64) -> bool {
        let watch = Watch {
            id: WatchId(id),
            path: "/pay".to_owned(),
            scope: WatchScope::Node,
            from: None,
            with_snapshot: false,
            with_data: false,
        };
        self.cluster.tell(client, ClientFrame::Watch(watch));
        let (watch, reason) = (WatchId(id), WatchEnd::TooMany);
        let refused = ServerFrame::WatchEnded { watch, reason };
        !self.cluster.frames(client).contains(&refused)
    }
}

#[test]
fn r55_the_members_of_a_role_share_its_sessions() {
    let mut teams = Teams::new(json!({}), json!({}));
    let mut first = teams.open("pay/a");
    teams.apply(json!({}), json!({"sessions": 2}));
    let second = teams.open("pay/b");
    connect_as(&mut teams.cluster, "pay/c");
    let (stream, secret) = (teams.cluster.new_stream(), teams.cluster.new_secret());
    let timeout_ms = 10_000;
    (teams.cluster).frame(server(3), stream, ClientFrame::Open { secret, timeout_ms });
    teams.cluster.run();
    let refused = ServerFrame::AttachRefused(AttachRefused::TooManySessions);
    assert_eq!(teams.cluster.frames_of(stream), [refused]);
    teams.open("shop/web");
    connect_as(&mut teams.cluster, "pay/b");
    teams.cluster.resume(&second, server(3));
    teams
        .call(&mut first, Operation::CloseSession)
        .expect("closed");
    teams.open("pay/c");
    teams.check_usages();
}

/// Asks for a session of the reserve, and returns it unless the leader refuses it.
fn open_reserve(teams: &mut Teams, identity: &str) -> Option<Client> {
    connect_as(&mut teams.cluster, identity);
    let (stream, secret) = (teams.cluster.new_stream(), teams.cluster.new_secret());
    let program = Some(crate::execution::RESERVE_PROGRAM.to_owned());
    let open = ClientFrame::OpenFor {
        secret,
        timeout_ms: 10_000,
        process: Box::new(ClientProcess::new(None, 1, program)),
    };
    teams.cluster.frame(server(3), stream, open);
    teams.cluster.run();
    let is_open = teams
        .cluster
        .state(server(3))
        .session_by_secret(secret.hash());
    is_open.map(|_| teams.cluster.attached(server(3), stream, secret))
}

#[test]
fn r55_a_team_beyond_its_sessions_has_a_small_reserve() {
    let mut teams = Teams::new(json!({}), json!({}));
    for _ in 0..8 {
        teams.open("pay/leaks");
    }
    teams.apply(json!({}), json!({"sessions": 1}));
    let mut reserve = [(); 4].map(|()| open_reserve(&mut teams, "pay/a").expect("has room"));
    assert!(open_reserve(&mut teams, "pay/b").is_none());
    assert!(open_reserve(&mut teams, "shop/web").is_some());
    teams
        .call(&mut reserve[0], Operation::CloseSession)
        .expect("closed");
    assert!(open_reserve(&mut teams, "pay/b").is_some());
    teams.cluster.elect(server(2));
    assert!(open_reserve(&mut teams, "pay/b").is_none());
    assert!(open_reserve(&mut teams, "shop/web").is_some());
    teams.check_usages();
}

#[test]
fn r55_the_members_of_a_role_share_its_watches_of_nodes_and_maps() {
    let mut teams = Teams::new(json!({}), json!({}));
    let (one, other) = (teams.open("pay/a"), teams.open("pay/b"));
    assert!(teams.watch(&one, 1));
    teams.apply(json!({}), json!({"watches": 2}));
    let mut watch_map = |group: &str| {
        let (group, detail, since) = (group.to_owned(), MapDetail::Routing, None);
        let watch = ClientFrame::WatchMap {
            group,
            detail,
            since,
        };
        teams.cluster.tell(&other, watch);
        !matches!(
            teams.cluster.frames(&other)[..],
            [ServerFrame::MapRefused { .. }]
        )
    };
    assert_eq!(
        ["pay.a", "pay.b", "pay.a"].map(&mut watch_map),
        [true, false, true]
    );
    assert!(!teams.watch(&other, 1));
    let watch = WatchId(1);
    teams.cluster.tell(&one, ClientFrame::Unwatch { watch });
    assert!(teams.watch(&other, 2) && !teams.watch(&one, 2));
    teams.cluster.close_by_client(other.server, other.stream);
    assert!(teams.watch(&one, 3) && teams.watch(&one, 4));
}

#[test]
fn r55_the_sessions_of_a_role_share_its_rate_without_sending_anything_twice() {
    let mut teams = Teams::new(json!({}), json!({"writes_per_second": 100}));
    let mut clients = ["pay/a", "pay/b", "shop/web"].map(|name| teams.open(name));
    let [heavy, large, shop] = &mut clients;
    teams.send_many(heavy, 1000, &set(1));
    teams.send_many(large, 100, &set(40_000));
    assert_eq!((teams.answered(heavy), teams.answered(large)), (11, 0));
    teams
        .call(shop, create("/shop/a"))
        .expect("another team does not wait");
    teams.cluster.pass_ms(2000);
    // They take turns, and a large write costs three tokens.
    let frames = teams.cluster.frames(heavy);
    assert_eq!(
        (frames.len(), replies(&frames).len(), teams.answered(large)),
        (50, 50, 50)
    );
    let writes = teams.usages(large).roles["pay"].writes_per_second;
    assert_matches!(writes, Some(Gauge { used: 48..=52, .. }));
    teams.apply(json!({}), json!({}));
    assert_eq!(teams.answered(heavy), 1000 - 61);
}

#[test]
fn r55_deletions_and_releases_do_not_wait_for_the_rate_unless_they_fail() {
    let mut teams = Teams::new(json!({}), json!({}));
    let [mut busy, mut pay] = ["pay/a", "pay/b"].map(|name| teams.open(name));
    teams
        .cluster
        .install_and_mount(&mut pay, "lock", "/pay/lock");
    teams
        .call(&mut pay, invoke("/pay/lock", "acquire"))
        .expect("granted");
    let paths = || (0..50).map(|number| format!("/pay/{number}"));
    for path in paths() {
        teams.cluster.call_ok(&mut pay, create(&path));
    }
    teams.apply(json!({}), json!({"writes_per_second": 1}));
    teams.send_many(&mut busy, 100, &set(1));
    teams
        .call(&mut pay, invoke("/pay/lock", "release"))
        .expect("released");
    for path in paths() {
        teams
            .cluster
            .send(&mut pay, TreeOperation::delete(&path, None).into());
    }
    teams.cluster.run();
    assert_eq!(teams.answered(&pay), 50);
    teams.send_many(&mut pay, 50, &TreeOperation::delete("/pay/0", None).into());
    assert_eq!(teams.answered(&pay), 1);
    teams.cluster.heartbeat(&busy, 1);
    teams.cluster.pass_ms(100);
    assert_eq!(teams.cluster.acknowledged(&busy), [1]);
}

#[test]
fn r55_only_a_few_probes_of_a_connection_are_free() {
    let mut teams = Teams::new(json!({}), json!({"writes_per_second": 1}));
    let mut pay = teams.open("pay/a");
    let probe = Operation::ZooKeeper(Box::new(Write {
        identities: Identities::default(),
        operations: vec![WriteOperation::Refused(Refusal::BadAcl.into())],
    }));
    teams.send_many(&mut pay, 50, &probe);
    assert_eq!(teams.answered(&pay), 7 + 1);
}

#[test]
fn r55_the_session_with_the_most_waiting_requests_sends_them_again() {
    let mut teams = Teams::new(json!({}), json!({"writes_per_second": 1000}));
    let [mut heavy, mut light] = ["pay/a", "pay/b"].map(|name| teams.open(name));
    teams.send_many(&mut heavy, 30, &set(1_000_000));
    let frames = teams.cluster.frames(&heavy);
    let (id, reason) = (RequestId(3), NotAdmitted::Overloaded);
    assert!(
        frames.contains(&ServerFrame::NotAdmitted { id, reason }),
        "{frames:?}"
    );
    assert_eq!(frames.len(), 3);
    teams.cluster.submit(&mut light, set(1));
    heavy.next = id;
    teams.send_many(&mut heavy, 2, &set(1));
    teams.cluster.pass_ms(100);
    assert_eq!((teams.answered(&heavy), teams.answered(&light)), (2, 1));
}

#[test]
fn r55_the_faults_of_one_caller_do_not_throttle_another() {
    let mut teams = Teams::new(json!({}), json!({}));
    let [mut pay, mut shop] = ["pay/api", "shop/web"].map(|name| teams.open(name));
    teams
        .cluster
        .install_and_mount(&mut pay, "hostile", "/pay/h");
    let replies = [(); 4].map(|()| said(teams.call(&mut shop, invoke("/pay/h", "trap"))));
    assert!(replies[3].contains("throttled"), "{replies:?}");
    teams
        .call(&mut pay, invoke("/pay/h", "timer"))
        .expect("called");
}

#[test]
fn r55_a_team_sees_only_its_own_usages() {
    let quotas = json!({"pay": {"on": ["group:pay.*"]}, "shop": {"on": ["/shop"], "nodes": 9}});
    let mut teams = Teams::new(quotas, json!({"sessions": 5}));
    let clients = [
        teams.open("pay/api"),
        teams.open("shop/web"),
        teams.root.clone(),
    ];
    let seen = clients.map(|client| {
        let usages = teams.usages(&client);
        format!("{:?} {:?}", usages.quotas.keys(), usages.roles.keys())
    });
    assert_eq!(
        seen,
        [
            r#"["pay"] ["pay"]"#,
            r#"["shop"] []"#,
            r#"["pay", "shop"] ["pay"]"#
        ]
    );
}
