//! Names that ZooKeeper refuses. The codes and their order are ZooKeeper's.

use crate::zookeeper::start;
use crate::zookeeper::wire::*;

#[test]
fn each_operation_refuses_a_name_with_its_own_code() {
    let (_cluster, gateways) = start(1, "");
    let mut client = session(&gateways[0]);
    let closed = body().text("/closed").text("").acl("ip", "10.0.0.1");
    client.ask(CREATE, closed.int(0)).unwrap();
    let texts = [
        "😀", "\u{e000}", "\u{f8ff}", "\u{fff0}", "\u{ffff}", "\u{9f}",
    ];
    // A byte of Latin-1, and a surrogate as Java writes it.
    let invalid: [&[u8]; 2] = [b"\xe9", b"\xed\xa0\xbd"];
    for name in texts.map(str::as_bytes).into_iter().chain(invalid) {
        let at = |parent: &str| body().text([parent.as_bytes(), name].concat());
        let new = |parent, flags| at(parent).text("").acl("world", "anyone").int(flags);
        for (operation, request, error) in [
            (CREATE, new("/", 0), BAD_ARGUMENTS),
            (CREATE_2, new("/", 3), BAD_ARGUMENTS),
            (CREATE_CONTAINER, new("/", 4), BAD_ARGUMENTS),
            (CREATE, new("/missing/", 0), NO_NODE),
            (CREATE, new("/closed/", 0), NO_AUTH),
            (SET_DATA, at("/").text("").int(-1), BAD_ARGUMENTS),
            (SET_ACL, at("/").acl("ip", "::1").int(-1), BAD_ARGUMENTS),
            (DELETE, at("/").int(-1), NO_NODE),
            (EXISTS, at("/").flag(false), NO_NODE),
            (GET_DATA, at("/").flag(false), NO_NODE),
            (GET_CHILDREN, at("/").flag(false), NO_NODE),
        ] {
            let reply = client.ask(operation, request);
            assert_eq!(reply, Err(error), "{operation} of {name:?}");
        }
        for (operation, request) in [(CREATE, new("/", 0)), (CHECK, at("/").int(-1))] {
            let reply = client.ask(MULTI, body().part(operation).bytes(&request.0).end());
            assert_eq!(reply, Ok(body().failed(BAD_ARGUMENTS).end()));
        }
    }
    for (operation, request) in [
        (CREATE, body().node("/missing/\0", 0)),
        (DELETE, body().text("/\0").int(-1)),
        (EXISTS, body().text("/\0").flag(false)),
    ] {
        assert_eq!(client.ask(operation, request), Err(BAD_ARGUMENTS));
    }
    let neighbours = body().node("/\u{a0}\u{d7ff}\u{f900}\u{ffef}", 0);
    client.ask(CREATE, neighbours).unwrap();
}

#[test]
fn an_existing_node_with_such_a_name_can_be_read_and_deleted() {
    let (cluster, gateways) = start(1, "");
    let mut client = session(&gateways[0]);
    cluster.cli().run_ok(&["create", "/zk/😀"]);
    let path = body().text("/😀");
    for operation in [EXISTS, GET_DATA, GET_CHILDREN] {
        client.ask(operation, path.clone().flag(false)).unwrap();
    }
    client.ask(DELETE, path.int(0)).unwrap();
}
