//! Tests of the task of a session, without a connection.

use folkmoot_proto::client::{Operation, Watch};
use std::sync::atomic::AtomicUsize;

use folkmoot_client_core::WatchError;
use folkmoot_proto::client::{Change, ChangeKind, SnapshotNode, Stat, TreeOperation};

use super::sink::WATCH_BYTES_MAX;
use super::*;
use crate::session::pending::OnAbandoned;

fn sink() -> (WatchSink, mpsc::UnboundedReceiver<WatchEvent>) {
    let (events, taken) = mpsc::unbounded_channel();
    let unread_bytes = Arc::new(AtomicUsize::new(0));
    (
        WatchSink {
            events,
            unread_bytes,
            received_at: watch::Sender::new(Tick::ZERO),
        },
        taken,
    )
}

fn events(zxid: u64, bytes: usize) -> WatchEvent {
    let change = Change {
        path: "/a".to_owned(),
        kind: ChangeKind::Set,
        data: vec![0; bytes],
        version: 1,
    };
    WatchEvent::Events {
        zxid: Zxid(zxid),
        changes: vec![change],
    }
}

#[test]
fn the_end_of_a_watch_does_not_make_it_younger() {
    let (sink, _taken) = sink();
    sink.deliver(WatchEvent::Ended(WatchError::Compacted { floor: Zxid(9) }));
    assert_eq!(*sink.received_at.borrow(), Tick::ZERO);
    let before = clock::now();
    sink.deliver(WatchEvent::Progress(Zxid(8)));
    assert!(*sink.received_at.borrow() >= before);
}

#[test]
fn a_snapshot_larger_than_the_budget_does_not_end_its_watch() {
    let (sink, mut taken) = sink();
    let node = SnapshotNode {
        path: "/a".to_owned(),
        data: vec![0; WATCH_BYTES_MAX + 1],
        stat: Stat::default(),
    };
    let expected = [
        WatchEvent::Snapshot {
            zxid: Zxid(7),
            nodes: vec![node],
        },
        WatchEvent::Progress(Zxid(8)),
        events(9, 1),
    ];
    for event in &expected {
        assert!(sink.deliver(event.clone()));
    }
    let delivered: Vec<_> = std::iter::from_fn(|| taken.try_recv().ok()).collect();
    assert!(delivered == expected, "all three are delivered");
}

/// A task whose session is attached to a server that the test simulates.
fn driver() -> Driver {
    let core = SessionCore::new(folkmoot_proto::SessionSecret([1; 32]), 10_000);
    let connector = crate::transport::connector::Connector::new(
        crate::transport::connector::tests::credentials(),
    )
    .unwrap();
    let (_, commands) = mpsc::unbounded_channel();
    let (lease, _) = watch::channel(LeaseView {
        state: crate::SessionState::Active,
        jeopardy_at: folkmoot_proto::Tick::ZERO,
        expires_at: folkmoot_proto::Tick::ZERO,
    });
    let (opened, _) = oneshot::channel();
    let mut driver = Driver::new(
        core,
        Links::Cluster(Arc::new(connector)),
        commands,
        lease,
        opened,
    );
    driver.core.handle_connected(clock::now(), Vec::new());
    receive(
        &mut driver,
        ServerFrame::Attached {
            session: SessionId(7),
            epoch: ConnEpoch(1),
            timeout_ms: 10_000,
            last_id: RequestId::ZERO,
            zxid: Zxid(7),
        },
    );
    driver
}

fn receive(driver: &mut Driver, frame: ServerFrame) {
    let server = folkmoot_proto::ServerId(1);
    let handled = driver.core.handle_frame(clock::now(), server, frame);
    assert_eq!(handled, Ok(()));
    driver.carry_out(clock::now());
}

fn sent(driver: &mut Driver) -> Vec<Operation> {
    let operation = |frame| match frame {
        folkmoot_proto::client::ClientFrame::Request(request) => Some(request.operation),
        _ => None,
    };
    std::iter::from_fn(|| driver.core.poll_frame(clock::now()))
        .filter_map(operation)
        .collect()
}

#[tokio::test]
async fn the_follow_up_of_an_abandoned_call_is_sent() {
    let mut driver = driver();
    let on_abandoned: OnAbandoned = Box::new(|result| {
        assert_eq!(result, Ok((Zxid(9), Outcome::Invoked(Vec::new()))));
        Some(FollowUp {
            after: Duration::ZERO,
            operation: TreeOperation::delete("/grant", None).into(),
            on_abandoned: Box::new(|_| None),
        })
    });
    let (pending, mut handle) = PendingRequest::new(Some(1), Some(on_abandoned));
    driver.handle_commands(Command::Request {
        operation: Operation::Sync,
        guards: Vec::new(),
        pending,
    });
    assert_eq!(sent(&mut driver), [Operation::Sync]);
    let id = RequestId(1);
    receive(
        &mut driver,
        ServerFrame::Reply {
            id,
            zxid: Zxid(8),
            reply: Ok(Outcome::Waiting(folkmoot_proto::Ticket(8))),
        },
    );
    // Once the wait is confirmed, it has no time limit. Then the caller gives up.
    let waits = tokio::time::timeout(Duration::from_millis(20), async {
        handle.reply(Some(Duration::from_millis(1))).await
    });
    assert!(waits.await.is_err(), "the confirmed wait timed out");
    assert!(handle.close().is_none());
    let (key, pending) = (1, None);
    driver.handle_commands(Command::Cancel { key, pending });
    assert_eq!(sent(&mut driver), [Operation::CancelWait { request: id }]);
    receive(
        &mut driver,
        ServerFrame::Completion {
            ticket: folkmoot_proto::Ticket(8),
            id,
            zxid: Zxid(9),
            reply: Ok(Outcome::Invoked(Vec::new())),
        },
    );
    driver.turn().await;
    let deletion = TreeOperation::delete("/grant", None);
    assert_eq!(sent(&mut driver), [deletion.into()]);
}

#[test]
fn a_watch_whose_events_are_not_read_ends() {
    let (sink, mut taken) = sink();
    assert!(sink.deliver(events(7, WATCH_BYTES_MAX)));
    assert!(!sink.deliver(events(8, 1)));
    assert!(matches!(taken.try_recv(), Ok(WatchEvent::Events { .. })));
    let limit = WATCH_BYTES_MAX;
    let over = WatchEvent::Ended(WatchError::ConsumerTooSlow { limit });
    assert_eq!(taken.try_recv(), Ok(over));
}

#[tokio::test]
async fn a_denial_ends_watches_only_if_its_server_cannot_be_behind() {
    for was_attached in [false, true] {
        let (mut driver, (sink, mut taken)) = (driver(), sink());
        let watch = Watch {
            id: WatchId::ZERO,
            path: "/a".to_owned(),
            scope: folkmoot_proto::client::WatchScope::Node,
            from: None,
            with_snapshot: false,
            with_data: false,
        };
        driver.handle_commands(Command::Watch {
            key: 1,
            watch,
            sink,
        });
        if !was_attached {
            driver.detach("the server has restarted");
        }
        let reason = "access denied: ann has no role".to_owned();
        receive(
            &mut driver,
            ServerFrame::Closing {
                reason: reason.into(),
            },
        );
        let denied = WatchError::Ended(crate::WatchEnd::ACCESS_DENIED);
        let expected = was_attached.then_some(WatchEvent::Ended(denied));
        assert_eq!(taken.try_recv().ok(), expected);
        assert!(driver.denials.reason.borrow().is_some());
        assert!(!driver.core.is_over(), "the lease still lasts");

        driver
            .lease
            .send_modify(|lease| lease.expires_at = folkmoot_proto::Tick::ZERO);
        driver.handle_refusal(Some("access denied: ann has no role"));
        assert_eq!(driver.core.is_over(), was_attached);
    }
}

#[tokio::test]
async fn a_read_times_out_before_the_alarm_that_was_set_for_the_lease() {
    let (mut driver, after) = (driver(), Duration::from_millis(10));
    let (commands, inbox) = mpsc::unbounded_channel();
    (driver.commands, driver.reads) = (inbox, Readers::new(Some(after)));
    driver.core = SessionCore::new(folkmoot_proto::SessionSecret([1; 32]), 10_000);
    let in_an_hour = Instant::now() + Duration::from_secs(3600);
    let set = tokio::time::timeout(Duration::ZERO, driver.alarm.by(Some(in_an_hour)));
    assert!(set.await.is_err());
    let opened = Opened {
        session: SessionId(7),
        timeout: Duration::from_secs(10),
        denial: watch::channel(None).1,
        behind_since: watch::channel(None).1,
        runtime: current_runtime(),
    };
    let lease = driver.lease.subscribe();
    let session = crate::Session::new(opened, commands, lease, Some(after), Default::default());
    tokio::spawn(async move {
        loop {
            driver.turn().await;
        }
    });
    for _ in 0..2 {
        let read = tokio::time::timeout(Duration::from_secs(60), session.get("/a"));
        assert_eq!(read.await, Ok(Err(NoResponse::TimedOut { after }.into())));
    }
}

#[test]
fn a_read_times_out_while_the_runtime_of_its_session_stands_still() {
    let [idle, other] = [(); 2].map(|()| {
        let mut builder = runtime::Builder::new_current_thread();
        builder.enable_all().build().unwrap()
    });
    let (driver, runtime) = idle.block_on(async { (driver(), current_runtime()) });
    let opened = Opened {
        session: SessionId(7),
        timeout: Duration::from_secs(10),
        denial: watch::channel(None).1,
        behind_since: watch::channel(None).1,
        runtime,
    };
    let ((commands, _inbox), after) = (mpsc::unbounded_channel(), Duration::from_millis(10));
    let lease = driver.lease.subscribe();
    let session = crate::Session::new(opened, commands, lease, Some(after), Default::default());
    let read = async { tokio::time::timeout(Duration::from_secs(60), session.get("/a")).await };
    assert_eq!(
        other.block_on(read),
        Ok(Err(NoResponse::TimedOut { after }.into()))
    );
}

/// Returns a connection to a server that only answers the hello, and the server's end of it.
async fn greeted_link() -> (Arc<Link>, impl Sized) {
    use folkmoot_io::pipes;
    use tokio::io::AsyncWriteExt as _;

    use crate::transport::connector::tests::welcome;
    use crate::transport::link::Greeted;
    use crate::transport::wire::Wire;

    let (ours, theirs) = pipes::Connection::pair();
    let (greeted, control) = tokio::join!(Greeted::new(Wire::Pipes(ours), None, None), async {
        let mut control = theirs.accept().await.unwrap();
        control.0.write_all(&welcome()).await.unwrap();
        control
    });
    let link = Link::start(0, "first".to_owned(), greeted.unwrap());
    (Arc::new(link), (theirs, control))
}

#[tokio::test]
async fn an_overdue_session_keeps_its_stream_while_the_other_servers_are_busy() {
    let (mut driver, (link, _server)) = (driver(), greeted_link().await);
    let stream = link.open_stream().await.unwrap();
    driver.handle_connected(Ok((link.clone(), stream)));
    let attached = ServerFrame::Attached {
        session: SessionId(7),
        epoch: ConnEpoch(2),
        timeout_ms: 10_000,
        last_id: RequestId::ZERO,
        zxid: Zxid(7),
    };
    // Returns whether the session has a stream, and whether it looks for another.
    let at = |driver: &mut Driver, now| {
        driver.core.handle_timeout(now);
        driver.carry_out(now);
        driver.connect_if_needed();
        (driver.attachment.is_some(), driver.connecting.is_some())
    };
    let failure = |error| Err(Unreachable::at("second", error));
    let after = |millis| clock::now().plus_millis(millis);
    assert_eq!(at(&mut driver, after(3_000)), (true, true));
    receive(&mut driver, attached);
    assert_eq!(at(&mut driver, after(0)), (true, false));

    let late = after(5_000);
    assert_eq!(at(&mut driver, late), (true, true));
    let ending = |lease: &mut LeaseView| lease.expires_at = clock::now();
    driver.lease.send_modify(ending);
    driver.handle_connected(failure(crate::error::LinkError::Busy));
    assert_eq!(at(&mut driver, late), (true, true));
    assert_eq!(driver.avoid, Some(link.generation));
    driver.core.handle_heartbeat_ack(late, late, None);
    assert_eq!(at(&mut driver, late), (true, false));

    assert_eq!(
        driver.failures, 3,
        "each needless search lengthens the pause"
    );

    // Without any other server, a new stream on the same connection is the only chance.
    let later = late.plus_millis(5_000);
    assert_eq!(at(&mut driver, later), (true, true));
    let after = Duration::ZERO;
    driver.handle_connected(failure(crate::error::LinkError::NoAnswer { after }));
    assert_eq!(
        (at(&mut driver, later), driver.avoid),
        ((false, true), None)
    );

    for _ in 0..2 {
        let stream = link.open_stream().await.unwrap();
        driver.handle_connected(Ok((link.clone(), stream)));
        assert_eq!(at(&mut driver, clock::now()), (true, false));
        let first = driver.core.poll_frame(clock::now());
        assert!(matches!(first, Some(ClientFrame::Resume { .. })));
        assert_eq!(at(&mut driver, later), (true, true));
    }
}
