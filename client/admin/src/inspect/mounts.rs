//! Reads the nodes of a mount. No plugin runs for this, so that it also works for a mount that
//! fails.

use folkmoot_client::{MountInfo, ReadError, Session, Stat};
use folkmoot_sdk::fair_queue::QueueName;
use tokio::task::JoinSet;

use super::unless_missing;
use crate::{Code, Failure};

/// The directory of a fair queue's waiting requests.
const QUEUE: &str = "queue";

/// A mount, and perhaps one name in it, such as that of a lock.
pub struct Place {
    pub mount: MountInfo,
    pub name: Option<String>,
}

impl Place {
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

    /// Does the same as [`Place::find`], but fails for a path that this identity may not read: the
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

    /// Reads up to `limit` rows of each table.
    pub async fn tables(&self, session: &Session, limit: u32) -> Result<Vec<Table>, Failure> {
        let top = &self.mount.path;
        let name = self.name.clone().map(QueueName::parse).transpose();
        let name = name.map_err(|error| Failure::rejected(&error.code, &error.message))?;
        let children = session.children_page(top, None, limit.max(100)).await?;
        let (directories, values): (Vec<_>, _) = read(session, top, children.names)
            .await?
            .into_iter()
            .partition(|row| row.data.is_empty() && row.stat.ephemeral_owner.is_none());
        let mut tables = Vec::new();
        for Row {
            node, path, stat, ..
        } in directories
        {
            let names = match &name {
                None => names_after(session, &path, None, limit).await?,
                Some(name) => {
                    let prefix = format!("{name}#");
                    let mut names = names_after(session, &path, Some(&prefix), limit).await?;
                    names.retain(|node| node.starts_with(&prefix));
                    names.insert(0, name.to_string());
                    names
                }
            };
            let rows = read(session, &path, names).await?;
            let total = name.is_none().then_some(stat.num_children);
            tables.push(Table::new(node, rows, total));
        }
        let is_named = |row: &Row| name.is_none() || QueueName::of_path(&row.node) == name;
        let values = values.into_iter().filter(is_named).collect();
        tables.push(Table::new(String::new(), values, None));
        tables.retain(|table| !table.rows.is_empty());
        // Holders come before those who wait for them.
        tables.sort_by_key(Table::is_queue);
        Ok(tables)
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
}

pub struct Row {
    pub(super) node: String,
    pub path: String,
    pub(super) data: Vec<u8>,
    pub stat: Stat,
}

impl Table {
    fn new(directory: String, rows: Vec<Row>, total: Option<u64>) -> Self {
        let total = total.unwrap_or(0).max(rows.len() as u64);
        Self {
            directory,
            rows,
            total,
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

async fn names_after(
    session: &Session,
    directory: &str,
    after: Option<&str>,
    limit: u32,
) -> Result<Vec<String>, Failure> {
    let children = unless_missing(session.children_page(directory, after, limit).await)?;
    Ok(children.map(|children| children.names).unwrap_or_default())
}

/// Reads the nodes that still exist, all at the same time.
async fn read(session: &Session, parent: &str, names: Vec<String>) -> Result<Vec<Row>, Failure> {
    let mut reads = JoinSet::new();
    for node in names {
        let (session, path) = (session.clone(), format!("{parent}/{node}"));
        reads.spawn(async move {
            let found = unless_missing(session.get(&path).await)?;
            let row = found.map(|folkmoot_client::Node { data, stat, .. }| Row {
                node,
                path,
                data,
                stat,
            });
            Ok::<_, ReadError>(row)
        });
    }
    let rows = reads.join_all().await.into_iter();
    let mut rows: Vec<_> = rows
        .filter_map(Result::transpose)
        .collect::<Result<_, _>>()?;
    rows.sort_by(|one, other| one.node.cmp(&other.node));
    Ok(rows)
}
