//! Reads whose replies exceed the server's budget for buffers many times.

use folkmoot_e2e::Cluster;

use crate::zookeeper::wire::*;

const VALUE: usize = 1_000_000;
const STAT_BYTES: usize = 68;

/// Starts a server with the smallest budget, and creates `/large`.
fn start() -> (Cluster, String, Connection) {
    let mut cluster = Cluster::init(1);
    let gateway = cluster.serve_zookeeper().remove(0);
    cluster.configure(1, |config| {
        let memory = toml::toml! { buffer_bytes_max = "32MiB" };
        config.insert("memory".to_owned(), memory.into());
    });
    let cluster = cluster.start_all();
    let mut client = session(&gateway);
    let large = body().node_with("/large", &vec![7; VALUE], 0);
    client.ask(CREATE, large).unwrap();
    (cluster, gateway, client)
}

fn read(path: &str) -> Body {
    body().text(path).flag(false)
}

#[test]
fn pipelined_reads_of_many_clients_are_all_answered_in_order() {
    const READS: usize = 40;
    let (_cluster, gateway, mut other) = start();
    let name = |number| format!("/list/{number:0200}");
    other.ask(CREATE, body().node("/list", 0)).unwrap();
    let creates = (0..1000).fold(body(), |all, at| all.part(CREATE).node(&name(at), 0));
    other.ask(MULTI, creates.end()).unwrap();

    let mut clients: Vec<_> = (0..8).map(|_| session(&gateway)).collect();
    for (number, client) in clients.iter_mut().enumerate() {
        let own = format!("/own{number}");
        // Reads behind a write become due together.
        client.send(CREATE, body().node(&own, 0));
        for _ in 0..READS {
            client.send(GET_DATA, read("/large"));
            client.send(GET_CHILDREN, read("/list"));
            client.send(EXISTS, read(&own));
        }
        client.send(DELETE, body().text(&own).int(-1));
        client.send(EXISTS, read(&own));
    }
    // Nobody has read a reply yet.
    other.ask(GET_DATA, read("/large")).unwrap();
    for client in &mut clients {
        client.reply().unwrap();
        for _ in 0..READS {
            let lengths = [(); 3].map(|()| client.reply().map(|reply| reply.0.len()));
            let expected = [4 + VALUE + STAT_BYTES, 4 + 1000 * 204, STAT_BYTES];
            assert_eq!(lengths, expected.map(Ok));
        }
        client.reply().unwrap();
        assert_eq!(client.reply(), Err(NO_NODE));
    }
}

#[test]
fn a_multi_read_can_repeat_a_large_value_and_events_follow_its_reply() {
    const READS: usize = 100;
    let (_cluster, gateway, mut other) = start();
    let value = other.ask(GET_DATA, read("/large")).unwrap();
    let (mut reads, mut expected) = (body(), body());
    for _ in 0..READS {
        reads = reads.part(GET_DATA).bytes(&read("/large").0);
        reads = reads.part(GET_CHILDREN).bytes(&read("/large").0);
        reads = reads.part(GET_DATA).bytes(&read("/no").0);
        expected = expected.part(GET_DATA).bytes(&value.0);
        expected = expected.part(GET_CHILDREN).int(0).failed(NO_NODE);
    }
    let socket = dial(&gateway);
    let mut client = Connection::open(&socket, NEW).unwrap();
    client.ask(ADD_WATCH, body().text("/new").int(0)).unwrap();
    client.send(MULTI_READ, reads.end());
    socket.peek(&mut [0]).unwrap();
    other.ask(CREATE, body().node("/new", 0)).unwrap();
    assert!(client.reply() == Ok(expected.end()));
    assert!(client.receive().unwrap().ends_with(b"/new"));
}

#[test]
fn a_multi_read_is_limited_only_by_its_bytes() {
    let (mut cluster, _, mut client) = start();
    let reads = |paths: &mut dyn Iterator<Item = String>| {
        let add = |all: Body, path: String| all.part(GET_DATA).bytes(&read(&path).0);
        paths.fold(body(), add).end()
    };
    let missing = reads(&mut (0..50_000).map(|number| format!("/{number}")));
    let expected = (0..50_000).fold(body(), |all, _| all.failed(NO_NODE));
    assert!(client.ask(MULTI_READ, missing) == Ok(expected.end()));
    assert_eq!(client.ask(MULTI_READ, body().end()), Ok(body().end()));

    let paths = |count| (0..count).map(|number| format!("/large/{number}"));
    for path in paths(9) {
        let node = body().node_with(&path, &vec![0; VALUE], 0);
        client.ask(CREATE, node).unwrap();
    }
    let beyond_a_frame = reads(&mut paths(1).cycle().take(2200));
    for (request, logged) in [
        (reads(&mut paths(9)), "more than 8388608 bytes"),
        (beyond_a_frame, "2 GiB"),
    ] {
        assert_eq!(client.ask(MULTI_READ, request), Err(BAD_ARGUMENTS));
        cluster
            .process(1)
            .note(logged, |line| line.contains(logged));
    }
    client.ask(MULTI_READ, reads(&mut paths(8))).unwrap();
}
