//! `folkmoot audit show`.

use std::fmt::Write as _;

use folkmoot_core::audit::{Change, Line, time_text};
use folkmoot_io::escape;
use folkmoot_proto::SessionId;
use folkmoot_proto::access::{Difference, Patterns};
use folkmoot_proto::intent::UNPROVED;
use folkmoot_server::Progress;

use super::about::About;
use super::{Files, wall_time};
use crate::args::{Format, Moment};

use crate::failure::Failure;
use crate::ui::{Output, note};

/// The number of lines that are read between two writes to stdout.
const LINES_AT_ONCE: usize = 1000;
/// The number of paths that a line for people shows.
const PATHS_MAX: usize = 8;

#[derive(Debug, clap::Args)]
pub(crate) struct Filter {
    /// Only this identity, which can end in `*`. Can be repeated.
    #[arg(long, value_name = "NAME")]
    identity: Vec<String>,
    /// Only the requests of this identity, and the changes of its roles, tokens and keys. It can end in `*`.
    #[arg(long, value_name = "NAME")]
    about: Option<String>,
    /// Only this subtree, or a target such as group:NAME. Can be repeated.
    #[arg(long, value_name = "PATH", value_parser = target)]
    path: Vec<String>,
    /// Only this session, including the outcomes of its calls that had to wait.
    #[arg(long, value_name = "ID")]
    session: Option<u64>,
    /// Only from this time on, such as 2026-12-24T18:00Z. Without a zone, it is local time.
    #[arg(long, value_name = "TIME")]
    since: Option<Moment>,
    /// Only before this time.
    #[arg(long, value_name = "TIME")]
    until: Option<Moment>,
    /// Only refused requests.
    #[arg(long)]
    refused: bool,
}

fn target(text: &str) -> Result<String, String> {
    let kinds = ["/", "group:", "plugin:", "cluster:"];
    match text.trim_end_matches('/') {
        _ if !kinds.iter().any(|kind| text.starts_with(kind)) => Err(
            "expected a path that begins with '/', group:NAME, plugin:NAME or cluster:PART".into(),
        ),
        "" => Ok("/".to_owned()),
        target => Ok(target.to_owned()),
    }
}

impl Filter {
    /// Returns the test of a line.
    fn compile(&self) -> impl Fn(&Line) -> bool {
        let patterns = |texts: &[String]| {
            let mut patterns = Patterns::default();
            texts.iter().for_each(|text| patterns.insert(text, ()));
            (!texts.is_empty()).then_some(patterns)
        };
        let (identities, paths) = (patterns(&self.identity), patterns(&self.path));
        let text = |moment| time_text(wall_time(moment));
        let (since, until) = (self.since.map(text), self.until.map(text));
        move |line| {
            let is_of = |session| {
                let mut waits = line.waits.iter();
                line.session == Some(session) || waits.any(|wait| wait.session == session)
            };
            matches(identities.as_ref(), line.identity.as_slice())
                && matches(paths.as_ref(), &line.paths)
                && self.session.map(SessionId).is_none_or(is_of)
                && since.as_ref().is_none_or(|since| line.time >= *since)
                && until.as_ref().is_none_or(|until| line.time < *until)
                && (!self.refused || line.is_refused())
        }
    }
}

fn matches(patterns: Option<&Patterns<()>>, texts: &[String]) -> bool {
    patterns.is_none_or(|of| texts.iter().any(|text| of.matching(text).next().is_some()))
}

pub(super) async fn run(
    files: &Files,
    filter: &Filter,
    progress: Progress<'_>,
    out: Output,
) -> Result<(), Failure> {
    let is_wanted = filter.compile();
    let mut about = filter.about.as_deref().map(About::new);
    let mut reader = files.open(progress).await?;
    let format = Format::Text;
    let (mut waiting, mut read) = (Vec::new(), 0_usize);
    while let Some((line, text, document)) = reader.next_line().await {
        let mut changes = line
            .difference
            .as_ref()
            .map(Difference::changes)
            .unwrap_or_default();
        let is_about = about
            .as_mut()
            .is_none_or(|about| about.narrow(line, document, &mut changes));
        if is_about && is_wanted(line) {
            match out.format {
                Format::Text => {
                    waiting.push(describe(line));
                    waiting.extend(changes.iter().map(|change| format!("  {change}")));
                }
                Format::Json => {
                    waiting.push(escape::json(String::from_utf8_lossy(text).trim_end()))
                }
            }
        }
        read += 1;
        if read.is_multiple_of(LINES_AT_ONCE) {
            Output::new(format).text(waiting.drain(..))?;
        }
    }
    Output::new(format).text(waiting)?;
    for flaw in files.finish(reader).await?.flaws {
        note(format!("warning: {}", flaw.message));
    }
    Ok(())
}

/// Returns a line for people: the time, the zxid, the client, the request and its result.
fn describe(line: &Line) -> String {
    let identity = match line.identity.as_deref() {
        None => "(kernel)",
        Some(UNPROVED) => "(unknown)",
        Some(identity) => identity,
    };
    let mut text = format!("{} {} {identity}", line.time, line.zxid);
    // Writing to a string cannot fail.
    let mut add = |part: std::fmt::Arguments<'_>| _ = text.write_fmt(part);
    match (line.session, &line.address) {
        (Some(session), Some(address)) => add(format_args!(" (session {session}, {address})")),
        (Some(session), None) => add(format_args!(" (session {session})")),
        (None, Some(address)) => add(format_args!(" ({address})")),
        (None, None) => {}
    }
    add(format_args!(" {}", line.operation));
    if let Some(name) = &line.name {
        add(format_args!(" {name}"));
    }
    for (position, path) in line.paths.iter().enumerate().take(PATHS_MAX) {
        let sign = match line.changes.get(position).copied().flatten() {
            Some(Change::Create) => "+",
            Some(Change::Delete) => "-",
            Some(Change::Set | Change::Attributes) => "~",
            None => "",
        };
        add(format_args!(" {sign}{path}"));
    }
    match line.paths.len().saturating_sub(PATHS_MAX) + line.omitted as usize {
        0 => {}
        more => add(format_args!(" and {more} more")),
    }
    add(format_args!(": {}", line.result));
    if let Some(version) = line.version {
        add(format_args!(", version {version}"));
    }
    if let Some(reason) = &line.reason {
        add(format_args!(" ({reason})"));
    }
    if line.unlogged > 0 {
        add(format_args!(
            "; {} earlier refusals of this kind were omitted",
            line.unlogged
        ));
    }
    for loss in &line.losses {
        let ids = Vec::from_iter(loss.partitions.iter().map(ToString::to_string)).join(",");
        add(format_args!("; partitions {ids} lose their newest data"));
        if !loss.holder.is_empty() {
            add(format_args!(", which {} has", loss.holder));
        }
    }
    for grant in &line.revoked {
        let path = &grant.path;
        let session = grant.session;
        add(format_args!("; revokes {path} of session {session}"));
    }
    for wait in &line.waits {
        let (zxid, result) = (wait.zxid, &wait.result);
        add(format_args!("; the wait of {zxid} ends: {result}"));
    }
    text
}
