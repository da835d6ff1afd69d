//! `folkmoot watch`: prints changes as they happen, or runs a command after them.

mod handler;

use std::ffi::OsString;
use std::time::Duration;

use folkmoot_admin::nodes::{Change, Changes, Data};
use folkmoot_client::{Snapshot, WatchOptions, Zxid};
use serde::Serialize;

use crate::args::{Global, duration};
use crate::failure::Failure;
use crate::follow::{Event, Events, Lasting, Resync, with_lasting_session};
use crate::ui::{At, Output, note};

const HELP: &str = "\
Outages:
  The command outlasts pauses and outages, and prints each change once. If no server has the missed
  changes any more, it fails with `compacted`, unless you pass --resync or a COMMAND.

With a COMMAND:
  It runs at the start, and after each burst of changes, but never twice at the same time. Its
  standard input has the watched nodes with their values: {\"zxid\": 7, \"nodes\": [...]}.
  If it fails, it runs again after the next change, or after a pause that grows from 1 to 60 s.

Examples:
  folkmoot watch /app -r --read --data -o json | jq -c '.changes[]'
  folkmoot watch /app -r -- ./render.sh";

#[derive(Debug, clap::Args)]
#[command(
    after_long_help = HELP,
    override_usage = "folkmoot watch [OPTIONS] <PATH> [-- <COMMAND>...]"
)]
pub(crate) struct Watch {
    /// Path of the node.
    #[arg(required_unless_present = "command")]
    path: Option<String>,
    /// Also watch the children of the node.
    #[arg(long, conflicts_with = "recursive")]
    children: bool,
    /// Also watch everything below the node.
    #[arg(long, short)]
    recursive: bool,
    /// Print the changes after this zxid.
    #[arg(long, value_name = "ZXID", conflicts_with = "read")]
    from: Option<u64>,
    /// Print the existing nodes first, as of one zxid.
    #[arg(long)]
    read: bool,
    /// Print the values of the nodes.
    #[arg(long)]
    data: bool,
    /// If the servers have discarded the missed changes, print `reset` and the existing nodes, and continue.
    #[arg(long)]
    resync: bool,
    /// Exit after this many transactions, or runs of COMMAND.
    #[arg(long, value_name = "TRANSACTIONS")]
    count: Option<u64>,
    /// Seconds without a change that end a burst. A burst lasts at most ten times as long.
    #[arg(long, value_name = "SECONDS", default_value = "0.2", value_parser = duration, requires = "command")]
    debounce: Duration,
    /// A command to run with the present nodes, instead of printing changes.
    #[arg(last = true)]
    command: Vec<OsString>,
}

impl Watch {
    /// Returns the path. In `watch -- PATH`, the parser takes it for the first word of the command.
    fn path(&self) -> String {
        let first_word = || Some(self.command.first()?.to_string_lossy().into_owned());
        self.path.clone().or_else(first_word).unwrap_or_default()
    }

    /// Returns the words of the command, if there is one.
    fn command(&self) -> &[OsString] {
        match self.path {
            Some(_) => &self.command,
            None => &[],
        }
    }

    fn check(&self) -> Result<(), Failure> {
        if self.path.is_none() && self.command.len() > 1 {
            let text = "the path is missing: write `folkmoot watch PATH -- COMMAND`";
            return Err(Failure::configuration(text));
        }
        if self.from.is_some() && !self.command().is_empty() {
            let text =
                "a command gets the present nodes, so it cannot begin at a zxid: omit --from";
            return Err(Failure::configuration(text));
        }
        Ok(())
    }

    /// Returns the watched nodes.
    fn scope(&self) -> WatchOptions {
        if self.recursive {
            WatchOptions::recursive(&self.path())
        } else if self.children {
            WatchOptions::children(&self.path())
        } else {
            WatchOptions::node(&self.path())
        }
    }
}

/// A node of a snapshot. Released scripts read the keys of its change at the top.
#[derive(Serialize)]
struct SnapshotLine<'a> {
    #[serde(flatten)]
    change: &'a Change<'a>,
    changes: [&'a Change<'a>; 1],
}

pub(crate) async fn run(global: &Global, arguments: &Watch, out: Output) -> Result<(), Failure> {
    arguments.check()?;
    if !arguments.command().is_empty() {
        return handler::run(global, arguments).await;
    }
    let body = async |lasting: &mut Lasting| print_events(lasting, arguments, out).await;
    with_lasting_session(global, body).await
}

async fn print_events(
    lasting: &mut Lasting,
    arguments: &Watch,
    out: Output,
) -> Result<(), Failure> {
    let options = WatchOptions {
        from: arguments.from.map(Zxid),
        data: arguments.data,
        ..arguments.scope()
    };
    let resync = match arguments.resync {
        true => Resync::Always,
        false => Resync::Never,
    };
    let (snapshot, mut events) =
        Events::begin(lasting.session(), options, arguments.read, resync).await?;
    let mut printed = 0;
    match snapshot {
        Some(snapshot) if arguments.read => print_snapshot(&snapshot, arguments, out)?,
        Some(snapshot) => {
            print_event(&Event::Resynced(snapshot), arguments, out)?;
            printed += 1;
        }
        None => {}
    }
    note_start(&arguments.path(), events.position());
    while arguments.count.is_none_or(|count| printed < count) {
        print_event(&events.next(lasting).await?, arguments, out)?;
        printed += 1;
    }
    Ok(())
}

fn note_start(path: &str, position: Zxid) {
    note(format!("watching {path} after zxid {position}"));
}

fn print_event(event: &Event, arguments: &Watch, out: Output) -> Result<(), Failure> {
    match event {
        Event::Transaction(transaction) => {
            let changes = transaction.changes.iter();
            let changes = changes.map(|change| Change::new(change, arguments.data));
            print_changes(transaction.zxid, &changes.collect::<Vec<_>>(), out)
        }
        Event::Resynced(snapshot) => {
            let reset = Change {
                path: &arguments.path(),
                change: "reset",
                version: 0,
                data: None,
            };
            print_changes(snapshot.zxid, &[reset], out)?;
            print_snapshot(snapshot, arguments, out)
        }
    }
}

fn print_changes(zxid: Zxid, changes: &[Change], out: Output) -> Result<(), Failure> {
    let lines = changes.iter().map(|change| line(zxid, change));
    let facts = Changes { changes };
    out.print_lines(lines, &At { zxid, facts })
}

fn print_snapshot(snapshot: &Snapshot, arguments: &Watch, out: Output) -> Result<(), Failure> {
    for node in &snapshot.nodes {
        let change = &Change::from_snapshot(node, arguments.data);
        let changes = [change];
        let facts = SnapshotLine { change, changes };
        out.print_at(&line(snapshot.zxid, change), snapshot.zxid, facts)?;
    }
    Ok(())
}

fn line(zxid: Zxid, of: &Change) -> String {
    let Change { path, change, .. } = of;
    match &of.data {
        Some(Data::Text(text) | Data::Hex(text)) => format!("{zxid} {change} {path} {text}"),
        None => format!("{zxid} {change} {path}"),
    }
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, FromArgMatches as _};

    use super::*;

    fn parse(line: &str) -> Watch {
        let parser = Watch::augment_args(clap::Command::new("watch"));
        let matches = parser.try_get_matches_from(line.split(' ')).unwrap();
        Watch::from_arg_matches(&matches).unwrap()
    }

    #[test]
    fn a_lone_word_after_two_dashes_is_the_path() {
        let released = parse("watch --from 1 -- /a");
        assert_eq!(released.check(), Ok(()));
        assert_eq!(released.path(), "/a");
        assert!(released.command().is_empty());
        assert_eq!(parse("watch /a -- cat").command(), ["cat"]);
        assert!(parse("watch -- sh render.sh").check().is_err());
        assert!(parse("watch --from 1 /a -- cat").check().is_err());
    }
}
