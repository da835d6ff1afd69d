//! The names and the uploads of components.

use folkmoot_proto::client::Operation;
use folkmoot_proto::reply::{Outcome, Refusal, Reply};
use folkmoot_proto::session::KERNEL;
use folkmoot_proto::{Digest, Ticket};

use super::super::clients::{completed, invoke_with, upload_chunk};
use super::*;
use crate::state::{View, decode_recorded, encode_recorded, usage};

fn lock() -> Digest {
    Digest::sha256(b"lock")
}

/// Uploads any four bytes as those of the lock.
fn upload(cluster: &mut Cluster, client: &mut Client, bytes: &[u8]) {
    cluster.call_ok(client, upload_chunk(lock(), 4, 0, bytes.to_vec()));
}

fn named(name: &str) -> Operation {
    let (digest, name) = (lock(), name.to_owned());
    Operation::Install { digest, name }
}

fn install(cluster: &mut Cluster, client: &mut Client, name: &str) -> Reply {
    upload(cluster, client, b"lock");
    match cluster.call(client, named(name)) {
        Ok(Outcome::Waiting(_)) => completed(cluster.next_frame(client)),
        reply => reply,
    }
}

/// Asks for the installation of an upload, whose examination does not end by itself.
fn seal(cluster: &mut Cluster, client: &mut Client, name: &str) -> Ticket {
    cluster.hold_examinations = true;
    cluster.call_waiting(client, named(name));
    cluster.hold_examinations = false;
    Ticket(cluster.last_zxid().0)
}

fn accept(cluster: &mut Cluster, ticket: Ticket) {
    let now = cluster.now();
    let execution = &mut cluster.server(server(1)).execution;
    execution.handle_examined(now, (lock(), ticket), Ok("{}".to_owned()));
    cluster.run();
}

fn names(cluster: &Cluster) -> Vec<&str> {
    let component = cluster.state(server(1)).component(lock());
    component.map_or_else(Vec::new, |component| component.names().collect())
}

#[test]
fn r56_each_team_adds_and_removes_its_own_name() {
    let (mut cluster, mut root) = two_teams();
    let (mut pay, mut shop) = (open(&mut cluster, "pay/a"), open(&mut cluster, "shop/a"));
    for (client, name) in [(&mut pay, "pay.a"), (&mut root, "lock")] {
        assert_eq!(install(&mut cluster, client, name), Ok(Outcome::Installed));
    }
    let remove = || Operation::RemoveComponent { digest: lock() };
    let refused = cluster.call(&mut shop, remove());
    assert_matches!(refused, Err(Refusal::AccessDenied(_)));
    for _ in 0..2 {
        cluster.call_ok(&mut shop, named("shop.a"));
    }
    assert_eq!(names(&cluster), ["pay.a", "lock", "shop.a"]);

    let (state, key) = (
        cluster.state(server(1)),
        crate::state::Key::Component(lock()),
    );
    let (encoded, value) = encode_recorded(state, &key);
    let (_, decoded) = decode_recorded(&encoded, value.as_deref()).expect("a record");
    assert_eq!(decoded.as_ref(), state.value(&key));
    let node = state.node(&format!("/folkmoot/plugins/{}", lock()));
    assert!(
        node.expect("a node")
            .data
            .ends_with(br#""aliases":["lock","shop.a"]}"#)
    );

    cluster.call_ok(&mut shop, remove());
    cluster.call_ok(&mut pay, remove());
    assert_eq!(names(&cluster), ["lock"]);
    cluster.call_ok(&mut root, remove());
    assert!(names(&cluster).is_empty());
}

/// Returns the bytes that `pay` and `shop` use, which must equal a recount.
fn bytes_used(cluster: &Cluster) -> [u64; 2] {
    let state = cluster.state(server(1));
    assert_eq!(state.miscounts(), []);
    assert_eq!(usage::kept(state), usage::recounted(state));
    ["pay", "shop"].map(|quota| usage::space_of(state, quota).bytes)
}

fn with_quotas(shop_bytes: u64) -> (Cluster, Client, Client) {
    let (mut cluster, mut root) = two_teams();
    let mut document: serde_json::Value = serde_json::from_str(TEAMS).expect("JSON");
    document["quota"] = serde_json::json!({
        "pay": {"on": ["plugin:pay.*"], "bytes": 100_000},
        "shop": {"on": ["plugin:shop.*"], "bytes": shop_bytes},
    });
    cluster.apply(&mut root, &document.to_string());
    let (pay, shop) = (open(&mut cluster, "pay/a"), open(&mut cluster, "shop/a"));
    (cluster, pay, shop)
}

#[test]
pub(in crate::execution) fn r55_a_component_counts_for_each_team_that_has_named_it() {
    let (mut cluster, mut pay, mut shop) = with_quotas(100_000);
    let remove = || Operation::RemoveComponent { digest: lock() };
    install(&mut cluster, &mut pay, "pay.a").expect("installed");
    let [alone, 0] = bytes_used(&cluster) else {
        panic!("shop has nothing yet");
    };
    for name in ["shop.a", "shop.b"] {
        install(&mut cluster, &mut shop, name).expect("installed");
    }
    let with_names = alone + "shop.ashop.b".len() as u64;
    assert_eq!(bytes_used(&cluster), [with_names; 2]);
    cluster.call_ok(&mut pay, remove());
    assert_eq!(bytes_used(&cluster), [0, with_names - "pay.a".len() as u64]);
    cluster.call_ok(&mut shop, remove());
    assert_eq!(bytes_used(&cluster), [0, 0]);
}

#[test]
fn r55_a_further_name_of_a_component_needs_room_in_its_quota() {
    let (mut cluster, mut pay, mut shop) = with_quotas(100);
    install(&mut cluster, &mut pay, "pay.a").expect("installed");
    let refused = install(&mut cluster, &mut shop, "shop.a");
    assert_matches!(refused, Err(Refusal::QuotaExceeded { .. }));
    assert_eq!(names(&cluster), ["pay.a"]);
}

#[test]
fn r56_a_team_leaves_room_for_the_names_of_others() {
    let (mut cluster, mut root) = two_teams();
    let mut pay = open(&mut cluster, "pay/a");
    for number in 0..9 {
        let installed = install(&mut cluster, &mut pay, &format!("pay.{number}"));
        assert_eq!(installed.is_ok(), number < 8, "{installed:?}");
    }
    cluster.call_ok(&mut root, named("lock"));
    let disguised = cluster.call(&mut pay, named("pay.\rlock"));
    assert_matches!(disguised, Err(Refusal::ComponentRefused { .. }));
}

#[test]
fn r56_without_a_document_a_component_keeps_its_first_name() {
    let (mut cluster, mut root) = Cluster::with_root(1);
    for name in ["first", "second"] {
        assert_eq!(
            install(&mut cluster, &mut root, name),
            Ok(Outcome::Installed)
        );
    }
    assert_eq!(names(&cluster), ["first"]);
}

#[test]
fn r56_other_bytes_under_the_same_digest_spoil_no_upload() {
    let (mut cluster, _) = two_teams();
    let (mut pay, mut shop) = (open(&mut cluster, "pay/a"), open(&mut cluster, "shop/a"));
    upload(&mut cluster, &mut shop, b"junk");
    let installed = install(&mut cluster, &mut pay, "pay.a");
    assert_eq!(installed, Ok(Outcome::Installed));
    cluster.call_ok(&mut shop, named("shop.a"));
    let state = cluster.state(server(1));
    assert_eq!(state.component_bytes(lock()), b"lock");
    assert_eq!(
        (state.uploads().len(), state.counters().component_bytes),
        (0, 4)
    );
}

#[test]
fn r56_two_teams_install_the_same_bytes_at_once() {
    let (mut cluster, _) = two_teams();
    let (mut pay, mut shop) = (open(&mut cluster, "pay/a"), open(&mut cluster, "shop/a"));
    upload(&mut cluster, &mut shop, b"lock");
    let slower = seal(&mut cluster, &mut shop, "shop.a");
    let installed = install(&mut cluster, &mut pay, "pay.a");
    assert_eq!(installed, Ok(Outcome::Installed));
    accept(&mut cluster, slower);
    assert_eq!(completed(cluster.next_frame(&shop)), Ok(Outcome::Installed));
    assert_eq!(names(&cluster), ["pay.a", "shop.a"]);
}

/// Every server would stop when it compiles bytes that do not have their digest.
#[test]
fn r31_an_examination_does_not_count_for_a_later_upload() {
    let (mut cluster, mut first) = Cluster::with_client(1, server(1));
    upload(&mut cluster, &mut first, b"lock");
    let ticket = seal(&mut cluster, &mut first, "a");
    cluster.call_ok(&mut first, Operation::CloseSession);
    let mut second = cluster.open(server(1));
    upload(&mut cluster, &mut second, b"junk");
    seal(&mut cluster, &mut second, "a");
    accept(&mut cluster, ticket);
    assert!(names(&cluster).is_empty());
}

#[test]
fn a_component_that_imports_callers_needs_feature_level_2() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    let (digest, name) = (Digest::sha256(b"with-callers"), "a".to_owned());
    let chunk = upload_chunk(digest, 12, 0, b"with-callers".to_vec());
    cluster.call_ok(&mut client, chunk);
    cluster.call_waiting(&mut client, Operation::Install { digest, name });
    let refusal = completed(cluster.next_frame(&client)).expect_err("a refusal");
    assert!(refusal.to_string().contains("upgrade"), "{refusal}");
    cluster.raise_feature_level();
    let mut client = cluster.open(server(1));
    cluster.install(&mut client, "with-callers");
}

#[test]
fn r56_the_removal_of_one_name_leaves_all_others() {
    let (mut cluster, mut root) = two_teams();
    let mut pay = open(&mut cluster, "pay/a");
    for name in ["pay.a", "pay.b", "shop.a", "shop.b"] {
        assert_eq!(
            install(&mut cluster, &mut root, name),
            Ok(Outcome::Installed)
        );
    }
    cluster.mount(&mut root, "/pay", lock());
    let remove = |name: &str| {
        let arguments = serde_json::json!({"digest": lock(), "name": name});
        invoke_with(KERNEL, "remove-name", arguments.to_string().into_bytes())
    };
    let refused = cluster.call(&mut pay, remove("shop.a"));
    assert_matches!(refused, Err(Refusal::AccessDenied(_)));
    cluster.call_ok(&mut pay, remove("pay.a"));
    let refused = cluster.call(&mut pay, remove("pay.a"));
    assert_matches!(
        refused,
        Err(Refusal::Kernel(
            folkmoot_proto::reply::KernelRefusal::UnknownName
        ))
    );
    cluster.call_ok(&mut root, remove("shop.a"));
    assert_eq!(names(&cluster), ["pay.b", "shop.b"]);
    cluster.call_ok(&mut root, remove("shop.b"));
    let refused = cluster.call(&mut pay, remove("pay.b"));
    assert_matches!(refused, Err(Refusal::ComponentInUse { .. }));
    let path = "/pay".to_owned();
    cluster.call_ok(&mut root, Operation::Unmount { path });
    cluster.call_ok(&mut pay, remove("pay.b"));
    assert_eq!(names(&cluster), [""; 0]);
}
