//! Checkpoints of earlier versions, which must stay readable.

use std::collections::BTreeSet;

use bytes::Bytes;
use folkmoot_proto::client::Operation;
use folkmoot_proto::session::ClientProcess;
use folkmoot_proto::{Digest, RequestId, zookeeper};
use folkmoot_replication::log::{decode_state_meta, encode_state_meta};

use super::super::clients::upload_chunk;
use super::*;
use crate::execution::tests::clients::{create, create_ephemeral, invoke};
use crate::state::{Span, State, View as _};

/// The tags of the records at each feature level, from the table in `state/key.rs`.
const TAGS: [core::ops::RangeInclusive<u8>; 5] = [1..=16, 1..=21, 1..=21, 1..=21, 1..=21];
/// Only the end of a session with thousands of nodes has this record.
const ENDING: u8 = 19;

/// A checkpoint of each feature level that has added a kind of record. These files never change.
const GOLDEN: [&str; 2] = [
    include_str!("checkpoint-1.txt"),
    include_str!("checkpoint-2.txt"),
];

/// If a record changes, `present` is the content of another golden file.
#[test]
fn old_checkpoints_are_readable() {
    let present = text_of(&mut state_with_every_record());
    for text in GOLDEN.into_iter().chain([present.as_str()]) {
        // Restoring compares the hash of the whole state.
        let mut state = restore(text);
        assert_eq!(text_of(&mut state), text);
    }
}

fn state_with_every_record() -> State {
    let mut shards = Shards::new(config(), 2, 2);
    assert_eq!(shards.label(&[1], "acme/eu"), Ok(Outcome::MapChanged));
    let Shards { cluster, admin, .. } = &mut shards;
    cluster.install_and_mount(admin, "hostile", "/h");
    let mount = Operation::Mount {
        path: "/g".to_owned(),
        digest: Digest::sha256(b"hostile"),
        config: Vec::new(),
    };
    assert_eq!(cluster.call(admin, mount), Ok(Outcome::Mounted));
    cluster.raise_feature_level();
    let process = ClientProcess::new(Some("host".to_owned()), 7, Some("job".to_owned()));
    let mut client = cluster.open_as(process.at("127.0.0.1:9".parse().expect("an address")));
    let upload = upload_chunk(Digest([9; 32]), 4, 0, vec![1; 4]);
    for operation in [
        create("/a"),
        create_ephemeral("/a/b"),
        upload,
        Operation::ZooKeeper(Box::new(zookeeper::Write {
            identities: zookeeper::Identities::default(),
            operations: vec![zookeeper::WriteOperation::Set {
                path: "/a".to_owned(),
                data: None,
                version: None,
            }],
        })),
        invoke("/g", "follow"),
        invoke("/h", "timer"),
        invoke("/h", "wait"),
        invoke("/h", "wait"),
    ] {
        let reply = cluster.call_again(&mut client, operation);
        assert!(reply.is_ok(), "{reply:?}");
    }
    let cancel = Operation::CancelWait {
        request: RequestId(client.next.0 - 1),
    };
    assert!(cluster.call_again(&mut client, cancel).is_ok());
    // The mount's handler fails, so that the event stays.
    for id in 1..=3 {
        cluster.server(server(id)).plugins.faults_left = u32::MAX;
    }
    let mut follower = cluster.open(server(2));
    let follow = invoke("/h", "follow");
    let _ = cluster.call_again(&mut follower, follow);
    assert!(
        cluster
            .call_again(&mut follower, Operation::CloseSession)
            .is_ok()
    );
    cluster.frames(&client);
    cluster.apply(
        &mut client,
        r#"{"role": {"all": {"members": ["client"], "manage": ["*"]}}}"#,
    );
    let (digest, name) = (Digest::sha256(b"hostile"), "alias".to_owned());
    cluster.call_ok(&mut client, Operation::Install { digest, name });
    let bootstrap = cluster.state(server(1)).bootstrap_bytes().clone();
    let mut state = State::new(bootstrap).expect("a bootstrap entry");
    for entry in &cluster.log {
        state.apply_entry(entry).expect("a committed entry");
    }
    state
}

fn records(state: &mut State) -> Vec<(Bytes, Bytes)> {
    let view = state.open_view(Span::Everything).expect("a view");
    let records = state.read_view(view, usize::MAX);
    assert!(records.last);
    state.close_view(view);
    records.records
}

/// Returns a line with the position of the state, and a line with the key and the value of each
/// record.
fn text_of(state: &mut State) -> String {
    let mut text = hex(&encode_state_meta(&state.meta())) + "\n";
    let mut tags = BTreeSet::<u8>::new();
    for (key, value) in records(state) {
        tags.extend(key.first());
        text += &format!("{} {}\n", hex(&key), hex(&value));
    }
    assert!(
        tags.into_iter().eq(TAGS[state.feature_level() as usize - 1]
            .clone()
            .filter(|tag| *tag != ENDING)),
        "not every kind of record in\n{text}"
    );
    text
}

fn restore(text: &str) -> State {
    let mut lines = text.lines();
    let meta = unhex(lines.next().expect("a position"));
    let meta = decode_state_meta(meta).expect("a position");
    let records = lines.map(|line| {
        let (key, value) = line.split_once(' ').expect("a key and a value");
        (unhex(key), unhex(value))
    });
    State::from_records(&meta, records).expect("a readable checkpoint")
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn unhex(text: &str) -> Bytes {
    let digits = (0..text.len()).step_by(2);
    let bytes = digits.map(|at| u8::from_str_radix(&text[at..at + 2], 16).expect("a byte"));
    bytes.collect()
}
