//! `cargo xtask compare --answers`: sends the same random requests to ZooKeeper and to the gateway of
//! Folkmoot, and prints where the answers or the events differ.
//!
//! Three clients of one server take turns. After each write, all of them send a ping, because events
//! come before its reply. Zxids and session ids are replaced by the steps that created them, and
//! times are ignored. The zxid of an event is compared by its distance from that of the step.
//!
//! `setWatches` names only nodes that its client may read. ZooKeeper sends the missed events of all
//! others, too, and the gateway does not. A one-shot watch that has met a change of an unreadable node
//! is gone in ZooKeeper, but can still be checked and removed in the gateway.

mod requests;
mod sizes;

use std::collections::{BTreeSet, HashMap};
use std::fmt::Write as _;
use std::iter::repeat;
use std::path::Path;

use anyhow::{Context as _, Result, bail};
use bytes::{Buf as _, Bytes};
use folkmoot_e2e::Cluster;
use folkmoot_e2e::zookeeper::*;

use crate::other::{CONTAINER_CHECK_MS, Other, Program};
use crate::servers::{Servers as _, directory};
use crate::zookeeper::take_text;
use requests::{Choices, Request};

const CLIENTS: usize = 3;
/// The number of differences after which the comparison ends.
const DIFFERENCES_MAX: usize = 20;
/// The characters of a request or an answer that are printed.
const SHOWN_MAX: usize = 400;
/// Marks the answer that there is no watch, where the client has received no event for it.
const NO_EVENT: &str = " without an event";

/// One of the two systems, with its clients.
struct System {
    endpoint: String,
    clients: Vec<Client>,
    /// The step in which each zxid appeared, and the zxid after each step.
    steps: HashMap<i64, usize>,
    zxids: Vec<i64>,
}

struct Client {
    connection: Connection,
    /// Events since the last look, with their zxids.
    events: Vec<(String, i64)>,
    /// The paths at which a one-shot watch can be left, of the node (2) or of its children (1).
    watches: BTreeSet<(String, i32)>,
}

impl Client {
    fn connect(endpoint: &str, hello: Hello) -> Result<Self> {
        Ok(Self {
            connection: Connection::open(dial(endpoint), hello).context("no session")?,
            events: Vec::new(),
            watches: BTreeSet::new(),
        })
    }

    fn session(&self) -> i64 {
        self.connection.hello.session
    }

    /// Sends a request, and returns the zxid, the error and the body of its reply.
    fn ask(&mut self, xid: i32, kind: i32, request: &Body) -> Result<(i64, i32, Bytes)> {
        self.connection.send_with_id(xid, kind, request);
        loop {
            let mut answer = Bytes::from(self.connection.receive().context("no answer")?);
            let (id, zxid, error) = (answer.get_i32(), answer.get_i64(), answer.get_i32());
            if id == xid {
                return Ok((zxid, error, answer));
            }
            let (event, _) = (answer.get_i32(), answer.get_i32());
            let path = take_text(&mut answer);
            self.events.push((format!("event {event} {path}"), zxid));
            // A missed event of `setWatches` ends no watch.
            for (watch, ends_with) in [(1, [2, 4, 4]), (2, [1, 2, 3])] {
                if ends_with.contains(&event) && kind != SET_WATCHES {
                    self.watches.remove(&(path.clone(), watch));
                }
            }
        }
    }

    /// Notes the watches that a request has set. Returns whether it names one that can be left.
    fn note_watches(&mut self, request: &Request, error: i32) -> bool {
        let kinds: &[i32] = match (request.operation, error, request.body.0.last()) {
            (EXISTS, 0 | NO_NODE, _) | (GET_DATA, 0, _) => &[2],
            (GET_CHILDREN | GET_CHILDREN_2, 0, _) => &[1],
            (SET_WATCHES, ..) | (CHECK_WATCHES | REMOVE_WATCHES, _, Some(3)) => &[1, 2],
            (CHECK_WATCHES | REMOVE_WATCHES, _, Some(kind)) => &[i32::from(*kind)],
            _ => &[],
        };
        let mut is_left = false;
        for (path, kind) in request
            .watched
            .iter()
            .flat_map(|path| repeat(path).zip(kinds))
        {
            let watch = (path.clone(), *kind);
            match request.operation {
                CHECK_WATCHES => is_left |= self.watches.contains(&watch),
                REMOVE_WATCHES => is_left |= self.watches.remove(&watch),
                _ => drop(self.watches.insert(watch)),
            }
        }
        is_left
    }

    /// Returns false if a read of the node is forbidden. The next request reports a lost connection.
    fn may_read(&mut self, path: &str) -> bool {
        let answer = self.ask(1, GET_DATA, &body().text(path).flag(false));
        !matches!(answer, Ok((_, NO_AUTH, _)))
    }
}

impl System {
    fn start(endpoint: String) -> Result<Self> {
        let clients = (0..CLIENTS).map(|_| Client::connect(&endpoint, NEW));
        Ok(Self {
            clients: clients.collect::<Result<_>>()?,
            endpoint,
            steps: HashMap::new(),
            zxids: vec![0],
        })
    }

    /// Carries out a step, and returns everything that the clients receive.
    fn step(&mut self, client: usize, request: &Request) -> Result<String> {
        let seen = request.seen.map(|seen| body().long(self.zxids[seen]));
        let body = seen.unwrap_or_default().bytes(&request.body.0);
        let (zxid, error, mut answer) = self.clients[client].ask(1, request.operation, &body)?;
        let step = self.zxids.len();
        self.steps.entry(zxid).or_insert(step);
        self.zxids.push(zxid);
        let is_left = self.clients[client].note_watches(request, error);
        let mut text = format!("error {error}");
        if is_left && error == NO_WATCHER {
            text += NO_EVENT;
        }
        if error == 0 {
            self.describe(request.operation, &mut answer, &mut text);
        }
        self.add_events(zxid, &mut text)?;
        Ok(text)
    }

    /// Appends the events of a step, whose reply had the zxid `cause`.
    fn add_events(&mut self, cause: i64, text: &mut String) -> Result<()> {
        for (number, client) in self.clients.iter_mut().enumerate() {
            client.ask(PING_ID, PING, &body())?;
            for (event, zxid) in client.events.drain(..) {
                let zxid = match zxid {
                    -1 => "no zxid".to_owned(),
                    _ => format!("zxid {:+}", zxid - cause),
                };
                let _ = write!(text, "; client {number}: {event} ({zxid})");
            }
        }
        Ok(())
    }

    fn authenticate(&mut self, client: usize, user: &str) -> Result<String> {
        let identity = body().int(0).text("digest").text(user);
        let (_, error, _) = self.clients[client].ask(AUTH_ID, AUTH, &identity)?;
        Ok(format!("error {error}"))
    }

    /// Ends a session and opens another one, or only a connection.
    fn reconnect(&mut self, client: usize, ends: bool) -> Result<String> {
        let client = &mut self.clients[client];
        let before = client.session();
        let mut hello = client.connection.hello;
        hello.last_seen = self.zxids.last().copied().unwrap_or(0);
        let mut cause = hello.last_seen;
        if ends {
            cause = client.ask(1, CLOSE, &body())?.0;
            hello = NEW;
        }
        *client = Client::connect(&self.endpoint, hello)?;
        let mut text = format!("same session: {}", client.session() == before);
        let mut events = String::new();
        self.add_events(cause, &mut events)?;
        // ZooKeeper deletes the nodes of a session in the order of a hash table.
        let mut events: Vec<_> = events.split("; ").collect();
        events.sort_unstable();
        text += &events.join("; ");
        Ok(text)
    }

    fn describe(&self, kind: i32, answer: &mut Bytes, text: &mut String) {
        match kind {
            CREATE => *text += &take_text(answer),
            CREATE_2 | CREATE_CONTAINER | GET_DATA => {
                *text += &take_text(answer);
                self.describe_stat(answer, text);
            }
            EXISTS | SET_DATA | SET_ACL => self.describe_stat(answer, text),
            GET_CHILDREN | GET_CHILDREN_2 | GET_EPHEMERALS => {
                let mut names: Vec<_> = (0..answer.get_i32()).map(|_| take_text(answer)).collect();
                // ZooKeeper's order is that of a hash table.
                names.sort();
                let _ = write!(text, "{names:?}");
                if kind == GET_CHILDREN_2 {
                    self.describe_stat(answer, text);
                }
            }
            GET_ACL => {
                let entries = (0..answer.get_i32())
                    .map(|_| (answer.get_i32(), take_text(answer), take_text(answer)));
                // The identities of a client are in the order of a hash table.
                let entries: BTreeSet<_> = entries.collect();
                let _ = write!(text, " {entries:?}");
                self.describe_stat(answer, text);
            }
            MULTI | MULTI_READ => loop {
                let (kind, done, error) = (answer.get_i32(), answer.get_u8(), answer.get_i32());
                let _ = write!(text, " [{kind} {error} ");
                if done == 1 {
                    break;
                }
                match kind {
                    -1 => drop(write!(text, "{}", answer.get_i32())),
                    CREATE | CREATE_2 | SET_DATA | GET_DATA | GET_CHILDREN => {
                        self.describe(kind, answer, text)
                    }
                    _ => {}
                }
            },
            WHO_AM_I => {
                let identities =
                    (0..answer.get_i32()).map(|_| (take_text(answer), take_text(answer)));
                let identities: BTreeSet<_> = identities.collect();
                let _ = write!(text, " {identities:?}");
            }
            _ => drop(write!(text, " {:02x?}", &answer[..])),
        }
    }

    fn describe_stat(&self, answer: &mut Bytes, text: &mut String) {
        let step = |zxid: i64| self.steps.get(&zxid).copied().unwrap_or(0);
        let (czxid, mzxid) = (step(answer.get_i64()), step(answer.get_i64()));
        answer.advance(16);
        let versions = [answer.get_i32(), answer.get_i32(), answer.get_i32()];
        let owner = answer.get_i64();
        let owner = match self
            .clients
            .iter()
            .position(|client| client.session() == owner)
        {
            Some(client) => format!("client {client}"),
            None => format!("{owner:x}"),
        };
        let (length, children) = (answer.get_i32(), answer.get_i32());
        let pzxid = step(answer.get_i64());
        let _ = write!(
            text,
            " (zxids {czxid} {mzxid} {pzxid}, versions {versions:?}, owner {owner}, {length} bytes, \
             {children} children)"
        );
    }
}

/// A step, with its results in ZooKeeper and in Folkmoot.
type Step = (String, [Result<String>; 2]);

/// Both systems, and what they were asked.
struct Comparison {
    systems: [System; 2],
    choices: Choices,
    history: Vec<String>,
}

impl Comparison {
    fn step(&mut self) -> Step {
        let Self {
            systems, choices, ..
        } = self;
        let client = choices.roll(CLIENTS);
        match choices.roll(200) {
            0 | 1 => {
                let ends = choices.roll(2) == 0;
                let answers = systems
                    .each_mut()
                    .map(|system| system.reconnect(client, ends));
                let what = format!("client {client} connects again, and its session ends: {ends}");
                (what, answers)
            }
            2 => {
                let user = choices.pick(&["ann:secret", "bob:secret"]);
                let answers = systems
                    .each_mut()
                    .map(|system| system.authenticate(client, user));
                (format!("client {client} is {user}"), answers)
            }
            _ => {
                let System { clients, zxids, .. } = &mut systems[0];
                let request = choices.request(zxids.len(), |path| clients[client].may_read(path));
                let answers = systems
                    .each_mut()
                    .map(|system| system.step(client, &request));
                let (kind, mut body) = (request.operation, Bytes::from(request.body.0));
                let bytes = body.len();
                body.truncate(SHOWN_MAX);
                let seen = request.seen;
                let what =
                    format!("client {client}: kind {kind}, {bytes} bytes, {body:?}, {seen:?}");
                (what, answers)
            }
        }
    }

    /// Returns the last steps that mention the same path.
    fn earlier(&self, what: &str) -> impl Iterator<Item = &String> {
        let start = what.find("/t").unwrap_or(0);
        let end = what[start..].find('\\').unwrap_or(0);
        let path = what[start..start + end].to_owned();
        let earlier = self.history.iter().rev();
        earlier
            .filter(move |step| step.contains(&path) || !step.contains("kind"))
            .take(12)
    }
}

/// Returns whether ZooKeeper has dropped a watch without an event, and the gateway still has it.
fn is_spent_watch(theirs: &str, ours: &str) -> bool {
    theirs.ends_with(NO_EVENT) && ours.starts_with("error 0")
}

fn excerpt(text: &str, skipped: usize) -> String {
    text.chars().skip(skipped).take(SHOWN_MAX).collect()
}

/// Compares the answers to `requests` random requests.
pub(crate) fn compare(program: Program, disk: &Path, requests: usize, seed: u64) -> Result<()> {
    let zookeeper = Other::start_all(program, (disk, crate::zones::Layout::Loopback))?;
    let mut cluster = Cluster::init_in(directory(disk)?, 1, &[]);
    let gateways = cluster.serve_zookeeper();
    cluster.configure(1, |config| {
        if let Some(gateway) = config["zookeeper"].as_table_mut() {
            gateway.insert("container_check_ms".into(), CONTAINER_CHECK_MS.into());
        }
    });
    let _cluster = cluster.start_all();
    let (theirs, ours) = (zookeeper.endpoints().remove(0), gateways[0].clone());
    let mut comparison = Comparison {
        systems: [System::start(theirs)?, System::start(ours)?],
        choices: Choices::new(seed),
        history: Vec::new(),
    };
    for path in ["/t", sizes::WIDE, sizes::DEEP] {
        let create = Request {
            operation: CREATE,
            body: body().node(path, 0),
            ..Request::default()
        };
        for system in &mut comparison.systems {
            system.step(0, &create)?;
        }
    }
    let mut differences = 0;
    for step in 1..=requests {
        let (what, [theirs, ours]) = comparison.step();
        let theirs = theirs.with_context(|| format!("ZooKeeper, step {step}: {what}"))?;
        let ours = ours.with_context(|| format!("Folkmoot, step {step}: {what}"))?;
        if theirs != ours && !is_spent_watch(&theirs, &ours) {
            let same = theirs.chars().zip(ours.chars()).take_while(|(a, b)| a == b);
            let skipped = same.count().saturating_sub(SHOWN_MAX / 2);
            let (theirs, ours) = (excerpt(&theirs, skipped), excerpt(&ours, skipped));
            println!("step {step}: {what}\n  ZooKeeper: {theirs}\n  Folkmoot:  {ours}");
            comparison
                .earlier(&what)
                .for_each(|step| println!("    after {step}"));
            differences += 1;
        }
        if differences == DIFFERENCES_MAX {
            break;
        }
        let theirs = excerpt(&theirs, 0);
        comparison.history.push(format!("{step}: {what}: {theirs}"));
        if step.is_multiple_of(10_000) {
            eprintln!("{step} requests, {differences} different answers");
        }
    }
    match differences {
        0 => println!("{requests} requests have the same answers (seed {seed})"),
        _ => bail!("{differences} answers differ (seed {seed})"),
    }
    Ok(())
}
