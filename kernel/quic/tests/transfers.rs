//! Bytes arrive completely and in order.

use std::pin::pin;
use std::task::{Context, Waker};

use folkmoot_quic::TransportConfig;
use tokio::task::JoinSet;

use crate::support::{ANY, Pair, run, run_with};

/// Echoes streams on the stage, and checks that no connection is left.
async fn echo(pair: Pair, connections: usize, streams: usize, bytes: usize) {
    let (endpoint, stage) = (pair.ours.clone(), pair.stage.clone());
    pair.stage.spawn(async move {
        while let Some(incoming) = endpoint.accept().await {
            stage.spawn(async move {
                let connection = incoming.await.unwrap();
                while let Ok((mut send, mut receive)) = connection.accept_bi().await {
                    while let Some(chunk) = receive.read_chunk(usize::MAX, true).await.unwrap() {
                        send.write_chunk(chunk.bytes).await.unwrap();
                    }
                }
            });
        }
    });
    let mut clients = JoinSet::new();
    for client in 0..connections {
        let connecting = pair.dial();
        clients.spawn(async move {
            let connection = connecting.await.unwrap();
            let sent: Vec<_> = (0..bytes).map(|at| ((at + client) % 251) as u8).collect();
            for _ in 0..streams {
                let (mut send, mut receive) = connection.open_bi().await.unwrap();
                let write = async {
                    send.write_all(&sent).await.unwrap();
                    send.finish().unwrap();
                };
                assert!(tokio::join!(write, receive.read_to_end(bytes)).1.unwrap() == sent);
            }
        });
    }
    clients.join_all().await;
    pair.ours.close(0_u32.into(), b"");
    pair.ours.wait_idle().await;
}

fn small_windows(transport: &mut TransportConfig) {
    transport
        .stream_receive_window(8000_u32.into())
        .receive_window(12_000_u32.into())
        .send_window(10_000)
        .max_concurrent_bidi_streams(1_u32.into());
}

#[test]
fn many_connections_get_their_own_answers() {
    run(async |pair| echo(pair, 40, 20, 100).await);
}

#[test]
fn large_transfers_pass_small_windows() {
    run_with(small_windows, async |pair| echo(pair, 2, 2, 200_000).await);
}

#[test]
fn large_transfers_run_side_by_side() {
    run(async |pair| echo(pair, 4, 1, 2 << 20).await);
}

#[test]
fn lost_packets_are_sent_again() {
    run(async |mut pair| {
        let relay = tokio::net::UdpSocket::bind(ANY).await.unwrap();
        let ends = [pair.address, pair.theirs.local_addr().unwrap()];
        pair.address = relay.local_addr().unwrap();
        tokio::spawn(async move {
            let (mut packet, mut counts) = ([0; 2000], [0; 2]);
            while let Ok((bytes, from)) = relay.recv_from(&mut packet).await {
                let to = usize::from(from == ends[0]);
                counts[to] += 1;
                if counts[to] % 9 != 1 {
                    relay.send_to(&packet[..bytes], ends[to]).await.unwrap();
                }
            }
        });
        echo(pair, 1, 3, 30_000).await;
    });
}

#[test]
fn a_writer_that_never_waits_yields() {
    run(async |pair| {
        let (ours, _theirs) = pair.connect().await;
        let mut send = ours.open_uni().await.unwrap();
        let mut writes = pin!(async {
            for _ in 0..1000 {
                send.write_all(b"x").await.unwrap();
            }
        });
        assert!(
            writes
                .as_mut()
                .poll(&mut Context::from_waker(Waker::noop()))
                .is_pending()
        );
        writes.await;
    });
}

#[test]
fn r79_a_stream_with_priority_passes_a_full_send_window() {
    run(async |pair| {
        let (ours, theirs) = pair.connect().await;
        ours.set_send_window(0);
        let mut bulk = ours.open_uni().await.unwrap();
        let mut urgent = ours.open_uni().await.unwrap();
        urgent.set_priority(1).unwrap();
        urgent.write_all(b"alive").await.unwrap();
        urgent.finish().unwrap();
        let waiting = pin!(bulk.write_all(b"bulk")).poll(&mut Context::from_waker(Waker::noop()));
        assert!(waiting.is_pending());
        let _first = theirs.accept_uni().await.unwrap();
        let mut second = theirs.accept_uni().await.unwrap();
        assert_eq!(second.read_to_end(5).await.unwrap(), b"alive");
    });
}
