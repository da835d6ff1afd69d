//! Reads values and documents from arguments, files and stdin.

use std::fmt::Display;
use std::io::IsTerminal as _;
use std::path::Path;

use folkmoot_io::text;
use folkmoot_proto::limits::REQUEST_BYTES_MAX;
use serde::de::DeserializeOwned;

use super::args::{Node, Put, Set};
use crate::failure::Failure;
use crate::input::Bound;
use crate::ui::note;

/// Returns the value or payload of a command.
pub(super) fn value(command: &Node) -> Result<Vec<u8>, Failure> {
    let bound = Bound::Bytes(REQUEST_BYTES_MAX as u64);
    let text = match command {
        Node::Set(Set { value, .. }) | Node::Put(Put { value, .. }) => match &value.file {
            Some(file) => return bound.read(file),
            None => value.value.as_deref().unwrap_or_default(),
        },
        Node::Create(create) => &create.value,
        Node::Call { payload, .. } => payload,
        _ => "",
    };
    match text {
        "-" => bound.read_stdin(),
        _ => Ok(text.into()),
    }
}

/// Reads an object of JSON from a file, or from stdin for `-`. `example` shows its form.
pub(super) fn document<T: DeserializeOwned>(
    file: &Path,
    bound: Bound,
    example: &str,
) -> Result<T, Failure> {
    let bytes = if is_stdin(file) {
        if std::io::stdin().is_terminal() {
            note(format!("type {example}, and end with Ctrl-D"));
        }
        bound.read_stdin()?
    } else {
        bound.read(file)?
    };
    let text = text::decode(&bytes).map_err(|error| invalid(file, error))?;
    drop(bytes);
    // Otherwise, the items of an array would count as the keys in their order.
    if !text.trim_start().starts_with('{') {
        let hint = text::hint(text.trim_start().lines().next().unwrap_or_default());
        return Err(invalid(
            file,
            format!("expected JSON such as {example}{hint}"),
        ));
    }
    serde_json::from_str(&text).map_err(|error| {
        let line = text.lines().nth(error.line().saturating_sub(1));
        let hint = match error.is_eof() {
            true => ": the file is incomplete".to_owned(),
            false => text::hint(line.unwrap_or_default()),
        };
        invalid(file, format!("{error}{hint}"))
    })
}

/// Returns the failure for a mistake in a document.
pub(super) fn invalid(file: &Path, mistake: impl Display) -> Failure {
    match is_stdin(file) {
        true => Failure::configuration(format!("stdin: {mistake}")),
        false => Failure::configuration(format!("{}: {mistake}", file.display())),
    }
}

fn is_stdin(file: &Path) -> bool {
    file.as_os_str() == "-"
}
