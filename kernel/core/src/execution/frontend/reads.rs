//! Reads are served from applied state, which is never older than what the session has seen: the
//! session is attached only after that was applied, and a read follows the replies before it. A
//! linearizable read also waits for a quorum round that began after its arrival (rule R20).

pub(super) mod activity;
pub(super) mod ended;
pub(super) mod listings;
pub(super) mod recordings;
pub(super) mod rights;
pub(super) mod sessions;
pub(super) mod ttl;
pub(super) mod zookeeper;

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::access::{AccessQuery, Credential, Pool, Team};
use folkmoot_proto::client::{ClientFrame, Query, Read, ReadOutcome, ReadRefusal, Stat};
use folkmoot_proto::group::check_name;
use folkmoot_proto::intent::Refused;
use folkmoot_proto::peer::ReadContext;
use folkmoot_proto::session::SessionQuery;
use folkmoot_proto::{LogIndex, NodePath, ReadId, RequestId, SessionId};

use super::Frontend;
use crate::access::{self, Permitted, Reader, Sight};
use crate::execution::StreamId;
use crate::execution::context::Context;
use crate::execution::rotation::Rotation;
use crate::mutation::planted::{self, Site};
use crate::state::{LEVEL_OF_SAMPLES, View};

/// Reads that can wait on one server.
const WAITING_MAX: u64 = 16 * 1024;
/// A team's read takes a further place for each part of this size in its query.
const PLACE_BYTES: usize = 4096;
/// Reads of one session that can wait, so that each session leaves room for others. A client has as
/// many requests in progress at most.
const WAITING_OF_SESSION_MAX: usize = 1024;
/// The number of barriers that a read requests before it is refused. It needs another one after
/// each change of leader.
const BARRIERS_MAX: u32 = 8;
/// The waiting reads, numbered in the order of their arrival.
#[derive(Debug, Default)]
pub(super) struct Reads {
    waiting: BTreeMap<u64, Waiting>,
    places: Pool,
    /// The number of waiting reads of each stream that has had one.
    of_stream: BTreeMap<StreamId, usize>,
    /// Reads behind a request that is not executed yet. They are not checked before that request,
    /// which may never be executed.
    behind: BTreeSet<(SessionId, RequestId, u64)>,
    /// Reads that were due when a turn had no time for them. Some may have ended since.
    overdue: Rotation<u64>,
    /// All other reads. They wait for a barrier, a reply or a watch, and are checked after each
    /// entry.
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

impl Reads {
    pub(super) fn has_overdue(&self) -> bool {
        !self.overdue.is_empty()
    }

    /// Removes the reads of a stream that ended.
    pub(super) fn forget(&mut self, stream: StreamId) {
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
            && waiting.weight() <= self.places.room(waiting.team.as_ref(), WAITING_MAX)
    }

    /// Adds a waiting read. `is_executed` applies to the request that it follows.
    fn push(&mut self, waiting: Waiting, is_executed: bool) {
        self.last += 1;
        self.places.add(waiting.team.as_ref(), waiting.weight());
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
        self.places.remove(waiting.team.as_ref(), waiting.weight());
        if let Some(own) = self.of_stream.get_mut(&waiting.stream) {
            *own -= 1;
        }
        Some(waiting)
    }

    /// Moves the reads behind these requests to those that are checked after each entry.
    pub(super) fn executed(&mut self, session: SessionId, request: RequestId) {
        let first = (session, RequestId::ZERO, 0);
        let behind = self.behind.range(first..=(session, request, u64::MAX));
        for place in behind.copied().collect::<Vec<_>>() {
            self.behind.remove(&place);
            self.next.insert(place.2);
        }
    }

    /// Returns the number of reads that are checked after each entry.
    #[cfg(test)]
    pub(super) fn looked_at(&self) -> usize {
        self.next.len()
    }
}

impl Waiting {
    /// Returns the number of places that the read takes.
    fn weight(&self) -> u64 {
        match self.team {
            Some(_) => 1 + (query_bytes(&self.read.query) / PLACE_BYTES) as u64,
            None => 1,
        }
    }

    fn place(&self, number: u64) -> (SessionId, RequestId, u64) {
        (self.session, self.read.after, number)
    }
}

impl Frontend {
    /// Handles a client's read.
    pub(super) fn read(
        &mut self,
        cx: &mut Context,
        stream: StreamId,
        session: SessionId,
        read: Read,
    ) {
        if let Query::Recording(part) = read.query {
            let (leader, reader) = (self.known_leader, (stream, read.id));
            let read = (session, *part);
            return (self.recordings).read(cx, leader, reader, read, &mut self.announcements);
        }
        let barrier = if read.linearizable {
            Barrier::Wanted
        } else {
            Barrier::NotNeeded
        };
        if barrier == Barrier::Wanted && self.known_leader.is_none() {
            return cx.send_read(stream, read.id, Err(ReadRefusal::NoLeader));
        }
        let team = cx.state().access().and_then(|_| self.streams.team(stream));
        let waiting = Waiting {
            stream,
            session,
            team: team.cloned(),
            read,
            barrier,
            asked: 0,
        };
        if self.is_due(cx, &waiting) {
            return self.serve_read(cx, waiting);
        }
        if !self.reads.has_room(&waiting) {
            return cx.send_read(stream, waiting.read.id, Err(ReadRefusal::TooManyReads));
        }
        let is_executed = self.is_executed(cx, &waiting);
        self.reads.push(waiting, is_executed);
        self.reads.wants_barrier |= barrier == Barrier::Wanted;
    }

    /// Requests a barrier for the reads that have arrived since the last step. If the first of them
    /// did that, the others would have to wait for a second barrier.
    pub(super) fn ask_for_new_reads(&mut self, cx: &mut Context) {
        if core::mem::take(&mut self.reads.wants_barrier) {
            self.ask_barrier(cx);
        }
    }

    /// Requests one barrier for all reads that need one. Reads that arrive while a barrier is in
    /// progress need the next one.
    fn ask_barrier(&mut self, cx: &mut Context) {
        let is_asked = |waiting: &Waiting| matches!(waiting.barrier, Barrier::Asked(_));
        let is_wanted = |waiting: &Waiting| waiting.barrier == Barrier::Wanted;
        let waiting = || self.reads.waiting.values();
        if waiting().any(is_asked) || !waiting().any(is_wanted) {
            return;
        }
        let context = cx.request_barrier();
        for waiting in self
            .reads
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
        context: ReadContext,
        index: LogIndex,
    ) {
        for waiting in self.reads.waiting.values_mut() {
            if waiting.barrier == Barrier::Asked(context) {
                waiting.barrier = Barrier::At(index);
            }
        }
        self.ask_barrier(cx);
        self.serve_reads(cx);
    }

    /// Handles a barrier that was lost with its leader: its reads request another one, with a new
    /// id.
    pub(in crate::execution) fn barrier_lost(&mut self, cx: &mut Context, context: ReadContext) {
        let no_leader = self.known_leader.is_none();
        let mut refused = Vec::new();
        for (number, waiting) in &mut self.reads.waiting {
            if waiting.barrier == Barrier::Asked(context) {
                waiting.barrier = Barrier::Wanted;
                if no_leader || waiting.asked >= BARRIERS_MAX {
                    refused.push(*number);
                }
            }
        }
        for number in refused {
            if let Some(Waiting { stream, read, .. }) = self.reads.remove(number) {
                cx.send_read(stream, read.id, Err(ReadRefusal::NoLeader));
            }
        }
        self.ask_barrier(cx);
    }

    /// Serves the waiting reads whose conditions are met.
    pub(super) fn serve_reads(&mut self, cx: &mut Context) {
        let is_due = |number: &&u64| {
            let waiting = self.reads.waiting.get(*number);
            waiting.is_some_and(|waiting| self.is_due(cx, waiting))
        };
        let due: Vec<u64> = self.reads.next.iter().filter(is_due).copied().collect();
        for number in due {
            if (self.reads.has_overdue() || cx.has_read_enough())
                && let Some(waiting) = self.reads.waiting.get(&number)
            {
                self.reads.next.remove(&number);
                self.reads.overdue.push(waiting.team.as_ref(), number);
            } else if let Some(waiting) = self.reads.remove(number) {
                self.serve_read(cx, waiting);
            }
        }
    }

    /// Serves as many overdue reads as one turn has time for (rule R55).
    pub(super) fn serve_overdue(&mut self, cx: &mut Context) {
        if self.reads.has_overdue() {
            cx.forget_reads();
        }
        let mut spent = 0;
        while spent < cx.config.turn_bytes_max
            && let Some(number) = self.reads.overdue.pop()
        {
            let (before, waiting) = (cx.read_work(), self.reads.waiting.get(&number));
            // A watch can have fallen behind meanwhile (rule R28).
            if waiting.is_some_and(|waiting| !self.is_due(cx, waiting)) {
                self.reads.next.insert(number);
            } else if let Some(waiting) = self.reads.remove(number) {
                self.serve_read(cx, waiting);
            }
            spent += self.reads.overdue.charge(cx.read_work() - before);
        }
    }

    fn serve_read(&mut self, cx: &mut Context, waiting: Waiting) {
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
            Query::Loads(query)
                if cx.state().feature_level() >= LEVEL_OF_SAMPLES
                    && session != SessionId::ZERO
                    && check_name("group", &query.group).is_ok() =>
            {
                let (leader, reader) = (self.known_leader, (stream, read.id));
                match (self.recordings).read_loads(cx, leader, reader, (session, *query)) {
                    Ok(()) => return,
                    Err(refusal) => Err(refusal),
                }
            }
            query => cx.contain_read(|cx| {
                planted::trip(Site::Read, &query);
                let work = search_bytes(cx, &query);
                cx.search_bytes += work;
                let query = access::read(cx.state(), self.streams.asker(stream), query)?;
                self.query(cx, (stream, read.id), session, query)
            }),
        };
        if let (Some(intent), Err(ReadRefusal::AccessDenied(denial))) = (intent, &result) {
            let unnamed = || Credential::named(access::identity_of(cx.state(), session));
            let credential = cx.state().credential(session).cloned();
            let client = (credential.unwrap_or_else(unnamed), Some(session));
            let refusal = (intent, Refused::denied(denial));
            (self.announcements).refuse(cx, self.known_leader, client, refusal);
        }
        cx.send_read(stream, read.id, result);
        cx.read_by_teams.add(team, (cx.read_bytes - before) as u64);
    }

    /// Returns whether the request that a read follows is executed, or never will be.
    fn is_executed(&self, cx: &Context, waiting: &Waiting) -> bool {
        let session = cx.state().session(waiting.session);
        session.is_none_or(|session| session.last_id >= waiting.read.after)
    }

    fn is_due(&self, cx: &Context, waiting: &Waiting) -> bool {
        let after = waiting.read.after;
        // After a reconnect, a request can be executed and not yet resent on this stream.
        let attachment = self.streams.attachment(waiting.session);
        let answered = attachment.and_then(|attachment| attachment.answered);
        let is_answered =
            self.is_executed(cx, waiting) && answered.is_none_or(|answered| answered >= after);
        let is_recent = match waiting.barrier {
            Barrier::NotNeeded => true,
            Barrier::At(index) => index <= cx.state().position().index,
            Barrier::Wanted | Barrier::Asked(_) => false,
        };
        is_answered && is_recent && !self.watches.holds_back(waiting.stream)
    }

    fn query(
        &mut self,
        cx: &mut Context,
        (stream, id): (StreamId, ReadId),
        session: SessionId,
        query: Permitted<(Query, Sight)>,
    ) -> Result<ReadOutcome, ReadRefusal> {
        let (state, (query, sight)) = (cx.state(), query.into_inner());
        match query {
            Query::Get { path } => {
                let path = parse(path)?;
                let node = state.node(path.as_str()).ok_or_else(|| no_node(&path))?;
                Ok(ReadOutcome::Node {
                    data: node.data.to_vec(),
                    stat: node.stat,
                })
            }
            Query::Exists { path } => {
                let node = state.node(parse(path)?.as_str());
                Ok(ReadOutcome::Exists(
                    node.and_then(|node| sight.stat(node.stat)),
                ))
            }
            Query::Children { path, after, limit } if sight != Sight::All => {
                let path = parse(path)?;
                state.node(path.as_str()).ok_or_else(|| no_node(&path))?;
                let names = Reader::new(state, self.streams.asker(stream))
                    .children_on_way(path.as_str())
                    .into_iter();
                let names = names.filter(|name| after.as_ref().is_none_or(|after| name > after));
                let limit = if limit == 0 {
                    usize::MAX
                } else {
                    limit as usize
                };
                Ok(ReadOutcome::Children {
                    names: names.take(limit).collect(),
                    stat: Stat::default(),
                    more: false,
                })
            }
            Query::Children { path, after, limit } => {
                let path = parse(path)?;
                let team = self.streams.team(stream);
                self.listings
                    .list(cx, (stream, id), team, &path, after, limit)
            }
            Query::Sessions(query) => {
                let reader =
                    (sight != Sight::All).then(|| Reader::new(state, self.streams.asker(stream)));
                Ok(sessions::answer(
                    state,
                    &self.ended,
                    reader.as_ref(),
                    *query,
                ))
            }
            Query::Access(query) => Ok(ReadOutcome::Access(rights::answer(
                cx,
                &self.activity,
                session,
                *query,
            ))),
            Query::ZooKeeper(read) => {
                let credential = self.streams.stream(stream).map(|of| of.credential.clone());
                let mut credential = credential.ok_or(ReadRefusal::NoLeader)?;
                // The gateway's `sync` shows nothing, and a denial would only be a false warning.
                if let Some(logged) = cx.state().credential(session)
                    && crate::access::continues_user(logged, &credential)
                {
                    credential = logged.clone().into();
                }
                zookeeper::find(cx, (session, &credential), *read, usize::MAX)
            }
            Query::Ttl(query) => {
                let path = parse(query.path.clone())?;
                Ok(ReadOutcome::Ttl(Box::new(ttl::page(cx, &path, &query))))
            }
            Query::Recording(_) => Err(ReadRefusal::NoLeader),
            // The group cannot exist, the stream has no session, or the leader may have an earlier release.
            Query::Loads(_) => Ok(ReadOutcome::Loads(Box::default())),
        }
    }
}

/// Returns whether a stream without a session can send a frame.
pub(super) fn needs_no_session(frame: &ClientFrame) -> bool {
    match frame {
        ClientFrame::Read(read) => match read.query {
            Query::Get { .. }
            | Query::Exists { .. }
            | Query::Children { .. }
            | Query::Ttl(_)
            | Query::Sessions(_)
            | Query::Loads(_) => true,
            Query::Access(_) | Query::Recording(_) | Query::ZooKeeper(_) => false,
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

/// Estimates the work for a query that the size of its reply does not show.
fn search_bytes(cx: &Context, query: &Query) -> usize {
    /// For a search of the document, or of the sessions that have ended.
    const LIST_BYTES: usize = 32 * 1024;
    /// For checking the identity of one session.
    const SESSION_BYTES: usize = 128;
    let all_sessions = || cx.state().counters().sessions as usize * SESSION_BYTES;
    let search = match query {
        Query::Sessions(query) if matches!(**query, SessionQuery::After(_)) => all_sessions(),
        Query::Access(query) if matches!(**query, AccessQuery::Preview(_)) => {
            LIST_BYTES + all_sessions()
        }
        Query::Sessions(_) | Query::Access(_) => LIST_BYTES,
        _ => 0,
    };
    query_bytes(query) + search
}

/// Returns the size of the texts in a query. They are checked only when it is served.
fn query_bytes(query: &Query) -> usize {
    let optional = |text: &Option<String>| text.as_ref().map_or(0, String::len);
    match query {
        Query::Get { path } | Query::Exists { path } => path.len(),
        Query::Children { path, after, .. } => path.len() + optional(after),
        Query::Ttl(query) => query.path.len() + optional(&query.after),
        Query::Recording(part) => part.mount.len(),
        Query::Loads(query) => query.group.len(),
        Query::ZooKeeper(read) => {
            let identities = read.identities.iter();
            let sizes = identities.map(|one| size_of_val(one) + one.scheme.len() + one.id.len());
            read.path.len() + sizes.sum::<usize>()
        }
        Query::Access(query) => match &**query {
            AccessQuery::Explain {
                identity, target, ..
            } => optional(identity) + target.len(),
            AccessQuery::Preview(payload) => payload.len(),
            _ => 0,
        },
        Query::Sessions(_) => 0,
    }
}

fn parse(path: String) -> Result<NodePath, ReadRefusal> {
    NodePath::parse(&path).map_err(|error| ReadRefusal::BadPath { path, error })
}

fn no_node(path: &NodePath) -> ReadRefusal {
    ReadRefusal::NoNode {
        path: path.to_string(),
    }
}
