//! Writes results to stdout, as text or as JSON.
//!
//! Any text can contain that of users and plugins. Each line is therefore escaped here, and only the
//! caller's division into lines produces line breaks.

pub(crate) mod log;
mod log_json;
pub(crate) mod progress;

use std::io::{IsTerminal as _, Write};

pub(crate) use folkmoot_admin::nodes::{At, Changed};
use folkmoot_client::Zxid;
use folkmoot_io::escape;
use serde::Serialize;
use serde_json::Value;

use crate::args::Format;
use crate::failure::{BROKEN_PIPE, Code, Failure};

/// The bytes of a long output that are written together: the capacity of a pipe.
const CHUNK_BYTES: usize = 64 * 1024;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Output {
    pub(crate) format: Format,
    /// Whether the results come from a server without a leader.
    pub(crate) is_stale: bool,
}

impl Output {
    pub(crate) fn new(format: Format) -> Self {
        let is_stale = false;
        Self { format, is_stale }
    }

    /// Returns a line of JSON. A stale list has the mark in each element.
    fn json(self, document: &impl Serialize) -> String {
        let mut value = to_value(document);
        let marked: &mut [Value] = match &mut value {
            _ if !self.is_stale => &mut [],
            Value::Array(elements) => elements,
            other => std::slice::from_mut(other),
        };
        for object in marked.iter_mut().filter_map(Value::as_object_mut) {
            object.insert("stale".to_owned(), true.into());
        }
        escape::json(&value.to_string())
    }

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
            Format::Json => self.json(document) + "\n",
        };
        self.bytes(text.as_bytes())
    }

    /// Prints a line or a JSON document for each item.
    pub(crate) fn stream<'a, T, D: Serialize>(
        self,
        items: &'a [T],
        line: impl Fn(&'a T) -> String,
        document: impl Fn(&'a T) -> D,
    ) -> Result<(), Failure> {
        self.escaped_lines(items.iter().map(|item| match self.format {
            Format::Text => escape::line(&line(item)).into_owned(),
            Format::Json => self.json(&document(item)),
        }))
    }

    /// Prints lines that are safe for a terminal, without keeping all of them in memory.
    pub(crate) fn escaped_lines(self, lines: impl Iterator<Item = String>) -> Result<(), Failure> {
        let mut text = String::new();
        for line in lines {
            text.extend([&line, "\n"]);
            if text.len() >= CHUNK_BYTES {
                self.bytes(std::mem::take(&mut text).as_bytes())?;
            }
        }
        self.bytes(text.as_bytes())
    }

    /// Prints lines in the format for people, and nothing in JSON.
    pub(crate) fn text(
        self,
        lines: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Result<(), Failure> {
        match self.format {
            Format::Text => self.print_lines(lines, &()),
            Format::Json => Ok(()),
        }
    }

    /// Prints one line, or the facts with the transaction to which they belong.
    pub(crate) fn print_at(
        self,
        line: &str,
        zxid: Zxid,
        facts: impl Serialize,
    ) -> Result<(), Failure> {
        self.print(line, &At { zxid, facts })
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
                std::io::ErrorKind::BrokenPipe => Code::Stdout.because("").with_exit(BROKEN_PIPE),
                _ => Code::Stdout.because(format!("cannot write to stdout: {error}")),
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

    /// Prints a table with a row for each item, or the items as a JSON array.
    pub(crate) fn list<T: Serialize, const COLUMNS: usize>(
        self,
        headings: [&str; COLUMNS],
        items: &[T],
        row: impl Fn(&T) -> [String; COLUMNS],
    ) -> Result<(), Failure> {
        let rows: Vec<_> = items.iter().map(|item| row(item).into()).collect();
        self.table(&headings, &rows, items)
    }

    /// Prints the rows as a table, whatever the format.
    pub(crate) fn text_table(self, headings: &[&str], rows: &[Vec<String>]) -> Result<(), Failure> {
        let mut table = comfy_table::Table::new();
        table
            .load_style(comfy_table::presets::NOTHING)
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
    // A value sorts its keys, so that the output does not depend on the order of fields.
    to_value(document).to_string()
}

pub(crate) fn to_value(document: &impl Serialize) -> Value {
    // Only a path that is not UTF-8, or a key that is neither text nor a number, can fail.
    serde_json::to_value(document).unwrap_or_else(|error| panic!("invalid document: {error}"))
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
    log::line(tracing::Level::INFO, &text.to_string());
}

/// Returns "1 node" or "2 nodes".
pub(crate) fn nodes(count: usize) -> String {
    format!("{count} node{}", if count == 1 { "" } else { "s" })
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
