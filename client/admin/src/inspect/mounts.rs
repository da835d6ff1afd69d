//! Reads the nodes of a mount. No plugin runs for this, so that it also works for a mount that
//! fails.

use folkmoot_client::{MountInfo, Node, ReadError, Session, Stat};
use folkmoot_sdk::fair_queue::QueueName;
use futures_util::future::try_join_all;
use serde::Serialize;

use super::plugins::{label, with_digest};
use super::{count_children, end_page, names_after, unless_missing};
use crate::{Code, Failure};

/// The directory of a fair queue's waiting requests.
pub(super) const QUEUE: &str = "queue";
/// The directories in which the standard plugins keep grants.
const HOLDERS: [&str; 3] = ["holders", "readers", "leaders"];
/// The number of a mount's own children that are read even with a lower limit, so that it does not
/// hide tables.
const TOP_NODES_MIN: u32 = 100;

/// A page of the mounts.
#[derive(Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Mounts {
    pub mounts: Vec<Counted>,
    pub total: usize,
    /// The value of `after` for the next page; `None` at the end.
    pub next: Option<String>,
}

/// A mount, and the numbers of its grants and waiting requests.
#[derive(Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "_schemas", schemars(title = "MountSummary"))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Counted {
    #[serde(flatten)]
    pub mount: MountInfo,
    /// NAME@VERSION.
    pub plugin: String,
    /// The nodes in `holders`, `readers` and `leaders`.
    pub holders: u64,
    /// The nodes in `queue`.
    pub waiting: u64,
}

/// Lists the mounts whose paths follow `after`.
pub async fn list(session: &Session, after: Option<&str>, limit: u32) -> Result<Mounts, Failure> {
    let (mut mounts, plugins) = (session.mounts().await?, &session.plugins().await?);
    let total = mounts.len();
    mounts.retain(|mount| Some(mount.path.as_str()) > after);
    let next = end_page(&mut mounts, limit, |mount| mount.path.clone());
    let counted = mounts.into_iter().map(|mount| async move {
        let (top, mut holders) = (&mount.path, 0);
        for directory in HOLDERS {
            holders += count_children(session, &format!("{top}/{directory}")).await?;
        }
        let waiting = count_children(session, &format!("{top}/{QUEUE}")).await?;
        let plugin = with_digest(plugins, mount.digest).map(label);
        Ok::<_, ReadError>(Counted {
            plugin: plugin.unwrap_or_default(),
            mount,
            holders,
            waiting,
        })
    });
    let mounts = try_join_all(counted).await?;
    Ok(Mounts {
        mounts,
        total,
        next,
    })
}

/// The part of a mount's tables to read.
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Extent {
    /// The number of rows in each table.
    pub limit: u32,
    /// The only table to read. It is empty for the values directly below the mount.
    pub directory: Option<String>,
    /// The node after which the rows of `directory` begin, or else the tables and values.
    pub after: Option<String>,
    /// The number of rows that the directories share.
    pub rows_max: u32,
    /// The size at which a value is cut.
    pub value_bytes_max: usize,
}

impl Extent {
    /// Selects the first rows of all tables, with their whole values.
    pub fn first(limit: u32) -> Self {
        Self {
            limit,
            directory: None,
            after: None,
            rows_max: u32::MAX,
            value_bytes_max: usize::MAX,
        }
    }
}

/// A mount, and perhaps one name in it, such as that of a lock.
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct MountedName {
    pub mount: MountInfo,
    pub name: Option<String>,
}

#[doc(hidden)]
#[deprecated(note = "use `MountedName`")]
pub type Place = MountedName;

impl MountedName {
    /// Finds the mount at or above a path. The rest of the path is the name.
    pub async fn find(session: &Session, path: &str) -> Result<Option<Self>, Failure> {
        let place = |mount: MountInfo| {
            let name = match path.strip_prefix(&mount.path)? {
                "" | "/" => None,
                rest => Some(rest.strip_prefix('/')?.to_owned()),
            };
            Some(Self { mount, name })
        };
        Ok(session.mounts().await?.into_iter().find_map(place))
    }

    /// Does the same as [`MountedName::find`], but fails for a path that this identity may not read: the
    /// list of mounts lacks such paths.
    pub async fn find_readable(session: &Session, path: &str) -> Result<Option<Self>, Failure> {
        let place = Self::find(session, path).await?;
        if place.is_none()
            && let Err(ReadError::Refused(refusal)) = session.get(path).await
            && refusal.is_access_denied()
        {
            return Err(ReadError::Refused(refusal).into());
        }
        Ok(place)
    }

    /// Returns the name as nodes have it, if there is a valid one.
    pub fn node_name(&self) -> Option<String> {
        Some(QueueName::parse(self.name.clone()?).ok()?.to_string())
    }

    /// Reads the tables. Also returns the mount's child after which further tables and values begin.
    pub async fn tables(
        &self,
        session: &Session,
        extent: &Extent,
    ) -> Result<(Vec<Table>, Option<String>), Failure> {
        let top = &self.mount.path;
        let name = self.name.clone().map(QueueName::parse).transpose();
        let name = name.map_err(|error| Failure::rejected(&error.code, &error.message))?;
        let (only, after) = (extent.directory.as_deref(), extent.after.as_deref());
        let ((names, next), rows_after) = match only {
            None | Some("") => {
                let limit = extent.limit.max(TOP_NODES_MIN);
                (names_after(session, top, after, limit).await?, None)
            }
            Some(directory) => ((vec![directory.to_owned()], None), after),
        };
        let (mut directories, mut values): (Vec<_>, Vec<_>) = read(session, top, names, extent)
            .await?
            .into_iter()
            .partition(|row| row.data.is_empty() && row.stat.ephemeral_owner.is_none());
        directories.retain(|row| only != Some("") && row.stat.num_children > 0);
        let shares = u32::try_from(directories.len().max(1)).unwrap_or(u32::MAX);
        let limit = extent.limit.min(extent.rows_max / shares).max(1);
        let mut tables = Vec::new();
        for Row {
            node, path, stat, ..
        } in directories
        {
            let (names, next) = match &name {
                None => names_after(session, &path, rows_after, limit).await?,
                Some(name) => names_with(session, &path, name, rows_after, limit).await?,
            };
            let rows = read(session, &path, names, extent).await?;
            let total = name.is_none().then_some(stat.num_children);
            tables.push(Table::new(node, rows, total, next));
        }
        values.retain(|row| name.is_none() || QueueName::of_path(&row.node) == name);
        tables.push(Table::new(String::new(), values, None, next.clone()));
        tables.retain(|table| !table.rows.is_empty());
        // Holders come before those who wait for them.
        tables.sort_by_key(Table::is_queue);
        Ok((tables, next))
    }
}

pub fn nothing_mounted(path: &str) -> Failure {
    let text = format!("nothing is mounted at or above {path}: see `folkmoot mount list`");
    Code::UnknownMount.because(text)
}

/// The nodes of one directory.
pub struct Table {
    /// Empty for the mount itself.
    pub(super) directory: String,
    pub rows: Vec<Row>,
    /// The number of nodes, including those that were not read.
    pub(super) total: u64,
    /// The node after which further rows begin.
    pub(super) next: Option<String>,
}

pub struct Row {
    pub(super) node: String,
    pub path: String,
    pub(super) data: Vec<u8>,
    pub stat: Stat,
}

impl Table {
    fn new(directory: String, rows: Vec<Row>, total: Option<u64>, next: Option<String>) -> Self {
        let total = total.unwrap_or(0).max(rows.len() as u64);
        Self {
            directory,
            rows,
            total,
            next,
        }
    }

    pub fn is_queue(&self) -> bool {
        self.directory == QUEUE
    }

    pub(super) fn title(&self) -> String {
        match self.directory.as_str() {
            "" => "Values".to_owned(),
            QUEUE => "Waiting".to_owned(),
            directory => {
                let mut letters = directory.chars();
                let first = letters.next().into_iter().flat_map(char::to_uppercase);
                first.chain(letters).collect()
            }
        }
    }
}

/// Lists a page of the nodes that a name can have in a directory: `NAME`, and `NAME#…`.
async fn names_with(
    session: &Session,
    directory: &str,
    name: &QueueName,
    after: Option<&str>,
    limit: u32,
) -> Result<(Vec<String>, Option<String>), ReadError> {
    let prefix = format!("{name}#");
    let from = after.max(Some(prefix.as_str()));
    let (mut names, _) = names_after(session, directory, from, limit.saturating_add(1)).await?;
    names.retain(|node| node.starts_with(&prefix));
    let next = end_page(&mut names, limit, String::clone);
    if after.is_none() {
        names.insert(0, name.to_string());
    }
    Ok((names, next))
}

/// Reads the nodes that still exist, all at the same time.
async fn read(
    session: &Session,
    parent: &str,
    names: Vec<String>,
    extent: &Extent,
) -> Result<Vec<Row>, ReadError> {
    let reads = names.into_iter().map(|node| async move {
        let path = format!("{parent}/{node}");
        let found = unless_missing(session.get(&path).await)?;
        Ok::<_, ReadError>(found.map(|Node { data, stat, .. }| Row {
            data: match data.get(..extent.value_bytes_max) {
                Some(first) if first.len() < data.len() => [first, "…".as_bytes()].concat(),
                _ => data,
            },
            node,
            path,
            stat,
        }))
    });
    Ok(try_join_all(reads).await?.into_iter().flatten().collect())
}
