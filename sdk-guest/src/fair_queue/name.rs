//! The names of queues and of their entries.

use std::borrow::Cow;

use serde::{Serialize, Serializer};

use crate::rejection::Rejection;

/// Separates a queue's name from the position of an entry, and is therefore not allowed in names.
pub(super) const SEPARATOR: char = '#';
/// The number of digits that the kernel appends to the names of sequential nodes.
const NUMBER_DIGITS: usize = 20;
/// The length of a [`Position`] with a priority.
const PRIORITY_BYTES: usize = 12;

/// Stands for a slash in the name of a node.
const SLASH: &str = "~";
/// The maximum length of a name with slashes as the name of a node. Some of its characters take
/// three bytes there.
const ENCODED_BYTES_MAX: usize = 220;

/// The name of a queue, which is also that of the lock or semaphore that its requests wait for: 1 to
/// 200 bytes, without `#` and control characters. Slashes can divide it into parts, such as
/// `db/migrate`. No part can be empty, `.` or `..`.
///
/// The name of a node has no slash. So a name with slashes has another form there, which no other
/// name has: `#db~migrate`, with `%7E` for `~` and `%25` for `%`. [`QueueName::as_str`] and
/// `Display` return the form for nodes, and [`QueueName::original`] that of the client.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueueName(String);

impl QueueName {
    /// The maximum length in bytes. With the position of an entry appended, it must fit into the
    /// name of a node, which has at most 255.
    pub const BYTES_MAX: usize = 200;

    /// Validates a name from a client. The result of [`QueueName::as_str`] is accepted too.
    ///
    /// # Errors
    ///
    /// A rejection `bad-name`.
    pub fn parse(name: String) -> Result<Self, Rejection> {
        let parsed = Self::of_client(&name).or_else(|| Self::of_node(&name));
        parsed.ok_or_else(|| {
            let message = "invalid name: use 1 to 200 bytes without '#' and control characters, \
                           and no part between slashes that is empty, '.' or '..'";
            Rejection::new("bad-name", message).with("name", name)
        })
    }

    /// Returns the name as nodes have it.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the name as clients and configurations have it.
    #[must_use]
    pub fn original(&self) -> Cow<'_, str> {
        decode(&self.0)
    }

    /// Returns the name in the path of a grant or an entry: `holders/NAME` or `holders/NAME#7`.
    #[must_use]
    pub fn of_path(path: &str) -> Option<Self> {
        let node = path.rsplit('/').next().unwrap_or_default();
        Self::of_node(split(node).0)
    }

    /// Returns the queue of an entry.
    pub(super) fn of_entry(entry: &str) -> Option<Self> {
        let (name, position) = split(entry);
        // The memo of a recipe's own wait can contain the separator too.
        let position = position.strip_prefix(SEPARATOR)?;
        let is_entry = [NUMBER_DIGITS, PRIORITY_BYTES + NUMBER_DIGITS].contains(&position.len())
            && position.bytes().all(|it| it.is_ascii_digit() || it == b'-');
        is_entry.then(|| Self::of_node(name)).flatten()
    }

    fn of_client(name: &str) -> Option<Self> {
        let is_valid = name.len() <= Self::BYTES_MAX
            && !name.chars().any(|c| c.is_control() || c == SEPARATOR)
            && !name.split('/').any(|part| matches!(part, "" | "." | ".."));
        if !is_valid || !name.contains('/') {
            return is_valid.then(|| Self(name.to_owned()));
        }
        let escaped = name.replace('%', "%25").replace(SLASH, "%7E");
        let encoded = format!("{SEPARATOR}{}", escaped.replace('/', SLASH));
        (encoded.len() <= ENCODED_BYTES_MAX).then_some(Self(encoded))
    }

    fn of_node(node: &str) -> Option<Self> {
        Self::of_client(&decode(node)).filter(|name| name.0 == node)
    }

    /// Returns the prefix that the entries of this queue have in common.
    pub(super) fn entries(&self) -> String {
        format!("{}{SEPARATOR}", self.0)
    }

    /// Returns a name that sorts after all entries of this queue and before those of any other: `$`
    /// follows the separator.
    pub(super) fn behind_entries(&self) -> String {
        format!("{}$", self.0)
    }
}

/// Splits the name of a node before the separator that follows the queue's name.
fn split(node: &str) -> (&str, &str) {
    let from = usize::from(node.starts_with(SEPARATOR));
    let end = node.get(from..).and_then(|rest| rest.find(SEPARATOR));
    node.split_at(end.map_or(node.len(), |end| from + end))
}

fn decode(node: &str) -> Cow<'_, str> {
    let Some(encoded) = node.strip_prefix(SEPARATOR) else {
        return node.into();
    };
    let escaped = encoded.replace(SLASH, "/");
    escaped.replace("%7E", SLASH).replace("%25", "%").into()
}

impl Serialize for QueueName {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.original())
    }
}

impl core::fmt::Display for QueueName {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(&self.0)
    }
}

/// The part of an entry's name between the separator and the number. It is empty without a
/// priority. Otherwise it begins with `-`, which sorts before all digits.
#[derive(Debug)]
pub(super) struct Position(pub(super) String);

impl Position {
    pub(super) fn of_priority(priority: u32) -> Self {
        match priority {
            0 => Self(String::new()),
            priority => Self(format!("-{:010}-", u32::MAX - priority)),
        }
    }

    /// Returns whether a new entry with this position sorts before an existing one, whatever number
    /// it gets.
    pub(super) fn is_before(&self, name: &QueueName, entry: &str) -> bool {
        let last = format!("{}{}{}", name.entries(), self.0, "9".repeat(NUMBER_DIGITS));
        last.as_str() < entry
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(name: &str) -> QueueName {
        QueueName::parse(name.to_owned()).expect("a good name")
    }

    #[test]
    fn names_are_limited() {
        for good in ["a", "deploy:prod", "ü", &"n".repeat(200)] {
            assert!(QueueName::parse(good.to_owned()).is_ok(), "{good}");
        }
        for bad in [
            "",
            ".",
            "..",
            "a#b",
            "a\n",
            &"n".repeat(201),
            "/a",
            "a/",
            "a//b",
            "a/../b",
            "#a",
            "#a~",
            "#a~%7e",
            &"~/".repeat(60)[..119],
        ] {
            let rejection = QueueName::parse(bad.to_owned()).expect_err(bad);
            assert_eq!(rejection.code, "bad-name");
        }
    }

    #[test]
    fn names_are_parsed_from_paths() {
        let deploy = name("deploy");
        for path in ["holders/deploy", "holders/deploy#7", "deploy#x"] {
            assert_eq!(QueueName::of_path(path), Some(deploy.clone()), "{path}");
        }
        let entry = format!("{}{}", deploy.entries(), "0".repeat(20));
        assert_eq!(QueueName::of_entry(&entry), Some(deploy));
        assert_eq!(QueueName::of_entry("deploy#7"), None);
        assert_eq!(QueueName::of_entry("memo#of\nthe recipe's own wait"), None);
        assert_eq!(QueueName::of_path("holders/"), None);
    }

    #[test]
    fn names_with_slashes_have_nodes_of_their_own() {
        let longest = "a/".repeat(99) + "ab";
        let originals = [
            "db/migrate",
            "db~migrate",
            "db%2Fmigrate",
            "db",
            "db/a~b",
            "db/a/b",
            "db/a%7Eb",
            "ü/ö",
            &longest,
        ];
        let names = originals.map(name);
        assert_eq!(names[0].as_str(), "#db~migrate");
        assert_eq!(names[1].as_str(), "db~migrate");
        for (original, one) in originals.into_iter().zip(&names) {
            assert_eq!(one.original(), original);
            assert_eq!(serde_json::json!(one), original);
            assert_eq!(&name(one.as_str()), one);
            let position = Position::of_priority(7).0;
            let entry = format!("{}{position}{:020}", one.entries(), 7);
            assert!(entry.len() <= 255 && !entry.contains('/'), "{entry}");
            assert_eq!(QueueName::of_entry(&entry).as_ref(), Some(one));
            assert_eq!(
                QueueName::of_path(&format!("holders/{one}")).as_ref(),
                Some(one)
            );
            let sharing = names.iter().filter(|of| entry.starts_with(&of.entries()));
            assert_eq!(sharing.collect::<Vec<_>>(), [one]);
        }
    }

    #[test]
    fn entries_of_one_queue_sort_together() {
        let last = format!("{}{}", name("a").entries(), "9".repeat(20));
        assert!(last < name("a").behind_entries());
        assert!(name("a").behind_entries() < name("a0").entries());
    }

    #[test]
    fn a_higher_priority_sorts_first_and_an_equal_one_last() {
        let queue = name("a");
        let entry = |priority| {
            let position = Position::of_priority(priority).0;
            format!("{}{position}{:020}", queue.entries(), 7)
        };
        for (new, existing, first) in [
            (0, 0, false),
            (1, 0, true),
            (0, 1, false),
            (5, 5, false),
            (9, 5, true),
        ] {
            let is_first = Position::of_priority(new).is_before(&queue, &entry(existing));
            assert_eq!(is_first, first, "{new} before {existing}");
        }
        assert!(entry(u32::MAX).len() <= 1 + 255 - 200);
    }
}
