//! Watches on random histories deliver all changes in order, each of them once, no matter how fast
//! the clients read (rules R29, R30).

use std::collections::BTreeMap;

use folkmoot_core::execution::{StreamId, Watches};
use folkmoot_core::state::{AppliedTxn, State, View};
use folkmoot_proto::client::{Change, ChangeKind, ServerFrame, Watch, WatchEnd, WatchScope};
use folkmoot_proto::limits::Limits;
use folkmoot_proto::{WatchId, Zxid, frame, split_last};
use proptest::collection::vec;
use proptest::prelude::*;

use crate::state_history::leader::{Leader, Step, path_of};

/// A watch as seen by its client.
struct Client {
    watch: Watch,
    /// The complete transactions received.
    received: Vec<(Zxid, Vec<Change>)>,
    /// The first part of an incomplete transaction.
    half: Vec<Change>,
    /// The nodes of the snapshot.
    snapshot: BTreeMap<String, Vec<u8>>,
    snapshot_at: Option<Zxid>,
    position: Zxid,
    ended: Option<WatchEnd>,
}

impl Client {
    fn new(watch: Watch, applied: Zxid) -> Self {
        Self {
            position: watch.from.unwrap_or(applied),
            watch,
            received: Vec::new(),
            half: Vec::new(),
            snapshot: BTreeMap::new(),
            snapshot_at: None,
            ended: None,
        }
    }

    fn take(&mut self, frame: ServerFrame) {
        assert!(self.ended.is_none(), "{frame:?} after the end");
        match frame {
            ServerFrame::WatchSnapshot {
                zxid, nodes, last, ..
            } => {
                assert!(self.snapshot_at.is_none() && self.received.is_empty());
                for node in nodes {
                    assert_eq!(self.snapshot.insert(node.path, node.data), None);
                }
                if last {
                    self.snapshot_at = Some(zxid);
                    self.position = zxid;
                }
            }
            ServerFrame::Events {
                zxid,
                changes,
                last,
                ..
            } => {
                assert!(zxid > self.position, "{zxid} after {}", self.position);
                self.half.extend(changes);
                if last {
                    self.received.push((zxid, core::mem::take(&mut self.half)));
                    self.position = zxid;
                }
            }
            ServerFrame::Progress { zxid, .. } => {
                assert!(zxid >= self.position && self.half.is_empty());
                self.position = zxid;
            }
            ServerFrame::WatchEnded { reason, .. } => self.ended = Some(reason),
            other => panic!("not a watch frame: {other:?}"),
        }
    }

    fn wants(&self, path: &str) -> bool {
        let top = &self.watch.path;
        let is_child = split_last(path).is_some_and(|(parent, _)| parent == top);
        match self.watch.scope {
            WatchScope::Node => path == top,
            WatchScope::Children => path == top || is_child,
            WatchScope::Recursive => {
                let below = format!("{}/", top.trim_end_matches('/'));
                path == top || path.starts_with(&below)
            }
        }
    }

    /// Returns the transactions that the client must have received.
    fn expected(&self, history: &[AppliedTxn]) -> Vec<(Zxid, Vec<Change>)> {
        let from = self.watch.from.filter(|_| !self.watch.with_snapshot);
        let from = self.snapshot_at.or(from);
        let started = from.unwrap_or(self.watch_began());
        let txns = history.iter();
        let txns = txns.filter(|txn| txn.zxid > started && txn.zxid <= self.position);
        let received = txns.map(|txn| {
            let changes = txn.changes.iter().filter(|change| self.wants(&change.path));
            let changes = changes.map(|change| Change {
                path: change.path.clone(),
                kind: change.kind,
                data: if self.watch.with_data {
                    change.data.to_vec()
                } else {
                    Vec::new()
                },
                version: change.version,
            });
            (txn.zxid, changes.collect::<Vec<_>>())
        });
        received
            .filter(|(_, changes)| !changes.is_empty())
            .collect()
    }

    fn watch_began(&self) -> Zxid {
        self.watch.from.unwrap_or(Zxid::ZERO)
    }

    /// Applies all received changes to the snapshot.
    fn replayed(&self) -> BTreeMap<String, Vec<u8>> {
        let mut nodes = self.snapshot.clone();
        for change in self.received.iter().flat_map(|(_, changes)| changes) {
            match change.kind {
                ChangeKind::Created => {
                    let before = nodes.insert(change.path.clone(), change.data.clone());
                    assert_eq!(before, None, "{}", change.path);
                }
                ChangeKind::Set => {
                    let before = nodes.insert(change.path.clone(), change.data.clone());
                    assert!(before.is_some(), "{}", change.path);
                }
                ChangeKind::Deleted => {
                    assert!(nodes.remove(&change.path).is_some(), "{}", change.path);
                }
            }
        }
        nodes
    }
}

struct Server {
    leader: Leader,
    watches: Watches,
    history: Vec<AppliedTxn>,
    clients: BTreeMap<(StreamId, WatchId), Client>,
    ended: Vec<Client>,
    next_watch: u64,
    /// Bytes sent and not read, for each stream.
    sent: BTreeMap<StreamId, usize>,
}

impl Server {
    fn new(limits: &Limits) -> Self {
        Self {
            leader: Leader::new(),
            watches: Watches::new(limits, Zxid::ZERO),
            history: Vec::new(),
            clients: BTreeMap::new(),
            ended: Vec::new(),
            next_watch: 1,
            sent: BTreeMap::new(),
        }
    }

    fn state(&mut self) -> &mut State {
        self.leader.state.base_mut()
    }

    fn apply(&mut self) {
        self.leader.cut();
        while let Some(applied) = self.leader.apply_one() {
            for txn in applied {
                self.watches.on_txn(self.leader.state.base_mut(), &txn);
                self.history.push(txn);
            }
        }
    }

    fn act(&mut self, (kind, a, b, c): Step) {
        let stream = StreamId(u64::from(a % 3));
        match kind % 8 {
            0 | 1 => self.register(stream, b, c),
            2 => {
                let mut of_stream = self.clients.keys().filter(|key| key.0 == stream);
                if let Some(&(_, watch)) = of_stream.next() {
                    self.watches
                        .unwatch(self.leader.state.base_mut(), stream, watch);
                }
            }
            3 => self.watches.mark_progress(),
            4 => drop(
                self.watches
                    .pump(self.leader.state.base_mut(), usize::from(b % 4)),
            ),
            5 => self.drain(stream, usize::from(b) * 8),
            6 if b.is_multiple_of(8) => {
                self.watches
                    .close_stream(self.leader.state.base_mut(), stream);
                let closed = |key: &(StreamId, WatchId)| key.0 == stream;
                let clients = core::mem::take(&mut self.clients);
                let (gone, stay): (BTreeMap<_, _>, _) =
                    clients.into_iter().partition(|(key, _)| closed(key));
                self.ended.extend(gone.into_values());
                self.clients = stay;
                self.sent.remove(&stream);
            }
            _ => self.drain(stream, usize::MAX),
        }
        self.deliver();
    }

    fn register(&mut self, stream: StreamId, b: u8, c: u8) {
        let watch = Watch {
            id: WatchId(self.next_watch),
            path: if c.is_multiple_of(3) {
                "/".into()
            } else {
                path_of(b, c)
            },
            scope: match b % 3 {
                0 => WatchScope::Node,
                1 => WatchScope::Children,
                _ => WatchScope::Recursive,
            },
            from: (!c.is_multiple_of(4)).then(|| {
                let applied = self.leader.state.base().zxid().0;
                Zxid((applied + 3).saturating_sub(u64::from(c / 4)))
            }),
            with_snapshot: b.is_multiple_of(2),
            with_data: c.is_multiple_of(2) || b.is_multiple_of(2),
        };
        self.next_watch += 1;
        let applied = self.state().zxid();
        let mut client = Client::new(watch.clone(), applied);
        if watch.from.is_none() {
            client.watch.from = Some(applied);
        }
        if watch.with_snapshot {
            client.position = Zxid::ZERO;
        }
        self.clients.insert((stream, watch.id), client);
        self.watches
            .register(self.leader.state.base_mut(), stream, &watch);
    }

    fn drain(&mut self, stream: StreamId, bytes: usize) {
        let sent = self.sent.entry(stream).or_default();
        let taken = bytes.min(*sent);
        *sent -= taken;
        self.watches.drained(stream, taken);
    }

    /// Delivers the queued frames to the clients.
    fn deliver(&mut self) {
        while let Some((stream, frame)) = self.watches.poll_frame() {
            let watch = match &frame {
                ServerFrame::Events { watch, .. }
                | ServerFrame::WatchSnapshot { watch, .. }
                | ServerFrame::Progress { watch, .. }
                | ServerFrame::WatchEnded { watch, .. } => *watch,
                other => panic!("not a watch frame: {other:?}"),
            };
            let mut bytes = Vec::new();
            if let Err(error) = frame::encode(
                &frame,
                folkmoot_proto::handshake::Version::NEWEST,
                &mut bytes,
            ) {
                panic!("{error}");
            }
            *self.sent.entry(stream).or_default() += bytes.len();
            let key = (stream, watch);
            let Some(client) = self.clients.get_mut(&key) else {
                panic!("a frame for {key:?}, which has ended");
            };
            client.take(frame);
            if client.ended.is_some() {
                self.ended.extend(self.clients.remove(&key));
            }
        }
    }

    /// Reads everything until all watches are live and up to date.
    fn settle(&mut self) {
        loop {
            for stream in 0..3 {
                self.drain(StreamId(stream), usize::MAX);
            }
            let more = self.watches.pump(self.leader.state.base_mut(), 1000);
            self.watches.mark_progress();
            self.deliver();
            if !more && self.sent.values().all(|&bytes| bytes == 0) {
                return;
            }
        }
    }
}

fn limits(history: u32, budget: u32) -> Limits {
    Limits {
        watch_history_bytes_max: history,
        watcher_bytes_max: budget,
        session_watches_max: 8,
        ..Limits::default()
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn watches_deliver_every_change_once_and_in_order(
        steps in vec((any::<Step>(), any::<Step>()), 1..120),
        small_history in any::<bool>(),
        small_budget in any::<bool>(),
        small_total in any::<bool>(),
    ) {
        let history = if small_history { 2_000 } else { 1 << 20 };
        let budget = if small_budget { 600 } else { 1 << 20 };
        let mut server = Server::new(&limits(history, budget));
        if small_total {
            server.watches = server.watches.within(300);
        }
        for (step, act) in steps {
            server.leader.execute(step);
            if act.1 % 3 == 0 {
                server.apply();
                server.deliver();
            }
            if act.0 % 3 != 0 {
                server.act(act);
            }
        }
        server.apply();
        server.settle();
        let applied = server.leader.state.base().zxid();
        let ended = server.ended.iter();
        for client in ended.chain(server.clients.values()) {
            if client.watch.with_snapshot && client.snapshot_at.is_none() {
                continue;
            }
            prop_assert_eq!(&client.received, &client.expected(&server.history));
            match &client.ended {
                Some(WatchEnd::Compacted { .. }) => prop_assert!(small_history),
                Some(WatchEnd::TooSlow { .. }) => prop_assert!(small_budget),
                _ => {}
            }
        }
        // The remaining watches are up to date, even if the last changes did not concern them.
        for client in server.clients.values() {
            prop_assert!(client.ended.is_none());
            prop_assert_eq!(client.position.max(applied), client.position);
            if client.watch.with_snapshot && client.watch.with_data {
                let state = server.leader.state.base();
                let now = nodes_of(state).into_iter().filter(|(path, _)| client.wants(path));
                prop_assert_eq!(client.replayed(), now.collect::<BTreeMap<_, _>>());
            }
        }
    }
}

fn nodes_of(state: &State) -> BTreeMap<String, Vec<u8>> {
    let mut nodes = BTreeMap::new();
    let mut paths = vec!["/".to_owned()];
    while let Some(path) = paths.pop() {
        for name in state.children(&path, None, usize::MAX) {
            paths.push(format!("{}/{name}", path.trim_end_matches('/')));
        }
        if let Some(node) = state.node(&path) {
            nodes.insert(path, node.data.to_vec());
        }
    }
    nodes
}

fn watch(id: u64, path: &str, from: Option<Zxid>) -> Watch {
    Watch {
        id: WatchId(id),
        path: path.into(),
        scope: WatchScope::Recursive,
        from,
        with_snapshot: false,
        with_data: true,
    }
}

fn frames(watches: &mut Watches) -> Vec<ServerFrame> {
    core::iter::from_fn(|| watches.poll_frame())
        .map(|(_, frame)| frame)
        .collect()
}

/// Creates a server with some changes below `/a`.
fn busy_server(history: u32, budget: u32) -> Server {
    let mut server = Server::new(&limits(history, budget));
    server.leader.execute((0, 0, 0, 0));
    for _ in 0..20 {
        server.leader.execute((2, 0, 0, 0));
    }
    server.apply();
    server
}

/// A watch from a zxid that is no longer in the history ends, and reports the oldest available one
/// (rule R30).
#[test]
fn a_watch_before_the_history_is_compacted() {
    let mut server = busy_server(500, 1 << 20);
    let floor = server.watches.floor();
    assert!(floor > Zxid::ZERO);
    for (id, from) in [(1, Zxid(floor.0 - 1)), (2, floor)] {
        let watch = watch(id, "/", Some(from));
        server
            .watches
            .register(server.leader.state.base_mut(), StreamId(1), &watch);
    }
    let frames = frames(&mut server.watches);
    let reason = WatchEnd::Compacted { floor };
    let ended = ServerFrame::WatchEnded {
        watch: WatchId(1),
        reason,
    };
    assert_eq!(frames[0], ended);
    assert!(
        matches!(frames[1], ServerFrame::Events { watch: WatchId(2), zxid, .. } if zxid == floor.next())
    );
    assert_eq!(server.watches.len(), 1);
}

/// A server that has installed a snapshot has no events from before it (rule R30).
#[test]
fn an_installed_state_has_no_history() {
    let mut server = busy_server(1 << 20, 1 << 20);
    let floor = server.leader.state.base().zxid();
    server.watches = Watches::new(&Limits::default(), floor);
    let early = watch(1, "/a", Some(Zxid(floor.0 - 1)));
    let first = watch(2, "/a", Some(floor));
    for watch in [early, first] {
        server
            .watches
            .register(server.leader.state.base_mut(), StreamId(1), &watch);
    }
    let compacted = ServerFrame::WatchEnded {
        watch: WatchId(1),
        reason: WatchEnd::Compacted { floor },
    };
    let received = ServerFrame::Progress {
        watch: WatchId(2),
        zxid: floor,
    };
    assert_eq!(frames(&mut server.watches), [compacted, received]);
}

/// A watch from a future zxid delivers nothing before it (rule R29).
#[test]
fn a_watch_from_the_future_waits() {
    let mut server = busy_server(1 << 20, 1 << 20);
    let applied = server.leader.state.base().zxid();
    let future = watch(1, "/", Some(Zxid(applied.0 + 2)));
    server
        .watches
        .register(server.leader.state.base_mut(), StreamId(1), &future);
    for _ in 0..3 {
        server.watches.mark_progress();
        assert_eq!(frames(&mut server.watches), []);
        server.leader.execute((2, 0, 0, 0));
        server.apply();
    }
    let frames = frames(&mut server.watches);
    assert!(
        matches!(frames[..], [ServerFrame::Events { zxid, .. }] if zxid.0 == applied.0 + 3),
        "{frames:?}"
    );
}

/// An idle watch sends one progress notification, after its events.
#[test]
fn progress_follows_events() {
    let mut server = busy_server(1 << 20, 1 << 20);
    let quiet = watch(1, "/z", None);
    server
        .watches
        .register(server.leader.state.base_mut(), StreamId(1), &quiet);
    frames(&mut server.watches);
    server.watches.drained(StreamId(1), 1000);
    server.leader.execute((2, 0, 0, 0));
    server.apply();
    server.watches.mark_progress();
    server.watches.mark_progress();
    let zxid = server.leader.state.base().zxid();
    let watch = WatchId(1);
    assert_eq!(
        frames(&mut server.watches),
        [ServerFrame::Progress { watch, zxid }]
    );
}

/// A watch that exceeds its budget ends, and others continue.
#[test]
fn a_slow_watcher_is_ended_alone() {
    let mut server = busy_server(1 << 20, 400);
    for stream in [1, 2] {
        let watch = watch(1, "/", None);
        server
            .watches
            .register(server.leader.state.base_mut(), StreamId(stream), &watch);
    }
    for _ in 0..40 {
        server.leader.execute((2, 0, 6, 0));
        server.apply();
        server.watches.drained(StreamId(2), 400);
    }
    let mut ended = Vec::new();
    let mut received = 0;
    while let Some((stream, frame)) = server.watches.poll_frame() {
        match frame {
            ServerFrame::WatchEnded { reason, .. } => ended.push((stream, reason)),
            ServerFrame::Events { .. } if stream == StreamId(2) => received += 1,
            _ => {}
        }
    }
    assert_eq!(ended, [(StreamId(1), WatchEnd::TooSlow { limit: 400 })]);
    assert_eq!(received, 40);
    assert_eq!(server.watches.len(), 1);
}

/// The history holds a change once for all watches that lack room, and none of them ends (rule R51).
#[test]
fn r51_the_frames_of_all_watches_share_a_budget() {
    const TOTAL: usize = 1000;
    let mut server = busy_server(1 << 20, 1 << 20);
    server.watches = server.watches.within(TOTAL);
    let applied = server.state().zxid();
    for (stream, id) in (0..3).flat_map(|stream| (1..=8).map(move |id| (StreamId(stream), id))) {
        let watch = watch(id, "/", Some(applied));
        server
            .watches
            .register(server.leader.state.base_mut(), stream, &watch);
        server
            .clients
            .insert((stream, watch.id), Client::new(watch, applied));
    }
    for _ in 0..40 {
        server.leader.execute((2, 0, 6, 0));
        server.apply();
        let _ = server.watches.pump(server.leader.state.base_mut(), 1000);
        server.deliver();
    }
    let waiting: usize = server.sent.values().sum();
    // The last frame can have all 40 changes. Without a budget, each of the watches has them.
    assert!(waiting < 10 * TOTAL, "{waiting} bytes");
    server.settle();
    assert_eq!(server.clients.len(), 24);
    assert!(
        server
            .clients
            .values()
            .all(|client| client.received.len() == 40)
    );
}

#[test]
fn r51_the_watches_of_all_streams_share_their_memory() {
    let mut server = busy_server(1 << 20, 1 << 20);
    let mut watches = server.watches.with_room_for_watchers(600);
    let state = server.leader.state.base_mut();
    for stream in 1..=3 {
        watches.register(state, StreamId(stream), &watch(1, "/", None));
    }
    assert_eq!(watches.len(), 2);
    watches.close_stream(state, StreamId(1));
    watches.register(state, StreamId(3), &watch(2, "/", None));
    assert_eq!(watches.len(), 2);
}

/// A stream has a limited number of watches, each with its own id.
#[test]
fn too_many_watches_and_used_ids_are_refused() {
    let mut server = busy_server(1 << 20, 1 << 20);
    for id in 1..=8 {
        let watch = watch(id, "/a", None);
        server
            .watches
            .register(server.leader.state.base_mut(), StreamId(1), &watch);
    }
    let is_refusal = |frame: &ServerFrame| {
        let reason = WatchEnd::TooMany;
        matches!(frame, ServerFrame::WatchEnded { reason: of, .. } if *of == reason)
    };
    assert!(!frames(&mut server.watches).iter().any(is_refusal));
    for (stream, id) in [(1, 9), (1, 8)] {
        let watch = watch(id, "/a", None);
        server
            .watches
            .register(server.leader.state.base_mut(), StreamId(stream), &watch);
        let frames = frames(&mut server.watches);
        assert!(
            matches!(&frames[..], [frame] if is_refusal(frame)),
            "{frames:?}"
        );
    }
    assert_eq!(server.watches.len(), 8);
    let bad = watch(1, "a", None);
    server
        .watches
        .register(server.leader.state.base_mut(), StreamId(2), &bad);
    assert!(matches!(
        frames(&mut server.watches)[..],
        [ServerFrame::WatchEnded {
            reason: WatchEnd::BadPath { .. },
            ..
        }]
    ));
}
