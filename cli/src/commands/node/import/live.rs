//! Reads the tree of a running ZooKeeper.
//!
//! Each node needs a request of its own for its access control list. The stat in the reply shows
//! whether the node has children and how large its value is, so that the remaining reads can be
//! joined into requests with replies of a limited size.

use std::collections::BTreeSet;

use folkmoot_proto::import::CopiedNode;
use folkmoot_proto::split_last;
use folkmoot_proto::zookeeper::AclEntry;
use folkmoot_zookeeper::kernel_path;
use folkmoot_zookeeper::source::{Error, Found, Read, Reply, Request, Stat};

use super::connection::Connection;
use super::tree::{Tree, next_child};
use crate::commands::node::progress::Progress;
use crate::failure::{Code, Failure};

/// The number of nodes that are read together.
const GROUP: usize = 8192;
/// The size of the paths and the expected results in a `multiRead`.
const MULTI_BYTES_MAX: usize = 128 * 1024;
/// Counted for each read, besides its path and its value. It also limits their number.
const READ_BYTES: usize = 512;
/// The expected size of a child's name.
const NAME_BYTES: usize = 256;
const DEFAULT_PORT: u16 = 2181;

pub(super) struct Live {
    connection: Connection,
    /// The chroot; empty if there is none.
    root: String,
    has_multi_read: bool,
}

/// A node whose access control list was read.
struct Begun<'a> {
    path: &'a str,
    /// The path with the chroot.
    whole: &'a str,
    acl: Vec<AclEntry>,
    stat: Stat,
}

impl Live {
    /// Connects to one of the servers in `HOST:PORT,HOST:PORT/CHROOT`.
    pub(super) async fn connect(from: &str, auth: Option<&str>) -> Result<Self, Failure> {
        let plain = from.replace("tcp://", "");
        let (servers, root) = plain.split_at(plain.find('/').unwrap_or(plain.len()));
        let mut connection = open(servers, auth).await?;
        let probe = connection.ask(Request::Reads(&[(Read::Data, "/")])).await;
        let has_multi_read = probe.is_ok_and(|reply| Reply::parse(&reply).is_ok());
        if !has_multi_read {
            // An unknown operation ends the connection.
            connection = open(servers, auth).await?;
        }
        Ok(Self {
            connection,
            root: root.trim_end_matches('/').to_owned(),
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
        let root = self.whole("/");
        let reply = self.connection.ask(Request::Watch(&root)).await?;
        let watched = Reply::parse(&reply).map(drop);
        watched.map_err(|error| failed("cannot follow changes", error))
    }

    /// Waits for changes. Returns the paths of their nodes and of the parents.
    pub(super) async fn changes(&mut self) -> Result<Vec<String>, Failure> {
        let mut paths = BTreeSet::new();
        for whole in self.connection.changes().await? {
            let path = match whole.strip_prefix(&self.root) {
                Some("") => "/",
                Some(path) if path.starts_with('/') => path,
                _ => continue,
            };
            paths.extend(split_last(path).map(|(parent, _)| parent.to_owned()));
            paths.insert(path.to_owned());
        }
        Ok(paths.into_iter().collect())
    }

    /// Reads all nodes.
    pub(super) async fn read_all(&mut self) -> Result<Tree, Failure> {
        // The connected server may be behind the others.
        let root = self.whole("/");
        let synced = self.connection.ask(Request::Sync(&root)).await?;
        let synced = Reply::parse(&synced).map(|reply| reply.zxid);
        let began = synced.map_err(|error| failed("cannot read the last changes", error))?;
        let mut tree = Tree::at(began);
        let (mut pending, mut progress) = (vec!["/".to_owned()], Progress::new());
        while !pending.is_empty() {
            let group = pending.split_off(pending.len().saturating_sub(GROUP));
            self.read(&group, &mut tree, Some(&mut pending)).await?;
            progress.show(|| format!("read {} nodes so far", tree.nodes.len()));
        }
        if tree.nodes.is_empty() && tree.unreadable.is_empty() {
            let text = format!("ZooKeeper has no persistent node {root}: correct the address");
            return Err(Code::Zookeeper.because(text));
        }
        let is_later = |node: &CopiedNode| node.history.last_zxid().0.cast_signed() > began;
        tree.has_changed = tree.nodes.iter().any(is_later) || !tree.gone.is_empty();
        Ok(tree.sorted())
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
        let wholes: Vec<String> = paths.iter().map(|path| self.whole(path)).collect();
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
                tree.ephemeral.push(kernel_path(node.path));
                continue;
            }
            if let Some(below) = &mut below {
                let parent = node.path.trim_end_matches('/');
                below.extend(names.iter().map(|name| [parent, "/", name].concat()));
            }
            tree.push(CopiedNode {
                path: kernel_path(node.path),
                data,
                acl: node.acl,
                acl_version: node.stat.acl_version,
                history: stat.history,
                life: None,
                next_child: Some(next_child(stat.history.cversion, stat.children)),
            });
        }
        Ok(())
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
                Ok((_, stat)) if stat.is_ephemeral => tree.ephemeral.push(kernel_path(path)),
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
                Ok(stat) if stat.is_ephemeral => tree.ephemeral.push(kernel_path(path)),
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

    /// Returns a path with the chroot.
    fn whole(&self, path: &str) -> String {
        match path {
            "/" if !self.root.is_empty() => self.root.clone(),
            path => [&self.root, path].concat(),
        }
    }
}

/// Opens a session with the first server that accepts one.
async fn open(servers: &str, auth: Option<&str>) -> Result<Connection, Failure> {
    let mut errors = Vec::new();
    for server in servers.split(',').map(str::trim) {
        let address = match server.contains(':') && !server.ends_with(']') {
            true => server.to_owned(),
            false => format!("{server}:{DEFAULT_PORT}"),
        };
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

/// Records a node that could not be read.
fn leave_out(tree: &mut Tree, path: &str, error: Error) -> Result<(), Failure> {
    match error {
        Error::NoNode => tree.gone.push(kernel_path(path)),
        Error::NoAuth => tree.unreadable.push(kernel_path(path)),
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
