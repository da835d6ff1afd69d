//! What a new document ends.

use folkmoot_proto::access::{Credential, ROOT, ZOOKEEPER};
use folkmoot_proto::client::{
    AttachRefused, ClientFrame, Operation, Query, ReadOutcome, ServerFrame, TreeOperation,
    WatchEnd, WatchScope,
};
use folkmoot_proto::partition::MapDetail;
use folkmoot_proto::peer::{ExecutionMessage, LeaderMessage};
use folkmoot_proto::{Digest, ReadId, WatchId};

use super::super::clients::{
    Client, completed, create, create_ephemeral, invoke, join_at, member_write,
};
use super::super::cluster::{Cluster, Proposals, server};
use super::rights::{TEAMS, teams, watch};
use super::{document, keyed};
use crate::access::{cut, identity_of};
use crate::state::View;

const LOCK: &str = "/t/pay/lock";

fn revoking(key: &str) -> String {
    TEAMS.replacen(
        '{',
        &format!(r#"{{"revoked": ["{}"],"#, Digest::sha256(key.as_bytes())),
        1,
    )
}

fn without_call() -> String {
    TEAMS.replace(r#""call": ["/t/pay/lock"],"#, "")
}

#[track_caller]
fn assert_denied(frames: &[ServerFrame], problem: &str) {
    assert_matches!(frames, [ServerFrame::Closing { reason: folkmoot_proto::client::Closure::AccessDenied(reason) }] if reason.as_str().contains(problem));
}

/// Lets time pass, with heartbeats of these clients.
fn live(cluster: &mut Cluster, clients: &[&Client], seconds: u64) {
    for sequence in 0..seconds {
        clients
            .iter()
            .for_each(|client| cluster.heartbeat(client, sequence));
        cluster.pass_ms(1000);
    }
}

#[test]
fn r54_a_cut_holder_keeps_its_lock_until_its_lease_has_ended() {
    let cases = [
        (revoking("lost"), "revoked key"),
        (TEAMS.replace("shop/*", "nobody"), "has no role"),
        (without_call(), "has lost call"),
    ];
    for (json, problem) in cases {
        let (mut cluster, mut root) = teams(3);
        let mut shop = cluster.open_with(server(2), keyed("shop/web", "lost"));
        let mut pay = cluster.open_with(server(1), Credential::named("pay/api"));
        cluster.call_ok(&mut shop, create_ephemeral("/t/shop/own"));
        cluster.call_ok(&mut shop, invoke(LOCK, "acquire"));
        cluster.call_waiting(&mut pay, invoke(LOCK, "acquire"));

        // The holder's server does not learn of the document, and passes its heartbeats on.
        cluster.server(server(2)).lags = true;
        cluster.apply(&mut root, &json);
        live(&mut cluster, &[&shop, &pay], 9);
        assert!(cluster.acknowledged(&shop).is_empty());
        assert_eq!(cluster.frames(&pay), []);
        cluster.catch_up(server(2));
        assert_denied(&cluster.frames(&shop), problem);
        cluster.connect_with(keyed("shop/web", "lost"));
        let again = cluster.try_resume(&shop, server(3));
        assert_denied(&cluster.frames_of(again), problem);

        live(&mut cluster, &[&pay], 2);
        assert!(completed(cluster.next_frame(&pay)).is_ok());
    }
}

#[test]
fn r54_a_session_goes_on_with_a_new_key_of_its_identity_and_of_no_other() {
    let (mut cluster, mut root) = teams(3);
    let mut shop = cluster.open_with(server(2), keyed("shop/web", "lost"));
    cluster.call_ok(&mut shop, invoke(LOCK, "acquire"));
    cluster.apply(&mut root, &revoking("lost"));
    // An older checkout does not undo a revocation.
    cluster.apply(&mut root, TEAMS);
    assert!(cut(cluster.state(server(1)), shop.session).is_some());

    let wrong = [ServerFrame::AttachRefused(AttachRefused::WrongSecret)];
    cluster.connect_with(keyed("shop/other", "new"));
    let resumed = cluster.try_resume(&shop, server(3));
    assert_eq!(cluster.frames_of(resumed), wrong);
    cluster.connect_with(keyed("shop/other", "new"));
    let opened = cluster.new_stream();
    cluster.frame(
        server(3),
        opened,
        ClientFrame::Open {
            secret: shop.secret,
            timeout_ms: 10_000,
        },
    );
    cluster.run();
    assert_eq!(cluster.frames_of(opened), wrong);

    cluster.connect_with(keyed("shop/web", "new"));
    let mut shop = cluster.resume(&shop, server(3));
    live(&mut cluster, &[&shop], 15);
    cluster.call_ok(&mut shop, invoke(LOCK, "release"));
}

#[test]
fn r54_a_lagging_server_gets_no_session_for_a_client_that_the_leader_refuses() {
    let mut cluster = Cluster::new(3);
    cluster.server(server(2)).lags = true;
    cluster.raise_feature_level();
    let mut root = cluster.open_with(server(1), Credential::named("root"));
    cluster.apply(&mut root, TEAMS);
    let (stream, secret) = (cluster.new_stream(), cluster.new_secret());
    cluster.frame(
        server(2),
        stream,
        ClientFrame::Open {
            secret,
            timeout_ms: 10_000,
        },
    );
    cluster.try_resume(&root, server(2));
    assert_eq!(cluster.state(server(1)).sessions(), [root.session]);
    assert_eq!(
        cluster
            .state(server(1))
            .session(root.session)
            .unwrap()
            .server,
        server(1)
    );
    cluster.catch_up(server(2));
    assert_denied(&cluster.frames_of(stream), "has no role");
}

#[test]
fn r54_watches_and_listings_end_before_the_entry_that_takes_their_right() {
    let (mut cluster, mut root) = teams(1);
    let long = |number| {
        TreeOperation::create(
            format!("/t/pay/{number:0200}"),
            "",
            folkmoot_proto::client::NodeKind::PERSISTENT,
        )
    };
    for thousand in 0..2 {
        cluster.call_ok(
            &mut root,
            Operation::Multi((thousand * 1000..(thousand + 1) * 1000).map(long).collect()),
        );
    }
    let pay = cluster.open_with(server(1), Credential::named("pay/api"));
    let shop = cluster.open_with(server(1), Credential::named("shop/web"));
    let listing = cluster.query(
        &pay,
        Query::Children {
            path: "/t/pay".to_owned(),
            after: None,
            limit: 0,
        },
    );
    assert_matches!(listing, Ok(ReadOutcome::Children { more: true, .. }));
    cluster.exchange(&pay, watch(1, "/t/pay", WatchScope::Recursive));
    cluster.exchange(
        &pay,
        ClientFrame::WatchMap {
            group: "pay".to_owned(),
            detail: MapDetail::Full,
            since: None,
        },
    );
    cluster.exchange(&shop, watch(1, "/t/shop", WatchScope::Recursive));

    cluster.proposals = Proposals::Hold;
    let entries = cluster.log.len();
    let narrow = cluster.replacing(document(
        &TEAMS.replace(r#""/t/pay", "group:pay""#, r#""/t/other""#),
    ));
    for operation in [
        narrow,
        create("/t/pay/new"),
        create("/t/shop/new"),
        member_write("pay", "m", join_at("a", None)),
    ] {
        cluster.send(&mut root, operation);
    }
    cluster.run();
    cluster.commit_one();
    assert_eq!(
        (cluster.log.len(), cluster.proposed.len()),
        (entries + 1, 0)
    );

    let frames = cluster.exchange(&pay, ClientFrame::More { read: ReadId(1) });
    assert_matches!(
        &frames[..],
        [
            ServerFrame::ReadReply { result: Err(_), .. },
            ServerFrame::MapRefused { .. },
            ServerFrame::WatchEnded {
                watch: WatchId(1),
                reason: WatchEnd::AccessDenied
            },
        ]
    );
    assert_matches!(&cluster.frames(&shop)[..], [ServerFrame::Events { .. }]);
}

#[test]
fn r54_a_waiter_that_has_lost_call_gets_no_grant_and_expires() {
    let (mut cluster, mut root) = teams(1);
    let mut shop = cluster.open_with(server(1), Credential::named("shop/web"));
    let mut pay = cluster.open_with(server(1), Credential::named("pay/api"));
    cluster.call_ok(&mut pay, invoke(LOCK, "acquire"));
    cluster.call_waiting(&mut shop, invoke(LOCK, "acquire"));
    cluster.apply(&mut root, &without_call());
    assert_denied(&cluster.frames(&shop), "waits at /t/pay/lock");
    cluster.call_ok(&mut pay, invoke(LOCK, "release"));

    cluster.apply(&mut root, TEAMS);
    cluster.connect_with(Credential::named("shop/web"));
    let shop = cluster.resume(&shop, server(1));
    assert!(
        completed(cluster.next_frame(&shop))
            .unwrap_err()
            .is_access_denied()
    );
    live(&mut cluster, &[&shop, &pay], 11);
    cluster.call_ok(&mut pay, invoke(LOCK, "try"));
}

#[test]
fn r54_a_shadow_ends_when_its_identity_loses_a_right() {
    let (mut cluster, mut root) = teams(1);
    let mut pay = cluster.open_with(server(1), Credential::named("pay/api"));
    let (mount, digest) = (LOCK.to_owned(), Digest::sha256(b"lock"));
    cluster.call_waiting(
        &mut pay,
        Operation::Shadow {
            mount,
            digest,
            millis: 5000,
        },
    );
    cluster.apply(&mut root, &without_call());
    assert_eq!(cluster.frames(&pay), []);
    cluster.apply(&mut root, &TEAMS.replace("manage", "write"));
    assert!(
        completed(cluster.next_frame(&pay))
            .unwrap_err()
            .is_access_denied()
    );
}

#[test]
fn r54_sessions_from_before_an_upgrade_get_their_identities() {
    let mut cluster = Cluster::new(3);
    let client = cluster.open_with(server(2), Credential::named(ZOOKEEPER));
    assert_eq!(
        identity_of(cluster.state(server(1)), client.session),
        "client"
    );
    cluster.raise_feature_level();
    assert_eq!(
        identity_of(cluster.state(server(1)), client.session),
        ZOOKEEPER
    );
    assert_eq!(cluster.frames(&client), []);
}

/// A server that replays its log gives the first attachment to any client with the secret.
#[test]
fn r54_an_attachment_from_before_an_upgrade_cannot_write_under_the_later_name() {
    let mut cluster = Cluster::new(3);
    let mut root = cluster.open_with(server(2), Credential::named(ROOT));
    cluster.raise_feature_level();
    cluster.forward(&root, 1, create("/foreign"));
    cluster.run();
    assert!(cluster.state(server(1)).node("/foreign").is_none());
    cluster.call_ok(&mut root, create("/own"));
    assert!(cluster.state(server(1)).node("/own").is_some());
}

#[test]
fn r54_a_server_that_replays_a_name_closes_the_stream_of_another_identity() {
    let mut cluster = Cluster::new(3);
    let foreign = cluster.open(server(2));
    cluster.server(server(2)).lags = true;
    cluster.raise_feature_level();
    // Before its restart, server 2 has served the session to its owner.
    let named = (foreign.session, foreign.epoch, Credential::named(ROOT));
    let message = ExecutionMessage::ToLeader(LeaderMessage::IdentifySession(Box::new(named)));
    let now = cluster.now();
    let leader = &mut cluster.server(server(1)).execution;
    leader.handle_peer(now, server(2), message);
    cluster.run();
    assert_eq!(identity_of(cluster.state(server(1)), foreign.session), ROOT);
    assert!(!cluster.closed.contains(&foreign.stream));

    cluster.catch_up(server(2));
    assert!(cluster.closed.contains(&foreign.stream));
}

#[test]
fn r54_a_server_that_catches_up_with_the_feature_level_asks_again_at_once() {
    let mut cluster = Cluster::new(3);
    cluster.server(server(2)).lags = true;
    cluster.raise_feature_level();
    let client = cluster.open(server(1));
    let stream = cluster.try_resume(&client, server(2));
    cluster.catch_up(server(2));
    cluster.attached(server(2), stream, client.secret);
}
