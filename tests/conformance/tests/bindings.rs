//! Checks the types of the callers of `examples/once-per-period`, and runs them.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use folkmoot_conformance::{Language, Program, start_cluster};
use folkmoot_e2e::{Cli, Process, Ran, guest};
use folkmoot_test_needs::{Need, available};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const GUEST: &str = "examples/once-per-period";

fn example(file: &str) -> String {
    fs::read_to_string(format!("{ROOT}/{GUEST}/{file}")).unwrap()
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

#[test]
fn typed_callers_repeat_a_job_until_it_succeeds() {
    if Language::installed() != Language::ALL || !available(Need::Mypy) {
        return;
    }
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
    let sources = tempfile::tempdir().unwrap();
    let [python, go] = [python(&cli, sources.path()), go(&cli, sources.path())].map(|program| {
        (
            program.command(&cluster.folder(), &cluster.endpoint(1)),
            program,
        )
    });
    let rust = cli.command_of("once-per-period-caller", &[]);

    let job = r#"{"name": "backup"}"#;
    let hold = |wait, command| {
        cli.run(&[
            "hold", "--wait", wait, "/once", "acquire", job, "--", command,
        ])
    };
    let is_done = || cli.text(&["call", "/once", "status", job]).contains("true");
    // The job fails without this file.
    let input = sources.path().join("input");
    for mut caller in [rust, python.0, go.0] {
        caller.arg("rm").arg(&input);
        let mut run = || Process::start(&mut caller).end().succeeded().stdout;
        assert_eq!(run(), "period 1, attempt 1\n");
        fs::write(&input, "").unwrap();
        assert_eq!(run(), "period 1, attempt 2\ndone\n");
        cli.run_ok(&["delete", "/once/jobs/backup"]);
    }
    assert_eq!(hold("60", "false").code, Some(1));
    assert!(!is_done());
    let _ = hold("60", "true").succeeded();
    assert!(is_done());
    assert_ne!(hold("0", "true").code, Some(0));
}
