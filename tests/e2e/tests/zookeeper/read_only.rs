//! Sessions on a server without a leader.

use folkmoot_e2e::wait_until;

use crate::support::wait_for_services;
use crate::zookeeper::start;
use crate::zookeeper::wire::*;

#[test]
fn a_client_that_asks_for_it_reads_without_a_majority() {
    let (mut cluster, gateways) = start(3, "read_only_mode = true");
    wait_for_services(&cluster.cli(), 3);
    let open = |hello| Connection::open(dial(&gateways[0]), hello);
    let wait_for = |mode| {
        let has_mode = || (command(&gateways[0], "isro") == mode).then_some(());
        wait_until(mode, has_mode, String::new);
    };
    let read = |path| body().text(path).flag(false);
    let mut writer = session(&gateways[0]);
    writer.ask(CREATE, body().node("/open", 1)).unwrap();
    let closed = body().text("/closed").text("").acl("digest", "a:b").int(0);
    writer.ask(CREATE, closed).unwrap();
    cluster.kill(2);
    cluster.kill(3);
    wait_for("ro");

    let read_only = Some(true);
    let new = Hello { read_only, ..NEW };
    let mut readers = [
        new,
        Hello {
            read_only,
            ..writer.hello
        },
    ]
    .map(|hello| open(hello).unwrap());
    for reader in &mut readers {
        assert_eq!(reader.hello.read_only, Some(true));
        reader.ask(GET_DATA, read("/open")).unwrap();
        assert_eq!(reader.ask(GET_DATA, read("/closed")), Err(NO_AUTH));
        assert_eq!(reader.ask(CREATE, body().node("/x", 0)), Err(NOT_READ_ONLY));
        assert_eq!(reader.ask(SYNC, body().text("/")), Err(NOT_READ_ONLY));
    }
    assert!(open(NEW).is_none(), "this client has not asked for it");
    let last_seen = writer.zxid + 1;
    assert!(
        open(Hello { last_seen, ..new }).is_none(),
        "the state is too old"
    );

    cluster.start_server(2);
    wait_for("rw");
    let sessions = readers.map(|mut reader| {
        reader.send(PING, body());
        assert_eq!(reader.receive(), None);
        wait_until("an answer", || open(reader.hello), String::new)
            .hello
            .session
    });
    // Only the session that the cluster has opened continues.
    assert_eq!(sessions, [0, writer.hello.session]);
}

#[test]
fn r77_a_restarted_server_offers_read_only_sessions_on_its_last_state() {
    let (mut cluster, gateways) = start(3, "read_only_mode = true");
    wait_for_services(&cluster.cli(), 3);
    let mut writer = session(&gateways[0]);
    writer.ask(CREATE, body().node("/last", 0)).unwrap();
    for id in 1..=3 {
        cluster.kill(id);
    }
    cluster.start_server(1);
    cluster.wait_for("the restart", |statuses| statuses.first().map(drop));
    let is_read_only = || (command(&gateways[0], "isro") == "ro").then_some(());
    wait_until("read-only sessions", is_read_only, String::new);
    let hello = Hello {
        read_only: Some(true),
        last_seen: writer.zxid,
        ..NEW
    };
    let mut reader = Connection::open(dial(&gateways[0]), hello).unwrap();
    let read = body().text("/last").flag(false);
    reader.ask(GET_DATA, read).unwrap();
}
