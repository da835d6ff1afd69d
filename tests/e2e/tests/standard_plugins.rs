//! The program contains the standard plugins, and installs them when a command needs them.

use std::fs;

use folkmoot_client::Digest;
use folkmoot_client::{Client, Counter};
use folkmoot_e2e::{Cli, Cluster, PATIENCE, Process, Ran, Signal, free_ports, guest, wait_until};
use serde_json::{Value, json};

use crate::support::{client_config, start_dev, wait_until_ready, words};

const REMEDY: &str = "run `folkmoot plugin install --standard`";

/// Runs a command that must succeed, and returns its notes.
fn notes(cli: &Cli, command: &str) -> String {
    cli.run(&words(command)).succeeded().stderr
}

fn names(cli: &Cli) -> Vec<String> {
    let plugins = cli.ask(&["plugin", "list"]);
    let plugins = plugins.as_array().unwrap().iter();
    plugins
        .map(|plugin| plugin["name"].as_str().unwrap().to_owned())
        .collect()
}

fn find(list: &Value, key: &str, value: &str) -> Value {
    let mut entries = list.as_array().unwrap().iter();
    let found = entries.find(|entry| entry[key] == value);
    found.cloned().unwrap_or_default()
}

fn mount(cli: &Cli, path: &str) -> Value {
    find(&cli.ask(&["mount", "list"]), "path", path)
}

/// Starts `folkmoot dev`, and waits until it is ready.
fn dev(cli: &Cli, options: &[&str]) -> Process {
    wait_until_ready(start_dev(cli, &free_ports(2), options))
}

#[test]
fn a_new_user_takes_a_lock_and_creates_a_map() {
    let home = tempfile::tempdir().unwrap();
    let cli = Cli::at_home(home.path());
    let _server = dev(&cli, &[]);
    assert_eq!(names(&cli), [""; 0]);

    // The installation does not count as waiting.
    let lock = "lock /locks/nightly --wait 0 -- echo held";
    let ran = cli.run(&words(lock)).succeeded();
    assert_eq!(ran.stdout, "held\n");
    let note = "installing the standard plugin lock, and mounting it at /locks\n";
    assert_eq!(ran.stderr, note);
    assert_eq!(notes(&cli, lock), "");

    let create = "partition create shards --ranges 12 --policy sticky-balanced";
    let note = "installing the standard plugin sticky-balanced\n";
    assert_eq!(notes(&cli, create), note);
    let configure = "partition configure shards --policy sticky-balanced";
    assert_eq!(notes(&cli, configure), "");
    let rollback = words("partition rollback shards");
    cli.run(&rollback)
        .failed(1, "no-way-back", "no previous plugin");
    cli.run_ok(&words("partition configure shards --policy none"));
    cli.run_ok(&rollback);
    cli.run(&words("plugin remove sticky-balanced"))
        .failed(1, "component-in-use", "shards");
    assert_eq!(names(&cli), ["lock", "sticky-balanced"]);
    assert_eq!(cli.children("/"), ["folkmoot", "locks"]);
}

#[test]
fn each_command_installs_the_plugin_that_it_names() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    for (command, name) in [
        ("mount add /tally counter@0.1.0", "counter"),
        ("plugin shadow /tally barrier --seconds 0.1", "barrier"),
        ("mount upgrade /tally latch", "latch"),
        ("detector set --default fixed-timeout", "fixed-timeout"),
        ("plugin check phi-accrual", "phi-accrual"),
        ("plugin install election", "election"),
    ] {
        let note = format!("installing the standard plugin {name}\n");
        assert_eq!(notes(&cli, command), note);
        assert!(names(&cli).contains(&name.to_owned()), "{command}");
    }
    for count in [0, 1] {
        cli.run_ok(&words("detector rollback --default"));
        assert_eq!(
            cli.ask(&["detector", "show"]).as_array().unwrap().len(),
            count
        );
    }
    // None of them has mounted a plugin at its standard path.
    assert_eq!(cli.children("/"), ["folkmoot", "tally"]);
    let note = "mounting the installed plugin counter at /counter\n";
    assert_eq!(notes(&cli, "bench counter --seconds 1"), note);

    let before = names(&cli);
    cli.run(&words("mount add /old lock@0.0.1"))
        .failed(1, "unknown-component", "lock, counter");
    cli.run(&words("plugin remove lock"))
        .failed(1, "unknown-component", "no plugin");
    cli.run(&words("call /locksmith acquire"))
        .failed(1, "unknown-mount", "/locksmith");
    for usage in ["plugin install", "plugin install lock --standard"] {
        assert_eq!(cli.run(&words(usage)).code, Some(2), "{usage}");
    }
    assert_eq!(names(&cli), before);
}

#[test]
fn commands_that_start_together_install_and_mount_once() {
    let cluster = Cluster::start(3);
    let mut commands = Vec::new();
    for number in 0..6 {
        let cli = cluster.cli_of(number % 3 + 1);
        commands.push(cli.start(&["call", "/counter", "add", r#"{"amount": 1}"#]));
        let create = format!("partition create g{number} --ranges 2 --policy rendezvous");
        commands.push(cli.start(&words(&create)));
    }
    let ended = |command: Process| command.end_within(3 * PATIENCE).succeeded();
    let ran: Vec<Ran> = commands.into_iter().map(ended).collect();
    let lines = ran.iter().flat_map(|ran| ran.stderr.lines());
    assert_eq!(lines.filter(|line| line.contains("plugin")).count(), 2);

    let cli = cluster.cli_of(cluster.leader());
    let total = cli.ask(&["call", "/counter", "add", r#"{"amount": 1}"#]);
    assert_eq!(total, json!({"total": 7}));
    assert_eq!(names(&cli), ["counter", "rendezvous"]);
    // The id of a mount is the zxid of its creation.
    let mount = mount(&cli, "/counter");
    assert_eq!(mount["version"], mount["id"]);
}

/// Makes each compilation of a plugin wait until the returned file is dropped.
fn hold_up(plugin: &str) -> fs::File {
    let cache = std::env::var("TEST_FOLKMOOT_CODE_CACHE").expect("the variables that cargo sets");
    fs::create_dir_all(&cache).unwrap();
    let digest = Digest::sha256(&fs::read(guest(plugin)).unwrap());
    let lock = fs::File::create(format!("{cache}/{digest}.lock")).unwrap();
    lock.lock().unwrap();
    lock
}

#[test]
fn a_rival_keeps_its_node_and_its_mount() {
    let cluster = Cluster::start(1);
    let compilation = hold_up("counter");
    let cli = cluster.cli();
    let installs = |command: &Process| {
        command.note("its installation", |line| line.starts_with("installing"));
    };

    // The command has found the path unused, and waits while the server compiles.
    let call = cli.start(&["call", "/counter", "add", r#"{"amount": 1}"#]);
    installs(&call);
    cli.run_ok(&["create", "/counter", "mine"]);
    drop(compilation);
    call.end().failed(1, "unknown-mount", "/counter");
    assert!(mount(&cli, "/counter").is_null());

    // Both commands wait for the same installation.
    let compilation = hold_up("semaphore");
    let hold = cli.start(&words(r#"hold /semaphores acquire {"name":"a"} -- true"#));
    installs(&hold);
    let config = r#"{"permits": 3}"#;
    let add = words("mount add /semaphores semaphore --config");
    let add = cli.start(&[&add[..], &[config]].concat());
    let sessions = || cli.ask(&["session", "list"]);
    let has_begun = || {
        sessions()
            .as_array()?
            .iter()
            .position(|it| it["pid"] == add.id())
    };
    wait_until("the second command", has_begun, || add.stderr());
    drop(compilation);
    let _ = (add.end().succeeded(), hold.end().succeeded());
    assert_eq!(mount(&cli, "/semaphores")["config"], config);
}

#[test]
fn r70_the_slower_of_two_creations_of_a_mount_replaces_nothing() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    cli.run_ok(&words("plugin install counter"));
    let compilation = hold_up("barrier");
    let slower = cli.start(&words("mount add /jobs barrier"));
    slower.note("its installation", |line| line.starts_with("installing"));
    cli.run_ok(&words("mount add /jobs counter"));
    let winner = mount(&cli, "/jobs");
    drop(compilation);
    slower.end().failed(1, "mount-changed", "another client");
    assert_eq!(mount(&cli, "/jobs"), winner);

    // Several hosts can run the same script.
    let same = [(); 4].map(|()| cli.start(&words("mount add /same counter")));
    for command in same {
        let _ = command.end().succeeded();
    }
}

#[test]
fn a_killed_command_does_not_block_the_next_one() {
    let cluster = Cluster::start(1);
    let compilation = hold_up("lock");
    let cli = cluster.cli();
    let killed = cli.start(&words("lock /locks/a -- true"));
    killed.note("its installation", |line| line.starts_with("installing"));
    killed.kill();
    drop(compilation);
    cli.run_ok(&words("lock /locks/a -- true"));

    cli.run_ok(&["create", "/folkmoot-installing-latch"]);
    let advice = "/folkmoot-installing-latch blocks the installation of latch";
    cli.run(&words("plugin install latch"))
        .failed(1, "node-exists", advice);
}

#[test]
fn existing_plugins_mounts_and_nodes_do_not_change() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    cli.run_ok(&["create", "/locks", "mine"]);
    cli.run(&words("lock /locks/a -- true"))
        .failed(1, "unknown-mount", "mount add /locks lock");
    assert_eq!(names(&cli), [""; 0]);

    // A file takes precedence over the standard plugin of its name.
    let folder = tempfile::tempdir().unwrap();
    fs::copy(guest("for-tests/hostile"), folder.path().join("queue")).unwrap();
    let mut install = cli.command(&words("plugin install queue"));
    let _ = Process::start(install.current_dir(&folder))
        .end()
        .succeeded();
    cli.run(&words("call /queues put"))
        .failed(1, "unknown-mount", "/queues");
    assert!(notes(&cli, "plugin install queue").contains("keeps its own plugin queue"));

    cli.run_ok(&words("plugin install counter --name tally"));
    cli.run_ok(&words("mount add /elections counter"));
    cli.run_ok(&words(
        r#"mount add /semaphores semaphore --config {"permits":3}"#,
    ));
    let state = || {
        let mounts = ["/elections", "/semaphores"].map(|path| mount(&cli, path));
        (mounts, cli.ask(&["get", "/locks"])["stat"].clone())
    };
    let before = state();

    let install = || {
        let command = cli.start(&words("plugin install --standard"));
        command.end_within(10 * PATIENCE).succeeded().json()
    };
    let first = install();
    for (name, plugin, mount) in [
        ("lock", "installed", json!("path-in-use")),
        ("counter", "kept", json!("mounted")),
        ("semaphore", "kept", json!("kept")),
        ("election", "installed", json!("kept")),
        ("queue", "kept", json!("name-in-use")),
        ("latch", "installed", json!("mounted")),
        ("load-aware", "installed", Value::Null),
    ] {
        let row = find(&first, "name", name);
        assert_eq!((&row["plugin"], &row["mount"]), (&json!(plugin), &mount));
    }
    assert_eq!(names(&cli).len(), 15);
    assert_eq!(state(), before);

    // An operator's removal lasts.
    cli.run_ok(&words("mount remove /latches"));
    let mounts = cli.ask(&["mount", "list"]);
    assert_eq!(find(&install(), "name", "latch")["mount"], "path-in-use");
    assert_eq!(cli.ask(&["mount", "list"]), mounts);
}

#[tokio::test]
async fn the_error_of_a_program_names_the_command() {
    let cluster = Cluster::start(1);
    let client = Client::connect(client_config(&cluster)).await.unwrap();
    let session = client.open_session().await.unwrap();
    for (path, is_standard) in [("/counter", true), ("/tally", false)] {
        let error = Counter::new(&session, path).add(1).await.unwrap_err();
        assert_eq!(error.to_string().contains(REMEDY), is_standard, "{error}");
    }
    for command in [
        "mount upgrade /locks lock",
        "plugin record /locks",
        "mount show /locks/db/migrate",
    ] {
        let ran = cluster.cli().run(&words(command));
        ran.failed(1, "unknown-mount", REMEDY);
    }
}

#[test]
fn dev_can_start_with_all_standard_plugins() {
    let home = tempfile::tempdir().unwrap();
    let cli = Cli::at_home(home.path());
    let mut server = dev(&cli, &["--standard"]);
    // The program contains the components of the present sources.
    let plugins = cli.ask(&["plugin", "list"]);
    assert_eq!(plugins.as_array().unwrap().len(), 15);
    for plugin in plugins.as_array().unwrap() {
        let name = plugin["name"].as_str().unwrap();
        let file = match plugin["world"] == "recipe" {
            true => guest(name),
            false => guest(&format!("policies/{name}")),
        };
        let digest = folkmoot_client::Digest::sha256(&fs::read(file).unwrap());
        assert_eq!(plugin["digest"], json!(digest), "{name}");
    }
    cli.run_ok(&words(
        r#"mount add /semaphores semaphore --config {"permits":3}"#,
    ));
    let mounts = cli.ask(&["mount", "list"]);
    assert_eq!(mounts.as_array().unwrap().len(), 8);
    server.signal(Signal::INT);
    let _ = server.end().succeeded();

    let _server = dev(&cli, &["--standard"]);
    assert_eq!(cli.ask(&["mount", "list"]), mounts);
}
