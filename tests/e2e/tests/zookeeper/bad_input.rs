//! Malformed frames and floods, which must not affect other clients.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

use folkmoot_e2e::{PATIENCE, wait_until};
use socket2::{Domain, Socket, Type};
use zookeeper_client::SessionState;

use crate::wire::*;
use crate::{PERSISTENT, connect, start, with_gateways};

#[test]
fn bad_frames_close_their_connection_only() {
    with_gateways(1, async |_, gateways| {
        let client = connect(&gateways[0]).await;
        let mut state = client.state_watcher();
        let frames: [&[u8]; 4] = [
            // A length beyond the limit, a negative one, and a hello that ends too early.
            &[0x7f, 0xff, 0xff, 0xff],
            &[0xff; 8],
            &[0, 0, 0, 4, 0, 0, 0, 0],
            // A client from the future.
            &[&[0, 0, 0, 44, 0, 0, 0, 0, 0x7f][..], &[0; 39]].concat(),
        ];
        for frame in frames {
            let mut socket = TcpStream::connect(&gateways[0]).unwrap();
            socket.set_read_timeout(Some(PATIENCE)).unwrap();
            socket.write_all(frame).unwrap();
            let mut answer = Vec::new();
            let end = socket.read_to_end(&mut answer);
            assert!(end.is_ok() || answer.is_empty(), "{end:?}");
        }
        client.create("/after", b"", &PERSISTENT).await.unwrap();
        assert_eq!(state.state(), SessionState::SyncConnected);
    });
}

#[test]
fn a_flood_of_connections_leaves_room_for_other_machines() {
    let (_cluster, gateways) = start(1, "connections_per_address_max = 100");
    let mut before = session(&gateways[0]);
    let from_flooder = || {
        let address = |text: &str| text.parse::<SocketAddr>().unwrap().into();
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket.bind(&address("127.0.0.2:0")).unwrap();
        socket.connect(&address(&gateways[0])).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        Connection::open(TcpStream::from(socket), NEW)
    };
    let flood: Vec<_> = (0..2000).filter_map(|_| from_flooder()).collect();
    assert_eq!(flood.len(), 100);
    before.ask(CREATE, body().node("/before", 0)).unwrap();
    let mut during = session(&gateways[0]);
    during.ask(CREATE, body().node("/during", 0)).unwrap();
    drop(flood);
    wait_until("a free place", from_flooder, String::new);
}

#[test]
fn a_flood_of_watches_closes_its_connection_only() {
    let (_cluster, gateways) = start(1, "watch_bytes_max = 30_000_000");
    let (mut quiet, mut flooder) = (session(&gateways[0]), session(&gateways[0]));
    let watched = quiet.ask(EXISTS, body().text("/quiet").flag(true));
    assert_eq!(watched, Err(NO_NODE));
    // Nearly as many as fit into a frame.
    const WATCHES: i32 = 80_000;
    let watches = |prefix| {
        let paths = (0..WATCHES).map(|number| format!("/{prefix}{number}"));
        paths
            .fold(body().long(0).int(0).int(WATCHES), Body::text)
            .int(0)
    };
    flooder.ask(SET_WATCHES, watches('a')).unwrap();
    flooder.send(SET_WATCHES, watches('b'));
    assert_eq!(flooder.receive(), None);

    assert!(command(&gateways[0], "wchs").ends_with("Total watches:1\n"));
    let mut writer = session(&gateways[0]);
    writer.ask(CREATE, body().node("/quiet", 0)).unwrap();
    assert!(quiet.receive().unwrap().ends_with(b"/quiet"));
}

#[test]
fn the_costs_of_one_request_are_limited() {
    let (_cluster, gateways) = start(1, "");
    let mut client = session(&gateways[0]);
    let read = |reads: Body, _| reads.part(GET_DATA).text("/").flag(false);
    let reads = |count| (0..count).fold(body(), read).end();
    client.ask(MULTI_READ, reads(1024)).unwrap();
    assert_eq!(client.ask(MULTI_READ, reads(1025)), Err(BAD_ARGUMENTS));

    let large = body()
        .text("/large")
        .text([0; 500_000])
        .acl("world", "anyone");
    client.ask(CREATE, large.int(0)).unwrap();
    let read = |reads: Body, _| reads.part(GET_DATA).text("/large").flag(false);
    client.send(MULTI_READ, (0..9).fold(body(), read).end());
    assert!(client.receive().is_none());

    let long_name = body().int(0).text("digest").text([b'a'; 1025]);
    assert_eq!(session(&gateways[0]).ask(AUTH, long_name), Err(AUTH_FAILED));
}
