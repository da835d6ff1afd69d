//! Writes that a ZooKeeper with default settings accepts, on three servers.

use folkmoot_e2e::zookeeper::{
    Body, CHECK, CLOSE, COUNT_BELOW, CREATE, Connection, DELETE, EXISTS, GET_ACL, GET_CHILDREN,
    MULTI, SET_DATA, SYNC, body, session,
};
use folkmoot_e2e::{Cluster, wait_until};

use super::start;

/// Returns a cluster that uses all features of this release, and the address of a follower.
fn start_upgraded() -> (Cluster, String) {
    let (cluster, gateways) = start(3, "");
    let follower = gateways[cluster.leader() as usize % 3].clone();
    let mut client = session(&follower);
    let long = format!("/{}", "n".repeat(256));
    let create = || client.ask(CREATE, body().node(&long, 0)).ok();
    wait_until("long names are accepted", create, String::new);
    (cluster, follower)
}

/// Sends a `multi` of as many operations as fit into 1 MiB. Returns their number.
fn fill_multi(client: &mut Connection, mut add: impl FnMut(Body, usize) -> Body) -> usize {
    let (mut request, mut count) = (body(), 0);
    while request.0.len() < 0xf_ffff - 100 {
        request = add(request, count);
        count += 1;
    }
    let results = client.ask(MULTI, request.end()).unwrap();
    assert_ne!(results.0[..4], [0xff; 4], "{:?}", &results.0[..13]);
    count
}

fn count_below(client: &mut Connection, path: &str) -> Body {
    client.ask(SYNC, body().text(path)).unwrap();
    client.ask(COUNT_BELOW, body().text(path)).unwrap()
}

#[test]
fn a_multi_can_fill_a_request_also_below_a_large_parent() {
    let (_cluster, gateway) = start_upgraded();
    let mut client = session(&gateway);
    let users = (0..19_999).map(|number| format!("{number}:x"));
    let acl = users.fold(body().int(20_000), |acl, user| {
        acl.int(31).text("digest").text(user)
    });
    let acl = acl.int(31).text("world").text("anyone");
    let parent = body().text("/p").text([7; 500_000]).bytes(&acl.0).int(0);
    client.ask(CREATE, parent).unwrap();
    let stored = client.ask(GET_ACL, body().text("/p")).unwrap();
    assert!(stored.0.starts_with(&acl.0));

    let child = |number: usize| format!("/p/{number:x}");
    let created = fill_multi(&mut client, |multi, number| {
        multi.part(CREATE).node(&child(number), 0)
    });
    assert_eq!(count_below(&mut client, "/p"), body().int(created as i32));
    let set = fill_multi(&mut client, |multi, _| {
        multi.part(SET_DATA).text("/p/0").text("").int(-1)
    });
    let stat = client.ask(EXISTS, body().text("/p/0").flag(false)).unwrap();
    assert_eq!(stat.version(), set as i32);
    let checked = fill_multi(&mut client, |multi, _| multi.part(CHECK).text("/p").int(0));
    assert!(checked > 55_000);
    fill_multi(&mut client, |multi, number| match number < created {
        true => multi.part(DELETE).text(child(number)).int(-1),
        false => multi.part(CHECK).text("/p").int(0),
    });
    assert_eq!(count_below(&mut client, "/p"), body().int(0));
}

#[test]
fn long_names_and_deep_paths_survive_a_restart() {
    let (mut cluster, gateway) = start_upgraded();
    let mut client = session(&gateway);
    let name = "é".repeat(8 * 1024);
    let deep = (1..=500).map(|depth| "/d".repeat(depth));
    let longest = format!("{}/{name}", "/d".repeat(500));
    for path in deep.chain([longest]) {
        client.ask(CREATE, body().node(&path, 0)).unwrap();
    }
    for id in 1..=3 {
        let _ = cluster.kill(id);
    }
    let _cluster = cluster.start_all();
    let parent = body().text("/d".repeat(500)).flag(false);
    let children = session(&gateway).ask(GET_CHILDREN, parent);
    assert_eq!(children, Ok(body().int(1).text(name)));
}

#[test]
fn all_nodes_of_a_large_session_are_gone_when_it_is_closed() {
    let (_cluster, gateway) = start_upgraded();
    let (mut owner, mut other) = (session(&gateway), session(&gateway));
    owner.ask(CREATE, body().node("/e", 0)).unwrap();
    let mut created = 0;
    while created < 30_000 {
        created += fill_multi(&mut owner, |multi, number| {
            let path = format!("/e/{}", created + number);
            multi.part(CREATE).node(&path, 1)
        });
    }
    assert_eq!(count_below(&mut other, "/e"), body().int(created as i32));
    owner.ask(CLOSE, body()).unwrap();
    assert_eq!(count_below(&mut other, "/e"), body().int(0));
}
