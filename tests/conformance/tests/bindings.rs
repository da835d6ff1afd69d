//! Checks the types of the callers of `examples/once-per-period`, and runs them.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use folkmoot_conformance::{Language, Program, start_cluster};
use folkmoot_e2e::{Cli, Cluster, Process, Ran, guest};
use folkmoot_test_needs::{Need, available};
use serde_json::{Value, json};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const GUEST: &str = "examples/once-per-period";
/// The clients of a recipe that is hard to express. A unit test of the command keeps them current.
const AWKWARD: &str = "cli/src/commands/plugin/project/bindings/golden";
const CHECKS: &str = "tests/conformance/tests/bindings";

fn source(directory: &str, file: &str) -> String {
    fs::read_to_string(format!("{ROOT}/{directory}/{file}")).unwrap()
}

fn example(file: &str) -> String {
    source(GUEST, file)
}

fn write(folder: &Path, file: &str, text: &str) {
    let file = folder.join(file);
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::write(file, text).unwrap();
}

fn bindings(cli: &Cli, plugin: &str, language: &str) -> String {
    cli.text(&["plugin", "bindings", plugin, "--language", language])
}

fn tool(folder: &Path, line: &str) -> Ran {
    let mut words = line.split(' ');
    let mut command = Command::new(words.next().unwrap());
    command.args(words).current_dir(folder);
    command.env("MYPYPATH", format!("{ROOT}/client/python/python"));
    command.envs([("GOPROXY", "off"), ("GOTOOLCHAIN", "local")]);
    Process::start(&mut command).end_within(Duration::from_secs(600))
}

fn python(cli: &Cli, folder: &Path) -> Program {
    let caller = example("python/caller.py");
    write(folder, "caller.py", &caller);
    write(
        folder,
        "once_per_period.py",
        &bindings(cli, "once-per-period", "python"),
    );
    let mistakes = [
        ("jobs.status", "jobs.stauts", "stauts"),
        ("acquire(name", "acquire(nmae", "nmae"),
        ("'attempt'", "'atempt'", "atempt"),
        ("\"ok\"", "\"okay\"", "okay"),
    ];
    for (right, wrong, word) in mistakes {
        write(
            folder,
            &format!("wrong_{word}.py"),
            &caller.replace(right, wrong),
        );
    }
    // One run checks the right and the wrong files, because each run takes seconds.
    let ran = tool(
        folder,
        "mypy --strict --no-error-summary --cache-dir=/dev/null .",
    );
    let mut errors = ran.stdout.lines().filter(|line| line.contains("error:"));
    assert!(errors.all(|line| line.starts_with("wrong_")), "{ran:?}");
    for (_, _, word) in mistakes {
        assert!(
            ran.stdout.contains(&format!("\"{word}\"")),
            "{word}: {ran:?}"
        );
    }
    Program::python(folder.join("caller.py").to_str().unwrap())
}

fn go(cli: &Cli, folder: &Path) -> Program {
    let (caller, component) = (example("go/main.go"), guest(GUEST));
    let client = bindings(cli, component.to_str().unwrap(), "go");
    let library = format!("\"{ROOT}/client/go\"");
    write(
        folder,
        "go.mod",
        &example("go/go.mod").replace("../../../client/go", &library),
    );
    write(folder, "main.go", &caller);
    write(folder, "onceperperiod/client.go", &client);
    let _ = tool(folder, "go vet ./...").succeeded();
    assert_eq!(tool(folder, "gofmt -d .").stdout, "");
    for (right, wrong, error) in [
        ("jobs.Status", "jobs.Stauts", "Stauts undefined"),
        ("{Name:", "{Nmae:", "unknown field Nmae"),
    ] {
        write(folder, "wrong/main.go", &caller.replace(right, wrong));
        let ran = tool(&folder.join("wrong"), "go build -buildvcs=false");
        assert!(ran.stderr.contains(error), "{ran:?}");
    }
    Program::go(folder.to_str().unwrap(), None)
}

/// Returns the names of the example's recipe and of all standard ones.
fn recipes() -> impl Iterator<Item = &'static str> {
    let standard = xtask::standard_guests().filter(|guest| !guest.starts_with("policies/"));
    standard.chain(["once-per-period"])
}

/// A source that compiles, a part of it, and a wrong text for that part.
type Mistake<'a> = (&'a str, &'a str, &'a str);

/// Writes a copy `WrongN` of the source for each mistake, and checks that one run of the compiler
/// reports each copy. The first copy has no mistake, and shows that copying breaks nothing.
fn rejects(
    folder: &Path,
    extension: &str,
    mistakes: &[Mistake],
    compile: impl FnOnce() -> Result<Program, String>,
) {
    let mut mistakes = mistakes.to_vec();
    mistakes.insert(0, (mistakes[0].0, "", ""));
    for (index, (source, right, wrong)) in mistakes.iter().enumerate() {
        assert!(source.contains(right), "{right}");
        let mut copy = source.replace(right, wrong);
        // Two files of Java cannot declare the same class.
        for class in ["Caller", "Main"] {
            copy = copy
                .replace(&format!("class {class} "), &format!("class Wrong{index} "))
                .replace(&format!("private {class}()"), &format!("Wrong{index}()"));
        }
        write(folder, &format!("Wrong{index}.{extension}"), &copy);
    }
    let errors = compile().expect_err("a misspelt caller compiles");
    for (index, (_, _, wrong)) in mistakes.iter().enumerate() {
        let file = format!("Wrong{index}.{extension}");
        assert_eq!(errors.contains(&file), index > 0, "{wrong}: {errors}");
    }
}

fn java(cli: &Cli, folder: &Path) -> Program {
    for recipe in recipes() {
        let text = bindings(cli, recipe, "java");
        let (_, class) = text.split_once("public final class ").unwrap();
        let (name, _) = class.split_once(' ').unwrap();
        write(folder, &format!("{name}.java"), &text);
    }
    let line = "plugin bindings lock --language java --package com.example.locks";
    let in_package = cli.text(&Vec::from_iter(line.split(' ')));
    assert!(in_package.contains("\npackage com.example.locks;\n"));
    let (caller, main) = (example("java/Caller.java"), source(CHECKS, "Main.java"));
    write(folder, "Caller.java", &caller);
    write(folder, "Main.java", &main);
    write(
        folder,
        "AwkwardClient.java",
        &source(AWKWARD, "AwkwardClient.java"),
    );
    let program = Program::java(folder, "Main");
    let mistakes: [Mistake; _] = [
        (&caller, "jobs.status", "jobs.stauts"),
        (
            &caller,
            "AcquireArguments(\"backup\")",
            "AcquireArguments()",
        ),
        (&caller, ".attempt()", ".atempt()"),
        (
            &caller,
            "new Outcome(job.waitFor() == 0)",
            "job.waitFor() == 0",
        ),
        (&main, ".withValue", ".withVaule"),
        (&main, "Kind.A_B_", "Kind.A_C"),
    ];
    rejects(folder, "java", &mistakes, || {
        Program::try_java(folder, "Main")
    });
    program
}

fn typescript(cli: &Cli, folder: &Path) -> Program {
    for recipe in recipes() {
        write(
            folder,
            &format!("{recipe}.ts"),
            &bindings(cli, recipe, "typescript"),
        );
    }
    let (caller, main) = (example("typescript/caller.ts"), source(CHECKS, "main.ts"));
    write(folder, "caller.ts", &caller);
    write(folder, "main.ts", &main);
    write(folder, "awkward.ts", &source(AWKWARD, "awkward.ts"));
    let program = Program::typescript(folder, "main.ts");
    let mistakes: [Mistake; _] = [
        (&caller, "jobs.status", "jobs.stauts"),
        (&caller, "acquire({ name", "acquire({ nmae"),
        (&caller, "acquire({ name", "acquire({ wiat_ms: 0, name"),
        (&caller, "reply.attempt", "reply.atempt"),
        (&caller, "{ ok:", "{ exit_cdoe: 0, ok:"),
        (&main, "kind: 'a_b'", "kind: 'a_c'"),
    ];
    rejects(folder, "ts", &mistakes, || {
        Program::try_typescript(folder, "main.ts")
    });
    program
}

/// Starts a server that has the example at `/once`.
fn start() -> Cluster {
    let cluster = start_cluster(1);
    let cli = cluster.cli();
    cli.install(GUEST);
    let config = r#"{"retry_ms": 50}"#;
    cli.run_ok(&[
        "mount",
        "add",
        "/once",
        "once-per-period",
        "--config",
        config,
    ]);
    cluster
}

fn repeats_a_job_until_it_succeeds(mut caller: Command) {
    let folder = tempfile::tempdir().unwrap();
    // The job fails without this file.
    let input = folder.path().join("input");
    caller.arg("rm").arg(&input);
    let mut run = || Process::start(&mut caller).end().succeeded().stdout;
    assert_eq!(run(), "period 1, attempt 1\n");
    fs::write(&input, "").unwrap();
    assert_eq!(run(), "period 1, attempt 2\ndone\n");
}

/// Builds the caller of a language, and runs it.
fn check(build: fn(&Cli, &Path) -> Program) -> (Cluster, Program) {
    let (cluster, sources) = (start(), tempfile::tempdir().unwrap());
    let program = build(&cluster.cli(), sources.path());
    repeats_a_job_until_it_succeeds(program.command(&cluster.folder(), &cluster.endpoint(1)));
    (cluster, program)
}

/// Runs the checks of an awkward client, and compares the item that it has sent with exact JSON.
fn sends_an_awkward_item(cluster: &Cluster, program: &Program) {
    let cli = cluster.cli();
    cli.run_ok(&["mount", "add", "/queues", "queue"]);
    cli.run_ok(&["mount", "add", "/locks", "lock"]);
    let mut checks = program.command(&cluster.folder(), &cluster.endpoint(1));
    let _ = Process::start(&mut checks).end().succeeded();
    let reply = cli.text(&[
        "call",
        "/queues",
        "take",
        r#"{"name": "sent", "wait_ms": 0}"#,
    ]);
    let reply: Value = serde_json::from_str(&reply).unwrap();
    let inner = json!({
        "class": "inner", "kind": "a_b", "or_null": "text", "signed": 1, "unsigned": 2,
        "value": {"some": 1, "none": null},
    });
    let item = json!({
        "class": "outer", "kind": "\\u0022", "or_null": null, "signed": i64::MIN, "unsigned": u64::MAX,
        "1 \"'\\é\n😀": null, "__proto__": (1_u64 << 53) + 1, "a-b": 3, "a_b": 0.5, "hashCode": true,
        "value": [inner],
    });
    assert_eq!(reply["deliveries"][0]["item"], item);
}

#[test]
fn a_caller_in_python_is_typed() {
    if Language::Python.is_installed() && available(Need::Mypy) {
        check(python);
    }
}

#[test]
fn a_caller_in_go_is_typed() {
    if Language::Go.is_installed() {
        check(go);
    }
}

#[test]
fn a_caller_in_java_is_typed() {
    if Language::Java.is_installed() {
        let (cluster, program) = check(java);
        sends_an_awkward_item(&cluster, &program);
    }
}

#[test]
fn a_caller_in_typescript_is_typed() {
    if Language::TypeScript.is_installed() {
        let (cluster, program) = check(typescript);
        sends_an_awkward_item(&cluster, &program);
    }
}

#[test]
fn rust_and_the_command_line_repeat_a_job_until_it_succeeds() {
    let cluster = start();
    let cli = cluster.cli();
    repeats_a_job_until_it_succeeds(cli.command_of("once-per-period-caller", &[]));
    cli.run_ok(&["delete", "/once/jobs/backup"]);

    let job = r#"{"name": "backup"}"#;
    let hold = |wait, command| {
        cli.run(&[
            "hold", "--wait", wait, "/once", "acquire", job, "--", command,
        ])
    };
    let is_done = || cli.text(&["call", "/once", "status", job]).contains("true");
    assert_eq!(hold("60", "false").code, Some(1));
    assert!(!is_done());
    let _ = hold("60", "true").succeeded();
    assert!(is_done());
    assert_ne!(hold("0", "true").code, Some(0));
}
