//! The delivered and delayed items of the standard plugin `queue`, as rows of a table.

use folkmoot_sdk::fair_queue::QueueName;
use serde_json::{Map, Value};

use super::mounts::Row;

/// The directory of these items.
pub const HIDDEN: &str = "hidden";

/// The part of a value that precedes the item. Its times are on the log clock.
#[derive(serde::Deserialize)]
struct Head {
    queue: String,
    /// The time of the node's `ctime`. Versions before 0.4.0 do not store it.
    since: Option<u64>,
    /// The end of an extended delivery.
    until: Option<u64>,
}

/// Returns whether a directory has these items. `plugin` is `NAME@VERSION`.
pub fn has_hidden_items(plugin: &str, directory: &str) -> bool {
    plugin.starts_with("queue@") && directory == HIDDEN
}

/// Returns the `name` of an item's queue, and `due_ms`: the time from which a worker can take the item, in
/// milliseconds since the Unix epoch. Any time without a leader adds to that (rule R9).
pub(super) fn fields(row: &Row) -> Map<String, Value> {
    let mut fields = Map::new();
    let Some(head) = head(row) else {
        return fields;
    };
    if let Some(due_ms) = due_ms(row, &head) {
        fields.insert("due_ms".to_owned(), due_ms.into());
    }
    let name =
        QueueName::of_path(&head.queue).map_or(head.queue, |name| name.original().into_owned());
    fields.insert("name".to_owned(), name.into());
    fields
}

/// Reads no further than the item, because a large value is cut.
fn head(row: &Row) -> Option<Head> {
    let text = String::from_utf8_lossy(&row.data);
    let (before_item, _) = text.split_once(r#","item":"#)?;
    serde_json::from_str(&format!("{before_item}}}")).ok()
}

fn due_ms(row: &Row, head: &Head) -> Option<u64> {
    let due: u64 = row.node.split('#').next()?.parse().ok()?;
    let hidden_ms = due.max(head.until.unwrap_or(0)).checked_sub(head.since?)?;
    row.stat.ctime.0.checked_add(hidden_ms)
}

#[cfg(test)]
mod tests {
    use folkmoot_client::{Stat, WallTime};
    use serde_json::json;

    use super::*;

    fn fields_for(value: &str) -> Value {
        Value::Object(fields(&Row {
            node: "00000000000000000900#0#0000000001".to_owned(),
            path: String::new(),
            data: value.into(),
            stat: Stat {
                ctime: WallTime(5000),
                ..Stat::default()
            },
        }))
    }

    #[test]
    fn an_item_is_due_by_the_date_of_its_node() {
        assert_eq!(
            fields_for(r##"{"queue":"#eu~mail","place":"1","since":600,"item":{"value":"cut…"##),
            json!({"name": "eu/mail", "due_ms": 5300})
        );
        assert_eq!(
            fields_for(
                r#"{"queue":"q","place":"1","since":600,"until":1000,"item":{"value":1}}  "#
            ),
            json!({"name": "q", "due_ms": 5400})
        );
        assert_eq!(
            fields_for(r#"{"queue":"q","place":"1","item":{"value":1}}"#),
            json!({"name": "q"})
        );
    }
}
