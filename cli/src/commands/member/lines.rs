//! The lines between `member join --partitions` and its command (`docs/use/workers.md`).

use std::fmt::{self, Display};

use folkmoot_client::{DataState, Follower, Grant, PartitionId, PartitionKey, Source};

/// The length of a reply, in bytes, without its line break. Apart from `key`, the longest valid one has 82.
pub(super) const REPLY_BYTES_MAX: usize = 256;
/// The length of a line `key`. A longer one is ignored, because the worker's clients choose the keys.
pub(super) const KEY_LINE_BYTES_MAX: usize = 4096;

/// A line for the command.
#[derive(Clone, Copy)]
pub(super) enum Event<'a> {
    Prepare(&'a Preparation),
    Cancelled(&'a Preparation),
    Assigned(&'a Grant),
    Revoked(&'a Grant),
    Lost(&'a Grant),
    Replica(PartitionId, &'a PartitionKey, &'a Fate),
    /// This and the next events need `--data-events`, because released commands can exit at an unknown one.
    Held(PartitionId, &'a PartitionKey),
    Started,
    Data(&'a Preparation, DataState),
    Source(&'a Preparation),
    /// This and the next events need `--follower-events`.
    Ticket(&'a Preparation, &'a str),
    Follower(&'a Grant, &'a Follower),
    /// The end of a list, with the map's least number of replicas.
    Followers(&'a Grant, u32),
    Withdrawn(Withdrawal, &'a str),
}

/// The command's request to continue without a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Withdrawal {
    pub(super) partition: PartitionId,
    pub(super) token: u64,
    pub(super) incarnation: u64,
    /// The command's own number. A result applies only to the writes before its request.
    pub(super) number: u64,
}

/// What has become of a replica. These events need no reply.
pub(super) enum Fate {
    Follow,
    Dropped,
    Split(Vec<PartitionId>),
    Merged(PartitionId),
}

/// The request to bring a replica up to date.
pub(super) struct Preparation {
    pub(super) partition: PartitionId,
    pub(super) key: PartitionKey,
    /// Distinguishes the reply from a late one to an earlier request.
    pub(super) number: u64,
    /// Always `None` without `--data-events`.
    pub(super) source: Option<Source>,
}

impl Display for Event<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self {
            Self::Prepare(_) => "prepare",
            Self::Cancelled(_) => "cancelled",
            Self::Assigned(_) => "assigned",
            Self::Revoked(_) => "revoked",
            Self::Lost(_) => "lost",
            Self::Replica(_, _, Fate::Follow) => "follow",
            Self::Replica(_, _, Fate::Dropped) => "dropped",
            Self::Replica(_, _, Fate::Split(_)) => "split",
            Self::Replica(_, _, Fate::Merged(_)) => "merged",
            Self::Held(..) => "held",
            Self::Started => "started",
            Self::Data(..) => "data",
            Self::Source(_) => "source",
            Self::Ticket(..) => "ticket",
            Self::Follower(..) => "follower",
            Self::Followers(..) => "followers",
            Self::Withdrawn(..) => "withdrawn",
        };
        let (partition, token, key, guard) = match *self {
            Self::Started => return write!(f, "{name} 0 0 - -"),
            Self::Source(it) => {
                let Some(source) = &it.source else {
                    return write!(f, "{name} {} 0 - -", it.partition);
                };
                let address = last_word(&source.address);
                let (partition, token, member) = (it.partition, source.token, &source.member);
                return write!(f, "{name} {partition} {token} {member} {address}");
            }
            Self::Follower(grant, it) => {
                let (partition, token, incarnation) =
                    (grant.partition, grant.token, it.incarnation);
                write!(f, "{name} {partition} {token} {} {incarnation} ", it.member)?;
                // The ticket of its copy, so that the command only has to compare two words.
                match it.preparation {
                    Some(movement) => write!(f, "{token}.{movement}.{incarnation}")?,
                    None => f.write_str("ready")?,
                }
                return write!(f, " {}", last_word(&it.address));
            }
            Self::Withdrawn(it, result) => {
                let (partition, token, number) = (it.partition, it.token, it.number);
                return write!(f, "{name} {partition} {token} {number} {result}");
            }
            Self::Followers(it, minimum) => {
                (it.partition, it.token.0, &it.key, minimum.to_string())
            }
            Self::Ticket(it, ticket) => (it.partition, it.number, &it.key, ticket.to_owned()),
            Self::Data(it, data) => (it.partition, it.number, &it.key, data.as_str().to_owned()),
            Self::Prepare(it) | Self::Cancelled(it) => {
                (it.partition, it.number, &it.key, "-".to_owned())
            }
            Self::Replica(partition, key, Fate::Split(parts)) => {
                let parts = Vec::from_iter(parts.iter().map(PartitionId::to_string));
                (partition, 0, key, parts.join(","))
            }
            Self::Replica(partition, key, Fate::Merged(whole)) => {
                (partition, 0, key, whole.to_string())
            }
            Self::Replica(partition, key, _) | Self::Held(partition, key) => {
                (partition, 0, key, "-".to_owned())
            }
            Self::Assigned(it) | Self::Revoked(it) | Self::Lost(it) => {
                let guard = format!("{}={}", it.guard().path, it.token);
                (it.partition, it.token.0, &it.key, guard)
            }
        };
        write!(f, "{name} {partition} {token} ")?;
        match key {
            PartitionKey::Range { first, last } => write!(f, "{first:016x}-{last:016x} {guard}"),
            PartitionKey::Name(name) => write!(f, "{name} {guard}"),
        }
    }
}

/// Returns an address for the end of a line. It has no control characters, so it cannot end the line.
fn last_word(address: &str) -> &str {
    match address.trim() {
        "" => "-",
        address => address,
    }
}

/// A line of the command. The number is that of the request, the token, or the load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reply<'a> {
    Ready(PartitionId, u64),
    Released(PartitionId, u64),
    Unserved(PartitionId, u64),
    Load(PartitionId, u64),
    MemberLoad(u64),
    /// A key and its cost.
    Key(&'a str, u64),
    Failed(PartitionId),
    GiveBack(PartitionId),
    Unready(PartitionId),
    Withdraw(Withdrawal),
}

impl<'a> Reply<'a> {
    /// Parses a line. The error names the expected form.
    pub(super) fn parse(line: &'a str) -> Result<Self, &'static str> {
        let words: Vec<&str> = line.split_ascii_whitespace().collect();
        let (reply, expected): (fn(PartitionId, u64) -> Self, _) = match words.first() {
            Some(&"ready") => (
                Self::Ready,
                "write `ready PARTITION TOKEN`, with the two numbers of `prepare`",
            ),
            Some(&"released") => (
                Self::Released,
                "write `released PARTITION TOKEN`, with the two numbers of `revoked` or `lost`",
            ),
            Some(&"unserved") => (
                Self::Unserved,
                "write `unserved PARTITION TOKEN`, with the two numbers of `assigned`",
            ),
            Some(&"load") => (
                Self::Load,
                "write `load PARTITION LOAD`, with two whole numbers",
            ),
            Some(&"member-load") => {
                let load = words
                    .get(1)
                    .filter(|_| words.len() == 2)
                    .and_then(|it| it.parse().ok());
                return load
                    .map(Self::MemberLoad)
                    .ok_or("write `member-load LOAD`, with a whole number");
            }
            Some(&"key") => {
                return cost_and_key(line)
                    .map(|(cost, key)| Self::Key(key, cost))
                    .ok_or("write `key COST KEY`, with a whole number between single spaces");
            }
            Some(&"failed") => return about_replica(&words).map(Self::Failed),
            Some(&"give-back") => return about_replica(&words).map(Self::GiveBack),
            Some(&"unready") => return about_replica(&words).map(Self::Unready),
            Some(&"withdraw") => {
                return withdrawal(&words).map(Self::Withdraw).ok_or(
                    "write `withdraw PARTITION TOKEN INCARNATION NUMBER`, with four whole numbers",
                );
            }
            _ => {
                return Err(
                    "begin each line with `ready`, `released`, `unserved`, `failed`, `give-back`, `unready`, `withdraw`, `key`, `load` or `member-load`",
                );
            }
        };
        let [_, partition, number] = words[..] else {
            return Err(expected);
        };
        match (partition.parse(), number.parse()) {
            (Ok(partition), Ok(number)) => Ok(reply(PartitionId(partition), number)),
            _ => Err(expected),
        }
    }
}

fn withdrawal(words: &[&str]) -> Option<Withdrawal> {
    let [_, partition, token, incarnation, number] = words else {
        return None;
    };
    Some(Withdrawal {
        partition: PartitionId(partition.parse().ok()?),
        token: token.parse().ok()?,
        incarnation: incarnation.parse().ok()?,
        number: number.parse().ok()?,
    })
}

/// Parses a line `key`. The key is the rest of the line, so it can contain spaces.
fn cost_and_key(line: &str) -> Option<(u64, &str)> {
    let line = line.trim_start().trim_end_matches(['\r', '\n']);
    let (cost, key) = line.strip_prefix("key ")?.split_once(' ')?;
    Some((cost.parse().ok()?, key))
}

/// Returns the partition of a line about a replica. It applies to the present replica, so a token is
/// refused: the command would expect it to protect a later one.
fn about_replica(words: &[&str]) -> Result<PartitionId, &'static str> {
    let partition = match words {
        [_, partition] => partition.parse().ok(),
        _ => None,
    };
    partition
        .map(PartitionId)
        .ok_or("write only the number of a partition after the first word")
}

#[cfg(test)]
mod tests {
    use folkmoot_client::{Layout, Zxid};

    use super::*;

    #[test]
    fn each_event_has_five_words() {
        let grant = Grant {
            group: "g".into(),
            partition: PartitionId(3),
            key: PartitionKey::Name("-n".to_owned()),
            token: Zxid(57),
        };
        let line = Event::Assigned(&grant).to_string();
        assert_eq!(line, "assigned 3 57 -n /folkmoot/groups/g/owners/3=57");
        let (first, last) = (0, u64::MAX / 2);
        let preparation = Preparation {
            partition: PartitionId(0),
            key: PartitionKey::Range { first, last },
            number: 2,
            source: None,
        };
        let line = Event::Prepare(&preparation).to_string();
        assert_eq!(line, "prepare 0 2 0000000000000000-7fffffffffffffff -");
    }

    /// The format has no escapes, because no name needs them.
    #[test]
    fn every_name_of_a_partition_is_one_word_for_a_shell() {
        let is_valid = |name: String| Layout::Names(vec![name]).validate().is_ok();
        assert!(is_valid("a-_.:0".to_owned()) && !is_valid(String::new()));
        for char in " \t\r\n\0\\'\"$*?[=\u{a0}\u{2028}".chars() {
            assert!(!is_valid(format!("a{char}b")), "{char:?}");
        }
    }

    #[test]
    fn a_reply_is_a_word_and_two_numbers() {
        let parsed = ["ready 3 1", " released\t3  57\r", "load 3 0"].map(Reply::parse);
        let three = PartitionId(3);
        let expected = [
            Reply::Ready(three, 1),
            Reply::Released(three, 57),
            Reply::Load(three, 0),
        ];
        assert_eq!(parsed, expected.map(Ok));
        assert_eq!(
            Reply::parse("unserved 3 57"),
            Ok(Reply::Unserved(three, 57))
        );
        assert_eq!(Reply::parse("key 2 a  b \r"), Ok(Reply::Key("a  b ", 2)));
        for (line, advice) in [
            ("key colour 1", "`key COST KEY`"),
            ("key 1", "`key COST KEY`"),
            ("done 3 1", "begin each line"),
            ("ready 3", "`ready PARTITION TOKEN`"),
            ("released orders 57", "`released PARTITION TOKEN`"),
            ("released 3 57 orders", "`released PARTITION TOKEN`"),
            ("unserved 3", "`unserved PARTITION TOKEN`"),
            ("failed", "number of a partition"),
            ("failed 3 57", "only the number"),
            ("unready orders", "number of a partition"),
            ("withdraw 3 57 w2 1", "four whole numbers"),
            ("member-load 1 2", "`member-load LOAD`"),
            ("load 3 0.5", "whole numbers"),
            ("load 4294967296 1", "whole numbers"),
        ] {
            assert!(Reply::parse(line).unwrap_err().contains(advice), "{line}");
        }
    }
}
