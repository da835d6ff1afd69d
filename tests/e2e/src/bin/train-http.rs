//! The load over HTTPS for the profile of `cargo xtask release`. Its clients follow
//! `docs/use/http-clients.md`, like those for Go, Java and TypeScript.

#![allow(
    clippy::indexing_slicing,
    reason = "a missing key of JSON reads as null"
)]

use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use clap::Parser;
use folkmoot_e2e::http::RUNTIME;
use folkmoot_e2e::{Cluster, PATIENCE, use_folkmoot};
use reqwest::{Certificate, Identity, Method};
use serde_json::{Value, json};
use tokio::task::JoinSet;

const SERVERS: [u64; 3] = [1, 2, 3];
/// For each client of a server, whether it uses HTTP/2 instead of HTTP/1.1.
const USES_HTTP2: [bool; 4] = [true, true, true, false];
/// The name that the certificates of all servers have.
const SERVER_NAME: &str = "server.folkmoot.internal";
const SESSION_TIMEOUT_MS: u64 = 20_000;
/// The node that all clients write and watch.
const SHARED: &str = "/shared";
/// The number of a client's own writes, each with its reads, for each lock.
const WRITES_PER_LOCK: usize = 4;

/// Run three servers on loopback under reads, writes, locks and watches over HTTPS
#[derive(Parser)]
struct Arguments {
    /// Run this binary
    #[arg(long)]
    folkmoot: PathBuf,
    /// Keep up the load for this number of seconds
    #[arg(long)]
    seconds: u64,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    use_folkmoot(&arguments.folkmoot);
    let mut cluster = start_cluster()?;
    let end = Instant::now() + Duration::from_secs(arguments.seconds);
    let rounds = RUNTIME.block_on(load(&cluster, end))?;
    eprintln!("{rounds} rounds over HTTPS");
    // A killed server writes no profile.
    for id in SERVERS {
        let _ = cluster.stop(id).succeeded();
    }
    Ok(())
}

fn start_cluster() -> Result<Cluster> {
    let cluster = Cluster::init(SERVERS.len());
    for id in SERVERS {
        let section = format!("tls.listen = '{}'", cluster.endpoint(id));
        let section: toml::Table = toml::from_str(&section)?;
        cluster.configure(id, |config| {
            _ = config.insert("http".into(), section.into());
        });
    }
    let cluster = cluster.start_all();
    let cli = cluster.cli();
    cli.install("lock");
    cli.run_ok(&["mount", "add", "/locks", "lock"]);
    cli.run_ok(&["create", SHARED]);
    Ok(cluster)
}

/// Runs all clients until `end`, and returns the number of their rounds.
async fn load(cluster: &Cluster, end: Instant) -> Result<u64> {
    let _ = folkmoot_io::verifier::provider().install_default();
    let mut clients = JoinSet::new();
    for id in SERVERS {
        for uses_http2 in USES_HTTP2 {
            let connection = Connection::new(cluster, id, uses_http2)?;
            let number = clients.len();
            clients.spawn(run_client(connection, number, end));
        }
    }
    let mut rounds = 0;
    while let Some(ended) = clients.join_next().await {
        rounds += ended??;
    }
    Ok(rounds)
}

async fn run_client(connection: Connection, number: usize, end: Instant) -> Result<u64> {
    let mut session = Session::open(connection).await?;
    let node = format!("/v1/nodes/client-{number}");
    let value = json!({"data": "x".repeat(128)});
    let write = json!({"method": "PUT", "path": format!("{node}?create=true"), "body": value});
    // Two clients share each lock, so that some holds wait.
    let lock = json!({"mount": "/locks", "argument": {"name": format!("lock-{}", number / 2)}});
    let reads = [node.clone(), format!("{node}?stale=true")];
    let shared = format!("/v1/nodes{SHARED}");
    let mut rounds = 0;
    loop {
        for _ in 0..WRITES_PER_LOCK {
            session.carry_out("write", &write).await?;
            for path in &reads {
                session.send(Method::GET, path, None).await?;
            }
        }
        session.carry_out("hold", &lock).await?;
        // Scripts write without a session.
        let connection = &session.connection;
        connection
            .send(Method::PUT, &shared, None, Some(&value))
            .await?;
        rounds += 1;
        if Instant::now() >= end {
            session.send(Method::DELETE, "/v1/session", None).await?;
            return Ok(rounds);
        }
    }
}

/// A lasting connection to one server. `folkmoot_e2e::http` connects for each request, so its
/// profile would consist of handshakes.
struct Connection {
    client: reqwest::Client,
    url: String,
}

impl Connection {
    fn new(cluster: &Cluster, id: u64, uses_http2: bool) -> Result<Self> {
        let read = |name: &str| {
            fs::read(cluster.folder().join(name)).with_context(|| format!("cannot read {name}"))
        };
        let identity = [read("client.pem")?, read("client.key")?].concat();
        let address: SocketAddr = cluster.endpoint(id).parse()?;
        let builder = reqwest::Client::builder()
            .no_proxy()
            .timeout(PATIENCE)
            .resolve(SERVER_NAME, address)
            .tls_certs_only(Certificate::from_pem_bundle(&read("ca.pem")?)?)
            .identity(Identity::from_pem(&identity)?);
        let builder = match uses_http2 {
            true => builder.http2_prior_knowledge(),
            false => builder.http1_only(),
        };
        Ok(Self {
            client: builder.build()?,
            url: format!("https://{SERVER_NAME}:{}", address.port()),
        })
    }

    /// Returns the body of the response, which must be a success.
    async fn send(
        &self,
        method: Method,
        path: &str,
        session: Option<&str>,
        body: Option<&Value>,
    ) -> Result<Value> {
        let mut request = self.client.request(method, format!("{}{path}", self.url));
        if let Some(session) = session {
            request = request.header("folkmoot-session", session);
        }
        if let Some(body) = body {
            request = request.header("content-type", "application/json");
            request = request.body(body.to_string());
        }
        let response = request.send().await?;
        let status = response.status();
        let text = response.text().await?;
        ensure!(status.is_success(), "{path} failed with {status}: {text}");
        Ok(serde_json::from_str(&text)?)
    }
}

/// A session with one watch, and one wish at a time.
struct Session {
    connection: Connection,
    header: String,
    /// The last version that a wish has got.
    version: u64,
    answered: u64,
    seen: Value,
    watch: Value,
    lease_due: Instant,
}

impl Session {
    async fn open(connection: Connection) -> Result<Self> {
        let body = json!({"timeout_ms": SESSION_TIMEOUT_MS});
        let opened = connection
            .send(Method::POST, "/v1/sessions", None, Some(&body))
            .await?;
        let header = opened["session"].as_str();
        Ok(Self {
            connection,
            header: header.context("the response lacks the session")?.to_owned(),
            version: 0,
            answered: 0,
            seen: json!(0),
            watch: json!({"id": 1, "path": SHARED, "data": true, "snapshot": true}),
            lease_due: Instant::now(),
        })
    }

    async fn send(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Value> {
        let session = Some(self.header.as_str());
        self.connection.send(method, path, session, body).await
    }

    /// Follows a new wish to its end. Gives it up as soon as it is held.
    async fn carry_out(&mut self, kind: &str, subject: &Value) -> Result<()> {
        self.version += 1;
        let mut wish = json!({"id": self.version, "version": self.version, kind: subject});
        loop {
            let response = self.sync(&wish).await?;
            let Some(news) = response["wishes"].get(0) else {
                continue;
            };
            let has_failed = news["status"].as_u64().is_some_and(|status| status >= 300);
            ensure!(!has_failed, "{wish} failed: {news}");
            if news["forget"] == true {
                return Ok(());
            }
            wish["mark"] = news["mark"].clone();
            let gives_up = news["state"] == "held" && wish["wanted"] != false;
            if gives_up {
                wish["wanted"] = false.into();
            }
            if (gives_up || news["again"] == true) && self.version <= self.answered {
                self.version += 1;
                wish["version"] = self.version.into();
            }
        }
    }

    /// Sends the wish, and applies all of the response except the wish's news.
    async fn sync(&mut self, wish: &Value) -> Result<Value> {
        let sent = Instant::now();
        let wait_ms = self.lease_due.saturating_duration_since(sent).as_millis() as u64;
        let body = json!({
            "answered": self.answered, "seen": self.seen, "wait_ms": wait_ms,
            "wishes": [wish], "watches": [self.watch],
        });
        let response = self
            .send(Method::POST, "/v1/session/sync", Some(&body))
            .await?;
        let number = |key: &str| {
            let number = response[key].as_u64();
            number.with_context(|| format!("the response lacks `{key}`: {response}"))
        };
        self.answered = number("answered")?;
        let lease_due = sent + Duration::from_millis(number("next_ms")?);
        self.lease_due = self.lease_due.max(lease_due);
        self.seen = response["seen"].clone();
        if let Some(entry) = response["watches"].get(0) {
            ensure!(entry["error"].is_null(), "the watch has ended: {entry}");
            self.watch["mark"] = entry["mark"].clone();
        }
        Ok(response)
    }
}
