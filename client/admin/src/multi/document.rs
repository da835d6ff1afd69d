//! The JSON of a whole transaction, and its conversion into a request.

use std::collections::HashSet;
use std::fmt;

use folkmoot_client::Guard;
use folkmoot_proto::client::{
    self as wire, NewTtl, Operation, Put, Relation, Test, TreeOperation, Txn, WriteMode,
};
use folkmoot_proto::{Zxid, split_last};
use serde::de::value::MapDeserializer;
use serde::de::{self, MapAccess, Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use super::{NO_VALUE, Step, TWO_TTLS, present, value};

/// A transaction that can compare nodes, branch, put and read.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Document {
    #[serde(rename = "if", default, deserialize_with = "present")]
    comparisons: Option<Vec<Comparison>>,
    #[serde(alias = "then", default, deserialize_with = "present")]
    operations: Option<Vec<AnyStep>>,
    #[serde(rename = "else", default, deserialize_with = "present")]
    otherwise: Option<Vec<AnyStep>>,
    #[serde(default)]
    guards: Vec<Fence>,
}

/// Keys of a [`Document`] that do not fit together.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Mistake {
    #[error("missing field `operations`: list the operations of the transaction")]
    NoOperations,
    #[error("{list}[{index}]: {problem}")]
    InItem {
        list: &'static str,
        index: usize,
        problem: &'static str,
    },
}

impl Document {
    /// Returns the operation and its guards. The operation is an [`Operation::Multi`] if that
    /// suffices, because every release executes one.
    pub fn into_request(self) -> Result<(Operation, Vec<Guard>), Mistake> {
        if self.operations.is_none() && self.comparisons.is_none() {
            return Err(Mistake::NoOperations);
        }
        let has_else = self.otherwise.is_some();
        let then = convert("operations", self.operations, AnyStep::into_wire)?;
        let comparisons = match self.comparisons {
            None if has_else => conditions(&then),
            given => convert("if", given, Comparison::into_wire)?,
        };
        let txn = Txn {
            comparisons,
            then,
            otherwise: convert("else", self.otherwise, AnyStep::into_wire)?,
        };
        let guards = self.guards.into_iter().map(|fence| Guard {
            path: fence.path,
            token: fence.token.0,
        });
        Ok((simplest_operation(txn), guards.collect()))
    }
}

fn convert<Item, Wire>(
    list: &'static str,
    items: Option<Vec<Item>>,
    into_wire: fn(Item) -> Result<Wire, &'static str>,
) -> Result<Vec<Wire>, Mistake> {
    let items = items.into_iter().flatten().enumerate();
    let converted = items.map(|(index, item)| {
        into_wire(item).map_err(|problem| Mistake::InItem {
            list,
            index,
            problem,
        })
    });
    converted.collect()
}

fn simplest_operation(txn: Txn) -> Operation {
    let branches = !txn.comparisons.is_empty() || !txn.otherwise.is_empty();
    let is_tree = |step: &wire::Step| matches!(step, wire::Step::Tree(_));
    if branches || !txn.then.iter().all(is_tree) {
        return txn.into();
    }
    let operations = txn.then.into_iter().filter_map(|step| match step {
        wire::Step::Tree(operation) => Some(operation),
        wire::Step::Put(_) | wire::Step::Get { .. } => None,
    });
    Operation::Multi(operations.collect())
}

/// Returns what the steps require of the nodes that no earlier step names.
fn conditions(steps: &[wire::Step]) -> Vec<wire::Comparison> {
    let mut named = HashSet::new();
    let mut comparisons = Vec::new();
    for step in steps {
        let test = match step {
            wire::Step::Tree(operation) => match condition(operation) {
                // The path of a sequential node is only the beginning of its name.
                None => continue,
                test => test,
            },
            wire::Step::Put(_) | wire::Step::Get { .. } => None,
        };
        let mut path = step.path();
        if named.insert(path)
            && let Some(test) = test
        {
            let path = path.to_owned();
            comparisons.push(wire::Comparison { path, test });
        }
        // The kernel refuses a longer path, and the work here grows with the square of its length.
        let names_parents = matches!(step, wire::Step::Put(put) if put.parents)
            && folkmoot_proto::NodePath::check(path).is_ok();
        while names_parents && let Some((parent, _)) = split_last(path) {
            named.insert(parent);
            path = parent;
        }
    }
    comparisons
}

/// Returns what an operation requires of its node, unless that is a sequential one.
fn condition(operation: &TreeOperation) -> Option<Test> {
    let existing = |expected: Option<u64>| match expected {
        Some(version) => Test::Version(Relation::Equal, version),
        None => Test::Exists(true),
    };
    match operation {
        TreeOperation::Check { expected, .. }
        | TreeOperation::Set { expected, .. }
        | TreeOperation::Delete { expected, .. } => Some(existing(*expected)),
        TreeOperation::Create { kind, .. } => (!kind.sequential).then_some(Test::Exists(false)),
        TreeOperation::Write(write) => match write.mode {
            WriteMode::Set { expected } => Some(existing(expected)),
            WriteMode::Create(kind) => (!kind.sequential).then_some(Test::Exists(false)),
            WriteMode::Restore => Some(Test::Exists(false)),
        },
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Fence {
    path: String,
    token: Id,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Comparison {
    path: String,
    #[serde(default, deserialize_with = "present")]
    exists: Option<bool>,
    #[serde(default, deserialize_with = "present")]
    version: Option<u64>,
    #[serde(default, deserialize_with = "present")]
    mzxid: Option<Id>,
    #[serde(default, deserialize_with = "present")]
    czxid: Option<Id>,
    #[serde(default, deserialize_with = "present")]
    data: Option<String>,
    #[serde(default, deserialize_with = "present")]
    data_hex: Option<String>,
    #[serde(default)]
    is: Is,
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Is {
    #[default]
    Equal,
    NotEqual,
    Less,
    Greater,
}

impl Comparison {
    fn into_wire(self) -> Result<wire::Comparison, &'static str> {
        let relation = match self.is {
            Is::Equal => Relation::Equal,
            Is::NotEqual => Relation::NotEqual,
            Is::Less => Relation::Less,
            Is::Greater => Relation::Greater,
        };
        let exists = match (self.exists, self.is) {
            (exists, Is::Equal) => exists,
            (exists, Is::NotEqual) => exists.map(|exists| !exists),
            (None, _) => None,
            (Some(_), _) => return Err("`exists` cannot be less or greater: remove `is`"),
        };
        let tests = [
            exists.map(Test::Exists),
            self.version.map(|given| Test::Version(relation, given)),
            self.mzxid.map(|Id(given)| Test::Mzxid(relation, given)),
            self.czxid.map(|Id(given)| Test::Czxid(relation, given)),
            value(self.data, self.data_hex)?.map(|given| Test::Value(relation, given)),
        ];
        let mut tests = tests.into_iter().flatten();
        let path = self.path;
        match (tests.next(), tests.next()) {
            (Some(test), None) => Ok(wire::Comparison { path, test }),
            _ => Err(
                "a comparison needs exactly one of `exists`, `version`, `mzxid`, `czxid`, `data` and \
                 `data_hex`: write a comparison for each",
            ),
        }
    }
}

/// An operation of a document. [`Step`] is released, and cannot get further variants.
enum AnyStep {
    Tree(Step),
    Added(AddedStep),
}

#[derive(Deserialize)]
#[serde(tag = "op", rename_all = "lowercase", deny_unknown_fields)]
enum AddedStep {
    Put {
        path: String,
        #[serde(default, deserialize_with = "present")]
        data: Option<String>,
        #[serde(default, deserialize_with = "present")]
        data_hex: Option<String>,
        #[serde(default)]
        parents: bool,
        #[serde(default, deserialize_with = "present")]
        ttl_ms: Option<u64>,
        #[serde(default)]
        remove_ttl: bool,
    },
    Get {
        path: String,
    },
}

impl AnyStep {
    fn into_wire(self) -> Result<wire::Step, &'static str> {
        Ok(match self {
            Self::Tree(step) => wire::Step::Tree(step.operation()?),
            Self::Added(AddedStep::Get { path }) => wire::Step::Get { path },
            Self::Added(AddedStep::Put {
                path,
                data,
                data_hex,
                parents,
                ttl_ms,
                remove_ttl,
            }) => wire::Step::Put(Put {
                path,
                data: value(data, data_hex)?.ok_or(NO_VALUE)?,
                parents,
                ttl: new_ttl(ttl_ms, remove_ttl)?,
            }),
        })
    }
}

/// Returns the time to live that the fields `ttl_ms` and `remove_ttl` of a put ask for.
pub fn new_ttl(ttl_ms: Option<u64>, remove_ttl: bool) -> Result<NewTtl, &'static str> {
    match (ttl_ms, remove_ttl) {
        (None, false) => Ok(NewTtl::Keep),
        (None, true) => Ok(NewTtl::Remove),
        (Some(millis), false) => Ok(NewTtl::Millis(millis)),
        (Some(_), true) => Err(TWO_TTLS),
    }
}

// An untagged enum would replace each error by "data did not match any variant".
impl<'de> Deserialize<'de> for AnyStep {
    fn deserialize<D: Deserializer<'de>>(step: D) -> Result<Self, D::Error> {
        step.deserialize_map(StepVisitor)
    }
}

struct StepVisitor;

impl<'de> Visitor<'de> for StepVisitor {
    type Value = AnyStep;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object with the keys `op` and `path`")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<AnyStep, A::Error> {
        const OPS: &[&str] = &["check", "create", "set", "delete", "put", "get"];
        // A list, so that a repeated key stays an error.
        let mut fields: Vec<(String, Value)> = Vec::new();
        while let Some(field) = object.next_entry()? {
            fields.push(field);
        }
        let op = fields.iter().find(|(key, _)| key == "op");
        let is_added = match op.and_then(|(_, op)| op.as_str()) {
            Some(op) if !OPS.contains(&op) => return Err(de::Error::unknown_variant(op, OPS)),
            op => matches!(op, Some("put" | "get")),
        };
        let fields = MapDeserializer::<_, serde_json::Error>::new(fields.into_iter());
        let step = match is_added {
            true => AddedStep::deserialize(fields).map(AnyStep::Added),
            false => Step::deserialize(fields).map(AnyStep::Tree),
        };
        step.map_err(de::Error::custom)
    }
}

/// A zxid, such as a token, that a document can have as a number or as text. Some writers of JSON round
/// integers from 2^53 on.
#[derive(Clone, Copy, Serialize)]
#[expect(clippy::exhaustive_structs, reason = "it is one number")]
pub struct Id(pub Zxid);

impl<'de> Deserialize<'de> for Id {
    fn deserialize<D: Deserializer<'de>>(field: D) -> Result<Self, D::Error> {
        field.deserialize_any(IdVisitor)
    }
}

struct IdVisitor;

impl Visitor<'_> for IdVisitor {
    type Value = Id;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an unsigned integer, or its decimal digits as text")
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<Id, E> {
        Ok(Id(Zxid(number)))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Id, E> {
        match text.parse() {
            Ok(number) if !text.starts_with('+') => Ok(Id(Zxid(number))),
            _ => Err(E::invalid_value(Unexpected::Str(text), &self)),
        }
    }
}
