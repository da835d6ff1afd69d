//! `folkmoot import`: copies the nodes of a running ZooKeeper, and follows its changes.
//!
//! Nodes are copied in groups: the requests of a group are sent together, and its writes are one
//! transaction. The copy can be repeated at any time, because it changes only what differs.

#[allow(dead_code)]
mod files;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::{Pin, pin};
use std::time::Duration;

use clap::Args;
use folkmoot_client::{Refusal, Session, WriteError};
use folkmoot_proto::zookeeper::{AclEntry, Identity, Life, NewNode, WriteOperation};
use folkmoot_zookeeper::kernel_path;
use tokio::time::{Instant, timeout_at};
use zookeeper_client::{
    Acl, Acls, AddWatchMode, Client, Error, EventType, Permission, PersistentWatcher, Stat,
};

use crate::connect::interrupt;
use crate::failure::{Code, Failure};
use crate::ui::{Output, note};

/// The number of nodes in a group.
const GROUP: usize = 100;
/// The size of the values in a transaction, beyond which another one begins.
const VALUE_BYTES_MAX: usize = 1024 * 1024;
/// The time for which events are collected before their nodes are copied.
const COLLECT: Duration = Duration::from_millis(50);
/// The pause before another connection to ZooKeeper.
const RETRY: Duration = Duration::from_secs(1);
/// The time between two notes about the progress.
const NOTE_EVERY: Duration = Duration::from_secs(5);
/// ZooKeeper's own nodes, which are not copied.
const OWN: &str = "/zookeeper";

#[derive(Debug, Args)]
pub(crate) struct Import {
    /// Addresses of the ZooKeeper servers: HOST:PORT, separated by commas.
    #[arg(long, value_name = "HOST:PORT")]
    from_zookeeper: String,
    /// User of the scheme `digest` who may read all nodes and their access control lists, for
    /// example ZooKeeper's superuser.
    #[arg(long, value_name = "USER:PASSWORD")]
    auth: Option<String>,
    /// Exit after the copy, and do not follow changes.
    #[arg(long)]
    once: bool,
    /// Delete nodes below /zk that ZooKeeper does not have.
    #[arg(long)]
    delete: bool,
}

impl Import {
    async fn connect(&self) -> Result<Client, Failure> {
        let from = &self.from_zookeeper;
        let mut connector = Client::connector();
        if let Some(credentials) = &self.auth {
            connector = connector.with_auth("digest", credentials.as_bytes());
        }
        let connected = connector.connect(from).await;
        connected.map_err(|error| failed(&format!("cannot connect to ZooKeeper at {from}"), &error))
    }
}

/// The state of an import.
struct Copier<'a> {
    source: Client,
    session: &'a Session,
    /// The stat of each node that was copied.
    copied: BTreeMap<String, Stat>,
    /// The paths that the present copy has found.
    found: BTreeSet<String>,
    /// The ephemeral nodes, which stay with their sessions.
    ephemeral: BTreeSet<String>,
    /// Parents whose children have changed, with the number of children that they have ever had.
    parents: BTreeMap<String, u32>,
    /// Whether this is the last copy. Until then, containers and nodes with a time to live are
    /// ordinary nodes, because only ZooKeeper decides when they end.
    is_last: bool,
    noted: Instant,
}

pub(crate) async fn run(session: &Session, options: &Import, out: Output) -> Result<(), Failure> {
    let mut copier = Copier {
        source: options.connect().await?,
        session,
        copied: BTreeMap::new(),
        found: BTreeSet::new(),
        ephemeral: BTreeSet::new(),
        parents: BTreeMap::new(),
        is_last: false,
        noted: Instant::now(),
    };
    let mut interrupted = pin!(interrupt());
    loop {
        let result = match options.once || copier.is_last {
            true => copier
                .finish(options.delete)
                .await
                .map(|()| Ended::Complete),
            false => copier.follow(interrupted.as_mut()).await,
        };
        match result {
            Ok(Ended::Complete) => break,
            Ok(Ended::Interrupted) => copier.is_last = true,
            Err(failure) if failure.code == Code::ZookeeperDisconnected => {
                note(format!("{failure}: connecting again"));
                tokio::select! {
                    source = reconnect(options) => copier.source = source,
                    () = interrupt() => return Err(Failure::interrupted()),
                }
            }
            Err(failure) => return Err(failure),
        }
    }
    let from = &options.from_zookeeper;
    let text = format!("copied {} from {from}", copier.summary());
    let document = Copied {
        nodes: copier.copied.len(),
        ephemeral_nodes: copier.ephemeral.len(),
    };
    out.print(&text, &document)
}

#[derive(serde::Serialize)]
struct Copied {
    nodes: usize,
    ephemeral_nodes: usize,
}

enum Ended {
    Complete,
    Interrupted,
}

async fn reconnect(options: &Import) -> Client {
    loop {
        tokio::time::sleep(RETRY).await;
        if let Ok(source) = options.connect().await {
            return source;
        }
    }
}

/// Returns the paths of the next changes.
async fn next_changes(watcher: &mut PersistentWatcher) -> Result<BTreeSet<String>, Failure> {
    let mut paths = BTreeSet::new();
    let mut event = watcher.changed().await;
    let until = Instant::now() + COLLECT;
    loop {
        if event.event_type == EventType::Session {
            // Events may be lost.
            let message = "the connection to ZooKeeper is lost";
            return Err(Code::ZookeeperDisconnected.because(message));
        }
        // The number of the next sequential child belongs to the parent.
        let parent = event.path.rsplit_once('/').map(|(parent, _)| parent);
        paths.insert(
            parent
                .filter(|path| !path.is_empty())
                .unwrap_or("/")
                .to_owned(),
        );
        paths.insert(event.path);
        match timeout_at(until, watcher.changed()).await {
            Ok(next) => event = next,
            Err(_) => return Ok(paths),
        }
    }
}

impl Copier<'_> {
    /// Copies all nodes, and then each change, until an interrupt.
    async fn follow(
        &mut self,
        mut interrupted: Pin<&mut impl Future<Output = ()>>,
    ) -> Result<Ended, Failure> {
        // Changes during the copy are events, too.
        let watched = self.source.watch("/", AddWatchMode::PersistentRecursive);
        let watched = watched.await;
        let mut watcher = watched.map_err(|error| failed("cannot follow changes", &error))?;
        self.copy_all().await?;
        note(format!(
            "copied {}: following changes until Ctrl-C",
            self.summary()
        ));
        loop {
            let paths = tokio::select! {
                paths = next_changes(&mut watcher) => paths?,
                () = interrupted.as_mut() => return Ok(Ended::Interrupted),
            };
            self.found.clear();
            self.copy(paths.into_iter().collect()).await?;
            self.count_children().await?;
        }
    }

    /// Copies the last changes, and examines the nodes that ZooKeeper does not have.
    async fn finish(&mut self, deletes: bool) -> Result<(), Failure> {
        self.is_last = true;
        // The connected server may be behind the others.
        let synced = self.source.sync("/").await;
        synced.map_err(|error| failed("cannot read the last changes", &error))?;
        self.copy_all().await?;
        let mut surplus = Vec::new();
        let mut parents = vec!["/".to_owned()];
        while let Some(parent) = parents.pop() {
            let names = self.session.children(&kernel_path(&parent)).await?.names;
            for name in names {
                let path = format!("{}/{name}", parent.trim_end_matches('/'));
                if !is_own(&path) {
                    if !self.copied.contains_key(&path) {
                        surplus.push(path.clone());
                    }
                    parents.push(path);
                }
            }
        }
        surplus.sort_unstable();
        if deletes {
            for path in surplus.iter().rev() {
                self.delete(path).await?;
            }
        } else if let Some(first) = surplus.first() {
            note(format!(
                "{} nodes exist only here, such as {}: pass --delete to delete them",
                surplus.len(),
                kernel_path(first)
            ));
        }
        Ok(())
    }

    /// Copies all nodes that have changed, and deletes those that are gone.
    async fn copy_all(&mut self) -> Result<(), Failure> {
        self.found.clear();
        self.ephemeral.clear();
        let mut level = vec!["/".to_owned()];
        while !level.is_empty() {
            level = self.copy(level).await?;
        }
        let gone = self
            .copied
            .keys()
            .filter(|path| !self.found.contains(*path));
        let gone: Vec<_> = gone.cloned().collect();
        self.delete_all(gone).await?;
        self.count_children().await
    }

    /// Copies these nodes, or deletes them if they are gone. Returns the paths of their children.
    async fn copy(&mut self, paths: Vec<String>) -> Result<Vec<String>, Failure> {
        let (mut below, mut gone) = (Vec::new(), Vec::new());
        for group in paths.chunks(GROUP) {
            let group = group.iter().filter(|path| !is_own(path));
            let asked = group.map(|path| {
                let children = self.source.get_children(path);
                let (data, acl) = (self.source.get_data(path), self.source.get_acl(path));
                (path, children, data, acl)
            });
            let (mut writes, mut bytes, mut read_now) = (Vec::new(), 0, Vec::new());
            for (path, children, data, acl) in asked.collect::<Vec<_>>() {
                let (children, data, acl) = (children.await, data.await, acl.await);
                let read = children.and_then(|children| Ok((children, data?, acl?)));
                let ((names, directory), (data, stat), (acl, _)) = match read {
                    Ok(read) => read,
                    Err(Error::NoNode) => {
                        self.ephemeral.remove(path);
                        gone.push(path.clone());
                        continue;
                    }
                    Err(error) => return Err(failed(&format!("cannot read {path}"), &error)),
                };
                let Some(life) = life_of(&stat) else {
                    self.ephemeral.insert(path.clone());
                    // An earlier node at this path may have been another kind.
                    gone.push(path.clone());
                    continue;
                };
                self.found.insert(path.clone());
                let parent = path.trim_end_matches('/');
                below.extend(names.iter().map(|name| format!("{parent}/{name}")));
                let stat = Stat {
                    cversion: directory.cversion,
                    ..stat
                };
                read_now.push((path.clone(), stat));
                let before = self.copied.get(path);
                if before.is_none_or(|before| before.cversion != directory.cversion) {
                    let ever = (directory.cversion.wrapping_add(directory.num_children)) / 2;
                    self.parents.insert(path.clone(), ever.cast_unsigned());
                }
                let version = |stat: &Stat| (stat.czxid, stat.mzxid, stat.aversion);
                let is_same = before.is_some_and(|before| version(before) == version(&stat));
                if is_same && (life == Life::Unlimited || !self.is_last) {
                    continue;
                }
                if bytes + data.len() > VALUE_BYTES_MAX {
                    self.write(std::mem::take(&mut writes)).await?;
                    bytes = 0;
                }
                bytes += data.len();
                writes.push(WriteOperation::Copy(NewNode {
                    path: kernel_path(path),
                    data: Some(data),
                    acl: copied_acl(path, &acl)?,
                    ephemeral: false,
                    sequential: false,
                    life: if self.is_last { life } else { Life::Unlimited },
                }));
            }
            self.write(writes).await?;
            self.copied.extend(read_now);
            if self.noted.elapsed() > NOTE_EVERY {
                self.noted = Instant::now();
                note(format!("copied {} so far", self.summary()));
            }
        }
        self.delete_all(gone).await?;
        Ok(below)
    }

    /// Sets the numbers of the next sequential children, so that they follow those of ZooKeeper.
    async fn count_children(&mut self) -> Result<(), Failure> {
        let parents = std::mem::take(&mut self.parents).into_iter();
        let parents = parents.filter(|(path, _)| self.copied.contains_key(path));
        let writes: Vec<_> = parents
            .map(|(path, children)| WriteOperation::CountChildren {
                path: kernel_path(&path),
                children,
            })
            .collect();
        for group in writes.chunks(GROUP) {
            self.write(group.to_vec()).await?;
        }
        Ok(())
    }

    async fn write(&self, writes: Vec<WriteOperation>) -> Result<(), Failure> {
        if !writes.is_empty() {
            self.session.write_as_zookeeper(writes).await?;
        }
        Ok(())
    }

    /// Deletes the copies of these nodes.
    async fn delete_all(&mut self, mut paths: Vec<String>) -> Result<(), Failure> {
        // Children come before their parents.
        paths.sort_unstable();
        for path in paths.iter().rev() {
            if self.copied.contains_key(path) && self.delete(path).await? {
                self.copied.remove(path);
            }
        }
        Ok(())
    }

    /// Deletes a node, and returns whether it is gone. A node with children stays until they are
    /// gone, too.
    async fn delete(&self, path: &str) -> Result<bool, Failure> {
        let delete = WriteOperation::Delete {
            path: kernel_path(path),
            version: None,
        };
        match self.session.write_as_zookeeper(vec![delete]).await {
            Ok(_) => Ok(true),
            Err(WriteError::Refused(Refusal::MultiRefused { code, .. })) => Ok(code == "no-node"),
            Err(error) => Err(error.into()),
        }
    }

    fn summary(&self) -> String {
        let ephemeral = match self.ephemeral.len() {
            0 => String::new(),
            count => format!(" (not {count} ephemeral ones, which stay with their sessions)"),
        };
        format!("{} nodes{ephemeral}", self.copied.len())
    }
}

fn is_own(path: &str) -> bool {
    let below = path.strip_prefix(OWN);
    below.is_some_and(|below| below.is_empty() || below.starts_with('/'))
}

/// Returns the life of a node, which ZooKeeper encodes in the owner; `None` for an ephemeral one.
fn life_of(stat: &Stat) -> Option<Life> {
    let owner = stat.ephemeral_owner.cast_unsigned();
    match owner {
        0 => Some(Life::Unlimited),
        0x8000_0000_0000_0000 => Some(Life::Container),
        owner if owner >> 56 == 0xff => Some(Life::TimeToLive {
            millis: owner & 0xff_ffff_ffff,
        }),
        _ => None,
    }
}

fn copied_acl(path: &str, acl: &[Acl]) -> Result<Vec<AclEntry>, Failure> {
    if acl == &Acls::anyone_all()[..] {
        return Ok(Vec::new());
    }
    let bits = [
        (Permission::READ, 1),
        (Permission::WRITE, 2),
        (Permission::CREATE, 4),
        (Permission::DELETE, 8),
        (Permission::ADMIN, 16),
    ];
    let mut entries = Vec::new();
    for entry in acl {
        if entry.scheme() == "digest" && entry.id().ends_with(":x") {
            let message = format!(
                "ZooKeeper hides the access control list of {path}: pass --auth with a user who \
                 may change it"
            );
            return Err(Code::Zookeeper.because(message));
        }
        let permission = entry.permission();
        let bits = bits.iter().filter(|(needed, _)| permission.has(*needed));
        entries.push(AclEntry {
            permissions: bits.map(|(_, bit)| bit).sum(),
            identity: Identity::new(entry.scheme(), entry.id()),
        });
    }
    Ok(entries)
}

fn failed(what: &str, error: &Error) -> Failure {
    let (code, advice) = match error {
        Error::NoAuth => (Code::Zookeeper, ": pass --auth with a user who may"),
        Error::ConnectionLoss | Error::SessionExpired | Error::ClientClosed => {
            (Code::ZookeeperDisconnected, "")
        }
        _ => (Code::Zookeeper, ""),
    };
    code.because(format!("{what}: {error}{advice}"))
}
