//! Scripted tests of the state machine. They pass frames in, and check the resulting frames and
//! outputs.

mod arbitrary;
mod grants;
mod leases;
mod maps;
mod model;
mod pages;
mod watches;

use folkmoot_proto::Ticket;
use folkmoot_proto::client::{Change, ChangeKind, ReadOutcome, ReadRefusal, Stat, WatchScope};
use folkmoot_proto::client::{Read, SnapshotNode, WatchEnd};
use folkmoot_proto::reply::{Outcome, Refusal, Reply, TreeOutcome};

use super::*;

const TIMEOUT_MS: u32 = 10_000;
const SESSION: SessionId = SessionId(7);

fn at(millis: u64) -> Tick {
    Tick(millis * 1000)
}

fn server(id: u64) -> ServerId {
    ServerId(id)
}

/// A session, and the server that it is connected to.
struct Script {
    core: SessionCore,
    now: Tick,
    server: ServerId,
}

impl Script {
    /// Opens a session at server 1.
    fn open() -> Self {
        let core = SessionCore::new(SessionSecret([1; 32]), TIMEOUT_MS);
        let mut script = Self {
            core,
            now: at(0),
            server: server(1),
        };
        script.connect(1);
        assert_eq!(
            script.sent(),
            [ClientFrame::Open {
                secret: SessionSecret([1; 32]),
                timeout_ms: TIMEOUT_MS
            }]
        );
        script.receive(attached(1, 0, 7));
        // The application uses the session as soon as it is attached, and relies on the lease.
        let outputs = script.outputs();
        assert!(
            matches!(outputs[..], [Output::Lease(_), Output::Attached { .. }, ..]),
            "{outputs:?}"
        );
        script
    }

    fn connect(&mut self, to: u64) {
        self.server = server(to);
        self.core
            .handle_connected(self.now, vec![server(1), server(2), server(3)]);
    }

    /// Loses the stream, and attaches the session at another server. Returns the watches that are
    /// resumed.
    fn reconnect(&mut self, to: u64, last_seen: u64, last_id: u64) -> Vec<ClientFrame> {
        self.core.handle_disconnected();
        assert_eq!(self.sent(), []);
        self.connect(to);
        let resume = ClientFrame::Resume {
            session: SESSION,
            secret: SessionSecret([1; 32]),
            last_seen: Zxid(last_seen),
        };
        assert_eq!(self.sent(), [resume]);
        self.receive(attached(to, last_id, last_seen));
        self.resumed()
    }

    /// Returns the frames before `WatchesResumed`. Nothing else may be sent before it (rule R28).
    fn resumed(&mut self) -> Vec<ClientFrame> {
        let mut sent = Vec::new();
        loop {
            match self.core.poll_frame(self.now) {
                Some(ClientFrame::WatchesResumed) => return sent,
                Some(frame @ (ClientFrame::Watch(_) | ClientFrame::FollowMap { .. })) => {
                    sent.push(frame)
                }
                other => panic!("sent before all watches were resumed: {other:?}"),
            }
        }
    }

    fn receive(&mut self, frame: ServerFrame) {
        assert_eq!(self.try_receive(frame), Ok(()));
    }

    fn try_receive(&mut self, frame: ServerFrame) -> Result<(), Violation> {
        self.core.handle_frame(self.now, self.server, frame)
    }

    fn pass(&mut self, millis: u64) {
        self.now = self.now.plus_millis(millis);
        self.core.handle_timeout(self.now);
    }

    fn sent(&mut self) -> Vec<ClientFrame> {
        std::iter::from_fn(|| self.core.poll_frame(self.now)).collect()
    }

    /// Returns the ids of the requests that are sent now. No other frames may be sent.
    fn sent_ids(&mut self) -> Vec<u64> {
        let id = |frame| match frame {
            ClientFrame::Request(request) => request.id.0,
            other => panic!("not a request: {other:?}"),
        };
        self.sent().into_iter().map(id).collect()
    }

    fn outputs(&mut self) -> Vec<Output> {
        std::iter::from_fn(|| self.core.poll_output()).collect()
    }

    fn answers(&mut self) -> Vec<(u64, Reply)> {
        let answer = |output| match output {
            Output::Answer(answer) => Some((answer.id.0, answer.reply)),
            _ => None,
        };
        self.outputs().into_iter().filter_map(answer).collect()
    }

    fn watch_events(&mut self) -> Vec<WatchEvent> {
        let event = |output| match output {
            Output::Watch(_, event) => Some(event),
            _ => None,
        };
        self.outputs().into_iter().filter_map(event).collect()
    }

    fn states(&mut self) -> Vec<SessionState> {
        let state = |output| match output {
            Output::Lease(view) => Some(view.state),
            _ => None,
        };
        self.outputs().into_iter().filter_map(state).collect()
    }

    fn submit(&mut self) -> u64 {
        self.core.submit(Operation::Sync, Vec::new()).0
    }
}

fn attached(epoch: u64, last_id: u64, zxid: u64) -> ServerFrame {
    ServerFrame::Attached {
        session: SESSION,
        epoch: ConnEpoch(epoch),
        timeout_ms: TIMEOUT_MS,
        last_id: RequestId(last_id),
        zxid: Zxid(zxid),
    }
}

fn reply(id: u64, reply: Reply) -> ServerFrame {
    ServerFrame::Reply {
        id: RequestId(id),
        zxid: Zxid(100 + id),
        reply,
    }
}

fn completion(id: u64, ticket: u64, reply: Reply) -> ServerFrame {
    let (ticket, id) = (Ticket(ticket), RequestId(id));
    ServerFrame::Completion {
        ticket,
        id,
        zxid: Zxid(200),
        reply,
    }
}

const DONE: Reply = Ok(Outcome::Synced);

#[test]
fn requests_are_pipelined_and_answered_in_order() {
    let mut script = Script::open();
    for _ in 0..3 {
        script.submit();
    }
    assert_eq!(script.sent_ids(), [1, 2, 3]);
    script.receive(reply(1, DONE));
    script.receive(reply(2, Err(Refusal::SessionEnded)));
    assert_eq!(
        script.answers(),
        [(1, DONE), (2, Err(Refusal::SessionEnded))]
    );
    script.submit();
    let sent = script.sent();
    assert!(
        matches!(&sent[..], [ClientFrame::Request(request)]
            if request.id == RequestId(4) && request.acked_up_to == RequestId(2)),
        "{sent:?}"
    );
}

#[test]
fn all_requests_without_a_reply_are_repeated_even_executed_ones() {
    let mut script = Script::open();
    for _ in 0..4 {
        script.submit();
    }
    assert_eq!(script.sent_ids(), [1, 2, 3, 4]);
    script.receive(reply(1, DONE));
    script.reconnect(2, 101, 3);
    // 2 and 3 were executed, and their kept replies are fetched (rule R10). 4 was not.
    assert_eq!(script.sent_ids(), [2, 3, 4]);
    for id in 2..=4 {
        script.receive(reply(id, DONE));
    }
    assert_eq!(
        script.answers(),
        [(1, DONE), (2, DONE), (3, DONE), (4, DONE)]
    );
}

#[test]
fn a_repeated_reply_is_ignored() {
    let mut script = Script::open();
    script.submit();
    script.submit();
    script.sent();
    script.receive(reply(1, DONE));
    script.receive(ServerFrame::Rewind { next: RequestId(2) });
    assert_eq!(script.sent_ids(), [2]);
    script.receive(reply(1, DONE));
    script.receive(reply(2, DONE));
    script.receive(reply(2, DONE));
    assert_eq!(script.answers(), [(1, DONE), (2, DONE)]);
}

#[test]
fn a_reply_out_of_order_is_a_violation() {
    let mut script = Script::open();
    script.submit();
    script.submit();
    script.sent();
    let handled = script.try_receive(reply(2, DONE));
    let expected = RequestId(1);
    assert_eq!(
        handled,
        Err(Violation::ReplyOutOfOrder {
            id: RequestId(2),
            expected
        })
    );
}

#[test]
fn a_reply_to_an_unsent_request_is_a_violation() {
    let mut script = Script::open();
    script.submit();
    let handled = script.try_receive(reply(1, DONE));
    assert!(
        matches!(handled, Err(Violation::ReplyOutOfOrder { .. })),
        "{handled:?}"
    );
}

#[test]
fn requests_that_are_not_admitted_are_repeated_after_a_pause() {
    let mut script = Script::open();
    for _ in 0..3 {
        script.submit();
    }
    script.sent();
    let refused = |id| ServerFrame::NotAdmitted {
        id: RequestId(id),
        reason: NotAdmitted::NoLeader,
    };
    script.receive(reply(1, DONE));
    script.receive(refused(2));
    script.receive(refused(3));
    assert_eq!(script.sent_ids(), [0; 0]);
    assert_eq!(script.core.poll_timeout(script.now), Some(at(10)));
    script.pass(10);
    assert_eq!(script.sent_ids(), [2, 3]);
    // Without a reply in between, the next pause is longer.
    script.receive(refused(2));
    script.pass(10);
    assert_eq!(script.sent_ids(), [0; 0]);
    script.pass(10);
    assert_eq!(script.sent_ids(), [2, 3]);
}

#[test]
fn a_refusal_of_an_earlier_attempt_does_not_repeat_a_later_one() {
    let mut script = Script::open();
    script.submit();
    script.submit();
    assert_eq!(script.sent_ids(), [1, 2]);
    let refused = |id| ServerFrame::NotAdmitted {
        id: RequestId(id),
        reason: NotAdmitted::Overloaded,
    };
    script.receive(refused(1));
    script.pass(10);
    assert_eq!(script.sent_ids(), [1, 2]);
    script.receive(reply(1, DONE));
    script.receive(refused(2));
    script.receive(reply(2, DONE));
    assert_eq!(script.answers(), [(1, DONE), (2, DONE)]);
    script.pass(10);
    assert_eq!(script.sent_ids(), [0; 0]);
}

#[test]
fn the_number_of_requests_in_flight_is_limited() {
    let mut script = Script::open();
    for _ in 0..requests::WINDOW + 10 {
        script.submit();
    }
    assert_eq!(script.sent_ids().len() as u64, requests::WINDOW);
    script.receive(reply(1, DONE));
    assert_eq!(script.sent_ids(), [requests::WINDOW + 1]);
}

#[test]
fn a_wait_can_be_completed_after_a_reconnect() {
    let mut script = Script::open();
    script.submit();
    script.submit();
    script.sent();
    script.receive(reply(1, Ok(Outcome::Waiting(Ticket(101)))));
    script.receive(reply(2, DONE));
    let outputs = script.outputs();
    assert_eq!(outputs.first(), Some(&Output::Waits(RequestId(1))));
    assert!(
        matches!(&outputs[1..], [Output::Answer(answer)] if answer.id == RequestId(2)),
        "{outputs:?}"
    );
    script.reconnect(3, 102, 2);
    assert_eq!(script.sent_ids(), [0; 0]);
    let granted = Ok(Outcome::Invoked(b"granted".to_vec()));
    script.receive(completion(1, 101, granted.clone()));
    script.receive(completion(1, 101, granted.clone()));
    assert_eq!(script.answers(), [(1, granted)]);
}

#[test]
fn a_completion_can_arrive_before_the_repeated_reply() {
    let mut script = Script::open();
    script.submit();
    script.sent();
    script.reconnect(2, 7, 1);
    assert_eq!(script.sent_ids(), [1]);
    let granted = Ok(Outcome::Invoked(b"granted".to_vec()));
    script.receive(completion(1, 101, granted.clone()));
    assert_eq!(script.answers(), [(1, granted)]);
    script.receive(reply(1, Ok(Outcome::Waiting(Ticket(101)))));
    assert_eq!(script.answers(), []);
    script.submit();
    assert_eq!(script.sent_ids(), [2]);
}

#[test]
fn completions_are_acknowledged_together() {
    let mut script = Script::open();
    for id in 1..=2 {
        script.submit();
        script.sent();
        script.receive(reply(id, Ok(Outcome::Waiting(Ticket(100 + id)))));
    }
    for id in 1..=2 {
        script.receive(completion(id, 100 + id, DONE));
    }
    assert_eq!(script.sent(), []);
    script.pass(1000);
    let sent = script.sent();
    let tickets = vec![Ticket(101), Ticket(102)];
    assert!(
        matches!(&sent[..], [ClientFrame::Request(request)]
            if request.operation == Operation::AcknowledgeCompletions { tickets }),
        "{sent:?}"
    );
    script.outputs();
    // The reply to the acknowledgement has no caller.
    script.receive(reply(3, Ok(Outcome::Acknowledged)));
    assert_eq!(script.answers(), []);
}

#[test]
fn an_abandoned_wait_is_cancelled_unless_it_has_ended() {
    let mut script = Script::open();
    script.submit();
    script.sent();
    script.receive(reply(1, Ok(Outcome::Waiting(Ticket(101)))));
    script.core.abandon(RequestId(1));
    let sent = script.sent();
    assert!(
        matches!(&sent[..], [ClientFrame::Request(request)]
            if request.operation == Operation::CancelWait { request: RequestId(1) }),
        "{sent:?}"
    );
    script.receive(reply(2, Ok(Outcome::Cancelled)));
    script.receive(completion(1, 101, Err(Refusal::WaitCancelled)));
    assert_eq!(script.answers(), [(1, Err(Refusal::WaitCancelled))]);
    script.core.abandon(RequestId(1));
    assert_eq!(script.sent(), []);
}

#[test]
fn the_end_of_a_session_reports_which_requests_were_sent() {
    let mut script = Script::open();
    script.submit();
    script.submit();
    script.sent();
    script.receive(reply(1, Ok(Outcome::Waiting(Ticket(101)))));
    script.core.handle_disconnected();
    script.submit();
    script.connect(2);
    script.sent();
    script.outputs();
    script.receive(ServerFrame::AttachRefused(AttachRefused::UnknownSession));
    let outputs = script.outputs();
    let unanswered = |id, sent| Output::NoResponse {
        id: RequestId(id),
        sent,
    };
    for expected in [
        unanswered(1, true),
        unanswered(2, true),
        unanswered(3, false),
    ] {
        assert!(
            outputs.contains(&expected),
            "{expected:?} is not in {outputs:?}"
        );
    }
    assert_eq!(outputs.last(), Some(&Output::Ended { expired: true }));
    assert!(script.core.is_over());
}

#[test]
fn a_read_is_sent_after_the_writes_before_it() {
    let mut script = Script::open();
    script.submit();
    let query = Query::Exists {
        path: "/a".to_owned(),
    };
    script.core.submit_read(false, query.clone());
    script.submit();
    let sent = script.sent();
    let read = Read {
        id: ReadId(1),
        after: RequestId(1),
        linearizable: false,
        query,
    };
    assert_eq!(sent.len(), 3);
    assert!(matches!(&sent[0], ClientFrame::Request(request) if request.id == RequestId(1)));
    assert_eq!(sent[1], ClientFrame::Read(read));
}

#[test]
fn a_listing_starts_again_on_a_new_stream() {
    let mut script = Script::open();
    let query = Query::Children {
        path: "/".to_owned(),
        after: None,
        limit: 0,
    };
    script.core.submit_read(false, query);
    script.sent();
    let page = |names: &[&str], more| ServerFrame::ReadReply {
        id: ReadId(1),
        zxid: Zxid(9),
        result: Ok(ReadOutcome::Children {
            names: names.iter().map(|name| (*name).to_owned()).collect(),
            stat: Stat::default(),
            more,
        }),
    };
    script.receive(page(&["a", "b"], true));
    assert_eq!(script.sent(), [ClientFrame::More { read: ReadId(1) }]);
    script.outputs();
    script.reconnect(2, 9, 0);
    assert!(matches!(&script.sent()[..], [ClientFrame::Read(_)]));
    script.receive(page(&["a"], true));
    script.sent();
    script.receive(page(&["c"], false));
    let outputs = script.outputs();
    let names = outputs.iter().find_map(|output| match output {
        Output::ReadAnswer(ReadAnswer {
            result: Ok(ReadOutcome::Children { names, .. }),
            ..
        }) => Some(names.clone()),
        _ => None,
    });
    assert_eq!(names, Some(vec!["a".to_owned(), "c".to_owned()]));
}

#[test]
fn a_read_without_a_leader_is_repeated() {
    let mut script = Script::open();
    script.core.submit_read(
        true,
        Query::Get {
            path: "/".to_owned(),
        },
    );
    script.sent();
    let (id, zxid) = (ReadId(1), Zxid(9));
    script.receive(ServerFrame::ReadReply {
        id,
        zxid,
        result: Err(ReadRefusal::NoLeader),
    });
    assert_eq!(script.sent(), []);
    script.pass(10);
    assert!(matches!(&script.sent()[..], [ClientFrame::Read(_)]));
}
