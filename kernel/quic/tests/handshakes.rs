//! Connections begin, or are refused.

use std::net::UdpSocket;
use std::time::{Duration, Instant};

use folkmoot_quic::{
    Connecting, Connection, ConnectionError, Endpoint, Incoming, RecvStream, SendStream, Side,
    TransportErrorCode,
};

use crate::support::{ANY, NAME, run};

const _: () = {
    const fn is_shared<T: Send + Sync + std::fmt::Debug>() {}
    is_shared::<(
        Endpoint,
        Incoming,
        Connecting,
        Connection,
        SendStream,
        RecvStream,
    )>();
};

#[test]
fn a_dialled_connection_has_streams() {
    run(async |pair| {
        let address = pair.theirs.local_addr().unwrap();
        let ours = pair
            .ours
            .connect_with(pair.dialling.clone(), address, NAME)
            .unwrap();
        let theirs = async { pair.theirs.accept().await.unwrap().await };
        let (ours, theirs) = tokio::try_join!(ours, theirs).unwrap();
        assert_eq!(
            (ours.side(), ours.remote_address()),
            (Side::Client, address)
        );
        assert!(ours.peer_identity().is_some());
        let (mut send, _receive) = ours.open_bi().await.unwrap();
        send.write_all(b"hello").await.unwrap();
        send.finish().unwrap();
        assert_eq!(send.stopped().await, Ok(None));
        let (_, mut receive) = theirs.accept_bi().await.unwrap();
        assert_eq!(receive.read_to_end(5).await.unwrap(), b"hello");
    });
}

#[test]
fn a_retry_proves_the_address() {
    run(async |pair| {
        let ours = async {
            loop {
                let incoming = pair.ours.accept().await.unwrap();
                let is_proved = incoming.remote_address_validated();
                match incoming.retry() {
                    Ok(()) => assert!(!is_proved),
                    Err(error) => return error.into_incoming().await,
                }
            }
        };
        tokio::try_join!(ours, pair.dial()).unwrap();
    });
}

#[test]
fn a_dropped_attempt_or_handshake_is_closed() {
    let ways: [(fn(Incoming), _); 2] = [
        (Incoming::refuse, TransportErrorCode::CONNECTION_REFUSED),
        (
            |incoming| drop(incoming.accept()),
            TransportErrorCode::APPLICATION_ERROR,
        ),
    ];
    for (end, code) in ways {
        run(async |pair| {
            let theirs = pair.dial();
            end(pair.ours.accept().await.unwrap());
            // The server's half of the handshake can leave before the close.
            let error = match theirs.await {
                Ok(connection) => connection.closed().await,
                Err(error) => error,
            };
            assert!(
                matches!(&error, ConnectionError::ConnectionClosed(close) if close.error_code == code),
                "{error}"
            );
            pair.ours.wait_idle().await;
        });
    }
}

#[test]
fn refusals_are_reported_and_disturb_no_connection() {
    run(async |pair| {
        // A connected socket refuses other senders, and keeps its port from other tests.
        let closed = UdpSocket::bind(ANY).unwrap();
        let address = closed.local_addr().unwrap();
        closed.connect(address).unwrap();
        pair.ours.report_refusals();
        pair.ours.probe(address);
        assert_eq!(pair.ours.refused().await, Some(address));
        let _dialling = pair
            .ours
            .connect_with(pair.dialling.clone(), address, NAME)
            .unwrap();
        assert_eq!(pair.ours.refused().await, Some(address));
        (0..200).for_each(|_| pair.ours.probe(address));
        pair.connect().await;
    });
}

#[test]
fn a_pause_counts_as_one_timeout() {
    run(async |pair| {
        let silent = tokio::net::UdpSocket::bind(ANY).await.unwrap();
        let (address, mut packet) = (silent.local_addr().unwrap(), [0; 2000]);
        let _dialling = pair
            .ours
            .connect_with(pair.dialling.clone(), address, NAME)
            .unwrap();
        silent.recv(&mut packet).await.unwrap();
        let pause = pair.pause();
        tokio::time::sleep(Duration::from_millis(300)).await;
        while silent.try_recv(&mut packet).is_ok() {}
        let resumed = Instant::now();
        drop(pause);
        // A timeout sends two probes, and the second timeout takes 60 ms.
        for _ in 0..4 {
            silent.recv(&mut packet).await.unwrap();
        }
        assert!(resumed.elapsed() >= Duration::from_millis(50));
    });
}

#[test]
fn a_handshake_can_wait_for_several_batches_of_earlier_packets() {
    run(async |pair| {
        let mut connections = Vec::new();
        for _ in 0..128 {
            connections.push(pair.connect().await);
        }
        let (ours, theirs): (Vec<_>, Vec<_>) = connections.into_iter().unzip();
        let (endpoint, (result, open)) = (pair.ours.clone(), tokio::sync::oneshot::channel());
        pair.stage.spawn(async move {
            let _attempt = endpoint.accept().await;
            endpoint.yield_to_packets().await;
            let open = ours.iter().filter(|it| it.close_reason().is_none());
            result.send(open.count()).unwrap();
        });
        let paused = pair.pause();
        drop(theirs);
        pair.theirs.wait_idle().await;
        let _dialling = pair.dial();
        tokio::task::yield_now().await;
        drop(paused);
        assert_eq!(open.await, Ok(0));
    });
}
