//! Errors for users: an error code for programs, an exit code, and a message.
//!
//! Programs use these types through `folkmoot-admin`. They are defined here so that the Python client
//! need not link that crate.

mod codes;
mod conversions;
pub mod exit;

use std::fmt::{self, Display};
use std::path::Path;

use serde::ser::SerializeStruct as _;
use serde::{Deserialize, Serialize};

pub use codes::Code;

/// A failed operation. [`Code::because`] creates one.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Failure {
    #[serde(rename = "error")]
    pub code: Code,
    pub exit: u8,
    /// Empty if nothing is to be printed.
    pub message: String,
    /// Further lines. In JSON, they are part of the message.
    #[serde(skip)]
    pub details: Vec<String>,
}

impl Code {
    /// Returns a failure with this code, and with its usual exit code.
    pub fn because(self, message: impl Display) -> Failure {
        Failure {
            exit: self.exit(),
            code: self,
            message: message.to_string(),
            details: Vec::new(),
        }
    }
}

impl Failure {
    /// Returns a refusal with a code that the cluster or a plugin has sent.
    pub fn rejected(code: &str, message: impl Display) -> Self {
        Code::from(code).because(message).with_exit(exit::REFUSED)
    }

    pub fn configuration(message: impl Display) -> Self {
        Code::Configuration.because(message)
    }

    /// Returns the failure for a file that cannot be read or written.
    pub fn file(path: &Path, error: &std::io::Error) -> Self {
        Self::configuration(format!("{}: {error}", path.display()))
    }

    pub fn interrupted() -> Self {
        Code::Interrupted.because("")
    }

    /// Replaces the usual exit code.
    pub fn with_exit(self, exit: u8) -> Self {
        Self { exit, ..self }
    }

    /// Adds a line.
    pub fn and(self, line: impl Into<String>) -> Self {
        self.and_all([line.into()])
    }

    pub fn and_all(mut self, lines: impl IntoIterator<Item = String>) -> Self {
        self.details.extend(lines);
        self
    }
}

/// All lines as one, for a note.
impl Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        let mut last = self.message.as_str();
        for line in &self.details {
            let has_stop = last.ends_with([':', '.', ';', ',']);
            write!(f, "{} {}", if has_stop { "" } else { ";" }, line.trim())?;
            last = line;
        }
        Ok(())
    }
}

impl Serialize for Failure {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let lines = [std::slice::from_ref(&self.message), &self.details].concat();
        let mut document = serializer.serialize_struct("Failure", 3)?;
        document.serialize_field("error", &self.code)?;
        document.serialize_field("exit", &self.exit)?;
        document.serialize_field("message", &lines.join("\n"))?;
        document.end()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_stay_apart_in_a_note() {
        let failure = Failure::configuration("two faults:")
            .and("  one")
            .and("two");
        assert_eq!(failure.to_string(), "two faults: one; two");
    }
}
