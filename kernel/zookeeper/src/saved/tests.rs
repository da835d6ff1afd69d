//! Cases that the files in the tests of `folkmoot import` lack.

use super::log::kind;
use super::*;
use crate::jute::Write;

fn log_of(transactions: &[(i64, i32, &[u8])]) -> Vec<u8> {
    let mut file = b"ZKLG\0\0\0\x02\0\0\0\0\0\0\0\0".to_vec();
    for (zxid, kind, rest) in transactions {
        let mut body = Vec::new();
        body.long(7);
        body.int(0);
        body.long(*zxid);
        body.long(0);
        body.int(*kind);
        body.extend(*rest);
        file.long(checksum(&body));
        file.buffer(Some(&body));
        file.push(b'B');
    }
    file
}

/// Returns a snapshot without a digest. Each node is a path, the number of its list, and its owner.
fn snapshot_of(session: i64, nodes: &[(&str, i64, i64)]) -> Replay {
    let mut file = b"ZKSN\0\0\0\x02\0\0\0\0\0\0\0\0".to_vec();
    file.count(1);
    file.long(session);
    file.int(4000);
    file.count(0);
    for (path, acl, owner) in [("", -1, 0)].iter().chain(nodes) {
        file.text(path);
        file.buffer(None);
        file.long(*acl);
        file.extend([0; 44]);
        file.long(*owner);
        file.long(0);
    }
    file.text("/");
    file.long(checksum(&file));
    file.text("/");
    Replay::from_snapshot(1, &mut &file[..]).unwrap()
}

#[test]
fn an_owner_is_a_life_unless_it_is_a_session() {
    let (ttl, old_ttl, session) = ((-1 << 56) + 5, i64::MIN + 6, (-1 << 56) + 7);
    let nodes = [("/a", -1, ttl), ("/b", -1, old_ttl), ("/c", -1, session)];
    let tree = snapshot_of(session, &nodes).finish().unwrap();
    let of = |path: &str| (tree.nodes[path].life, tree.nodes[path].ephemeral_owner);
    assert_eq!(of("/a"), (Life::TimeToLive { millis: 5 }, 0));
    assert_eq!(of("/b"), (Life::TimeToLive { millis: 6 }, 0));
    assert_eq!(of("/c"), (Life::Unlimited, session));
}

#[test]
fn a_session_ends_without_a_list_of_paths() {
    for digest in [
        &b""[..],
        b"\0\0\0\x02\0\0\0\0\xff\0\0\0",
        b"\0\0\0\x02\0\0\0\x09abcd",
    ] {
        let mut replay = snapshot_of(7, &[("/a", -1, 7), ("/b", -1, 8)]);
        let log = log_of(&[(2, kind::CLOSE_SESSION, digest)]);
        assert_eq!(replay.log(2, &mut &log[..]).unwrap(), None);
        let tree = replay.finish().unwrap();
        assert_eq!(tree.nodes.keys().collect::<Vec<_>>(), ["/", "/b"]);
        assert_eq!(tree.nodes["/"].pzxid, 2);
    }
}

#[test]
fn a_new_epoch_is_no_gap_if_it_is_whole() {
    let mut value = Vec::new();
    value.text("/a");
    value.text("servers");
    value.int(-1);
    for (next, is_gap) in [
        (3, false),
        (4, true),
        (0x3_0000_0001, false),
        (0x3_0000_0002, true),
    ] {
        let mut replay = snapshot_of(7, &[("/a", -1, 0)]);
        let log = log_of(&[(2, kind::ERROR, &[0; 4]), (next, kind::RECONFIG, &value)]);
        let result = replay.log(2, &mut &log[..]);
        assert_eq!(matches!(result, Err(Error::Gap { last: 2, .. })), is_gap);
        let mzxid = replay.finish().unwrap().nodes["/a"].mzxid;
        assert_eq!(mzxid, if is_gap { 0 } else { next });
    }
}

#[test]
fn a_node_with_an_unknown_list_does_not_become_open() {
    let result = snapshot_of(7, &[("/a", 3, 0)]).finish();
    assert!(matches!(result, Err(Error::UnknownAcl { path, .. }) if path == "/a"));
}

#[test]
fn a_session_is_a_writer_until_it_ends() {
    let mut path = Vec::new();
    path.text("/a");
    for (last, expected) in [(kind::CHECK, vec!["/a"]), (kind::CLOSE_SESSION, vec![])] {
        let mut replay = snapshot_of(7, &[("/a", -1, 0)]);
        let log = log_of(&[(2, kind::DELETE, &path), (3, last, &[])]);
        replay.log(2, &mut &log[..]).unwrap();
        let written = replay.take_written().into_values().flatten();
        assert_eq!(Vec::from_iter(written), expected);
    }
}
