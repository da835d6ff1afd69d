//! Scenarios of the relay, and of the leases of its clients (rule R58).

use folkmoot_core::execution::StreamId;
use folkmoot_core::state::View as _;
use folkmoot_proto::client::{ClientFrame, Operation, Query, ServerFrame};
use folkmoot_proto::partition::{PartitionId, PartitionKey};
use folkmoot_proto::peer::{ExecutionMessage, LeaderMessage};
use folkmoot_proto::{RequestId, Tick, Zxid};
use folkmoot_relay::{
    Ask, Call, CallId, Duty, Holding, Interests, Leases, Member, Output, Partition, Relay, Renewal,
    SessionKey, StreamKey, Terms, Write,
};

use super::leader::{Client, Leader, TIMEOUT_MS, request};

/// The stream of the relay.
const STREAM: StreamId = StreamId(100);

/// Returns a new relay that has received a write, and has asked the leader's server for the session.
fn relay_with(
    leader: &mut Leader,
    client: &Client,
    number: RequestId,
) -> Result<(Relay, StreamKey), String> {
    let (id, secret) = (client.session, client.secret);
    let write = Write::Operation(Operation::Sync, Vec::new());
    let call = Call::Session(SessionKey { id, secret }, Ask::Write { number, write });
    let mut relay = Relay::default();
    relay.submit(Tick::ZERO, CallId(1), call);
    let Some(Output::Open(key, frame)) = relay.poll_output() else {
        return Err("the relay opens no stream".to_owned());
    };
    leader.frame(STREAM, frame);
    leader.run()?;
    Ok((relay, key))
}

/// Another server has passed a write on, which this one has not applied yet. The relay must get the session
/// at once, and then the replies to that write and to further ones, without a transaction of its own.
pub(super) fn a_relay_shares_a_session_with_other_servers() -> Result<(), String> {
    let mut leader = Leader::new()?;
    leader.raise_feature_level()?;
    let client = leader.open(1)?;
    let before = leader.state().zxid();
    let write_elsewhere = |leader: &mut Leader, number| {
        let write = LeaderMessage::Requests {
            session: client.session,
            epoch: client.epoch,
            requests: vec![request(RequestId(number), Operation::Sync)],
        };
        leader.peer(2, ExecutionMessage::ToLeader(write));
        leader.run()
    };
    leader.hold_proposals();
    write_elsewhere(&mut leader, 1)?;
    leader.append()?;
    relay_with(&mut leader, &client, RequestId(2))?;
    leader.commit()?;
    leader.frame(STREAM, ClientFrame::WatchesResumed);
    write_elsewhere(&mut leader, 2)?;
    match leader.frames(STREAM).as_slice() {
        [
            ServerFrame::Attached {
                last_id: RequestId(0),
                ..
            },
            ServerFrame::Reply {
                id: RequestId(1), ..
            },
            ServerFrame::Reply {
                id: RequestId(2),
                zxid,
                ..
            },
        ] if zxid.0 == before.0 + 2 => Ok(()),
        other => Err(format!("the relay receives {other:?}")),
    }
}

/// A number that does not fit the cache can be right, if the server is cut off and another one has
/// served the session. The relay refuses it only after a quorum round.
pub(super) fn a_relay_refuses_a_number_only_after_a_quorum_round() -> Result<(), String> {
    let mut leader = Leader::new()?;
    let client = leader.open(1)?;
    let (mut relay, key) = relay_with(&mut leader, &client, RequestId(5))?;
    for frame in leader.frames(STREAM) {
        relay.handle_frame(Tick::ZERO, key, frame);
    }
    let outputs = Vec::from_iter(std::iter::from_fn(|| relay.poll_output()));
    match outputs.last() {
        Some(Output::Send(_, ClientFrame::Read(read))) if read.linearizable => Ok(()),
        _ => Err(format!("the relay does not wait for a read: {outputs:?}")),
    }
}

/// The position in an acknowledgement would not cover what a member has given up through another server.
/// A linearizable read would cover it, but waits for the disks.
pub(super) fn a_relay_behind_its_client_holds_the_heartbeat() -> Result<(), String> {
    let mut leader = Leader::new()?;
    let client = leader.open(1)?;
    let (mut relay, key) = relay_with(&mut leader, &client, RequestId(1))?;
    let (group, id) = ("g".to_owned(), "a".to_owned());
    let interests = Interests {
        members: vec![Member { group, id }],
        grants: Vec::new(),
        seen: Some(Zxid(leader.state().zxid().0 + 10)),
    };
    let (id, secret) = (client.session, client.secret);
    relay.submit(
        Tick::ZERO,
        CallId(2),
        Call::Session(SessionKey { id, secret }, Ask::Heartbeat(interests)),
    );
    for _ in 0..3 {
        for frame in leader.frames(STREAM) {
            relay.handle_frame(Tick::ZERO, key, frame);
        }
        while let Some(output) = relay.poll_output() {
            match output {
                Output::Send(_, ClientFrame::Read(read))
                    if read.linearizable && matches!(read.query, Query::Get { .. }) =>
                {
                    return Err(format!("the heartbeat waits for {read:?}"));
                }
                Output::Send(_, frame) => leader.frame(STREAM, frame),
                Output::Control(heartbeat) => return Err(format!("the relay sends {heartbeat:?}")),
                _ => {}
            }
        }
        leader.run()?;
    }
    Ok(())
}

/// A relay sends no heartbeat for a client whose last request has ended.
pub(super) fn a_relay_keeps_no_session_alive() -> Result<(), String> {
    let mut leader = Leader::new()?;
    let client = leader.open(1)?;
    let (mut relay, key) = relay_with(&mut leader, &client, RequestId(1))?;
    for frame in leader.frames(STREAM) {
        relay.handle_frame(Tick::ZERO, key, frame);
    }
    relay.abandon(Tick::ZERO, CallId(1));
    for second in 1..=u64::from(TIMEOUT_MS) / 1000 {
        relay.handle_timeout(Tick::ZERO.plus_millis(second * 1000));
    }
    let mut outputs = std::iter::from_fn(|| relay.poll_output());
    match outputs.find(|output| matches!(output, Output::Control(_))) {
        Some(heartbeat) => Err(format!("the relay sends {heartbeat:?} by itself")),
        None => Ok(()),
    }
}

/// The lease of a partition counts from the last request whose response had no demand to release it.
pub(super) fn a_partition_lease_ends_with_the_demand_to_release() -> Result<(), String> {
    let at = |second: u64| Tick::ZERO.plus_millis(second * 1000);
    let (terms, token, movement) = (Terms::for_timeout(TIMEOUT_MS), Zxid(5), Zxid(6));
    let (group, id) = ("g".to_owned(), "a".to_owned());
    let member = Member { group, id };
    let mut leases = Leases::new(at(0), terms);
    for (sent, duty) in [
        (1, Duty::Own { token }),
        (4, Duty::Release { token, movement }),
    ] {
        let (id, key) = (PartitionId(0), PartitionKey::Name("x".to_owned()));
        let holding = Holding::Listed {
            incarnation: Zxid(2),
            layout: Zxid(1),
            partitions: vec![Partition {
                id,
                key,
                duty,
                preparation: None,
            }],
            idle: Vec::new(),
        };
        let renewal = Renewal {
            terms,
            seen: Zxid::ZERO,
            revoked: Vec::new(),
            lost: Vec::new(),
            members: vec![(member.clone(), holding)],
        };
        leases.renew(at(sent), at(sent + 2), &renewal);
    }
    match [10, 11].map(|second| leases.owned(&member, at(second)).count()) {
        [1, 0] => Ok(()),
        owned => Err(format!("9 s and 10 s after the request, it owns {owned:?}")),
    }
}
