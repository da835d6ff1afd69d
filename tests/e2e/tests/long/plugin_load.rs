//! The recipe `tests/plugins/load` serves valid calls without a fault or throttling, in each language
//! (rule R82).
//!
//! With `--release`, the server has exactly the limits of a release. The host calls of a debug build are
//! slow, so it allows a call 70 ms instead of 10 ms, and the lock has no neighbour. All other limits are
//! the same, and so is the time at which the budget is low.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use folkmoot_client::{Call, Client, Session};
use folkmoot_e2e::projects::{BUILD, author, share_sdk};
use folkmoot_e2e::{Cli, LOADING, PATIENCE, wait_until};
use folkmoot_test_needs::{Need, available};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{interval, sleep, timeout};

use crate::support::{client_config, cluster_with, runtime};

const MOUNT: &str = "/load";
const WAITERS: usize = 1_000;
/// Whether another mount is called beside the lock. Only then are calls above 3 ms throttled (rule R7).
/// In a debug build on a busy machine, any call can take that long.
const HAS_NEIGHBOUR: bool = !cfg!(debug_assertions);
const CALLS: usize = 100_000;
/// The number of sessions that make these calls.
const CALLERS: usize = 20;
/// The size of a large text, and the number of calls with one. Together they exceed an instance's memory.
const TEXT_BYTES: usize = 16 * 1024;
const LARGE_CALLS: usize = 2_000;

#[test]
fn a_recipe_in_rust_bears_the_load() {
    bears_the_load("rust", "plugin.rs", "src/lib.rs");
}

#[test]
fn a_recipe_in_typescript_bears_the_load() {
    if available(Need::Node) {
        bears_the_load("typescript", "plugin.ts", "plugin.ts");
    }
}

#[test]
fn a_recipe_in_python_bears_the_load() {
    if available(Need::Python) {
        bears_the_load("python", "plugin.py", "plugin.py");
    }
}

/// Python collects garbage during some calls. Their fuel shows that on any machine, unlike their time.
#[test]
fn a_collection_in_python_makes_no_call_long() {
    if !available(Need::Python) {
        return;
    }
    let home = tempfile::tempdir().unwrap();
    let author = new_project(home.path(), "python", "plugin.py", "plugin.py");
    let project = home.path().join("load");
    fs::remove_file(project.join("test_plugin.py")).unwrap();
    fs::remove_dir_all(project.join("scenarios")).unwrap();
    fs::create_dir(project.join("scenarios")).unwrap();
    let waits = (0..300).map(|it| format!("s{it}: acquire {{\"name\": \"a\"}}\n"));
    let turns = (0..300).map(|it| format!("s{it}: => $grant\ns{it}: release $grant\n"));
    let scenario: String = waits.chain(turns).collect();
    fs::write(project.join("scenarios/queue.txt"), scenario).unwrap();
    let tested = author.start(&["plugin", "test", "load"]);
    let tested = tested.end_within(BUILD).succeeded().json();
    let mut operations = tested["limits"].as_array().unwrap().iter();
    let release = operations.find(|it| it["name"] == "release").unwrap();
    let fuel = &release["budget"][0];
    assert_eq!(fuel["measure"], "fuel");
    // A call that uses 10 % of the fuel takes about 3 ms.
    assert!(fuel["percent"].as_u64().unwrap() <= 4, "{release}");
}

fn bears_the_load(language: &str, source: &str, place: &str) {
    let home = tempfile::tempdir().unwrap();
    let component = build(home.path(), language, source, place);
    let cluster = cluster_with(&[("counter", "/counter")]);
    let cli = cluster.cli();
    let install = cli.start(&["plugin", "install", &component.to_string_lossy()]);
    let _ = install.end_within(LOADING).succeeded();
    cli.run_ok(&["mount", "add", MOUNT, "load"]);
    runtime().block_on(async {
        let client = Client::connect(client_config(&cluster)).await.unwrap();
        let mut sessions = Vec::new();
        for _ in 0..=WAITERS {
            sessions.push(client.open_session().await.unwrap());
        }
        let (first, waiters) = sessions.split_first().unwrap();
        let neighbour = HAS_NEIGHBOUR.then(|| tokio::spawn(keep_counting(first.clone())));
        writers_are_served_in_turn(first, waiters).await;
        readers_are_served_together(first, waiters).await;
        if let Some(neighbour) = neighbour {
            assert!(!neighbour.is_finished(), "the neighbour's calls failed");
            neighbour.abort();
        }
        for session in &waiters[CALLERS..] {
            session.close().await.unwrap();
        }
        echo(&waiters[..CALLERS], &"x".repeat(200), CALLS).await;
        // Quotes and letters beyond ASCII take the slow paths of JSON and UTF-8.
        let large = "a \"quoted\" \u{e9}t\u{e9} ".repeat(TEXT_BYTES / 16);
        echo(&waiters[..1], &large, LARGE_CALLS).await;
        client.close().await;
    });
    assert_no_fault(&cli);
}

/// Creates the project `load` with a source, and returns its author.
fn new_project(home: &Path, language: &str, source: &str, place: &str) -> Cli {
    let author = author(home, env!("CARGO_TARGET_TMPDIR"));
    author.run_ok(&["plugin", "new", "load", "--language", language]);
    let project = home.join("load");
    share_sdk(&project);
    let source = xtask::root().join("tests/plugins/load").join(source);
    fs::write(project.join(place), fs::read(source).unwrap()).unwrap();
    author
}

/// Builds the source in a new project, and returns the component.
fn build(home: &Path, language: &str, source: &str, place: &str) -> PathBuf {
    let author = new_project(home, language, source, place);
    let built = author.start(&["plugin", "build", "load"]);
    let _ = built.end_within(BUILD).succeeded();
    let component = home.join("load/target/load.wasm");
    let import = b"folkmoot:host/budget@0.1.0";
    let bytes = fs::read(&component).unwrap();
    assert!(bytes.windows(import.len()).any(|part| part == import));
    component
}

async fn keep_counting(session: Session) {
    let mut ticks = interval(Duration::from_millis(100));
    loop {
        ticks.tick().await;
        let added = session.call("/counter", "add", r#"{"amount": 1}"#).await;
        added.unwrap();
    }
}

/// Beside a neighbour, a mount may use only 40 % of the leader's time, however short its calls are (rule
/// R7). A rest of twice the time since `began` keeps the lock below that on any machine.
async fn keep_to_share(began: Instant) {
    if HAS_NEIGHBOUR {
        sleep(2 * began.elapsed()).await;
    }
}

/// Lets `holder` take the lock, and all `waiters` queue for it. Then releases it.
async fn queue_and_release(holder: &Session, waiters: &[Session], shared: bool) -> Vec<Call> {
    let held = holder.call(MOUNT, "acquire", r#"{"name": "orders"}"#).await;
    let held = held.unwrap();
    let arguments = json!({"name": "orders", "shared": shared}).to_string();
    let mut calls = Vec::new();
    for session in waiters {
        let began = Instant::now();
        let call = session.begin_call(MOUNT, "acquire", arguments.as_str());
        calls.push(call.await.unwrap());
        // The requests of a session are executed in order, so this one shows that the call waits.
        let echoed = session.call(MOUNT, "echo", r#"{"text": ""}"#).await;
        echoed.unwrap();
        keep_to_share(began).await;
    }
    holder.call(MOUNT, "release", held).await.unwrap();
    calls
}

async fn granted(call: &mut Call) -> Vec<u8> {
    let reply = timeout(PATIENCE, call.reply()).await;
    reply.expect("a grant in time").unwrap()
}

async fn writers_are_served_in_turn(holder: &Session, waiters: &[Session]) {
    let calls = queue_and_release(holder, waiters, false).await;
    let mut last_token = None;
    for (session, mut call) in waiters.iter().zip(calls) {
        let began = Instant::now();
        let grant = granted(&mut call).await;
        let token = serde_json::from_slice::<Value>(&grant).unwrap()["token"].as_u64();
        assert!(token > last_token, "{token:?} follows {last_token:?}");
        last_token = token;
        session.call(MOUNT, "release", grant).await.unwrap();
        keep_to_share(began).await;
    }
}

async fn readers_are_served_together(holder: &Session, waiters: &[Session]) {
    let mut grants = Vec::new();
    let calls = queue_and_release(holder, waiters, true).await;
    let began = Instant::now();
    for mut call in calls {
        grants.push(granted(&mut call).await);
    }
    keep_to_share(began).await;
    for (session, grant) in waiters.iter().zip(grants) {
        let began = Instant::now();
        session.call(MOUNT, "release", grant).await.unwrap();
        keep_to_share(began).await;
    }
}

/// Makes this number of calls in rounds, each with one call of each session.
///
/// All recipes together may use only 80 % of the leader's time (rule R7). A rest of half a round keeps
/// these calls below that on any machine.
async fn echo(sessions: &[Session], text: &str, calls: usize) {
    let arguments = json!({"text": text});
    for round in 0..calls / sessions.len() {
        let began = Instant::now();
        let mut callers = JoinSet::new();
        for session in sessions {
            let (session, arguments) = (session.clone(), arguments.clone());
            callers
                .spawn(async move { session.call_json::<Value>(MOUNT, "echo", &arguments).await });
        }
        for reply in callers.join_all().await {
            let reply = reply.unwrap_or_else(|error| panic!("round {round}: {error}"));
            assert!(reply == arguments, "round {round} returns another text");
        }
        sleep(began.elapsed() / 2).await;
    }
}

/// Checks the handlers of events too, whose faults no client sees.
fn assert_no_fault(cli: &Cli) {
    let top = || cli.ask(&["plugin", "top", "--once"]);
    let after_all_calls = || {
        let plugins = top()["plugins"].as_array().cloned()?;
        let usage = plugins.into_iter().find(|it| it["mount"] == MOUNT)?;
        (usage["calls"].as_u64() > Some(CALLS as u64)).then_some(usage)
    };
    let usage = wait_until("the figures", after_all_calls, || top().to_string());
    assert_eq!(usage["faults"], 0, "{usage}");
}
