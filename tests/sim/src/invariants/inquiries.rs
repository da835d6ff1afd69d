//! Reads of sessions, of rights, of times to live and of ZooKeeper's clients agree with the committed
//! log at their zxid. `access::frames` checks that the reader may have them.

use folkmoot_proto::access::{
    AccessQuery, Decision, Preview, Right, SetAccess, Usages, Versioned, Whoami,
};
use folkmoot_proto::client::{NodeTtl, ReadOutcome, ReadRefusal, TtlPage, TtlQuery};
use folkmoot_proto::ended::{EndCause, EndedSession};
use folkmoot_proto::session::{Revocations, SessionInfo, SessionQuery};
use folkmoot_proto::zookeeper::{self, AclStat, Found, ReadKind, permission, permits};
use folkmoot_proto::{SessionId, Zxid};

use super::reads::same;
use super::written::ttl_of;
use crate::oracle::Oracle;
use crate::oracle::tree::NodeAt;
use crate::yard::YARD;

/// The state that a read reflects, and its reader.
#[derive(Clone, Copy)]
pub(crate) struct Inquiry<'a> {
    pub(crate) oracle: &'a Oracle,
    pub(crate) zxid: Zxid,
    pub(crate) session: SessionId,
}

impl Inquiry<'_> {
    pub(crate) fn ttl(self, query: &TtlQuery, page: &TtlPage) -> bool {
        let tree = &self.oracle.tree;
        let top = tree.at(&query.path, self.zxid);
        let below = tree.below_at(&query.path, self.zxid);
        let nodes = top.map(|node| (query.path.as_str(), node)).into_iter();
        let nodes = nodes.chain(below.filter(|_| query.recursive));
        let expected = nodes.filter_map(|(path, node)| {
            Some(NodeTtl {
                ttl_ms: ttl_of(node.attributes.life)?,
                path: path.to_owned(),
                czxid: node.czxid,
            })
        });
        let mut listed = page.nodes.clone();
        listed.sort_by(|one, other| one.path.cmp(&other.path));
        page.next.is_none() && expected.eq(listed)
    }

    pub(crate) fn zookeeper(
        self,
        read: &zookeeper::Read,
        result: &Result<ReadOutcome, ReadRefusal>,
    ) -> bool {
        let (tree, path) = (&self.oracle.tree, read.path.as_str());
        let node = tree.at(path, self.zxid);
        let has = |node: &NodeAt, wanted| permits(&node.attributes.acl, &read.identities, wanted);
        let may_read = |node: &NodeAt| match read.kind {
            ReadKind::Stat => true,
            ReadKind::Acl => has(node, permission::READ | permission::ADMIN),
            _ => has(node, permission::READ),
        };
        let found = match result {
            Ok(ReadOutcome::ZooKeeper(found)) => &**found,
            Err(ReadRefusal::NoNode { .. }) => return node.is_none(),
            Err(ReadRefusal::Forbidden { .. }) => return node.is_some_and(|of| !may_read(of)),
            _ => return false,
        };
        if let (ReadKind::Ephemerals, Found::Paths(paths)) = (read.kind, found) {
            let mut owned = self.owned_by(self.session);
            owned.retain(|owned| owned.starts_with(path));
            return owned == sorted(paths);
        }
        let Some(node) = node.filter(|node| may_read(node)) else {
            return false;
        };
        let is_its =
            |of: &AclStat| same(node, &of.stat) && of.acl_version == node.attributes.acl_version;
        match (read.kind, found) {
            (ReadKind::Stat | ReadKind::Exists, Found::Stat(stat)) => is_its(stat),
            (ReadKind::Data, Found::Data(data, stat)) => {
                let is_null = node.attributes.is_null && node.data.is_empty();
                is_its(stat) && data.as_ref() == (!is_null).then_some(&node.data)
            }
            (ReadKind::Children, Found::Children(names, stat)) => {
                is_its(stat) && *names == tree.children_at(path, self.zxid)
            }
            (ReadKind::Acl, Found::Acl { acl, stat, .. }) => {
                is_its(stat) && *acl == node.attributes.acl
            }
            (ReadKind::CountBelow, Found::Count(count)) => {
                *count == tree.below_at(path, self.zxid).count() as u64
            }
            _ => false,
        }
    }

    fn owned_by(self, session: SessionId) -> Vec<String> {
        let nodes = self.oracle.tree.below_at("/", self.zxid);
        let owned = nodes.filter(|(_, node)| node.owner == Some(session));
        owned.map(|(path, _)| path.to_owned()).collect()
    }

    /// Under a document, a list can lack what belongs to other identities.
    pub(crate) fn open_sessions(self, query: SessionQuery, listed: &[SessionInfo]) -> bool {
        let range = match query {
            SessionQuery::After(id) => SessionId(id.0 + 1)..=SessionId(u64::MAX),
            SessionQuery::One(id) | SessionQuery::WithPaths(id) => id..=id,
            SessionQuery::EndedBefore { .. } | SessionQuery::Ended(_) => return false,
        };
        let open = self
            .oracle
            .open_at(self.zxid)
            .filter(|(id, _)| range.contains(id));
        let open: Vec<_> = open.map(|(id, life)| (id, life.timeout_ms)).collect();
        let is_whole = self.oracle.documents.at(self.zxid).0.is_none();
        let is_true = |info: &SessionInfo| {
            let is_owned =
                |paths: &Vec<String>| !is_whole || sorted(paths) == self.owned_by(info.id);
            open.contains(&(info.id, info.timeout_ms)) && info.paths.as_ref().is_none_or(is_owned)
        };
        let identity = |id| self.oracle.identity_at(id, self.zxid);
        let mut own = open
            .iter()
            .filter(|(id, _)| identity(*id) == identity(self.session));
        listed.iter().all(is_true)
            && own.all(|(id, _)| listed.iter().any(|info| info.id == *id))
            && (!is_whole || listed.len() == open.len())
    }

    /// A server lists only the ends that it has applied itself. One in steps counts from the first.
    pub(crate) fn ended_sessions(self, query: SessionQuery, listed: &[EndedSession]) -> bool {
        let is_true = |of: &EndedSession| {
            let life = self.oracle.sessions.get(&of.id);
            let begun = life.and_then(|life| life.ending);
            let begun = begun.map(|(zxid, end)| (zxid, end.expired));
            let ended = begun.or_else(|| life?.ended);
            // The cause is the operator even if the client has closed its session on that demand.
            let demands = self
                .oracle
                .tree
                .at(&Revocations::path(of.id), Zxid(of.zxid.0 - 1));
            let is_demanded = demands.is_some_and(|node| Revocations::parse(&node.data).expiring);
            let on_demand = match self.sees_details_of(of.id) {
                true => EndCause::Operator { now: false },
                false => EndCause::Expired,
            };
            let is_cause = |expired| match expired {
                false if is_demanded && of.cause == on_demand => true,
                _ => expired == of.cause.is_expiry(),
            };
            of.zxid <= self.zxid && ended.is_some_and(|(at, how)| at == of.zxid && is_cause(how))
        };
        let is_asked = match query {
            SessionQuery::EndedBefore { zxid, limit } => {
                listed.len() <= limit as usize && listed.iter().all(|of| of.zxid < zxid)
            }
            SessionQuery::Ended(id) => listed.iter().all(|of| of.id == id),
            SessionQuery::After(_) | SessionQuery::One(_) | SessionQuery::WithPaths(_) => false,
        };
        is_asked && listed.iter().all(is_true)
    }

    /// Another team learns only whether a session was closed or has expired (rule R54).
    fn sees_details_of(self, other: SessionId) -> bool {
        let [own, theirs] = [self.session, other].map(|id| self.oracle.identity_at(id, self.zxid));
        let rules = self.oracle.documents.at(self.zxid);
        own == theirs || rules.permits(own, Right::Read, "cluster:access")
    }

    /// Returns `None` if the reply is not the expected JSON.
    pub(crate) fn access(self, query: &AccessQuery, reply: &[u8]) -> Option<bool> {
        let documents = &self.oracle.documents;
        let (rules, version) = (documents.at(self.zxid), documents.version_at(self.zxid));
        let own = self.oracle.identity_at(self.session, self.zxid);
        Some(match query {
            AccessQuery::Whoami => {
                let reply: Whoami = serde_json::from_slice(reply).ok()?;
                reply.version == version && reply.credential.identity == own
            }
            AccessQuery::Document => {
                let reply: Versioned = serde_json::from_slice(reply).ok()?;
                (reply.version, reply.document.as_ref()) == (version, rules.0)
            }
            AccessQuery::Explain {
                identity,
                right,
                target,
            } => {
                let reply: Decision = serde_json::from_slice(reply).ok()?;
                let identity = identity.as_deref().unwrap_or(own);
                reply.permitted
                    == (rules.permits(identity, *right, target) && !rules.revokes_name(identity))
            }
            AccessQuery::Preview(change) => {
                let reply: Preview = serde_json::from_slice(reply).ok()?;
                let change: SetAccess = serde_json::from_slice(change).ok()?;
                // The change keeps the document of its version.
                reply.refused.is_some() == (change.expected != version)
            }
            AccessQuery::Usage => {
                let reply: Usages = serde_json::from_slice(reply).ok()?;
                let tree = &self.oracle.tree;
                let top = usize::from(tree.at(YARD, self.zxid).is_some());
                let nodes = (top + tree.below_at(YARD, self.zxid).count()) as u64;
                let mut of_yard = reply.quotas.values().filter(|quota| quota.on == [YARD]);
                of_yard.all(|quota| quota.nodes.used == nodes)
            }
        })
    }
}

fn sorted(paths: &[String]) -> Vec<String> {
    let mut paths = paths.to_vec();
    paths.sort();
    paths
}
