//! Records the calls of a mount for `folkmoot plugin record`, in the leader's memory.
//!
//! A recording begins with the state that the recipe can see, which is read in small steps between
//! the transactions. After that, it lists the calls with their results, and all changes to that
//! state by any client, in the order of the transactions. The client reads the recording in parts.
//! Nothing of it is replicated.

use std::collections::{BTreeSet, VecDeque};
use std::ops::ControlFlow;

use bytes::{Buf, BytesMut};
use folkmoot_proto::bootstrap::{Bootstrap, BootstrapServer};
use folkmoot_proto::client::{ReadOutcome, ReadRefusal, RecordingEnd, RecordingPart};
use folkmoot_proto::peer::{FrontendMessage, RecordingReader};
use folkmoot_proto::{ClusterId, MountId, ServerId, SessionId, Tick, Ticket, WallTime, split_last};

use super::Leader;
use super::recording::{Item, RecordedCall, frame, head};
use super::shadow::Done;
use crate::execution::context::Context;
use crate::plugin::{CallCost, CallResult, FaultKind, GuestCall};
use crate::state::{Key, Mount, PathKey, Speculative, View, encode_recorded};
use crate::transaction::TransactionBuilder;

/// Bytes that can wait for the client. Beyond this, the recording ends.
const UNREAD_BYTES_MAX: u32 = 16 * 1024 * 1024;
/// Bytes of one reply to the client.
const PART_BYTES_MAX: usize = 512 * 1024;
/// Records of the initial state that are read in one step. This takes about 1 ms.
const STEP_RECORDS_MAX: usize = 1024;
/// Bytes of these records after which the step ends.
const STEP_BYTES_MAX: usize = 256 * 1024;
/// Time after which a client that has not read is considered gone, in milliseconds.
const IDLE_MS: u64 = 10_000;

/// Reads that can wait. Each stream has at most four.
const WAITING_READS_MAX: usize = 64;
/// Time between two reads, in milliseconds. A read takes about 1 ms, so that clients use at most a
/// tenth of the leader's time.
const READ_EVERY_MS: u64 = 10;

/// The clients' reads of recordings, which the leader answers one by one.
#[derive(Clone, Debug, Default)]
pub(super) struct RecordingReads {
    waiting: VecDeque<(ServerId, RecordingReader, RecordingPart)>,
    next_at: Tick,
}

impl RecordingReads {
    /// Returns when the next read is answered.
    pub(super) fn timeout(&self) -> Option<Tick> {
        (!self.waiting.is_empty()).then_some(self.next_at)
    }
}

/// The recording in progress.
#[derive(Debug)]
pub(super) struct Recorder {
    /// The session that reads it, and the session's number of the recording.
    reader: (SessionId, u64),
    mount: MountId,
    /// The path of the mount.
    path: String,
    progress: Progress,
    /// The bytes that the client has not confirmed.
    unread: BytesMut,
    /// The number of bytes before them.
    confirmed: u64,
    /// Whether more bytes waited than can be kept.
    overflowed: bool,
    calls: u64,
    read_at: Tick,
}

/// The part of the initial state that was read.
#[derive(Debug)]
enum Progress {
    /// Everything up to this key. Later changes of it are recorded.
    UpTo(Key),
    Everything,
}

impl Leader {
    /// Handles a client's read of a recording.
    pub(super) fn read_recording(
        &mut self,
        cx: &mut Context,
        from: ServerId,
        (reader, part): (RecordingReader, RecordingPart),
    ) {
        let waiting = &mut self.recording_reads.waiting;
        if waiting.len() < WAITING_READS_MAX {
            return waiting.push_back((from, reader, part));
        }
        let refused = Box::new((reader, Err(ReadRefusal::TooManyReads)));
        cx.send_to_frontend(from, FrontendMessage::Recording(refused));
    }

    /// Answers the next read of a recording, if it is due.
    pub(super) fn answer_recording_read(&mut self, cx: &mut Context) {
        let reads = &mut self.recording_reads;
        if cx.tick() >= reads.next_at
            && let Some((from, reader, part)) = reads.waiting.pop_front()
        {
            reads.next_at = cx.tick().plus_millis(READ_EVERY_MS);
            let result = Box::new((reader, self.recorded(cx, reader.session, &part)));
            cx.send_to_frontend(from, FrontendMessage::Recording(result));
        }
    }

    fn recorded(
        &mut self,
        cx: &Context,
        session: SessionId,
        part: &RecordingPart,
    ) -> Result<ReadOutcome, ReadRefusal> {
        let refused = |reason| Err(ReadRefusal::NotRecorded { reason });
        let (now, view) = (cx.tick(), cx.overlay());
        let reader = (session, part.recording);
        let present = self.executor.recorder.as_ref();
        let own = present.filter(|of| of.reader.0 == session);
        // A first read can be repeated, and can arrive after those of a later recording.
        if part.from == 0 && own.is_none_or(|of| of.reader < reader) {
            if !self.executor.is_settled(cx) {
                return Err(ReadRefusal::NoLeader);
            }
            if own.is_none() && present.is_some_and(|of| !of.is_abandoned(now, view)) {
                return refused(RecordingEnd::Busy);
            }
            let Some(mount) = view.mount_at(&part.mount) else {
                let mount = part.mount.clone();
                return refused(RecordingEnd::UnknownMount { mount });
            };
            self.executor.recorder = Some(Recorder::new(reader, mount, view));
        }
        let present = self.executor.recorder.as_mut();
        match present.filter(|of| of.reader == reader) {
            Some(recorder) => recorder.read(now, view, part.from).or_else(refused),
            None => refused(RecordingEnd::LeaderChanged),
        }
    }

    /// Returns a copy of a call that is to be recorded.
    pub(super) fn call_to_record(&self, mount: MountId, call: &GuestCall) -> Option<GuestCall> {
        let recorder = self.executor.recorder.as_ref();
        let records = recorder.is_some_and(|of| of.mount == mount && of.records_calls());
        records.then(|| call.clone())
    }

    /// Records a call and its result, before its transaction ends.
    pub(super) fn record_call(
        &mut self,
        call: Option<GuestCall>,
        session: Option<SessionId>,
        draft: &TransactionBuilder,
        (result, cost): (&CallResult, CallCost),
    ) {
        // A timeout depends on the machine, so that no replay can repeat it.
        let timed_out = matches!(result, Err(fault) if fault.kind == FaultKind::Timeout);
        if let Some(call) = call
            && let Some(recorder) = &mut self.executor.recorder
            && !timed_out
        {
            let stamp = draft.stamp();
            let call = Box::new(RecordedCall {
                zxid: stamp.zxid,
                log_time: stamp.log_time,
                session,
                call,
                done: Done::of(result, draft, cost),
            });
            recorder.calls += 1;
            recorder.push(&Item::Call { call });
        }
    }
}

impl Recorder {
    fn new(reader: (SessionId, u64), mount: &Mount, view: &impl View) -> Self {
        // Only the limits matter. A recording must not contain the addresses of the servers.
        let server = BootstrapServer {
            id: ServerId(1),
            peer_address: String::new(),
            client_address: String::new(),
        };
        let bootstrap = Bootstrap {
            cluster: ClusterId([0; 16]),
            created: WallTime::ZERO,
            servers: vec![server],
            limits: view.limits().clone(),
            restored: None,
        };
        let root = Key::Node(PathKey::new(&mount.path));
        let mut recorder = Self {
            reader,
            mount: mount.id,
            path: mount.path.clone(),
            progress: Progress::UpTo(root.clone()),
            unread: BytesMut::from(&head()[..]),
            confirmed: 0,
            overflowed: false,
            calls: 0,
            read_at: Tick::ZERO,
        };
        recorder.push(&Item::Begin {
            bootstrap: bootstrap.to_bytes(),
            mount: mount.id,
        });
        recorder.push_records(vec![encode_recorded(view, &root)]);
        recorder
    }

    /// Returns whether nobody reads the recording any more.
    pub(super) fn is_abandoned(&self, now: Tick, view: &impl View) -> bool {
        now.millis_since(self.read_at) > IDLE_MS || view.session(self.reader.0).is_none()
    }

    /// Returns whether the initial state is complete, so that calls can be replayed on it.
    fn records_calls(&self) -> bool {
        matches!(self.progress, Progress::Everything) && !self.overflowed
    }

    /// Returns the bytes after `position`, and forgets those before it.
    fn read(
        &mut self,
        now: Tick,
        view: &Speculative,
        position: u64,
    ) -> Result<ReadOutcome, RecordingEnd> {
        self.read_at = now;
        if self.overflowed {
            let limit = UNREAD_BYTES_MAX;
            return Err(RecordingEnd::TooSlow { limit });
        }
        let received = position.checked_sub(self.confirmed);
        let received = received.and_then(|bytes| usize::try_from(bytes).ok());
        let Some(received) = received.filter(|bytes| *bytes <= self.unread.len()) else {
            return Err(RecordingEnd::LeaderChanged);
        };
        self.unread.advance(received);
        self.confirmed = position;
        if self.unread.len() < PART_BYTES_MAX {
            self.read_state(view);
        }
        let part = self.unread.len().min(PART_BYTES_MAX);
        Ok(ReadOutcome::Recording {
            bytes: self.unread.get(..part).unwrap_or_default().to_vec(),
            calls: self.calls,
            more: part < self.unread.len(),
        })
    }

    /// Records the next part of the initial state.
    fn read_state(&mut self, view: &Speculative) {
        let (mut records, mut bytes) = (Vec::new(), 0);
        while let Progress::UpTo(passed) = &self.progress
            && records.len() < STEP_RECORDS_MAX
            && bytes < STEP_BYTES_MAX
        {
            let Some(next) = self.next_key(view, passed) else {
                self.progress = Progress::Everything;
                break;
            };
            let record = encode_recorded(view, &record_key(&next));
            bytes += record.1.as_ref().map_or(0, Vec::len);
            records.push(record);
            self.progress = Progress::UpTo(next);
        }
        self.push_records(records);
    }

    /// Records the changes of the last transaction.
    pub(super) fn committed(&mut self, view: &Speculative) {
        if self.overflowed {
            return;
        }
        let keys = view.last_written().filter_map(|key| match key {
            // Each request changes its session. A recipe can only see whether the session is open,
            // and what it owns.
            Key::Session(id) if id.0 != view.zxid().0 && view.session(*id).is_some() => None,
            Key::EphemeralOf(id, _) => Some(Key::Session(*id)),
            key => self.covers(key).then(|| key.clone()),
        });
        let is_read = |key: &Key| match &self.progress {
            Progress::UpTo(passed) => key <= passed,
            Progress::Everything => true,
        };
        let keys: BTreeSet<Key> = keys.filter(is_read).collect();
        let (mut records, mut directories) = (Vec::new(), Vec::new());
        for key in &keys {
            // Each new child changes its parent, whose value can be large.
            if let Key::Node(path) = key
                && let Some(node) = view.node(path.as_str())
                && node.stat.mzxid != view.zxid()
            {
                directories.push((path.as_str().to_owned(), node.directory()));
            } else {
                records.push(encode_recorded(view, &record_key(key)));
            }
        }
        self.push_records(records);
        if !directories.is_empty() {
            self.push(&Item::Directories { directories });
        }
    }

    /// Returns whether a recipe can see the record with this key. Waits and followed sessions are
    /// found by their index, which contains the mount.
    fn covers(&self, key: &Key) -> bool {
        match key {
            Key::Node(path) => path.is_within(&self.path),
            Key::Session(_) => true,
            Key::Timer(mount, _)
            | Key::Mount(mount)
            | Key::EventQueue(mount)
            | Key::Event(mount, _)
            | Key::WaitAt(mount, _)
            | Key::FollowedBy(mount, _) => *mount == self.mount,
            _ => false,
        }
    }

    /// Returns the next key that the recording covers.
    fn next_key(&self, view: &Speculative, passed: &Key) -> Option<Key> {
        let mount = self.mount;
        let tables = [
            Key::Session(SessionId::ZERO),
            Key::Timer(mount, String::new()),
            Key::Mount(mount),
            Key::EventQueue(mount),
            Key::Event(mount, 0),
            Key::WaitAt(mount, Ticket::ZERO),
            Key::FollowedBy(mount, SessionId::ZERO),
        ];
        let mut from = passed;
        if let Key::Node(path) = passed {
            if let Some(next) = next_node(view, &self.path, path.as_str()) {
                return Some(Key::Node(next));
            }
            from = &tables[0];
        }
        loop {
            let mut next = None;
            view.scan(from, &mut |key, _| {
                if key == passed {
                    return ControlFlow::Continue(());
                }
                next = Some(key);
                ControlFlow::Break(())
            });
            let next = next?;
            if self.covers(next) {
                return Some(next.clone());
            }
            from = tables.iter().find(|table| *table > next)?;
        }
    }

    fn push_records(&mut self, records: Vec<(Vec<u8>, Option<Vec<u8>>)>) {
        if !records.is_empty() {
            self.push(&Item::Records { records });
        }
    }

    fn push(&mut self, item: &Item) {
        if self.overflowed {
            return;
        }
        self.unread.extend_from_slice(&frame(item));
        if self.unread.len() > UNREAD_BYTES_MAX as usize {
            self.overflowed = true;
            self.unread = BytesMut::new();
        }
    }
}

/// Returns the key of the record that an index refers to, or the key itself.
fn record_key(key: &Key) -> Key {
    match *key {
        Key::WaitAt(_, ticket) => Key::Wait(ticket),
        Key::FollowedBy(mount, session) => Key::Follow(session, mount),
        _ => key.clone(),
    }
}

/// Returns the node after `path` in the order of [`PathKey`], if it is below `top`.
fn next_node(view: &Speculative, top: &str, path: &str) -> Option<PathKey> {
    let child = |parent: &str, after: Option<&str>| {
        let names = view.children(parent, after, 1);
        names.first().map(|name| PathKey::child(parent, name))
    };
    let mut next = child(path, None);
    let mut at = path;
    while next.is_none() && at != top {
        let (parent, name) = split_last(at)?;
        next = child(parent, Some(name));
        at = parent;
    }
    next
}
