//! The limits that a client can meet, and their settings.

use folkmoot_e2e::{Cluster, wait_until};
use folkmoot_proto::limits::{MULTI_OPERATIONS_MAX, PATH_BYTES_MAX};

use crate::zookeeper::start;
use crate::zookeeper::wire::*;

/// Waits for a warning that names the client, and contains all of these texts.
fn expect_warning(cluster: &mut Cluster, texts: &[&str]) {
    cluster.process(1).note("a refusal", |line| {
        line.contains("127.0.0.1:") && texts.iter().all(|text| line.contains(text))
    });
}

#[test]
fn a_request_can_have_as_many_bytes_as_in_zookeeper() {
    for (setting, bytes_max) in [
        ("", 0xf_ffff),
        ("request_bytes_max = 1000", 1000),
        ("request_bytes_max = '4MiB'", 4 << 20),
    ] {
        let (mut cluster, gateways) = start(1, setting);
        let mut client = session(&gateways[0]);
        // The id, the operation, the path, the length of the value, and the version.
        let value = |frame_bytes: usize| body().text(vec![1; frame_bytes - 22]);
        let set = |frame_bytes| body().text("/n").bytes(&value(frame_bytes).0).int(-1);
        client.ask(CREATE, body().node("/n", 0)).unwrap();
        client.ask(SET_DATA, set(bytes_max)).unwrap();
        let stored = client.ask(GET_DATA, body().text("/n").flag(false)).unwrap();
        assert!(stored.0.starts_with(&value(bytes_max).0));
        client.send(SET_DATA, set(bytes_max + 1));
        assert_eq!(client.receive(), None);
        let sizes = [bytes_max + 1, bytes_max].map(|bytes| bytes.to_string());
        expect_warning(&mut cluster, &["request_bytes_max", &sizes[0], &sizes[1]]);
    }
}

#[test]
fn the_log_names_the_limit_behind_a_refusal_of_the_kernel() {
    let (mut cluster, gateways) = start(1, "request_bytes_max = '4MiB'");
    let mut client = session(&gateways[0]);
    let long = format!("/{}", "n".repeat(PATH_BYTES_MAX));
    let refused = client.ask(CREATE, body().node(&long, 0));
    assert_eq!(refused, Err(BAD_ARGUMENTS));
    expect_warning(&mut cluster, &["path", &PATH_BYTES_MAX.to_string()]);

    let check = |all: Body, _| all.part(CHECK).text("/").int(-1);
    let checks = (0..=MULTI_OPERATIONS_MAX).fold(body(), check).end();
    let refused = client.ask(MULTI, checks).unwrap();
    assert!(refused.0.starts_with(&body().failed(BAD_ARGUMENTS).0));
    expect_warning(&mut cluster, &["limit exceeded"]);
    client.ask(CREATE, body().node("/after", 0)).unwrap();
}

#[test]
fn the_clusters_range_of_timeouts_does_not_apply() {
    let (_cluster, gateways) = start(1, "timeout_min_ms = 400\ntimeout_max_ms = 2_147_483_647");
    let open = |timeout_ms| {
        // A busy machine can need longer than a short timeout for the first reply.
        let open = || Connection::open(dial(&gateways[0]), Hello { timeout_ms, ..NEW });
        wait_until("a session", open, String::new)
    };
    let short = open(400).hello;
    assert_eq!(short.timeout_ms, 400);
    for timeout_ms in [36_000_000, i32::MAX] {
        let mut client = open(timeout_ms);
        assert_eq!(client.hello.timeout_ms, timeout_ms);
        client.ask(CREATE, body().node("/n", 3)).unwrap();
        let resumed = Connection::open(dial(&gateways[0]), client.hello).unwrap();
        assert_eq!(resumed.hello, client.hello);
    }
}

#[test]
fn the_setting_shortens_the_life_of_an_empty_container() {
    let (_cluster, gateways) = start(1, "container_check_ms = 50");
    let mut client = session(&gateways[0]);
    let mut created = 0;
    // With the default, each deletion would take a minute.
    let are_three_deleted = || {
        if client.ask(CREATE_CONTAINER, body().node("/c", 4)).is_ok() {
            created += 1;
            client.ask(CREATE, body().node("/c/child", 0)).unwrap();
            client.ask(DELETE, body().text("/c/child").int(-1)).unwrap();
        }
        (created > 3).then_some(())
    };
    wait_until("three deletions", are_three_deleted, String::new);
}

#[test]
fn ephemeral_nodes_are_found_by_any_prefix() {
    let (_cluster, gateways) = start(1, "");
    let (mut client, mut other) = (session(&gateways[0]), session(&gateways[0]));
    client.ask(CREATE, body().node("/b", 0)).unwrap();
    other.ask(CREATE, body().node("/b/other", 1)).unwrap();
    let all = ["/a", "/b/1", "/b/2", "/b-", "/bb", "/c"];
    for path in all {
        client.ask(CREATE, body().node(path, 1)).unwrap();
    }
    for prefix in ["", "/", "/b", "/b/", "/b/2", "/bb", "/d", "b"] {
        let paths: Vec<_> = all.iter().filter(|path| path.starts_with(prefix)).collect();
        let expected = paths
            .iter()
            .fold(body().int(paths.len() as i32), Body::text);
        let found = client.ask(GET_EPHEMERALS, body().text(prefix));
        assert_eq!(found, Ok(expected), "{prefix}");
    }
}

#[test]
fn a_client_can_have_many_identities_and_long_passwords() {
    let (mut cluster, gateways) = start(1, "");
    let mut client = session(&gateways[0]);
    let auth = |user: String| body().int(0).text("digest").text(user);
    for number in 0..1000 {
        let user = format!("user{number}:{}", "p".repeat(2000));
        client.ask(AUTH, auth(user)).unwrap();
    }
    client.ask(CREATE, body().node("/n", 0)).unwrap();
    let identities = client.ask(WHO_AM_I, body()).unwrap();
    assert!(identities.0.starts_with(&body().int(1001).0));
    let long_name = auth(format!("{}:p", "n".repeat(10_000)));
    assert_eq!(client.ask(AUTH, long_name), Err(AUTH_FAILED));
    expect_warning(&mut cluster, &["identities", "65536"]);
}
