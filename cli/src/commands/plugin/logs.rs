//! `folkmoot plugin logs`: the lines and the faults of plugins.

use std::time::Duration;

use clap::Args;
use folkmoot_admin::inspect::sessions::upgrade_needed;
use folkmoot_client::{Digest, PluginLine, PluginLineKind, PluginLog, Session, Term};
use folkmoot_io::escape;
use folkmoot_proto::calendar::time_text;
use folkmoot_proto::client::log_place;
use folkmoot_proto::detector::DEFAULT;
use folkmoot_proto::group::{check_name, group_path};

use crate::components::find;
use crate::failure::{Code, Failure};
use crate::follow::Lasting;
use crate::ui::{Output, note};

/// The pause after all lines are read.
const PAUSE: Duration = Duration::from_millis(250);

#[derive(Debug, Args)]
pub(crate) struct Logs {
    /// Path of a mount, a group for its rebalancer and detector, `@default` for the default detector, or
    /// an installed plugin. Write `group:NAME` if a plugin has the same name. [default: all that you manage]
    #[arg(value_name = "PATH|GROUP|PLUGIN")]
    subject: Option<String>,
    /// Print new lines until Ctrl-C.
    #[arg(long, short)]
    follow: bool,
}

pub(crate) async fn run(lasting: &mut Lasting, options: &Logs, out: Output) -> Result<(), Failure> {
    let subject = options.subject.as_deref().unwrap_or_default();
    let (place, digests) = resolve(lasting.session(), subject).await?;
    let (mut log, is_plugin) = (PluginLog::new(&place), !digests.is_empty());
    log.select(digests);
    loop {
        let term = log.term();
        let session = &lasting.session().clone();
        let lines = match log.read(session).await {
            Err(error) if options.follow => {
                lasting.recover(error.into()).await?;
                continue;
            }
            lines => lines?.ok_or_else(upgrade_needed)?,
        };
        if term == Term(0) && lines.is_empty() {
            check_mount(session, &place).await?;
            note("no lines since the election of the leader");
        } else if term != Term(0) && term != log.term() {
            note("the leader has changed: the last lines of the former one can be missing");
        }
        for line in &lines {
            out.print_lines(escape::lines(&text(line)), line)?;
        }
        if log.has_more() {
            continue;
        }
        if !options.follow {
            return Ok(());
        }
        tokio::time::sleep(PAUSE).await;
        // A new version can be installed at any time.
        if is_plugin && let Ok(digests) = versions(session, subject).await {
            log.select(digests);
        }
    }
}

/// Returns the place or the components that an argument names.
async fn resolve(session: &Session, subject: &str) -> Result<(String, Vec<Digest>), Failure> {
    if subject == DEFAULT || subject == log_place("") {
        return Ok((log_place(""), Vec::new()));
    }
    if subject.is_empty() || subject.starts_with('/') || subject.starts_with("group:") {
        return Ok((subject.to_owned(), Vec::new()));
    }
    // A group such as `db` goes before the plugin whose digest begins with these digits.
    let plugins = session.plugins().await?;
    let mut is_group = Ok(false);
    if plugins.iter().all(|it| it.name != subject) && check_name("group", subject).is_ok() {
        is_group = session
            .exists(&group_path(subject))
            .await
            .map(|stat| stat.is_some());
    }
    match (is_group, versions(session, subject).await) {
        (Ok(true), _) => Ok((log_place(subject), Vec::new())),
        (_, Ok(digests)) => Ok((String::new(), digests)),
        (Err(error), Err(_)) => Err(error.into()),
        (Ok(false), Err(failure)) => Err(failure.and("There is no group of this name either")),
    }
}

/// Returns all components with a name, or else the one with a version or a digest.
async fn versions(session: &Session, wanted: &str) -> Result<Vec<Digest>, Failure> {
    let plugins = session.plugins().await?;
    let named = plugins.iter().filter(|plugin| plugin.name == wanted);
    let digests = Vec::from_iter(named.map(|plugin| plugin.digest));
    match digests.is_empty() {
        true => Ok(vec![find(&plugins, wanted)?]),
        false => Ok(digests),
    }
}

/// Fails for a path without a mount. Only without lines, because a failed `mount add` leaves some.
async fn check_mount(session: &Session, place: &str) -> Result<(), Failure> {
    if place.starts_with('/') && session.mounts().await?.iter().all(|it| it.path != place) {
        let text = format!("no plugin is mounted at {place}: see `folkmoot mount list`");
        return Err(Code::UnknownMount.because(text));
    }
    Ok(())
}

fn text(line: &PluginLine) -> String {
    let kind = match line.kind {
        PluginLineKind::Fault => "fault",
        PluginLineKind::Dropped => "dropped",
        _ => "log",
    };
    let (time, digest) = (time_text(line.at_ms), line.digest.to_string());
    format!("{time} {} {digest:.12} {kind}: {}", line.place, line.text)
}
