//! Runs the tests of the TypeScript client, and `examples/node-service` with its packed package.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use folkmoot_conformance::start_cluster;
use folkmoot_e2e::http::Http;
use folkmoot_e2e::{Cluster, Process, Signal, program, wait_until};
use folkmoot_test_needs::{Need, available};
use serde_json::{Value, json};
use xtask::libraries;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const NPM_LIMIT: Duration = Duration::from_secs(600);
const SERVERS: [u64; 3] = [1, 2, 3];
const LOCK: &str = "/locks/invoices";

/// The file to which all instances append their output, and which so has the order of their lines.
const LOG: &str = "holders.log";

#[test]
fn the_tests_of_the_package_pass() {
    if !available(Need::Node) {
        return;
    }
    // `npm test` builds the library again, which other tests read meanwhile.
    let library = libraries::typescript().unwrap().directory;
    let copy = tempfile::tempdir().unwrap();
    let mut cp = Command::new("cp");
    cp.args(["-R", "package.json", "tsconfig.json", "src", "test"]);
    cp.arg(copy.path()).current_dir(&library);
    let _ = Process::start(&mut cp).end().succeeded();
    let modules = "node_modules";
    symlink(library.join(modules), copy.path().join(modules)).unwrap();

    let mut npm = Command::new("npm");
    npm.arg("test").current_dir(copy.path());
    npm.env("FOLKMOOT_PROGRAM", program("folkmoot"));
    npm.env("FOLKMOOT_SOURCES", ROOT);
    let _ = Process::start(&mut npm).end_within(NPM_LIMIT).succeeded();
}

/// Installs a copy of the service in `home` as its README says, checks its types, and returns its script.
fn install_service(home: &Path) -> PathBuf {
    let example = Path::new(ROOT).join("examples/node-service");
    let project = home.join("service");
    fs::create_dir_all(&project).unwrap();
    for file in ["package.json", "tsconfig.json", "service.ts"] {
        fs::copy(example.join(file), project.join(file)).unwrap();
    }
    let package = libraries::typescript().unwrap().package;
    let packed_in = home.join("folkmoot/client/typescript");
    fs::create_dir_all(&packed_in).unwrap();
    fs::copy(&package, packed_in.join(package.file_name().unwrap())).unwrap();

    let readme = fs::read_to_string(example.join("README.md")).unwrap();
    let commands = readme.split("```").nth(1).unwrap().strip_prefix("sh\n");
    let (install, script) = commands.unwrap().split_once("\nPORT=8080 node ").unwrap();
    let page = include_str!("../../../docs/use/typescript.md");
    assert!(page.contains(install), "the manual lacks `{install}`");
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("{install} && npm run check")]);
    shell.current_dir(&project);
    shell.envs([("npm_config_audit", "false"), ("npm_config_fund", "false")]);
    let _ = Process::start(&mut shell).end_within(NPM_LIMIT).succeeded();
    let installed = project.join("node_modules/@folkmoot/client");
    assert!(installed.join("LICENSE").exists());
    project.join(script.trim())
}

/// A running instance of the service.
struct Instance {
    process: Process,
    http: Http,
}

impl Instance {
    fn start(script: &Path, cluster: &Cluster) -> Self {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!(r#"exec node "$0" >> {LOG}"#)]);
        shell.arg(script).current_dir(cluster.folder()).env_clear();
        shell.env("PATH", std::env::var_os("PATH").unwrap());
        shell.envs([("FOLKMOOT_CONTEXT", "context.toml"), ("PORT", "0")]);
        let process = Process::start(&mut shell);
        let line = process.note("the port", |line| line.starts_with("listening on port "));
        let port = line.trim().rsplit(' ').next().unwrap();
        let http = Http::at(format!("http://127.0.0.1:{port}"));
        Self { process, http }
    }
}

fn new_invoice(http: &Http) -> u64 {
    let invoice = http.send("POST", "/invoices", Value::Null).ok();
    invoice["number"].as_u64().unwrap()
}

/// A thread that requests one invoice after the other. It fails if a request does.
struct Caller {
    count: Arc<AtomicUsize>,
    is_stopped: Arc<AtomicBool>,
    thread: JoinHandle<Vec<u64>>,
}

impl Caller {
    fn start(http: Http) -> Self {
        let (count, is_stopped) = (Arc::<AtomicUsize>::default(), Arc::<AtomicBool>::default());
        let (counter, stop) = (Arc::clone(&count), Arc::clone(&is_stopped));
        let thread = thread::spawn(move || {
            let mut numbers = Vec::new();
            while !stop.load(Ordering::Relaxed) {
                numbers.push(new_invoice(&http));
                counter.store(numbers.len(), Ordering::Relaxed);
            }
            numbers
        });
        Self {
            count,
            is_stopped,
            thread,
        }
    }

    /// Waits until a request that begins after this call has succeeded.
    fn wait_for_progress(&self, describe: impl FnOnce() -> String) {
        let count = || self.count.load(Ordering::Relaxed);
        let goal = count() + 2;
        let is_decided = || (count() >= goal || self.thread.is_finished()).then_some(());
        wait_until("an invoice", is_decided, String::new);
        assert!(count() >= goal, "a request has failed:\n{}", describe());
    }

    fn stop(self) -> Vec<u64> {
        self.is_stopped.store(true, Ordering::Relaxed);
        self.thread.join().unwrap()
    }
}

/// Restarts each server under load, and returns the numbers of all invoices.
fn restart_servers(cluster: &mut Cluster, instances: &[Instance]) -> Vec<u64> {
    // With two callers for each instance, requests also compete within a process.
    let twice = instances.iter().chain(instances);
    let callers: Vec<_> = twice.map(|it| Caller::start(it.http.clone())).collect();
    let errors = || instances.iter().map(|it| it.process.stderr()).collect();
    let wait_for_progress = || {
        for caller in &callers {
            caller.wait_for_progress(errors);
        }
    };
    wait_for_progress();
    for id in SERVERS {
        let _ = cluster.stop(id).succeeded();
        wait_for_progress();
        cluster.start_server(id);
        cluster.leader_of(SERVERS.len());
        wait_for_progress();
    }
    callers.into_iter().flat_map(Caller::stop).collect()
}

/// Sends SIGTERM while a request of each instance waits for the lock. Returns their invoices' numbers.
fn terminate(cluster: &Cluster, mut instances: [Instance; 2]) -> [u64; 2] {
    let cli = cluster.cli();
    let job = ["lock", LOCK, "--", "sh", "-c", "echo held; cat"];
    let mut holder = Process::start_waiting(&mut cli.command(&job));
    holder.line("the lock", |line| line.starts_with("held"));
    let requests = instances.each_ref().map(|instance| {
        let http = instance.http.clone();
        thread::spawn(move || new_invoice(&http))
    });
    let state = || cli.ask(&["mount", "show", LOCK]);
    let both_wait = || {
        let state = state();
        let mut tables = state["tables"].as_array()?.iter();
        let queue = tables.find(|table| table["directory"] == "queue")?;
        (queue["total"] == requests.len()).then_some(())
    };
    wait_until("waiting requests", both_wait, || state().to_string());
    // The servers have sessions of their own, for reads over HTTP.
    let pids = instances.each_ref().map(|it| json!(it.process.id()));
    let open_sessions = || {
        let sessions = cli.ask(&["session", "list"]);
        let all = sessions.as_array().unwrap().iter();
        all.filter(|session| pids.contains(&session["pid"])).count()
    };
    assert_eq!(open_sessions(), instances.len());

    for Instance { process, .. } in &mut instances {
        process.signal(Signal::TERM);
        process.note("the stop", |line| line.starts_with("stopping"));
    }
    holder.type_in("");
    let _ = holder.end().succeeded();
    for instance in instances {
        let _ = instance.process.end().succeeded();
    }
    // Nobody has to wait for the expiry of a session.
    let _ = cli
        .run(&["lock", "--wait", "0", LOCK, "--", "true"])
        .succeeded();
    assert_eq!(open_sessions(), 0);
    requests.map(|request| request.join().unwrap())
}

/// Returns how often the lock was held. Panics if two holders overlap, or if a token does not increase.
fn turns(log: &str) -> usize {
    let lines: Vec<_> = log.lines().collect();
    let mut former = 0;
    for turn in lines.chunks(2) {
        let token: u64 = turn[0].split(' ').next().unwrap().parse().unwrap();
        let expected = [format!("{token} begins"), format!("{token} ends")];
        assert_eq!(turn, expected, "two holders");
        assert!(token > former, "the token {token} follows {former}");
        former = token;
    }
    lines.len() / 2
}

#[test]
#[should_panic = "two holders"]
fn the_check_finds_two_holders() {
    turns("7 begins\n9 begins\n7 ends\n9 ends\n");
}

#[test]
fn a_web_service_continues_through_a_rolling_restart_and_ends_at_sigterm() {
    if !available(Need::Node) {
        return;
    }
    let home = tempfile::tempdir().unwrap();
    let script = install_service(home.path());
    let mut cluster = start_cluster(SERVERS.len() as u64);
    let cli = cluster.cli();
    cli.install("lock");
    cli.run_ok(&["mount", "add", "/locks", "lock"]);
    let instances = [(); 2].map(|()| Instance::start(&script, &cluster));

    let mut numbers = restart_servers(&mut cluster, &instances);
    numbers.extend(terminate(&cluster, instances));

    numbers.sort_unstable();
    assert_eq!(numbers, (1..=numbers.len() as u64).collect::<Vec<_>>());
    assert_eq!(cli.value("/last-invoice"), numbers.len().to_string());
    let log = fs::read_to_string(cluster.folder().join(LOG)).unwrap();
    assert_eq!(turns(&log), numbers.len());
}
