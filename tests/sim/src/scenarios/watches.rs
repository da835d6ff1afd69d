//! Scenarios of watches.

use folkmoot_core::execution::{ClientEvent, ConnectionId};
use folkmoot_core::state::View as _;
use folkmoot_proto::client::{ClientFrame, ServerFrame, Watch, WatchEnd, WatchScope};
use folkmoot_proto::limits::Limits;
use folkmoot_proto::{Tick, WatchId};

use super::leader::{Leader, create};

/// The history of changes is limited. A watch that resumes from a transaction before its beginning
/// ends with `compacted`, and one that resumes from a later one misses nothing (rule R30).
pub(super) fn a_watch_resumes_where_history_begins() -> Result<(), String> {
    let mut leader = Leader::with_limits(Limits {
        watch_history_bytes_max: 2048,
        ..Limits::default()
    })?;
    let mut client = leader.open(1)?;
    let mut changed = Vec::new();
    for number in 0..40 {
        let reply = leader.call(&mut client, create(&format!("/n{number}"), false))?;
        reply.map_err(|refusal| refusal.to_string())?;
        changed.push(leader.state().zxid());
    }
    let (mut compacted, mut resumed) = (0, 0);
    for (number, pair) in (1..).zip(changed.windows(2)) {
        let watch = Watch {
            id: WatchId(number),
            path: "/".to_owned(),
            scope: WatchScope::Recursive,
            from: Some(pair[0]),
            with_snapshot: false,
            with_data: false,
        };
        leader.frame(client.stream, ClientFrame::Watch(watch));
        leader.run()?;
        let mut frames = leader.frames(client.stream).into_iter();
        let first = frames.find(|frame| !matches!(frame, ServerFrame::Progress { .. }));
        match first {
            Some(ServerFrame::Events { zxid, .. }) if zxid == pair[1] => resumed += 1,
            Some(ServerFrame::WatchEnded {
                reason: WatchEnd::Compacted { .. },
                ..
            }) => compacted += 1,
            other => {
                return Err(format!(
                    "a watch from {}, after which {} changed a node, receives {other:?}",
                    pair[0], pair[1]
                ));
            }
        }
    }
    match compacted > 0 && resumed > 0 {
        true => Ok(()),
        false => Err(format!(
            "{compacted} watches are compacted, and {resumed} resume"
        )),
    }
}

/// A client that reads slowly receives the history in parts. Between them, the server must not
/// report progress beyond what it has sent (rule R29).
pub(super) fn progress_does_not_overtake_history() -> Result<(), String> {
    let mut leader = Leader::with_limits(Limits {
        watcher_bytes_max: 1024,
        ..Limits::default()
    })?;
    let mut client = leader.open(1)?;
    let start = leader.state().zxid();
    let mut expected = Vec::new();
    for number in 0..40 {
        let reply = leader.call(&mut client, create(&format!("/n{number}"), false))?;
        reply.map_err(|refusal| refusal.to_string())?;
        expected.push(leader.state().zxid());
    }
    let watch = Watch {
        id: WatchId(1),
        path: "/".to_owned(),
        scope: WatchScope::Recursive,
        from: Some(start),
        with_snapshot: false,
        with_data: false,
    };
    leader.frame(client.stream, ClientFrame::Watch(watch));
    let mut received = Vec::new();
    for sequence in 0..expected.len() as u64 {
        // Servers report progress when they acknowledge a heartbeat.
        leader.client_event(ClientEvent::Heartbeat {
            connection: ConnectionId(client.stream.0),
            sequence,
            arrived: Tick::ZERO,
            rtt_micros: 0,
            sessions: vec![(client.session, client.epoch)],
        });
        leader.pass(2_000)?;
        for frame in leader.frames(client.stream) {
            match &frame {
                ServerFrame::Events { zxid, .. } => received.push(*zxid),
                ServerFrame::Progress { zxid, .. } if received.last() < Some(zxid) => {
                    let missing = expected.iter().find(|it| received.last() < Some(it));
                    if let Some(missing) = missing.filter(|missing| *missing <= zxid) {
                        return Err(format!(
                            "progress up to {zxid} is reported before {missing}"
                        ));
                    }
                }
                _ => {}
            }
            leader.drained(&client, &frame);
        }
    }
    match received == expected {
        true => Ok(()),
        false => Err(format!("received {received:?}, not {expected:?}")),
    }
}
