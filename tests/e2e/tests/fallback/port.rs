//! The server's TCP port for clients.

use std::io::Read as _;
use std::net::{TcpListener, TcpStream};
use std::process::Command;

use folkmoot_client::{AttemptError, Client, ClientConfig, ConnectError, Transport};
use folkmoot_e2e::proxy::Proxy;
use folkmoot_e2e::{Cluster, PATIENCE, Process, monitor, wait_until};

use super::{config, connect, through};
use crate::rights::{apply, user};
use crate::support::{client_config, runtime, words};

/// Requests the API at a server's client port, with the shared certificate.
fn whoami(cluster: &Cluster, scheme: &str) -> String {
    let line = format!(
        "-q -s --noproxy * --cacert ca.pem --cert client.pem --key client.key --connect-to \
         server.folkmoot.internal::{} {scheme}://server.folkmoot.internal/v1/whoami",
        cluster.endpoint(1)
    );
    let mut curl = Command::new("curl");
    curl.current_dir(cluster.folder()).args(words(&line));
    Process::start(&mut curl).end().stdout
}

fn refusal(config: ClientConfig) -> AttemptError {
    match runtime().block_on(Client::connect(config)).err() {
        Some(ConnectError::NoServerReachable { mut attempts }) => attempts.remove(0).error,
        other => panic!("{other:?}"),
    }
}

#[test]
fn clients_have_the_same_identities_and_rights_as_over_quic() {
    let mut cluster = Cluster::init(1);
    let monitor = cluster.serve_monitor().remove(0);
    let cluster = cluster.start_all();
    let forwarder = Proxy::refusing_udp(&cluster.endpoint(1));
    assert_eq!(whoami(&cluster, "https"), "");
    apply(&cluster, "[role.app]\nmembers = ['app']\nread = ['/a']");
    let app = through(&user(&cluster, "app", "app"), &forwarder);
    let token = cluster.cli().ask(&words("auth token app --valid-for 1h"));
    let token = token["token"].as_str().unwrap();
    let with_token = through(&cluster.cli(), &forwarder).with("FOLKMOOT_TOKEN", token);
    for (cli, command, needed) in [
        (&app, "create /a", "(role app), but needs write"),
        (&with_token, "create /a", "(role app), but needs write"),
        (&app, "backup create a", "app needs read on cluster:backups"),
        (
            &through(&user(&cluster, "b", "b"), &forwarder),
            "get /a",
            "b has no role",
        ),
    ] {
        cli.run(&words(command)).failed(1, "access-denied", needed);
    }

    let watcher = app.start(&words("watch /a --session-timeout 300"));
    watcher.note("the watch", |line| line.starts_with("watching"));
    let metrics = || monitor::get(&monitor, "/metrics").unwrap().1;
    let wait_for = |expected| {
        let count = || monitor::value(&metrics(), "folkmoot_tcp_connections", &[]);
        wait_until(
            "the metric",
            || count().filter(|of| *of == expected),
            metrics,
        );
    };
    wait_for(1.0);
    cluster.cli().run_ok(&words("auth revoke app/client.key"));
    watcher.end().failed(1, "access-denied", "revoked key");
    wait_for(0.0);

    let (own, other) = (config(&cluster, &forwarder), Cluster::init(1));
    let read = |file| std::fs::read(cluster.server_folder(1).join(file)).unwrap();
    let foreign = client_config(&other);
    for (certificate, key) in [
        (foreign.certificate, foreign.key),
        (read("server.pem"), read("server.key")),
    ] {
        let error = refusal(ClientConfig {
            certificate,
            key,
            ..own.clone()
        });
        assert!(
            matches!(error, AttemptError::CertificateRefused { .. }),
            "{error}"
        );
    }
    let error = refusal(ClientConfig {
        ca: foreign.ca,
        ..own
    });
    assert!(matches!(error, AttemptError::NotTrusted { .. }), "{error}");
}

#[test]
fn the_port_is_shared_with_http_and_yielded_to_others() {
    let (mut cluster, runtime) = (Cluster::init(1), runtime());
    let (address, forwarder) = (
        cluster.endpoint(1),
        Proxy::refusing_udp(&cluster.endpoint(1)),
    );
    let taken = TcpListener::bind(&address).unwrap();
    cluster.start_server(1);
    (cluster.process(1)).note("the warning", |line| line.contains("client.tcp = false"));
    cluster.cli().run_ok(&["create", "/a"]);
    drop(taken);

    for (scheme, key, protocol) in [("http", "listen", 1), ("https", "tls.listen", 3)] {
        cluster.kill(1);
        let keys = format!("protocol = {protocol}\nhttp.{key} = '{address}'");
        cluster.configure(1, |config| {
            config.extend(keys.parse::<toml::Table>().unwrap())
        });
        cluster.start_server(1);
        let client = connect(
            &runtime,
            &config(&cluster, &forwarder),
            Transport::Tcp,
            PATIENCE,
        );
        runtime.block_on(async {
            client
                .open_session()
                .await
                .unwrap()
                .get("/a")
                .await
                .unwrap()
        });
        let answer = whoami(&cluster, scheme);
        assert!(
            answer.contains("unauthenticated") || answer.contains("identity"),
            "{answer}"
        );
    }

    cluster.kill(1);
    cluster.configure(1, |config| {
        let client = config["client"].as_table_mut().unwrap();
        client.insert("tcp".to_owned(), false.into());
    });
    cluster.start_server(1);
    let error = refusal(config(&cluster, &forwarder)).to_string();
    assert!(
        error.contains("this port does not accept clients"),
        "{error}"
    );
}

#[test]
fn connections_without_a_hello_are_closed_and_keep_nobody_out() {
    let (cluster, runtime) = (Cluster::start(1), runtime());
    let open = |_| TcpStream::connect(cluster.endpoint(1)).unwrap();
    // This is more than the server accepts at a time.
    let idle: Vec<_> = (0..520).map(open).collect();
    let forwarder = Proxy::refusing_udp(&cluster.endpoint(1));
    connect(
        &runtime,
        &config(&cluster, &forwarder),
        Transport::Tcp,
        PATIENCE,
    );
    for mut stream in idle {
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        assert_eq!(stream.read(&mut [0]).unwrap(), 0);
    }
}
