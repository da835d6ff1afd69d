//! The result of a case.

use std::fmt::{self, Debug, Display};

pub(crate) type Verdict<T = ()> = Result<T, Fault>;

/// A rule that a client has broken.
#[derive(Clone, Debug)]
pub(crate) struct Fault {
    /// What must hold, in a few words.
    pub(crate) rule: String,
    detail: String,
    /// The client broke no rule, but a wrong one could have passed too. The case fails all the same.
    is_inconclusive: bool,
}

impl Fault {
    pub(crate) fn new(rule: &str, detail: impl Display) -> Self {
        Self {
            rule: rule.to_owned(),
            detail: detail.to_string(),
            is_inconclusive: false,
        }
    }
}

/// Names the row of a table in its fault.
pub(crate) fn in_row<T>(row: impl Debug, verdict: Verdict<T>) -> Verdict<T> {
    verdict.map_err(|fault| Fault {
        detail: format!("{row:?}: {}", fault.detail),
        ..fault
    })
}

/// Returns the fault of the first row that has one, with those of the others in its detail.
pub(crate) fn all(rows: impl IntoIterator<Item = Verdict>) -> Verdict {
    let faults = rows.into_iter().filter_map(Result::err);
    let first = faults.reduce(|first, other| Fault {
        detail: format!("{}\n        and {other}", first.detail),
        ..first
    });
    first.map_or(Ok(()), Err)
}

impl Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.is_inconclusive {
            true => write!(f, "proved nothing: {}", self.detail),
            false => write!(f, "broke the rule \"{}\": {}", self.rule, self.detail),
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

/// Checks that a case has forced the situation that it is about.
pub(crate) fn conclusive(is_forced: bool, otherwise: &str) -> Verdict {
    let fault = || Fault {
        is_inconclusive: true,
        ..Fault::new("", otherwise)
    };
    is_forced.then_some(()).ok_or_else(fault)
}
