//! The causes of the ends of sessions, as each server remembers them.

use folkmoot_proto::client::{Operation, Query, ReadOutcome, ServerFrame};
use folkmoot_proto::ended::{ENDED_PATHS_MAX, EndCause, EndedSession, LastConnection};
use folkmoot_proto::session::{ClientProcess, SessionQuery};
use folkmoot_proto::{SessionId, Zxid};
use serde_json::json;

use super::clients::{Client, create_ephemeral, join_at, local_read, member_write};
use super::cluster::{Cluster, server};
use super::revocations::{kernel, with_holder};

pub(super) const ALL: SessionQuery = SessionQuery::EndedBefore {
    zxid: Zxid(u64::MAX),
    limit: u32::MAX,
};

impl Cluster {
    #[track_caller]
    pub(super) fn ended(&mut self, reader: &Client, query: SessionQuery) -> Vec<EndedSession> {
        self.frames(reader);
        self.tell(reader, local_read(1, Query::Sessions(Box::new(query))));
        match self.next_frame(reader) {
            Some(ServerFrame::ReadReply {
                result: Ok(ReadOutcome::EndedSessions(sessions)),
                ..
            }) => sessions,
            other => panic!("{other:?}"),
        }
    }

    #[track_caller]
    pub(super) fn cause(&mut self, reader: &Client, session: SessionId) -> EndCause {
        let ended = self.ended(reader, SessionQuery::Ended(session)).pop();
        ended.expect("an ended session").cause
    }
}

#[test]
fn every_server_describes_a_closed_session_as_it_was() {
    let (mut cluster, holder, _) = with_holder();
    let process = ClientProcess::new(Some("host".to_owned()), 7, None);
    let mut client = cluster.open_as(process);
    let long = format!("/a{}", "ü".repeat(200));
    for path in (0..ENDED_PATHS_MAX).map(|n| format!("/n{n}")).chain([long]) {
        cluster.call_ok(&mut client, create_ephemeral(&path));
    }
    assert_eq!(cluster.ended(&holder, ALL), []);
    cluster.call_ok(&mut client, Operation::CloseSession);
    let (zxid, listed) = (cluster.last_zxid(), cluster.ended(&holder, ALL));
    let [ended] = &listed[..] else {
        panic!("{listed:?}");
    };
    assert_eq!((ended.id, ended.zxid), (client.session, zxid));
    assert_eq!((ended.server, ended.process.pid), (server(2), Some(7)));
    assert_eq!((ended.ephemerals, ended.paths.len()), (9, 8));
    assert_eq!(ended.paths[0], format!("/a{}…", "ü".repeat(127)));
    let document = serde_json::to_value(ended).unwrap();
    assert_eq!(document["cause"], "closed");
    assert_eq!(document["explanation"], "Its client closed it.");
    for id in [1, 3] {
        let reader = cluster.open(server(id));
        assert_eq!(cluster.ended(&reader, ALL), listed);
        let earlier = SessionQuery::EndedBefore { zxid, limit: 1 };
        assert_eq!(cluster.ended(&reader, earlier), []);
    }
}

#[test]
fn a_silent_session_is_described_with_its_connection() {
    for expected in [
        LastConnection::Open,
        LastConnection::Closed,
        LastConnection::Unknown,
    ] {
        let (mut cluster, _, operator) = with_holder();
        cluster.beat(&[&operator], 0..1);
        let holder = cluster.open(server(2));
        match expected {
            LastConnection::Closed => cluster.close_by_client(server(2), holder.stream),
            LastConnection::Unknown => cluster.elect(server(2)),
            _ => {}
        }
        cluster.beat(&[&operator], 1..13);
        let silent = cluster.cause(&operator, holder.session);
        assert_matches!(silent, EndCause::Silent {
            silent_ms: 10_000..10_300,
            connection,
            delayed_by_outage: false,
            delayed_by_detector: None,
        } if connection == expected);
    }
}

#[test]
fn a_revocation_is_the_cause_only_if_the_holder_was_alive() {
    for (alive_seconds, name) in [(22, "revoked"), (3, "silent")] {
        let (mut cluster, holder, mut operator) = with_holder();
        assert_eq!(cluster.revoke(&mut operator, "/grant"), "ok");
        cluster.beat(&[&holder, &operator], 0..alive_seconds);
        cluster.beat(&[&operator], alive_seconds..22);
        assert_eq!(cluster.cause(&operator, holder.session).name(), name);
    }
}

#[test]
fn an_operator_and_a_successor_are_causes() {
    for (now, complies) in [(false, false), (false, true), (true, false)] {
        let (mut cluster, mut holder, mut operator) = with_holder();
        let expire = kernel("expire", &json!({"session": holder.session, "now": now}));
        cluster.call_ok(&mut operator, expire);
        if complies {
            cluster.call_ok(&mut holder, Operation::CloseSession);
        }
        cluster.beat(&[&holder, &operator], 0..12);
        let cause = cluster.cause(&operator, holder.session);
        assert_eq!(cause, EndCause::Operator { now });
    }
    let (mut cluster, mut holder, mut successor) = with_holder();
    cluster.call_ok(&mut holder, member_write("g", "m", join_at("a", None)));
    let join = join_at("b", Some(holder.secret));
    cluster.call_ok(&mut successor, member_write("g", "m", join));
    let cause = cluster.cause(&successor, holder.session);
    assert_eq!(cause, EndCause::Replaced);
}

/// A server of the former release could not decode the cause.
#[test]
fn the_log_has_no_cause_below_feature_level_2() {
    let (mut cluster, silent) = Cluster::with_client(1, server(1));
    let reader = cluster.open_for(server(1), 300_000);
    cluster.pass_ms(11_000);
    assert_eq!(cluster.cause(&reader, silent.session), EndCause::Expired);
}
