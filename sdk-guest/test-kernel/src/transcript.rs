//! Records the JSON that a mount accepts and returns. `folkmoot plugin test` checks it against the
//! recipe's schemas.
//!
//! A line is an array of five strings: the test, the hash of the recipe's description, the part of
//! the exchange, the operation, and the JSON.

use std::fs::File;
use std::io::Write as _;

use folkmoot_proto::Digest;
use serde_json::json;

/// The variable that names the file. Without it, nothing is recorded.
pub const VARIABLE: &str = "FOLKMOOT_TEST_TRANSCRIPT";
/// The part that precedes all others of its recipe.
pub const DESCRIPTION: &str = "description";
/// A configuration that the recipe has accepted.
pub const CONFIGURATION: &str = "configuration";
/// Arguments that the recipe has accepted.
pub const ARGUMENTS: &str = "arguments";
/// A reply, immediate or after a wait.
pub const REPLY: &str = "reply";

pub(crate) struct Transcript {
    file: Option<File>,
    recipe: Digest,
}

impl Transcript {
    pub(crate) fn begin(description: &str, configuration: &[u8]) -> Self {
        let file = std::env::var_os(VARIABLE).map(|path| {
            let opened = File::options().append(true).open(path);
            opened.unwrap_or_else(|error| panic!("{VARIABLE} cannot be opened: {error}"))
        });
        let recipe = Digest::sha256(description.as_bytes());
        let transcript = Self { file, recipe };
        transcript.record(DESCRIPTION, "", description.as_bytes());
        transcript.record(CONFIGURATION, "", configuration);
        transcript
    }

    pub(crate) fn is_wanted(&self) -> bool {
        self.file.is_some()
    }

    pub(crate) fn record(&self, part: &str, operation: &str, json: &[u8]) {
        let Some(mut file) = self.file.as_ref() else {
            return;
        };
        let (thread, json) = (std::thread::current(), String::from_utf8_lossy(json));
        let (test, recipe) = (thread.name().unwrap_or_default(), self.recipe.to_string());
        // One write for each line, because tests run in parallel.
        let line = json!([test, recipe, part, operation, json]).to_string() + "\n";
        if let Err(error) = file.write_all(line.as_bytes()) {
            panic!("{VARIABLE} cannot be written: {error}");
        }
    }
}
