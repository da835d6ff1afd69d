//! `folkmoot mount show`: the nodes of a mount as tables. No plugin runs for this, so that it also
//! works for a mount that fails.
//!
//! Each directory below the mount is a table, and each of its nodes a row. The description of the
//! plugin can give a table a title, and divide the names of its nodes into columns.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_client::{
    ClientProcess, MountInfo, ReadError, ReadRefusal, Refusal, Session, SessionId, SessionInfo,
    Stat, WallTime, Zxid,
};
use folkmoot_sdk::fair_queue::QueueName;
use serde::Serialize;
use serde_json::{Map, Value};
use tokio::task::JoinSet;

use crate::args::Format;
use crate::commands::plugin::{label, standard, with_digest};
use crate::commands::session::{host, shortened, state_of, time};
use crate::failure::{Code, Failure};
use crate::ui::{Output, to_value};

/// The directory of a fair queue's waiting requests.
const QUEUE: &str = "queue";

/// A mount, and perhaps one name in it, such as that of a lock.
pub(crate) struct Place {
    pub(crate) mount: MountInfo,
    pub(crate) name: Option<String>,
}

impl Place {
    /// Finds the mount at or above a path. The rest of the path is the name.
    pub(crate) async fn find(session: &Session, path: &str) -> Result<Option<Self>, Failure> {
        let place = |mount: MountInfo| {
            let name = match path.strip_prefix(&mount.path)? {
                "" | "/" => None,
                rest => Some(rest.strip_prefix('/')?.to_owned()),
            };
            Some(Self { mount, name })
        };
        Ok(session.mounts().await?.into_iter().find_map(place))
    }

    /// Reads up to `limit` rows of each table.
    pub(crate) async fn tables(
        &self,
        session: &Session,
        limit: u32,
    ) -> Result<Vec<Table>, Failure> {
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

/// The nodes of one directory.
pub(crate) struct Table {
    /// Empty for the mount itself.
    directory: String,
    pub(crate) rows: Vec<Row>,
    /// The number of nodes, including those that were not read.
    total: u64,
}

pub(crate) struct Row {
    node: String,
    pub(crate) path: String,
    data: Vec<u8>,
    pub(crate) stat: Stat,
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

    pub(crate) fn is_queue(&self) -> bool {
        self.directory == QUEUE
    }

    fn title(&self) -> String {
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

pub(crate) fn unless_missing<T>(result: Result<T, ReadError>) -> Result<Option<T>, ReadError> {
    match result {
        Err(ReadError::Refused(ReadRefusal::NoNode { .. })) => Ok(None),
        result => result.map(Some),
    }
}

/// Describes the sessions that are still open. A server of an earlier release describes none.
pub(crate) async fn describe(
    session: &Session,
    ids: impl Iterator<Item = SessionId>,
) -> Result<BTreeMap<SessionId, SessionInfo>, Failure> {
    let mut reads = JoinSet::new();
    for id in ids.collect::<BTreeSet<_>>() {
        let session = session.clone();
        reads.spawn(async move { unless_missing(session.session_info(id).await) });
    }
    let mut sessions = BTreeMap::new();
    for info in reads.join_all().await {
        sessions.extend(info?.flatten().map(|info| (info.id, info)));
    }
    Ok(sessions)
}

/// The part of a plugin's description that arranges its tables.
#[derive(Default, serde::Deserialize)]
struct Described {
    views: Vec<View>,
}

#[derive(serde::Deserialize)]
struct View {
    title: String,
    /// The directory, a slash, and the pattern of the names.
    nodes: String,
}

/// Divides the name of a node into the columns of a pattern such as `{name}#{permits}-{number}`.
/// Returns `None` if it does not match.
fn columns(pattern: &str, node: &str) -> Option<Map<String, Value>> {
    let mut parts = pattern.split('{');
    let mut rest = node.strip_prefix(parts.next()?)?;
    let mut columns = Map::new();
    for part in parts {
        let (column, separator) = part.split_once('}')?;
        // A name with slashes begins with `#`, which is no separator there.
        let from = usize::from(rest.starts_with('#'));
        let end = match separator {
            "" => rest.len(),
            _ => from + rest.get(from..)?.find(separator)?,
        };
        let (text, after) = rest.split_at(end);
        rest = after.strip_prefix(separator)?;
        let name = QueueName::of_path(text).filter(|name| name.as_str() == text);
        let value = match (column, text.parse::<u64>()) {
            ("number", _) => continue,
            ("name", _) | (_, Err(_)) => name.map_or(text.into(), |name| to_value(&name)),
            (_, Ok(number)) => number.into(),
        };
        columns.insert(column.to_owned(), value);
    }
    Some(columns)
}

/// Returns the columns of a row that its name and its value give.
fn fields(row: &Row, pattern: Option<&str>, is_queue: bool) -> Map<String, Value> {
    let mut fields = match serde_json::from_slice(&row.data) {
        Ok(Value::Object(mut entry)) if is_queue => match entry.remove("request") {
            Some(Value::Object(request)) => request,
            request => Map::from_iter(request.map(|value| ("request".to_owned(), value))),
        },
        Ok(Value::Object(fields)) => fields,
        Ok(value) => Map::from_iter([("value".to_owned(), value)]),
        Err(_) if row.data.is_empty() => Map::new(),
        Err(_) => Map::from_iter([(
            "value".to_owned(),
            String::from_utf8_lossy(&row.data).into(),
        )]),
    };
    if row.stat.num_children > 0 {
        fields.insert("children".to_owned(), row.stat.num_children.into());
    }
    let patterns = pattern.into_iter().chain(["{name}#{number}", "{name}"]);
    let matches = patterns.filter_map(|pattern| columns(pattern, &row.node));
    fields.extend(matches.take(1).flatten());
    fields
}

#[derive(Serialize)]
struct ShownMount<'a> {
    mount: &'a str,
    name: Option<&'a str>,
    plugin: String,
    tables: Vec<ShownTable<'a>>,
}

#[derive(Serialize)]
struct ShownTable<'a> {
    title: String,
    directory: &'a str,
    total: u64,
    rows: Vec<ShownRow<'a>>,
}

#[derive(Serialize)]
struct ShownRow<'a> {
    path: &'a String,
    name: Option<Value>,
    token: Zxid,
    ctime_ms: WallTime,
    session: Option<SessionId>,
    identity: Option<String>,
    process: Option<ClientProcess>,
    revoked: bool,
    fields: Map<String, Value>,
    #[serde(skip)]
    host: Option<String>,
    #[serde(skip)]
    state: Option<&'static str>,
}

impl<'a> ShownRow<'a> {
    fn new(row: &'a Row, pattern: Option<&str>, is_queue: bool) -> Self {
        let mut fields = fields(row, pattern, is_queue);
        // The name of a persistent node can contain its session, as with a delivered item.
        let names_session = pattern.is_some_and(|pattern| pattern.contains("{session}"));
        let named = names_session.then(|| fields.remove("session")?.as_u64());
        let named = named.flatten().filter(|id| *id > 0).map(SessionId);
        Self {
            path: &row.path,
            name: fields.get("name").cloned(),
            token: row.stat.czxid,
            ctime_ms: row.stat.ctime,
            session: row.stat.ephemeral_owner.or(named),
            identity: None,
            process: None,
            revoked: false,
            fields,
            host: None,
            state: None,
        }
    }

    /// Adds the facts about the row's session, if that is still open.
    fn describe(&mut self, sessions: &BTreeMap<SessionId, SessionInfo>) {
        if let Some(info) = self.session.and_then(|id| sessions.get(&id)) {
            (self.process, self.host) = (Some(info.process.clone()), host(info));
            self.identity.clone_from(&info.identity);
            self.state = state_of(info, Some(self.path));
            self.revoked = self.state.is_some();
        }
    }

    /// Returns the headings and the cells, without the empty ones.
    fn cells(&self) -> Vec<(String, String)> {
        let text = |value: &Value| value.as_str().map_or(value.to_string(), str::to_owned);
        let process = self.process.clone().unwrap_or_default();
        let fixed = [
            ("name", self.name.as_ref().map(text)),
            ("token", self.session.map(|_| self.token.to_string())),
            ("since", Some(time(self.ctime_ms))),
            ("session", self.session.map(|id| id.to_string())),
            ("identity", self.identity.clone()),
            ("host", self.host.clone()),
            ("pid", process.pid.map(|pid| pid.to_string())),
            ("program", process.program),
            ("state", self.state.map(str::to_owned)),
        ];
        let fixed = fixed.into_iter();
        let fixed = fixed.filter_map(|(heading, cell)| Some((heading, shortened(&cell?, 255))));
        let others = self.fields.iter();
        let others = others.filter(|(key, value)| *key != "name" && !value.is_null());
        let others = others.map(|(key, value)| (key.as_str(), shortened(&text(value), 60)));
        let mut cells: Vec<(String, String)> = Vec::new();
        for (heading, cell) in fixed.chain(others) {
            let mut heading = shortened(heading, 30).to_uppercase();
            // A field of the value must not pass for a fact of the kernel.
            if cells.iter().any(|(other, _)| *other == heading) {
                heading.insert_str(0, "VALUE.");
            }
            cells.push((heading, cell));
        }
        cells
    }
}

/// Prints the tables of a mount, or their rows with one name.
pub(crate) async fn show(
    session: &Session,
    path: &str,
    limit: u32,
    out: Output,
) -> Result<(), Failure> {
    let Some(place) = Place::find(session, path).await? else {
        // The list of mounts lacks those that this identity may not read.
        if let Err(ReadError::Refused(refusal)) = session.get(path).await
            && refusal.is_access_denied()
        {
            return Err(ReadError::Refused(refusal).into());
        }
        let text = match standard::mount_of(path).map(str::to_owned) {
            Some(mount) => Refusal::UnknownMount { mount }.to_string(),
            None => format!("nothing is mounted at or above {path}: see `folkmoot mount list`"),
        };
        return Err(Code::UnknownMount.because(text));
    };
    let plugins = session.plugins().await?;
    let plugin = with_digest(&plugins, place.mount.digest);
    let description = plugin.map_or("", |plugin| &plugin.description);
    let described: Described = serde_json::from_str(description).unwrap_or_default();
    let tables = place.tables(session, limit).await?;
    let mut shown = ShownMount {
        mount: &place.mount.path,
        name: place.name.as_deref(),
        plugin: plugin.map(label).unwrap_or_default(),
        tables: Vec::new(),
    };
    for table in &tables {
        let view = described.views.iter().find_map(|view| {
            let (directory, pattern) = view.nodes.split_once('/')?;
            (directory == table.directory).then_some((view.title.clone(), Some(pattern)))
        });
        let (title, pattern) = view.unwrap_or_else(|| (table.title(), None));
        let rows = table.rows.iter();
        let rows = rows.map(|row| ShownRow::new(row, pattern, table.is_queue()));
        let mut rows: Vec<_> = rows.collect();
        let sessions = describe(session, rows.iter().filter_map(|row| row.session)).await?;
        rows.iter_mut().for_each(|row| row.describe(&sessions));
        shown.tables.push(ShownTable {
            title,
            directory: &table.directory,
            total: table.total,
            rows,
        });
    }
    let plugin = shortened(&shown.plugin, 255);
    match (out.format, shown.tables.as_slice()) {
        (Format::Json, _) => out.print("", &shown),
        (Format::Text, []) => out.text([format!("{path}: {plugin}, nothing held or stored")]),
        (Format::Text, tables) => {
            out.text([format!("{path}: {plugin}")])?;
            tables.iter().try_for_each(|table| print_table(table, out))
        }
    }
}

fn print_table(table: &ShownTable<'_>, out: Output) -> Result<(), Failure> {
    let rows: &Vec<_> = &table.rows.iter().map(ShownRow::cells).collect();
    let (title, total) = (shortened(&table.title, 255), table.total);
    let mut headings: Vec<&str> = Vec::new();
    // The fullest row decides the order of the columns.
    let fullest = rows.iter().max_by_key(|row| row.len());
    for (heading, _) in fullest.into_iter().chain(rows).flatten() {
        if !headings.contains(&heading.as_str()) {
            headings.push(heading);
        }
    }
    let cell = |row: &[(String, String)], heading: &str| {
        let found = row.iter().find(|(other, _)| other == heading);
        found.map(|(_, cell)| cell.clone()).unwrap_or_default()
    };
    let cells = |row: &Vec<_>| headings.iter().map(|heading| cell(row, heading)).collect();
    let title = match rows.len() as u64 {
        shown if shown < total => format!("{title} ({shown} of {total}; see --limit)"),
        _ => title,
    };
    out.text(["", &title])?;
    out.text_table(&headings, &rows.iter().map(cells).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pattern_divides_the_name_of_a_node() {
        let split = |node| columns("{name}#{permits}-{number}", node).map(Value::Object);
        assert_eq!(
            split("7-up#2-0005"),
            Some(json!({"name": "7-up", "permits": 2}))
        );
        assert_eq!(
            split("12#2-0005"),
            Some(json!({"name": "12", "permits": 2}))
        );
        assert_eq!(
            split("#db~ü#1-0005"),
            Some(json!({"name": "db/ü", "permits": 1}))
        );
        assert_eq!(split("other"), None);
        assert_eq!(columns("{broken", "a"), None);
    }
}
