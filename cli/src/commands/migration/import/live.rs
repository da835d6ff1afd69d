//! Reads the tree of a running ZooKeeper.
//!
//! Each node needs a request of its own for its access control list. The stat in the reply shows
//! whether the node has children and how large its value is, so that the remaining reads can be
//! joined into requests with replies of a limited size.

use std::collections::{BTreeSet, HashSet};

use folkmoot_core::state::is_within;
use folkmoot_proto::import::{CopiedNode, History};
use folkmoot_proto::split_last;
use folkmoot_proto::zookeeper::{AclEntry, Identity};
use folkmoot_zookeeper::saved::export::closed::Markers;
use folkmoot_zookeeper::saved::next_child;
use folkmoot_zookeeper::source::{Error, Found, Read, Reply, Request, Stat};

use super::connection::Connection;
use super::paths::OWN;
use super::scope::{Scope, placeholder};
use super::tree::{Tree, find};
use crate::failure::{Code, Failure};
use crate::ui::progress::Progress;

/// The number of nodes that are read together.
const GROUP: usize = 8192;
/// The size of the paths and the expected results in a `multiRead`.
const MULTI_BYTES_MAX: usize = 128 * 1024;
/// Counted for each read, besides its path and its value. It also limits their number.
const READ_BYTES: usize = 512;
/// The expected size of a child's name.
const NAME_BYTES: usize = 256;
/// Up to this size, a value in a `multiRead` is a cheaper way to a stat than a request of its own.
const SMALL_BYTES_MAX: usize = 2048;
/// The reads of a node that is created again during each of them.
const READS_MAX: u32 = 8;
const DEFAULT_PORT: u16 = 2181;

pub(super) struct Live {
    connection: Connection,
    scope: Scope,
    has_multi_read: bool,
}

/// A node whose access control list was read.
struct Begun<'a> {
    path: &'a str,
    /// ZooKeeper's path.
    whole: &'a str,
    acl: Vec<AclEntry>,
    stat: Stat,
}

/// The stats of a tree, which show whether the source has changed since it was read.
pub(super) struct Marks {
    began: i64,
    nodes: Vec<Mark>,
}

struct Mark {
    path: String,
    history: History,
    acl_version: u32,
    bytes: usize,
}

impl From<&Tree> for Marks {
    fn from(tree: &Tree) -> Self {
        let mark = |node: &CopiedNode| Mark {
            path: node.path.clone(),
            history: node.history,
            acl_version: node.acl_version,
            bytes: node.data.as_ref().map_or(0, Vec::len),
        };
        // The stats of ZooKeeper's own nodes differ between its servers.
        let nodes = tree.nodes.iter().filter(|node| !is_within(&node.path, OWN));
        Self {
            began: tree.began,
            nodes: nodes.map(mark).collect(),
        }
    }
}

impl Marks {
    /// Returns the nodes that differ in a later tree.
    pub(super) fn changed_in(&self, later: &Tree) -> Vec<String> {
        let has_changed = |mark: &&Mark| {
            find(&later.nodes, &mark.path).is_none_or(|node| {
                (node.history, node.acl_version) != (mark.history, mark.acl_version)
            })
        };
        self.nodes
            .iter()
            .filter(has_changed)
            .map(|mark| mark.path.clone())
            .collect()
    }
}

impl Live {
    /// Connects to one of the servers in `HOST:PORT,HOST:PORT`.
    pub(super) async fn connect(
        servers: &str,
        auth: Option<&str>,
        scope: Scope,
    ) -> Result<Self, Failure> {
        let mut connection = open(servers, auth).await?;
        let probe = connection.ask(Request::Reads(&[(Read::Data, "/")])).await;
        let has_multi_read = probe.is_ok_and(|reply| Reply::parse(&reply).is_ok());
        if !has_multi_read {
            // An unknown operation ends the connection.
            connection = open(servers, auth).await?;
        }
        Ok(Self {
            connection,
            scope,
            has_multi_read,
        })
    }

    pub(super) async fn close(self) {
        self.connection.close().await;
    }

    /// Begins to collect the changes of all nodes.
    pub(super) async fn watch(&mut self) -> Result<(), Failure> {
        if !self.has_multi_read {
            let text = "following changes needs ZooKeeper 3.6 or later: pass --once";
            return Err(Code::Zookeeper.because(text));
        }
        let reply = self
            .connection
            .ask(Request::Watch(&self.scope.from))
            .await?;
        let watched = Reply::parse(&reply).map(drop);
        watched.map_err(|error| failed("cannot follow changes", error))
    }

    /// Waits for changes. Returns the paths of their nodes and of the parents.
    pub(super) async fn changes(&mut self) -> Result<Vec<String>, Failure> {
        let mut paths = BTreeSet::new();
        for whole in self.connection.changes().await? {
            let parent = split_last(&whole).map(|(parent, _)| parent);
            paths.extend(parent.and_then(|parent| self.scope.target(parent)));
            paths.extend(self.scope.target(&whole));
        }
        Ok(paths.into_iter().collect())
    }

    /// Lets the connected server catch up with its leader, and returns its last zxid.
    async fn sync(&mut self) -> Result<i64, Failure> {
        let synced = self.connection.ask(Request::Sync(&self.scope.from)).await?;
        let synced = Reply::parse(&synced).map(|reply| reply.zxid);
        synced.map_err(|error| failed("cannot read the last changes", error))
    }

    /// Reads all nodes, but takes those that have not changed from an earlier result.
    pub(super) async fn read_all(&mut self, earlier: Tree) -> Result<Tree, Failure> {
        let began = self.sync().await?;
        let mut tree = Tree::at(began);
        tree.began = began;
        let mut known = HashSet::<String>::from_iter(self.changed(&Marks::from(&earlier)).await?);
        known.extend(earlier.ephemeral.into_iter().chain(earlier.unreadable));
        known.insert(self.scope.to.clone());
        for node in earlier.nodes {
            // The parts of a node that changed while it was read can be of different moments.
            let is_sure = !is_later(&node, earlier.began) && !is_within(&node.path, OWN);
            match is_sure && !known.contains(&node.path) {
                true => tree.push(node),
                false => _ = known.insert(node.path),
            }
        }
        let (mut pending, mut progress) = (Vec::from_iter(known.clone()), Progress::new());
        known.extend(tree.nodes.iter().map(|node| node.path.clone()));
        while !pending.is_empty() {
            let group = pending.split_off(pending.len().saturating_sub(GROUP));
            let mut below = Vec::new();
            self.read(&group, &mut tree, Some(&mut below)).await?;
            pending.extend(below.into_iter().filter(|path| !known.contains(path)));
            progress.show(|| format!("read {} nodes so far", tree.nodes.len()));
        }
        if tree.nodes.is_empty() && tree.unreadable.is_empty() {
            return Err(self.scope.missing());
        }
        tree.ancestors = self.read_ancestors().await?;
        tree.markers = self.read_markers().await?;
        tree.has_changed = tree.nodes.iter().any(|node| is_later(node, began))
            || tree.gone.iter().any(|path| !known.contains(path));
        Ok(tree.sorted())
    }

    /// A chroot does not hide them, because only the scope applies it.
    async fn read_markers(&mut self) -> Result<Markers, Failure> {
        let request = Request::Read(Read::Data, Markers::PATH);
        let reply = self.connection.ask(request).await?;
        match Reply::parse(&reply).and_then(|mut reply| reply.found(Read::Data)) {
            Ok(Found::Data(value, _)) => Ok(Markers::decode(value.as_deref())),
            Ok(Found::Children(_)) | Err(Error::NoNode | Error::NoAuth) => Ok(Markers::default()),
            Err(error) => Err(failed(&format!("cannot read {}", Markers::PATH), error)),
        }
    }

    async fn read_ancestors(&mut self) -> Result<Vec<CopiedNode>, Failure> {
        let mut ancestors = Vec::new();
        for (path, model) in self.scope.ancestors() {
            let reply = self.connection.ask(Request::Acl(model)).await?;
            let acl = match Reply::parse(&reply).and_then(|mut reply| reply.acl()) {
                Ok((acl, _)) => acl,
                // Any permission could be more than the original grants.
                Err(Error::NoAuth) => vec![AclEntry {
                    permissions: 0,
                    identity: Identity::new("world", "anyone"),
                }],
                Err(error) => return Err(failed(&format!("cannot read {model}"), error)),
            };
            ancestors.push(placeholder(path, acl));
        }
        Ok(ancestors)
    }

    /// Returns the nodes whose value, list or children have changed. Events would not show all of
    /// them: a new list has none.
    pub(super) async fn changed(&mut self, marks: &Marks) -> Result<Vec<String>, Failure> {
        let (mut changed, mut progress) = (Vec::new(), Progress::new());
        if marks.nodes.is_empty() || self.sync().await? == marks.began {
            return Ok(changed);
        }
        for (done, group) in marks.nodes.chunks(GROUP).enumerate() {
            progress.show(|| format!("checked {} nodes for changes", done * GROUP));
            let group = group
                .iter()
                .map(|mark| (mark, self.scope.source(&mark.path)));
            let (small, large): (Vec<_>, Vec<_>) =
                group.partition(|(mark, _)| mark.bytes <= SMALL_BYTES_MAX);
            let reads = small
                .iter()
                .map(|(mark, whole)| (Read::Data, whole.as_str(), mark.bytes));
            let values = self.read_joined(&Vec::from_iter(reads)).await?;
            let stats = values.into_iter().map(|found| match found? {
                Found::Data(_, stat) => Ok(stat),
                Found::Children(_) => Err(Error::Malformed),
            });
            let requests = large.iter().map(|(_, whole)| (Request::Stat(whole), 0));
            let replies = self.connection.ask_all(requests).await?;
            let stats = stats.chain(replies.iter().map(|reply| Reply::parse(reply)?.stat()));
            for ((mark, whole), stat) in small.iter().chain(&large).zip(stats) {
                match stat.map(|stat| (stat.history, stat.acl_version)) {
                    Ok(found) if found == (mark.history, mark.acl_version) => {}
                    Ok(_) | Err(Error::NoNode | Error::NoAuth) => changed.push(mark.path.clone()),
                    Err(error) => return Err(failed(&format!("cannot read {whole}"), error)),
                }
            }
        }
        Ok(changed)
    }

    /// Reads these nodes, without those below them.
    pub(super) async fn read_some(&mut self, paths: &[String]) -> Result<Tree, Failure> {
        let mut tree = Tree::at(0);
        for group in paths.chunks(GROUP) {
            self.read(group, &mut tree, None).await?;
        }
        Ok(tree.sorted())
    }

    /// Adds these nodes to the tree, and the paths of their children to `below`.
    async fn read(
        &mut self,
        paths: &[String],
        tree: &mut Tree,
        mut below: Option<&mut Vec<String>>,
    ) -> Result<(), Failure> {
        let mut torn = self.read_once(paths, tree, &mut below).await?;
        for _ in 1..READS_MAX {
            if torn.is_empty() {
                break;
            }
            torn = self.read_once(&torn, tree, &mut below).await?;
        }
        // Each was missing at some moment, and its return is a change like any other.
        tree.gone.append(&mut torn);
        Ok(())
    }

    /// Returns the nodes that it has left out, because they were created again after their list was read.
    async fn read_once(
        &mut self,
        paths: &[String],
        tree: &mut Tree,
        below: &mut Option<&mut Vec<String>>,
    ) -> Result<Vec<String>, Failure> {
        let mut torn = Vec::new();
        let wholes: Vec<String> = paths.iter().map(|path| self.scope.source(path)).collect();
        let begun = self.read_lists(paths, &wholes, tree).await?;
        let descends = below.is_some();
        let lists_children = |node: &Begun<'_>| descends && node.stat.children > 0;
        let mut reads = Vec::with_capacity(begun.len());
        for node in &begun {
            reads.push((Read::Data, node.whole, node.stat.data_bytes as usize));
            if lists_children(node) {
                let bytes = node.stat.children as usize * NAME_BYTES;
                reads.push((Read::Children, node.whole, bytes));
            }
        }
        let mut results = self.read_joined(&reads).await?.into_iter();
        let mut next = || results.next().unwrap_or(Err(Error::Malformed));
        for node in begun {
            let (data, children) = (next(), lists_children(&node).then(&mut next));
            let (data, stat, names) = match (data, children.transpose()) {
                (Ok(Found::Data(data, stat)), Ok(None)) => (data, stat, Vec::new()),
                (Ok(Found::Data(data, stat)), Ok(Some(Found::Children(names)))) => {
                    (data, stat, names)
                }
                (data, children) => {
                    let error = data.err().or(children.err());
                    leave_out(tree, node.path, error.unwrap_or(Error::Malformed))?;
                    continue;
                }
            };
            if stat.is_ephemeral {
                tree.ephemeral.push(node.path.to_owned());
                continue;
            }
            if stat.history.czxid != node.stat.history.czxid {
                torn.push(node.path.to_owned());
                continue;
            }
            if let Some(below) = below {
                let parent = node.whole.trim_end_matches('/');
                let children = names.iter().map(|name| [parent, "/", name].concat());
                below.extend(children.filter_map(|child| self.scope.target(&child)));
            }
            tree.push(CopiedNode {
                path: node.path.to_owned(),
                data,
                acl: node.acl,
                acl_version: node.stat.acl_version,
                history: stat.history,
                life: None,
                next_child: Some(next_child(stat.history.cversion, stat.children)),
            });
        }
        Ok(torn)
    }

    /// Reads the access control lists, and returns the nodes that belong to no session.
    async fn read_lists<'a>(
        &mut self,
        paths: &'a [String],
        wholes: &'a [String],
        tree: &mut Tree,
    ) -> Result<Vec<Begun<'a>>, Failure> {
        let requests = wholes.iter().map(|whole| (Request::Acl(whole), 0));
        let replies = self.connection.ask_all(requests).await?;
        let (mut begun, mut closed) = (Vec::with_capacity(paths.len()), Vec::new());
        for ((path, whole), reply) in paths.iter().zip(wholes).zip(&replies) {
            let list = Reply::parse(reply).and_then(|mut reply| {
                tree.see(reply.zxid);
                reply.acl()
            });
            match list {
                Ok((_, stat)) if stat.is_ephemeral => tree.ephemeral.push(path.clone()),
                Ok((acl, stat)) => begun.push(Begun {
                    path,
                    whole,
                    acl,
                    stat,
                }),
                Err(Error::NoAuth) => closed.push((path, whole)),
                Err(error) => leave_out(tree, path, error)?,
            }
        }
        // Most releases show the stat to everybody, and a closed ephemeral node is no loss.
        let requests = closed.iter().map(|(_, whole)| (Request::Stat(whole), 0));
        let replies = self.connection.ask_all(requests).await?;
        for ((path, _), reply) in closed.iter().zip(&replies) {
            match Reply::parse(reply).and_then(|mut reply| reply.stat()) {
                Ok(stat) if stat.is_ephemeral => tree.ephemeral.push((*path).clone()),
                stat => leave_out(tree, path, stat.err().unwrap_or(Error::NoAuth))?,
            }
        }
        Ok(begun)
    }

    /// Returns the results of reads, each of which comes with the expected size of its result.
    async fn read_joined(
        &mut self,
        sized: &[(Read, &str, usize)],
    ) -> Result<Vec<Result<Found, Error>>, Failure> {
        let reads: Vec<_> = sized.iter().map(|&(read, path, _)| (read, path)).collect();
        // The number of reads in each request, and their size.
        let mut joined: Vec<(usize, usize)> = Vec::new();
        for (_, path, expected) in sized {
            let more = READ_BYTES + path.len() + expected;
            match joined.last_mut() {
                Some((count, bytes)) if self.has_multi_read && *bytes + more <= MULTI_BYTES_MAX => {
                    (*count, *bytes) = (*count + 1, *bytes + more);
                }
                _ => joined.push((1, more)),
            }
        }
        let mut rest = reads.as_slice();
        let request = |&(count, bytes): &(usize, usize)| match rest.split_off(..count)? {
            &[(read, path)] => Some((Request::Read(read, path), bytes)),
            several => Some((Request::Reads(several), bytes)),
        };
        let requests: Vec<_> = joined.iter().filter_map(request).collect();
        let replies = self.connection.ask_all(requests.iter().copied()).await?;
        let mut results = Vec::with_capacity(reads.len());
        for ((request, _), reply) in requests.into_iter().zip(replies) {
            match (request, Reply::parse(&reply)) {
                (Request::Read(read, _), reply) => {
                    results.push(reply.and_then(|mut reply| reply.found(read)));
                }
                (Request::Reads(reads), Ok(mut reply)) => {
                    results.extend(reads.iter().map(|(read, _)| reply.next_found(*read)));
                }
                (_, reply) => {
                    let error = reply.err().unwrap_or(Error::Malformed);
                    return Err(failed("cannot read the values", error));
                }
            }
        }
        Ok(results)
    }
}

fn is_later(node: &CopiedNode, zxid: i64) -> bool {
    node.history.last_zxid().0.cast_signed() > zxid && !is_within(&node.path, OWN)
}

/// Opens a session with the first server that accepts one.
async fn open(servers: &str, auth: Option<&str>) -> Result<Connection, Failure> {
    let mut errors = Vec::new();
    for address in addresses(servers) {
        match Connection::open(&address).await {
            Ok(mut connection) => {
                if let Some(credentials) = auth {
                    let reply = connection.ask(Request::Digest(credentials)).await?;
                    Reply::parse(&reply).map_err(|error| failed("cannot use --auth", error))?;
                }
                return Ok(connection);
            }
            Err(error) => errors.push(format!("  {address}: {error}")),
        }
    }
    let text = format!("cannot connect to ZooKeeper at {servers}");
    Err(Code::Zookeeper.because(text).and_all(errors))
}

pub(super) fn addresses(servers: &str) -> impl Iterator<Item = String> {
    servers.split(',').map(str::trim).map(|server| {
        match server.contains(':') && !server.ends_with(']') {
            true => server.to_owned(),
            false => format!("{server}:{DEFAULT_PORT}"),
        }
    })
}

/// Records a node that could not be read.
fn leave_out(tree: &mut Tree, path: &str, error: Error) -> Result<(), Failure> {
    match error {
        Error::NoNode => tree.gone.push(path.to_owned()),
        Error::NoAuth => tree.unreadable.push(path.to_owned()),
        error => return Err(failed(&format!("cannot read {path}"), error)),
    }
    Ok(())
}

fn failed(what: &str, error: Error) -> Failure {
    let reason = match error {
        Error::NoNode => "the node does not exist".to_owned(),
        Error::NoAuth => "it is not permitted: pass --auth with a user who may".to_owned(),
        Error::Other(code) => format!("ZooKeeper reports the error {code}"),
        Error::Malformed => "the reply is malformed".to_owned(),
    };
    Code::Zookeeper.because(format!("{what}: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_tree_shows_each_kind_of_change() {
        let mut tree = Tree::at(1);
        for path in ["/zk", "/zk/a", "/zk/b", "/zk/c"] {
            tree.push(placeholder(path, Vec::new()));
        }
        let marks = Marks::from(&tree);
        tree.nodes[1].history.version += 1;
        tree.nodes[2].acl_version += 1;
        tree.nodes.pop();
        assert_eq!(marks.changed_in(&tree), ["/zk/a", "/zk/b", "/zk/c"]);
    }
}
