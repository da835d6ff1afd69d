//! Scenarios of revoked keys (rule R54).

use std::sync::Arc;

use folkmoot_core::execution::ClientEvent;
use folkmoot_core::state::View as _;
use folkmoot_proto::access::{Credential, Proof, ROOT, SET_ACCESS};
use folkmoot_proto::client::{ClientFrame, Operation};
use folkmoot_proto::session::KERNEL;
use folkmoot_proto::{Digest, RequestId};
use serde_json::json;

use super::leader::{Leader, create, request};

fn with_key(key: Digest) -> Arc<Credential> {
    Arc::new(Credential {
        proof: Proof::Key(key),
        ..Credential::named("team")
    })
}

fn set_access(expected: u64, revoked: &[Digest]) -> Operation {
    let role = json!({"team": {"members": ["team"], "write": ["/"]}});
    let change = json!({"expected": expected, "document": {"role": role, "revoked": revoked}});
    Operation::Invoke {
        mount: KERNEL.to_owned(),
        operation: SET_ACCESS.to_owned(),
        payload: change.to_string().into_bytes(),
    }
}

/// Two streams with different keys resume a session at one server, so that the attachment of one can
/// reach the other. The leader checks only the key in the log. A stream with another key could thus
/// write after its revocation, for as long as its server has not applied that.
pub(super) fn a_stream_does_not_write_under_another_key() -> Result<(), String> {
    let (valid, lost) = (Digest::of(b"valid"), Digest::of(b"lost"));
    // The stream with the lost key waits for the session too, or has it already.
    for is_served in [false, true] {
        let mut leader = Leader::new()?;
        leader.raise_feature_level()?;
        leader.credential = Arc::new(Credential::named(ROOT));
        let mut root = leader.open(1)?;
        let applied = leader.call(&mut root, set_access(0, &[]))?;
        applied.map_err(|refusal| refusal.to_string())?;
        leader.credential = with_key(lost);
        let owner = leader.open(2)?;

        leader.holds_proposals = true;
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

        leader.holds_proposals = true;
        leader.ask(&mut root, set_access(1, &[lost]));
        leader.run()?;
        let write = request(RequestId(1), create("/late", false));
        leader.frame(stream, ClientFrame::Request(write));
        leader.run()?;
        leader.commit()?;
        let state = leader.execution.state();
        if state.access().map(|access| access.version()) != Some(2) {
            return Err("the key is not revoked".to_owned());
        }
        if state.node("/late").is_some() {
            return Err("a stream writes after the revocation of its key".to_owned());
        }
    }
    Ok(())
}
