//! Set-up that several tests share.

use std::env;

use folkmoot_client::{ClientConfig, ContextChoice};
use folkmoot_e2e::links::Links;
use folkmoot_e2e::network::{self, Host, Network};
use folkmoot_e2e::{Cli, Cluster, PATIENCE, Process, guest, wait_until};
use folkmoot_test_needs::{Need, available, path_with_sbin};
use serde_json::Value;
use tokio::runtime::{Builder, Runtime};

/// Runs the body of the test with this full name in a process that has its own network, mounts and
/// processes. Skips the test unless all needs are met.
pub(crate) fn in_namespaces(name: &str, needs: &[Need], body: impl FnOnce()) {
    const ISOLATED: &str = "FOLKMOOT_TEST_IS_ISOLATED";
    if env::var_os(ISOLATED).is_some() {
        network::run("ip link set lo up", "").unwrap();
        return body();
    }
    if !needs.iter().all(|need| available(*need)) {
        return;
    }
    let mut again = network::isolated();
    again.arg(env::current_exe().unwrap()).env(ISOLATED, "1");
    again.env("PATH", path_with_sbin()).args(["--exact", name]);
    let ran = Process::start(&mut again)
        .end_within(5 * PATIENCE)
        .succeeded();
    assert!(ran.stdout.contains("1 passed"), "{}", ran.stdout);
}

/// Creates hosts for a test that runs [`in_namespaces`], and links between them.
pub(crate) fn linked(hosts: &[Host]) -> Links {
    // `ip netns` keeps its files there.
    network::run("mount -t tmpfs run /run", "").unwrap();
    Network::create(hosts).unwrap();
    Links::between(hosts).unwrap()
}

/// Splits a command line whose arguments contain no spaces.
pub(crate) fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

/// Starts a command that runs a shell script, such as `lock /locks/a`.
pub(crate) fn start_script(cli: &Cli, command: &str, script: &str) -> Process {
    cli.start(&[&words(command)[..], &["--", "sh", "-c", script]].concat())
}

/// Runs `member join` with these arguments and an idle job, and waits until it has joined.
pub(crate) fn idle_member(cli: &Cli, arguments: &str) -> Process {
    let join = format!("member join {arguments}");
    let process = start_script(cli, &join, "echo joined; exec sleep 1000");
    process.line("a member that has joined", |line| line == "joined");
    process
}

/// Starts `folkmoot dev` with the first two ports, for peers and for clients.
pub(crate) fn start_dev(cli: &Cli, ports: &[u16], options: &[&str]) -> Process {
    let command = format!("dev --peer-port {} --client-port {}", ports[0], ports[1]);
    Process::start(cli.command(&words(&command)).args(options))
}

pub(crate) fn wait_until_ready(dev: Process) -> Process {
    // A busy machine needs long to compile all plugins.
    let is_ready = |line: &str| line.contains("is ready on");
    dev.note_within(10 * PATIENCE, "a cluster that is ready", is_ready);
    dev
}

/// Starts a cluster of one server, and mounts each of these guests at its path.
pub(crate) fn cluster_with(recipes: &[(&str, &str)]) -> Cluster {
    let cluster = Cluster::start(1);
    let cli = cluster.cli();
    for (plugin, mount) in recipes {
        let installed = cli.ask(&["plugin", "install", &guest(plugin).to_string_lossy()]);
        cli.run_ok(&["mount", "add", mount, installed["digest"].as_str().unwrap()]);
    }
    cluster
}

/// Returns a client of a server other than `dead`.
pub(crate) fn cli_without(cluster: &Cluster, dead: u64) -> Cli {
    cluster.cli_of(if dead == 1 { 2 } else { 1 })
}

/// Gives a stopped server new files, without starting it.
pub(crate) fn rebuild_files(cluster: &Cluster, server: u64) {
    let config = cluster.config(server).display().to_string();
    let rebuild = ["rebuild", "--config", &config, "--only-files"];
    cluster.cli().run_ok(&rebuild);
}

/// Waits until the backups at a place contain this zxid.
pub(crate) fn wait_for_archive(cli: &Cli, place: &str, zxid: u64) {
    let verify = || cli.run(&["backup", "verify", place]);
    let archived = || {
        let verified: Value = serde_json::from_str(&verify().stdout).ok()?;
        (verified["zxid"].as_u64()? >= zxid).then_some(())
    };
    wait_until("the archived write", archived, || verify().to_string());
}

/// Waits until the cluster has recorded the services of so many servers. Each report can take a zxid.
pub(crate) fn wait_for_services(cli: &Cli, servers: usize) {
    let read = || cli.run(&["get", "/folkmoot/cluster"]);
    let recorded = || {
        let node: Value = serde_json::from_str(&read().stdout).ok()?;
        let record: Value = serde_json::from_str(node["data"].as_str()?).ok()?;
        (record["expected"]["servers"].as_object()?.len() == servers).then_some(())
    };
    wait_until("the record of the services", recorded, || {
        read().to_string()
    });
}

/// Waits until the entry of a member in the list of the group `workers` meets a condition.
pub(crate) fn wait_for_member(cli: &Cli, id: &str, is: impl Fn(&Value) -> bool) {
    let list = || cli.ask(&["member", "list", "workers"]);
    let is_it = |member: &Value| member["id"] == id && is(member);
    let found = || list().as_array()?.iter().position(is_it);
    wait_until("a member's state", found, || format!("{id} in {}", list()));
}

/// Returns a field of `/proc/ID/stat` after the name, or none if the process is gone.
pub(crate) fn stat(process: u32, field: usize) -> Option<String> {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
    fields.nth(field).map(str::to_owned)
}

/// Returns the configuration with which the client library connects to a cluster.
pub(crate) fn client_config(cluster: &Cluster) -> ClientConfig {
    let choice = ContextChoice {
        context: Some(cluster.folder().join("context.toml")),
        ..ContextChoice::default()
    };
    choice.resolve().unwrap()
}

/// Applies an access document, and returns the configuration of a client that may only call.
pub(crate) fn caller_config(cluster: &Cluster) -> ClientConfig {
    crate::rights::apply(cluster, "[role.app]\nmembers = ['app']\ncall = ['/']");
    crate::rights::user(cluster, "app", "app");
    let choice = ContextChoice {
        context: Some(cluster.folder().with_file_name("app/context.toml")),
        ..ContextChoice::default()
    };
    choice.resolve().unwrap()
}

pub(crate) fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}
