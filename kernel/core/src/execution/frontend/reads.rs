//! Reads are served from applied state, which is never older than what the session has seen: the
//! session is attached only after that was applied, and a read follows the replies before it. A
//! linearizable read also waits for a quorum round that began after its arrival (rule R20).

pub(super) mod activity;
mod ended;
mod listings;
mod queries;
mod recordings;
mod rights;
mod sessions;
mod ttl;
pub(super) mod zookeeper;

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::access::{Credential, Team};
use folkmoot_proto::client::{ClientFrame, Query, Read, ReadOutcome, ReadRefusal};
use folkmoot_proto::ended::EndedSession;
use folkmoot_proto::group::check_name;
use folkmoot_proto::intent::Refused;
use folkmoot_proto::peer::{LeaderMessage, ReadContext, RecordingReader};
use folkmoot_proto::{LogIndex, ReadId, RequestId, ServerId, SessionId};

use self::ended::Ended;
use self::listings::Listings;
use self::queries::{Answer, query_bytes, search_bytes};
use self::recordings::Recordings;
use super::connections::Streams;
use super::watching::Watching;
use super::writes::Writes;
use super::writes::announcements::Announcements;
use crate::access::{self, Reader};
use crate::execution::StreamId;
use crate::execution::context::Context;
use crate::fairness::{FairQueue, Pool};
use crate::mutation::planted::{self, Site};
use crate::state::chronicle::Chronicle;
use crate::state::{LEVEL_OF_PLUGIN_LOGS, LEVEL_OF_SAMPLES, View, ViewId};

/// Reads that can wait on one server.
const WAITING_MAX: u64 = 16 * 1024;
/// A team's read takes a further place for each part of this size in its query. So does any read of several
/// nodes, whose query can have a megabyte.
const PLACE_BYTES: usize = 4096;
/// Reads of one session that can wait, so that each session leaves room for others. A client has as
/// many requests in progress at most.
const WAITING_OF_SESSION_MAX: usize = 1024;
/// The number of barriers that a read requests before it is refused. It needs another one after
/// each change of leader.
const BARRIERS_MAX: u32 = 8;

/// The reads in progress.
#[derive(Debug, Default)]
pub(super) struct Reads {
    queue: ReadQueue,
    listings: Listings,
    recordings: Recordings,
    ended: Ended,
}

/// The other parts of the frontend, as far as they decide when a read is due and what it shows.
pub(super) struct ReadEnv<'a> {
    pub(super) leader: Option<ServerId>,
    pub(super) streams: &'a Streams,
    pub(super) writes: &'a Writes,
    pub(super) watching: &'a mut Watching,
    pub(super) chronicle: &'a Chronicle,
    /// Some reads, and their denials, go into the audit log (rule R57).
    pub(super) announcements: &'a mut Announcements,
}

/// The waiting reads, numbered in the order of their arrival.
#[derive(Debug, Default)]
struct ReadQueue {
    waiting: BTreeMap<u64, Waiting>,
    pool: Pool,
    /// The number of waiting reads of each stream that has had one.
    of_stream: BTreeMap<StreamId, usize>,
    /// Reads behind a request that is not executed yet. They are not checked before that request,
    /// which may never be executed.
    behind: BTreeSet<(SessionId, RequestId, u64)>,
    /// Reads that were due when a turn had no time for them. Some may have ended since.
    overdue: FairQueue<Option<Team>, u64>,
    /// All other reads. They wait for a barrier, a reply, a watch or a large read, and are checked
    /// after each entry.
    next: BTreeSet<u64>,
    last: u64,
    /// Whether a read has arrived since the last step that needs a barrier.
    wants_barrier: bool,
}

#[derive(Debug)]
struct Waiting {
    stream: StreamId,
    session: SessionId,
    team: Option<Team>,
    read: Read,
    barrier: Barrier,
    asked: u32,
    /// Whether it has turned out to need several pages, while its stream had another such read.
    is_large: bool,
}

/// The progress of a read's barrier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Barrier {
    /// The read needs no barrier.
    NotNeeded,
    /// The barrier must be requested.
    Wanted,
    /// The barrier was requested after the read arrived.
    Asked(ReadContext),
    /// The barrier holds at this entry.
    At(LogIndex),
}

impl ReadQueue {
    fn has_overdue(&self) -> bool {
        !self.overdue.is_empty()
    }

    /// Removes the reads of a stream that ended.
    fn forget(&mut self, stream: StreamId) {
        if self.of_stream.remove(&stream).unwrap_or_default() == 0 {
            return;
        }
        let of_stream = |(_, waiting): &(&u64, &Waiting)| waiting.stream == stream;
        let forgotten = self.waiting.iter().filter(of_stream);
        for number in forgotten.map(|(number, _)| *number).collect::<Vec<_>>() {
            self.remove(number);
        }
    }

    /// Returns whether the session and the team of a read have room for it.
    fn has_room(&self, waiting: &Waiting) -> bool {
        let own = self.of_stream.get(&waiting.stream);
        own.is_none_or(|own| *own < WAITING_OF_SESSION_MAX)
            && waiting.weight() <= self.pool.room(waiting.team.as_ref(), WAITING_MAX)
    }

    /// Adds a waiting read. `is_executed` applies to the request that it follows.
    fn push(&mut self, waiting: Waiting, is_executed: bool) {
        self.last += 1;
        self.pool.add(waiting.team.as_ref(), waiting.weight());
        *self.of_stream.entry(waiting.stream).or_default() += 1;
        match is_executed {
            true => self.next.insert(self.last),
            false => self.behind.insert(waiting.place(self.last)),
        };
        self.waiting.insert(self.last, waiting);
    }

    fn remove(&mut self, number: u64) -> Option<Waiting> {
        let waiting = self.waiting.remove(&number)?;
        self.behind.remove(&waiting.place(number));
        self.next.remove(&number);
        self.pool.remove(waiting.team.as_ref(), waiting.weight());
        if let Some(own) = self.of_stream.get_mut(&waiting.stream) {
            *own -= 1;
        }
        Some(waiting)
    }

    /// Moves the reads behind these requests to those that are checked after each entry.
    fn executed(&mut self, session: SessionId, request: RequestId) {
        let first = (session, RequestId::ZERO, 0);
        let behind = self.behind.range(first..=(session, request, u64::MAX));
        for place in behind.copied().collect::<Vec<_>>() {
            self.behind.remove(&place);
            self.next.insert(place.2);
        }
    }
}

impl Waiting {
    /// Returns whether the request that a read follows is executed, or never will be.
    fn is_executed(&self, cx: &Context) -> bool {
        let session = cx.state().session(self.session);
        session.is_none_or(|session| session.last_id >= self.read.after)
    }

    fn is_due(&self, cx: &Context, env: &ReadEnv<'_>) -> bool {
        let after = self.read.after;
        // After a reconnect, a request can be executed and not yet resent on this stream.
        let answered = env.writes.answered(self.session);
        let is_answered = self.is_executed(cx) && answered.is_none_or(|answered| answered >= after);
        let is_recent = match self.barrier {
            Barrier::NotNeeded => true,
            Barrier::At(index) => index <= cx.state().position().index,
            Barrier::Wanted | Barrier::Asked(_) => false,
        };
        let awaits_large_read = self.is_large && env.watching.is_reading(self.stream);
        is_answered && is_recent && !awaits_large_read && !env.watching.holds_back(self.stream)
    }

    /// Returns the number of places that the read takes.
    fn weight(&self) -> u64 {
        let counts_bytes = self.team.is_some() || matches!(self.read.query, Query::Nodes(_));
        match counts_bytes {
            true => 1 + (query_bytes(&self.read.query) / PLACE_BYTES) as u64,
            false => 1,
        }
    }

    fn place(&self, number: u64) -> (SessionId, RequestId, u64) {
        (self.session, self.read.after, number)
    }
}

impl Reads {
    /// Handles a client's read.
    pub(super) fn read(
        &mut self,
        cx: &mut Context,
        env: &mut ReadEnv<'_>,
        stream: StreamId,
        session: SessionId,
        read: Read,
    ) {
        if let Query::Recording(part) = read.query {
            let (leader, reader) = (env.leader, (stream, read.id));
            let read = (session, *part);
            return (self.recordings).read(cx, leader, reader, read, env.announcements);
        }
        let barrier = if read.linearizable {
            Barrier::Wanted
        } else {
            Barrier::NotNeeded
        };
        if barrier == Barrier::Wanted && env.leader.is_none() {
            return cx.send_read(stream, read.id, Err(ReadRefusal::NoLeader));
        }
        let team = cx.state().access().and_then(|_| env.streams.team(stream));
        let waiting = Waiting {
            stream,
            session,
            team: team.cloned(),
            read,
            barrier,
            asked: 0,
            is_large: false,
        };
        match waiting.is_due(cx, env) {
            true => self.serve_read(cx, env, waiting),
            false => self.wait(cx, waiting),
        }
    }

    /// Keeps a read that is not due, or refuses it for lack of room.
    fn wait(&mut self, cx: &mut Context, waiting: Waiting) {
        if !self.queue.has_room(&waiting) {
            let refusal = Err(ReadRefusal::TooManyReads);
            return cx.send_read(waiting.stream, waiting.read.id, refusal);
        }
        self.queue.wants_barrier |= waiting.barrier == Barrier::Wanted;
        let is_executed = waiting.is_executed(cx);
        self.queue.push(waiting, is_executed);
    }

    /// Requests a barrier for the reads that have arrived since the last step. If the first of them
    /// did that, the others would have to wait for a second barrier.
    pub(super) fn ask_for_new_reads(&mut self, cx: &mut Context) {
        if core::mem::take(&mut self.queue.wants_barrier) {
            self.ask_barrier(cx);
        }
    }

    /// Requests one barrier for all reads that need one. Reads that arrive while a barrier is in
    /// progress need the next one.
    fn ask_barrier(&mut self, cx: &mut Context) {
        let is_asked = |waiting: &Waiting| matches!(waiting.barrier, Barrier::Asked(_));
        let is_wanted = |waiting: &Waiting| waiting.barrier == Barrier::Wanted;
        let waiting = || self.queue.waiting.values();
        if waiting().any(is_asked) || !waiting().any(is_wanted) {
            return;
        }
        let context = cx.request_barrier();
        for waiting in self
            .queue
            .waiting
            .values_mut()
            .filter(|read| is_wanted(read))
        {
            waiting.barrier = Barrier::Asked(context);
            waiting.asked += 1;
        }
    }

    /// Handles a barrier that holds at `index`.
    pub(super) fn read_barrier_at(
        &mut self,
        cx: &mut Context,
        env: &mut ReadEnv<'_>,
        context: ReadContext,
        index: LogIndex,
    ) {
        for waiting in self.queue.waiting.values_mut() {
            if waiting.barrier == Barrier::Asked(context) {
                waiting.barrier = Barrier::At(index);
            }
        }
        self.ask_barrier(cx);
        self.serve_reads(cx, env);
    }

    /// Handles a barrier that was lost with its leader: its reads request another one, with a new
    /// id.
    pub(super) fn barrier_lost(
        &mut self,
        cx: &mut Context,
        leader: Option<ServerId>,
        context: ReadContext,
    ) {
        let no_leader = leader.is_none();
        let mut refused = Vec::new();
        for (number, waiting) in &mut self.queue.waiting {
            if waiting.barrier == Barrier::Asked(context) {
                waiting.barrier = Barrier::Wanted;
                if no_leader || waiting.asked >= BARRIERS_MAX {
                    refused.push(*number);
                }
            }
        }
        for number in refused {
            if let Some(Waiting { stream, read, .. }) = self.queue.remove(number) {
                cx.send_read(stream, read.id, Err(ReadRefusal::NoLeader));
            }
        }
        self.ask_barrier(cx);
    }

    /// Serves the waiting reads whose conditions are met.
    pub(super) fn serve_reads(&mut self, cx: &mut Context, env: &mut ReadEnv<'_>) {
        let is_due = |number: &&u64| {
            let waiting = self.queue.waiting.get(*number);
            waiting.is_some_and(|waiting| waiting.is_due(cx, env))
        };
        let due: Vec<u64> = self.queue.next.iter().filter(is_due).copied().collect();
        for number in due {
            // An earlier one of these can have begun a large read on the same stream.
            let waiting = self.queue.waiting.get(&number);
            if waiting.is_some_and(|waiting| !waiting.is_due(cx, env)) {
                continue;
            }
            if (self.queue.has_overdue() || cx.has_read_enough())
                && let Some(waiting) = self.queue.waiting.get(&number)
            {
                self.queue.next.remove(&number);
                self.queue.overdue.push(waiting.team.clone(), number);
            } else if let Some(waiting) = self.queue.remove(number) {
                self.serve_read(cx, env, waiting);
            }
        }
    }

    /// Serves as many overdue reads as one turn has time for (rule R55).
    pub(super) fn serve_overdue(&mut self, cx: &mut Context, env: &mut ReadEnv<'_>) {
        if self.queue.has_overdue() {
            cx.forget_reads();
        }
        let mut spent = 0;
        while spent < cx.config.turn_bytes_max
            && let Some(number) = self.queue.overdue.pop()
        {
            let (before, waiting) = (cx.read_work(), self.queue.waiting.get(&number));
            // A watch can have fallen behind meanwhile (rule R28).
            if waiting.is_some_and(|waiting| !waiting.is_due(cx, env)) {
                self.queue.next.insert(number);
            } else if let Some(waiting) = self.queue.remove(number) {
                self.serve_read(cx, env, waiting);
            }
            spent += self.queue.overdue.charge(cx.read_work() - before);
        }
    }

    fn serve_read(&mut self, cx: &mut Context, env: &mut ReadEnv<'_>, waiting: Waiting) {
        let Waiting {
            stream,
            session,
            team,
            read,
            ..
        } = waiting;
        let (team, before, limit) = (team.as_ref(), cx.read_bytes, cx.config.read_bytes_max);
        let is_full = before >= limit || cx.read_by_teams.room(team, limit as u64) == 0;
        let intent = rights::intent(&read.query);
        let result = match read.query {
            _ if is_full => Err(ReadRefusal::TooManyReads),
            query if session != SessionId::ZERO && is_for_leader(cx, &query) => {
                let (leader, reader) = (env.leader, (stream, read.id));
                match (self.recordings).read_page(cx, leader, reader, (session, query)) {
                    Ok(()) => return,
                    Err(refusal) => Err(refusal),
                }
            }
            query => {
                let answered = cx.contain_read(|cx| {
                    planted::trip(Site::Read, &query);
                    let work = search_bytes(cx, &query);
                    cx.search_bytes += work;
                    let query = access::read(cx.state(), env.streams.asker(stream), query)?;
                    self.query(cx, env, (stream, read.id), session, query)
                });
                match answered {
                    Ok(Answer::Now(outcome)) => Ok(outcome),
                    Ok(Answer::InPages(large)) if env.watching.is_reading(stream) => {
                        let query = large.into_query();
                        let waiting = Waiting {
                            stream,
                            session,
                            team: team.cloned(),
                            read: Read { query, ..read },
                            barrier: Barrier::NotNeeded,
                            asked: 0,
                            is_large: true,
                        };
                        return self.wait(cx, waiting);
                    }
                    Ok(Answer::InPages(large)) => match env.watching.begin_read(stream, *large) {
                        Ok(()) => return,
                        Err(refusal) => Err(refusal),
                    },
                    Err(refusal) => Err(refusal),
                }
            }
        };
        if let (Some(intent), Err(ReadRefusal::AccessDenied(denial))) = (intent, &result) {
            let unnamed = || Credential::named(access::identity_of(cx.state(), session));
            let credential = cx.state().credential(session).cloned();
            let client = (credential.unwrap_or_else(unnamed), Some(session));
            let refusal = (intent, Refused::denied(denial));
            env.announcements.refuse(cx, env.leader, client, refusal);
        }
        cx.send_read(stream, read.id, result);
        cx.read_by_teams.add(team, (cx.read_bytes - before) as u64);
    }

    pub(super) fn has_overdue(&self) -> bool {
        self.queue.has_overdue()
    }

    /// Returns the number of reads that are checked after each entry.
    #[cfg(test)]
    pub(super) fn looked_at(&self) -> usize {
        self.queue.next.len()
    }

    /// Records that a request is executed, so that the reads behind it can become due.
    pub(super) fn executed(&mut self, session: SessionId, request: RequestId) {
        self.queue.executed(session, request);
    }

    /// Removes the reads of a stream that ended.
    pub(super) fn forget(&mut self, cx: &mut Context, stream: StreamId) {
        self.queue.forget(stream);
        self.recordings.forget(stream);
        self.listings.forget(cx, stream);
    }

    /// Handles a client's request for the next page of a listing.
    pub(super) fn next_page(
        &mut self,
        cx: &mut Context,
        watching: &Watching,
        stream: StreamId,
        read: ReadId,
    ) {
        match watching.holds_back(stream) {
            true => self.listings.repeat(cx, stream, read),
            false => self.listings.send_more(cx, stream, read),
        }
    }

    /// Ends the listings that have lost their right.
    pub(super) fn end_denied(&mut self, cx: &mut Context, streams: &Streams) {
        self.listings.end_denied(cx, |state, stream, path| {
            Reader::new(state, streams.asker(stream))
                .check_read(path)
                .err()
        });
    }

    pub(super) fn end_idle_listings(&mut self, cx: &mut Context) {
        self.listings.end_idle(cx);
    }

    /// Ends the listing that has this view, if there is one.
    pub(super) fn end_view(&mut self, cx: &mut Context, view: ViewId) {
        self.listings.end_view(cx, view);
    }

    /// Returns the read that has waited for this announcement, to be forwarded.
    pub(super) fn announced(&mut self, number: u64) -> Option<LeaderMessage> {
        self.recordings.announced(number)
    }

    /// Handles the leader's reply to a forwarded read.
    pub(super) fn leader_answered(
        &mut self,
        cx: &mut Context,
        watching: &Watching,
        reader: RecordingReader,
        result: Result<ReadOutcome, ReadRefusal>,
    ) {
        let is_held = watching.holds_back(StreamId(reader.stream));
        self.recordings.answered(cx, reader, result, is_held);
    }

    /// Asks clients to repeat all reads that only the leader can answer.
    pub(super) fn repeat_forwarded(&mut self, cx: &mut Context) {
        self.recordings.repeat(cx);
    }

    /// Asks clients to repeat the reads that wait for an announcement.
    pub(super) fn repeat_unannounced(&mut self, cx: &mut Context) {
        self.recordings.repeat_unannounced(cx);
    }

    /// Asks clients to repeat the reads whose announcement has taken too long.
    pub(super) fn repeat_stalled(&mut self, cx: &mut Context) {
        self.recordings.repeat_overdue(cx);
    }

    /// Keeps the description of an ended session for the reads of operators.
    pub(super) fn record_ended(&mut self, team: Option<Team>, session: EndedSession) {
        self.ended.add(team, session);
    }

    /// Takes over the ended sessions, which a snapshot does not contain.
    pub(super) fn continue_after(&mut self, former: &mut Self) {
        self.ended = core::mem::take(&mut former.ended);
    }
}

/// Returns whether a query is for a page that only the leader has, and can be sent there.
fn is_for_leader(cx: &Context, query: &Query) -> bool {
    /// Far below the limit of a frame between servers.
    const QUERY_BYTES_MAX: usize = 128 * 1024;
    let has_level = |level| cx.state().feature_level() >= level;
    match query {
        Query::Loads(it) => has_level(LEVEL_OF_SAMPLES) && check_name("group", &it.group).is_ok(),
        Query::PluginLog(_) => {
            has_level(LEVEL_OF_PLUGIN_LOGS) && query_bytes(query) <= QUERY_BYTES_MAX
        }
        _ => false,
    }
}

/// Returns whether a stream without a session can send a frame.
pub(super) fn needs_no_session(frame: &ClientFrame) -> bool {
    match frame {
        ClientFrame::Read(read) => match read.query {
            Query::Get { .. }
            | Query::Exists { .. }
            | Query::Children { .. }
            | Query::Nodes(_)
            | Query::Ttl(_)
            | Query::Sessions(_)
            | Query::Loads(_)
            | Query::PolicyReason(_) => true,
            Query::Access(_) | Query::Recording(_) | Query::ZooKeeper(_) | Query::PluginLog(_) => {
                false
            }
        },
        ClientFrame::More { .. }
        | ClientFrame::Watch(_)
        | ClientFrame::Unwatch { .. }
        | ClientFrame::WatchMap { .. }
        | ClientFrame::FollowMap { .. }
        | ClientFrame::UnwatchMap { .. }
        | ClientFrame::WatchesResumed => true,
        _ => false,
    }
}
