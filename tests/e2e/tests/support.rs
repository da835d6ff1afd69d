//! Set-up that several tests share.

use folkmoot_client::{ClientConfig, ContextChoice};
use folkmoot_e2e::{Cli, Cluster, Process};
use tokio::runtime::{Builder, Runtime};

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

/// Returns the configuration with which the client library connects to a cluster.
pub(crate) fn client_config(cluster: &Cluster) -> ClientConfig {
    let choice = ContextChoice {
        context: Some(cluster.folder().join("context.toml")),
        ..ContextChoice::default()
    };
    choice.resolve().unwrap()
}

pub(crate) fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}
