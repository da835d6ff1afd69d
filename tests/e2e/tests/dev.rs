//! `folkmoot dev`: a cluster of one server that the command finds without options.

use std::path::Path;

use folkmoot_e2e::{Cli, Process, Ran, Signal, free_ports, guest};

use crate::support::{start_dev, wait_until_ready};

/// Starts `folkmoot dev` with the standard plugins, and waits until it is ready.
fn dev(cli: &Cli, ports: &[u16]) -> Process {
    wait_until_ready(start(cli, ports, guest("lock").parent().unwrap()))
}

fn start(cli: &Cli, ports: &[u16], plugins: &Path) -> Process {
    start_dev(cli, ports, &["--plugins", &plugins.to_string_lossy()])
}

fn interrupt(mut process: Process) -> Ran {
    process.signal(Signal::INT);
    process.end().succeeded()
}

/// Runs a command without global options, from a different directory, and returns its output.
fn typed(cli: &Cli, arguments: &[&str]) -> String {
    let mut command = cli.command(arguments);
    let elsewhere = tempfile::tempdir().unwrap();
    command.current_dir(elsewhere.path());
    Process::start(&mut command).end().succeeded().stdout
}

#[test]
fn dev_needs_no_options_and_keeps_its_data() {
    let home = tempfile::tempdir().unwrap();
    let cli = Cli::at_home(home.path());
    let ports = free_ports(2);
    let running = dev(&cli, &ports);
    assert!(home.path().join("folkmoot-data").is_dir());
    assert!(home.path().join(".config/folkmoot/context.toml").is_file());

    assert_eq!(
        typed(&cli, &["create", "/greeting", "hello"]),
        "/greeting\n"
    );
    assert_eq!(
        typed(&cli, &["set", "/greeting", "good morning"]),
        "version 1\n"
    );
    assert_eq!(typed(&cli, &["get", "/greeting"]), "good morning");
    let add = ["call", "/counter", "add", r#"{"amount": 5}"#];
    assert_eq!(typed(&cli, &add), "{\"total\":5}\n");
    let script = "test $FOLKMOOT_FENCING_TOKEN -gt 0 && echo held";
    let lock = ["lock", "/locks/nightly", "--", "sh", "-c", script];
    assert_eq!(typed(&cli, &lock), "held\n");
    let plugins = typed(&cli, &["plugin", "list"]);
    for (name, world) in [
        ("lock", "recipe"),
        ("counter", "recipe"),
        ("sticky-balanced", "rebalancer"),
        ("rendezvous", "rebalancer"),
        ("bounded-load", "rebalancer"),
        ("load-aware", "rebalancer"),
        ("auto-shard", "rebalancer"),
        ("fixed-timeout", "failure-detector"),
        ("phi-accrual", "failure-detector"),
    ] {
        let is_listed = |line: &str| line.split_whitespace().take(2).eq([name, world]);
        assert!(plugins.lines().any(is_listed), "{name}: {plugins}");
    }
    let status = typed(&cli, &["cluster", "status"]);
    assert!(status.contains("leader"), "{status}");
    let ran = interrupt(running);
    assert!(ran.stderr.contains("Press Ctrl-C to stop"), "{ran}");

    // The server keeps the ports of its first start.
    let running = dev(&cli, &[1, 2]);
    assert_eq!(typed(&cli, &["get", "/greeting"]), "good morning");
    assert_eq!(typed(&cli, &add), "{\"total\":10}\n");
    assert_eq!(typed(&cli, &lock), "held\n");
    interrupt(running);
}

#[test]
fn dev_grows_into_a_cluster() {
    let home = tempfile::tempdir().unwrap();
    let cli = Cli::at_home(home.path());
    let ports = free_ports(6);
    let plugins = tempfile::tempdir().unwrap();
    std::fs::copy(guest("counter"), plugins.path().join("counter.wasm")).unwrap();
    let first = wait_until_ready(start(&cli, &ports, plugins.path()));
    cli.run_ok(&["create", "/kept", "1"]);
    let joined = [2, 3].map(|id| {
        let address = format!("127.0.0.1:{}/{}", ports[2 * id - 2], ports[2 * id - 1]);
        cli.run_ok(&["cluster", "add", &address]);
        cli.start(&["join", &format!("server-{id}.join")])
    });
    for server in &joined {
        server.note("its vote", |line| line.contains("is now: voter"));
    }
    interrupt(first);
    let cli = cli.with("FOLKMOOT_ENDPOINTS", format!("127.0.0.1:{}", ports[5]));
    cli.run_ok(&["set", "/kept", "2", "--expect", "0"]);
}

/// Its unfinished upload does not remain.
#[test]
fn dev_can_be_stopped_while_it_installs_plugins() {
    let home = tempfile::tempdir().unwrap();
    let cli = Cli::at_home(home.path());
    let ports = free_ports(2);
    let plugins = tempfile::tempdir().unwrap();
    for name in ["counter", "queue"] {
        let file = plugins.path().join(name).with_extension("wasm");
        std::fs::copy(guest(name), file).unwrap();
    }
    let installed = |process: &Process, name: &str| {
        process.note("an installed plugin", |line| {
            line.starts_with(&format!("installed {name}"))
        });
    };
    let stopped = start(&cli, &ports, plugins.path());
    installed(&stopped, "counter");
    interrupt(stopped);
    let again = start(&cli, &ports, plugins.path());
    installed(&again, "queue");
    interrupt(again);
}

#[test]
fn dev_ends_the_installation_of_a_killed_run() {
    let home = tempfile::tempdir().unwrap();
    let (cli, ports) = (Cli::at_home(home.path()), free_ports(2));
    let killed = start_dev(&cli, &ports, &["--standard"]);
    killed.note("an installation", |line| {
        line.contains("installing the standard plugin")
    });
    let _ = killed.kill();
    let again = wait_until_ready(start_dev(&cli, &ports, &[]));
    // This node ends with the former session, as its upload does.
    let nodes = cli.children("/").join(" ");
    assert!(!nodes.contains("folkmoot-installing-"), "{nodes}");
    interrupt(again);
}
