//! Runs the JUnit tests of `client/java`, and the service of `examples/spring-service`.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::Duration;

use folkmoot_conformance::start_cluster;
use folkmoot_e2e::http::Http;
use folkmoot_e2e::{Cluster, Process, Signal, program, wait_until};
use folkmoot_test_needs::{Need, available};
use serde_json::{Value, json};
use tempfile::TempDir;
use xtask::{libraries, root};

/// The time limit for a run of Maven, which can include its downloads.
const MAVEN: Duration = Duration::from_secs(900);

/// The options with which a short-lived JVM takes the least processor time.
const QUICK_JVM: [&str; 2] = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"];

/// The exit status of a JVM that has shut down after SIGTERM.
const TERMINATED: i32 = 143;

/// Compiles only if `executeLocked` keeps its generic types under the version of Spring in use.
const TYPED_RESULT: &str = r#"
    class TypedResult {
      int get(io.github.folkmoot.spring.FolkmootLockRegistry locks) throws InterruptedException {
        return locks.executeLocked("key", () -> 1);
      }
    }"#;

fn maven(project: &Path) -> Command {
    let mut maven = Command::new("mvn");
    maven.args(["--batch-mode", "--no-transfer-progress"]);
    maven.env("MAVEN_OPTS", QUICK_JVM.join(" "));
    maven.current_dir(project);
    maven
}

/// Copies a Maven project, without the results of a developer's builds.
fn copy_project(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let name = entry.unwrap().file_name();
        if from.join(&name).is_file() {
            fs::copy(from.join(&name), to.join(&name)).unwrap();
        } else if name != "target" {
            copy_project(&from.join(&name), &to.join(&name));
        }
    }
}

/// Creates a local repository for Maven that has the client of the working tree, and shares all
/// other groups with the user's. That one can have another build with the same version.
fn local_repository() -> TempDir {
    let repository = tempfile::tempdir().unwrap();
    let mut own = repository.path().to_owned();
    let mut users = std::env::home_dir().unwrap().join(".m2/repository");
    for part in ["io", "github", "folkmoot"] {
        fs::create_dir_all(&own).unwrap();
        for entry in fs::read_dir(&users).into_iter().flatten() {
            let name = entry.unwrap().file_name();
            if name != part {
                symlink(users.join(&name), own.join(&name)).unwrap();
            }
        }
        own.push(part);
        users.push(part);
    }
    let built = libraries::java().unwrap().repository;
    symlink(built.join("io/github/folkmoot"), own).unwrap();
    repository
}

/// Builds the example for a version of Spring Boot, in which the registry has the type `registry`.
fn build_service(repository: &Path, boot: &str, registry: &str) -> TempDir {
    let project = tempfile::tempdir().unwrap();
    copy_project(&root().join("examples/spring-service"), project.path());
    let file = project.path().join("src/main/java/example/Invoices.java");
    let source = fs::read_to_string(&file).unwrap();
    assert!(source.contains("(LockRegistry locks)"));
    let typed = source.replace("LockRegistry locks", &format!("{registry} locks"));
    fs::write(&file, typed).unwrap();
    fs::write(file.with_file_name("TypedResult.java"), TYPED_RESULT).unwrap();

    let mut maven = maven(project.path());
    maven.arg(format!("-Dmaven.repo.local={}", repository.display()));
    maven.arg(format!("-Dspring-boot.version={boot}"));
    let build = Process::start(maven.arg("package"));
    let _ = build.end_within(MAVEN).succeeded();
    project
}

/// Starts an instance. All instances append to `invoices.log`, which so has the order of their lines.
fn start_service(cluster: &Cluster, project: &Path) -> Process {
    let mut java = Command::new("java");
    java.args(QUICK_JVM).arg("-jar");
    java.arg(project.join("target/spring-service.jar"));
    java.args(["--server.address=127.0.0.1", "--server.port=0"]);
    java.arg("--logging.file.name=invoices.log");
    java.arg("--logging.pattern.file=%logger %message%n");
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("FOLKMOOT_") {
            java.env_remove(name);
        }
    }
    java.env("FOLKMOOT_CONTEXT", cluster.folder().join("context.toml"));
    Process::start(java.current_dir(cluster.folder()))
}

/// Waits until an instance serves requests, and returns a client for it.
fn connect(service: &Process, boot: &str) -> Http {
    // Spring computes for seconds before it uses Folkmoot, and much longer on a busy machine.
    const BOOT_START: Duration = Duration::from_secs(300);
    const STARTED: &str = "Tomcat started on port ";
    service.line("the banner", |line| line.contains(&format!("(v{boot})")));
    let line = service.line_within(BOOT_START, "the web server", |line| line.contains(STARTED));
    let port = line.split_once(STARTED).unwrap().1.split(' ').next();
    Http::at(format!("http://127.0.0.1:{}", port.unwrap()))
}

/// Requests an invoice whose work takes this long, and returns its number.
fn invoice(service: &Http, millis: u64) -> u64 {
    let path = format!("/invoices?millis={millis}");
    let reply = service.send("POST", &path, Value::Null).ok();
    reply["number"].as_u64().unwrap()
}

/// Returns the token of the present holder after these lines. Panics if two holders overlap, or if
/// a token does not increase.
fn holder(log: &str) -> Option<u64> {
    let (mut holder, mut last) = (None, 0);
    let lines = log.split_inclusive('\n');
    let events =
        lines.filter_map(|line| line.strip_suffix('\n')?.strip_prefix("example.Invoices "));
    for event in events {
        let (text, token) = event.rsplit_once(' ').unwrap();
        let token: u64 = token.parse().unwrap();
        if text.starts_with("begins") {
            assert_eq!(holder, None, "two holders at `{event}` in\n{log}");
            assert!(last < token, "an old token at `{event}` in\n{log}");
            (holder, last) = (Some(token), token);
        } else {
            assert_eq!(holder.take(), Some(token), "at `{event}` in\n{log}");
        }
    }
    holder
}

#[test]
#[should_panic = "two holders at `begins with token 9`"]
fn the_check_finds_two_holders() {
    holder("example.Invoices begins with token 7\nexample.Invoices begins with token 9\n");
}

/// Requests invoices from all instances while each server restarts. Returns their numbers.
fn invoices_during_a_rolling_restart(cluster: &mut Cluster, services: &[Http]) -> Vec<u64> {
    let mut numbers = Vec::new();
    for id in 1..=3 {
        thread::scope(|scope| {
            let restart = scope.spawn(|| {
                let _ = cluster.stop(id).succeeded();
                cluster.start_server(id);
                cluster.leader_of(3);
            });
            // Each instance has two threads that compete, and a request in flight all the time.
            while !restart.is_finished() {
                let callers = services.iter().chain(services);
                let calls = callers.map(|service| scope.spawn(|| invoice(service, 20)));
                let calls = Vec::from_iter(calls);
                numbers.extend(calls.into_iter().map(|call| call.join().unwrap()));
            }
        });
    }
    numbers
}

#[test]
fn spring_boot_3_and_4_share_a_lock_through_a_rolling_restart_and_sigterm() {
    if !available(Need::Java) {
        return;
    }
    let versions = [
        ("3.5.16", "LockRegistry"),
        ("4.2.0", "LockRegistry<java.util.concurrent.locks.Lock>"),
    ];
    let repository = local_repository();
    let projects =
        versions.map(|(boot, registry)| build_service(repository.path(), boot, registry));
    let mut cluster = start_cluster(3);
    let cli = cluster.cli();
    cli.install("lock");
    cli.run_ok(&["mount", "add", "/locks", "lock"]);
    cli.run_ok(&["create", "/last-invoice", "0"]);
    let processes = [0, 1].map(|index| start_service(&cluster, projects[index].path()));
    let services = [0, 1].map(|index| connect(&processes[index], versions[index].0));
    let file = cluster.folder().join("invoices.log");
    let log = || fs::read_to_string(&file).unwrap();
    // The servers open and close sessions of their own, for reads over HTTP.
    let pids = processes.each_ref().map(|process| json!(process.id()));
    let sessions = || {
        let sessions = cli.ask(&["session", "list"]);
        let all = sessions.as_array().unwrap().iter();
        all.filter(|session| pids.contains(&session["pid"])).count()
    };

    let mut numbers = Vec::from_iter(services.iter().map(|service| invoice(service, 0)));
    numbers.extend(invoices_during_a_rolling_restart(&mut cluster, &services));

    // Each instance gets SIGTERM while it holds the lock, and still finishes that request.
    for (mut process, service) in processes.into_iter().zip(&services) {
        let sessions_before = sessions();
        thread::scope(|scope| {
            let begun = log().matches("begins").count();
            let slow = scope.spawn(|| invoice(service, 1500));
            let has_begun = || (log().matches("begins").count() > begun).then_some(());
            wait_until("the slow request", has_begun, log);
            process.signal(Signal::TERM);
            numbers.push(slow.join().unwrap());
        });
        let ran = process.end();
        assert_eq!(ran.code, Some(TERMINATED), "{}", ran.stdout);
        assert_eq!(sessions(), sessions_before - 1, "{}", ran.stdout);
        cli.run_ok(&["lock", "--wait", "0", "/locks/invoices", "--", "true"]);
    }

    assert_eq!(holder(&log()), None);
    assert_eq!(log().matches("begins").count(), numbers.len());
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(1..=numbers.len() as u64));
    assert_eq!(cli.value("/last-invoice"), numbers.len().to_string());
}

#[test]
fn the_junit_tests_pass() {
    if !available(Need::Java) {
        return;
    }
    let clients = tempfile::tempdir().unwrap();
    let project = clients.path().join("java");
    copy_project(&root().join("client/java"), &project);
    // The tests read the hashes of keys from there.
    symlink(root().join("client/go"), clients.path().join("go")).unwrap();
    let mut maven = maven(&project);
    maven.env("FOLKMOOT_PROGRAM", program("folkmoot"));
    let tests = Process::start(maven.args(["test", "-DfailIfNoTests"]));
    let _ = tests.end_within(MAVEN).succeeded();
}

/// The two tests above run these files.
#[test]
fn the_examples_of_the_manual_are_excerpts_of_tested_files() {
    let read = |path: &str| {
        let text = fs::read_to_string(root().join(path)).unwrap();
        Vec::from_iter(text.lines().map(str::trim)).join("\n")
    };
    let sources = [
        "client/java/testing/src/test/java/manual/ManualTest.java",
        "examples/spring-service/src/main/java/example/Application.java",
        "examples/spring-service/src/main/java/example/Invoices.java",
    ];
    let (sources, page) = (sources.map(read), read("docs/use/java.md"));
    let examples = Vec::from_iter(page.split("```java\n").skip(1));
    assert!(!examples.is_empty());
    for example in examples {
        let example = example.split_once("```").unwrap().0;
        let is_tested = sources.iter().any(|source| source.contains(example));
        assert!(is_tested, "no tested file has this example:\n{example}");
    }
    let version = format!("<version>{}</version>", env!("CARGO_PKG_VERSION"));
    assert!(page.contains(&version), "the page lacks {version}");
}
