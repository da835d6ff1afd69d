//! The rights that reads and watches need.
//!
//! Rights cover whole subtrees, so a permitted read needs no filter. There are two exceptions. An
//! identity sees the way to its grants, and with `call` alone it sees the nodes of its own session.

use std::collections::BTreeSet;

use folkmoot_proto::access::{
    AccessQuery, CLIENT, ClusterPart, Credential, Denial, Right, Rights, Target, is_join_identity,
    shown_identity,
};
use folkmoot_proto::capability::CAPABILITIES;
use folkmoot_proto::client::{
    ClientFrame, MapRefusal, Query, ReadRefusal, RecordingPart, ServerFrame, Stat, TtlQuery, Watch,
    WatchEnd, WatchScope, log_target,
};
use folkmoot_proto::detector::{DETECTORS, detector_path};
use folkmoot_proto::group::{GROUPS, group_path};
use folkmoot_proto::import::IMPORTS;
use folkmoot_proto::plugin_history::{PREVIOUS, PluginUser};
use folkmoot_proto::servers::JOIN_SECRET_PREFIX;
use folkmoot_proto::session::{REVOCATIONS, Revocations, SessionQuery};
use folkmoot_proto::zookeeper::{self, ReadKind};
use folkmoot_proto::{MountId, NodePath, SessionId, split_last};

use super::sessions::first_node;
use super::{Permitted, identity_of};
use crate::mutation::{self, Mutation};
use crate::state::kernel_nodes::{MOUNTS, ROOT};
use crate::state::{PathKey, View, is_within};

/// The kernel's nodes whose children belong to different teams.
const SHARED_DIRECTORIES: [&str; 8] = [
    "/",
    ROOT,
    CAPABILITIES,
    DETECTORS,
    GROUPS,
    MOUNTS,
    PREVIOUS,
    REVOCATIONS,
];

/// The part of its result that a permitted read shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sight {
    All,
    /// The node exists or not, with an empty stat, and has only [`Reader::children_on_way`].
    Way,
    /// The node does not exist, because it does not belong to the reader's session.
    Nothing,
    /// The sessions of the reader's identity, and [`Reader::knows`] of others.
    OwnSessions,
}

impl Sight {
    /// Returns what a reader sees of a node that exists.
    pub(crate) fn stat(self, stat: Stat) -> Option<Stat> {
        match self {
            Self::All => Some(stat),
            Self::Way => Some(Stat::default()),
            Self::Nothing | Self::OwnSessions => None,
        }
    }
}

/// The sender of a read or a watch.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Asker<'a> {
    /// The log has its identity.
    Session(SessionId),
    /// A stream without a session, which [`admit`](super::admit) has accepted.
    Stream(&'a Credential),
}

impl From<SessionId> for Asker<'_> {
    fn from(session: SessionId) -> Self {
        Self::Session(session)
    }
}

/// An [`Asker`] with its rights.
pub(crate) struct Reader<'a, V> {
    view: &'a V,
    session: SessionId,
    rights: Rights<'a>,
}

impl<'a, V: View> Reader<'a, V> {
    pub(crate) fn new(view: &'a V, asker: impl Into<Asker<'a>>) -> Self {
        let (session, identity) = match asker.into() {
            Asker::Session(session) => (session, identity_of(view, session)),
            Asker::Stream(_) if mutation::is_on(Mutation::ReaderCountsAsClient) => {
                (SessionId::ZERO, CLIENT)
            }
            Asker::Stream(credential) => (SessionId::ZERO, credential.identity.as_str()),
        };
        let rights = Rights::new(view.access().map(|access| &**access), identity);
        Self {
            view,
            session,
            rights,
        }
    }

    pub(crate) fn admitted(
        view: &'a V,
        session: SessionId,
        credential: &'a Credential,
    ) -> Result<Self, Denial> {
        let rights = Rights::admit(view.access().map(|access| &**access), credential)?;
        Ok(Self {
            view,
            session,
            rights,
        })
    }

    /// Returns whether it may read a node and everything below.
    pub(crate) fn may_read(&self, path: &str) -> bool {
        let has = |path: &str| self.rights.has(Right::Read, Target::Path(path));
        has(path)
            || match split_last(path) {
                Some((MOUNTS | CAPABILITIES, id)) => {
                    let id = id
                        .parse()
                        .ok()
                        .filter(|number: &u64| number.to_string() == id);
                    let mount = id.and_then(|id| self.view.mount(MountId(id)));
                    mount.is_some_and(|mount| has(&mount.path))
                }
                Some((PREVIOUS, name)) => match PluginUser::from_node(name) {
                    Some(PluginUser::Mount(id)) => self.may_read(&format!("{MOUNTS}/{id}")),
                    Some(PluginUser::Map(group)) => has(&group_path(group)),
                    Some(PluginUser::Detector(group)) => has(&detector_path(group)),
                    Some(_) | None => false,
                },
                Some((REVOCATIONS, _)) => path == Revocations::path(self.session),
                _ if is_within(path, IMPORTS) => self
                    .rights
                    .has(Right::Manage, Target::Cluster(ClusterPart::Servers)),
                _ => false,
            }
    }

    pub(crate) fn check_read(&self, path: &str) -> Result<Sight, Denial> {
        match self.may_read(path) {
            true => Ok(Sight::All),
            false => self.needs(Right::Read, Target::Path(path)),
        }
    }

    pub(crate) fn check_map(&self, group: &str) -> Result<(), Denial> {
        self.rights.check(Right::Read, Target::Group(group))
    }

    /// Returns whether a watch goes on under a new document. One that `ends_with_node` has begun with
    /// `call` alone.
    pub(crate) fn keeps_watch(&self, path: &str, ends_with_node: bool) -> bool {
        self.may_read(path) || (ends_with_node && self.may_call(path))
    }

    pub(crate) fn has_identity_of(&self, session: SessionId) -> bool {
        shown_identity(identity_of(self.view, session)) == self.rights.identity()
    }

    /// The same for the identity of an ended session. See [`identity_of`] for one without.
    pub(crate) fn has_identity(&self, identity: Option<&str>) -> bool {
        identity.unwrap_or(CLIENT) == self.rights.identity()
    }

    /// Returns whether a session has a node that this one may read. A team can thus learn who holds
    /// its locks.
    pub(crate) fn knows(&self, session: SessionId) -> bool {
        let grants = self.rights.roles().flat_map(|(_, role)| role.grants());
        let mut tops =
            grants.filter(|(right, on)| right.includes(Right::Read) && on.starts_with('/'));
        let has_node = |top| {
            first_node(self.view, session, PathKey::new(top))
                .is_some_and(|path| is_within(path, top))
        };
        tops.any(|(_, top)| has_node(top))
            || self
                .view
                .memberships(session)
                .iter()
                .any(|path| self.may_read(path))
    }

    /// Returns the children of a node with [`Sight::Way`], in their order.
    pub(crate) fn children_on_way(&self, path: &str) -> BTreeSet<String> {
        let child = |name: &str| format!("{}/{name}", path.trim_end_matches('/'));
        let granted = self.rights.names_towards_grants(path).into_iter();
        let mut names: BTreeSet<_> = granted.map(str::to_owned).collect();
        if path == "/" {
            let name = |path: &'static str| path.trim_start_matches('/');
            let secrets = name(JOIN_SECRET_PREFIX);
            let mut after = secrets.to_owned();
            while let Some(next) = self
                .view
                .children(path, Some(&after), 1)
                .pop()
                .filter(|next| next.starts_with(secrets))
            {
                after.clone_from(&next);
                names.insert(next);
            }
            names.insert(name(ROOT).to_owned());
        } else if SHARED_DIRECTORIES.contains(&path) {
            names.extend(self.view.children(path, None, usize::MAX));
        }
        names.retain(|name| {
            let child = child(name);
            (self.is_on_way(&child) || self.may_read(&child)) && self.view.node(&child).is_some()
        });
        names
    }

    fn needs(&self, right: Right, target: Target<'_>) -> Result<Sight, Denial> {
        self.rights.check(right, target).map(|()| Sight::All)
    }

    fn may_call(&self, path: &str) -> bool {
        self.rights.has(Right::Call, Target::Path(path))
    }

    fn is_shared_directory(&self, path: &str) -> bool {
        SHARED_DIRECTORIES.contains(&path) && !self.rights.is_at_gateway()
    }

    fn is_on_way(&self, path: &str) -> bool {
        self.is_shared_directory(path) || self.rights.is_on_way(path)
    }

    /// Returns the `czxid` of a node of this session where it may call.
    fn own_node(&self, path: &str) -> Option<folkmoot_proto::Zxid> {
        NodePath::check(path)
            .ok()
            .filter(|()| self.may_call(path))?;
        let stat = self.view.node(path)?.stat;
        (stat.ephemeral_owner == Some(self.session)).then_some(stat.czxid)
    }

    /// Lets a read of an ancestor pass.
    fn check_stat(&self, path: &str) -> Result<Sight, Denial> {
        match self.check_read(path) {
            Err(_) if self.is_on_way(path) => Ok(Sight::Way),
            checked => checked,
        }
    }

    fn check_children(&self, path: &str) -> Result<Sight, Denial> {
        let leads_on =
            || self.is_shared_directory(path) || !self.rights.names_towards_grants(path).is_empty();
        match self.check_read(path) {
            Err(_) if leads_on() => Ok(Sight::Way),
            checked => checked,
        }
    }

    fn query(&self, query: &Query) -> Result<Sight, Denial> {
        if is_join_identity(self.rights.identity()) {
            return super::joins::read(self.view, self.rights.identity(), query)
                .map(|()| Sight::All);
        }
        let document = Target::Cluster(ClusterPart::Access);
        match query {
            Query::Get { path } => self.check_read(path),
            // A prefix, `after` and the limits only leave nodes out.
            Query::Nodes(query) => {
                let mut paths = query.paths().iter();
                paths.try_fold(Sight::All, |_, path| self.check_read(path))
            }
            // The holder of a grant follows its node (rule R49).
            Query::Exists { path } => match self.check_stat(path) {
                Ok(Sight::Way) | Err(_) if self.own_node(path).is_some() => Ok(Sight::All),
                Err(_) if self.may_call(path) => Ok(Sight::Nothing),
                checked => checked,
            },
            Query::Children {
                path,
                after: _,
                limit: _,
            } => self.check_children(path),
            Query::Recording(part) => {
                let RecordingPart {
                    mount,
                    recording: _,
                    from: _,
                } = &**part;
                self.needs(Right::Manage, Target::Path(mount))
            }
            Query::Loads(query) => self.check_map(&query.group).map(|()| Sight::All),
            Query::PolicyReason(query) => self.check_map(&query.0).map(|()| Sight::All),
            // The leader leaves out the places that the reader does not manage.
            Query::PluginLog(query) if query.place.is_empty() => Ok(Sight::All),
            Query::PluginLog(query) => self.needs(Right::Manage, log_target(&query.place)),
            Query::ZooKeeper(read) => self.zookeeper(read),
            Query::Ttl(query) => {
                let TtlQuery {
                    path,
                    recursive: _,
                    after: _,
                } = &**query;
                self.check_read(path)
            }
            Query::Sessions(query) => match **query {
                SessionQuery::After(_)
                | SessionQuery::One(_)
                | SessionQuery::WithPaths(_)
                | SessionQuery::EndedBefore { zxid: _, limit: _ }
                | SessionQuery::Ended(_) => {
                    self.needs(Right::Read, document).or(Ok(Sight::OwnSessions))
                }
            },
            Query::Access(query) => match &**query {
                // The reply has only the reader's own quotas, unless it may read the document.
                AccessQuery::Whoami | AccessQuery::Usage => Ok(Sight::All),
                AccessQuery::Explain {
                    identity,
                    right: _,
                    target: _,
                } if identity
                    .as_ref()
                    .is_none_or(|other| other == self.rights.identity()) =>
                {
                    Ok(Sight::All)
                }
                AccessQuery::Explain {
                    identity: _,
                    right: _,
                    target: _,
                }
                | AccessQuery::Document
                | AccessQuery::Preview(_) => self.needs(Right::Read, document),
            },
        }
    }

    fn zookeeper(&self, read: &zookeeper::Read) -> Result<Sight, Denial> {
        let zookeeper::Read {
            identities: _,
            path,
            kind,
        } = read;
        match kind {
            ReadKind::Ephemerals => Ok(Sight::All),
            // The gateway looks for its own nodes before it answers a hello.
            ReadKind::Stat if path == zookeeper::CALL_RESULTS && self.rights.must_log_in() => {
                Ok(Sight::Way)
            }
            ReadKind::Stat | ReadKind::Exists => self.check_stat(path),
            ReadKind::Children => self.check_children(path),
            ReadKind::Data | ReadKind::Acl | ReadKind::CountBelow => self.check_read(path),
        }
    }

    fn may_watch(&self, watch: &Watch) -> bool {
        let Watch {
            id: _,
            path,
            scope,
            from,
            with_snapshot: _,
            with_data: _,
        } = watch;
        // Before its creation, another session can have had a node at this path.
        let is_own = || {
            self.own_node(path)
                .is_some_and(|created| from.is_none_or(|from| from >= created))
        };
        !is_join_identity(self.rights.identity())
            && (self.may_read(path) || (*scope == WatchScope::Node && is_own()))
    }
}

/// Checks a read, on the state from which it is served.
pub(crate) fn read(
    view: &impl View,
    asker: Asker<'_>,
    query: Query,
) -> Result<Permitted<(Query, Sight)>, ReadRefusal> {
    let sight = Reader::new(view, asker).query(&query)?;
    Ok(Permitted((query, sight)))
}

/// Checks a read of a ZooKeeper client, which need not have a session.
pub(crate) fn zookeeper_read<'a, V: View>(
    view: &'a V,
    (session, credential): (SessionId, &'a Credential),
    read: zookeeper::Read,
) -> Result<Permitted<(zookeeper::Read, Sight)>, ReadRefusal> {
    let sight = Reader::admitted(view, session, credential)?.zookeeper(&read)?;
    Ok(Permitted((read, sight)))
}

/// Checks the next part of a recording. The leader does so again, because it records its overlay.
pub(crate) fn recording(view: &impl View, session: SessionId, mount: &str) -> Result<(), Denial> {
    let credential = view.credential(session);
    let reader = credential.map_or_else(
        || Ok(Reader::new(view, session)),
        |named| Reader::admitted(view, session, named),
    )?;
    reader.needs(Right::Manage, Target::Path(mount)).map(drop)
}

/// Checks a frame after the first of its stream. The error is the answer, if the frame has one.
pub(crate) fn frame(
    view: &impl View,
    asker: Asker<'_>,
    frame: ClientFrame,
) -> Result<Permitted<ClientFrame>, Option<Box<ServerFrame>>> {
    let reader = || Reader::new(view, asker);
    match &frame {
        // The stream is closed, because it has a session.
        ClientFrame::Open { secret: _, timeout_ms: _ }
        | ClientFrame::OpenFor { secret: _, timeout_ms: _, process: _ }
        | ClientFrame::Resume { session: _, secret: _, last_seen: _ }
        // These are checked when they are executed or served.
        | ClientFrame::Request(_)
        | ClientFrame::Read(_)
        // A listing ends when it loses its right.
        | ClientFrame::More { read: _ }
        | ClientFrame::Unwatch { watch: _ }
        | ClientFrame::UnwatchMap { group: _, detail: _ }
        | ClientFrame::WatchesResumed => {}
        ClientFrame::Watch(watch) => {
            if !reader().may_watch(watch) {
                let (watch, reason) = (watch.id, WatchEnd::AccessDenied);
                return Err(Some(Box::new(ServerFrame::WatchEnded { watch, reason })));
            }
        }
        ClientFrame::WatchMap { group, detail, since: _ }
        | ClientFrame::FollowMap { group, detail, since: _ } => {
            if let Err(denial) = reader().check_map(group) {
                let (group, detail, reason) = (group.clone(), *detail, MapRefusal::AccessDenied(denial));
                return Err(Some(Box::new(ServerFrame::MapRefused { group, detail, reason })));
            }
        }
        ClientFrame::Loads { group, loads: _ } | ClientFrame::Samples { group, ranges: _ } => {
            reader().needs(Right::Write, Target::Group(group)).or(Err(None))?;
        }
    }
    Ok(Permitted(frame))
}
