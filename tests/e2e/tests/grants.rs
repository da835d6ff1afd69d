//! Holders learn when their grants end, and operators see and revoke grants.

use std::time::Duration;

use folkmoot_client::{
    Client, Election, GrantError, GrantGuard, GrantRequest, Lock, Queue, Semaphore, Session,
    SessionState,
};
use folkmoot_e2e::{Cli, Cluster, PATIENCE, Process, Signal, wait_until};
use serde_json::{Value, json};

use crate::support::{caller_config, client_config, cluster_with, runtime, words};

/// A job that prints `runs`, and `stopped` after it has handled SIGTERM.
const JOB: &str = "trap 'echo stopped | tee -a order; exit' TERM; echo runs; sleep 600 & wait";

/// Runs a test with two sessions that have this timeout.
fn with_sessions<T: Future<Output = ()>>(
    cluster: &Cluster,
    timeout: Duration,
    test: impl FnOnce(Session, Session) -> T,
) {
    let mut config = client_config(cluster);
    config.session_timeout = timeout;
    runtime().block_on(async {
        let client = Client::connect(config).await.unwrap();
        let one = client.open_session().await.unwrap();
        let two = client.open_session().await.unwrap();
        let ended = tokio::time::timeout(PATIENCE, test(one, two)).await;
        ended.expect("the test ends in time");
    });
}

/// Starts a holder of the lock, and then a waiter, which appends `next` to the file `order`.
fn contest(cli: &Cli, lock: &str, options: &[&str]) -> (Process, Process) {
    let holder = cli.start(&[&["lock", lock], options, &["--", "sh", "-c", JOB]].concat());
    holder.line("the job", |line| line == "runs");
    let next = "echo next >> order; cat order";
    let waiter = cli.start(&["lock", lock, "--", "sh", "-c", next]);
    waiter.note("the wait", |line| line.contains("waits"));
    (holder, waiter)
}

fn rows(shown: &Value, title: &str) -> Vec<Value> {
    let mut tables = shown["tables"].as_array().unwrap().iter();
    let table = tables.find(|table| table["title"] == title);
    table.map_or_else(Vec::new, |found| found["rows"].as_array().unwrap().clone())
}

#[test]
fn an_operator_finds_the_holder_and_revokes_its_lock() {
    let cluster = cluster_with(&[("lock", "/locks")]);
    let cli = cluster.cli();
    let (holder, waiter) = contest(&cli, "/locks/db/migrate", &[]);
    cli.run_ok(&["lock", "/locks/db", "--wait", "0", "--", "true"]);

    let shown = cli.ask(&["mount", "show", "/locks"]);
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap();
    for (title, process) in [("Holders", &holder), ("Waiting", &waiter)] {
        let [row] = &rows(&shown, title)[..] else {
            panic!("{shown}");
        };
        assert_eq!(row["name"], "db/migrate");
        assert_eq!(row["process"]["pid"], process.id());
        assert_eq!(row["process"]["host"], host.trim());
    }
    let held = &rows(&shown, "Holders")[0];
    let text = cli.text(&["mount", "show", "/locks/db/migrate"]);
    assert!(
        text.contains(&format!("db/migrate  {}", held["token"])),
        "{text}"
    );
    assert_eq!(
        cli.ask(&["mount", "show", "/locks/db"])["tables"],
        json!([])
    );
    let listed = cli.ask(&["session", "list"]);
    assert_eq!(listed.as_array().unwrap().len(), 2, "{listed}");
    let session = cli.ask(&["session", "show", &held["session"].to_string()]);
    assert_eq!(session["paths"], json!([held["path"]]));

    let entry = rows(&shown, "Waiting")[0]["path"]
        .as_str()
        .unwrap()
        .to_owned();
    cli.run(&["delete", &entry])
        .failed(1, "bad-arguments", "folkmoot session expire");
    cli.run(&["revoke", "/locks/db"])
        .failed(1, "not-held", "nobody holds /locks/db");
    cli.run(&["revoke", "/locks/db/migrate", "--token", "1"])
        .failed(1, "not-held", "token 1");
    cli.run(&["revoke", "/locks"])
        .failed(2, "configuration", "/locks/NAME");
    cli.run(&["session", "expire", "99999"])
        .failed(1, "unknown-session", "99999");

    let revoked = cli.ask(&["lock", "--revoke", "/locks/db/migrate"]);
    assert_eq!(revoked["revoked"][0]["token"], held["token"]);
    assert_eq!(holder.end().code, Some(75));
    assert_eq!(waiter.end().succeeded().stdout, "stopped\nnext\n");
}

#[test]
fn a_paused_holder_keeps_a_revoked_lock_until_its_lease_has_ended() {
    let cluster = cluster_with(&[("lock", "/locks")]);
    let cli = cluster.cli();
    let (mut holder, mut waiter) = contest(&cli, "/locks/job", &["--session-timeout", "300"]);
    holder.signal(Signal::STOP);
    let pending = cli.run(&["lock", "--revoke", "/locks/job", "--wait", "1"]);
    pending.failed(75, "pending", "its revocation continues");
    let shown = cli.ask(&["mount", "show", "/locks/job"]);
    assert_eq!(rows(&shown, "Holders")[0]["revoked"], true);
    assert!(!waiter.has_ended());
    cli.run_ok(&["lock", "--revoke", "--now", "/locks/job"]);
    assert_eq!(waiter.end().succeeded().stdout, "next\n");
    holder.signal(Signal::CONT);
    assert_eq!(holder.end().code, Some(75));
}

#[test]
fn a_deleted_node_or_an_expired_session_stops_the_job_and_serves_the_queue() {
    let cluster = cluster_with(&[("lock", "/locks")]);
    let cli = cluster.cli();
    for how in ["delete", "expire", "expire now"] {
        let (holder, waiter) = contest(&cli, "/locks/job", &[]);
        let session = cli.ask(&["stat", "/locks/holders/job"])["ephemeral_owner"].to_string();
        match how {
            "delete" => cli.run_ok(&["delete", "/locks/holders/job"]),
            "expire" => cli.run_ok(&["session", "expire", &session]),
            _ => cli.run_ok(&["session", "expire", "--now", &session]),
        }
        assert_eq!(holder.end().code, Some(75), "{how}");
        assert_eq!(waiter.end().code, Some(0), "{how}");
        if how != "delete" {
            let ended = cli.ask(&["session", "show", &session]);
            assert_eq!(ended["cause"], "operator");
            assert_eq!(ended["now"], how == "expire now");
            // With its lease, the holder has the time to release its lock.
            if how == "expire now" {
                assert_eq!(ended["paths"], json!(["/locks/holders/job"]));
            }
            let listed = cli.ask(&["session", "list", "--ended"]);
            assert!(listed.as_array().unwrap().contains(&ended), "{listed}");
            let text = cli.text(&["session", "show", &session]);
            assert!(text.contains("why         An operator"), "{text}");
        }
    }
    let last = cli.ask(&["session", "list", "--ended", "--limit", "1"]);
    assert_eq!(last.as_array().unwrap().len(), 1, "{last}");
    cli.run(&["session", "show", "99999"])
        .failed(1, "unknown-session", "does not remember");
}

#[test]
fn guards_of_all_recipes_follow_their_nodes_with_the_right_to_call() {
    let recipes = [
        ("lock", "/locks"),
        ("semaphore", "/semaphores"),
        ("election", "/elections"),
    ];
    let cluster = cluster_with(&recipes);
    let caller = caller_config(&cluster);
    with_sessions(&cluster, PATIENCE, async |_, two| {
        let client = Client::connect(caller).await.unwrap();
        let one = client.open_session().await.unwrap();
        let election = Election::new(&one, "/elections", "a/b~c");
        let guards = [
            Lock::new(&one, "/locks", "a").acquire().await,
            Lock::shared(&one, "/locks", "a/b").acquire().await,
            Semaphore::new(&one, "/semaphores", "a/b").acquire().await,
            election.campaign("me", "").await,
        ];
        let election = Election::new(&two, "/elections", "a/b~c");
        let leader = election.observe().await.unwrap().next().await;
        assert_eq!(leader.unwrap().unwrap().unwrap().id, "me");
        for guard in guards.map(Result::unwrap) {
            assert!(guard.is_safe());
            two.delete(&guard.guard().path, None).await.unwrap();
            one.sync().await.unwrap();
            assert!(!guard.is_safe(), "{:?}", guard.guard());
            guard.lost().await;
            assert!(matches!(
                guard.release().await,
                Err(GrantError::NotHeld { .. })
            ));
        }
    });
}

#[test]
fn a_program_that_ignores_a_revocation_loses_only_that_grant() {
    let cluster = cluster_with(&[("lock", "/locks")]);
    with_sessions(&cluster, Duration::from_secs(10), async |one, two| {
        let revoked = Lock::new(&one, "/locks", "a").acquire().await.unwrap();
        let other = Lock::new(&one, "/locks", "b").acquire().await.unwrap();
        two.revoke(&revoked.guard()).await.unwrap();
        revoked.jeopardy().await;
        assert!(
            !revoked.is_safe() && revoked.time_until(SessionState::LeaseExpired) > Duration::ZERO
        );
        let next = Lock::new(&two, "/locks", "a").acquire().await.unwrap();
        assert_eq!(
            revoked.time_until(SessionState::LeaseExpired),
            Duration::ZERO
        );
        assert!(next.token() > revoked.token());
        other.release().await.unwrap();
    });
}

#[test]
fn a_holder_stops_before_the_deadline_of_its_grant() {
    let cluster = cluster_with(&[("for-tests/permits", "/permits")]);
    with_sessions(&cluster, PATIENCE, async |one, two| {
        let permit = |session| GrantRequest::new(session, "/permits").with("name", "p");
        let reply = one
            .call("/permits", "acquire", r#"{"name": "p", "for_ms": 10000}"#)
            .await;
        #[expect(deprecated, reason = "released programs call it")]
        let first = GrantGuard::new(&one, "/permits", &reply.unwrap()).unwrap();
        assert!(first.time_until(SessionState::LeaseExpired) < Duration::from_secs(10));
        // It waits for longer than its grant lasts.
        let second = permit(&two).with("for_ms", 5000).acquire().await.unwrap();
        assert_eq!(first.time_until(SessionState::LeaseExpired), Duration::ZERO);
        let left = second.time_until(SessionState::LeaseExpired);
        assert!(
            Duration::ZERO < left && left < Duration::from_secs(5),
            "{left:?}"
        );
    });
    let arguments = r#"{"name": "q", "for_ms": 2000}"#;
    let held = cluster.cli().run(&[
        "hold", "/permits", "acquire", arguments, "--", "sleep", "600",
    ]);
    assert_eq!(held.code, Some(75), "{held:?}");
}

#[test]
fn mount_show_says_when_a_delayed_item_is_due() {
    let cluster = cluster_with(&[("queue", "/queues")]);
    let cli = cluster.cli();
    let put = r#"call /queues put {"name":"eu/mail","items":["later"],"delay_ms":3600000}"#;
    cli.run_ok(&words(put));
    let shown = cli.ask(&["mount", "show", "/queues"]);
    let row = &rows(&shown, "Delivered or delayed")[0];
    assert_eq!(
        row["fields"]["due_ms"],
        row["ctime_ms"].as_u64().unwrap() + 3_600_000
    );
    assert!(row["fields"]["due"].is_u64() && row["fields"]["place"].is_string());

    let other = cli.ask(&["mount", "show", "/queues/other"]);
    assert!(rows(&other, "Delivered or delayed").is_empty(), "{other}");

    let text = cli.text(&["mount", "show", "/queues/eu/mail"]);
    let mut table = text
        .lines()
        .skip_while(|line| *line != "Delivered or delayed")
        .skip(1);
    let mut cells = || Vec::from_iter(table.next().unwrap().split_whitespace());
    assert_eq!(cells(), ["NAME", "SINCE", "DUE", "ITEM"], "{text}");
    let cells = cells();
    assert!(
        matches!(cells[..], ["eu/mail", since, due, "later"] if due > since && due.ends_with('Z')),
        "{text}"
    );
}

#[test]
fn a_queue_with_slashes_in_its_name_keeps_its_dead_letters() {
    let cluster = cluster_with(&[("queue", "/queues")]);
    let cli = cluster.cli();
    let mount = r#"mount add /queues queue --config {"deliveries_max":1}"#;
    cli.run_ok(&words(mount));
    with_sessions(&cluster, PATIENCE, async |one, _| {
        let queue = Queue::new(&one, "/queues", "mail/eu");
        queue.put(&7).await.unwrap();
        let delivery = queue.take().await.unwrap();
        let shown = cli.ask(&["mount", "show", "/queues"]);
        assert_eq!(
            rows(&shown, "Delivered or delayed")[0]["session"],
            one.id().0
        );
        delivery.release(Duration::ZERO).await.unwrap();
        let dead = Queue::new(&one, "/queues", "mail/eu.dead").take().await;
        assert_eq!(dead.unwrap().item::<u32>().unwrap(), 7);
    });
}

/// The client does not follow its grant, like those of earlier releases.
#[test]
fn a_holder_that_knows_no_revocations_loses_its_session() {
    let cluster = cluster_with(&[]);
    let cli = cluster.cli();
    let holder = cli.start(&["create", "--ephemeral", "/leader"]);
    let exists = || cli.run(&["get", "/leader"]).code == Some(0);
    wait_until("the node", || exists().then_some(()), || holder.stderr());
    cli.run_ok(&["revoke", "/leader"]);
    assert!(!exists());
    assert_ne!(holder.end().code, Some(0));
}

/// Starts a server that grants nothing for this time, as after a recovery.
fn with_former_leases(millis: u64) -> Cluster {
    let cluster = Cluster::init(1);
    let folders = [cluster.folder(), cluster.server_folder(1)];
    let files = folders.map(|folder| folder.join("bootstrap.json"));
    for file in files.iter().filter(|file| file.exists()) {
        let mut keys: Value = serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
        keys["grants_from"] = json!(millis);
        std::fs::write(file, keys.to_string()).unwrap();
    }
    cluster.start_all()
}

#[test]
fn r61_a_lock_and_a_member_wait_for_former_leases() {
    let cluster = with_former_leases(3_600_000);
    for wait in ["0", "2"] {
        let lock = ["lock", "/locks/a", "--wait", wait, "--", "true"];
        cluster
            .cli()
            .run(&lock)
            .failed(75, "held", "may still hold locks");
    }
    let joined = cluster
        .cli()
        .run(&words("member join g --id a --wait 2 -- true"));
    joined.failed(1, "former-leases", "may still hold locks");
    let cluster = with_former_leases(8_000);
    cluster.cli().run_ok(&words("member join g --id a -- true"));
    let cluster = with_former_leases(8_000);
    cluster.cli().run_ok(&words("lock /locks/a -- true"));
}
