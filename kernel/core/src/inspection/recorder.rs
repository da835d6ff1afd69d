//! Records the calls of a mount for `folkmoot plugin record`, in the leader's memory.
//!
//! A recording begins with the state that the recipe can see, which is read in small steps between
//! the transactions. After that, it lists the calls with their results, and all changes to that
//! state by any client, in the order of the transactions. The client reads the recording in parts.
//! Nothing of it is replicated.
//!
//! With an access document, a session enters the recording only when the recipe meets it (rule R56).

use std::collections::{BTreeSet, VecDeque};
use std::ops::ControlFlow;

use bytes::{Buf, BytesMut};
use folkmoot_proto::access::Target;
use folkmoot_proto::bootstrap::{Bootstrap, BootstrapServer};
use folkmoot_proto::client::{ReadOutcome, ReadRefusal, RecordingEnd, RecordingPart};
use folkmoot_proto::peer::{FrontendMessage, RecordingReader};
use folkmoot_proto::{ClusterId, Digest, MountId, ServerId, SessionId, Tick, Ticket, WallTime};

use super::Done;
use super::inspector::Inspector;
use super::outside::{Outside, STEP_BYTES_MAX, STEP_RECORDS_MAX, next_node};
use super::recording::{Item, RecordedCall, frame, head};
use crate::plugin::{BudgetAnswers, Call, Caller, FaultKind};
use crate::state::{Key, Mount, NodeLayout, PathKey, Speculative, View, encode_recorded};
use crate::transaction::TransactionBuilder;
use crate::transaction::components::needed_level;

/// The feature level that a recipe needs if it imports the interface `budget`.
const LEVEL_OF_BUDGET: u64 = 5;
/// Bytes that can wait for the client. Beyond this, the recording ends.
const UNREAD_BYTES_MAX: u32 = 16 * 1024 * 1024;
/// Bytes of one reply to the client.
const PART_BYTES_MAX: usize = 512 * 1024;
/// Time after which a client that has not read is considered gone, in milliseconds.
const IDLE_MS: u64 = 10_000;

/// Reads of a team that can wait. Each stream has at most four.
const WAITING_READS_MAX: usize = 64;
/// Time between two reads, in milliseconds. A read takes about 1 ms, so that clients use at most a
/// tenth of the leader's time.
const READ_EVERY_MS: u64 = 10;

/// The recordings in progress, and the clients' reads, which the leader answers one by one.
#[derive(Debug, Default)]
pub(crate) struct Recorder {
    /// At most one of each team, and of each session.
    recordings: Vec<Recording>,
    reads: VecDeque<Read>,
    /// The team of the last answered read. The teams take turns.
    last_team: Inspector,
    next_read_at: Tick,
}

#[derive(Clone, Debug)]
struct Read {
    team: Inspector,
    from: ServerId,
    reader: RecordingReader,
    part: RecordingPart,
}

#[derive(Debug)]
struct Recording {
    team: Inspector,
    /// The session that reads it, and the session's number of the recording.
    reader: (SessionId, u64),
    mount: MountId,
    /// The path of the mount.
    path: String,
    /// The component of the last recorded call.
    recipe: Option<Digest>,
    progress: Progress,
    outside: Outside,
    /// Whether the cluster has an access document. Without one, all sessions are recorded.
    has_document: bool,
    /// The open sessions that the recipe has met.
    callers: BTreeSet<SessionId>,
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

impl Recorder {
    /// Returns a recorder with only the waiting reads: other servers wait for the replies.
    pub(crate) fn restarted(&self) -> Self {
        Self {
            reads: self.reads.clone(),
            next_read_at: self.next_read_at,
            ..Self::default()
        }
    }

    /// Ends the recordings, because they contain transactions that never take effect.
    pub(crate) fn overlay_dropped(&mut self) {
        self.recordings.clear();
    }

    /// Queues a read of a server's client. Returns the refusal if too many wait.
    pub(crate) fn queue_read(
        &mut self,
        view: &Speculative,
        from: ServerId,
        (reader, part): (RecordingReader, RecordingPart),
    ) -> Option<FrontendMessage> {
        let team = Inspector::new(view, reader.session, Target::Path(&part.mount));
        if self.reads.iter().filter(|read| read.team == team).count() < WAITING_READS_MAX {
            self.reads.push_back(Read {
                team,
                from,
                reader,
                part,
            });
            return None;
        }
        let refused = Box::new((reader, Err(ReadRefusal::TooManyReads)));
        Some(FrontendMessage::Recording(refused))
    }

    /// Returns when the next read is answered.
    pub(crate) fn timeout(&self) -> Option<Tick> {
        (!self.reads.is_empty()).then_some(self.next_read_at)
    }

    /// Returns the reply to the next read, if it is due. A recording can begin only if the overlay
    /// `is_settled`, so that it reflects every entry of the log.
    pub(crate) fn poll_reply(
        &mut self,
        now: Tick,
        view: &Speculative,
        is_settled: bool,
    ) -> Option<(ServerId, FrontendMessage)> {
        if now < self.next_read_at {
            return None;
        }
        let teams = self.reads.iter().map(|read| &read.team).enumerate();
        let (place, _) = teams.min_by_key(|(_, team)| (**team <= self.last_team, *team))?;
        let read = self.reads.remove(place)?;
        self.last_team = read.team;
        self.next_read_at = now.plus_millis(READ_EVERY_MS);
        let result = self.read(now, view, is_settled, read.reader.session, &read.part);
        let reply = FrontendMessage::Recording(Box::new((read.reader, result)));
        Some((read.from, reply))
    }

    fn read(
        &mut self,
        now: Tick,
        view: &Speculative,
        is_settled: bool,
        session: SessionId,
        part: &RecordingPart,
    ) -> Result<ReadOutcome, ReadRefusal> {
        // A session that has ended has no identity, and would be checked as `client`.
        if view.session(session).is_none() {
            return Err(ReadRefusal::NoLeader);
        }
        crate::access::recording(view, session, &part.mount)?;
        let refused = |reason| Err(ReadRefusal::NotRecorded { reason });
        let team = Inspector::new(view, session, Target::Path(&part.mount));
        let reader = (session, part.recording);
        let is_own = |recording: &Recording| recording.reader.0 == session;
        let own = self.recordings.iter().find(|recording| is_own(recording));
        // A first read can be repeated, and can arrive after those of a later recording.
        if part.from == 0 && own.is_none_or(|own| own.reader < reader) {
            if !is_settled {
                return Err(ReadRefusal::NoLeader);
            }
            self.drop_abandoned(now, view);
            let is_rival = |other: &Recording| other.team == team && !is_own(other);
            if self.recordings.iter().any(is_rival) {
                return refused(RecordingEnd::Busy);
            }
            let Some(mount) = view.mount_at(&part.mount) else {
                let mount = part.mount.clone();
                return refused(RecordingEnd::UnknownMount { mount });
            };
            self.recordings.retain(|other| !is_own(other));
            (self.recordings).push(Recording::new(team, reader, mount, view));
        }
        // The right was checked for the path in the read.
        let is_meant = |own: &&mut Recording| own.reader == reader && own.path == part.mount;
        match self.recordings.iter_mut().find(is_meant) {
            Some(own) => own.read(now, view, part.from).or_else(refused),
            None => refused(RecordingEnd::LeaderChanged),
        }
    }

    /// Records the session of a call that begins. Returns whether the call is recorded.
    pub(crate) fn calling(&mut self, view: &impl View, call: &Call<'_>) -> bool {
        let mut is_recorded = false;
        for recording in self.recording_calls(call.mount.id) {
            recording.meet(view, call.subject());
            is_recorded = true;
        }
        is_recorded
    }

    /// Records a call and its result, before its transaction ends. The recipe has `seen` these
    /// sessions.
    pub(crate) fn called(
        &mut self,
        builder: &TransactionBuilder,
        call: Call<'_>,
        done: Done,
        seen: &BTreeSet<SessionId>,
    ) {
        // A timeout depends on the machine, so that no replay can repeat it.
        if matches!(&done.result, Err(fault) if fault.kind == FaultKind::Timeout) {
            return;
        }
        let (mount, recipe) = (call.mount.id, call.mount.digest);
        let has_asked = done.budget != BudgetAnswers::default();
        let budget = has_asked.then(|| Item::Budget {
            answers: done.budget.clone(),
        });
        let call = Box::new(RecordedCall {
            zxid: builder.stamp().zxid,
            log_time: builder.stamp().log_time,
            session: call.session,
            call: call.function,
            done,
        });
        let item = Item::Call { call };
        for recording in self.recording_calls(mount) {
            // With a document, the call cannot have changed a session that is new to the recording.
            recording.meet(builder.view(), seen.iter().copied());
            if recording.recipe.replace(recipe) != Some(recipe) {
                let layout = NodeLayout::installed(builder.view(), recipe);
                recording.push(&Item::Layout { layout });
            }
            if let Some(budget) = &budget {
                recording.push(budget);
            }
            if let Some(clock) = recording.outside.clock(builder.stamp().wall_time) {
                recording.push(&clock);
            }
            recording.calls += 1;
            recording.push(&item);
        }
    }

    /// Records the changes of the last transaction, and ends the recordings that nobody reads.
    pub(crate) fn committed(&mut self, now: Tick, view: &Speculative) {
        self.drop_abandoned(now, view);
        for recording in &mut self.recordings {
            recording.committed(view);
        }
    }

    fn drop_abandoned(&mut self, now: Tick, view: &Speculative) {
        (self.recordings).retain(|recording| !recording.is_abandoned(now, view));
    }

    /// Returns the recordings that take the calls of a mount.
    fn recording_calls(&mut self, mount: MountId) -> impl Iterator<Item = &mut Recording> {
        let recordings = self.recordings.iter_mut();
        recordings.filter(move |recording| recording.records_calls(mount))
    }
}

impl Recording {
    fn new(team: Inspector, reader: (SessionId, u64), mount: &Mount, view: &impl View) -> Self {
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
            feature_level: None,
            grants_from: None,
        };
        let root = Key::Node(PathKey::new(&mount.path));
        let mut outside = Outside::new(mount);
        let capabilities = outside.update(view);
        let recipe = view.component(mount.digest);
        let may_ask_budget =
            recipe.is_some_and(|it| needed_level(&it.description) >= LEVEL_OF_BUDGET);
        let mut recording = Self {
            team,
            reader,
            mount: mount.id,
            path: mount.path.clone(),
            recipe: None,
            progress: Progress::UpTo(root.clone()),
            outside,
            has_document: view.access().is_some(),
            callers: BTreeSet::new(),
            unread: BytesMut::from(&head(capabilities.is_some() || may_ask_budget)[..]),
            confirmed: 0,
            overflowed: false,
            calls: 0,
            read_at: Tick::ZERO,
        };
        recording.push(&Item::Begin {
            bootstrap: bootstrap.to_bytes(),
            mount: mount.id,
        });
        recording.push_records(vec![encode_recorded(view, &root)]);
        recording.push_callers(view, Vec::new());
        if let Some(capabilities) = capabilities {
            recording.push(&capabilities);
        }
        recording
    }

    /// Returns whether nobody reads the recording any more.
    fn is_abandoned(&self, now: Tick, view: &impl View) -> bool {
        now.millis_since(self.read_at) > IDLE_MS || view.session(self.reader.0).is_none()
    }

    /// Calls are recorded once the initial state is complete, so that they can be replayed on it.
    fn records_calls(&self, mount: MountId) -> bool {
        let is_complete =
            matches!(self.progress, Progress::Everything) && self.outside.is_complete();
        self.mount == mount && is_complete && !self.overflowed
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
        let (mut records, mut sessions, mut bytes) = (Vec::new(), Vec::new(), 0);
        while let Progress::UpTo(passed) = &self.progress
            && records.len() < STEP_RECORDS_MAX
            && bytes < STEP_BYTES_MAX
        {
            let Some(next) = self.next_key(view, passed) else {
                self.progress = Progress::Everything;
                break;
            };
            let record = encode_recorded(view, &record_key(&next));
            bytes += record.0.len() + record.1.as_ref().map_or(0, Vec::len);
            records.push(record);
            sessions.extend(session_of(view, &next));
            self.progress = Progress::UpTo(next);
        }
        self.push_records(records);
        self.meet(view, sessions);
        if matches!(self.progress, Progress::Everything)
            && let Some(nodes) = self.outside.read_nodes(view)
        {
            self.push(&nodes);
        }
    }

    /// Records the changes of the last transaction.
    fn committed(&mut self, view: &Speculative) {
        if self.overflowed {
            return;
        }
        self.update_callers(view);
        if let Some(changes) = self.outside.committed(view) {
            self.push(&changes);
        }
        let keys = view.last_written().filter_map(|key| match key {
            // Each request changes its session. A recipe can only see whether the session is open,
            // and what it owns.
            Key::Session(id) if id.0 != view.zxid().0 && view.session(*id).is_some() => None,
            Key::EphemeralOf(id, _) => Some(Key::Session(*id)),
            Key::Session(_) => Some(key.clone()),
            key => self.covers(key).then(|| key.clone()),
        });
        let is_read = |key: &Key| match (key, &self.progress) {
            (Key::Session(id), _) if self.has_document => self.callers.contains(id),
            (_, Progress::UpTo(passed)) => key <= passed,
            (_, Progress::Everything) => true,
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
        self.meet(view, keys.iter().filter_map(|key| session_of(view, key)));
        for key in view.last_written() {
            if let Key::Session(id) = key
                && view.session(*id).is_none()
            {
                self.callers.remove(id);
            }
        }
    }

    /// Records those of the sessions that are open and new to the recording.
    fn meet(&mut self, view: &impl View, sessions: impl IntoIterator<Item = SessionId>) {
        let open = sessions
            .into_iter()
            .filter(|id| view.session(*id).is_some());
        let new: Vec<_> = open.filter(|id| self.callers.insert(*id)).collect();
        if !new.is_empty() {
            self.push_callers(view, new);
        }
    }

    /// Records the callers again if the last transaction has changed their rights.
    fn update_callers(&mut self, view: &Speculative) {
        for key in view.last_written() {
            match key {
                Key::Access => {
                    self.has_document = true;
                    self.push_callers(view, self.callers.iter().copied().collect());
                }
                Key::Credential(id) if self.callers.contains(id) => {
                    self.push_callers(view, vec![*id]);
                }
                _ => {}
            }
        }
    }

    fn push_callers(&mut self, view: &impl View, mut sessions: Vec<SessionId>) {
        sessions.retain(|id| view.session(*id).is_some());
        if self.has_document {
            let record = |id: &SessionId| encode_recorded(view, &Key::Session(*id));
            self.push_records(sessions.iter().map(record).collect());
        }
        let caller = |id| (id, Caller::new(view, id, &self.path));
        self.push(&Item::Callers {
            has_document: self.has_document,
            callers: sessions.into_iter().map(caller).collect(),
        });
    }

    /// Returns whether a recipe can see the record with this key. Waits and followed sessions are
    /// found by their index, which contains the mount.
    fn covers(&self, key: &Key) -> bool {
        match key {
            Key::Node(path) => path.is_within(&self.path),
            Key::Session(_) => !self.has_document,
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

/// Returns the session that a covered record ties to the mount.
fn session_of(view: &impl View, key: &Key) -> Option<SessionId> {
    match key {
        Key::Node(path) => view.node(path.as_str())?.stat.ephemeral_owner,
        Key::WaitAt(_, ticket) => view.wait(*ticket).map(|wait| wait.session),
        Key::FollowedBy(_, session) => Some(*session),
        _ => None,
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
