//! Rejections: the typed errors that a plugin returns to its callers.

use core::fmt;

use crate::host::TreeError;

/// A plugin's typed "no". It is logged and sent to the caller like any reply, and everything that
/// the call wrote is undone.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Rejection {
    /// The code that programs check, in kebab-case, such as `held`.
    pub code: String,
    /// The message for people.
    pub message: String,
    /// Additional facts, as pairs of name and value, such as `holder`.
    pub details: Vec<(String, String)>,
}

impl Rejection {
    /// The code for arguments that the operation does not accept.
    pub const BAD_ARGUMENTS: &'static str = "bad-arguments";
    /// The code for an operation that the plugin does not have.
    pub const UNKNOWN_OPERATION: &'static str = "unknown-operation";

    /// Creates a rejection without details.
    #[must_use]
    pub fn new(code: impl Into<String>, message: impl fmt::Display) -> Self {
        Self {
            code: code.into(),
            message: message.to_string(),
            details: Vec::new(),
        }
    }

    /// Adds a detail.
    #[must_use]
    pub fn with(mut self, name: impl Into<String>, value: impl fmt::Display) -> Self {
        self.details.push((name.into(), value.to_string()));
        self
    }

    /// Creates a rejection with the code [`Rejection::BAD_ARGUMENTS`].
    #[must_use]
    pub fn bad_arguments(message: impl fmt::Display) -> Self {
        Self::new(Self::BAD_ARGUMENTS, message)
    }
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code, self.message)
    }
}

impl core::error::Error for Rejection {}

impl From<TreeError> for Rejection {
    fn from(error: TreeError) -> Self {
        Self::new(error.code(), &error)
    }
}
