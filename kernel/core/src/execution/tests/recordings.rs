//! Recordings of a mount's calls, and their replay.

use std::hash::{DefaultHasher, Hash, Hasher};

use folkmoot_proto::access::Credential;
use folkmoot_proto::client::{
    NodeKind, Operation, Query, ReadOutcome, ReadRefusal, RecordingEnd, RecordingPart, ServerFrame,
    TreeOperation,
};
use folkmoot_proto::limits::Limits;
use folkmoot_proto::{Digest, RequestId, SessionId, Ticket};
use rand_core::{Rng, SeedableRng};
use rand_pcg::Pcg64;
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_64;

use super::clients::{Client, create, create_ephemeral, invoke, local_read};
use super::cluster::{Cluster, server};
use super::plugins::{TestPlugins, rejection};
use crate::inspection::{BadRecording, Compiled, replay};
use crate::plugin::TxnView;
use crate::plugin::{CallResult, FaultKind, GuestCall, GuestOutcome, PluginFault};
use crate::state::NodeLayout;

/// A recipe whose results depend on everything that a recipe can see. Its operations change
/// everything that a recipe can change.
pub(super) fn census(view: &mut TxnView, config: &[u8], call: GuestCall) -> CallResult {
    let seen = look(view, config);
    let (operation, session) = match &call {
        GuestCall::Invoke { operation, .. } => (operation.as_str(), view.context().session),
        GuestCall::OnEvent { event } => {
            let event = format!("{event:?} {seen}").into_bytes();
            let _ = view.create("events", Vec::new(), None, false);
            let _ = view.set("events", event, None);
            ("complete", None)
        }
        GuestCall::Configure | GuestCall::Migrate { .. } => return Ok(Ok(GuestOutcome::Done)),
    };
    let session = session.unwrap_or(SessionId(view.context().zxid.0 / 2));
    let zxid = view.context().zxid.0;
    let due = view.context().now.plus_millis(zxid % 90);
    let name = format!("t{}", zxid % 3);
    let changed = match operation {
        "own" => format!(
            "{:?}",
            view.create("n", seen.clone().into(), Some(session), true)
        ),
        "remove" => {
            let names = view.children("", None, 1000).expect("the mount");
            let name = names.get(names.len() / 2).cloned().unwrap_or_default();
            format!("{:?}", view.delete(&name, None))
        }
        "follow" => format!("{}", view.follow(session)),
        "timer" => format!("{:?}", view.set_timer(&name, due, seen.clone().into())),
        "cancel" => format!("{}", view.cancel_timer(&name)),
        "complete" => {
            let ticket = (1..zxid)
                .map(Ticket)
                .find(|ticket| view.is_waiting(*ticket));
            let reply = Ok(seen.clone().into());
            format!("{:?}", ticket.map(|ticket| view.complete(ticket, reply)))
        }
        "wait" => {
            let memo = seen.into();
            let deadline = zxid.is_multiple_of(2).then_some(due);
            return Ok(Ok(GuestOutcome::Wait { deadline, memo }));
        }
        "trap" => {
            return Err(PluginFault {
                kind: FaultKind::Trap,
                message: seen,
            });
        }
        _ => return Ok(Err(rejection(&seen))),
    };
    match call {
        GuestCall::Invoke { .. } => Ok(Ok(GuestOutcome::Reply((changed + &seen).into()))),
        _ => Ok(Ok(GuestOutcome::Done)),
    }
}

/// Returns a hash of everything that the view shows.
fn look(view: &mut TxnView, config: &[u8]) -> String {
    let mut hasher = DefaultHasher::new();
    let context = view.context();
    (config, context.zxid.0, context.now.0, view.random()).hash(&mut hasher);
    let mut paths = vec![String::new()];
    while let Some(path) = paths.pop() {
        let (data, stat) = view.read(&path).expect("a node");
        let zxids = [stat.czxid.0, stat.mzxid.0, stat.pzxid.0];
        let counts = [stat.version, stat.cversion, stat.num_children];
        (&path, data, zxids, counts, stat.ephemeral_owner).hash(&mut hasher);
        let names = view.children(&path, None, 1000).expect("a node");
        let prefix = if path.is_empty() { path } else { path + "/" };
        paths.extend(names.into_iter().map(|name| format!("{prefix}{name}")));
    }
    for id in 1..context.zxid.0 {
        let open = view.session_is_open(SessionId(id));
        (open, view.is_waiting(Ticket(id))).hash(&mut hasher);
        if open {
            let session = SessionId(id);
            (view.identity(session), view.has_role(session, "odd")).hash(&mut hasher);
        }
    }
    format!("{:016x}", hasher.finish())
}

/// A client that reads a recording.
pub(super) struct Reader {
    client: Client,
    number: u64,
    pub(super) bytes: Vec<u8>,
    calls: u64,
    has_more: bool,
    reads: u64,
}

impl Reader {
    pub(super) fn new(client: Client) -> Self {
        Self {
            client,
            number: 1,
            bytes: Vec::new(),
            calls: 0,
            has_more: false,
            reads: 0,
        }
    }

    /// Gives up the recording, so that the next read begins another one.
    fn begin_another(&mut self) {
        self.number += 1;
        self.bytes.clear();
    }

    /// Sends a read of the next part. The reply can follow later.
    pub(super) fn ask(&mut self, cluster: &mut Cluster, mount: &str) {
        self.reads += 1;
        let part = RecordingPart {
            mount: mount.to_owned(),
            recording: self.number,
            from: self.bytes.len() as u64,
        };
        let read = local_read(self.reads, Query::Recording(Box::new(part)));
        cluster.frame(self.client.server, self.client.stream, read);
    }

    /// Returns the number of bytes in the reply, or the reason of a refusal.
    pub(super) fn receive(&mut self, cluster: &mut Cluster) -> Result<usize, ReadRefusal> {
        match cluster.next_frame(&self.client) {
            Some(ServerFrame::ReadReply { id, result, .. }) if id.0 == self.reads => {
                let ReadOutcome::Recording { bytes, calls, more } = result? else {
                    panic!("another reply");
                };
                self.bytes.extend(&bytes);
                self.calls = calls;
                self.has_more = more;
                Ok(bytes.len())
            }
            other => panic!("no reply to the read: {other:?}"),
        }
    }

    pub(super) fn read(
        &mut self,
        cluster: &mut Cluster,
        mount: &str,
    ) -> Result<usize, ReadRefusal> {
        self.ask(cluster, mount);
        cluster.pass_ms(20);
        self.receive(cluster)
    }
}

pub(super) fn ended(reason: RecordingEnd) -> Result<usize, ReadRefusal> {
    Err(ReadRefusal::NotRecorded { reason })
}

/// Replays a recording with the test plugin of this name.
fn replay_with(recording: &[u8], name: &str) -> Result<Value, BadRecording> {
    replay_after(recording, (name, 1), None)
}

/// Replays a recording with a candidate, and perhaps the recorded plugin. Each has a name and a
/// state version.
pub(super) fn replay_after(
    recording: &[u8],
    candidate: (&str, u64),
    recorded: Option<(&str, u64)>,
) -> Result<Value, BadRecording> {
    let mut plugins = TestPlugins::default();
    let mut compile = |(name, state_version): (&str, u64)| {
        let digest = Digest::sha256(name.as_bytes());
        plugins.compile(digest, name.as_bytes());
        let layout = NodeLayout {
            state_version,
            migrates_back_to: name.contains("-back-").then(|| state_version - 1),
        };
        Compiled { digest, layout }
    };
    let (candidate, recorded) = (compile(candidate), recorded.map(compile));
    replay(recording, candidate, recorded, &mut plugins)
}

fn set(path: &str, data: String) -> Operation {
    TreeOperation::set(path, data, None).into()
}

/// Returns a random request that matters to the mount `/c`.
fn any_operation(dice: &mut Pcg64) -> Operation {
    let mut below = |bound: u64| dice.next_u64() % bound;
    let calls = [
        "own", "own", "remove", "follow", "timer", "timer", "cancel", "complete", "wait", "wait",
        "reject",
    ];
    let place = if below(3) == 0 { "/d" } else { "/c/plain" };
    let number = below(8);
    match below(20) {
        0 => create_ephemeral(&format!("{place}/e{number}")),
        1 => create(&format!("{place}/p{number}")),
        2 => set(&format!("{place}/p{number}"), number.to_string()),
        3 => TreeOperation::delete(format!("{place}/p{number}"), None).into(),
        4 => set("/c", number.to_string()),
        5 => Operation::CloseSession,
        6 if number == 0 => Operation::Mount {
            path: "/c".to_owned(),
            digest: Digest::sha256(b"census"),
            config: below(9).to_string().into_bytes(),
        },
        6 if number == 1 => invoke("/c", "trap"),
        _ => {
            let call = usize::try_from(below(calls.len() as u64)).expect("a small number");
            invoke("/c", calls[call])
        }
    }
}

/// Records random calls, with waits, timers, events, and writes of others in the same batches. In
/// the rounds of `documents`, the roles of the clients change.
fn record_anything(seed: u64, (nodes, rounds): (usize, u64), documents: &[u64]) -> Reader {
    let limits = Limits {
        session_ephemerals_max: 3,
        ..Limits::default()
    };
    let mut cluster = Cluster::with_limits(3, limits);
    if !documents.is_empty() {
        cluster.raise_feature_level();
    }
    let mut admin = cluster.open(server(1));
    for path in ["/c", "/c/plain", "/d"] {
        let _ = cluster.call(&mut admin, create(path));
    }
    cluster.install_and_mount(&mut admin, "census", "/c");
    let paths: Vec<_> = (0..nodes)
        .map(|number| format!("/c/plain/{number}"))
        .collect();
    for paths in paths.chunks(1024) {
        let kind = NodeKind::PERSISTENT;
        let creates = paths.iter();
        let creates = creates.map(|path| TreeOperation::create(path.as_str(), "", kind));
        let created = cluster.call(&mut admin, Operation::Multi(creates.collect()));
        assert!(created.is_ok(), "{created:?}");
    }
    let mut clients: Vec<_> = (1..=4).map(|id| cluster.open(server(1 + id % 3))).collect();
    let mut dice = Pcg64::seed_from_u64(seed);
    let mut reader = Reader::new(cluster.open(server(2)));
    for round in 0..rounds {
        if documents.contains(&round) {
            let json = format!(
                r#"{{"role": {{"all": {{"members": ["client", "c*"], "manage": ["*"]}},
                "odd": {{"members": ["c{}"]}}}}}}"#,
                1 + round % 3
            );
            cluster.frames(&admin);
            cluster.apply(&mut admin, &json);
        }
        for client in &mut clients {
            for _ in 0..dice.next_u64() % 4 {
                let operation = any_operation(&mut dice);
                let closes = operation == Operation::CloseSession;
                cluster.send(client, operation);
                if closes {
                    cluster.run();
                    if documents.first().is_some_and(|first| *first <= round) {
                        cluster.connect_with(Credential::named(&format!("c{}", client.server)));
                    }
                    *client = cluster.open(client.server);
                }
            }
        }
        if round >= 10 {
            reader.ask(&mut cluster, "/c");
        }
        cluster.pass_ms(20);
        if round >= 10 {
            reader.receive(&mut cluster).expect("a part");
        }
        for client in &mut clients {
            let tickets = cluster
                .frames(client)
                .into_iter()
                .filter_map(|frame| match frame {
                    ServerFrame::Completion { ticket, .. } => Some(ticket),
                    _ => None,
                });
            let tickets = tickets.collect();
            client.acked = RequestId(client.next.0 - 1);
            cluster.send(client, Operation::AcknowledgeCompletions { tickets });
        }
    }
    while reader.read(&mut cluster, "/c").expect("the rest") > 0 {}
    reader
}

/// The replay shows each call exactly the state that the recipe has seen.
#[test]
fn a_replay_of_the_same_recipe_has_no_differences() {
    // The last initial state needs several reads, during which it changes.
    let cases = [
        ((0, 120), &[][..]),
        ((0, 60), &[0, 25, 41]),
        ((1_100, 25), &[]),
        ((0, 40), &[20, 31]),
    ];
    for (seed, (size, documents)) in (1..).zip(cases) {
        let recorded = record_anything(seed, size, documents);
        let report = replay_with(&recorded.bytes, "census").expect("a report");
        assert_eq!(report["differences"], Value::Array(Vec::new()), "{seed}");
        assert_eq!(report["compared"], recorded.calls, "{seed}");
        assert!(recorded.calls > 30, "{seed}: {} calls", recorded.calls);
        assert_eq!(report["ignored_bytes"], 0);
        assert_eq!(report["active"], report["candidate"]);
    }
}

/// Records three calls of `memory`.
fn record_three_calls() -> Vec<u8> {
    let (mut cluster, mut client) = Cluster::with_client(3, server(1));
    cluster.install_and_mount(&mut client, "memory", "/m");
    let mut reader = Reader::new(cluster.open(server(3)));
    let before = cluster.last_zxid();
    while reader.read(&mut cluster, "/m").expect("the state") > 0 {}
    assert_eq!(cluster.last_zxid(), before, "nothing is replicated");
    for _ in 0..3 {
        let _ = cluster.call(&mut client, invoke("/m", "add"));
    }
    while reader.read(&mut cluster, "/m").expect("the calls") > 0 {}
    reader.bytes
}

/// A recording of [`record_three_calls`] in hexadecimal digits. A change of the format needs another
/// version and another file.
const GOLDEN: &str = include_str!("recording-1.txt");

fn golden() -> Vec<u8> {
    let digits = (0..GOLDEN.trim().len()).step_by(2);
    let bytes = digits.map(|at| u8::from_str_radix(&GOLDEN[at..at + 2], 16).expect("a byte"));
    bytes.collect()
}

#[test]
fn old_recordings_are_readable() {
    let report = replay_with(&golden(), "memory").expect("a report");
    assert_eq!([&report["compared"], &report["different"]], [3, 0]);
}

/// Each call is made on the state that the recorded recipe has left.
#[test]
fn a_replay_reports_each_different_decision() {
    let recording = record_three_calls();
    let report = replay_with(&recording, "hostile").expect("a report");
    assert_eq!([&report["compared"], &report["different"]], [3, 3]);
    let last = &report["differences"][2];
    assert_eq!(last["call"]["operation"], "add");
    assert_eq!(last["active"]["changes"][0]["set"], "/m/total");
    let rejection = &last["candidate"]["result"]["rejected"];
    assert_eq!(rejection["code"], "unknown-operation");
}

#[test]
fn an_interrupted_recording_is_valid_up_to_its_last_item() {
    let recording = record_three_calls();
    let mut compared = Vec::new();
    for length in 0..=recording.len() {
        match replay_with(&recording[..length], "memory") {
            Ok(report) => {
                assert_eq!(report["different"], 0);
                let ignored = report["ignored_bytes"].as_u64().expect("a number");
                let is_complete = replay_with(&recording[..length - ignored as usize], "memory");
                assert_eq!(is_complete.expect("a report")["ignored_bytes"], 0);
                compared.extend(report["compared"].as_u64());
            }
            Err(BadRecording::OtherFile | BadRecording::Empty) => assert!(length < 1_000),
            Err(error) => panic!("{length}: {error}"),
        }
    }
    assert!(compared.is_sorted());
    compared.dedup();
    assert_eq!(compared, [0, 1, 2, 3]);

    let mut damaged = recording.clone();
    *damaged.last_mut().expect("a byte") ^= 1;
    let error = replay_with(&damaged, "memory");
    assert_matches!(error, Err(BadRecording::Damaged { .. }));
    let mut later = recording;
    later[19] = 4;
    assert_eq!(
        replay_with(&later, "memory"),
        Err(BadRecording::Format { has: 4 })
    );
}

#[test]
fn a_recording_ends_with_a_reason() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(1));
    cluster.install_and_mount(&mut client, "memory", "/m");
    let mut first = Reader::new(cluster.open(server(2)));
    let mut second = Reader::new(cluster.open(server(3)));
    let mount = "/other".to_owned();
    let unknown = ended(RecordingEnd::UnknownMount { mount });
    assert_eq!(first.read(&mut cluster, "/other"), unknown);
    assert!(first.read(&mut cluster, "/m").is_ok());
    assert_eq!(second.read(&mut cluster, "/m"), ended(RecordingEnd::Busy));

    // A client that reads too slowly, with more changes than the leader keeps for it.
    for _ in 0..17 {
        let written = cluster.call(&mut client, set("/m", "x".repeat(1_000_000)));
        assert!(written.is_ok(), "{written:?}");
    }
    let limit = 16 * 1024 * 1024;
    let too_slow = ended(RecordingEnd::TooSlow { limit });
    assert_eq!(first.read(&mut cluster, "/m"), too_slow);
    first.begin_another();
    assert!(first.read(&mut cluster, "/m").is_ok());

    // The next client can begin as soon as the first one has ended its session.
    let _ = cluster.call(&mut first.client, Operation::CloseSession);
    assert!(second.read(&mut cluster, "/m").is_ok());
    second.ask(&mut cluster, "/m");
    cluster.change_leader(server(3));
    assert_eq!(second.receive(&mut cluster), Err(ReadRefusal::NoLeader));
    let changed = ended(RecordingEnd::LeaderChanged);
    assert_eq!(second.read(&mut cluster, "/m"), changed);
}

/// A client has at most one recording at a time. Reads of a former one cannot continue or end it.
#[test]
fn recordings_of_one_session_are_not_mixed() {
    let (mut cluster, mut client) = Cluster::with_client(3, server(1));
    cluster.install_and_mount(&mut client, "memory", "/m");
    cluster.install_and_mount(&mut client, "hostile", "/other");
    let mut reader = Reader::new(cluster.open(server(2)));
    assert!(reader.read(&mut cluster, "/m").is_ok());
    let first = reader.bytes.clone();
    reader.begin_another();
    assert!(reader.read(&mut cluster, "/other").is_ok());
    let second = core::mem::take(&mut reader.bytes);

    reader.number = 1;
    let ended = ended(RecordingEnd::LeaderChanged);
    for bytes in [first, Vec::new()] {
        reader.bytes = bytes;
        assert_eq!(reader.read(&mut cluster, "/m"), ended);
    }
    (reader.number, reader.bytes) = (2, second);
    assert_eq!(reader.read(&mut cluster, "/other"), Ok(0));
}

/// The leader answers one read in 10 ms, however many a client of its own server sends.
#[test]
fn r7_reads_of_recordings_use_a_tenth_of_the_time() {
    let (mut cluster, _) = Cluster::with_mount("memory", "/m");
    let mut reader = Reader::new(cluster.open(server(1)));
    for _ in 0..100 {
        reader.ask(&mut cluster, "/m");
    }
    let mut replies = |millis| {
        cluster.turn_after(millis, server(1));
        cluster.run();
        let mut replies = [0, 0];
        for frame in cluster.frames(&reader.client) {
            match frame {
                ServerFrame::ReadReply { result: Ok(_), .. } => replies[0] += 1,
                ServerFrame::ReadReply {
                    result: Err(ReadRefusal::TooManyReads),
                    ..
                } => replies[1] += 1,
                other => panic!("{other:?}"),
            }
        }
        replies
    };
    assert_eq!(replies(0), [1, 96]);
    assert_eq!(
        [9, 1, 10, 10, 10].map(replies),
        [[0, 0], [1, 0], [1, 0], [1, 0], [0, 0]]
    );
}

/// A new child changes its parent, whose value is not recorded again.
#[test]
fn a_new_child_of_a_large_node_adds_little_to_a_recording() {
    let (mut cluster, mut client) = Cluster::with_client(1, server(1));
    let _ = cluster.call(&mut client, create("/c"));
    cluster.install_and_mount(&mut client, "census", "/c");
    let _ = cluster.call(&mut client, set("/c", "x".repeat(100_000)));
    let mut reader = Reader::new(cluster.open(server(1)));
    while reader.read(&mut cluster, "/c").expect("the state") > 0 {}
    let before = reader.bytes.len();
    for child in 0..5 {
        let _ = cluster.call(&mut client, create(&format!("/c/{child}")));
        let _ = cluster.call(&mut client, invoke("/c", "reject"));
    }
    while reader.read(&mut cluster, "/c").expect("the calls") > 0 {}
    assert!(reader.bytes.len() - before < 10_000);
    let report = replay_with(&reader.bytes, "census").expect("a report");
    // Each new child also causes an event.
    assert_eq!([&report["compared"], &report["different"]], [10, 0]);
}

/// Changes each byte of each item, and corrects the checksum.
#[test]
fn a_forged_recording_is_refused() {
    let recording = golden();
    let mut refused = 0;
    let mut begin = 23;
    while begin < recording.len() {
        let length = recording[begin..begin + 4].try_into().expect("a length");
        let item = begin + 12..begin + 12 + u32::from_le_bytes(length) as usize;
        for at in item.clone() {
            let mut forged = recording.clone();
            forged[at] ^= 0x7f;
            let hash = xxh3_64(&forged[item.clone()]).to_le_bytes();
            forged[begin + 4..begin + 12].copy_from_slice(&hash);
            let report = replay_with(&forged, "memory");
            refused += u32::from(report == Err(BadRecording::Inconsistent));
        }
        begin = item.end;
    }
    assert!(refused > 0);
}

/// A client that has ended its recording reads until it has all calls so far.
#[test]
fn a_read_reports_whether_more_calls_are_waiting() {
    let (mut cluster, mut client) = Cluster::with_mount("memory", "/m");
    let mut reader = Reader::new(cluster.open(server(1)));
    while reader.read(&mut cluster, "/m").expect("the state") > 0 {}
    let _ = cluster.call(&mut client, set("/m", "x".repeat(600_000)));
    let _ = cluster.call(&mut client, invoke("/m", "add"));
    let compared = |reader: &Reader| {
        let report = replay_with(&reader.bytes, "memory").expect("a report");
        report["compared"].as_u64()
    };
    // The first call is the event for the client's write.
    for (has_more, calls) in [(true, 0), (false, 2)] {
        reader.read(&mut cluster, "/m").expect("a part");
        assert_eq!((reader.has_more, reader.calls), (has_more, 2));
        assert_eq!(compared(&reader), Some(calls));
    }
}
