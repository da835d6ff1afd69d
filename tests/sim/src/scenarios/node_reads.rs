//! Scenarios of reads of several nodes (rule R85).

use folkmoot_core::state::View as _;
use folkmoot_proto::access::ROOT;
use folkmoot_proto::client::{
    ClientFrame, FoundNode, NewTtl, NodesQuery, Put, Query, Read, ReadOutcome, ReadRefusal,
    Selection, ServerFrame, Watch, WatchScope,
};
use folkmoot_proto::limits::Limits;
use folkmoot_proto::{ReadId, RequestId, WatchId};
use serde_json::json;

use super::access::{open_as, replace};
use super::leader::{Client, Leader, create};

const LAST: &str = "/big/9";

/// Returns a leader with one view, and a session of `root`. A read of `/big` is large, and stops after each
/// page until its client has read that.
fn start() -> Result<(Leader, Client), String> {
    let mut leader = Leader::with_limits(Limits {
        views_max: 1,
        watcher_bytes_max: 4096,
        ..Limits::default()
    })?;
    leader.raise_feature_level()?;
    let mut root = open_as(&mut leader, 1, ROOT)?;
    leader.call_ok(&mut root, create("/big", false))?;
    for number in 0..10 {
        let put = Put::new(format!("/big/{number}"), vec![1; 10_000]);
        leader.call_ok(&mut root, put.into())?;
    }
    Ok((leader, root))
}

fn ask(leader: &mut Leader, client: &Client, path: &str) -> Result<(), String> {
    let query = NodesQuery::new(Selection::Tree {
        path: path.to_owned(),
        scope: WatchScope::Recursive,
        prefix: String::new(),
    });
    let read = Read {
        id: ReadId(1),
        after: RequestId::ZERO,
        linearizable: false,
        query: Query::Nodes(Box::new(query)),
    };
    leader.frame(client.stream, ClientFrame::Read(read));
    leader.run()
}

/// Reads a stream until the server sends no more. Returns the nodes of all pages, or the refusal.
fn receive(
    leader: &mut Leader,
    client: &Client,
) -> Result<Result<Vec<FoundNode>, ReadRefusal>, String> {
    let mut nodes = Vec::new();
    loop {
        let frames = leader.frames(client.stream);
        if frames.is_empty() {
            return Ok(Ok(nodes));
        }
        for frame in frames {
            leader.drained(client, &frame);
            let ServerFrame::ReadReply { result, .. } = frame else {
                continue;
            };
            match result {
                Ok(ReadOutcome::Nodes(page)) => {
                    nodes.extend(page.nodes().map_err(|error| error.to_string())?);
                }
                Ok(other) => return Err(format!("a read of nodes receives {other:?}")),
                Err(refusal) => return Ok(Err(refusal)),
            }
        }
        leader.run()?;
    }
}

pub(super) fn a_large_read_shows_no_later_write() -> Result<(), String> {
    let (mut leader, mut root) = start()?;
    let reader = leader.open(2)?;
    ask(&mut leader, &reader, "/big")?;
    let put = Put {
        ttl: NewTtl::Millis(5000),
        ..Put::new(LAST, "later")
    };
    leader.call_ok(&mut root, put.into())?;
    let nodes = receive(&mut leader, &reader)?.map_err(|refusal| format!("{refusal:?}"))?;
    let last = nodes
        .last()
        .map(|it| (it.path.as_str(), it.stat.version, it.ttl_ms));
    match last {
        Some((LAST, 0, None)) => Ok(()),
        other => Err(format!(
            "the last node's path, version and time to live are {other:?}"
        )),
    }
}

pub(super) fn a_small_read_needs_no_view() -> Result<(), String> {
    let (mut leader, root) = start()?;
    ask(&mut leader, &root, "/big")?;
    let reader = leader.open(2)?;
    ask(&mut leader, &reader, LAST)?;
    match receive(&mut leader, &reader)?.map(|nodes| nodes.len()) {
        Ok(1) => Ok(()),
        other => Err(format!("the number of nodes is {other:?}")),
    }
}

pub(super) fn a_large_read_ends_with_its_right() -> Result<(), String> {
    let (mut leader, mut root) = start()?;
    let reading = |path| json!({"role": {"team": {"members": ["team"], "read": [path]}}});
    leader.call_ok(&mut root, replace(0, &reading("/big")))?;
    let team = open_as(&mut leader, 2, "team")?;
    ask(&mut leader, &team, "/big")?;
    match leader.frames(team.stream).as_slice() {
        [first] if first.is_page_with_more() => {
            leader.call_ok(&mut root, replace(1, &reading("/other")))?;
            leader.drained(&team, first);
        }
        other => return Err(format!("a large read begins with {} frames", other.len())),
    }
    leader.run()?;
    match leader.frames(team.stream).as_slice() {
        [
            ServerFrame::ReadReply {
                result: Err(ReadRefusal::AccessDenied(_)),
                ..
            },
        ] => Ok(()),
        _ => Err("the read does not end with a denial".to_owned()),
    }
}

/// A read waits for a view, and a watch of its client falls behind meanwhile (rule R28).
pub(super) fn a_large_read_overtakes_no_watch() -> Result<(), String> {
    let (mut leader, root) = start()?;
    let top = leader.state().node("/big").ok_or("/big is missing")?;
    let watch = Watch {
        id: WatchId(1),
        path: "/big".to_owned(),
        scope: WatchScope::Recursive,
        from: Some(top.stat.czxid),
        with_snapshot: false,
        with_data: true,
    };
    ask(&mut leader, &root, "/big")?;
    let reader = leader.open(2)?;
    ask(&mut leader, &reader, "/big")?;
    leader.frame(reader.stream, ClientFrame::Watch(watch));
    leader.run()?;
    receive(&mut leader, &root)?.map_err(|refusal| format!("{refusal:?}"))?;
    match receive(&mut leader, &reader)?.map(|nodes| nodes.len()) {
        Err(ReadRefusal::BehindWatch) => Ok(()),
        other => Err(format!("the number of nodes is {other:?}")),
    }
}
