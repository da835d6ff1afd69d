//! Clients of both protocols meet their quotas (rule R55).

use std::time::Duration;

use folkmoot_client::{Client, Queue};
use folkmoot_e2e::{Cluster, wait_until};

use super::wire::{self, CREATE, EXISTS, NO_NODE, PING, PING_ID, body};
use super::{start, with_gateways};
use crate::support::client_config;

const QUOTA_EXCEEDED: i32 = -125;

/// Applies a document in which `client` manages everything.
fn apply(cluster: &Cluster, rest: &str) {
    let file = cluster.folder().join("access.toml");
    let admin = r#"role.admin = { members = ["client"], manage = ["*"] }"#;
    std::fs::write(&file, format!("{admin}\n{rest}")).unwrap();
    let file = file.to_str().unwrap();
    cluster.cli().run_ok(&["auth", "apply", file]);
}

#[test]
fn r55_each_limit_has_its_error_and_a_full_queue_drains() {
    with_gateways(1, async |cluster, gateways| {
        let cli = cluster.cli();
        cli.install("queue");
        cli.run_ok(&["mount", "add", "/queues", "queue"]);
        apply(
            cluster,
            r#"role.zk = { members = ["zookeeper"], write = ["/zk"], watches = 1 }
               quota.zk = { on = ["/zk"], nodes = 1 }
               quota.queues = { on = ["/queues"], nodes = 20 }"#,
        );
        let mut zookeeper = wire::session(&gateways[0]);
        let mut ask = |operation, request| zookeeper.ask(operation, request).map(drop);
        assert_eq!(ask(CREATE, body().node("/a", 0)), Ok(()));
        assert_eq!(ask(CREATE, body().node("/b", 0)), Err(QUOTA_EXCEEDED));
        assert_eq!(ask(EXISTS, body().text("/a").flag(true)), Ok(()));
        // The gateway gets the document from another thread.
        let mut paths = (0..).map(|number| format!("/missing-{number}"));
        let watch = || {
            let watched = ask(EXISTS, body().text(paths.next()?).flag(true));
            watched.err().filter(|code| *code != NO_NODE)
        };
        assert_eq!(wait_until("a refusal", watch, String::new), QUOTA_EXCEEDED);
        assert_eq!(ask(EXISTS, body().text("/a").flag(true)), Ok(()));

        let client = Client::connect(client_config(cluster)).await.unwrap();
        let session = client.open_session().await.unwrap();
        let (queue, mut items) = (Queue::new(&session, "/queues", "q"), 0);
        let refused = loop {
            match queue.put(&items).await {
                Ok(()) if items < 20 => items += 1,
                result => break result.unwrap_err().to_string(),
            }
        };
        assert!(
            refused.contains("quota queues permits 20 nodes"),
            "{refused}"
        );
        let listed = cli.ask(&["quota", "list"]);
        assert_eq!(listed["quotas"]["queues"]["nodes"]["used"], 20, "{listed}");
        apply(
            cluster,
            r#"role.one = { members = ["client"], sessions = 1 }
               quota.queues = { on = ["/queues"], nodes = 0, bytes = 0 }"#,
        );
        let delivery = queue.take().await.unwrap();
        // The second time has more digits.
        for timeout in [100, 4_000_001].map(Duration::from_secs) {
            delivery.extend(timeout).await.unwrap();
        }
        delivery.release(Duration::ZERO).await.unwrap();
        for _ in 0..items {
            queue.take().await.unwrap().ack().await.unwrap();
        }
        let refused = cli.run(&["create", "/other"]).to_string();
        assert!(refused.contains("as its `sessions` permits"), "{refused}");
    });
}

#[test]
fn r55_a_ping_overtakes_writes_that_wait_for_their_rate() {
    let (cluster, gateways) = start(1, "");
    apply(
        &cluster,
        r#"role.zk = { members = ["zookeeper"], write = ["/zk"], writes_per_second = 2 }"#,
    );
    let mut client = wire::session(&gateways[0]);
    // These are more than the listener accepts at a time.
    for number in 0..500 {
        client.send(CREATE, body().node(&format!("/{number}"), 0));
    }
    client.send_with_id(PING_ID, PING, &body());
    let mut replies = std::iter::from_fn(|| client.receive()).take(50);
    assert!(replies.any(|reply| reply.starts_with(&PING_ID.to_be_bytes())));
}
