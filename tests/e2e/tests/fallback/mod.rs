//! Clients whose UDP is blocked, and the TCP port to which they fall back.

mod clients;
mod port;

use std::time::{Duration, Instant};

use folkmoot_client::{Client, ClientConfig, Transport};
use folkmoot_e2e::proxy::Proxy;
use folkmoot_e2e::{Cli, Cluster, wait_until};
use tokio::runtime::Runtime;

use crate::support::client_config;

fn config(cluster: &Cluster, forwarder: &Proxy) -> ClientConfig {
    let mut config = client_config(cluster);
    config.endpoints = vec![forwarder.endpoints()];
    // The server's own address would lead around the forwarder.
    config.learn_servers = false;
    config
}

fn through(cli: &Cli, forwarder: &Proxy) -> Cli {
    cli.clone()
        .with("FOLKMOOT_ENDPOINTS", forwarder.endpoints())
}

/// Returns a client that has connected over this transport `within` a time. A busy machine can delay
/// any one attempt, but it makes none faster.
fn connect(runtime: &Runtime, config: &ClientConfig, over: Transport, within: Duration) -> Client {
    let attempt = || {
        let began = Instant::now();
        let client = runtime.block_on(Client::connect(config.clone())).ok()?;
        (client.transport() == Some(over) && began.elapsed() < within).then_some(client)
    };
    wait_until("a connection", attempt, || format!("{over}, {within:?}"))
}
