//! The nodes of a mount as tables.
//!
//! Each directory below the mount is a table, and each of its nodes a row. The description of the
//! plugin can give a table a title, and divide the names of its nodes into columns.

use std::collections::BTreeMap;

#[cfg(feature = "_schemas")]
use folkmoot_client::schemas;
use folkmoot_client::{ClientProcess, Session, SessionId, SessionInfo, WallTime, Zxid};
use folkmoot_sdk::fair_queue::QueueName;
use serde::{Serialize, Serializer};
use serde_json::{Map, Value};

use super::mounts::{Extent, MountedName, Row};
use super::plugins::{label, with_digest};
use super::queues;
use super::sessions::{describe, host, state_of};
use crate::Failure;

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
            ("name", _) | (_, Err(_)) => name.map_or(text.into(), |name| name.original().into()),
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
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct ShownMount {
    pub mount: String,
    pub name: Option<String>,
    pub plugin: String,
    pub tables: Vec<ShownTable>,
    /// The child of the mount after which further tables and values begin.
    #[serde(skip)]
    pub next: Option<String>,
}

#[derive(Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct ShownTable {
    pub title: String,
    /// Empty for the values directly below the mount.
    pub directory: String,
    /// With a name, and for values, only the rows that were read.
    pub total: u64,
    /// Ordered by node. Waiting requests of one name are in the order in which they are served.
    pub rows: Vec<ShownRow>,
    /// The node after which further rows begin.
    #[serde(skip)]
    pub next: Option<String>,
}

#[derive(Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "_schemas", schemars(title = "MountRow"))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct ShownRow {
    pub path: String,
    #[serde(serialize_with = "verbatim")]
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::ByHand"))]
    pub name: Option<Value>,
    /// The fencing token.
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::Large"))]
    pub token: Zxid,
    /// Since when it holds or waits. Milliseconds since the Unix epoch.
    #[cfg_attr(feature = "_schemas", schemars(with = "u64"))]
    pub ctime_ms: WallTime,
    #[cfg_attr(feature = "_schemas", schemars(with = "Option<schemas::Large>"))]
    pub session: Option<SessionId>,
    pub identity: Option<String>,
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::ByHand"))]
    pub process: Option<ClientProcess>,
    /// Whether the grant is being revoked, or its session must end.
    pub revoked: bool,
    /// The columns from the node's name and value. A value above 4 KiB is cut, and is the text
    /// `value`.
    #[serde(serialize_with = "verbatim")]
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::ByHand"))]
    pub fields: Map<String, Value>,
    #[serde(skip)]
    pub host: Option<String>,
    #[serde(skip)]
    pub state: Option<&'static str>,
}

/// Writes the JSON of users in one piece, so that the HTTP API adds no keys to it.
fn verbatim<S: Serializer>(value: &impl Serialize, out: S) -> Result<S::Ok, S::Error> {
    match serde_json::value::to_raw_value(value) {
        // The command line parses it again, which limits its depth.
        Ok(json) if serde_json::from_str::<Value>(json.get()).is_ok() => json.serialize(out),
        _ => value.serialize(out),
    }
}

impl ShownMount {
    /// Reads the tables, and describes their sessions.
    pub async fn read(
        session: &Session,
        place: &MountedName,
        extent: &Extent,
    ) -> Result<Self, Failure> {
        let plugins = session.plugins().await?;
        let plugin = with_digest(&plugins, place.mount.digest);
        let description = plugin.map_or("", |plugin| &plugin.description);
        let described: Described = serde_json::from_str(description).unwrap_or_default();
        let (tables, next) = place.tables(session, extent).await?;
        let mut shown = ShownMount {
            mount: place.mount.path.clone(),
            name: place.name.clone(),
            plugin: plugin.map(label).unwrap_or_default(),
            tables: Vec::new(),
            next,
        };
        for table in &tables {
            let view = described.views.iter().find_map(|view| {
                let (directory, pattern) = view.nodes.split_once('/')?;
                (directory == table.directory).then_some((view.title.clone(), Some(pattern)))
            });
            let (title, pattern) = view.unwrap_or_else(|| (table.title(), None));
            let has_hidden_items = queues::has_hidden_items(&shown.plugin, &table.directory);
            let rows = table.rows.iter().map(|row| {
                let mut fields = fields(row, pattern, table.is_queue());
                if has_hidden_items {
                    fields.extend(queues::fields(row));
                }
                ShownRow::new(row, pattern, fields)
            });
            let mut rows: Vec<_> = rows.collect();
            let ids = rows.iter().filter_map(|row| row.session).collect();
            let sessions = describe(session, ids).await?;
            rows.iter_mut().for_each(|row| row.describe(&sessions));
            shown.tables.push(ShownTable {
                title,
                directory: table.directory.clone(),
                total: table.total,
                next: table.next.clone(),
                rows,
            });
        }
        Ok(shown)
    }
}

impl ShownRow {
    fn new(row: &Row, pattern: Option<&str>, mut fields: Map<String, Value>) -> Self {
        // The name of a persistent node can contain its session, as with a delivered item.
        let names_session = pattern.is_some_and(|pattern| pattern.contains("{session}"));
        let named = names_session.then(|| fields.remove("session")?.as_u64());
        let named = named.flatten().filter(|id| *id > 0).map(SessionId);
        Self {
            path: row.path.clone(),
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
            self.state = state_of(info, Some(&self.path));
            self.revoked = self.state.is_some();
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_deepest_fields_can_be_printed() {
        let deep = (0..128).fold(Value::Null, |inner, _| Value::Array(vec![inner]));
        let printed = verbatim(&deep, serde_json::value::Serializer);
        assert_eq!(printed.unwrap(), deep);
    }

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
