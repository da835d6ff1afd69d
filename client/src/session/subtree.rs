//! Reads of several nodes as of one zxid.

use std::cmp::Ordering;
use std::collections::HashMap;

use folkmoot_client_core::WatchError;
use folkmoot_proto::client::{
    FoundNode, NodesQuery, PageEnd, Query, ReadOutcome, Selection, TooManyPaths, WatchScope,
};
use folkmoot_proto::{ErrorKind, NodePath, Zxid};

use super::{Session, check, unexpected_reply};
use crate::error::{NoResponse, ReadError};
use crate::{ReadRefusal, WatchOptions};

/// The nodes that [`Session::get_tree`] reads.
///
/// ```
/// use folkmoot_client::Subtree;
/// let everything = Subtree::new("/app");
/// let first_users = Subtree::children("/users").prefix("a").limit(100);
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subtree {
    path: String,
    scope: WatchScope,
    prefix: String,
    after: Option<String>,
    limit: Option<u64>,
    has_values: bool,
}

impl Subtree {
    /// Selects a node and everything below it.
    #[must_use]
    pub fn new(path: &str) -> Self {
        Self {
            path: path.to_owned(),
            scope: WatchScope::Recursive,
            prefix: String::new(),
            after: None,
            limit: None,
            has_values: true,
        }
    }

    /// Selects a node and its children.
    #[must_use]
    pub fn children(path: &str) -> Self {
        Self {
            scope: WatchScope::Children,
            ..Self::new(path)
        }
    }

    /// Keeps only the children whose names begin with `prefix`, and the selected nodes below them. Unless
    /// the prefix is empty, the top node is left out.
    #[must_use]
    pub fn prefix(mut self, prefix: &str) -> Self {
        prefix.clone_into(&mut self.prefix);
        self
    }

    /// Leaves out the nodes up to this path, which need not exist. To continue a read that has reached its
    /// limit, pass its last path. The new read has its own zxid.
    #[must_use]
    pub fn after(mut self, path: &str) -> Self {
        self.after = Some(path.to_owned());
        self
    }

    /// Returns at most this many nodes. The top node counts too.
    #[must_use]
    pub fn limit(mut self, limit: u64) -> Self {
        self.limit = Some(limit);
        self
    }

    /// Leaves the values empty. The stats still have their lengths.
    #[must_use]
    pub fn without_values(mut self) -> Self {
        self.has_values = false;
        self
    }
}

/// Several nodes, as of one zxid.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Nodes {
    /// The selected nodes that exist. Each one comes before its children, and siblings are ordered by name.
    /// This is not the order of the paths as strings: `/a/b` comes before `/a-b`.
    pub nodes: Vec<FoundNode>,
    /// The nodes reflect all transactions up to this one, and no later one. A watch can continue from it.
    pub zxid: Zxid,
    /// Whether the limit has left out further nodes.
    pub is_truncated: bool,
}

impl Nodes {
    /// Returns the node at a path, if the result has it.
    #[must_use]
    pub fn get(&self, path: &str) -> Option<&FoundNode> {
        let place = self.nodes.binary_search_by(|node| order(&node.path, path));
        self.nodes.get(place.ok()?)
    }
}

/// The reason why several nodes were not read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NodesError {
    /// The server has refused the read, or no reply has arrived.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The read names too many paths.
    #[error(transparent)]
    TooManyPaths(#[from] TooManyPaths),
    /// The prefix contains a slash, so that no name can begin with it.
    #[error(
        "a prefix is the beginning of a child's name, and cannot contain '/': put the rest into \
         the path"
    )]
    SlashInPrefix,
    /// The server has release 0.1.2 or an earlier one, which cannot read several paths as of one zxid.
    #[error(
        "this server's release cannot read several paths as of one zxid: upgrade the servers, or read \
         a subtree"
    )]
    UpgradeNeeded,
    /// Such a server sends a subtree as the snapshot of a watch, and that has failed.
    #[error(transparent)]
    Snapshot(#[from] WatchError),
}

impl NodesError {
    /// Returns the cause.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Read(error) => error.kind(),
            Self::TooManyPaths(_) => ErrorKind::TooLarge,
            Self::SlashInPrefix => ErrorKind::BadPath,
            Self::UpgradeNeeded => ErrorKind::UpgradeNeeded,
            Self::Snapshot(error) => error.kind(),
        }
    }

    /// Returns whether the same call can succeed later.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Read(error) => error.is_retryable(),
            Self::TooManyPaths(_) | Self::SlashInPrefix | Self::UpgradeNeeded => false,
            Self::Snapshot(error) => error.is_retryable(),
        }
    }
}

impl From<NoResponse> for NodesError {
    fn from(unanswered: NoResponse) -> Self {
        Self::Read(unanswered.into())
    }
}

impl Session {
    /// Reads the values and the metadata of several nodes, as of one zxid. Missing nodes are left out.
    ///
    /// # Errors
    ///
    /// A path is not valid, or the identity may not read it. Or there are more than 16,384 paths.
    pub async fn get_many(
        &self,
        paths: impl IntoIterator<Item = impl Into<String>>,
    ) -> Result<Nodes, NodesError> {
        let paths = paths.into_iter().map(Into::into).collect();
        self.read_nodes(NodesQuery::new(Selection::Paths(paths)))
            .await
    }

    /// Reads a subtree with its values and metadata, as of one zxid. If its top is missing, the result is
    /// empty.
    ///
    /// The subtree can have any size that fits into this process. The read takes as long as it needs, while
    /// its parts keep arriving. If the connection is lost, it begins again.
    ///
    /// ```no_run
    /// # async fn example(session: folkmoot_client::Session) -> Result<(), Box<dyn std::error::Error>> {
    /// use folkmoot_client::Subtree;
    /// let config = session.linearizable().get_tree(Subtree::new("/app")).await?;
    /// for node in &config.nodes {
    ///     println!("{} has {} bytes", node.path, node.data.len());
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// The path is not valid, or the identity may not read it. Or the prefix contains a slash.
    pub async fn get_tree(&self, subtree: Subtree) -> Result<Nodes, NodesError> {
        let query = NodesQuery {
            selection: Selection::Tree {
                path: subtree.path,
                scope: subtree.scope,
                prefix: subtree.prefix,
            },
            after: subtree.after,
            limit: subtree.limit,
            value_bytes: (!subtree.has_values).then_some(0),
        };
        self.read_nodes(query).await
    }

    /// Executes any read of several nodes.
    #[doc(hidden)]
    pub async fn read_nodes(&self, query: NodesQuery) -> Result<Nodes, NodesError> {
        check::nodes(&query).map_err(ReadError::from)?;
        query.check_size()?;
        if query.prefix().contains('/') {
            return Err(NodesError::SlashInPrefix);
        }
        match self.read(Query::Nodes(Box::new(query.clone()))).await? {
            (zxid, ReadOutcome::Nodes(page)) => Ok(Nodes {
                nodes: page.nodes().map_err(|error| unexpected_reply(&error))?,
                zxid,
                is_truncated: page.end == PageEnd::Truncated,
            }),
            // This read has replaced the other for an earlier release. It has waited for the session's
            // writes, and for a quorum if that was asked for, so the snapshot is recent enough.
            (_, ReadOutcome::Exists(_)) => Box::pin(self.read_as_snapshot(query)).await,
            (_, other) => Err(unexpected_reply(&other).into()),
        }
    }

    /// Reads from a server that lacks the query. Only the times to live can be of another zxid.
    async fn read_as_snapshot(&self, query: NodesQuery) -> Result<Nodes, NodesError> {
        let (top, scope) = match (&query.selection, query.paths()) {
            (Selection::Tree { path, scope, .. }, _) => (path, *scope),
            (Selection::Paths(_), [only]) => (only, WatchScope::Node),
            (Selection::Paths(_), _) => return Err(NodesError::UpgradeNeeded),
        };
        for path in [top].into_iter().chain(&query.after) {
            let path = path.clone();
            NodePath::check(&path)
                .map_err(|error| ReadError::from(ReadRefusal::BadPath { path, error }))?;
        }
        let options = WatchOptions {
            scope,
            data: query.value_bytes != Some(0),
            ..WatchOptions::node(top)
        };
        // Before and after it, so that a node which expires meanwhile does not look like a permanent one.
        let mut ttls = self.ttls(top, scope != WatchScope::Node).await?;
        let snapshot = self.snapshot(options).await?;
        ttls.extend(self.ttls(top, scope != WatchScope::Node).await?);
        let ttls = ttls.into_iter().map(|it| ((it.path, it.czxid), it.ttl_ms));
        let ttls: HashMap<_, _> = ttls.collect();

        let prefix = query.prefix();
        let name_begins = top.trim_end_matches('/').len() + 1;
        let is_selected = |path: &str| {
            let name = path
                .get(name_begins..)
                .unwrap_or_default()
                .split('/')
                .next();
            let is_late_enough = |after: &String| order(path, after).is_gt();
            name.is_some_and(|name| name.starts_with(prefix))
                && query.after.as_ref().is_none_or(is_late_enough)
        };
        let mut nodes = Vec::new();
        for mut node in snapshot.nodes {
            if is_selected(&node.path) {
                node.data
                    .truncate(query.value_bytes.unwrap_or(u32::MAX) as usize);
                let ttl_ms = ttls.get(&(node.path.clone(), node.stat.czxid)).copied();
                nodes.push(FoundNode::new(node.path, node.data, node.stat, ttl_ms));
            }
        }
        let limit = usize::try_from(query.limit.unwrap_or(u64::MAX)).unwrap_or(usize::MAX);
        let is_truncated = nodes.len() > limit;
        nodes.truncate(limit);
        Ok(Nodes {
            nodes,
            zxid: snapshot.zxid,
            is_truncated,
        })
    }
}

/// Compares paths in the order of [`Nodes::nodes`].
fn order(left: &str, right: &str) -> Ordering {
    left.split('/').cmp(right.split('/'))
}
