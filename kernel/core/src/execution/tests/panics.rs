//! Rule R63: a panic of the leader costs only the work that has caused it.

use folkmoot_proto::client::{
    NodeKind, Operation, Query, ReadRefusal, ServerFrame, TreeOperation, WriteMode,
};
use folkmoot_proto::effect::MountEvent;
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::zookeeper::{Life, NewNode, WriteOperation};

use super::clients::{
    Client, completed, create, create_ephemeral, created, invoke, invoke_with, local_read, replies,
};
use super::cluster::{Cluster, Proposals, assert_same_state, server};
use super::zookeeper::{node, write};
use crate::execution::{Bug, Work};
use crate::mutation::planted::{Site, plant, uproot};
use crate::state::View;
use crate::state::kernel_nodes::SUSPENDED;

fn start_at_first_level() -> (Cluster, Client) {
    uproot();
    let (mut cluster, client) = Cluster::with_client(3, server(2));
    for id in (1..=3).map(server) {
        cluster.server(id).execution.cx.config.contains_panics = true;
    }
    (cluster, client)
}

fn start() -> (Cluster, Client) {
    let (mut cluster, client) = start_at_first_level();
    cluster.raise_feature_level();
    (cluster, client)
}

/// Returns the work that has panicked since the last call.
fn panics(cluster: &mut Cluster) -> Vec<Work> {
    let work = |(_, bug)| match bug {
        Bug::Panic { work, .. } => work,
        other => panic!("{other}"),
    };
    cluster.take_bugs().into_iter().map(work).collect()
}

fn exists(cluster: &Cluster, path: &str) -> bool {
    cluster.state(server(3)).node(path).is_some()
}

fn suspended(cluster: &Cluster) -> Vec<String> {
    (cluster.state(server(3))).children(SUSPENDED, None, usize::MAX)
}

fn lift(cluster: &mut Cluster, client: &mut Client) {
    for name in suspended(cluster) {
        let path = format!("{SUSPENDED}/{name}");
        cluster.call_ok(client, TreeOperation::delete(path, None).into());
    }
}

fn with_ttl(path: &str, ttl_ms: u64) -> Operation {
    let mode = WriteMode::Create(NodeKind::PERSISTENT);
    TreeOperation::write(path, "", mode, Some(ttl_ms)).into()
}

fn half_and_doomed() -> Operation {
    let create = |path| TreeOperation::create(path, "", NodeKind::PERSISTENT);
    Operation::Multi(vec![create("/half"), create("/doomed")])
}

#[test]
pub(super) fn r63_a_request_that_panics_costs_only_itself() {
    let (mut cluster, mut client) = start();
    plant(Site::Execute, "/doomed");
    cluster.proposals = Proposals::Hold;
    let requests = [create("/before"), half_and_doomed(), create("/half")];
    let ids = requests.map(|request| cluster.send(&mut client, request));
    cluster.run();
    cluster.proposals = Proposals::Commit;
    cluster.take_all();
    cluster.run();
    let refused = Err(Refusal::internal_error());
    let expected = [(1, created()), (2, refused.clone()), (3, created())];
    assert_eq!(replies(&cluster.frames(&client)), expected);
    assert!(exists(&cluster, "/before") && !exists(&cluster, "/doomed"));
    let (session, id) = (client.session, ids[1]);
    assert_eq!(panics(&mut cluster), [Work::Request { session, id }]);

    cluster.change_leader(server(3));
    let client = cluster.resume(&client, server(1));
    cluster.submit_as(&client, id, half_and_doomed());
    assert_eq!(replies(&cluster.frames(&client)), [(2, refused)]);
    assert_eq!(panics(&mut cluster), []);
    assert_same_state(&cluster);
}

#[test]
fn r63_a_call_that_panics_leaves_no_warm_instance() {
    let (mut cluster, mut client) = start();
    cluster.install_and_mount(&mut client, "memory", "/memory");
    let mut add = |cluster: &mut Cluster| cluster.call(&mut client, invoke("/memory", "add"));
    add(&mut cluster).expect("added");
    plant(Site::Execute, "/memory/");
    assert_eq!(add(&mut cluster), Err(Refusal::internal_error()));
    uproot();
    let after_panic = add(&mut cluster);

    let (mut cluster, mut client) = start();
    cluster.install_and_mount(&mut client, "memory", "/memory");
    cluster.call_ok(&mut client, invoke("/memory", "add"));
    assert_eq!(
        after_panic,
        cluster.call(&mut client, invoke("/memory", "add"))
    );
}

#[test]
fn r63_a_request_that_cannot_be_encoded_is_refused_when_it_arrives_again() {
    let (mut cluster, mut client) = start();
    plant(Site::Encode, "CreateNode { path: \"/doomed\"");
    let requests = || [create("/before"), create("/doomed"), create("/after")];
    let ids = requests().map(|request| cluster.send(&mut client, request));
    cluster.run();
    assert_matches!(cluster.frames(&client)[..], [ServerFrame::Rewind { .. }]);
    for (id, request) in ids.into_iter().zip(requests()) {
        cluster.send_as(&client, id, request);
    }
    cluster.run();
    let expected = [
        (1, created()),
        (2, Err(Refusal::internal_error())),
        (3, created()),
    ];
    assert_eq!(replies(&cluster.frames(&client)), expected);
    assert_eq!(panics(&mut cluster).len(), 1);
    assert_same_state(&cluster);
}

#[test]
pub(super) fn r63_no_later_leader_repeats_a_deletion_that_panics() {
    let (mut cluster, mut client) = start();
    plant(Site::Execute, "DeleteNode { path: \"/doomed\"");
    for (path, ttl_ms) in [("/doomed", 100), ("/healthy", 100), ("/later", 900)] {
        cluster.call_ok(&mut client, with_ttl(path, ttl_ms));
    }
    cluster.pass_ms(200);
    let work = Work::Node {
        path: "/doomed".to_owned(),
    };
    assert_eq!(panics(&mut cluster), [work.clone(), work.clone()]);
    assert!(exists(&cluster, "/doomed") && !exists(&cluster, "/healthy"));
    cluster.change_leader(server(3));
    cluster.pass_ms(1000);
    assert_eq!(panics(&mut cluster), []);
    assert!(exists(&cluster, "/doomed") && !exists(&cluster, "/later"));
    assert_eq!(suspended(&cluster), [work.name()]);
    assert_eq!(cluster.server(server(1)).execution.status().suspended, 1);

    uproot();
    cluster.frames(&client);
    lift(&mut cluster, &mut client);
    cluster.pass_ms(1100);
    assert!(!exists(&cluster, "/doomed"));
    assert_same_state(&cluster);
}

#[test]
fn r63_a_deletion_is_tried_again_after_all_others_that_are_due() {
    let (mut cluster, mut client) = start();
    plant(Site::Execute, "DeleteNode { path: \"/doomed");
    let paths = ["/doomed1", "/doomed2", "/doomed3"];
    for path in paths {
        cluster.call_ok(&mut client, with_ttl(path, 100));
    }
    cluster.pass_ms(200);
    cluster.pass_ms(10);
    let work = paths.map(|path| Work::Node {
        path: path.to_owned(),
    });
    assert_eq!(panics(&mut cluster), [work.clone(), work].concat());
}

#[test]
fn r63_a_container_whose_deletion_panics_holds_up_no_other() {
    let (mut cluster, mut client) = start();
    plant(Site::Execute, "DeleteNode { path: \"/doomed\"");
    for path in ["/doomed", "/healthy"] {
        let container = NewNode {
            life: Life::Container,
            ..node(path)
        };
        cluster.call_ok(&mut client, write(&[], WriteOperation::Create(container)));
        let child = format!("{path}/child");
        cluster.call_ok(&mut client, create(&child));
        cluster.call_ok(&mut client, TreeOperation::delete(child, None).into());
    }
    cluster.pass_ms(61_000);
    cluster.pass_ms(10);
    assert!(exists(&cluster, "/doomed") && !exists(&cluster, "/healthy"));
    assert_eq!(
        (panics(&mut cluster).len(), suspended(&cluster).len()),
        (2, 1)
    );
}

#[test]
fn r63_a_suspension_ends_with_its_subject() {
    let (mut cluster, mut client) = start();
    plant(Site::Execute, "DeleteNode { path: \"/doomed\"");
    cluster.call_ok(&mut client, with_ttl("/doomed", 100));
    cluster.pass_ms(200);
    assert_eq!(suspended(&cluster).len(), 1);
    let keep = TreeOperation::write("/doomed", "", WriteMode::Set { expected: None }, None);
    cluster.call_ok(&mut client, keep.into());
    cluster.pass_ms(1100);
    assert_eq!(suspended(&cluster), [""; 0]);
}

#[test]
fn r63_a_session_whose_end_panics_delays_no_other() {
    let (mut cluster, _) = start();
    plant(Site::Execute, "DeleteNode { path: \"/doomed\"");
    let sessions = ["/doomed", "/healthy"].map(|path| {
        let mut client = cluster.open_for(server(1), 2000);
        cluster.call_ok(&mut client, create_ephemeral(path));
        client.session
    });
    cluster.pass_ms(2400);
    assert!(exists(&cluster, "/doomed") && !exists(&cluster, "/healthy"));
    cluster.change_leader(server(2));
    cluster.pass_ms(7000);
    let work = Work::SessionEnd {
        session: sessions[0],
    };
    assert_eq!(panics(&mut cluster), [work.clone(), work]);

    uproot();
    let mut operator = cluster.open(server(1));
    lift(&mut cluster, &mut operator);
    cluster.pass_ms(3400);
    assert!(!exists(&cluster, "/doomed"));
    assert_same_state(&cluster);
}

#[test]
fn r63_below_its_feature_level_only_the_leader_knows_a_suspension() {
    let (mut cluster, _) = start_at_first_level();
    plant(Site::Execute, "DeleteNode");
    let mut client = cluster.open_for(server(1), 2000);
    cluster.call_ok(&mut client, create_ephemeral("/doomed"));
    cluster.pass_ms(5000);
    assert_eq!(panics(&mut cluster).len(), 2);
    assert!(!exists(&cluster, SUSPENDED));
    assert_eq!(cluster.server(server(1)).execution.status().suspended, 1);
    cluster.raise_feature_level();
    cluster.pass_ms(1100);
    assert_eq!(suspended(&cluster).len(), 1);
}

#[test]
fn r63_a_timer_that_panics_becomes_a_resync() {
    let (mut cluster, mut client) = start();
    cluster.install_and_mount(&mut client, "hostile", "/hostile");
    plant(Site::Execute, "event: Timer");
    cluster.call_ok(&mut client, invoke("/hostile", "timer"));
    cluster.pass_ms(600);
    assert_matches!(panics(&mut cluster)[..], [Work::Timer { .. }]);
    let received = &cluster.server(server(1)).plugins.received;
    assert_eq!(received[..], [MountEvent::Resync]);

    // A plugin that sets its timer again must not keep the leader panicking.
    cluster.call_ok(&mut client, invoke("/hostile", "timer"));
    cluster.pass_ms(2000);
    assert_eq!(
        (panics(&mut cluster).len(), suspended(&cluster).len()),
        (1, 1)
    );
    assert_same_state(&cluster);
}

#[test]
fn r63_events_whose_handler_always_panics_are_suspended() {
    let (mut cluster, mut client) = start();
    cluster.install_and_mount(&mut client, "hostile", "/hostile");
    plant(Site::Execute, "/hostile/handled");
    cluster.call_ok(&mut client, invoke("/hostile", "timer"));
    cluster.pass_ms(2000);
    assert_matches!(
        panics(&mut cluster)[..],
        [Work::Events { .. }, Work::Events { .. }]
    );
    uproot();
    lift(&mut cluster, &mut client);
    cluster.pass_ms(1100);
    let received = &cluster.server(server(1)).plugins.received;
    assert_eq!(received[..], [MountEvent::Resync]);
}

#[test]
fn r63_a_wait_whose_deadline_panics_gets_an_internal_error() {
    let (mut cluster, mut holder) = start();
    cluster.install_and_mount(&mut holder, "lock", "/locks");
    cluster.call_ok(&mut holder, invoke("/locks", "acquire"));
    plant(Site::Execute, "cause: Deadline");
    let mut waiter = cluster.open(server(3));
    let deadline = cluster.state(server(1)).log_time().0 + 100;
    cluster.call_waiting(
        &mut waiter,
        invoke("/locks", &format!("acquire-by:{deadline}")),
    );
    cluster.pass_ms(200);
    let result = completed(cluster.next_frame(&waiter));
    assert_eq!(result, Err(Refusal::internal_error()));
    assert_matches!(panics(&mut cluster)[..], [Work::Wait { .. }]);
    assert_same_state(&cluster);
}

#[test]
fn r63_a_timer_is_not_blamed_for_another_in_its_transaction() {
    let (mut cluster, mut client) = start();
    cluster.install_and_mount(&mut client, "hostile", "/hostile");
    for first in [1, 2, 3] {
        let timer = invoke_with("/hostile", "timer", vec![first; 1001]);
        cluster.call_ok(&mut client, timer);
    }
    plant(Site::Encode, "Timer { name: \"t2\"");
    cluster.pass_ms(600);
    let mount = cluster
        .state(server(1))
        .mount_at("/hostile")
        .expect("a mount")
        .id;
    let work = Work::Timer {
        mount,
        name: "t2".to_owned(),
    };
    assert_eq!(suspended(&cluster), [work.name()]);
    assert_eq!(panics(&mut cluster), [Work::Deadlines, work.clone(), work]);
    let state = cluster.state(server(3));
    assert_eq!(state.timers_of_mount(mount, 9), ["t2"]);
    let children = state.children("/hostile", None, 9);
    let handled = children.iter().filter(|name| name.starts_with("handled"));
    assert_eq!(handled.count(), 2, "{children:?}");
}

#[test]
fn r63_a_session_expires_if_even_the_refusal_of_its_request_panics() {
    let (mut cluster, _) = start();
    let mut client = cluster.open_for(server(1), 2000);
    plant(Site::Encode, "/doomed");
    let id = cluster.submit(&mut client, create("/doomed"));
    cluster.submit_as(&client, id, create("/doomed"));
    assert_eq!(panics(&mut cluster).len(), 2);
    for sequence in 1..=10 {
        cluster.heartbeat(&client, sequence);
        cluster.pass_ms(400);
    }
    assert_eq!(cluster.state(server(3)).session(client.session), None);
    assert_eq!(suspended(&cluster), [""; 0]);
}

#[test]
fn r63_a_plugin_cannot_pass_its_rejection_off_as_a_bug() {
    use folkmoot_proto::released;
    let released::Refusal::Rejected {
        code,
        message,
        details,
    } = Refusal::internal_error().into()
    else {
        panic!("a rejection");
    };
    let forged = crate::plugin::Rejection {
        code,
        message,
        details,
    };
    let shown = released::Refusal::from(crate::plugin::refusal_of(forged));
    assert_eq!(shown.kind(), folkmoot_proto::ErrorKind::Rejected);
}

#[test]
fn r63_a_read_that_panics_is_refused() {
    let (mut cluster, mut client) = start();
    plant(Site::Read, "/doomed");
    let path = "/doomed".to_owned();
    cluster.tell(&client, local_read(1, Query::Get { path }));
    cluster.run();
    assert_matches!(
        cluster.frames(&client)[..],
        [ServerFrame::ReadReply {
            result: Err(ReadRefusal::InternalError),
            ..
        }]
    );
    assert_matches!(cluster.take_bugs()[..], [(_, Bug::PanicInRead { .. })]);
    cluster.call_ok(&mut client, create("/after"));
}

#[test]
#[should_panic = "a planted bug"]
fn r63_a_panic_in_a_committed_effect_is_not_contained() {
    let (mut cluster, mut client) = start();
    plant(Site::Apply, "/doomed");
    cluster.submit(&mut client, create("/doomed"));
}
