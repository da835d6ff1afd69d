//! Streams, connections and endpoints end.

use std::net::UdpSocket;
use std::time::Duration;

use folkmoot_quic::{ConnectionError, ReadError, TransportConfig, VarInt, WriteError};

use crate::support::{run, run_with};

#[test]
fn received_bytes_outlast_a_close() {
    run(async |pair| {
        let (ours, theirs) = pair.connect().await;
        let _unfinished = theirs.open_uni().await.unwrap();
        let mut send = theirs.open_uni().await.unwrap();
        send.write_all(b"x").await.unwrap();
        send.finish().unwrap();
        send.stopped().await.unwrap();
        theirs.close(7_u32.into(), b"enough");
        let reason = ours.closed().await;
        assert_eq!(reason.to_string(), "closed by peer: enough (code 7)");
        pair.ours.wait_idle().await;

        let mut unfinished = ours.accept_uni().await.unwrap();
        assert_eq!(
            unfinished.read_chunk(9, true).await,
            Err(reason.clone().into())
        );
        let mut finished = ours.accept_uni().await.unwrap();
        assert_eq!(
            finished.read_chunk(9, true).await.unwrap().unwrap().bytes,
            "x"
        );
        assert_eq!(finished.read_chunk(9, true).await, Ok(None));
        assert_eq!(ours.accept_uni().await.unwrap_err(), reason);
    });
}

#[test]
fn streams_are_stopped_and_reset_and_the_last_one_closes_the_connection() {
    run(async |pair| {
        let (ours, theirs) = pair.connect().await;
        let (mut their_send, mut their_receive) = theirs.open_bi().await.unwrap();
        their_send.write_all(b"x").await.unwrap();
        theirs
            .open_uni()
            .await
            .unwrap()
            .reset(3_u32.into())
            .unwrap();
        let reset = ours.accept_uni().await.unwrap().read_chunk(9, true).await;
        assert_eq!(reset, Err(ReadError::Reset(3_u32.into())));
        let (mut send, receive) = ours.accept_bi().await.unwrap();
        drop((ours, receive));
        assert_eq!(their_send.stopped().await, Ok(Some(0_u32.into())));
        their_receive.stop(5_u32.into()).unwrap();
        assert_eq!(send.stopped().await, Ok(Some(5_u32.into())));
        assert_eq!(
            send.write_all(b"x").await,
            Err(WriteError::Stopped(5_u32.into()))
        );
        drop(send);
        assert_eq!(theirs.closed().await.to_string(), "closed by peer: 0");
    });
}

#[test]
fn an_idle_endpoint_has_sent_its_reason() {
    run(async |pair| {
        let (ours, theirs) = pair.connect().await;
        pair.ours.close(1_u32.into(), b"stopping");
        assert_eq!(ours.closed().await, ConnectionError::LocallyClosed);
        assert!(pair.ours.accept().await.is_none());
        pair.ours.wait_idle().await;
        drop(pair.stage);
        assert_eq!(
            theirs.closed().await.to_string(),
            "closed by peer: stopping (code 1)"
        );
    });
}

#[test]
fn a_silent_connection_times_out() {
    let brief = |transport: &mut TransportConfig| {
        transport.max_idle_timeout(Some(VarInt::from_u32(200).into()));
    };
    run_with(brief, async |pair| {
        let _theirs = pair.dial();
        // On a busy machine, the handshake can already time out.
        let reason = match pair.ours.accept().await.unwrap().await {
            Ok(ours) => ours.closed().await,
            Err(error) => error,
        };
        assert!(
            matches!(reason, ConnectionError::TimedOut | ConnectionError::Reset),
            "{reason}"
        );
        pair.ours.wait_idle().await;
    });
}

#[test]
fn an_endpoint_fails_without_its_stage() {
    run(async |pair| {
        let (ours, _theirs) = pair.connect().await;
        drop(pair.stage);
        assert!(matches!(
            ours.closed().await,
            ConnectionError::TransportError(_)
        ));
        assert!(pair.ours.accept().await.is_none());
        assert_eq!(pair.ours.refused().await, None);
    });
}

#[test]
fn the_last_connection_of_a_dropped_endpoint_frees_the_port() {
    run(async |pair| {
        let (ours, theirs) = pair.connect().await;
        drop(pair.ours);
        drop(ours.open_uni().await.unwrap());
        theirs.accept_uni().await.unwrap();
        drop(ours);
        while UdpSocket::bind(pair.address).is_err() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
}

#[test]
fn a_reset_does_not_replace_the_reason() {
    run(async |pair| {
        let (ours, theirs) = pair.connect().await;
        let pause = pair.pause();
        theirs.close(7_u32.into(), b"enough");
        pair.theirs.wait_idle().await;
        // The answer to the close is late, but its own timeout has not yet begun.
        drop(pause);
        pair.ours.wait_idle().await;
        assert_eq!(
            ours.closed().await.to_string(),
            "closed by peer: enough (code 7)"
        );
    });
}

#[test]
fn a_close_overtakes_no_stream() {
    run(async |pair| {
        let (ours, theirs) = pair.connect().await;
        for _ in 0..20 {
            theirs.open_uni().await.unwrap();
        }
        let mut last = theirs.open_uni().await.unwrap();
        last.finish().unwrap();
        last.stopped().await.unwrap();
        theirs.close(0_u32.into(), b"");
        ours.closed().await;
        for _ in 0..20 {
            tokio::select! {
                biased;
                stream = ours.accept_uni() => drop(stream.unwrap()),
                _ = ours.accept_bi() => panic!("a stream is lost"),
            }
        }
    });
}
