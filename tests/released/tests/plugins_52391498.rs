//! Mounts in use go from the plugins of release 52391498 to those of the working tree, and back.

use folkmoot_client::Session;
use folkmoot_e2e::{Cli, guest};
use folkmoot_released::{Release, begin_wait, config, open_session};
use serde_json::{Value, json};

use crate::contents::block_on;

const MOUNT: &str = "/mount";
const HOUR_MS: u64 = 3_600_000;

fn with_released(plugin: &str, test: impl AsyncFnOnce(&Cli, &Session)) {
    let cluster = Release::named("52391498").new_cluster(1).unwrap();
    let (cli, folder) = (cluster.cli(), cluster.folder());
    let file = folder.with_file_name(format!("components/{plugin}.wasm"));
    cli.run_ok(&["plugin", "install", &file.to_string_lossy()]);
    cli.run_ok(&["mount", "add", MOUNT, plugin]);
    // This compiles the new version, for which the session must not wait.
    cli.install(plugin);
    let config = config(&folder, &cluster.endpoint(1)).unwrap();
    block_on(async { test(&cli, &open_session(&config).await.unwrap()).await });
}

fn upgrade(cli: &Cli, plugin: &str) {
    cli.run_ok(&["mount", "upgrade", MOUNT, &guest(plugin).to_string_lossy()]);
}

async fn call(session: &Session, operation: &str, arguments: &Value) -> Value {
    let reply = session.call(MOUNT, operation, arguments.to_string()).await;
    serde_json::from_slice(&reply.unwrap()).unwrap()
}

/// Returns the receipt of a delivery.
async fn take(session: &Session, arguments: &Value) -> Value {
    let reply = call(session, "take", arguments).await;
    let delivery = &reply["deliveries"][0];
    json!({"token": delivery["token"], "guard": delivery["guard"]})
}

#[test]
fn a_queue_keeps_its_deliveries_and_its_waiting_workers() {
    with_released("queue", async |cli, session| {
        let named = json!({"name": "q"});
        let plain = json!({"name": "q", "timeout_ms": HOUR_MS});
        let backoff = json!({"name": "q", "timeout_ms": HOUR_MS, "backoff": true});
        call(session, "put", &json!({"name": "q", "items": [1, 2, 3]})).await;
        let later = json!({"name": "q", "items": [4], "delay_ms": HOUR_MS});
        call(session, "put", &later).await;
        let first = take(session, &plain).await;

        upgrade(cli, "queue");
        let length = json!({"ready": 2, "delayed": 1, "taken": 1, "dead": 0});
        assert_eq!(call(session, "length", &named).await, length);
        let second = take(session, &backoff).await;
        let third = take(session, &backoff).await;
        call(session, "extend", &first).await;
        call(session, "extend", &second).await;
        let mut waiting = begin_wait(session, MOUNT, "take", backoff).await.unwrap();

        cli.run_ok(&["mount", "rollback", MOUNT]);
        let unknown = session.call(MOUNT, "length", named.to_string()).await;
        unknown.unwrap_err();
        call(session, "release", &third).await;
        let reply: Value = serde_json::from_slice(&waiting.reply().await.unwrap()).unwrap();
        assert_eq!(reply["deliveries"][0]["item"], 3);
        assert_eq!(reply["deliveries"][0]["attempt"], 2);
        call(session, "release", &second).await;
        call(session, "ack", &first).await;

        upgrade(cli, "queue");
        let length = json!({"ready": 1, "delayed": 1, "taken": 1, "dead": 0});
        assert_eq!(call(session, "length", &named).await, length);
    });
}

#[test]
fn an_election_keeps_its_leader_and_its_candidates() {
    with_released("election", async |cli, session| {
        let grant = call(session, "acquire", &json!({"name": "e", "id": "a"})).await;
        let other = json!({"name": "e", "id": "b"});
        let mut waiting = begin_wait(session, MOUNT, "acquire", other).await.unwrap();

        upgrade(cli, "election");
        let news = json!({"token": grant["token"], "guard": grant["guard"], "data": "new"});
        call(session, "proclaim", &news).await;

        cli.run_ok(&["mount", "rollback", MOUNT]);
        let unknown = session.call(MOUNT, "proclaim", news.to_string()).await;
        unknown.unwrap_err();
        assert_eq!(cli.value("/mount/leaders/e"), r#"{"id":"a","data":"new"}"#);
        call(session, "release", &grant).await;
        waiting.reply().await.unwrap();
        assert_eq!(cli.value("/mount/leaders/e"), r#"{"id":"b","data":""}"#);
    });
}
