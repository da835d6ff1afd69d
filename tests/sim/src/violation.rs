//! The result of a check.

use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The invariant's name, or `assertion` if the kernel panicked.
    pub invariant: &'static str,
    pub facts: String,
}

impl Violation {
    pub(crate) fn new(invariant: &'static str, facts: impl Into<String>) -> Self {
        Self {
            invariant,
            facts: facts.into(),
        }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.invariant, self.facts)
    }
}

pub(crate) type Checked = Result<(), Violation>;

/// Creates the violation of an invariant, with facts that are formatted as by `format!`.
macro_rules! violation {
    ($invariant:expr, $($facts:tt)+) => {
        $crate::violation::Violation::new($invariant, format!($($facts)+))
    };
}
pub(crate) use violation;
