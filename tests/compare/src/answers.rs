//! `cargo xtask compare --answers`: sends the same random requests to ZooKeeper and to the gateway of
//! Folkmoot, and prints where the answers or the events differ.
//!
//! Three clients of one server take turns. After each write, all of them send a ping, because events
//! come before its reply. Zxids and session ids are replaced by the steps that created them, and
//! times are ignored.
//!
//! `setWatches` names only nodes that its client may read. ZooKeeper sends the missed events of all
//! others, too, and the gateway does not.

use std::collections::{BTreeSet, HashMap};
use std::fmt::Write as _;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use folkmoot_e2e::Cluster;

use crate::other::{Other, Program};
use crate::servers::directory;

const CLIENTS: usize = 3;
const PATIENCE: Duration = Duration::from_secs(20);
const TIMEOUT_MS: i32 = 30_000;
/// The number of differences after which the comparison ends.
const DIFFERENCES_MAX: usize = 20;

const CREATE: i32 = 1;
const DELETE: i32 = 2;
const EXISTS: i32 = 3;
const GET_DATA: i32 = 4;
const SET_DATA: i32 = 5;
const GET_ACL: i32 = 6;
const SET_ACL: i32 = 7;
const GET_CHILDREN: i32 = 8;
const SYNC: i32 = 9;
const PING: i32 = 11;
const GET_CHILDREN_2: i32 = 12;
const CHECK: i32 = 13;
const MULTI: i32 = 14;
const CREATE_2: i32 = 15;
const REMOVE_WATCHES: i32 = 18;
const CREATE_CONTAINER: i32 = 19;
const AUTH: i32 = 100;
const SET_WATCHES: i32 = 101;
const GET_EPHEMERALS: i32 = 103;
const COUNT_BELOW: i32 = 104;
const ADD_WATCH: i32 = 106;
const WHO_AM_I: i32 = 107;
const CLOSE: i32 = -11;
const NO_AUTH: i32 = -102;

/// Random numbers that depend only on the seed.
struct Dice(u64);

impl Dice {
    fn roll(&mut self, sides: usize) -> usize {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % sides
    }

    fn pick<T: Copy>(&mut self, of: &[T]) -> T {
        of[self.roll(of.len())]
    }

    fn path(&mut self) -> String {
        const NAMES: [&str; 5] = ["a", "b", "s0000000000", "s0000000001", "s0000000003"];
        let depth = self.pick(&[1, 1, 2, 2, 2, 3]);
        (0..depth).fold("/t".to_owned(), |path, _| {
            format!("{path}/{}", self.pick(&NAMES))
        })
    }
}

/// A request, before its zxid is replaced by that of the system.
#[derive(Clone, Debug)]
struct Request {
    kind: i32,
    body: BytesMut,
    /// The step whose zxid `setWatches` names.
    seen: Option<usize>,
}

fn put_text(to: &mut BytesMut, text: &str) {
    to.put_i32(i32::try_from(text.len()).unwrap_or(0));
    to.put_slice(text.as_bytes());
}

fn put_acl(to: &mut BytesMut, dice: &mut Dice) {
    let (permissions, scheme, id) = dice.pick(&[
        (31, "world", "anyone"),
        (31, "world", "anyone"),
        (31, "world", "anyone"),
        (31, "world", "anyone"),
        (31, "world", "anyone"),
        (31, "world", "anyone"),
        (1, "world", "anyone"),
        (31, "auth", ""),
        (15, "digest", "ann:rlE4OgUGLyLqEUzA0EyzfLAaNcs="),
        (31, "ip", "127.0.0.0/8"),
        (31, "ip", "nonsense"),
    ]);
    to.put_i32(1);
    to.put_i32(permissions);
    put_text(to, scheme);
    put_text(to, id);
}

fn put_write(to: &mut BytesMut, kind: i32, dice: &mut Dice) {
    let path = match dice.roll(60) {
        0 => "relative".to_owned(),
        1 => "/t/a/".to_owned(),
        2 => "/t//a".to_owned(),
        3 => "/t/../a".to_owned(),
        _ => dice.path(),
    };
    let version = |dice: &mut Dice| dice.pick(&[-1, -1, -1, 0, 1, 2]);
    match kind {
        CREATE | CREATE_2 | CREATE_CONTAINER => {
            let flags = match kind {
                CREATE_CONTAINER => 4,
                _ => dice.pick(&[0, 0, 0, 0, 1, 2, 3, 9]),
            };
            let is_sequential = matches!(flags, 2 | 3);
            let path = match (is_sequential, path.rsplit_once('/')) {
                (true, Some((parent, _))) => format!("{parent}/s"),
                _ => path,
            };
            put_text(to, &path);
            match dice.roll(4) {
                0 => to.put_i32(-1),
                1 => put_text(to, ""),
                _ => put_text(to, "value"),
            }
            put_acl(to, dice);
            to.put_i32(flags);
        }
        DELETE | CHECK => {
            put_text(to, &path);
            to.put_i32(version(dice));
        }
        SET_DATA => {
            put_text(to, &path);
            match dice.roll(4) {
                0 => to.put_i32(-1),
                1 => put_text(to, ""),
                _ => put_text(to, "other"),
            }
            to.put_i32(version(dice));
        }
        _ => {
            put_text(to, &path);
            put_acl(to, dice);
            to.put_i32(version(dice));
        }
    }
}

fn request(dice: &mut Dice, steps: usize, mut may_read: impl FnMut(&str) -> bool) -> Request {
    let kind = dice.pick(&[
        CREATE,
        CREATE,
        CREATE,
        CREATE_2,
        CREATE_2,
        CREATE_CONTAINER,
        DELETE,
        DELETE,
        DELETE,
        SET_DATA,
        SET_DATA,
        SET_ACL,
        MULTI,
        MULTI,
        EXISTS,
        EXISTS,
        GET_DATA,
        GET_DATA,
        GET_CHILDREN,
        GET_CHILDREN_2,
        GET_ACL,
        GET_EPHEMERALS,
        COUNT_BELOW,
        SYNC,
        ADD_WATCH,
        REMOVE_WATCHES,
        SET_WATCHES,
        WHO_AM_I,
    ]);
    let mut body = BytesMut::new();
    let mut seen = None;
    match kind {
        EXISTS | GET_DATA | GET_CHILDREN | GET_CHILDREN_2 => {
            put_text(&mut body, &dice.path());
            body.put_u8(u8::from(dice.roll(2) == 0));
        }
        GET_ACL | GET_EPHEMERALS | COUNT_BELOW | SYNC => put_text(&mut body, &dice.path()),
        ADD_WATCH => {
            put_text(&mut body, &dice.path());
            body.put_i32(dice.pick(&[0, 1]));
        }
        REMOVE_WATCHES => {
            put_text(&mut body, &dice.path());
            body.put_i32(3);
        }
        SET_WATCHES => {
            seen = Some(dice.roll(steps));
            for _ in 0..3 {
                let mut paths: Vec<_> = (0..dice.roll(3)).map(|_| dice.path()).collect();
                paths.retain(|path| may_read(path));
                body.put_i32(i32::try_from(paths.len()).unwrap_or(0));
                paths.iter().for_each(|path| put_text(&mut body, path));
            }
        }
        MULTI => {
            for _ in 0..=dice.roll(4) {
                let kind =
                    dice.pick(&[CREATE, CREATE_2, CREATE_CONTAINER, DELETE, SET_DATA, CHECK]);
                body.put_i32(kind);
                body.put_u8(0);
                body.put_i32(-1);
                put_write(&mut body, kind, dice);
            }
            body.put_i32(-1);
            body.put_u8(1);
            body.put_i32(-1);
        }
        WHO_AM_I => {}
        _ => put_write(&mut body, kind, dice),
    }
    Request { kind, body, seen }
}

/// One of the two systems, with its clients.
struct System {
    endpoint: String,
    clients: Vec<Client>,
    /// The step in which each zxid appeared, and the zxid after each step.
    steps: HashMap<i64, usize>,
    zxids: Vec<i64>,
}

struct Client {
    socket: TcpStream,
    session: i64,
    password: Bytes,
    /// Events since the last look.
    events: Vec<String>,
}

impl Client {
    fn connect(endpoint: &str, resumed: Option<(i64, Bytes, i64)>) -> Result<Self> {
        let mut socket = TcpStream::connect(endpoint)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(PATIENCE))?;
        let (session, password, zxid) = resumed.unwrap_or((0, Bytes::from_static(&[0; 16]), 0));
        let mut hello = BytesMut::new();
        hello.put_i32(44);
        hello.put_i32(0);
        hello.put_i64(zxid);
        hello.put_i32(TIMEOUT_MS);
        hello.put_i64(session);
        hello.put_i32(16);
        hello.put_slice(&password);
        socket.write_all(&hello)?;
        let mut client = Self {
            socket,
            session: 0,
            password: Bytes::new(),
            events: Vec::new(),
        };
        let mut answer = client.frame()?;
        answer.advance(8);
        client.session = answer.get_i64();
        answer.advance(4);
        client.password = answer;
        Ok(client)
    }

    fn frame(&mut self) -> Result<Bytes> {
        let mut length = [0; 4];
        self.socket.read_exact(&mut length)?;
        let mut frame = BytesMut::zeroed(u32::from_be_bytes(length) as usize);
        self.socket.read_exact(&mut frame)?;
        Ok(frame.freeze())
    }

    /// Sends a request, and returns the zxid, the error and the body of its reply.
    fn ask(&mut self, xid: i32, kind: i32, body: &[u8]) -> Result<(i64, i32, Bytes)> {
        let mut frame = BytesMut::new();
        frame.put_i32(i32::try_from(8 + body.len())?);
        frame.put_i32(xid);
        frame.put_i32(kind);
        frame.put_slice(body);
        self.socket.write_all(&frame)?;
        loop {
            let mut answer = self.frame()?;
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
        let mut body = BytesMut::new();
        put_text(&mut body, path);
        body.put_u8(0);
        !matches!(self.ask(1, GET_DATA, &body), Ok((_, NO_AUTH, _)))
    }
}

fn take_text(from: &mut Bytes) -> String {
    match usize::try_from(from.get_i32()) {
        Ok(length) => String::from_utf8_lossy(&from.split_to(length)).into_owned(),
        Err(_) => "null".to_owned(),
    }
}

impl System {
    fn start(endpoint: String) -> Result<Self> {
        let clients = (0..CLIENTS).map(|_| Client::connect(&endpoint, None));
        Ok(Self {
            clients: clients.collect::<Result<_>>()?,
            endpoint,
            steps: HashMap::new(),
            zxids: vec![0],
        })
    }

    /// Carries out a step, and returns everything that the clients receive.
    fn step(&mut self, client: usize, request: &Request) -> Result<String> {
        let mut body = BytesMut::new();
        if let Some(seen) = request.seen {
            body.put_i64(self.zxids[seen]);
        }
        body.put_slice(&request.body);
        let (zxid, error, answer) = self.clients[client].ask(1, request.kind, &body)?;
        let step = self.zxids.len();
        self.steps.entry(zxid).or_insert(step);
        self.zxids.push(zxid);
        let mut text = format!("error {error}");
        if error == 0 {
            self.describe(request.kind, answer, &mut text);
        }
        self.add_events(&mut text)?;
        Ok(text)
    }

    fn add_events(&mut self, text: &mut String) -> Result<()> {
        for (client, of) in self.clients.iter_mut().enumerate() {
            of.ask(-2, PING, &[])?;
            for event in of.events.drain(..) {
                let _ = write!(text, "; client {client}: {event}");
            }
        }
        Ok(())
    }

    fn authenticate(&mut self, client: usize, user: &str) -> Result<String> {
        let mut body = BytesMut::new();
        body.put_i32(0);
        put_text(&mut body, "digest");
        put_text(&mut body, user);
        let (_, error, _) = self.clients[client].ask(-4, AUTH, &body)?;
        Ok(format!("error {error}"))
    }

    /// Ends a session and opens another one, or only a connection.
    fn reconnect(&mut self, client: usize, ends: bool) -> Result<String> {
        let zxid = self.zxids.last().copied().unwrap_or(0);
        let resumed = match ends {
            true => {
                self.clients[client].ask(1, CLOSE, &[])?;
                None
            }
            false => {
                let of = &self.clients[client];
                Some((of.session, of.password.clone(), zxid))
            }
        };
        let before = self.clients[client].session;
        self.clients[client] = Client::connect(&self.endpoint, resumed)?;
        let session = self.clients[client].session;
        let mut text = format!("same session: {}", session == before);
        let mut events = String::new();
        self.add_events(&mut events)?;
        // ZooKeeper deletes the nodes of a session in the order of a hash table.
        let mut events: Vec<_> = events.split("; ").collect();
        events.sort_unstable();
        text += &events.join("; ");
        Ok(text)
    }

    fn describe(&self, kind: i32, mut answer: Bytes, text: &mut String) {
        let answer = &mut answer;
        match kind {
            CREATE => *text += &take_text(answer),
            CREATE_2 | CREATE_CONTAINER => {
                *text += &take_text(answer);
                self.describe_stat(answer, text);
            }
            EXISTS | SET_DATA | SET_ACL => self.describe_stat(answer, text),
            GET_DATA => {
                *text += &take_text(answer);
                self.describe_stat(answer, text);
            }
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
                    CREATE => *text += &take_text(answer),
                    CREATE_2 => {
                        *text += &take_text(answer);
                        self.describe_stat(answer, text);
                    }
                    SET_DATA => self.describe_stat(answer, text),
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
        let owner = match self.clients.iter().position(|of| of.session == owner) {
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
    dice: Dice,
    history: Vec<String>,
}

impl Comparison {
    fn step(&mut self) -> Step {
        let Self { systems, dice, .. } = self;
        let client = dice.roll(CLIENTS);
        match dice.roll(200) {
            0 | 1 => {
                let ends = dice.roll(2) == 0;
                let answers = systems.each_mut().map(|of| of.reconnect(client, ends));
                let what = format!("client {client} connects again, and its session ends: {ends}");
                (what, answers)
            }
            2 => {
                let user = dice.pick(&["ann:secret", "bob:secret"]);
                let answers = systems.each_mut().map(|of| of.authenticate(client, user));
                (format!("client {client} is {user}"), answers)
            }
            _ => {
                let System { clients, zxids, .. } = &mut systems[0];
                let request = request(dice, zxids.len(), |path| clients[client].may_read(path));
                let answers = systems.each_mut().map(|of| of.step(client, &request));
                (format!("client {client}: {request:?}"), answers)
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
    let ours = gateways.first().context("a server")?.clone();
    let theirs = zookeeper.endpoints().first().context("a server")?.clone();
    let mut comparison = Comparison {
        systems: [System::start(theirs)?, System::start(ours)?],
        dice: Dice(seed),
        history: Vec::new(),
    };
    for system in &mut comparison.systems {
        system.step(0, &create_root())?;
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

fn create_root() -> Request {
    let mut body = BytesMut::new();
    put_text(&mut body, "/t");
    body.put_i32(0);
    body.put_i32(1);
    body.put_i32(31);
    put_text(&mut body, "world");
    put_text(&mut body, "anyone");
    body.put_i32(0);
    Request {
        kind: CREATE,
        body,
        seen: None,
    }
}
