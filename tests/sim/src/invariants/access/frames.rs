//! No client receives data that is newer than the end of its right.
//!
//! Each frame is checked when a server sends it. Its data may be older than the right, because a new
//! grant reveals the history of its subtree. So the right must have held at some time between the
//! zxid of the data and the last one that the server has applied.

mod refusals;

use std::collections::BTreeMap;
use std::sync::Arc;

use folkmoot_core::execution::{ClientEvent, StreamId};
use folkmoot_proto::access::{AccessQuery, CLIENT, Credential, Right, SetAccess};
use folkmoot_proto::client::{
    AttachRefused, ClientFrame, KernelOperation, Operation, Query, ReadOutcome, ReadRefusal,
    ServerFrame, WatchEnd,
};
use folkmoot_proto::group::member_of_live_path;
use folkmoot_proto::session::Revocations;
use folkmoot_proto::zookeeper::{CALL_RESULTS, CONFIG, Found, ReadKind, WAITING_REQUESTS};
use folkmoot_proto::{ReadId, RequestId, SecretHash, ServerId, SessionId, Zxid};

use crate::invariants::Requests;
use crate::oracle::Oracle;
use crate::oracle::access::Rules;
use crate::seen::Event;
use crate::violation::{Violation, violation};

/// The streams of all servers, including those of the gateways.
#[derive(Clone, Debug, Default)]
pub(crate) struct Streams(BTreeMap<(ServerId, StreamId), Stream>);

#[derive(Clone, Debug)]
struct Stream {
    credential: Arc<Credential>,
    session: Option<SessionId>,
    /// The secret with which it has asked for a session.
    secret: Option<SecretHash>,
    reads: BTreeMap<ReadId, Asked>,
}

/// The circumstances in which an event of a client reaches execution.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrival {
    /// The last transaction that the server has applied.
    pub(crate) applied: Zxid,
    pub(crate) is_from_relay: bool,
}

/// The subject of a read, as far as it decides the right.
#[derive(Clone, Debug)]
enum Asked {
    Node(String),
    /// The nodes at or below these paths.
    Nodes(Vec<String>),
    /// The calls of this mount, with the server's zxid at the arrival of the read.
    Recording(String, Zxid),
    /// The same for loads, reasons and lines, which need this right on their target.
    Target(Right, String, Zxid),
    Sessions,
    /// A relay asks only about the session of the stream.
    OwnSession,
    Document,
    /// Something about the reader itself.
    Own,
}

impl Asked {
    fn of(query: &Query, reader: &str, arrival: Arrival) -> Self {
        match query {
            Query::Get { path } | Query::Exists { path } | Query::Children { path, .. } => {
                Self::Node(path.clone())
            }
            Query::ZooKeeper(read) if read.kind == ReadKind::Ephemerals => Self::Own,
            Query::ZooKeeper(read) => Self::Node(read.path.clone()),
            Query::Nodes(query) => Self::Nodes(query.paths().to_vec()),
            Query::Ttl(query) => Self::Node(query.path.clone()),
            Query::Recording(part) => Self::Recording(part.mount.clone(), arrival.applied),
            Query::Loads(query) => Self::Target(
                Right::Read,
                format!("group:{}", query.group),
                arrival.applied,
            ),
            Query::PolicyReason(query) => {
                Self::Target(Right::Read, format!("group:{}", query.0), arrival.applied)
            }
            Query::PluginLog(query) => {
                Self::Target(Right::Manage, query.place.clone(), arrival.applied)
            }
            Query::Sessions(_) if arrival.is_from_relay => Self::OwnSession,
            Query::Sessions(_) => Self::Sessions,
            Query::Access(query) => match &**query {
                AccessQuery::Explain {
                    identity: Some(other),
                    ..
                } if other != reader => Self::Document,
                AccessQuery::Document | AccessQuery::Preview(_) => Self::Document,
                AccessQuery::Whoami | AccessQuery::Usage | AccessQuery::Explain { .. } => Self::Own,
            },
        }
    }
}

impl Streams {
    /// Records what a listener passes to execution.
    pub(crate) fn received(&mut self, server: ServerId, event: &ClientEvent, arrival: Arrival) {
        let (stream, credential) = match event {
            ClientEvent::Frame {
                stream, credential, ..
            }
            | ClientEvent::Open {
                stream, credential, ..
            } => (stream, credential),
            ClientEvent::Reads(reads) => (&reads.stream, &reads.credential),
            _ => return,
        };
        let stream = self.0.entry((server, *stream)).or_insert_with(|| Stream {
            credential: credential.clone(),
            session: None,
            secret: None,
            reads: BTreeMap::new(),
        });
        match event {
            ClientEvent::Frame {
                frame: ClientFrame::Read(read),
                ..
            } => {
                let asked = Asked::of(&read.query, &stream.credential.identity, arrival);
                stream.reads.insert(read.id, asked);
            }
            ClientEvent::Frame {
                frame:
                    ClientFrame::Open { secret, .. }
                    | ClientFrame::OpenFor { secret, .. }
                    | ClientFrame::Resume { secret, .. },
                ..
            } => stream.secret = Some(secret.hash()),
            ClientEvent::Open { secret, .. } => stream.secret = Some(*secret),
            ClientEvent::Reads(reads) => {
                let paths = reads
                    .reads
                    .iter()
                    .map(|read| match (read.kind, read.path.as_str()) {
                        (ReadKind::Ephemerals, WAITING_REQUESTS) => Asked::Own,
                        _ => Asked::Node(read.path.clone()),
                    });
                stream
                    .reads
                    .extend((reads.first.0..).map(ReadId).zip(paths));
            }
            _ => {}
        }
    }

    /// Checks a frame that a server sends after it has applied everything up to `applied`.
    pub(crate) fn sent(
        &mut self,
        (oracle, requests): (&Oracle, &Requests),
        (server, stream): (ServerId, StreamId),
        applied: Zxid,
        frame: &ServerFrame,
    ) -> Result<Option<Event>, Violation> {
        let Some(stream) = self.0.get_mut(&(server, stream)) else {
            return Ok(None);
        };
        if let ServerFrame::Attached { session, zxid, .. } = frame {
            stream.session = Some(*session);
            // A server that replays its log can reach a session before its name.
            let owner = oracle.sessions.get(session);
            if let Some(owner) = owner.and_then(|life| life.credential_at(*zxid))
                && owner.identity != stream.credential.identity
            {
                return Err(violation!(
                    "same_identity",
                    "server {server} gives session {session} of {owner:?} to {:?} at zxid {zxid}",
                    stream.credential
                ));
            }
        }
        let reader = Reader {
            oracle,
            requests,
            stream,
            applied,
        };
        if !reader.may_get(frame) {
            return Err(violation!(
                "no_leak",
                "server {server}, at zxid {applied}, sends {frame:?} to {:?} with session {:?}, \
                 in spite of {}",
                stream.credential,
                stream.session,
                oracle.documents.at(applied).describe(&stream.credential)
            ));
        }
        Ok(event_of(frame))
    }
}

fn event_of(frame: &ServerFrame) -> Option<Event> {
    match frame {
        ServerFrame::AttachRefused(AttachRefused::WrongSecret) => Some(Event::ResumeRefused),
        ServerFrame::AttachRefused(AttachRefused::TooManySessions) => {
            Some(Event::SessionQuotaReached)
        }
        ServerFrame::ReadReply {
            result: Err(refusal),
            ..
        } if refusal.is_access_denied() => Some(Event::ReadDenied),
        ServerFrame::WatchEnded { reason, .. } if *reason == WatchEnd::AccessDenied => {
            Some(Event::WatchDenied)
        }
        ServerFrame::MapRefused { .. } => Some(Event::MapDenied),
        _ => None,
    }
}

struct Reader<'a> {
    oracle: &'a Oracle,
    requests: &'a Requests,
    stream: &'a Stream,
    applied: Zxid,
}

impl Reader<'_> {
    fn may_get(&self, frame: &ServerFrame) -> bool {
        match frame {
            ServerFrame::Attached { zxid, .. } | ServerFrame::Reply { zxid, .. } => {
                self.since(*zxid, |_| true)
            }
            ServerFrame::Completion {
                ticket,
                zxid,
                reply,
                ..
            } => {
                let wait = self.oracle.waits.get(ticket).filter(|_| reply.is_ok());
                let mount = wait.and_then(|wait| self.oracle.mounts.get(&wait.mount));
                self.since(*zxid, |rules| {
                    mount.is_none_or(|mount| self.has(rules, Right::Call, mount))
                })
            }
            ServerFrame::ReadReply { id, zxid, result } => match self.stream.reads.get(id) {
                Some(asked) => self.may_learn(asked, *zxid, result),
                None => result.is_err(),
            },
            ServerFrame::Events { zxid, changes, .. } => self.since(*zxid, |rules| {
                let mut changes = changes.iter();
                changes.all(|change| self.may_see(rules, &change.path, *zxid))
            }),
            ServerFrame::WatchSnapshot { zxid, nodes, .. } => self.since(*zxid, |rules| {
                let mut nodes = nodes.iter();
                nodes.all(|node| self.may_see(rules, &node.path, *zxid))
            }),
            ServerFrame::Map(update) => self.since(update.through, |rules| {
                self.has(rules, Right::Read, &format!("group:{}", update.group))
            }),
            _ => true,
        }
    }

    /// Returns whether the stream was admitted, and `holds`, at some time since `zxid`.
    fn since(&self, zxid: Zxid, holds: impl Fn(Rules<'_>) -> bool) -> bool {
        let mut rules = self.oracle.documents.between(zxid, self.applied);
        rules.any(|rules| rules.admits(&self.stream.credential) && holds(rules))
    }

    fn has(&self, rules: Rules<'_>, right: Right, target: &str) -> bool {
        rules.permits(&self.stream.credential.identity, right, target)
    }

    /// The node of a member follows its group.
    fn may_read(&self, rules: Rules<'_>, path: &str) -> bool {
        let group = member_of_live_path(path).map(|(group, _)| format!("group:{group}"));
        let mut targets = [Some(path), group.as_deref()].into_iter().flatten();
        targets.any(|target| self.has(rules, Right::Read, target))
            || (path.starts_with("/folkmoot/imports")
                && self.has(rules, Right::Manage, "cluster:servers"))
    }

    fn is_own_revocations(&self, path: &str) -> bool {
        let session = self.stream.session;
        session.is_some_and(|session| path == Revocations::path(session))
    }

    /// A holder follows its own node and its revocations without the right to read.
    fn may_see(&self, rules: Rules<'_>, path: &str, zxid: Zxid) -> bool {
        let is_own = |session| {
            let before = Zxid(zxid.0.saturating_sub(1));
            let nodes = [before, zxid].map(|zxid| self.oracle.tree.at(path, zxid));
            let mut nodes = nodes.into_iter().flatten();
            path == Revocations::path(session)
                || (self.has(rules, Right::Call, path) && nodes.any(|of| of.owner == Some(session)))
        };
        self.may_read(rules, path) || self.stream.session.is_some_and(is_own)
    }

    fn may_learn(
        &self,
        asked: &Asked,
        zxid: Zxid,
        result: &Result<ReadOutcome, ReadRefusal>,
    ) -> bool {
        let (oracle, rules) = (self.oracle, self.oracle.documents.at(zxid));
        let session = self.stream.session.unwrap_or_default();
        let identity = oracle.identity_at(session, zxid);
        let sees_all = rules.permits(identity, Right::Read, "cluster:access");
        // A team learns of another's session only if that has, or has had, a node that it may read.
        let may_know = |other: SessionId, at: Zxid| {
            let mut nodes = oracle.tree.below_at("/", at);
            sees_all
                || oracle.identity_at(other, zxid) == identity
                || nodes.any(|(path, node)| node.owner == Some(other) && self.may_read(rules, path))
        };
        match (asked, result) {
            (Asked::Node(path), _) => self.is_answer(path, zxid, result),
            (Asked::Nodes(paths), _) => self.is_page(paths, zxid, result),
            (Asked::Recording(mount, arrived), Err(refusal)) if refusal.is_access_denied() => {
                self.can_be_denied(mount, *arrived)
            }
            (Asked::Recording(mount, arrived), _) => {
                let mut rules = oracle.documents.between(*arrived, zxid);
                rules.any(|rules| {
                    self.may_record(rules, mount, (*arrived, zxid))
                        .any(|may| may)
                })
            }
            (Asked::Target(right, target, _), Err(refusal)) if refusal.is_access_denied() => {
                !rules.permits(identity, *right, target)
            }
            (Asked::Target(right, target, arrived), Ok(_)) => {
                self.since(*arrived, |rules| self.has(rules, *right, target))
            }
            (Asked::Document, Err(refusal)) if refusal.is_access_denied() => !sees_all,
            // The gateway's read of a session's waits can arrive after its identity has lost access.
            (Asked::Own, Err(refusal)) if refusal.is_access_denied() => {
                !rules.admits(&self.stream.credential)
            }
            (_, Err(refusal)) => !refusal.is_access_denied(),
            (Asked::Document, Ok(_)) => sees_all,
            (Asked::Sessions, Ok(ReadOutcome::Sessions(listed))) => {
                listed.iter().all(|of| may_know(of.id, zxid))
            }
            (Asked::Sessions, Ok(ReadOutcome::EndedSessions(listed))) => {
                listed.iter().all(|of| may_know(of.id, Zxid(of.zxid.0 - 1)))
            }
            (Asked::OwnSession, Ok(ReadOutcome::Sessions(listed))) => {
                listed.iter().all(|of| of.id == session)
            }
            (Asked::Sessions | Asked::OwnSession, Ok(_)) => false,
            (Asked::Own, Ok(_)) => true,
        }
    }

    /// Returns whether the session may record a mount, for each credential that it has had in a period.
    fn may_record(
        &self,
        rules: Rules<'_>,
        mount: &str,
        (from, to): (Zxid, Zxid),
    ) -> impl Iterator<Item = bool> {
        let life = self
            .stream
            .session
            .and_then(|id| self.oracle.sessions.get(&id));
        let is_unnamed = life.is_none_or(|life| !life.is_named_at(from));
        let unnamed = is_unnamed.then(|| rules.permits(CLIENT, Right::Manage, mount));
        let named = life
            .into_iter()
            .flat_map(move |life| life.credentials_between(from, to));
        let may = move |of: &Credential| {
            rules.admits(of) && rules.permits(&of.identity, Right::Manage, mount)
        };
        named.map(may).chain(unnamed)
    }

    /// Returns whether a document since `arrived` denies the recording of a mount. The leader decides
    /// once more, on its overlay, which can have a document that a client has only requested.
    fn can_be_denied(&self, mount: &str, arrived: Zxid) -> bool {
        let (documents, now) = (&self.oracle.documents, self.oracle.zxid);
        let denies = |rules: Rules<'_>| {
            self.may_record(rules, mount, (arrived, now))
                .any(|may| !may)
        };
        let is_unanswered = |(session, request): &(SessionId, RequestId)| {
            let life = self.oracle.sessions.get(session);
            life.is_some_and(|life| life.ended.is_none() && life.last_id < *request)
        };
        let unanswered = self.requests.iter().filter(|(key, _)| is_unanswered(key));
        let mut changes = unanswered.filter_map(|(_, request)| match &request.operation {
            Operation::Kernel(operation) => match &**operation {
                KernelOperation::SetAccess { json } => {
                    serde_json::from_slice::<SetAccess>(json).ok()
                }
                _ => None,
            },
            _ => None,
        });
        documents.between(arrived, now).any(denies)
            || changes
                .any(|change| denies(Rules(Some(&change.document), Some(&change.revocations))))
    }

    /// Returns whether the document at its zxid permits a page of a read, or demands its denial.
    fn is_page(
        &self,
        paths: &[String],
        zxid: Zxid,
        result: &Result<ReadOutcome, ReadRefusal>,
    ) -> bool {
        let rules = self.oracle.documents.at(zxid);
        let may_read_all = rules.admits(&self.stream.credential)
            && paths.iter().all(|path| self.may_read(rules, path));
        let is_hidden =
            |path: &String| (self.oracle).hides_from_unnamed(self.stream.session, path, zxid);
        match result {
            Err(refusal) if refusal.is_access_denied() => {
                !may_read_all || paths.iter().any(is_hidden)
            }
            Err(_) => true,
            Ok(ReadOutcome::Nodes(page)) => page.nodes().is_ok_and(|nodes| {
                may_read_all && nodes.iter().all(|node| self.may_read(rules, &node.path))
            }),
            Ok(_) => false,
        }
    }

    /// Returns whether a read has the result that the document at its zxid demands.
    fn is_answer(&self, path: &str, zxid: Zxid, result: &Result<ReadOutcome, ReadRefusal>) -> bool {
        let (rules, credential) = (self.oracle.documents.at(zxid), &*self.stream.credential);
        let is_public =
            [CONFIG, CALL_RESULTS].contains(&path) && credential.identity.starts_with("zookeeper");
        let may_read = rules.admits(credential) && (is_public || self.may_read(rules, path));
        let is_on_the_way = |path: &str| rules.leads_to_grant(&credential.identity, path);
        let are_on_the_way = |names: &[String]| {
            let mut names = names.iter();
            is_on_the_way(path) && names.all(|name| is_on_the_way(&format!("{path}/{name}")))
        };
        match result {
            Err(refusal) if refusal.is_access_denied() => {
                !may_read || (self.oracle).hides_from_unnamed(self.stream.session, path, zxid)
            }
            Err(
                ReadRefusal::NoLeader
                | ReadRefusal::BehindWatch
                | ReadRefusal::TooManyReads
                | ReadRefusal::TooManyViews
                | ReadRefusal::InternalError,
            ) => true,
            _ if may_read => true,
            _ if !rules.admits(credential) => false,
            Ok(ReadOutcome::Children { names, stat, .. }) => {
                are_on_the_way(names) && *stat == Default::default()
            }
            Ok(ReadOutcome::Exists(Some(stat))) if *stat == Default::default() => {
                is_on_the_way(path)
            }
            Ok(ReadOutcome::Exists(None)) | Err(ReadRefusal::NoNode { .. })
                if is_on_the_way(path) =>
            {
                true
            }
            Ok(ReadOutcome::Exists(None)) if self.is_own_revocations(path) => true,
            // The node of another session must look like a missing one.
            Ok(ReadOutcome::Exists(None)) => self.has(rules, Right::Call, path),
            // A caller may ask for a node, and so learns that its own text is no path.
            Err(ReadRefusal::BadPath { .. }) => {
                folkmoot_proto::NodePath::check(path).is_err() && self.has(rules, Right::Call, path)
            }
            Ok(ReadOutcome::ZooKeeper(found)) => match &**found {
                Found::Children(names, stat) => {
                    are_on_the_way(names) && stat.stat == Default::default()
                }
                Found::Stat(stat) => is_on_the_way(path) && stat.stat == Default::default(),
                _ => false,
            },
            _ => self.may_see(rules, path, zxid),
        }
    }
}
