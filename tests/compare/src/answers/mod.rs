//! `cargo xtask compare --answers`: sends the same random requests to ZooKeeper and to the gateway of
//! Folkmoot, and prints where the answers or the events differ.
//!
//! Three clients of one server take turns. After each write, all of them send a ping, because events
//! come before its reply. Zxids and session ids are replaced by the steps that created them, and
//! times are ignored.
//!
//! `setWatches` names only nodes that its client may read. ZooKeeper sends the missed events of all
//! others, too, and the gateway does not.

mod requests;

use std::collections::{BTreeSet, HashMap};
use std::fmt::Write as _;
use std::path::Path;

use anyhow::{Context as _, Result, bail};
use bytes::{Buf as _, Bytes};
use folkmoot_e2e::Cluster;
use folkmoot_e2e::zookeeper::*;
use rand_core::SeedableRng as _;
use rand_pcg::Pcg64Mcg;

use crate::other::{Other, Program};
use crate::servers::{Servers as _, directory};
use crate::zookeeper::take_text;
use requests::{Choices, Request};

const CLIENTS: usize = 3;
/// The number of differences after which the comparison ends.
const DIFFERENCES_MAX: usize = 20;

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
    /// Events since the last look.
    events: Vec<String>,
}

impl Client {
    fn connect(endpoint: &str, hello: Hello) -> Result<Self> {
        Ok(Self {
            connection: Connection::open(dial(endpoint), hello).context("no session")?,
            events: Vec::new(),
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
            self.events
                .push(format!("event {event} {}", take_text(&mut answer)));
        }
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
        let mut text = format!("error {error}");
        if error == 0 {
            self.describe(request.operation, &mut answer, &mut text);
        }
        self.add_events(&mut text)?;
        Ok(text)
    }

    fn add_events(&mut self, text: &mut String) -> Result<()> {
        for (number, client) in self.clients.iter_mut().enumerate() {
            client.ask(PING_ID, PING, &body())?;
            for event in client.events.drain(..) {
                let _ = write!(text, "; client {number}: {event}");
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
        if ends {
            client.ask(1, CLOSE, &body())?;
            hello = NEW;
        }
        *client = Client::connect(&self.endpoint, hello)?;
        let mut text = format!("same session: {}", client.session() == before);
        let mut events = String::new();
        self.add_events(&mut events)?;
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
            MULTI => loop {
                let (kind, done, error) = (answer.get_i32(), answer.get_u8(), answer.get_i32());
                let _ = write!(text, " [{kind} {error} ");
                if done == 1 {
                    break;
                }
                match kind {
                    -1 => drop(write!(text, "{}", answer.get_i32())),
                    CREATE | CREATE_2 | SET_DATA => self.describe(kind, answer, text),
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
                let (kind, body) = (request.operation, Bytes::from(request.body.0));
                let what = format!("client {client}: kind {kind}, {body:?}, {:?}", request.seen);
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

/// Compares the answers to `requests` random requests.
pub(crate) fn compare(program: Program, disk: &Path, requests: usize, seed: u64) -> Result<()> {
    let zookeeper = Other::start_all(program, disk)?;
    let mut cluster = Cluster::init_in(directory(disk)?, 1, &[]);
    let gateways = cluster.serve_zookeeper();
    let _cluster = cluster.start_all();
    let (theirs, ours) = (zookeeper.endpoints().remove(0), gateways[0].clone());
    let mut comparison = Comparison {
        systems: [System::start(theirs)?, System::start(ours)?],
        choices: Choices(Pcg64Mcg::seed_from_u64(seed)),
        history: Vec::new(),
    };
    let root = Request {
        operation: CREATE,
        body: body().node("/t", 0),
        seen: None,
    };
    for system in &mut comparison.systems {
        system.step(0, &root)?;
    }
    let mut differences = 0;
    for step in 1..=requests {
        let (what, [theirs, ours]) = comparison.step();
        let theirs = theirs.with_context(|| format!("ZooKeeper, step {step}: {what}"))?;
        let ours = ours.with_context(|| format!("Folkmoot, step {step}: {what}"))?;
        if theirs != ours {
            println!("step {step}: {what}\n  ZooKeeper: {theirs}\n  Folkmoot:  {ours}");
            comparison
                .earlier(&what)
                .for_each(|step| println!("    after {step}"));
            differences += 1;
        }
        if differences == DIFFERENCES_MAX {
            break;
        }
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
