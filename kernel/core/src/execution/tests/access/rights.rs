//! What an identity can do and see with few rights.

use folkmoot_proto::access::Credential;
use folkmoot_proto::client::{
    ChangeKind, ClientFrame, NodeKind, Operation, Query, ReadOutcome, ServerFrame, Stat,
    TreeOperation, Watch, WatchEnd, WatchScope,
};
use folkmoot_proto::codec::Compact;
use folkmoot_proto::reply::{Refusal, Reply};
use folkmoot_proto::session::{KERNEL, SessionQuery};
use folkmoot_proto::{WatchId, Zxid};

use super::super::clients::{Client, create, invoke, invoke_with, join_at, member_write};
use super::super::cluster::{Cluster, Proposals, server};
use super::document;

pub(super) const TEAMS: &str = r#"{"role": {
    "pay": {"members": ["pay/*"], "manage": ["/t/pay", "group:pay"]},
    "shop": {"members": ["shop/*"], "call": ["/t/pay/lock"], "write": ["/t/shop"]}}}"#;

/// Returns a cluster with [`TEAMS`] and a lock, and the session of `root`.
pub(super) fn teams(servers: u64) -> (Cluster, Client) {
    let (mut cluster, mut root) = Cluster::with_root(servers);
    for path in ["/t", "/t/pay", "/t/shop", "/t/other"] {
        cluster.call_ok(&mut root, create(path));
    }
    cluster.install_and_mount(&mut root, "lock", "/t/pay/lock");
    cluster.apply(&mut root, TEAMS);
    (cluster, root)
}

pub(super) fn watch(id: u64, path: &str, scope: WatchScope) -> ClientFrame {
    ClientFrame::Watch(Watch {
        id: WatchId(id),
        path: path.to_owned(),
        scope,
        from: None,
        with_snapshot: false,
        with_data: true,
    })
}

fn rejection(reply: Reply) -> String {
    match reply {
        Err(Refusal::Kernel(refusal)) => refusal.kind().code().to_owned(),
        other => panic!("not rejected: {other:?}"),
    }
}

#[test]
fn r54_with_call_alone_a_holder_follows_its_own_grant_and_no_later_one() {
    let (mut cluster, _) = teams(1);
    let mut shop = cluster.open_with(server(1), Credential::named("shop/web"));
    let mut pay = cluster.open_with(server(1), Credential::named("pay/api"));
    let holder = "/t/pay/lock/holder";
    let exists = || Query::Exists {
        path: holder.to_owned(),
    };
    cluster.call_ok(&mut shop, invoke("/t/pay/lock", "acquire"));
    cluster.call_waiting(&mut pay, invoke("/t/pay/lock", "acquire"));
    let refusal = cluster
        .call(&mut shop, TreeOperation::delete(holder, None).into())
        .unwrap_err();
    assert_eq!(
        refusal.to_string(),
        "access denied: shop/web has call on /t/pay/lock/holder (role shop), but needs write"
    );
    let stat = cluster.query(&shop, exists());
    assert_matches!(stat, Ok(ReadOutcome::Exists(Some(stat))) if stat.ephemeral_owner == Some(shop.session));
    cluster.exchange(&shop, watch(1, holder, WatchScope::Node));

    // One transaction deletes the node, and creates that of the next holder.
    cluster.submit(&mut shop, invoke("/t/pay/lock", "release"));
    let frames = cluster.frames(&shop);
    let [
        ServerFrame::Events { changes, .. },
        ServerFrame::WatchEnded { .. },
        ServerFrame::Reply { .. },
    ] = &frames[..]
    else {
        panic!("{frames:?}");
    };
    assert_eq!(
        Vec::from_iter(changes.iter().map(|change| change.kind)),
        [ChangeKind::Deleted]
    );
    assert_eq!(
        cluster.query(&shop, exists()),
        Ok(ReadOutcome::Exists(None))
    );
    let denied = ServerFrame::WatchEnded {
        watch: WatchId(2),
        reason: WatchEnd::AccessDenied,
    };
    assert_eq!(
        cluster.exchange(&shop, watch(2, holder, WatchScope::Node)),
        [denied]
    );
}

#[test]
fn r54_an_ancestor_shows_only_the_way_to_grants() {
    let (mut cluster, _) = teams(1);
    let mut shop = cluster.open_with(server(1), Credential::named("shop/web"));
    let cases: [(&str, &[&str]); 4] = [
        ("/", &["folkmoot", "t"]),
        ("/t", &["pay", "shop"]),
        ("/t/pay", &["lock"]),
        ("/folkmoot/mounts", &[]),
    ];
    for (path, names) in cases {
        let listed = cluster.query(
            &shop,
            Query::Children {
                path: path.to_owned(),
                after: None,
                limit: 0,
            },
        );
        let names = names.iter().map(ToString::to_string).collect();
        assert_eq!(
            listed,
            Ok(ReadOutcome::Children {
                names,
                stat: Stat::default(),
                more: false
            })
        );
    }
    assert_matches!(
        cluster.call(&mut shop, create("/t")),
        Err(Refusal::NodeExists { .. })
    );
    assert!(
        cluster
            .call(&mut shop, create("/t/other"))
            .unwrap_err()
            .is_access_denied()
    );
    let sequential = |path| {
        Operation::from(TreeOperation::create(
            path,
            "",
            NodeKind::PERSISTENT_SEQUENTIAL,
        ))
    };
    assert!(
        cluster
            .call(&mut shop, sequential("/t/shop"))
            .unwrap_err()
            .is_access_denied()
    );
    cluster.call_ok(&mut shop, sequential("/t/shop/"));
}

#[test]
fn r54_a_team_learns_who_holds_its_lock_and_of_no_other_session() {
    let (mut cluster, root) = teams(1);
    let mut shop = cluster.open_with(server(1), Credential::named("shop/web"));
    let pay = cluster.open_with(server(1), Credential::named("pay/api"));
    let identities = |cluster: &mut Cluster, reader: &Client, query| {
        let Ok(ReadOutcome::Sessions(sessions)) =
            cluster.query(reader, Query::Sessions(Box::new(query)))
        else {
            panic!("no sessions");
        };
        Vec::from_iter(sessions.into_iter().filter_map(|session| session.identity))
    };
    let (all, one) = (
        SessionQuery::After(Default::default()),
        SessionQuery::One(shop.session),
    );
    assert_eq!(
        identities(&mut cluster, &root, all),
        ["root", "shop/web", "pay/api"]
    );
    assert!(identities(&mut cluster, &pay, one).is_empty());
    cluster.call_ok(&mut shop, invoke("/t/pay/lock", "acquire"));
    assert_eq!(identities(&mut cluster, &pay, one), ["shop/web"]);
    assert_eq!(identities(&mut cluster, &pay, all), ["pay/api"]);
}

#[test]
fn r54_a_team_learns_only_that_the_holder_of_its_lock_has_expired() {
    use folkmoot_proto::ended::EndCause;

    use super::super::clients::create_ephemeral;
    use super::super::ended::ALL;
    let (mut cluster, mut root) = teams(1);
    let [mut shop, mut idle, pay] = ["shop/web", "shop/idle", "pay/api"]
        .map(|identity| cluster.open_with(server(1), Credential::named(identity)));
    cluster.call_ok(&mut shop, invoke("/t/pay/lock", "acquire"));
    cluster.call_ok(&mut shop, create_ephemeral("/t/shop/secret"));
    cluster.call_ok(&mut idle, create_ephemeral("/t/shop/idle"));
    cluster.call_ok(&mut idle, Operation::CloseSession);
    cluster.apply(&mut root, &TEAMS.replace("write", "read"));
    cluster.beat(&[&shop, &pay, &root], 0..12);

    let cause = cluster.cause(&root, shop.session);
    assert_matches!(&cause, EndCause::CutOff { reason } if reason.contains("/t/shop/secret"));
    assert_eq!(cluster.ended(&root, ALL).len(), 2);
    let again = cluster.open_with(server(1), Credential::named("shop/web"));
    assert_eq!(cluster.cause(&again, shop.session), cause);
    assert_eq!(cluster.ended(&again, ALL).len(), 1);

    assert_eq!(cluster.ended(&pay, ALL), []);
    assert_eq!(cluster.ended(&pay, SessionQuery::Ended(idle.session)), []);
    let seen = cluster.ended(&pay, SessionQuery::Ended(shop.session));
    assert_eq!(
        (&seen[0].cause, seen[0].ephemerals),
        (&EndCause::Expired, 1)
    );
    assert!(!format!("{seen:?}").contains("secret"), "{seen:?}");
}

#[test]
fn r54_a_write_is_checked_against_a_document_that_is_not_applied_yet() {
    let (mut cluster, mut root) = teams(1);
    let mut shop = cluster.open_with(server(1), Credential::named("shop/web"));
    cluster.proposals = Proposals::Hold;
    cluster.submit(
        &mut root,
        cluster.replacing(document(&TEAMS.replace("write", "read"))),
    );
    cluster.submit(&mut shop, create("/t/shop/late"));
    cluster.proposals = Proposals::Commit;
    cluster.take_all();
    cluster.run();
    let reply = cluster.next_frame(&shop);
    assert_matches!(&reply, Some(ServerFrame::Reply { reply: Err(refusal), .. }) if refusal.is_access_denied());
}

#[test]
fn r54_a_denied_import_does_not_move_the_zxid() {
    let (mut cluster, _) = teams(1);
    let mut shop = cluster.open_with(server(1), Credential::named("shop/web"));
    let before = cluster.last_zxid();
    let advance = invoke_with(KERNEL, "import-advance", Zxid(1 << 60).to_compact());
    assert!(
        cluster
            .call(&mut shop, advance)
            .unwrap_err()
            .is_access_denied()
    );
    assert_eq!(cluster.last_zxid(), before.next());
}

#[test]
fn r54_only_the_same_identity_takes_over_a_member() {
    let (mut cluster, _) = teams(1);
    let [mut first, mut other, mut second] = ["pay/a", "pay/b", "pay/a"]
        .map(|name| cluster.open_with(server(1), Credential::named(name)));
    cluster.call_ok(&mut first, member_write("pay", "m", join_at("a", None)));
    let take_over = || member_write("pay", "m", join_at("b", Some(first.secret)));
    assert_matches!(
        cluster.call(&mut other, take_over()),
        Err(Refusal::MemberInUse { .. })
    );
    cluster.call_ok(&mut second, take_over());
}

#[test]
fn r54_a_document_needs_the_present_version_and_must_keep_its_caller_in() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    let admin = r#"{"role": {"admin": {"members": ["client"], "manage": ["cluster:access"]}}}"#;
    let first = cluster.replacing(document(admin));
    assert_eq!(
        rejection(cluster.call(&mut client, first.clone())),
        "upgrade-needed"
    );
    cluster.raise_feature_level();
    let teams = cluster.replacing(document(TEAMS));
    assert_eq!(rejection(cluster.call(&mut client, teams)), "lock-out");
    cluster.call_ok(&mut client, first.clone());
    assert_eq!(
        rejection(cluster.call(&mut client, first)),
        "document-changed"
    );
    let broken = invoke_with(KERNEL, "set-access", b"{".to_vec());
    assert_eq!(
        rejection(cluster.call(&mut client, broken)),
        "invalid-document"
    );
}

#[test]
fn r54_partitions_and_the_retention_change_only_with_manage_on_the_group() {
    use super::super::partitions::{names, retention};
    let (mut cluster, _) = teams(1);
    let mut pay = cluster.open_with(server(1), Credential::named("pay/api"));
    for (group, is_denied) in [("pay", false), ("shop", true)] {
        // Serde also reads a struct from an array.
        let array = format!(r#"["{group}", ["x"]]"#).into_bytes();
        for operation in [
            names::add(group, &["x"]),
            names::drop(group, &["x"]),
            invoke_with(KERNEL, "drop-partitions", array),
            retention::retain(group, None),
        ] {
            let reply = cluster.call(&mut pay, operation);
            let denied = reply.as_ref().is_err_and(Refusal::is_access_denied);
            assert_eq!(denied, is_denied, "{reply:?}");
        }
    }
}
