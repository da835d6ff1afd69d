//! Credentials, other web sites, and the limits of connections and requests.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::Command;

use folkmoot_e2e::{Cluster, PATIENCE, Process, free_ports, wait_until};
use folkmoot_test_needs::{Need, available};
use serde_json::{Value, json};

use super::support::{Http, RUNTIME, cluster, token};
use crate::rights::{apply, user};
use crate::support::words;

const WHOAMI: &str = "/v1/whoami";
const PAY: &str = "[role.pay]\nmembers = ['pay/*']\nmanage = ['/teams/pay']\n";

#[test]
fn a_port_opens_only_when_it_is_configured() {
    let cluster = Cluster::init(1);
    cluster.configure(1, |config| {
        let client = config["client"].as_table_mut().unwrap();
        client.insert("tcp".to_owned(), false.into());
    });
    let mut cluster = cluster.start_all();
    let taken = TcpListener::bind(cluster.endpoint(1)).unwrap();
    cluster.kill(1);
    cluster.serve_http("");
    let ran = cluster.run_server(1).end();
    ran.failed(1, "port-taken", "http.listen");
    drop(taken);
    cluster.start_server(1);
    let refused = Http::of(&cluster, 1).get(WHOAMI);
    assert_eq!(refused.headers["www-authenticate"], "Bearer");
    refused.refused(401, "unauthenticated");
}

#[test]
fn certificates_and_tokens_prove_identities_until_they_are_revoked() {
    let cluster = Cluster::init(1);
    let port = free_ports(1)[0];
    cluster.serve_http(&format!("tls.listen = '127.0.0.1:{port}'"));
    let cluster = cluster.start_all();
    apply(&cluster, PAY);
    user(&cluster, "pay/api", "api");
    user(&cluster, "shop/web", "web");
    let curl = |options: &str| {
        let host = format!("server.folkmoot.internal:{port}");
        let line = format!(
            "-q -s --noproxy * --cacert cluster/ca.pem --resolve {host}:127.0.0.1 {options} \
             https://{host}{WHOAMI}"
        );
        let mut curl = Command::new("curl");
        curl.current_dir(cluster.folder().with_file_name(""));
        let ran = Process::start(curl.args(words(&line))).end();
        serde_json::from_str(&ran.stdout).unwrap_or(Value::Null)
    };
    let refusal = |options: &str| curl(options)["error"]["message"].to_string();
    let api = "--cert api/client.pem --key api/client.key";
    let http2 = available(Need::CurlWithHttp2).then_some("--http2");
    for version in ["--http1.1", "--tls-max 1.2"].into_iter().chain(http2) {
        assert_eq!(curl(&format!("{api} {version}"))["identity"], "pay/api");
    }
    let bearer = format!("--oauth2-bearer {}", token(&cluster, "pay/ann"));
    assert_eq!(curl(&bearer)["identity"], "pay/ann");
    assert!(refusal("").contains("has no credential"));
    assert!(refusal("--oauth2-bearer secret").contains("invalid token"));
    assert!(refusal("--cert web/client.pem --key web/client.key").contains("has no role"));
    let of_server = "--cert cluster/server-1/server.pem --key cluster/server-1/server.key";
    assert_eq!(curl(of_server), Value::Null);

    let revoke = format!("auth revoke api/client.pem {}", words(&bearer)[1]);
    cluster.cli().run_ok(&words(&revoke));
    assert!(refusal(api).contains("revoked key"));
    assert!(refusal(&bearer).contains("not in the access document"));

    user(&cluster, "pay/job", "job");
    let bearer = format!("--oauth2-bearer {}", token(&cluster, "pay/job"));
    let proofs = ["--cert job/client.pem --key job/client.key", &bearer];
    for proof in proofs {
        assert_eq!(curl(proof)["identity"], "pay/job");
    }
    cluster.cli().run_ok(&words("auth revoke pay/job"));
    for refusal in proofs.map(refusal) {
        assert!(refusal.contains("pay/job is revoked"), "{refusal}");
    }
}

#[test]
fn a_connection_ends_with_its_certificate() {
    let cluster = Cluster::init(1);
    let port = free_ports(1)[0];
    cluster.serve_http(&format!("tls.listen = '127.0.0.1:{port}'"));
    let mut cluster = cluster.start_all();
    apply(&cluster, PAY);
    let curl = |user: &str, path: &str| {
        let host = format!("server.folkmoot.internal:{port}");
        let line = format!(
            "-q -si --http1.1 --noproxy * --cacert cluster/ca.pem --resolve {host}:127.0.0.1 \
             --cert {user}/client.pem --key {user}/client.key https://{host}{path}"
        );
        let mut curl = Command::new("curl");
        curl.current_dir(cluster.folder().with_file_name(""));
        Process::start(curl.args(words(&line))).end().stdout
    };
    user(&cluster, "shop/web", "web");
    let refused = curl("web", WHOAMI);
    assert!(refused.contains("connection: close"), "{refused}");
    assert!(refused.contains("has no role"), "{refused}");

    // On a busy machine, a certificate can expire before the watch begins.
    let watched = [3, 8, 20].into_iter().find_map(|seconds| {
        let out = format!("api-{seconds}");
        let issue = format!("certificate client --name pay/api --valid-for {seconds}s --out {out}");
        cluster.cli().run_ok(&words(&issue));
        let text = curl(&out, "/v1/watch/teams/pay?snapshot=true");
        text.contains("event: snapshot").then_some((out, text))
    });
    let (expired, watched) = watched.unwrap();
    assert!(!watched.contains("event: end"), "{watched}");

    // The operator learns the reason, and so does a client that returns with the same certificate.
    let again = || curl(&expired, WHOAMI);
    let is_told = || again().contains("expired certificate").then_some(());
    wait_until("a refusal", is_told, again);
    cluster.process(1).note("the reason", |line| {
        line.contains("its client certificate has expired")
    });
}

#[test]
fn r54_a_read_that_has_begun_ends_with_the_revocation() {
    let cluster = Cluster::init(1);
    cluster.serve_http("");
    let cluster = cluster.start_all();
    apply(&cluster, PAY);
    let token = token(&cluster, "pay/ann");
    let send = |headers: &str| {
        let mut stream = TcpStream::connect(cluster.endpoint(1)).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        let head = "GET /v1/raw/teams/pay HTTP/1.1\r\nHost: localhost";
        let request = format!("{head}\r\nAuthorization: Bearer {token}\r\n{headers}\r\n");
        stream.write_all(request.as_bytes()).unwrap();
        stream
    };
    let expect = |stream: &mut TcpStream, text: &str| {
        let mut bytes = vec![0; text.len()];
        stream.read_exact(&mut bytes).unwrap();
        assert_eq!(String::from_utf8_lossy(&bytes), text);
    };
    expect(&mut send(""), "HTTP/1.1 404");

    // The server asks for the body once it has admitted the request.
    let mut read =
        send("Expect: 100-continue\r\nContent-Type: application/json\r\nContent-Length: 2\r\n");
    expect(&mut read, "HTTP/1.1 100 Continue\r\n\r\n");
    cluster.cli().run_ok(&words("auth revoke pay/ann"));
    read.write_all(b"{}").unwrap();
    expect(&mut read, "HTTP/1.1 401");
}

#[test]
fn r54_the_events_of_a_map_end_with_the_revocation() {
    let cluster = Cluster::init(1);
    cluster.serve_http("");
    let cluster = cluster.start_all();
    let cli = cluster.cli();
    cli.run_ok(&words("partition create g --ranges 1"));
    apply(
        &cluster,
        "[role.pay]\nmembers = ['pay/*']\nread = ['group:g']\n",
    );
    let http = Http::of(&cluster, 1).with_token(&token(&cluster, "pay/ann"));
    let request = http.request("GET", "/v1/groups/g/map/events", &Value::Null);
    let events = RUNTIME.block_on(async { request.timeout(PATIENCE).send().await });
    let events = events.unwrap().error_for_status().unwrap();

    cli.run_ok(&words("auth revoke pay/ann"));
    let text = RUNTIME.block_on(events.text()).unwrap();
    let (_, end) = text.split_once("event: end").expect("a last event");
    assert!(end.contains("unauthenticated"), "{text}");
}

#[test]
fn new_connections_get_a_renewed_certificate() {
    let (cluster, other) = (Cluster::init(1), Cluster::init(1));
    let port = free_ports(1)[0];
    let show = |of: &Cluster| {
        for kind in ["pem", "key"] {
            let from = of.server_folder(1).join(format!("server.{kind}"));
            std::fs::copy(from, cluster.server_folder(1).join(format!("web.{kind}"))).unwrap();
        }
    };
    show(&cluster);
    cluster.serve_http(&format!(
        "tls = {{ listen = '127.0.0.1:{port}', certificate = 'web.pem', key = 'web.key' }}"
    ));
    let is_signed_by = |of: &Cluster| {
        let host = format!("server.folkmoot.internal:{port}");
        let line = format!(
            "-q -sf --noproxy * --cacert ca.pem --resolve {host}:127.0.0.1 \
             https://{host}/v1/openapi.json"
        );
        let mut curl = Command::new("curl");
        let ran = Process::start(curl.current_dir(of.folder()).args(words(&line))).end();
        ran.stdout.contains("openapi").then_some(())
    };
    let _server = cluster.run_server(1);
    wait_until("HTTP", || is_signed_by(&cluster), String::new);
    assert_eq!(is_signed_by(&other), None);
    show(&other);
    wait_until("the new certificate", || is_signed_by(&other), String::new);
}

#[test]
fn a_request_for_another_cluster_has_no_effect_and_can_be_repeated_elsewhere() {
    let cluster = cluster(1);
    let http = Http::of(&cluster, 1);
    let own = http.get("/v1/whoami").ok()["cluster"].take();
    let create = |http: Http| http.send("POST", "/v1/nodes/a", json!({"data": "one"}));

    let misdirected = http.with("folkmoot-cluster", "0".repeat(32));
    let error = create(misdirected.with_token("of another cluster"));
    let error = error.refused(503, "no-server-reachable");
    assert_eq!(error["retryable"], true);
    assert_eq!(error["outcome_unknown"], false);
    create(misdirected).refused(503, "no-server-reachable");
    create(http.with("folkmoot-cluster", "ours")).refused(400, "bad-request");

    create(http.with("folkmoot-cluster", own.as_str().unwrap())).ok();
}

#[test]
fn other_web_sites_cannot_use_the_access_of_a_browser() {
    let cluster = Cluster::init(1);
    cluster.serve_http("anonymous = 'client'\nhosts = ['proxy.example']");
    let cluster = cluster.start_all();
    let http = Http::of(&cluster, 1);
    for (name, value) in [
        ("sec-fetch-site", "same-origin"),
        ("sec-fetch-site", "none"),
        ("origin", &cluster.url(1)),
        ("host", "localhost:1"),
        ("host", "[::1]"),
        ("host", "Proxy.example"),
    ] {
        assert_eq!(http.with(name, value).get(WHOAMI).ok()["anonymous"], true);
    }
    for (name, value) in [
        ("sec-fetch-site", "cross-site"),
        ("sec-fetch-site", "same-site"),
        ("origin", "http://127.0.0.1:1"),
        ("origin", "null"),
    ] {
        let answer = http.with(name, value).get(WHOAMI);
        assert!(!answer.headers.contains_key("access-control-allow-origin"));
        answer.refused(403, "other-site");
    }
    for rebound in ["other.example", "localhost.other.example"] {
        let answer = http.with("host", rebound).get(WHOAMI);
        answer.refused(401, "unauthenticated");
    }
    let form = "content-type: text/plain\r\ncontent-length: 2\r\nconnection: close\r\n\r\n{}";
    assert!(rest(begin(&cluster, form)).starts_with("HTTP/1.1 415"));
    // A wrong token must not fall back to the anonymous identity.
    let wrong = http.with_token(&format!("folkmoot_{}", "0".repeat(64)));
    wrong.get(WHOAMI).refused(401, "unauthenticated");
}

/// Sends the first lines of a request, and then `more`.
fn begin(cluster: &Cluster, more: &str) -> TcpStream {
    let mut stream = TcpStream::connect(cluster.endpoint(1)).unwrap();
    write!(stream, "GET {WHOAMI} HTTP/1.1\r\nhost: localhost\r\n{more}").unwrap();
    stream
}

/// Reads until the server closes the connection.
fn rest(mut stream: TcpStream) -> String {
    stream.set_read_timeout(Some(PATIENCE / 2)).unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    text
}

#[test]
fn large_slow_and_idle_requests_are_refused_while_others_are_served() {
    let cluster = cluster(1);
    let json = "content-type: application/json\r\n";
    let silent = TcpStream::connect(cluster.endpoint(1)).unwrap();
    let slow_head = begin(&cluster, "accept: ");
    let slow_body = begin(&cluster, &format!("{json}content-length: 9\r\n\r\n{{"));

    let http = Http::of(&cluster, 1);
    let largest = 10 << 20;
    http.send("GET", WHOAMI, json!("x".repeat(largest - 2)))
        .ok();
    let announced = format!("{json}content-length: {}\r\n\r\n", largest + 1);
    assert!(rest(begin(&cluster, &announced)).starts_with("HTTP/1.1 413"));
    let chunk = format!("{:x}\r\n{}", largest + 1, "x".repeat(largest + 1));
    let chunked = format!("{json}transfer-encoding: chunked\r\n\r\n{chunk}");
    assert!(rest(begin(&cluster, &chunked)).starts_with("HTTP/1.1 413"));
    let long = http.get(&"/x".repeat(2000)).refused(404, "no-route");
    assert!(long.to_string().len() < 300, "{long}");
    http.get("/v1/nothing").refused(404, "no-route");
    http.send("PUT", WHOAMI, json!({})).refused(405, "no-route");

    assert_eq!([silent, slow_head].map(rest), ["", ""]);
    assert!(rest(slow_body).starts_with("HTTP/1.1 408"));
}

#[test]
fn a_flood_costs_only_its_own_credential() {
    let cluster = Cluster::init(1);
    cluster.serve_http("anonymous = 'client'\nrequests_per_second_max = 2");
    let cluster = cluster.start_all();
    apply(&cluster, PAY);
    let http = Http::of(&cluster, 1);
    let other = http.with_token(&token(&cluster, "pay/api"));
    let flood = || Some(http.get(WHOAMI)).filter(|answer| answer.status != 200);
    let refused = wait_until("a refusal", flood, String::new);
    assert_eq!(refused.headers["retry-after"], "1");
    assert_eq!(refused.refused(429, "too-many-requests")["retryable"], true);
    let heartbeat = http.send("POST", "/v1/session/heartbeat", Value::Null);
    assert_eq!(heartbeat.status, 400, "it names no session: {heartbeat:?}");
    assert_eq!(other.get(WHOAMI).ok()["identity"], "pay/api");
}

#[test]
fn the_clients_of_all_listeners_together_leave_the_server_its_own_files() {
    let mut cluster = Cluster::init(1);
    cluster.serve_http("anonymous = 'client'");
    let gateway = cluster.serve_zookeeper().remove(0);
    let mut cluster = cluster.start_all();
    cluster.process(1).limit_files(400);

    let crowd = Vec::from_iter((0..320).map(|_| TcpStream::connect(&gateway).unwrap()));
    let problem = cluster.wait_for_problem(1, "connections", true);
    assert!(problem.contains("its other open files"), "{problem}");
    let mut answer = String::new();
    let mut late = TcpStream::connect(cluster.endpoint(1)).unwrap();
    late.set_read_timeout(Some(PATIENCE)).unwrap();
    late.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 503"), "{answer}");
    assert!(answer.contains("too-many-connections"), "{answer}");
    cluster.cli().run_ok(&["create", "/written"]);

    for mut socket in crowd {
        let _ = socket.shutdown(std::net::Shutdown::Write);
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        let _ = socket.read(&mut [0]);
    }
    assert_eq!(Http::of(&cluster, 1).get(WHOAMI).ok()["identity"], "client");
}
