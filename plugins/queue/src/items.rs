//! Items that can be taken, in the order of their places.

use folkmoot_sdk::fair_queue::with_parent;
use folkmoot_sdk::operation::to_json;
use folkmoot_sdk::prelude::*;
use serde_json::value::{RawValue, to_raw_value};

use crate::BYTES_MAX;

/// The parent of the queues, each of which is the parent of its items.
const ITEMS: &str = "items";
/// The end of the name of a queue of dead letters.
const DEAD: &str = ".dead";
/// The maximum length of a queue's name, so that its dead letters have a valid name as well.
const NAME_BYTES_MAX: usize = QueueName::BYTES_MAX - DEAD.len();
/// The number of digits of a priority.
const PRIORITY_DIGITS: usize = 10;

/// An item, as the value of its node.
#[derive(Debug, serde::Serialize, serde::Deserialize)]
pub(crate) struct Item {
    /// Its JSON, as the producer wrote it. Parsing it would take most of the fuel of a call.
    pub(crate) value: Box<RawValue>,
    /// The number of deliveries so far.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) attempts: u32,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes references")]
fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// Validates the name of a queue.
pub(crate) fn parse_name(name: String) -> Result<QueueName, Rejection> {
    let name = QueueName::parse(name)?;
    if name.as_str().len() > NAME_BYTES_MAX {
        dead_letters_of(&name)?;
    }
    Ok(name)
}

/// Returns the queue that gets the dead letters of another one. They have none themselves.
pub(crate) fn dead_letters_of(name: &QueueName) -> Result<Option<QueueName>, Rejection> {
    if name.as_str().ends_with(DEAD) {
        return Ok(None);
    }
    QueueName::parse(format!("{name}{DEAD}")).map(Some)
}

/// Returns the number of items in a queue.
pub(crate) fn count(cx: &Context, name: &QueueName) -> Result<u64, Rejection> {
    let queue = cx.tree().stat(&parent_of(name))?;
    Ok(queue.map_or(0, |queue| queue.children))
}

/// Adds an item behind all others of its priority, and returns its place.
pub(crate) fn add(
    cx: &mut Context,
    name: &QueueName,
    priority: u32,
    item: &Item,
) -> Result<String, Rejection> {
    let prefix = format!("{}/{}", parent_of(name), rank_of(priority));
    let data = to_json(item)?;
    let created = in_queue(cx, name, |cx| {
        cx.tree_mut().create_sequential(&prefix, data.clone())
    })?;
    Ok(created.name)
}

/// Puts an item back in its old place.
pub(crate) fn put_back(
    cx: &mut Context,
    name: &QueueName,
    place: &str,
    item: &Item,
) -> Result<(), Rejection> {
    let path = format!("{}/{place}", parent_of(name));
    let data = to_json(item)?;
    match in_queue(cx, name, |cx| cx.tree_mut().create(&path, data.clone())) {
        // Somebody has deleted the queue's node, and the places begin again.
        Err(TreeError::NodeExists) => add(cx, name, priority_of(place), item).map(drop),
        result => Ok(result.map(drop)?),
    }
}

/// Returns up to `max` items from the front of a queue, with their places.
pub(crate) fn first(
    cx: &Context,
    name: &QueueName,
    max: u32,
) -> Result<Vec<(String, Item)>, Rejection> {
    let mut items = Vec::new();
    let mut bytes = 0;
    for place in cx.tree().children(&parent_of(name), None, max)? {
        let Some(node) = cx.tree().node(&format!("{}/{place}", parent_of(name)))? else {
            continue;
        };
        bytes += node.data.len();
        if bytes > BYTES_MAX && !items.is_empty() {
            break;
        }
        items.push((place, parse(&node.data)?));
    }
    Ok(items)
}

pub(crate) fn remove(cx: &mut Context, name: &QueueName, place: &str) -> Result<(), Rejection> {
    cx.tree_mut()
        .delete(&format!("{}/{place}", parent_of(name)))?;
    Ok(())
}

/// Parses an item. A node that somebody else has written is delivered as text, since nobody could
/// take the items behind it otherwise.
fn parse(data: &[u8]) -> Result<Item, Rejection> {
    if let Ok(item) = serde_json::from_slice(data) {
        return Ok(item);
    }
    let text = to_raw_value(&String::from_utf8_lossy(data));
    let value = text.map_err(|error| Rejection::new("bad-value", error))?;
    Ok(Item { value, attempts: 0 })
}

fn parent_of(name: &QueueName) -> String {
    format!("{ITEMS}/{name}")
}

/// Returns the part of a place before its number. It is empty without a priority. Otherwise it
/// begins with `-`, which sorts before all digits.
fn rank_of(priority: u32) -> String {
    match priority {
        0 => String::new(),
        priority => format!("-{:0PRIORITY_DIGITS$}-", u32::MAX - priority),
    }
}

/// Returns the priority of an item in this place.
pub(crate) fn priority_of(place: &str) -> u32 {
    let rank = place.strip_prefix('-');
    let digits = rank.and_then(|rank| rank.get(..PRIORITY_DIGITS));
    let inverse = digits.and_then(|digits| digits.parse::<u32>().ok());
    inverse.map_or(0, |inverse| u32::MAX - inverse)
}

/// Creates a node in a queue, and before it the queue if that is missing.
fn in_queue<T>(
    cx: &mut Context,
    name: &QueueName,
    create: impl Fn(&mut Context) -> Result<T, TreeError>,
) -> Result<T, TreeError> {
    match create(cx) {
        Err(TreeError::NoParent) => {
            cx.tree_mut().ensure(ITEMS)?;
            with_parent(cx, &parent_of(name), create)
        }
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_sort_by_priority() {
        let places = [u32::MAX, 10, 9, 1, 0].map(|priority| {
            let place = format!("{}{:020}", rank_of(priority), 7);
            assert_eq!(priority_of(&place), priority);
            place
        });
        assert!(places.is_sorted());
    }

    #[test]
    fn dead_letters_have_valid_names() {
        let long = "n".repeat(NAME_BYTES_MAX);
        let name = parse_name(long.clone()).expect("a good name");
        let dead_letters = dead_letters_of(&name).expect("a good name");
        assert_eq!(dead_letters_of(&dead_letters.expect("a queue")), Ok(None));
        assert!(parse_name(format!("{long}n")).is_err());
    }
}
