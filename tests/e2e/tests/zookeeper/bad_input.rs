//! Malformed frames and floods, which must not affect other clients.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};

use folkmoot_e2e::{PATIENCE, wait_until};
use socket2::{Domain, Socket, Type};
use zookeeper_client::SessionState;

use crate::zookeeper::wire::*;
use crate::zookeeper::{PERSISTENT, connect, start, with_gateways};

/// Opens a session from a second IP address. Returns `None` if the server refuses it.
fn session_of_other_machine(gateway: &str) -> Option<Connection> {
    let address = |text: &str| text.parse::<SocketAddr>().unwrap().into();
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.bind(&address("127.0.0.2:0")).unwrap();
    socket.connect(&address(gateway)).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    Connection::open(TcpStream::from(socket), NEW)
}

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
fn a_request_that_is_cut_off_has_no_effect() {
    let (_cluster, gateways) = start(1, "");
    let mut other = session(&gateways[0]);
    let mut socket = dial(&gateways[0]);
    let mut client = Connection::open(socket.try_clone().unwrap(), NEW).unwrap();
    // The frame is complete, but its request is not.
    let request = body().node("/cut", 0).0;
    let short = body().bytes(&request[..request.len() - 1]);
    assert_eq!(client.ask(CREATE, short), Err(MARSHALLING));

    // The last byte of the frame never arrives.
    let frame = body().text(body().int(1).int(CREATE).bytes(&request).0).0;
    socket.write_all(&frame[..frame.len() - 1]).unwrap();
    other.ask(CREATE, body().node("/meanwhile", 0)).unwrap();
    socket.shutdown(Shutdown::Write).unwrap();
    assert_eq!(client.receive(), None);

    let mut resumed = Connection::open(dial(&gateways[0]), client.hello).unwrap();
    resumed.ask(CREATE, body().node("/cut", 0)).unwrap();
}

#[test]
fn a_flood_of_connections_leaves_room_for_other_machines() {
    let (_cluster, gateways) = start(1, "connections_per_address_max = 100");
    let mut before = session(&gateways[0]);
    let from_flooder = || session_of_other_machine(&gateways[0]);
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
    quiet.ask(PING, body()).unwrap();
    flooder.send(SET_WATCHES, watches('b'));
    assert_eq!(flooder.receive(), None);
    quiet.ask(PING, body()).unwrap();

    assert!(command(&gateways[0], "wchs").ends_with("Total watches:1\n"));
    let mut writer = session(&gateways[0]);
    writer.ask(CREATE, body().node("/quiet", 0)).unwrap();
    assert!(quiet.receive().unwrap().ends_with(b"/quiet"));
}

#[test]
fn the_watch_limit_closes_a_connection_of_the_machine_with_the_most_watches() {
    // Room for 96 of these watches.
    let (_cluster, gateways) = start(1, "watch_bytes_max = 26_000");
    let watching = |mut client: Connection, count: u32| {
        for number in 0..count {
            let watch = body().text(format!("/{number:03}")).int(0);
            client.ask(ADD_WATCH, watch).unwrap();
        }
        client
    };
    let flooder = |count| watching(session_of_other_machine(&gateways[0]).unwrap(), count);
    let largest = watching(session(&gateways[0]), 40);
    let [mut first, second, third] = [30, 20, 20].map(flooder);

    let watches = command(&gateways[0], "wchs");
    assert!(watches.ends_with("Total watches:80\n"), "{watches}");
    assert_eq!(first.receive(), None);
    let mut writer = session(&gateways[0]);
    writer.ask(CREATE, body().node("/000", 0)).unwrap();
    for mut client in [largest, second, third] {
        assert!(client.receive().unwrap().ends_with(b"/000"));
    }
}

#[test]
fn a_client_that_reads_no_replies_delays_only_itself() {
    // The replies are several times as large as the buffers of the gateway and the sockets.
    const READS: usize = 1000;
    const BYTES: usize = 50_000;
    // A connection with unread replies is closed after a third of its timeout (rule R44).
    let (_cluster, gateways) = start(1, "timeout_min_ms = 180_000\ntimeout_max_ms = 180_000");
    let (mut other, mut flooder) = (session(&gateways[0]), session(&gateways[0]));
    let large = body().node_with("/large", &[0; BYTES], 0);
    other.ask(CREATE, large).unwrap();
    let read = |path: &str| body().text(path).flag(false);
    for _ in 0..READS {
        flooder.send(GET_DATA, read("/large"));
    }
    flooder.send(CREATE, body().node("/last", 0));

    // The other client begins later and waits for each reply, but finishes first.
    for _ in 0..READS {
        other.ask(GET_DATA, read("/large")).unwrap();
    }
    other.ask(CREATE, body().node("/other", 0)).unwrap();
    assert_eq!(other.ask(EXISTS, read("/last")), Err(NO_NODE));

    for _ in 0..READS {
        assert!(flooder.receive().unwrap().len() > BYTES);
    }
    assert!(flooder.receive().unwrap().ends_with(b"/last"));
}

#[test]
fn a_long_access_control_list_is_not_shortened() {
    let (_cluster, gateways) = start(1, "");
    let mut client = session(&gateways[0]);
    let acl = |start: Body, entries: i32| {
        let open = start.int(entries).int(31).text("world").text("anyone");
        (1..entries).fold(open, |list, user| {
            list.int(31).text("digest").text(format!("{user}:hash"))
        })
    };
    let create = |path: &str, entries| acl(body().text(path).text(""), entries).int(0);
    // Nearly as many entries as fit into a frame.
    client.ask(CREATE, create("/created", 35_000)).unwrap();
    client.ask(CREATE, create("/changed", 1)).unwrap();
    let change = acl(body().text("/changed"), 35_000).int(-1);
    client.ask(SET_ACL, change).unwrap();
    for path in ["/created", "/changed"] {
        let stored = client.ask(GET_ACL, body().text(path)).unwrap();
        assert!(stored.0.starts_with(&acl(body(), 35_000).0), "{path}");
    }
}
