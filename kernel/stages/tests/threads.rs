//! Stages on real threads, with sockets and timers.

use std::future::{pending, poll_fn};
use std::net::UdpSocket;
use std::num::NonZeroUsize;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::task::Poll;
use std::time::{Duration, Instant};

use folkmoot_stages::{Kind, OwnedStage, Pool, Readiness, Timer, hand_off};
use tokio::sync::oneshot;

const PATIENCE: Duration = Duration::from_secs(60);

/// Returns three stages, and a channel that closes when their threads have ended.
fn start() -> ([OwnedStage; 3], mpsc::Receiver<()>) {
    let network = ("network", Kind::Brief(NonZeroUsize::MIN));
    let (pool, stages) = Pool::new([
        network,
        ("log", Kind::Blocking),
        ("execution", Kind::Blocking),
    ])
    .unwrap();
    let (running, ended) = mpsc::channel();
    for (pool, running) in std::iter::repeat_n((pool.clone(), running), pool.threads()) {
        std::thread::spawn(move || {
            pool.run();
            drop(running);
        });
    }
    (stages, ended)
}

#[test]
fn r7_packets_and_timers_are_served_while_the_other_stages_hang() {
    let ([network, log, execution], _) = start();
    let (report, reports) = mpsc::channel();
    let _hanging = [&log, &execution].map(|stage| {
        let ((release, released), report) = (mpsc::channel::<()>(), report.clone());
        stage.spawn(async move {
            report.send("hangs").unwrap();
            let _ = released.recv();
        });
        assert_eq!(reports.recv_timeout(PATIENCE), Ok("hangs"));
        release
    });
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let (mut readiness, mut timer) = (
        Readiness::new(&network, &socket).unwrap(),
        Timer::new(&network),
    );
    network.spawn(async move {
        for _ in 0..10 {
            // A deadline moves in both directions.
            for wait in [2 * PATIENCE, Duration::from_micros(500)] {
                let _ =
                    poll_fn(|cx| Poll::Ready(timer.poll_until(cx, Instant::now() + wait))).await;
            }
            timer.until(Instant::now() + Duration::from_millis(2)).await;
            socket.send_to(b"x", socket.local_addr().unwrap()).unwrap();
            poll_fn(|cx| match readiness.take(cx).has_packets {
                true => Poll::Ready(socket.recv(&mut [0]).unwrap()),
                false => Poll::Pending,
            })
            .await;
        }
        report.send("served").unwrap();
    });
    assert_eq!(reports.recv_timeout(PATIENCE), Ok("served"));
}

#[test]
fn a_task_that_hands_off_can_wait_for_a_stage_that_it_has_woken() {
    let ([network, log, _], _) = start();
    let ((answer, answered), (report, reports)) = (mpsc::channel(), mpsc::channel());
    log.spawn(async move {
        network.spawn(async move { answer.send(7).unwrap() });
        hand_off();
        report.send(answered.recv_timeout(PATIENCE)).unwrap();
    });
    assert_eq!(reports.recv_timeout(PATIENCE), Ok(Ok(7)));
}

#[test]
fn a_closed_stage_drops_its_tasks_and_the_last_one_ends_the_threads() {
    let ([network, log, execution], ended) = start();
    let (held, dropped) = oneshot::channel::<()>();
    network.spawn(async move {
        let _held = held;
        pending().await
    });
    log.spawn(async { panic!("for the test") });
    log.clone().spawn(async move {
        let _ = dropped.await;
        drop(log);
    });
    drop((network, execution));
    assert_eq!(
        ended.recv_timeout(PATIENCE),
        Err(RecvTimeoutError::Disconnected)
    );
}
