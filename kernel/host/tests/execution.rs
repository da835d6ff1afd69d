//! The life of a component, from its upload to its calls, with a real execution machine whose view
//! of the transaction is in the Wasm store.

use crate::support::component;
use crate::support::host::server;
use folkmoot_core::state::View as _;
use folkmoot_proto::client::{Guard, NodeKind, Operation, TreeOperation};
use folkmoot_proto::released::{Refusal, Reply};
use folkmoot_proto::replacement::{ReplacePlugin, Replaced, Replacement};
use folkmoot_proto::reply::{Outcome, TreeOutcome};
use folkmoot_proto::{Digest, Zxid};
use serde_json::{Value, json};

#[track_caller]
fn guard_of(grant: &Reply) -> Guard {
    let Ok(Outcome::Invoked(grant)) = grant else {
        panic!("expected a grant, not {grant:?}");
    };
    let grant: Value = serde_json::from_slice(grant).expect("JSON");
    Guard {
        path: format!("/locks/{}", grant["guard"].as_str().expect("a path")),
        token: Zxid(grant["token"].as_u64().expect("a token")),
    }
}

#[test]
fn a_lock_is_granted_fenced_and_freed_with_its_session() {
    let mut server = server();
    let (mut one, mut two) = (server.open(), server.open());
    let lock = component("lock");
    assert_eq!(server.install(&mut one, &lock), Ok(Outcome::Installed));
    let mounted = server.mount(&mut one, "/locks", Digest::sha256(&lock), b"");
    assert_eq!(mounted, Ok(Outcome::Mounted));

    let name = br#"{"name": "deploy"}"#;
    let first = guard_of(&server.invoke(&mut one, "/locks", "acquire", name));
    let second = server.invoke(&mut two, "/locks", "acquire", name);
    let Ok(Outcome::Waiting(ticket)) = second else {
        panic!("expected a wait, not {second:?}");
    };
    assert_eq!(server.completion(ticket), None);

    // The holder writes under its guard.
    let write = || Operation::from(TreeOperation::create("/written", "", NodeKind::PERSISTENT));
    let written = server.request(&mut one, vec![first.clone()], write());
    let created = TreeOutcome::Created { sequence: None };
    assert_eq!(written, Ok(Outcome::Tree(created)));

    // The holder's session ends: the next session gets the lock, and the old guard fails.
    let closed = server.request(&mut one, Vec::new(), Operation::CloseSession);
    assert_eq!(closed, Ok(Outcome::SessionClosed));
    let second = guard_of(server.completion(ticket).expect("a grant"));
    assert!(second.token > first.token);
    let mut three = server.open();
    let refused = server.request(&mut three, vec![first], write());
    assert!(
        matches!(refused, Err(Refusal::GuardFailed { .. })),
        "{refused:?}"
    );

    let release = json!({"guard": "holders/deploy", "token": second.token.0}).to_string();
    let released = server.invoke(&mut two, "/locks", "release", release.as_bytes());
    assert!(matches!(released, Ok(Outcome::Invoked(_))), "{released:?}");
    let state = server.state();
    assert!(state.node("/locks/holders/deploy").is_none());
    assert!(state.node("/locks/holders").is_some());
}

#[test]
fn invalid_components_are_not_installed() {
    let mut server = server();
    let mut client = server.open();
    let module = wasm_encoder::Module::new().finish();
    for bytes in [&b"not WebAssembly"[..], &module] {
        let refused = server.install(&mut client, bytes);
        assert!(
            matches!(&refused, Err(Refusal::ComponentRefused { .. })),
            "{refused:?}"
        );
    }
}

#[test]
fn r70_ten_thousand_nodes_migrate_and_return() {
    let mut server = server();
    let mut client = server.open_with_timeout(300_000);
    let [old, new] = ["counter", "next-counter"].map(|name| {
        let bytes = component(name);
        assert_eq!(server.install(&mut client, &bytes), Ok(Outcome::Installed));
        Digest::sha256(&bytes)
    });
    server.mount(&mut client, "/c", old, b"").expect("a mount");
    server
        .invoke(&mut client, "/c", "add", br#"{"amount": 1}"#)
        .expect("a total");
    for thousand in 0..10 {
        let nodes = (0..1000).map(|number| {
            let path = format!("/c/total/{thousand}-{number}");
            TreeOperation::create(path.as_str(), "small", NodeKind::PERSISTENT)
        });
        let multi = Operation::Multi(nodes.collect());
        server
            .request(&mut client, Vec::new(), multi)
            .expect("nodes");
    }
    for (digest, parent) in [(new, "/c/sum"), (old, "/c/total")] {
        // A session pauses after a request that has touched many keys, and a rest follows a migration.
        server.advance_millis(100_000);
        let call = ReplacePlugin::new("/c", Replacement::new(digest));
        let reply = server.request(&mut client, Vec::new(), call.into());
        let Ok(Outcome::Invoked(reply)) = reply else {
            panic!("expected a replacement, not {reply:?}");
        };
        let replaced: Replaced = serde_json::from_slice(&reply).expect("JSON");
        assert_eq!(
            [replaced.nodes.created, replaced.nodes.deleted],
            [10_001; 2]
        );
        let calls = replaced.budget.iter().find(|it| it.measure == "host calls");
        assert!(calls.is_some_and(|it| it.used > 30_000), "{replaced:?}");
        assert_eq!(
            server.state().children(parent, None, usize::MAX).len(),
            10_000
        );
    }
}
