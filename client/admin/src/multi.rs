//! The JSON of a transaction, which `folkmoot txn` and the HTTP API accept.
//!
//! Parse a [`Document`], convert it with [`Document::into_request`], and [`execute`] that. [`places`] finds
//! a refused operation.

mod document;
mod results;
#[cfg(test)]
mod tests;

use folkmoot_proto::Zxid;
use folkmoot_proto::client::{NodeKind, TreeOperation, WriteMode};
use serde::{Deserialize, Deserializer};

#[doc(hidden)]
pub use self::document::Id;
pub use self::document::{Document, Mistake, new_ttl};
pub use self::results::{Executed, Place, StepResult, execute, places};

const NO_VALUE: &str = "the request has no value: add `data` or `data_hex`";
const TWO_TTLS: &str = "the request has both `ttl_ms` and `remove_ttl`: remove one";

/// A transaction without comparisons, puts and reads. A [`Document`] can have these too.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Multi {
    pub operations: Vec<Step>,
    #[serde(default)]
    pub guards: Guards,
}

/// An operation on a node.
#[derive(Deserialize)]
#[serde(tag = "op", rename_all = "lowercase", deny_unknown_fields)]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum Step {
    Check {
        path: String,
        #[serde(default, deserialize_with = "present")]
        version: Option<u64>,
    },
    Create {
        path: String,
        #[serde(default, deserialize_with = "present")]
        data: Option<String>,
        #[serde(default, deserialize_with = "present")]
        data_hex: Option<String>,
        #[serde(default)]
        ephemeral: bool,
        #[serde(default)]
        sequential: bool,
        #[serde(default, deserialize_with = "present")]
        ttl_ms: Option<u64>,
    },
    Set {
        path: String,
        #[serde(default, deserialize_with = "present")]
        data: Option<String>,
        #[serde(default, deserialize_with = "present")]
        data_hex: Option<String>,
        #[serde(default, deserialize_with = "present")]
        version: Option<u64>,
        #[serde(default, deserialize_with = "present")]
        ttl_ms: Option<u64>,
        #[serde(default)]
        remove_ttl: bool,
    },
    Delete {
        path: String,
        #[serde(default, deserialize_with = "present")]
        version: Option<u64>,
    },
}

impl Step {
    /// Returns the operation, or the mistake in its keys.
    pub fn operation(self) -> Result<TreeOperation, &'static str> {
        Ok(match self {
            Self::Check { path, version } => TreeOperation::check(path, version),
            Self::Create {
                path,
                data,
                data_hex,
                ephemeral,
                sequential,
                ttl_ms,
            } => {
                let data = value(data, data_hex)?.unwrap_or_default();
                let kind = NodeKind {
                    ephemeral,
                    sequential,
                };
                match ttl_ms {
                    None => TreeOperation::create(path, data, kind),
                    Some(_) => TreeOperation::write(path, data, WriteMode::Create(kind), ttl_ms),
                }
            }
            Self::Set {
                path,
                data,
                data_hex,
                version: expected,
                ttl_ms,
                remove_ttl,
            } => {
                let data = value(data, data_hex)?.ok_or(NO_VALUE)?;
                match (ttl_ms, remove_ttl) {
                    (None, false) => TreeOperation::set(path, data, expected),
                    (Some(_), true) => return Err(TWO_TTLS),
                    _ => TreeOperation::write(path, data, WriteMode::Set { expected }, ttl_ms),
                }
            }
            Self::Delete { path, version } => TreeOperation::delete(path, version),
        })
    }
}

/// Reads an optional field that must not be `null`. A script that has lost its version would
/// otherwise write without a condition.
pub fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    field: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(field).map(Some)
}

/// Returns the value in the field `data` or `data_hex`.
pub fn value(text: Option<String>, hex: Option<String>) -> Result<Option<Vec<u8>>, &'static str> {
    let hex = match (text, hex) {
        (text, None) => return Ok(text.map(String::into_bytes)),
        (None, Some(hex)) => hex,
        (Some(_), Some(_)) => return Err("there are both `data` and `data_hex`: remove one"),
    };
    let digit = |digit: &u8| char::from(*digit).to_digit(16);
    let byte = |pair: &[u8]| match pair {
        [high, low] => u8::try_from(digit(high)? << 4 | digit(low)?).ok(),
        _ => None,
    };
    let bytes: Option<_> = hex.as_bytes().chunks(2).map(byte).collect();
    let problem = "`data_hex` is invalid: write two hexadecimal digits for each byte";
    bytes.map(Some).ok_or(problem)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Guard {
    pub path: String,
    pub token: Zxid,
}

/// The field `guards`.
#[derive(Default, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Guards(pub Vec<Guard>);

impl From<Guards> for Vec<folkmoot_client::Guard> {
    fn from(guards: Guards) -> Self {
        let convert = |Guard { path, token }| folkmoot_client::Guard { path, token };
        guards.0.into_iter().map(convert).collect()
    }
}
