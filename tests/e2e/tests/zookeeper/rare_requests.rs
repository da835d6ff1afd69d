//! Requests that clients rarely send. The expected answers are those of ZooKeeper 3.8.0, unless a
//! comment names a difference.

use crate::zookeeper::start;
use crate::zookeeper::wire::*;

#[test]
fn each_write_takes_one_zxid_and_gets_zookeepers_answer() {
    let (_cluster, gateways) = start(1, "");
    let mut client = session(&gateways[0]);
    client.ask(SYNC, body().text("/")).unwrap();
    let mut write = |operation, request| {
        let before = client.zxid;
        let reply = client.ask(operation, request);
        assert_eq!(client.zxid, before + 1, "{reply:?}");
        reply
    };
    assert_eq!(write(CREATE, body().node("/r", 0)), Ok(body().text("/r")));

    let multi = |version| {
        let creates = body()
            .part(CREATE)
            .node("/r/a", 0)
            .part(CREATE)
            .node("/r/s", 2);
        let checks = creates.part(CHECK).text("/r").int(version);
        checks.part(DELETE).text("/r/a").int(-1).end()
    };
    let refused = body().failed(0).failed(0).failed(BAD_VERSION).failed(-2);
    assert_eq!(write(MULTI, multi(7)), Ok(refused.end()));
    let created = body()
        .part(CREATE)
        .text("/r/a")
        .part(CREATE)
        .text("/r/s0000000001");
    assert_eq!(
        write(MULTI, multi(0)),
        Ok(created.part(CHECK).part(DELETE).end())
    );
    assert_eq!(write(MULTI, body().end()), Ok(body().end()));

    for (path, flags, expected) in [
        ("/r", 0, Err(NODE_EXISTS)),
        ("/r/s", 2, Ok("/r/s0000000002")),
        ("/r/", 2, Ok("/r/0000000003")),
        ("relative", 0, Err(BAD_ARGUMENTS)),
        ("/a//b", 0, Err(NO_NODE)),
        ("/a/", 0, Err(NO_NODE)),
        ("/\u{1}", 0, Err(BAD_ARGUMENTS)),
        ("", 0, Err(BAD_ARGUMENTS)),
        ("/a/../b", 0, Err(NO_NODE)),
        ("/r/n", 9, Err(BAD_ARGUMENTS)),
        ("/r/e", 1, Ok("/r/e")),
        ("/r/e/x", 0, Err(EPHEMERAL_PARENT)),
    ] {
        let expected = expected.map(|path| body().text(path));
        assert_eq!(write(CREATE, body().node(path, flags)), expected, "{path}");
    }
    let without_acl = body().text("/r/n").text("").int(0).int(0);
    assert_eq!(write(CREATE, without_acl), Err(BAD_ACL));
    let container = write(CREATE_CONTAINER, body().node("/r/c", 4)).unwrap();
    assert!(container.0.starts_with(&body().text("/r/c").0));
    // ZooKeeper needs a setting for this.
    write(CREATE_TTL, body().node("/r/t", 5).long(3_600_000)).unwrap();

    for (path, version, error) in [
        ("/r", -1, NOT_EMPTY),
        ("/r/e", 3, BAD_VERSION),
        ("/", -1, BAD_ARGUMENTS),
        ("/zookeeper", -1, BAD_ARGUMENTS),
    ] {
        assert_eq!(write(DELETE, body().text(path).int(version)), Err(error));
    }
    assert_eq!(write(CLOSE, body()), Ok(body()));
    assert_eq!(client.receive(), None);
}

#[test]
fn reads_get_zookeepers_answers() {
    let (_cluster, gateways) = start(1, "");
    let mut client = session(&gateways[0]);
    client.ask(CREATE, body().node("/r", 0)).unwrap();
    client.ask(CREATE, body().node("/r/e", 1)).unwrap();
    let path = |path| body().text(path);
    let several = body().part(GET_CHILDREN).text("/r/e").flag(false);
    let several = several.part(GET_DATA).text("/no").flag(false).end();
    let found = body().part(GET_CHILDREN).int(0).failed(NO_NODE).end();
    // ZooKeeper has no `calls`.
    let own = body().int(3).text("calls").text("config").text("quota");
    let address = |list: Body| list.text("ip").text("127.0.0.1");
    let user = body().int(2).text("digest").text("a");
    let auth = |scheme| body().int(0).text(scheme).text("a:b");
    let acl = client.ask(GET_ACL, path("/r")).unwrap();
    assert!(acl.0.starts_with(&body().acl("world", "anyone").0));
    for (operation, request, expected) in [
        (MULTI_READ, several, Ok(found)),
        (GET_EPHEMERALS, path("/r"), Ok(body().int(1).text("/r/e"))),
        (COUNT_BELOW, path("/r"), Ok(body().int(1))),
        (GET_CHILDREN, path("/zookeeper").flag(false), Ok(own)),
        (EXISTS, path("/no").flag(false), Err(NO_NODE)),
        (REMOVE_WATCHES, path("/r").int(1), Err(NO_WATCHER)),
        (ADD_WATCH, path("/r").int(1), Ok(body().int(0))),
        (SYNC, path("/r"), Ok(path("/r"))),
        (PING, body(), Ok(body())),
        (WHO_AM_I, body(), Ok(address(body().int(1)))),
        (AUTH, auth("digest"), Ok(body())),
        (WHO_AM_I, body(), Ok(address(user))),
        (AUTH, auth("none"), Err(AUTH_FAILED)),
    ] {
        assert_eq!(client.ask(operation, request), expected, "{operation}");
    }
    assert_eq!(client.receive(), None);

    let mut client = session(&gateways[0]);
    assert_eq!(client.ask(77, body()), Err(UNIMPLEMENTED));
    assert_eq!((client.zxid, client.receive()), (-1, None));
}

#[test]
fn a_null_value_differs_from_an_empty_one() {
    let (_cluster, gateways) = start(1, "");
    let mut client = session(&gateways[0]);
    let value = |client: &mut Connection| {
        const STAT_BYTES: usize = 68;
        let reply = client.ask(GET_DATA, body().text("/n").flag(false)).unwrap();
        body().bytes(&reply.0[..reply.0.len() - STAT_BYTES])
    };
    let null = body().int(-1);
    let node = body().text("/n").bytes(&null.0).acl("world", "anyone");
    client.ask(CREATE, node.int(0)).unwrap();
    assert_eq!(value(&mut client), null);
    for next in [body().text(""), null, body().text("x"), body().text("")] {
        let change = body().text("/n").bytes(&next.0).int(-1);
        client.ask(SET_DATA, change).unwrap();
        assert_eq!(value(&mut client), next);
    }
}

#[test]
fn only_the_superuser_ignores_access_control_lists() {
    // The hash of `super:secret`.
    let (_cluster, gateways) = start(1, "super_digest = 'super:lK75jTNcA+U9vtVEw5vB51mj/w4='");
    let private = body().text("/private").text("").acl("digest", "ann:hash");
    session(&gateways[0]).ask(CREATE, private.int(0)).unwrap();
    for (user, error) in [("super:guess", Some(NO_AUTH)), ("super:secret", None)] {
        let mut client = session(&gateways[0]);
        let auth = body().int(0).text("digest").text(user);
        client.ask(AUTH, auth).unwrap();
        let read = client.ask(GET_DATA, body().text("/private").flag(false));
        let written = client.ask(SET_DATA, body().text("/private").text("").int(-1));
        assert_eq!([read.err(), written.err()], [error; 2], "{user}");
    }
}

#[test]
fn hellos_get_zookeepers_answers() {
    let (_cluster, gateways) = start(1, "");
    let answer = |hello| Connection::open(dial(&gateways[0]), hello).map(|opened| opened.hello);
    for read_only in [None, Some(false), Some(true)] {
        let answer = answer(Hello { read_only, ..NEW }).unwrap();
        assert_eq!(answer.read_only, read_only.and(Some(false)));
    }
    for (timeout_ms, granted) in [(1, 4000), (1_000_000, 40_000)] {
        let answer = answer(Hello { timeout_ms, ..NEW }).unwrap();
        assert_eq!(answer.timeout_ms, granted);
    }

    let mut first = session(&gateways[0]);
    assert_eq!(answer(first.hello), Some(first.hello));
    assert_eq!(first.receive(), None);
    let password = [b'x'; 16];
    for session in [first.hello.session, 4711] {
        let answer = answer(Hello {
            session,
            password,
            ..NEW
        })
        .unwrap();
        assert_eq!((answer.timeout_ms, answer.session), (0, 0));
    }
    let last_seen = 1 << 60;
    assert_eq!(answer(Hello { last_seen, ..NEW }), None);
}

#[test]
fn a_password_matches_each_algorithm_and_auth_stores_one() {
    // `ann:secret` in SHA-1, SHA-256, SHA3-256, SHA-384 and SHA-512, from Python's hashlib.
    let hashes = [
        "ann:7RJfAeIvrl4zdj6sS2fXrQHDvHM=",
        "ann:gW+b8HZum3TwTstGfpl32bPArFr4tjcyRtV13gDSyK0=",
        "ann:UX6NEyZzCavaSL9pxCOlQRya9nMGxytoMcPFAs8Q+FA=",
        "ann:Sl0dTVBjjRRRX5iyGW057QMtzMofC5ylGHCoRsF7YguIenlsgHuMZLd22RA2u07S",
        "ann:lVMYHROV+NGkSUWy/Es9qho4J4cgm1epH8EgdfP8F7i0eLt92R/Aea8IKNSohiaNjifc0cxJFw64HTSR91JmxQ==",
    ];
    let settings =
        "digest_algorithm = 'SHA-256'\nsuper_digest = 'super:lK75jTNcA+U9vtVEw5vB51mj/w4='";
    let (_cluster, gateways) = start(1, settings);
    let mut clients = ["ann:secret", "ann:guess", "super:secret"].map(|user| {
        let mut client = session(&gateways[0]);
        client
            .ask(AUTH, body().int(0).text("digest").text(user))
            .unwrap();
        client
    });
    let node = |path: &str, scheme, id| body().text(path).text("").acl(scheme, id).int(0);
    for (number, hash) in hashes.into_iter().enumerate() {
        let path = format!("/{number}");
        clients[0].ask(CREATE, node(&path, "digest", hash)).unwrap();
        for (client, error) in clients.iter_mut().zip([None, Some(NO_AUTH), None]) {
            let read = client.ask(GET_DATA, body().text(&path).flag(false));
            let written = client.ask(SET_DATA, body().text(&path).text("").int(-1));
            assert_eq!([read.err(), written.err()], [error; 2], "{hash}");
        }
    }
    let ann = &mut clients[0];
    ann.ask(CREATE, node("/own", "auth", "")).unwrap();
    let list = ann.ask(GET_ACL, body().text("/own")).unwrap();
    assert!(list.0.starts_with(&body().acl("digest", hashes[1]).0));
    let names = ann.ask(WHO_AM_I, body()).unwrap();
    assert!(
        names
            .0
            .starts_with(&body().int(2).text("digest").text("ann").0)
    );
}
