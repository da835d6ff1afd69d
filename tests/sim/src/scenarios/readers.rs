//! Scenarios of streams that read without a session (rule R54).

use std::sync::Arc;

use folkmoot_core::execution::{Execution, StreamId, testbed};
use folkmoot_core::state::State;
use folkmoot_proto::access::Credential;
use folkmoot_proto::client::{
    AttachRefused, ClientFrame, Closure, NO_SESSION, Query, Read, ServerFrame,
};
use folkmoot_proto::limits::Limits;
use folkmoot_proto::{ReadId, RequestId, Zxid};
use serde_json::json;

use super::access::{open_as, replace, with_document};
use super::leader::{Leader, SERVER, create, request};
use crate::world::bootstrap_with;

/// Begins a stream without a session, and returns it with the server's answer.
pub(super) fn begin(leader: &mut Leader, identity: &str) -> (StreamId, Vec<ServerFrame>) {
    leader.credential = Arc::new(Credential::named(identity));
    let (stream, (session, secret)) = (leader.testbed.new_stream(), NO_SESSION);
    let last_seen = Zxid::ZERO;
    (
        stream,
        exchange(
            leader,
            stream,
            ClientFrame::Resume {
                session,
                secret,
                last_seen,
            },
        ),
    )
}

fn exchange(leader: &mut Leader, stream: StreamId, frame: ClientFrame) -> Vec<ServerFrame> {
    leader.frame(stream, frame);
    leader.testbed.run();
    leader.frames(stream)
}

pub(super) fn a_reader_without_a_session_has_its_own_rights() -> Result<(), String> {
    let admin = json!({"members": ["client"], "manage": ["*"]});
    let team = json!({"members": ["team"], "write": ["/a"]});
    let (mut leader, mut root) = with_document(&json!({"role": {"admin": admin, "team": team}}))?;
    for path in ["/a", "/b"] {
        leader.call_ok(&mut root, create(path, false))?;
    }
    if begin(&mut leader, "team").1 != [ServerFrame::AttachRefused(AttachRefused::UnknownSession)] {
        return Err("a server with a leader serves a reader".to_owned());
    }
    leader.testbed.depose();
    let (stream, _) = begin(&mut leader, "team");
    for (path, linearizable, succeeds) in [
        ("/a", false, true),
        ("/b", false, false),
        ("/a", true, false),
    ] {
        let read = Read {
            id: ReadId(1),
            after: RequestId::ZERO,
            linearizable,
            query: Query::Get {
                path: path.to_owned(),
            },
        };
        match exchange(&mut leader, stream, ClientFrame::Read(read)).as_slice() {
            [ServerFrame::ReadReply { result, .. }] if result.is_ok() == succeeds => {}
            other => return Err(format!("a read of {path} receives {other:?}")),
        }
    }
    let (writer, _) = begin(&mut leader, "team");
    leader.elect()?;
    let write = ClientFrame::Request(request(RequestId(1), create("/a/b", false)));
    match exchange(&mut leader, writer, write).as_slice() {
        [ServerFrame::Closing { .. }] => {}
        other => return Err(format!("a write receives {other:?}")),
    }
    let mut client = open_as(&mut leader, 2, "client")?;
    leader.call_ok(&mut client, replace(1, &json!({"role": {"admin": admin}})))?;
    match leader.frames(stream).as_slice() {
        [
            ServerFrame::Closing {
                reason: Closure::AccessDenied(_),
            },
        ] => Ok(()),
        other => Err(format!("a reader without a role receives {other:?}")),
    }
}

/// The checkpoint is older than the document, which gives `client` no role.
pub(super) fn a_restarted_server_serves_no_reader() -> Result<(), String> {
    let (mut leader, _) =
        with_document(&json!({"role": {"team": {"members": ["team"], "read": ["/"]}}}))?;
    leader.testbed.depose();
    let state =
        State::new(bootstrap_with(3, Limits::default())).map_err(|error| error.to_string())?;
    let now = leader.testbed.now();
    *leader.execution() = Execution::new(testbed::config(SERVER), state, now);
    leader.testbed.server(SERVER).lags = true;
    match begin(&mut leader, "client").1.as_slice() {
        [ServerFrame::AttachRefused(AttachRefused::NoLeader)] => Ok(()),
        other => Err(format!("a reader receives {other:?}")),
    }
}
