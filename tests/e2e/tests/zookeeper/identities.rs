//! The identities of certificates and SASL users in roles (rule R54).

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;

use folkmoot_e2e::{Cluster, free_ports, wait_until};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use super::sasl::{USERS, authenticate, configured, session_of};
use super::wire::*;
use crate::rights::{apply, user};
use crate::support::words;

const TEAMS: &str = "
[role]
kafka = { members = ['zookeeper:sasl:kafka'], write = ['/zk/kafka'] }
shop = { members = ['shop/*'], write = ['/zk/shop'] }
any = { members = ['zookeeper:*'], write = ['/zk/any'] }
";
const NODES: [&str; 3] = ["/kafka", "/shop", "/any"];

/// Connects with the certificate `own.pem` and its key.
fn secure(
    cluster: &Cluster,
    address: &str,
    own: &Path,
) -> StreamOwned<ClientConnection, TcpStream> {
    let read = |file| CertificateDer::from_pem_file(file).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(read(cluster.folder().join("ca.pem"))).unwrap();
    let key = PrivateKeyDer::from_pem_file(own.with_extension("key")).unwrap();
    let config = ClientConfig::builder_with_provider(folkmoot_io::verifier::provider().into());
    let config = config.with_safe_default_protocol_versions().unwrap();
    let config = config.with_root_certificates(roots);
    let config = config.with_client_auth_cert(vec![read(own.with_extension("pem"))], key);
    let name = "server.folkmoot.internal".try_into().unwrap();
    StreamOwned::new(
        ClientConnection::new(config.unwrap().into(), name).unwrap(),
        dial(address),
    )
}

/// Returns the nodes that a client can read and write, after comparing each answer with that of `can-i`.
fn reach(
    cluster: &Cluster,
    identity: &str,
    client: &mut Connection<impl Read + Write>,
) -> Vec<&'static str> {
    let is_permitted = |node: &&str| {
        let asked = cluster.cli().run(&words(&format!(
            "auth can-i write /zk{node} --as {identity}"
        )));
        let refusal = (asked.json()["permitted"] == false).then_some(NO_AUTH);
        let read = client.ask(GET_DATA, body().text(node).flag(false));
        let written = client.ask(SET_DATA, body().text(node).text("").int(-1));
        assert_eq!(
            [read.err(), written.err()],
            [refusal; 2],
            "{identity} {node}"
        );
        refusal.is_none()
    };
    NODES.into_iter().filter(is_permitted).collect()
}

fn start_teams(cluster: Cluster) -> Cluster {
    let cluster = cluster.start_all();
    for node in NODES {
        cluster
            .cli()
            .run_ok(&["create", "--parents", &format!("/zk{node}")]);
    }
    apply(&cluster, TEAMS);
    cluster
}

#[test]
fn r54_a_certificate_has_one_identity_on_all_ports() {
    let ((cluster, _), foreign) = (configured(USERS, ""), Cluster::init(1));
    let both = [&cluster, &foreign].map(|it| std::fs::read(it.folder().join("ca.pem")).unwrap());
    std::fs::write(cluster.config(1).with_file_name("both.pem"), both.concat()).unwrap();
    let ports = free_ports(2);
    let [gateway, http] = [0, 1].map(|index| format!("127.0.0.1:{}", ports[index]));
    let table = |text: String| toml::Value::Table(toml::from_str(&text).unwrap());
    cluster.configure(1, |config| {
        let files = "certificate = 'server.pem'\nkey = 'server.key'\nca = 'both.pem'";
        let section = config["zookeeper"].as_table_mut().unwrap();
        section.insert(
            "tls".to_owned(),
            table(format!("listen = '{gateway}'\n{files}")),
        );
        let audit = cluster.folder().with_file_name("audit");
        let audit = format!("directory = '{}'\nevery_ms = 20", audit.display());
        config.insert("audit".to_owned(), table(audit));
        config.insert("http".to_owned(), table(format!("tls.listen = '{http}'")));
    });
    let cluster = start_teams(cluster);
    let (cli, native) = (cluster.cli(), user(&cluster, "shop/web", "web"));
    let own = cluster.folder().with_file_name("web").join("client");
    let open = |own: &Path| Connection::open(secure(&cluster, &gateway, own), NEW);
    let elsewhere = || {
        NODES.map(|node| {
            let (mut stream, mut status) = (secure(&cluster, &http, &own), [0; 12]);
            write!(
                stream,
                "GET /v1/nodes/zk{node} HTTP/1.1\r\nHost: localhost\r\n\r\n"
            )
            .unwrap();
            stream.read_exact(&mut status).unwrap();
            let reads = native.run(&["get", &format!("/zk{node}")]).code == Some(0);
            assert_eq!(&status[9..], if reads { b"200" } else { b"403" });
            reads
        })
    };

    // With a certificate, SASL counts only in access control lists.
    let mut web = open(&own).unwrap();
    authenticate(&mut web, "kafka", "kafka-secret").unwrap();
    assert_eq!(reach(&cluster, "shop/web", &mut web), ["/shop"]);
    assert_eq!(elsewhere(), [false, true, false]);
    let sessions = cli.text(&words("auth sessions"));
    assert!(
        sessions.contains("shop/web") && !sessions.contains("zookeeper"),
        "{sessions}"
    );
    assert!(String::from_utf8_lossy(&web.ask(WHO_AM_I, body()).unwrap().0).contains("CN=shop/web"));
    let mut shared = open(&cluster.folder().join("client")).unwrap();
    assert_eq!(reach(&cluster, "client", &mut shared), NODES);
    let mut other = open(&foreign.folder().join("client")).unwrap();
    assert_eq!(reach(&cluster, "zookeeper:CN=client", &mut other), ["/any"]);
    assert!(open(&cluster.config(1).with_file_name("server")).is_none());

    // A released document can name the subject.
    apply(
        &cluster,
        &TEAMS.replace("zookeeper:*", "zookeeper:CN=shop/web"),
    );
    web.ask(GET_DATA, body().text("/any").flag(false)).unwrap();
    assert_eq!(elsewhere(), [false, true, false]);
    let answer = native.run(&words("auth can-i read /zk/any")).stdout;
    assert!(
        answer.contains("has the member zookeeper:CN=shop/web"),
        "{answer}"
    );

    cli.run_ok(&words("auth revoke zookeeper:sasl:kafka"));
    assert_eq!(web.receive(), None);
    assert_eq!(
        authenticate(&mut open(&own).unwrap(), "kafka", "kafka-secret"),
        Err(AUTH_FAILED)
    );

    cli.run_ok(&words("auth revoke zookeeper:CN=shop/web"));
    assert!(open(&own).is_none());
    for identity in ["zookeeper:sasl:kafka", "shop/web"] {
        let show = || {
            cli.run(&words(&format!(
                "audit show audit --refused --identity {identity}"
            )))
        };
        let logged = || show().stdout.contains("\"connect\"").then_some(());
        wait_until("the refusal", logged, || show().to_string());
    }
}

/// Starts a server with an audit log, and no document. Its gateway trusts the CAs in `gateway.pem`.
/// Returns the addresses of the gateway and of HTTP, both with TLS.
fn start_secure() -> (Cluster, [String; 2]) {
    let ((cluster, _), ports) = (configured(USERS, ""), free_ports(2));
    let [gateway, http] = [0, 1].map(|index| format!("127.0.0.1:{}", ports[index]));
    let (own, audit) = (cluster.server_folder(1), cluster.folder().join("audit"));
    std::fs::copy(own.join("ca.pem"), own.join("gateway.pem")).unwrap();
    let table = |text: String| toml::Value::Table(toml::from_str(&text).unwrap());
    cluster.configure(1, |config| {
        let files = "certificate = 'server.pem'\nkey = 'server.key'\nca = 'gateway.pem'";
        let tls = table(format!("listen = '{gateway}'\n{files}"));
        let section = config["zookeeper"].as_table_mut().unwrap();
        section.insert("tls".to_owned(), tls);
        let audit = format!("directory = '{}'\nevery_ms = 20", audit.display());
        config.insert("audit".to_owned(), table(audit));
        config.insert("http".to_owned(), table(format!("tls.listen = '{http}'")));
    });
    (cluster.start_all(), [gateway, http])
}

#[test]
fn r57_a_resumed_session_has_no_refusal_in_the_audit_log() {
    let (cluster, [gateway, _]) = start_secure();
    let own = cluster.folder().join("client");
    let open = |hello| Connection::open(secure(&cluster, &gateway, &own), hello).unwrap();
    let first = open(NEW);
    let _resumed = open(first.hello);
    let show = || cluster.cli().run(&words("audit show cluster/audit"));
    let logged = || show().stdout.contains("resume-session").then_some(());
    wait_until("the line", logged, || show().to_string());
    let lines = show().stdout;
    assert!(!lines.contains("bad-arguments"), "{lines}");
}

#[test]
fn r57_each_port_audits_its_failed_logins() {
    let ((cluster, [gateway, http]), foreign) = (start_secure(), Cluster::init(1));
    let [own, other] = [&cluster, &foreign].map(|it| it.folder().join("client"));
    let cli = cluster.cli();
    cli.run_ok(&["create", "/a"]);
    let shown = || cli.run(&words("audit show cluster/audit --refused")).stdout;
    let wait_for = |operation: &str, count: usize| {
        let logged = || (shown().matches(operation).count() >= count).then_some(());
        wait_until(operation, logged, shown);
    };
    let request = |certificate: &Path, token: &str| {
        let mut stream = secure(&cluster, &http, certificate);
        let head = format!("Host: localhost\r\nAuthorization: Bearer {token}");
        write!(stream, "GET /v1/nodes/a HTTP/1.1\r\n{head}\r\n\r\n")?;
        stream.read_exact(&mut [0; 12])
    };

    // Probes are no logins.
    for address in [&http, &gateway] {
        let mut probe = dial(address);
        probe.write_all(b"GET /readyz HTTP/1.0\r\n\r\n").unwrap();
        let _ = probe.read_to_end(&mut Vec::new());
    }
    assert!(Connection::open(secure(&cluster, &gateway, &other), NEW).is_none());
    assert!(request(&other, "").is_err());
    wait_for("login-tls", 2);
    let stranger = cli
        .clone()
        .with("FOLKMOOT_CERTIFICATE", other.with_extension("pem"))
        .with("FOLKMOOT_KEY", other.with_extension("key"));
    assert_ne!(stranger.run(&words("ls / --timeout 2")).code, Some(0));
    wait_for("login-tls", 3);

    let token = format!("folkmoot_{}", "7".repeat(64));
    request(&own, &token).unwrap();
    request(&own, "guessed").unwrap();
    wait_for("login-token", 2);
    std::fs::write(cluster.folder().join("token"), &token).unwrap();
    assert_ne!(cli.run(&words("--key cluster/token ls /")).code, Some(0));
    wait_for("login-token", 3);

    let mut client = Connection::open(secure(&cluster, &gateway, &own), NEW).unwrap();
    assert_eq!(
        authenticate(&mut client, "kafka", "guessed"),
        Err(AUTH_FAILED)
    );
    wait_for("login-sasl", 1);
    let lines = shown();
    let mut handshakes = lines.lines().filter(|line| line.contains("login-tls"));
    assert!(
        handshakes.all(|line| line.contains("certificate")),
        "{lines}"
    );
    assert!(
        !lines.contains("guessed") && !lines.contains(&token),
        "{lines}"
    );
}

#[test]
fn a_removed_authority_that_the_gateway_still_trusts_is_a_problem() {
    let ((mut cluster, _), former) = (start_secure(), Cluster::init(1));
    let [own, other] =
        [&cluster, &former].map(|it| std::fs::read_to_string(it.folder().join("ca.pem")).unwrap());
    let [ca, gateway] = ["ca.pem", "gateway.pem"].map(|it| cluster.server_folder(1).join(it));
    for file in [&ca, &gateway] {
        std::fs::write(file, format!("{own}{other}")).unwrap();
    }
    let record = cluster.data(1).join("shared-authorities");
    let has_both = || std::fs::read_to_string(&record).ok()?.find(',');
    wait_until("the record", has_both, String::new);
    let _ = cluster.stop(1);
    std::fs::write(&ca, &own).unwrap();
    cluster.start_server(1);
    let message = cluster.wait_for_problem(1, "certificate", true);
    assert!(message.contains("gateway.pem"), "{message}");
    std::fs::write(&gateway, &own).unwrap();
    cluster.wait_for_problem(1, "certificate", false);
}

#[test]
fn r54_a_sasl_user_has_its_own_identity() {
    let (cluster, gateway) = configured(USERS, "");
    let (cluster, identity) = (start_teams(cluster), "zookeeper:sasl:kafka");
    let mut kafka = session_of(&gateway, "kafka");
    assert_eq!(reach(&cluster, identity, &mut kafka), ["/kafka"]);
    kafka.ask(CREATE, body().node("/kafka/broker", 1)).unwrap();
    let read = || body().text("/kafka/broker").flag(false);
    assert_eq!(session(&gateway).ask(GET_DATA, read()), Err(SASL_REQUIRED));
    assert_eq!(
        authenticate(&mut session(&gateway), "hbase", "hbase-secret"),
        Err(AUTH_FAILED)
    );
    let resume = || Connection::open(dial(&gateway), kafka.hello);
    let mut next = resume().unwrap();
    authenticate(&mut next, "kafka", "kafka-secret").unwrap();
    next.ask(GET_DATA, read()).unwrap();

    apply(&cluster, &TEAMS.replace("shop/*", "zookeeper"));
    let mut next = resume().unwrap();
    assert_eq!(reach(&cluster, "zookeeper", &mut next), ["/shop"]);
    authenticate(&mut next, "kafka", "kafka-secret").unwrap();
    assert_eq!(reach(&cluster, identity, &mut next), ["/kafka", "/shop"]);
    assert!(
        cluster
            .cli()
            .text(&words("auth sessions"))
            .contains(identity)
    );

    cluster.cli().run_ok(&["auth", "revoke", identity]);
    assert_eq!(next.receive(), None);
    assert!(resume().is_none());
    let login = authenticate(&mut session(&gateway), "kafka", "kafka-secret");
    assert_eq!(login, Err(AUTH_FAILED));
    session_of(&gateway, "hbase");
}

#[test]
fn r55_a_connection_counts_for_the_team_of_its_sasl_user() {
    let (cluster, gateway) = configured(USERS, "");
    let mut cluster = cluster.start_all();
    apply(&cluster, &TEAMS.replace("shop/*", "zookeeper:sasl:hbase"));
    cluster.process(1).limit_files(256);

    let open = |user: &str| {
        let mut client = session_of(&gateway, user);
        // The connection changes its team with the first frame after the login.
        client.send_with_id(PING_ID, PING, &body());
        client.receive().map(|_| client)
    };
    let mut crowd = Vec::new();
    let fill = || {
        crowd.extend(std::iter::from_fn(|| open("kafka")));
        (crowd.len() >= 126).then_some(())
    };
    wait_until("the share", fill, String::new);
    // Clients get 192 files, new ones 168, and a team three quarters of these.
    assert_eq!(crowd.len(), 126);
    let read = body().text("/shop").flag(false);
    assert_eq!(open("hbase").unwrap().ask(EXISTS, read), Err(NO_NODE));
    drop(crowd);
    wait_until("a free place", || open("kafka"), String::new);
}

#[test]
fn r81_a_restart_names_the_clients_of_http_and_zookeeper_that_it_would_lock_out() {
    let (cluster, _) = configured(USERS, "");
    let former = Cluster::init(1);
    let [own, other] =
        [&cluster, &former].map(|it| std::fs::read_to_string(it.folder().join("ca.pem")).unwrap());
    let [ca, gateway_ca] = ["ca.pem", "gateway.pem"].map(|it| cluster.server_folder(1).join(it));
    for file in [&ca, &gateway_ca] {
        std::fs::write(file, format!("{own}{other}")).unwrap();
    }
    let ports = free_ports(2);
    let [gateway, http] = [0, 1].map(|index| format!("127.0.0.1:{}", ports[index]));
    let table = |text: String| toml::Value::Table(toml::from_str(&text).unwrap());
    cluster.configure(1, |config| {
        let files = "certificate = 'server.pem'\nkey = 'server.key'\nca = 'gateway.pem'";
        let tls = table(format!("listen = '{gateway}'\n{files}"));
        config["zookeeper"]
            .as_table_mut()
            .unwrap()
            .insert("tls".to_owned(), tls);
        config.insert("http".to_owned(), table(format!("tls.listen = '{http}'")));
    });
    let cluster = cluster.start_all();
    let certificate = former.folder().join("client");

    let client = Connection::open(secure(&cluster, &gateway, &certificate), NEW).unwrap();
    std::fs::write(&gateway_ca, &own).unwrap();
    let message = cluster.wait_for_problem(1, "lock-out", true);
    assert!(message.contains("client at 127.0.0.1"), "{message}");
    drop(client);
    cluster.wait_for_problem(1, "lock-out", false);

    let mut watch = secure(&cluster, &http, &certificate);
    write!(watch, "GET /v1/watch/a HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
    let mut status = [0; 12];
    watch.read_exact(&mut status).unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");
    std::fs::write(&ca, &own).unwrap();
    cluster.wait_for_problem(1, "lock-out", true);
    drop(watch);
    cluster.wait_for_problem(1, "lock-out", false);
}
