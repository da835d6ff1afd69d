//! Writes results to stdout, as text or as JSON.
//!
//! Any text can contain that of users and plugins. Each line is therefore escaped here, and only the
//! caller's division into lines produces line breaks.

pub(crate) mod log;
pub(crate) mod progress;

use std::io::{IsTerminal as _, Write};

use folkmoot_client::{Change, ChangeKind, Stat};
use folkmoot_io::escape;
use serde::Serialize;
use serde_json::{Value, json};

use crate::args::Format;
use crate::failure::{BROKEN_PIPE, Failure, REFUSED};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Output {
    pub(crate) format: Format,
}

impl Output {
    /// Prints one line or the JSON document, depending on the format.
    pub(crate) fn print(self, line: &str, document: &impl Serialize) -> Result<(), Failure> {
        self.print_lines([line], document)
    }

    /// Prints the lines or the JSON document, depending on the format.
    pub(crate) fn print_lines(
        self,
        lines: impl IntoIterator<Item = impl AsRef<str>>,
        document: &impl Serialize,
    ) -> Result<(), Failure> {
        let text: String = match self.format {
            Format::Text => {
                let lines = lines.into_iter();
                lines
                    .map(|line| format!("{}\n", escape::line(line.as_ref())))
                    .collect()
            }
            Format::Json => escape::json(&json(document)) + "\n",
        };
        self.bytes(text.as_bytes())
    }

    /// Prints a value or a reply, and then `end`. A pipe gets exactly these bytes. A terminal gets
    /// their lines and tabs, and a line break for the prompt.
    pub(crate) fn raw(self, data: &[u8], end: &[u8]) -> Result<(), Failure> {
        match std::io::stdout().is_terminal() {
            true => self.bytes(for_terminal(data).as_bytes()),
            false => self.bytes(&[data, end].concat()),
        }
    }

    /// Clears the screen, and returns whether there is one.
    pub(crate) fn clear(self) -> Result<bool, Failure> {
        let is_terminal = std::io::stdout().is_terminal();
        if is_terminal {
            self.bytes(b"\x1b[H\x1b[2J")?;
        }
        Ok(is_terminal)
    }

    fn bytes(self, bytes: &[u8]) -> Result<(), Failure> {
        let mut stdout = std::io::stdout().lock();
        stdout
            .write_all(bytes)
            .and_then(|()| stdout.flush())
            .map_err(|error| match error.kind() {
                // In `folkmoot ls / | head -1`, this is not an error worth a message.
                std::io::ErrorKind::BrokenPipe => Failure::new(BROKEN_PIPE, "stdout", ""),
                _ => Failure::new(
                    REFUSED,
                    "stdout",
                    format!("cannot write to stdout: {error}"),
                ),
            })
    }

    /// Prints the rows as a table, or the documents as a JSON array.
    pub(crate) fn table(
        self,
        headings: &[&str],
        rows: &[Vec<String>],
        documents: &[impl Serialize],
    ) -> Result<(), Failure> {
        if self.format == Format::Json {
            return self.print("", &documents);
        }
        self.text_table(headings, rows)
    }

    /// Prints the rows as a table, whatever the format.
    pub(crate) fn text_table(self, headings: &[&str], rows: &[Vec<String>]) -> Result<(), Failure> {
        let mut table = comfy_table::Table::new();
        table
            .load_preset(comfy_table::presets::NOTHING)
            .set_header(headings.iter().map(|heading| escape::line(heading)));
        table.add_rows(
            rows.iter()
                .map(|row| row.iter().map(|cell| escape::line(cell))),
        );
        let lines: Vec<_> = table
            .lines()
            .map(|line| line.trim_end().to_owned())
            .collect();
        self.bytes(format!("{}\n", lines.join("\n")).as_bytes())
    }
}

/// Returns a document as one line of JSON.
pub(crate) fn json(document: &impl Serialize) -> String {
    // Only a path that is not UTF-8, or a key that is neither text nor a number, can fail.
    let value = serde_json::to_value(document);
    // A value sorts its keys, so that the output does not depend on the order of fields.
    value
        .unwrap_or_else(|error| panic!("invalid document: {error}"))
        .to_string()
}

fn for_terminal(data: &[u8]) -> String {
    let line = |line: &str| {
        line.split('\t')
            .map(escape::line)
            .collect::<Vec<_>>()
            .join("\t")
            + "\n"
    };
    String::from_utf8_lossy(data).lines().map(line).collect()
}

/// Prints a note of one line to stderr.
pub(crate) fn note(text: impl std::fmt::Display) {
    crate::ui::log::line(&text.to_string());
}

/// Returns a value and its JSON key: as text if it is UTF-8, or else in hexadecimal digits.
pub(crate) fn value(data: &[u8]) -> (&'static str, String) {
    match std::str::from_utf8(data) {
        Ok(text) => ("data", text.to_owned()),
        Err(_) => (
            "data_hex",
            data.iter().map(|byte| format!("{byte:02x}")).collect(),
        ),
    }
}

pub(crate) fn stat_document(path: &str, stat: &Stat) -> Value {
    json!({
        "path": path,
        "czxid": stat.czxid,
        "mzxid": stat.mzxid,
        "pzxid": stat.pzxid,
        "ctime_ms": stat.ctime,
        "mtime_ms": stat.mtime,
        "version": stat.version,
        "cversion": stat.cversion,
        "ephemeral_owner": stat.ephemeral_owner,
        "num_children": stat.num_children,
        "data_length": stat.data_length,
    })
}

pub(crate) fn stat_text(stat: &Stat) -> String {
    let owner = stat
        .ephemeral_owner
        .map_or("none".to_owned(), |owner| owner.to_string());
    format!(
        "czxid            {}\nmzxid            {}\npzxid            {}\n\
         ctime_ms         {}\nmtime_ms         {}\nversion          {}\n\
         cversion         {}\nephemeral_owner  {owner}\nnum_children     {}\n\
         data_length      {}",
        stat.czxid,
        stat.mzxid,
        stat.pzxid,
        stat.ctime,
        stat.mtime,
        stat.version,
        stat.cversion,
        stat.num_children,
        stat.data_length,
    )
}

pub(crate) fn change_document(change: &Change, with_data: bool) -> Value {
    let mut document = json!({
        "path": change.path,
        "change": change_name(change.kind),
        "version": change.version,
    });
    if with_data && let Some(fields) = document.as_object_mut() {
        let (key, text) = value(&change.data);
        fields.insert(key.to_owned(), Value::String(text));
    }
    document
}

pub(crate) fn change_name(kind: ChangeKind) -> &'static str {
    match kind {
        ChangeKind::Created => "created",
        ChangeKind::Set => "set",
        ChangeKind::Deleted => "deleted",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_keeps_only_its_lines_and_tabs_on_a_terminal() {
        assert_eq!(
            for_terminal(b"a\tb\r\n\x1b[2J\rc"),
            "a\tb\n\\u{1b}[2J\\rc\n"
        );
    }
}
