//! Scenarios of identities and rights (rule R54).

use std::sync::Arc;

use folkmoot_client_core::remaining_servers;
use folkmoot_core::access::control::Gate;
use folkmoot_core::access::peers::RevokedKeys;
use folkmoot_core::execution::ClientEvent;
use folkmoot_core::state::View as _;
use folkmoot_proto::access::{Credential, Proof, ROOT};
use folkmoot_proto::client::{
    AttachRefused, ClientFrame, Operation, ServerFrame, Watch, WatchEnd, WatchScope,
};
use folkmoot_proto::peer::{ExecutionMessage, LeaderMessage, LeaderRequest, RelayedChange};
use folkmoot_proto::session::KERNEL;
use folkmoot_proto::{Digest, RequestId, ServerId, WatchId};
use serde_json::{Value, json};

use super::leader::{Client, Leader, TIMEOUT_MS, create, request};

/// Returns a leader with this first document, and a session of `root`.
pub(super) fn with_document(document: &Value) -> Result<(Leader, Client), String> {
    let mut leader = Leader::new()?;
    leader.raise_feature_level()?;
    let mut root = open_as(&mut leader, 1, ROOT)?;
    leader.call_ok(&mut root, replace(0, document))?;
    Ok((leader, root))
}

pub(super) fn open_as(leader: &mut Leader, name: u32, identity: &str) -> Result<Client, String> {
    leader.credential = Arc::new(Credential::named(identity));
    leader.open(name)
}

/// Returns the request that replaces the document of version `expected`.
pub(super) fn replace(expected: u64, document: &Value) -> Operation {
    let change = json!({"expected": expected, "document": document});
    Operation::call(
        KERNEL.to_owned(),
        "set-access".to_owned(),
        change.to_string().into_bytes(),
    )
}

/// Returns a document in which the identities `team` and `other` may write below a path.
fn writing(path: &str) -> Value {
    json!({"role": {"team": {"members": ["team", "other"], "write": [path]}}})
}

fn with_key(key: Digest) -> Arc<Credential> {
    Arc::new(Credential {
        proof: Proof::Key(key),
        ..Credential::named("team")
    })
}

/// Two streams with different keys resume a session at one server, so that the attachment of one can
/// reach the other. The leader checks only the key in the log. A stream with another key could thus
/// write after its revocation, for as long as its server has not applied that.
pub(super) fn a_stream_does_not_write_under_another_key() -> Result<(), String> {
    let (valid, lost) = (Digest::sha256(b"valid"), Digest::sha256(b"lost"));
    // The stream with the lost key waits for the session too, or has it already.
    for is_served in [false, true] {
        let (mut leader, mut root) = with_document(&writing("/"))?;
        leader.credential = with_key(lost);
        let owner = leader.open(2)?;

        leader.hold_proposals();
        leader.credential = with_key(valid);
        let other = leader.ask_again(&owner);
        leader.run()?;
        leader.credential = with_key(lost);
        let stream = match is_served {
            true => {
                leader.client_event(ClientEvent::StreamClosed {
                    stream: other,
                    by_client: true,
                });
                owner.stream
            }
            false => leader.ask_again(&owner),
        };
        leader.run()?;
        leader.commit()?;

        leader.hold_proposals();
        let mut document = writing("/");
        document["revoked"] = json!([lost]);
        leader.ask(&mut root, replace(1, &document));
        leader.run()?;
        let write = request(RequestId(1), create("/late", false));
        leader.frame(stream, ClientFrame::Request(write));
        leader.run()?;
        leader.commit()?;
        let state = leader.state();
        if state.access().map(|access| access.version()) != Some(2) {
            return Err("the key is not revoked".to_owned());
        }
        if state.node("/late").is_some() {
            return Err("a stream writes after the revocation of its key".to_owned());
        }
    }
    Ok(())
}

/// A server that replays its log gives an attachment of feature level 1 to any client with the
/// secret. That client must not write under the name that the session has got since.
pub(super) fn a_former_attachment_does_not_write_under_a_later_name() -> Result<(), String> {
    let mut leader = Leader::new()?;
    let root = open_as(&mut leader, 1, ROOT)?;
    leader.raise_feature_level()?;
    leader.pass(1_000)?;
    let write = LeaderMessage::Requests {
        session: root.session,
        epoch: root.epoch,
        requests: vec![request(RequestId(1), create("/foreign", false))],
    };
    leader.peer(2, ExecutionMessage::ToLeader(write));
    leader.run()?;
    let state = leader.state();
    match (state.credential(root.session), state.node("/foreign")) {
        (Some(_), None) => Ok(()),
        (None, _) => Err("the session gets no name".to_owned()),
        (_, Some(_)) => Err("the former attachment writes as root".to_owned()),
    }
}

/// A write that follows a document is checked by it, although that is not committed yet.
pub(super) fn a_write_is_checked_by_the_document_before_it() -> Result<(), String> {
    let (mut leader, mut root) = with_document(&writing("/a"))?;
    let mut team = open_as(&mut leader, 2, "team")?;
    leader.hold_proposals();
    leader.ask(&mut root, replace(1, &writing("/b")));
    let id = leader.ask(&mut team, create("/a", false));
    leader.run()?;
    leader.commit()?;
    match leader.reply(&team, id)? {
        Err(refusal) if refusal.is_access_denied() => Ok(()),
        other => Err(format!("a write without the right returns {other:?}")),
    }
}

pub(super) fn a_watch_ends_with_its_right() -> Result<(), String> {
    let (mut leader, mut root) = with_document(&writing("/a"))?;
    let team = open_as(&mut leader, 2, "team")?;
    let watch = Watch {
        id: WatchId(1),
        path: "/a".to_owned(),
        scope: WatchScope::Node,
        from: None,
        with_snapshot: false,
        with_data: false,
    };
    leader.frame(team.stream, ClientFrame::Watch(watch));
    leader.run()?;
    leader.frames(team.stream);
    leader.call_ok(&mut root, replace(1, &writing("/b")))?;
    leader.call_ok(&mut root, create("/a", false))?;
    match leader.frames(team.stream).as_slice() {
        [ServerFrame::WatchEnded { reason, .. }] if *reason == WatchEnd::AccessDenied => Ok(()),
        other => Err(format!("a watch without the right receives {other:?}")),
    }
}

/// The client of a cut session relies on its nodes until its lease ends.
pub(super) fn a_cut_session_ends_after_its_lease() -> Result<(), String> {
    let (mut leader, mut root) = with_document(&writing("/a"))?;
    let mut team = open_as(&mut leader, 2, "team")?;
    leader.call_ok(&mut team, create("/a", true))?;
    leader.call_ok(&mut root, replace(1, &writing("/b")))?;
    for (millis, exists) in [(u64::from(TIMEOUT_MS) - 100, true), (2_000, false)] {
        leader.heartbeat(&team, millis);
        leader.pass(millis)?;
        if leader.state().node("/a").is_some() != exists {
            return Err(format!(
                "the node must exist: {exists}, after {millis} ms more"
            ));
        }
    }
    Ok(())
}

pub(super) fn another_identity_cannot_resume_a_session() -> Result<(), String> {
    let (mut leader, _) = with_document(&writing("/a"))?;
    let team = open_as(&mut leader, 2, "team")?;
    leader.credential = Arc::new(Credential::named("other"));
    let stream = leader.ask_again(&team);
    leader.run()?;
    match leader.frames(stream).as_slice() {
        [ServerFrame::AttachRefused(AttachRefused::WrongSecret)] => Ok(()),
        other => Err(format!("another identity receives {other:?}")),
    }
}

/// A session ends in the entry of a document that gives `client` no role. That is no reason to deny
/// `root` anything.
pub(super) fn the_end_of_a_session_is_no_denial() -> Result<(), String> {
    let (mut leader, mut root) = with_document(&writing("/a"))?;
    let mut closing = open_as(&mut leader, 2, ROOT)?;
    leader.ask(&mut closing, Operation::CloseSession);
    leader.call_ok(&mut root, replace(1, &writing("/b")))?;
    match leader.frames(closing.stream).as_slice() {
        [
            ServerFrame::Closing {
                reason: folkmoot_proto::client::Closure::Other(_),
            },
        ] => Ok(()),
        other => Err(format!("root receives {other:?}")),
    }
}

/// A released client replaces the document without the revoked names and servers' keys.
pub(super) fn a_revocation_outlasts_later_documents() -> Result<(), String> {
    let (mut leader, mut root) = with_document(&writing("/"))?;
    let mut team = open_as(&mut leader, 2, "team")?;
    let revoked = json!({"identities": ["team"], "server_keys": [Digest::sha256(b"lost")]});
    let change = json!({"expected": 1, "document": writing("/"), "revocations": revoked});
    let revoke = Operation::call(
        KERNEL.to_owned(),
        "set-access".to_owned(),
        change.to_string().into_bytes(),
    );
    leader.hold_proposals();
    leader.ask(&mut root, revoke);
    leader.ask(&mut root, replace(2, &writing("/")));
    leader.run()?;
    leader.ask(&mut team, create("/late", false));
    leader.run()?;
    leader.commit()?;
    let state = leader.state();
    if state.node("/late").is_some() {
        return Err("a session writes after the revocation of its name".to_owned());
    }
    match state
        .access()
        .map(|access| (access.version(), json!(access.revocations())))
    {
        Some((3, kept)) if kept == revoked => Ok(()),
        other => Err(format!("the version and the revocations are {other:?}")),
    }
}

/// A restarted server reads its file, and then gets older lists from its log and from a peer.
pub(super) fn an_older_list_admits_no_revoked_peer() -> Result<(), String> {
    let [first, second, valid] = [1, 2, 3].map(|byte| Digest([byte; 32]));
    let mut revoked = RevokedKeys::default();
    let passed_on = [vec![first, second], vec![], vec![first]].map(|list| revoked.add(list));
    match (
        [first, second, valid].map(|key| revoked.contains(&key)),
        passed_on,
    ) {
        ([true, true, false], [true, false, false]) => Ok(()),
        other => Err(format!("the refusals and the announcements are {other:?}")),
    }
}

/// A follower relays changes, although it has not applied the document that has replaced an operator.
pub(super) fn the_leader_checks_a_relayed_change() -> Result<(), String> {
    let managed_by = |name| json!({"role": {"ops": {"members": [name], "manage": ["*"]}}});
    let (mut leader, mut root) = with_document(&managed_by("former"))?;
    leader.call_ok(&mut root, replace(1, &managed_by("present")))?;
    let gate = Gate::new(leader.state());
    for (identity, document, expected) in [
        ("present", Some(2), true),
        ("former", Some(1), false),
        ("former", Some(2), false),
        // A follower without a document has not logged the request.
        ("present", None, false),
    ] {
        let change = RelayedChange {
            number: 1,
            credential: Credential::named(identity),
            document,
            request: LeaderRequest::Transfer(None),
        };
        if gate.permit_relayed(&change).is_some() != expected {
            return Err(format!("the leader decides wrongly on {change:?}"));
        }
    }
    Ok(())
}

/// An operator revokes the key of each of three voters, while the third is down.
pub(super) fn a_revocation_leaves_a_working_majority() -> Result<(), String> {
    let (listed, working) = ([1, 2, 3].map(ServerId), [1, 2].map(ServerId));
    let hashes = [1, 2, 3].map(|byte| Digest([byte; 32]));
    let keys = listed.into_iter().zip(hashes).collect();
    let is_quorum = |servers: &[ServerId]| servers.len() > 1;
    match hashes.map(|key| remaining_servers(&listed, &working, &keys, &[key].into(), is_quorum)) {
        [None, None, Some(remaining)] if remaining == working => Ok(()),
        other => Err(format!("the remaining servers are {other:?}")),
    }
}
