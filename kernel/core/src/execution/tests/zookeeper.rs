//! Writes and calls of ZooKeeper's clients.

use folkmoot_proto::client::{Operation, ServerFrame};
use folkmoot_proto::reply::{Outcome, Refusal, Reply};
use folkmoot_proto::zookeeper::{
    AclEntry, Call, Identity, Life, NewNode, Write, WriteOperation, Written, permission,
};

use super::clients::{create, invoke, replies};
use super::cluster::{Cluster, server};
use crate::state::View;

fn ann() -> Identity {
    Identity::new("digest", "ann:x")
}

pub(super) fn node(path: &str) -> NewNode {
    NewNode {
        path: path.to_owned(),
        data: None,
        acl: Vec::new(),
        ephemeral: false,
        sequential: false,
        life: Life::Unlimited,
    }
}

pub(super) fn write(identities: &[Identity], operation: WriteOperation) -> Operation {
    Operation::ZooKeeper(Box::new(Write {
        identities: identities.to_vec().into(),
        operations: vec![operation],
    }))
}

fn sequence(reply: Reply) -> Option<u32> {
    match reply {
        Ok(Outcome::Written(results)) => match results.as_slice() {
            [Written::Created { sequence, .. }] => *sequence,
            other => panic!("not a creation: {other:?}"),
        },
        other => panic!("not written: {other:?}"),
    }
}

/// The result of a call must not be lost with the connection, because the client could not ask for
/// it: it does not have the number of the request.
#[test]
fn r10_the_result_of_a_call_is_kept_until_it_is_acknowledged() {
    let (mut cluster, mut operator) = Cluster::with_client(3, server(1));
    cluster.install_and_mount(&mut operator, "lock", "/lock");
    let mut client = cluster.open(server(2));
    let call = |identities: &[Identity]| {
        Operation::ZooKeeperCall(Box::new(Call {
            identities: identities.to_vec().into(),
            mount: "/lock".to_owned(),
            operation: "acquire".to_owned(),
            argument: Vec::new(),
        }))
    };
    let reply = cluster.call(&mut client, call(&[]));
    let Ok(Outcome::Waiting(ticket)) = reply else {
        panic!("not kept: {reply:?}");
    };
    let completions = |frames: Vec<ServerFrame>| {
        let mut results = Vec::new();
        for frame in frames {
            if let ServerFrame::Completion { ticket, reply, .. } = frame {
                results.push((ticket, reply));
            }
        }
        results
    };
    let first = completions(cluster.frames(&client));
    assert!(
        matches!(first.as_slice(), [(completed, Ok(Outcome::Invoked(_)))] if *completed == ticket)
    );

    // The server is lost before the gateway has stored the result.
    let mut moved = cluster.resume(&client, server(3));
    cluster.run();
    assert_eq!(completions(cluster.frames(&moved)), first);
    let tickets = vec![ticket];
    let acknowledged = cluster.call(&mut moved, Operation::AcknowledgeCompletions { tickets });
    assert_eq!(acknowledged, Ok(Outcome::Acknowledged));
    let again = cluster.resume(&moved, server(2));
    cluster.run();
    assert_eq!(completions(cluster.frames(&again)), []);

    let mut moved = again;
    let list = WriteOperation::SetAcl {
        path: "/lock".to_owned(),
        acl: vec![AclEntry {
            permissions: permission::ALL,
            identity: ann(),
        }],
        version: None,
    };
    cluster.call_ok(&mut moved, write(&[], list));
    let forbidden = cluster.call(&mut moved, call(&[]));
    let path = "/lock".to_owned();
    assert_eq!(forbidden, Err(Refusal::Forbidden { path }));
    cluster.call_ok(&mut moved, invoke("/lock", "release"));
    cluster.call_waiting(&mut moved, call(&[ann()]));
}

#[test]
fn a_copy_cannot_change_the_kernels_own_nodes() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    let path = "/folkmoot".to_owned();
    let count = WriteOperation::CountChildren { path, children: 1 };
    for operation in [count, WriteOperation::Copy(node("/folkmoot"))] {
        let refused = cluster.call(&mut client, write(&[], operation));
        assert!(refused.is_err(), "{refused:?}");
    }
}

#[test]
fn a_sequence_number_counts_all_children_that_the_parent_has_had() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    for path in ["/q", "/q/other", "/q/gone"] {
        cluster.call_ok(&mut client, create(path));
    }
    let sequential = |cluster: &mut Cluster, client: &mut _| {
        let new = NewNode {
            sequential: true,
            ..node("/q/n-")
        };
        sequence(cluster.call(client, write(&[], WriteOperation::Create(new))))
    };
    assert_eq!(sequential(&mut cluster, &mut client), Some(2));
    let delete = WriteOperation::Delete {
        path: "/q/gone".to_owned(),
        version: None,
    };
    cluster.call_ok(&mut client, write(&[], delete));
    assert_eq!(sequential(&mut cluster, &mut client), Some(3));
    assert!(cluster.state(server(1)).node("/q/n-0000000003").is_some());
}

#[test]
fn containers_without_children_and_old_nodes_are_deleted() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    let lives = [
        ("/container", Life::Container),
        ("/fresh", Life::Container),
        ("/old", Life::TimeToLive { millis: 50_000 }),
        ("/long", Life::TimeToLive { millis: 500_000 }),
    ];
    for (path, life) in lives {
        let new = NewNode { life, ..node(path) };
        let created = write(&[], WriteOperation::Create(new));
        cluster.call_ok(&mut client, created);
    }
    cluster.call_ok(&mut client, create("/container/child"));
    cluster.pass_ms(61_000);
    cluster.run();
    let exists = |cluster: &Cluster, path: &str| cluster.state(server(1)).node(path).is_some();
    assert!(exists(&cluster, "/container"));
    assert!(exists(&cluster, "/fresh"), "it has never had a child");
    assert!(!exists(&cluster, "/old"));
    let delete = WriteOperation::Delete {
        path: "/container/child".to_owned(),
        version: None,
    };
    let mut client = cluster.open(server(1));
    cluster.call_ok(&mut client, write(&[], delete));
    cluster.pass_ms(61_000);
    cluster.run();
    assert!(!exists(&cluster, "/container"));
    assert!(exists(&cluster, "/long"));
    assert_eq!(replies(&cluster.frames(&client)), []);
}

#[test]
fn the_number_of_nodes_below_a_node_follows_changes_and_snapshots() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    for path in ["/a", "/a/b", "/a/b/c", "/a/b/d", "/a/e", "/ab"] {
        cluster.call_ok(&mut client, create(path));
    }
    let counts = |cluster: &Cluster| {
        ["/a", "/a/b", "/a/e", "/ab"].map(|path| cluster.state(server(1)).count_below(path))
    };
    assert_eq!(counts(&cluster), [4, 2, 0, 0]);
    let (path, version) = ("/a/b/c".to_owned(), None);
    let delete = write(&[], WriteOperation::Delete { path, version });
    cluster.call_ok(&mut client, delete);
    assert_eq!(counts(&cluster), [3, 1, 0, 0]);
    cluster.replace_machine(server(1));
    assert_eq!(counts(&cluster), [3, 1, 0, 0]);
}

#[test]
fn a_search_for_old_nodes_continues_without_further_input() {
    const THOUSANDS: usize = 20;
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    cluster.call_ok(&mut client, create("/old"));
    for thousand in 0..THOUSANDS {
        // The search finds nothing to delete until its last steps.
        let millis = if thousand < THOUSANDS - 2 { 1 << 30 } else { 5 };
        let operations = (0..1000).map(|number| {
            WriteOperation::Create(NewNode {
                life: Life::TimeToLive { millis },
                ..node(&format!("/old/{thousand:02}-{number}"))
            })
        });
        let write = Write {
            identities: Vec::new().into(),
            operations: operations.collect(),
        };
        cluster.call_ok(&mut client, Operation::ZooKeeper(Box::new(write)));
    }
    let left = |cluster: &Cluster| cluster.state(server(1)).count_below("/old");
    cluster.depose();
    cluster.pass_ms(10);
    assert_eq!(left(&cluster), 20_000);
    cluster.elect(server(1));
    cluster.run();
    assert_eq!(left(&cluster), 18_000);
}
