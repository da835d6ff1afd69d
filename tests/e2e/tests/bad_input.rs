//! Refused requests return an exit code, an error code and a helpful message, and change nothing.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use folkmoot_e2e::{Cli, Cluster, Process, Signal, free_ports, server};
use serde_json::Value;
use wasm_encoder::{
    Component, ComponentExportKind, ComponentExportSection, ComponentImportSection,
    ComponentInstanceSection, ComponentTypeRef, ComponentTypeSection, InstanceType, Module,
};

use crate::support::words;

const BAD_PATHS_AND_VERSIONS: &str = "
    create app | 1 bad-path | a path must begin with '/'
    create /a//b | 1 bad-path | an empty component
    set /a/../b x | 1 bad-path | '.' or '..'
    get app | 1 bad-path | a path must begin with '/'
    watch app | 1 bad-path | a path must begin with '/'
    get /none | 1 no-node | no node at /none
    stat /none | 1 no-node | no node at /none
    ls /none | 1 no-node | no node at /none
    set /none x | 1 no-node | no node at /none
    delete /none | 1 no-node | no node at /none
    create /none/child | 1 no-parent | the parent node /none does not exist: create it first
    create /app | 1 node-exists | already exists at /app
    delete /app/config | 1 not-empty | has children: delete them first
    delete / | 1 undeletable | cannot be deleted
    set /folkmoot/limits x | 1 reserved | only the kernel writes
    set /app/config/port 82 --expect 0 | 1 bad-version | has version 1, not 0
    delete /app/config/port --expect 7 | 1 bad-version | has version 1, not 7
    set /app/config/port 82 --guard /app=1 | 1 guard-failed | the guard on /app does not hold: token 1
    create /app/live/child | 1 ephemeral-parent | is ephemeral and cannot have children";

const BAD_CALLS: &str = r#"
    call /nowhere add | 1 unknown-mount | nothing is mounted at /nowhere
    call /counter multiply | 1 unknown-operation | unknown operation "multiply"
    call /counter add {"amount":"x"} | 1 bad-arguments | expected i64
    call /counter add {"amount":1,"more":2} | 1 bad-arguments | unknown field `more`
    call /counter add {"amount":1 | 1 bad-arguments | EOF while parsing
    call /locks acquire {"name":"a//b"} | 1 bad-name | invalid name
    call /locks release {"guard":"holders/a","token":1} | 1 not-holder | does not have this grant
    lock locks -- true | 2 configuration | is not of the form MOUNT/NAME
    lock /nowhere/a -- true | 1 unknown-mount | nothing is mounted at /nowhere
    get /app --session-timeout 0.1 | 1 session-refused | the session timeout must be between 1000 and 300000 ms"#;

const BAD_MOUNTS: &str = "
    mount add /turnstile turnstile | 1 unknown-component | see `folkmoot plugin list`
    mount add /counter/below lock | 1 mount-exists | conflicts with the mount at /counter
    mount remove /app | 1 unknown-mount | nothing is mounted at /app";

const BAD_OPTIONS: &str = r#"
    get / --endpoints localhost | 2 configuration | "localhost" is not an address of the form HOST:PORT
    get / --endpoints http://127.0.0.1:1 | 2 configuration | write "127.0.0.1:1", if that is
    cluster status --endpoints https://127.0.0.1:1/ | 2 configuration | write "127.0.0.1:1", if that is
    get / --key ca.pem | 2 configuration | cannot read ca.pem"#;

const MISTYPED_PATHS: &str = r#"
    get /greeting/ | 1 bad-path | remove the last slash: "/greeting"
    watch /greeting/ | 1 bad-path | remove the last slash: "/greeting"
    put greeting hello | 1 bad-path | did you mean "/greeting"?
    get ./a//b/ | 1 bad-path | did you mean "/a/b"?
    delete -r a/b | 1 bad-path | did you mean "/a/b"?
    create --sequential jobs/ | 1 bad-path | did you mean "/jobs/"?
    lock nightly -- true | 2 configuration | did you mean "/locks/nightly"?
    lock counter -- true | 2 configuration | did you mean "/locks/counter"?
    lock /myapp/lock -- true | 1 unknown-mount | did you mean "/locks/myapp/lock"?
    lock /my/app/lock -- true | 1 unknown-mount | did you mean "/locks/my/app/lock"?
    lock /locks -- true | 2 configuration | add a name, as in "/locks/NAME"
    lock locks/nightly -- true | 1 bad-path | did you mean "/locks/nightly"?
    lock db/migrate -- true | 1 bad-path | "/locks/db/migrate" or "/db/migrate"?
    revoke nightly | 1 bad-path | did you mean "/locks/nightly"?
    revoke /stock/ | 1 bad-path | add a name, as in "/stock/NAME"
    mount show nightly | 1 unknown-mount | "/locks/nightly" or "/nightly"?
    mount operations locks | 1 unknown-mount | did you mean "/locks"?
    call election acquire | 1 bad-path | did you mean "/elections"?
    hold /locks/nightly acquire -- true | 1 unknown-mount | did you mean "/locks"?
    mount add /x missing.wasm | 1 unknown-component | there is no such file"#;

const MISTYPED_COMMANDS: &str = "
    status | 2 configuration | `folkmoot cluster status`
    --context dev endpoint health | 2 configuration | `folkmoot cluster status`
    version | 2 configuration | `folkmoot --version`
    elect x | 2 configuration | `folkmoot hold /elections acquire
    help del | 2 configuration | `folkmoot delete /PATH`
    kv get a | 2 configuration | omit 'kv'
    snapshot restore a | 2 configuration | `folkmoot restore --help`
    getAcl /a | 2 configuration | `folkmoot auth export`
    member add a | 2 configuration | `folkmoot cluster --help`
    member list | 2 configuration | `folkmoot cluster status`
    get /a --prefix | 2 configuration | '--recursive'
    get -recurse /a | 2 configuration | '--recursive'
    put /a b --lease=7 | 2 configuration | --ttl 60
    delete -v 3 /a | 2 configuration | '--expect VERSION'
    txn -i | 2 configuration | a transaction is JSON
    lock /locks/x echo hi | 2 configuration | put `--` before the command
    lock /locks/x --share -- true | 2 configuration | '--shared'
    hold /locks acquire true | 2 configuration | put `--` before the command
    hold /locks/x -- true | 2 configuration | `folkmoot hold /locks acquire
    member join g --id a sleep 1 | 2 configuration | put `--` before the command";

/// Runs each line of a table: a command line, its exit code and error code, and a part of its error
/// message.
fn refuse(cli: &Cli, table: &str) {
    for case in table.trim().lines() {
        let columns: Vec<_> = case.split(" | ").collect();
        let [command, codes, says] = columns.try_into().unwrap();
        let (exit, name) = codes.split_once(' ').unwrap();
        let exit = exit.parse().unwrap();
        cli.run(&words(command)).failed(exit, name, says);
    }
}

/// Returns all nodes of users and plugins with value and stat, the plugins, and the mounts.
fn everything(cli: &Cli) -> Vec<Value> {
    let mut seen = vec![cli.ask(&["plugin", "list"]), cli.ask(&["mount", "list"])];
    let mut left = vec!["/".to_owned()];
    while let Some(path) = left.pop() {
        let node = cli.ask(&["get", "--linearizable", &path]);
        seen.push(node["stat"].clone());
        seen.push(node["data"].clone());
        let parent = path.trim_end_matches('/');
        let children = cli.children(&path).into_iter();
        let ours = children.filter(|name| path != "/" || name != "folkmoot");
        left.extend(ours.map(|name| format!("{parent}/{name}")));
    }
    seen
}

fn assert_unchanged(cli: &Cli, before: &[Value]) {
    let after = everything(cli);
    let changed: Vec<_> = before
        .iter()
        .zip(&after)
        .filter(|(before, after)| before != after)
        .collect();
    assert!(changed.is_empty(), "before and after: {changed:#?}");
    assert_eq!(before.len(), after.len());
}

#[test]
fn a_mistyped_command_gets_a_tip() {
    let home = tempfile::tempdir().unwrap();
    refuse(&Cli::at_home(home.path()), MISTYPED_COMMANDS);
}

#[test]
fn a_mistyped_path_or_plugin_gets_a_suggestion() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    refuse(&cli, MISTYPED_PATHS);
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("my stock.wasm").display().to_string();
    fs::write(&file, "").unwrap();
    let advice = format!("`folkmoot plugin install '{file}'` first");
    for command in [
        "mount add /x",
        "plugin check",
        "detector set g",
        "partition create g --ranges 1 --policy",
    ] {
        let mut line = words(command);
        line.push(&file);
        cli.run(&line).failed(1, "unknown-component", &advice);
    }
}

#[test]
fn no_suggestion_widens_what_a_command_removes_or_replaces() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    for (line, code, wider) in [
        ("delete -r .", "bad-path", "/"),
        ("delete -r /app/", "bad-path", "/app"),
        ("delete -r /app//cache", "bad-path", "/app/cache"),
        ("mount remove /locks/a", "unknown-mount", "/locks"),
        ("mount upgrade /locks/a lock", "unknown-mount", "/locks"),
    ] {
        let ran = cli.run(&words(line));
        ran.failed(1, code, "");
        let message = ran.error()["message"].as_str().unwrap().to_owned();
        assert!(!message.contains(&format!("{wider:?}")), "{ran}");
    }
}

#[test]
fn refused_operations_change_nothing() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    cli.install_standard_plugins();
    cli.run_ok(&["create", "--parents", "/app/config/port", "80"]);
    cli.run_ok(&["set", "/app/config/port", "81", "--expect", "0"]);
    cli.run_ok(&["call", "/counter", "add", r#"{"amount": 5}"#]);
    let mut owner = cli.start(&["create", "--ephemeral", "/app/live"]);
    owner.line("the ephemeral node", |line| line.contains("/app/live"));
    let before = everything(&cli);

    refuse(&cli, BAD_PATHS_AND_VERSIONS);
    refuse_large_values_and_paths(&cli, &cluster.folder());
    refuse_calls(&cli);
    refuse_components(&cli, &cluster.folder());

    assert_unchanged(&cli, &before);
    owner.signal(Signal::INT);
    assert_eq!(owner.end().code, Some(130));
    cli.run(&["get", "/app/live"])
        .failed(1, "no-node", "no node at /app/live");

    // The value is read before a session is opened, and you can interrupt this.
    let set = cli.command(&["set", "/app/config/port", "-"]);
    let mut typing = Process::start_waiting(&mut { set });
    typing.signal(Signal::INT);
    assert_eq!(typing.end().code, None);
    let set = cli.command(&["set", "/app/config/port", "-"]);
    let mut typing = Process::start_waiting(&mut { set });
    typing.type_in("83");
    let _ = typing.end().succeeded();
    assert_eq!(cli.value("/app/config/port"), "83");

    // If the command cannot be executed, the lock is released.
    let (lock, says) = (["lock", "/locks/a", "--wait", "0", "--"], "./none: No such");
    cli.run(&[&lock[..], &["./none"]].concat())
        .failed(127, "command", says);
    cli.run_ok(&[&lock[..], &["true"]].concat());
}

fn refuse_large_values_and_paths(cli: &Cli, folder: &Path) {
    for (bytes, says) in [
        (1024 * 1024 + 1, "1048577 bytes of a value, at most 1048576"),
        (8 * 1024 * 1024, "too large, at most 4980736 bytes"),
    ] {
        let file = folder.join("value");
        fs::write(&file, vec![b'x'; bytes]).unwrap();
        let file = file.to_string_lossy();
        cli.run(&["set", "/app/config/port", "--file", &file])
            .failed(1, "too-large", says);
    }
    let deep = "/a".repeat(16 * 1024 + 1);
    cli.run(&["create", &deep])
        .failed(1, "bad-path", "32768 bytes");
}

fn refuse_calls(cli: &Cli) {
    refuse(cli, BAD_CALLS);
    assert_eq!(cli.run(&["get", "/app", "--no-such-flag"]).code, Some(2));
}

fn refuse_components(cli: &Cli, folder: &Path) {
    let components = [
        (
            "empty",
            Vec::new(),
            "empty.wasm is empty: it is not a component",
        ),
        ("text", b"#!/bin/sh\n".to_vec(), "it is not WebAssembly"),
        (
            "module",
            Module::new().finish(),
            "module.wasm is a core module without the interfaces of a plugin",
        ),
        (
            "cut",
            [Module::new().finish(), vec![1, 9]].concat(),
            "cut.wasm is damaged",
        ),
        (
            "wasi",
            importing("wasi:clocks/monotonic-clock@0.2.0"),
            "it imports wasi:clocks/monotonic-clock@0.2.0, but plugins cannot use WASI",
        ),
        (
            "unknown",
            importing("acme:telemetry/spans@1.0.0"),
            "it imports acme:telemetry/spans@1.0.0, which folkmoot:plugin@0.1.0 does not provide to a recipe",
        ),
        (
            "world",
            exporting("wasi:http/incoming-handler@0.2.0"),
            "build it for a world of this package",
        ),
    ];
    for (name, bytes, says) in components {
        let file = folder.join(format!("{name}.wasm"));
        fs::write(&file, bytes).unwrap();
        cli.run(&["plugin", "install", &file.to_string_lossy()])
            .failed(1, "component-refused", says);
    }
    let missing = folder.join("missing.wasm");
    cli.run(&["plugin", "install", &missing.to_string_lossy()])
        .failed(2, "configuration", "missing.wasm: No such file");
    let counter = folkmoot_e2e::guest("counter");
    let install = |digest: &str| {
        let file = counter.to_str().unwrap();
        cli.run(&[
            "plugin",
            "install",
            file,
            "--name=pinned",
            "--digest",
            digest,
        ])
    };
    install(&"0".repeat(64)).failed(1, "component-refused", "check where it comes from");
    assert!(!cli.ask(&["plugin", "list"]).to_string().contains("pinned"));
    let digest = folkmoot_client::Digest::sha256(&fs::read(&counter).unwrap());
    let _ = install(&format!("sha256:{digest}")).succeeded();
    refuse(cli, BAD_MOUNTS);
}

/// Creates a component that imports an instance with one function.
fn importing(name: &str) -> Vec<u8> {
    let mut component = Component::new();
    let mut instance = InstanceType::new();
    instance
        .ty()
        .function()
        .params::<[(&str, wasm_encoder::ComponentValType); 0], _>([])
        .result(None);
    instance.export("write", ComponentTypeRef::Func(0));
    let mut types = ComponentTypeSection::new();
    types.instance(&instance);
    component.section(&types);
    let mut imports = ComponentImportSection::new();
    imports.import(name, ComponentTypeRef::Instance(0));
    component.section(&imports);
    export_empty(&mut component, "folkmoot:plugin/guest@0.1.0", 1);
    component.finish()
}

/// Creates a component that exports an empty instance.
fn exporting(name: &str) -> Vec<u8> {
    let mut component = Component::new();
    export_empty(&mut component, name, 0);
    component.finish()
}

fn export_empty(component: &mut Component, name: &str, instance: u32) {
    let mut instances = ComponentInstanceSection::new();
    instances.export_items::<&str, _>([]);
    component.section(&instances);
    let mut exports = ComponentExportSection::new();
    exports.export(name, ComponentExportKind::Instance, instance, None);
    component.section(&exports);
}

#[test]
fn a_faulty_plugin_does_not_affect_others() {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    cli.install_standard_plugins();
    cli.run_ok(&["call", "/counter", "add", r#"{"amount": 5}"#]);
    cli.install("for-tests/hostile");
    cli.run_ok(&["mount", "add", "/hostile", "hostile"]);
    let before = everything(&cli);

    for what in ["panic", "spin"] {
        let payload = format!(r#"{{"what": "{what}"}}"#);
        cli.run(&["call", "/hostile", "write-then", &payload])
            .failed(1, "plugin-fault", "plugin fault");
    }
    // The writes of the failed calls were discarded.
    assert_unchanged(&cli, &before);
    let total = cli.ask(&["call", "/counter", "read"]);
    assert_eq!(total["total"], 5);
}

#[test]
fn clients_that_cannot_connect_report_why() {
    let cluster = Cluster::start(1);
    let other = Cluster::init(1);
    let home = Cli::at_home(&cluster.folder());
    home.run(&["get", "/"]).failed(
        2,
        "configuration",
        "no cluster is configured: pass --endpoints",
    );
    home.run(&["get", "/", "--context", "no-such-file"]).failed(
        2,
        "configuration",
        "cannot read no-such-file",
    );

    let cli = cluster.cli();
    refuse(&cli, BAD_OPTIONS);
    let [nobody] = free_ports(1).try_into().unwrap();
    let nobody = format!("127.0.0.1:{nobody}");
    for command in [["get", "/"], ["cluster", "status"]] {
        let ran = cli.run(&[&command[..], &["--timeout", "1", "--endpoints", &nobody]].concat());
        assert_eq!(ran.code, Some(3), "{ran}");
        assert_eq!(ran.error()["error"], "no-server-reachable", "{ran}");
        assert!(ran.stderr.contains(&nobody), "{ran}");
    }

    home.run(&["get", "/", "--endpoints", &nobody]).failed(
        2,
        "configuration",
        "no client certificate is configured: pass --ca",
    );
    // Without --endpoints, the message names the file that the addresses come from.
    other.cli().run(&["get", "/", "--timeout", "1"]).failed(
        3,
        "no-server-reachable",
        "cluster/context.toml",
    );

    // Neither side accepts certificates of another cluster.
    let theirs = |name: &str| other.folder().join(name);
    let stranger = cli
        .clone()
        .with("FOLKMOOT_CERTIFICATE", theirs("client.pem"))
        .with("FOLKMOOT_KEY", theirs("client.key"));
    stranger.run(&["get", "/"]).failed(
        3,
        "no-server-reachable",
        "the server rejected this client's certificate",
    );
    let misled = cli.clone().with("FOLKMOOT_CA", theirs("ca.pem"));
    misled.run(&["get", "/"]).failed(
        3,
        "no-server-reachable",
        "the server's certificate is not trusted",
    );
    // A server's certificate is not valid for a client, and the servers' port rejects clients.
    let folder = cluster.server_folder(1);
    let as_server = cli
        .clone()
        .with("FOLKMOOT_CERTIFICATE", folder.join("server.pem"))
        .with("FOLKMOOT_KEY", folder.join("server.key"));
    as_server.run(&["get", "/"]).failed(
        3,
        "no-server-reachable",
        "the server rejected this client's certificate",
    );
    let config = fs::read_to_string(folder.join("server.toml")).unwrap();
    let peer = config
        .lines()
        .find_map(|line| line.strip_prefix("listen = "))
        .unwrap();
    let peer = peer.trim_matches('"');
    cli.run(&["get", "/", "--endpoints", peer]).failed(
        3,
        "no-server-reachable",
        "this port does not accept clients",
    );
    // The cluster still works.
    assert_eq!(cli.ask(&["get", "/"])["path"], "/");
}

/// Returns all files below a directory, with their contents.
fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    let mut left = vec![directory.to_path_buf()];
    while let Some(directory) = left.pop() {
        for entry in fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                left.push(path);
            } else {
                files.insert(path.clone(), fs::read(path).unwrap());
            }
        }
    }
    files
}

/// Asserts that the files are the same. Prints only the paths of those that are not.
fn assert_same_files(directory: &Path, before: &BTreeMap<PathBuf, Vec<u8>>) {
    let after = files(directory);
    let changed: Vec<_> = before
        .keys()
        .chain(after.keys())
        .filter(|path| before.get(*path) != after.get(*path))
        .collect();
    assert!(changed.is_empty(), "changed: {changed:?}");
}

/// Writes a changed copy of the configuration of server 1, and returns its path.
fn configuration(cluster: &Cluster, name: &str, changes: &[(&str, &str)]) -> PathBuf {
    let directory = cluster.server_folder(1);
    let mut text = fs::read_to_string(directory.join("server.toml")).unwrap();
    for (from, to) in changes {
        assert!(text.contains(from), "{from:?} is not in {text}");
        text = text.replace(from, to);
    }
    let file = directory.join(format!("{name}.toml"));
    fs::write(&file, text).unwrap();
    file
}

/// Writes a copy of the configuration of server 1 with other ports.
fn with_other_ports(cluster: &Cluster, name: &str) -> PathBuf {
    let directory = cluster.server_folder(1);
    let text = fs::read_to_string(directory.join("server.toml")).unwrap();
    let listens = text.lines().filter(|line| line.starts_with("listen"));
    let changes: Vec<_> = listens
        .zip(free_ports(2))
        .map(|(line, port)| (line, format!("listen = \"127.0.0.1:{port}\"")))
        .collect();
    let changes: Vec<_> = changes
        .iter()
        .map(|(from, to)| (*from, to.as_str()))
        .collect();
    configuration(cluster, name, &changes)
}

#[test]
fn servers_that_cannot_start_report_why_and_change_nothing() {
    let mut ours = Cluster::start(1);
    let cli = ours.cli();
    for number in 0..20 {
        cli.run_ok(&["create", &format!("/n{number}"), "value"]);
    }

    let unknown = configuration(&ours, "unknown", &[("id = 1", "id = 1\nidd = 2")]);
    server(&unknown)
        .end()
        .failed(2, "configuration", "unknown field `idd`");
    server(&ours.folder().join("none.toml")).end().failed(
        2,
        "configuration",
        "cannot read the configuration",
    );
    ours.run_server(1).end().failed(
        1,
        "port-taken",
        "stop the process that uses it, or configure another port",
    );
    let other_ports = with_other_ports(&ours, "other-ports");
    server(&other_ports).end().failed(
        1,
        "data-dir-in-use",
        "in use by another process: stop it first",
    );
    // The running server is not affected.
    assert_eq!(cli.value("/n7"), "value");
    assert_eq!(ours.stop(1).code, Some(0));

    let before = files(&ours.data(1));
    let other = Cluster::init(3);
    let data = ours.data(1);
    let theirs = configuration(
        &other,
        "theirs",
        &[("data = \"data\"", &format!("data = {data:?}"))],
    );
    server(&theirs)
        .end()
        .failed(2, "other-cluster", "belongs to cluster");
    let other_ca = other.folder().join("ca.pem");
    let ca = configuration(
        &ours,
        "ca",
        &[("ca = \"ca.pem\"", &format!("ca = {other_ca:?}"))],
    );
    server(&ca).end().failed(1, "configuration", "server.pem");
    assert_same_files(&ours.data(1), &before);

    ours.start_server(1);
    ours.leader();
    assert_eq!(cli.value("/n7"), "value");
    a_damaged_log_is_not_changed(&mut ours);
}

/// Damages a byte in the middle of the log, in acknowledged entries that no other server has.
fn a_damaged_log_is_not_changed(cluster: &mut Cluster) {
    let cli = cluster.cli();
    for number in 0..10 {
        cli.run_ok(&["set", "/n1", &format!("{number}")]);
    }
    cluster.kill(1);
    let segment = newest_segment(&cluster.data(1).join("log"));
    let whole = fs::read(&segment).unwrap();
    let mut damaged = whole.clone();
    let used = 1 + whole.iter().rposition(|byte| *byte != 0).unwrap();
    let runs: Vec<_> = (4096..used)
        .step_by(4096)
        .filter(|at| whole[*at + 8..].starts_with(b"FMRN"))
        .collect();
    damaged[runs[runs.len() / 2] + 100] ^= 1;
    fs::write(&segment, damaged).unwrap();

    let before = files(&cluster.data(1));
    cluster
        .run_server(1)
        .end()
        .failed(1, "damaged", "leave the directory in place");
    assert_same_files(&cluster.data(1), &before);

    // The server starts again once the file is restored.
    fs::write(&segment, whole).unwrap();
    cluster.start_server(1);
    cluster.leader();
    assert_eq!(cli.value("/n1"), "9");
}

/// Returns the log segment with the most recent write.
fn newest_segment(log: &Path) -> PathBuf {
    let segments = files(log).into_iter();
    let used = segments.filter(|(_, bytes)| bytes.iter().skip(4096).any(|byte| *byte != 0));
    used.map(|(path, _)| path).max().unwrap()
}

/// A server that has lost its data may have forgotten its vote (rule R21). It gets a new one once
/// it has received everything (rule R46).
#[test]
fn r46_a_wiped_server_warns_and_votes_again() {
    let mut cluster = Cluster::start(3);
    let cli = cluster.cli();
    cli.run_ok(&["create", "/kept", "1"]);
    cluster.kill(3);
    fs::remove_dir_all(cluster.data(3)).unwrap();
    cluster.start_server(3);
    let warning = cluster
        .process(3)
        .note("a warning about the lost data", |line| {
            line.contains("was lost")
        });
    assert!(warning.contains("does not vote until"), "{warning}");
    cluster.leader_of(3);
    cli.run_ok(&["set", "/kept", "2"]);
    cluster.wait_for_agreement();
    assert_eq!(cluster.cli_of(3).value("/kept"), "2");

    // The wiped server and one other are a majority again.
    cluster.wait_for("a server that may vote", |statuses| {
        let wiped = statuses.iter().find(|status| status.server == 3)?;
        (wiped.role == "follower").then_some(())
    });
    cluster.wait_for_voters(&[1, 2, 3]);
    cluster.kill(1);
    cluster.leader_of(2);
    cli.run_ok(&["set", "/kept", "3"]);
}
