//! Operations that clients call, and the outcomes that plugins return.

use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::fair_queue::MaxWait;
use crate::ids::LogTime;
use crate::rejection::Rejection;

/// An operation that a client has called, with its arguments as a JSON object.
#[derive(Clone, Copy, Debug)]
pub struct Operation<'a> {
    name: &'a str,
    payload: &'a [u8],
}

impl<'a> Operation<'a> {
    /// Creates an operation. An empty payload counts as an empty object.
    #[must_use]
    pub const fn new(name: &'a str, payload: &'a [u8]) -> Self {
        Self { name, payload }
    }

    /// Returns the name of the operation.
    #[must_use]
    pub const fn name(&self) -> &'a str {
        self.name
    }

    /// Returns the payload as the client sent it.
    #[must_use]
    pub const fn payload(&self) -> &'a [u8] {
        self.payload
    }

    /// Parses all arguments into a type that derives `Deserialize`. Add
    /// `#[serde(deny_unknown_fields)]` to that type, so that misspelt arguments are rejected.
    ///
    /// # Errors
    ///
    /// A rejection `bad-arguments` that states what is wrong and where.
    pub fn arguments<T: DeserializeOwned>(&self) -> Result<T, Rejection> {
        let payload: &[u8] = if self.payload.is_empty() {
            b"{}"
        } else {
            self.payload
        };
        // Serde would accept an array, and assign its elements to the fields in order.
        if payload.trim_ascii_start().first() != Some(&b'{') {
            return Err(Rejection::bad_arguments(format_args!(
                "{}: the arguments must be a JSON object",
                self.name
            )));
        }
        serde_json::from_slice(payload)
            .map_err(|error| Rejection::bad_arguments(format_args!("{}: {error}", self.name)))
    }

    /// Parses one argument and ignores the others.
    ///
    /// # Errors
    ///
    /// A rejection `bad-arguments` if it is missing or of another type.
    pub fn argument<T: DeserializeOwned>(&self, name: &str) -> Result<T, Rejection> {
        let mut all: serde_json::Map<String, serde_json::Value> = self.arguments()?;
        let Some(value) = all.remove(name) else {
            return Err(Rejection::bad_arguments(format_args!(
                "{}: the argument {name} is missing",
                self.name
            )));
        };
        serde_json::from_value(value).map_err(|error| {
            Rejection::bad_arguments(format_args!(
                "{}: invalid argument {name}: {error}",
                self.name
            ))
        })
    }

    /// Parses the argument `wait_ms`, by which clients limit the wait for a grant, and ignores the others.
    ///
    /// # Errors
    ///
    /// A rejection `bad-arguments` if it is present, and neither null nor a number of milliseconds.
    pub fn max_wait(&self) -> Result<MaxWait, Rejection> {
        #[derive(serde::Deserialize)]
        struct Arguments {
            #[serde(default)]
            wait_ms: MaxWait,
        }

        self.arguments().map(|Arguments { wait_ms }| wait_ms)
    }

    /// Checks that there are no arguments.
    ///
    /// # Errors
    ///
    /// A rejection `bad-arguments` that names one of them.
    pub fn no_arguments(&self) -> Result<(), Rejection> {
        let all: std::collections::BTreeMap<String, IgnoredAny> = self.arguments()?;
        match all.keys().next() {
            None => Ok(()),
            Some(name) => Err(Rejection::bad_arguments(format_args!(
                "{} takes no arguments, but {name} was given",
                self.name
            ))),
        }
    }

    /// Returns the rejection for an operation that the plugin does not have.
    #[must_use]
    pub fn unknown(&self) -> Rejection {
        Rejection::new(
            Rejection::UNKNOWN_OPERATION,
            format_args!("unknown operation {:?}", self.name),
        )
    }
}

/// The outcome of a successful call.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum Outcome {
    /// An immediate reply, as JSON.
    Reply(Vec<u8>),
    /// A wait. The client gets its reply when a later call of the same mount completes the wait, or
    /// when the kernel ends it.
    Wait {
        /// The time at which the kernel ends the wait; `None` for never.
        deadline: Option<LogTime>,
        /// Data that the kernel returns in [`Event::WaitEnded`](crate::event::Event::WaitEnded).
        memo: Vec<u8>,
    },
}

impl Outcome {
    /// Replies immediately.
    ///
    /// # Errors
    ///
    /// A rejection `bad-reply` if `reply` cannot be represented in JSON, such as a map with keys
    /// that are not strings.
    pub fn reply<T: Serialize + ?Sized>(reply: &T) -> Result<Self, Rejection> {
        to_json(reply).map(Self::Reply)
    }

    /// Answers with a wait. Its ticket is [`Context::ticket`](crate::context::Context::ticket).
    #[must_use]
    pub fn wait(deadline: Option<LogTime>, memo: impl Into<Vec<u8>>) -> Self {
        Self::Wait {
            deadline,
            memo: memo.into(),
        }
    }
}

/// Serialises a value as JSON.
///
/// # Errors
///
/// A rejection `bad-reply` if the value cannot be represented in JSON.
pub fn to_json<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, Rejection> {
    serde_json::to_vec(value).map_err(|error| Rejection::new("bad-reply", error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_payload_is_an_empty_object() {
        assert_eq!(Operation::new("read", b"").no_arguments(), Ok(()));
    }

    #[test]
    fn unexpected_arguments_are_named() {
        let operation = Operation::new("read", br#"{"x": 1}"#);
        let rejection = operation.no_arguments().expect_err("x is unexpected");
        assert_eq!(rejection.code, Rejection::BAD_ARGUMENTS);
        assert_eq!(
            rejection.message,
            "read takes no arguments, but x was given"
        );
    }

    #[test]
    fn one_argument_is_parsed_or_named_as_missing() {
        let operation = Operation::new("add", br#"{"amount": 3, "why": "test"}"#);
        assert_eq!(operation.argument::<u64>("amount"), Ok(3));
        let rejection = operation.argument::<u64>("total").expect_err("no total");
        assert_eq!(rejection.message, "add: the argument total is missing");
        let rejection = operation.argument::<u64>("why").expect_err("no number");
        assert_eq!(rejection.code, Rejection::BAD_ARGUMENTS);
    }

    #[test]
    fn a_payload_that_is_not_json_is_rejected() {
        let rejection = Operation::new("add", b"\xff")
            .argument::<u64>("amount")
            .expect_err("no JSON");
        assert_eq!(rejection.code, Rejection::BAD_ARGUMENTS);
    }
}
