//! The result of a case.

use std::fmt::{self, Debug, Display};

pub(crate) type Verdict<T = ()> = Result<T, Fault>;

/// A rule that a client has broken.
#[derive(Clone, Debug)]
pub(crate) struct Fault {
    /// What must hold, in a few words.
    pub(crate) rule: String,
    detail: String,
    /// Whether a correct client can break the rule if the machine stalls it for a part of the session
    /// timeout. The case then runs again with a longer one.
    pub(crate) needs_time: bool,
}

impl Fault {
    pub(crate) fn new(rule: &str, detail: impl Display) -> Self {
        Self {
            rule: rule.to_owned(),
            detail: detail.to_string(),
            needs_time: false,
        }
    }
}

impl Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "broke the rule \"{}\": {}", self.rule, self.detail)
    }
}

pub(crate) fn ensure(rule: &str, holds: bool, detail: impl Display) -> Verdict {
    holds.then_some(()).ok_or_else(|| Fault::new(rule, detail))
}

pub(crate) fn same<A, E>(rule: &str, actual: A, expected: E) -> Verdict
where
    A: PartialEq<E> + Debug,
    E: Debug,
{
    let detail = format_args!("expected {expected:?}, found {actual:?}");
    ensure(rule, actual == expected, detail)
}

/// Runs steps that can fail only because the machine is too slow for the session timeout.
pub(crate) fn given_time<T>(steps: impl FnOnce() -> Verdict<T>) -> Verdict<T> {
    steps().map_err(|fault| Fault {
        needs_time: true,
        ..fault
    })
}
