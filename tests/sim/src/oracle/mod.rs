//! The agreed state of the cluster, computed a second time from the committed log alone: the tree
//! at every zxid, sessions and their replies, waits, and the changes of each transaction. Servers
//! and clients are compared with it.

pub(crate) mod access;
mod components;
pub(crate) mod maps;
pub(crate) mod tree;

use std::borrow::Cow;
use std::collections::BTreeMap;

use folkmoot_proto::access::{CLIENT, Credential, Right};
use folkmoot_proto::batch::{Batch, Txn};
use folkmoot_proto::client::ChangeKind;
use folkmoot_proto::effect::{Effect, SessionEnd};
use folkmoot_proto::group::member_of_live_path;
use folkmoot_proto::reply::Reply;
use folkmoot_proto::servers::Servers;
use folkmoot_proto::{
    ConnEpoch, Digest, LogTime, MountId, RequestId, SecretHash, SessionId, Term, Ticket, WallTime,
    Zxid,
};

use crate::client::worker::GROUP;
use crate::violation::{Checked, Violation, violation};
use tree::{NodeAt, Tree, is_kernels};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Changed {
    pub(crate) path: String,
    pub(crate) kind: ChangeKind,
    pub(crate) data: Vec<u8>,
    pub(crate) version: u64,
}

/// A session, open or ended.
#[derive(Clone, Debug)]
pub(crate) struct SessionLife {
    pub(crate) secret: SecretHash,
    pub(crate) timeout_ms: u32,
    /// Each credential with the transaction that set it. The first needs feature level 2.
    credentials: Vec<(Zxid, Credential)>,
    pub(crate) epoch: ConnEpoch,
    pub(crate) last_id: RequestId,
    pub(crate) replies: BTreeMap<RequestId, (Zxid, Reply)>,
    /// The first step of its end, if that takes several.
    pub(crate) ending: Option<(Zxid, SessionEnd)>,
    /// The transaction that ended it, and whether it expired.
    pub(crate) ended: Option<(Zxid, bool)>,
}

impl SessionLife {
    pub(crate) fn is_named_at(&self, zxid: Zxid) -> bool {
        self.credential_at(zxid).is_some()
    }

    /// Returns the latest credential.
    pub(crate) fn credential(&self) -> Option<&Credential> {
        self.credentials.last().map(|(_, credential)| credential)
    }

    /// Returns the credential after transaction `zxid`.
    pub(crate) fn credential_at(&self, zxid: Zxid) -> Option<&Credential> {
        let last = self.credentials.iter().rfind(|(since, _)| *since <= zxid);
        last.map(|(_, credential)| credential)
    }

    /// Returns the credential after transaction `from`, and all further ones up to `to`.
    pub(crate) fn credentials_between(
        &self,
        from: Zxid,
        to: Zxid,
    ) -> impl Iterator<Item = &Credential> {
        let later = self.credentials.iter();
        let later = later.filter(move |(since, _)| from < *since && *since <= to);
        let first = self.credential_at(from).into_iter();
        first.chain(later.map(|(_, credential)| credential))
    }
}

/// A wait, open or ended.
#[derive(Clone, Debug)]
pub(crate) struct WaitLife {
    pub(crate) session: SessionId,
    pub(crate) request: RequestId,
    pub(crate) mount: MountId,
    pub(crate) begun_in: Term,
    /// The transaction that ended it, with its term and the outcome.
    pub(crate) ended: Option<(Zxid, Term, Reply)>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Oracle {
    pub(crate) zxid: Zxid,
    /// The zxid of the last restore. The sessions up to it have lost their secrets (rule R47).
    pub(crate) restored_at: Zxid,
    /// The term of the last transaction.
    pub(crate) term: Term,
    pub(crate) log_time: LogTime,
    /// The time for which the world's slow links can hold up the next batch.
    pub(crate) slow_commit_ms: u64,
    pub(crate) wall_time: WallTime,
    pub(crate) tree: Tree,
    pub(crate) sessions: BTreeMap<SessionId, SessionLife>,
    pub(crate) waits: BTreeMap<Ticket, WaitLife>,
    /// The paths of all mounts, including former ones.
    pub(crate) mounts: BTreeMap<MountId, String>,
    /// The components of the present mounts, by their paths.
    pub(crate) mounted: BTreeMap<String, Digest>,
    pub(crate) components: components::Components,
    pub(crate) maps: maps::Maps,
    /// The longest timeout of a session that has been a member of the group under test.
    pub(crate) member_timeout_ms: u32,
    pub(crate) documents: access::Documents,
    /// The changes of nodes, by transaction.
    changes: BTreeMap<Zxid, Vec<Changed>>,
}

/// The position of a transaction in the log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TxnPosition {
    pub(crate) zxid: Zxid,
    pub(crate) term: Term,
}

impl Oracle {
    /// Creates the state of a new cluster. Of the kernel's nodes, it has those that later
    /// transactions change.
    pub(crate) fn new(listed: &Servers) -> Self {
        let mut oracle = Self::default();
        for server in &listed.servers {
            let path = format!("/folkmoot/servers/{}", server.id);
            oracle.tree.put(Zxid::ZERO, &path, Some(NodeAt::default()));
        }
        oracle
    }

    /// Returns the transactions after `from` and up to `to` that changed nodes, with their changes.
    pub(crate) fn changes(&self, from: Zxid, to: Zxid) -> impl Iterator<Item = (Zxid, &[Changed])> {
        let range = self.changes.range(from.next()..=to.max(from.next()));
        range
            .filter(move |(zxid, _)| **zxid <= to)
            .map(|(zxid, changes)| (*zxid, changes.as_slice()))
    }

    /// Returns whether a session of feature level 1 still counted as the default client at this
    /// zxid, and so could not read a path.
    pub(crate) fn hides_from_unnamed(&self, id: Option<SessionId>, path: &str, zxid: Zxid) -> bool {
        let life = id.and_then(|id| self.sessions.get(&id));
        life.is_some_and(|life| !life.is_named_at(zxid))
            && !self.documents.at(zxid).permits(CLIENT, Right::Read, path)
    }

    /// Returns the credential by which the rights of a session are decided.
    pub(crate) fn credential(&self, session: SessionId) -> Cow<'_, Credential> {
        let life = self.sessions.get(&session);
        let named = life.and_then(SessionLife::credential);
        named.map_or_else(|| Cow::Owned(Credential::named(CLIENT)), Cow::Borrowed)
    }

    /// Returns the identity by which the rights of a session were decided after transaction `zxid`.
    pub(crate) fn identity_at(&self, session: SessionId, zxid: Zxid) -> &str {
        let life = self.sessions.get(&session);
        let named = life.and_then(|life| life.credential_at(zxid));
        named.map_or(CLIENT, |named| &named.identity)
    }

    /// Returns the sessions that were open after transaction `zxid`.
    pub(crate) fn open_at(&self, zxid: Zxid) -> impl Iterator<Item = (SessionId, &SessionLife)> {
        let opened = self.sessions.range(..=SessionId(zxid.0));
        let open = opened.filter(move |(_, life)| life.ended.is_none_or(|(at, _)| at > zxid));
        open.map(|(id, life)| (*id, life))
    }

    /// Moves the clocks to a batch's time.
    pub(crate) fn begin_batch(&mut self, batch: &Batch) {
        (self.log_time, self.wall_time) = (batch.log_time, batch.wall_time);
    }

    /// Applies a transaction. Effects are strict (rule R6), so that their preconditions are checked
    /// here.
    pub(crate) fn apply(&mut self, place: TxnPosition, txn: &Txn) -> Checked {
        (self.zxid, self.term) = (place.zxid, place.term);
        let mut changes = Vec::new();
        for effect in &txn.effects {
            self.effect(place, effect, &mut changes)
                .map_err(|what| strict(place, effect, &what))?;
        }
        for completion in &txn.completions {
            let Some(wait) = self.waits.get_mut(&completion.ticket) else {
                return Err(violation!(
                    "waits",
                    "zxid {} completes a wait that never began: {completion:?}",
                    place.zxid
                ));
            };
            wait.ended = Some((place.zxid, place.term, completion.reply.clone()));
        }
        for effect in &txn.effects {
            // The first step of a session's end drops its waits without an outcome.
            if let Effect::EndWait { ticket } = effect
                && let Some(wait) = self.waits.get(ticket).filter(|wait| wait.ended.is_none())
                && self.sessions[&wait.session].ending.is_some()
            {
                self.waits.remove(ticket);
            }
        }
        if let Some(origin) = &txn.origin
            && let Some(session) = self.sessions.get_mut(&origin.session)
        {
            session.last_id = origin.request;
            let answer = (place.zxid, origin.reply.clone());
            session.replies.insert(origin.request, answer);
        }
        if !changes.is_empty() {
            self.changes.insert(place.zxid, changes);
        }
        Ok(())
    }

    fn effect(
        &mut self,
        place: TxnPosition,
        effect: &Effect,
        changes: &mut Vec<Changed>,
    ) -> Result<(), String> {
        self.maps.membership(place.zxid, effect);
        self.components.effect(effect)?;
        match effect {
            Effect::CreateNode {
                path, data, owner, ..
            } => {
                self.create(place.zxid, path, data, *owner)?;
                changes.push(changed(path, ChangeKind::Created, data, 0));
            }
            Effect::SetNode {
                path,
                data,
                version,
            } => {
                self.set(place.zxid, path, data, *version)?;
                changes.push(changed(path, ChangeKind::Set, data, *version));
            }
            Effect::DeleteNode { path, .. } => {
                self.delete(place.zxid, path)?;
                changes.push(changed(path, ChangeKind::Deleted, &[], 0));
            }
            Effect::SetAttributes { path, attributes } => {
                let mut node = self.tree.now(path).ok_or("it does not exist")?.clone();
                node.attributes = (**attributes).clone();
                self.tree.put(place.zxid, path, Some(node));
            }
            Effect::SetHistory { path, history } => {
                let mut node = self.tree.now(path).ok_or("it does not exist")?.clone();
                if node.owner.is_some() || history.last_zxid() > place.zxid {
                    return Err("it could give a token a second time".to_owned());
                }
                (node.czxid, node.mzxid) = (history.czxid, history.mzxid);
                (node.version, node.mtime) = (history.version.into(), history.mtime);
                if let Some(change) = changes.last_mut().filter(|change| change.path == *path) {
                    change.version = node.version;
                }
                self.tree.put(place.zxid, path, Some(node));
            }
            Effect::OpenSession {
                secret, timeout_ms, ..
            } => {
                self.open_session(place.zxid, *secret, *timeout_ms)?;
            }
            Effect::IdentifySession {
                session,
                credential,
            } => {
                let life = self.open_mut(*session)?;
                life.credentials.push((place.zxid, (**credential).clone()));
            }
            Effect::SetAccess { access } => self.documents.set(place.zxid, access)?,
            Effect::PutMount {
                mount,
                path,
                digest,
                ..
            } => {
                self.components
                    .names(*digest)
                    .ok_or("it is not installed")?;
                self.mounts.insert(*mount, path.clone());
                self.mounted.insert(path.clone(), *digest);
            }
            Effect::RemoveMount { mount } => {
                let removed = self
                    .mounts
                    .get(mount)
                    .and_then(|of| self.mounted.remove(of));
                removed.ok_or("the mount does not exist")?;
            }
            Effect::BeginSessionEnd { session, end } => {
                self.open_mut(*session)?.ending = Some((place.zxid, *end))
            }
            Effect::AttachSession { session, epoch, .. } => {
                let life = self.open_mut(*session)?;
                if *epoch != life.epoch.next() {
                    return Err(format!("the previous epoch is {}", life.epoch));
                }
                life.epoch = *epoch;
            }
            Effect::CloseSession { session, expired } => {
                self.open_mut(*session)?.ended = Some((place.zxid, *expired));
            }
            Effect::BeginWait {
                session,
                request,
                mount,
                ..
            } => {
                self.open_mut(*session)?;
                let wait = WaitLife {
                    session: *session,
                    request: *request,
                    mount: *mount,
                    begun_in: place.term,
                    ended: None,
                };
                self.waits.insert(Ticket(place.zxid.0), wait);
            }
            Effect::EndWait { ticket } => {
                let wait = self.waits.get(ticket).ok_or("the wait does not exist")?;
                if let Some((zxid, _, _)) = &wait.ended {
                    return Err(format!("the wait ended at zxid {zxid}"));
                }
            }
            other => self.maps.effect(place.zxid, other)?,
        }
        Ok(())
    }

    fn create(
        &mut self,
        zxid: Zxid,
        path: &str,
        data: &[u8],
        owner: Option<SessionId>,
    ) -> Result<(), String> {
        if self.tree.now(path).is_some() {
            return Err("the node exists".to_owned());
        }
        let parent = folkmoot_proto::path::split_last(path).map_or("/", |(parent, _)| parent);
        if !self.tree.exists(parent) && !is_kernels(parent) {
            return Err("the parent does not exist".to_owned());
        }
        if self
            .tree
            .now(parent)
            .is_some_and(|parent| parent.owner.is_some())
        {
            return Err("the parent is ephemeral".to_owned());
        }
        if let Some(owner) = owner {
            let timeout_ms = self.open_mut(owner)?.timeout_ms;
            if matches!(member_of_live_path(path), Some((GROUP, _))) {
                self.member_timeout_ms = self.member_timeout_ms.max(timeout_ms);
            }
        }
        let node = NodeAt {
            czxid: zxid,
            mzxid: zxid,
            data: data.to_vec(),
            owner,
            mtime: self.wall_time,
            ..NodeAt::default()
        };
        self.tree.put(zxid, path, Some(node));
        Ok(())
    }

    fn set(&mut self, zxid: Zxid, path: &str, data: &[u8], version: u64) -> Result<(), String> {
        // No effect creates this node.
        if path == folkmoot_proto::limits::LIMITS && self.tree.now(path).is_none() {
            self.tree.put(Zxid::ZERO, path, Some(NodeAt::default()));
        }
        let before = self.tree.now(path).ok_or("the node does not exist")?;
        if version != before.version + 1 {
            return Err(format!("the previous version is {}", before.version));
        }
        let node = NodeAt {
            mzxid: zxid,
            version,
            data: data.to_vec(),
            mtime: self.wall_time,
            ..before.clone()
        };
        self.tree.put(zxid, path, Some(node));
        Ok(())
    }

    fn delete(&mut self, zxid: Zxid, path: &str) -> Result<(), String> {
        if self.tree.now(path).is_none() {
            return Err("the node does not exist".to_owned());
        }
        if self.tree.has_children(path) {
            return Err("the node has children".to_owned());
        }
        self.tree.put(zxid, path, None);
        Ok(())
    }

    fn open_session(
        &mut self,
        zxid: Zxid,
        secret: SecretHash,
        timeout_ms: u32,
    ) -> Result<(), String> {
        let twin = self
            .sessions
            .range(SessionId(self.restored_at.next().0)..)
            .find(|(_, life)| life.secret == secret && life.ended.is_none());
        if let Some((session, _)) = twin {
            return Err(format!("session {session} has that secret and is open"));
        }
        let life = SessionLife {
            secret,
            timeout_ms,
            credentials: Vec::new(),
            epoch: ConnEpoch(1),
            last_id: RequestId::ZERO,
            replies: BTreeMap::new(),
            ending: None,
            ended: None,
        };
        self.sessions.insert(SessionId(zxid.0), life);
        Ok(())
    }

    fn open_mut(&mut self, session: SessionId) -> Result<&mut SessionLife, String> {
        let life = self
            .sessions
            .get_mut(&session)
            .ok_or("the session does not exist")?;
        match life.ended {
            None => Ok(life),
            Some((zxid, _)) => Err(format!("session {session} ended at zxid {zxid}")),
        }
    }
}

fn changed(path: &str, kind: ChangeKind, data: &[u8], version: u64) -> Changed {
    Changed {
        path: path.to_owned(),
        kind,
        data: data.to_vec(),
        version,
    }
}

fn strict(place: TxnPosition, effect: &Effect, what: &str) -> Violation {
    violation!(
        "strict_effects",
        "zxid {}: {effect:?}, but {what}",
        place.zxid
    )
}
