//! Rule R15 with slow servers: a stream is attached once, however often and however late it asks.

use folkmoot_proto::batch::Batch;
use folkmoot_proto::client::{AttachRefused, ServerFrame};
use folkmoot_proto::effect::Effect;
use folkmoot_proto::entry::EntryKind;
use folkmoot_proto::{SessionId, Zxid};

use super::clients::create;
use super::cluster::{Cluster, server};
use crate::state::View;

/// Returns the number of attachments of a session in the log, without its opening.
fn attachments(cluster: &Cluster, session: SessionId) -> usize {
    let batches = cluster
        .log
        .iter()
        .filter(|entry| entry.kind == EntryKind::Batch);
    let txns = batches.flat_map(|entry| Batch::decode(&entry.payload).expect("a batch").txns);
    let attaches = |effect: &Effect| matches!(effect, Effect::AttachSession { session: other, .. } if *other == session);
    txns.flat_map(|txn| txn.effects).filter(attaches).count()
}

#[test]
pub(super) fn r15_a_server_that_lags_attaches_a_stream_once() {
    let (mut cluster, client) = Cluster::with_client(3, server(1));
    cluster.server(server(2)).lags = true;
    let stream = cluster.ask_resume(&client, server(2));
    cluster.pass_ms(9_000);
    assert_eq!(attachments(&cluster, client.session), 1);
    cluster.catch_up(server(2));
    let moved = cluster.attached(server(2), stream, client.secret);
    assert_eq!(moved.epoch, client.epoch.next());
}

/// A client leaves a slow server. That server does not know that the stream is dead, and asks
/// again.
#[test]
pub(super) fn r15_an_abandoned_stream_does_not_get_its_session_back() {
    let (mut cluster, client) = Cluster::with_client(3, server(1));
    cluster.server(server(2)).lags = true;
    let left = cluster.try_resume(&client, server(2));
    let mut moved = cluster.resume(&client, server(3));
    cluster.pass_ms(8_000);
    assert_eq!(
        cluster
            .state(server(1))
            .session(client.session)
            .map(|session| session.server),
        Some(server(3))
    );
    cluster.call_ok(&mut moved, create("/a"));
    cluster.catch_up(server(2));
    assert!(cluster.closed.contains(&left));
    cluster.call_ok(&mut moved, create("/b"));
}

/// An attachment that is lost with the overlay is requested again.
#[test]
pub(super) fn r15_an_attachment_that_is_lost_is_logged_again() {
    let (mut cluster, client) = Cluster::with_client(3, server(1));
    cluster.proposals = super::cluster::Proposals::Hold;
    let stream = cluster.try_resume(&client, server(2));
    cluster.refuse_one();
    cluster.proposals = super::cluster::Proposals::Commit;
    cluster.pass_ms(1_100);
    cluster.attached(server(2), stream, client.secret);
}

/// Streams that wait for a session are notified when it moves or ends. Streams that wait for
/// another session are not.
#[test]
pub(super) fn r15_waiting_streams_are_notified_only_of_their_own_session() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(1));
    let other = cluster.open(server(1));
    let ahead = |cluster: &mut Cluster, client: &super::clients::Client| {
        let stream = cluster.new_stream();
        let frame = folkmoot_proto::client::ClientFrame::Resume {
            session: client.session,
            secret: client.secret,
            last_seen: Zxid(1_000),
        };
        cluster.frame(server(2), stream, frame);
        cluster.run();
        stream
    };
    let (stream, waiting) = (ahead(&mut cluster, &client), ahead(&mut cluster, &other));
    client = cluster.resume(&client, server(3));
    let closed = cluster.frames_of(stream);
    assert_matches!(closed.as_slice(), [ServerFrame::Closing { .. }]);
    let again = ahead(&mut cluster, &client);
    let end = folkmoot_proto::client::Operation::CloseSession;
    let mut owner = cluster.open(server(1));
    cluster.pass_ms(3_000);
    cluster.call_ok(&mut owner, create("/a"));
    assert_eq!(cluster.frames_of(again), []);
    assert_eq!(cluster.frames_of(waiting), []);
    let moved = cluster.resume(&client, server(3));
    cluster.submit_as(&moved, moved.next, end);
    let unknown = cluster.try_resume(&client, server(2));
    let refused = ServerFrame::AttachRefused(AttachRefused::UnknownSession);
    assert_eq!(cluster.frames_of(unknown), [refused]);
    assert_eq!(cluster.frames_of(waiting), []);
}
