//! The result of a case.

use std::fmt::{self, Debug, Display};

pub(crate) type Verdict<T = ()> = Result<T, Fault>;

/// A rule that a client has broken.
#[derive(Clone, Debug)]
pub(crate) struct Fault {
    /// What must hold, in a few words.
    pub(crate) rule: String,
    detail: String,
    pub(crate) kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Certain,
    /// A correct client breaks the rule too if the machine stalls it for a part of the session timeout.
    /// The case runs again, and fails if no attempt is left.
    NeedsTime,
    /// The client broke no rule, but a wrong one could have passed too. The same follows.
    Inconclusive,
}

impl Fault {
    pub(crate) fn new(rule: &str, detail: impl Display) -> Self {
        Self {
            rule: rule.to_owned(),
            detail: detail.to_string(),
            kind: Kind::Certain,
        }
    }
}

impl Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            Kind::Inconclusive => write!(f, "proved nothing: {}", self.detail),
            _ => write!(f, "broke the rule \"{}\": {}", self.rule, self.detail),
        }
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
        kind: Kind::NeedsTime,
        ..fault
    })
}

/// Checks that a case has forced the situation that it is about.
pub(crate) fn conclusive(is_forced: bool, otherwise: &str) -> Verdict {
    let fault = || Fault {
        kind: Kind::Inconclusive,
        ..Fault::new("", otherwise)
    };
    is_forced.then_some(()).ok_or_else(fault)
}
