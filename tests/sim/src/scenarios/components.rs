//! Scenarios of component uploads and installations (rule R31).

use folkmoot_core::state::View as _;
use folkmoot_proto::Digest;
use folkmoot_proto::client::{NotAdmitted, Operation, ServerFrame};
use folkmoot_proto::limits::UPLOAD_IDLE_MS_MAX;
use folkmoot_proto::reply::{Outcome, Refusal};

use super::leader::{Leader, create, invoke};
use crate::runtime::{Known, NativeRuntime};

/// A component that fails its examination is not installed, and its upload is dropped.
pub(super) fn an_invalid_component_is_refused() -> Result<(), String> {
    let bytes = b"not a component";
    let digest = Digest::sha256(bytes);
    let mut leader = Leader::new()?;
    let mut client = leader.open(1)?;
    let chunk = Operation::UploadChunk {
        digest,
        size: bytes.len() as u32,
        offset: 0,
        data: bytes.to_vec(),
    };
    if leader.call(&mut client, chunk)? != Ok(Outcome::ChunkStored) {
        return Err("the upload is refused".to_owned());
    }
    let name = "none".to_owned();
    leader.wait(&mut client, Operation::Install { digest, name })?;
    match leader.completion(&client) {
        Some(Err(Refusal::ComponentRefused { .. })) => {}
        other => return Err(format!("the installation ends with {other:?}")),
    }
    let state = leader.state();
    match state.component(digest).is_none() && state.upload(digest).is_none() {
        true => Ok(()),
        false => Err("the upload or the component is kept".to_owned()),
    }
}

/// An upload whose next chunk does not arrive is dropped, even while its session is open.
pub(super) fn a_stalled_upload_is_dropped() -> Result<(), String> {
    const HEARTBEAT_MS: u64 = 5_000;
    let digest = Digest([7; 32]);
    let mut leader = Leader::new()?;
    let mut client = leader.open(1)?;
    let chunk = Operation::UploadChunk {
        digest,
        size: 10_000,
        offset: 0,
        data: vec![7; 5_000],
    };
    if leader.call(&mut client, chunk)? != Ok(Outcome::ChunkStored) {
        return Err("the upload is refused".to_owned());
    }
    let deadline = UPLOAD_IDLE_MS_MAX / HEARTBEAT_MS;
    for heartbeat in 0..deadline + 2 {
        if heartbeat == deadline - 1 && leader.state().upload(digest).is_none() {
            return Err("the upload is dropped before its deadline".to_owned());
        }
        leader.heartbeat(&client, heartbeat);
        leader.pass(HEARTBEAT_MS)?;
    }
    let state = leader.state();
    match state.upload(digest).is_none() && state.session(client.session).is_some() {
        true => Ok(()),
        false => Err("the upload is kept, or its session has ended".to_owned()),
    }
}

/// A leader that still compiles a component has the client resend its calls and mounts, and the
/// requests behind them. They are executed in their order once it is ready.
pub(super) fn a_call_waits_for_the_compiler() -> Result<(), String> {
    let mount = Operation::Mount {
        path: "/second".to_owned(),
        digest: Known::Lock.digest(),
        config: Vec::new(),
    };
    for first in [invoke(Known::Lock, "acquire", r#"{"name": "a"}"#), mount] {
        let mut leader = Leader::new()?;
        let mut client = leader.open(1)?;
        leader.mount(&mut client, Known::Lock)?;
        *leader.runtime() = NativeRuntime::reliable();
        let requests = [first, create("/behind", false)];
        let ids = requests
            .clone()
            .map(|request| leader.ask(&mut client, request));
        leader.run()?;
        let (id, reason) = (ids[0], NotAdmitted::Overloaded);
        let frames = leader.frames(client.stream);
        if frames != [ServerFrame::NotAdmitted { id, reason }] {
            return Err(format!("the client receives {frames:?}"));
        }
        leader.runtime().compiled(Known::Lock.digest());
        for (id, request) in ids.into_iter().zip(requests) {
            leader.send(&client, id, request);
            leader.run()?;
            leader
                .reply(&client, id)?
                .map_err(|refusal| refusal.to_string())?;
        }
    }
    Ok(())
}
