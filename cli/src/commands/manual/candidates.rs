//! `folkmoot complete-line`: the paths, groups and mounts that the scripts of `completions` offer.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Command};
use folkmoot_client::{Client, Session, split_endpoints};
use folkmoot_proto::group::GROUPS;

use super::line::{Line, Question, Wanted};
use crate::args::{Global, seconds};
use crate::connect;
use crate::failure::Failure;
use crate::ui::Output;

/// The time for which the shell waits, unless the line has `--timeout`.
const LIMIT_SECONDS: f64 = 1.0;
/// The number of names that are read. Nobody chooses from more.
const NAMES_MAX: u32 = 1000;
/// The exit code with which a script completes commands, options and files instead.
const NOT_IN_CLUSTER: u8 = 1;

#[derive(Debug, Args)]
pub(crate) struct CompleteLine {
    /// Command line up to the cursor.
    line: String,
    /// Print replacements for this end of the line, quoted for bash.
    #[arg(long, value_name = "END")]
    bash: Option<String>,
}

/// Prints a candidate on each line, and nothing if the cluster does not answer in time.
pub(crate) async fn run(
    program: Command,
    global: &Global,
    arguments: &CompleteLine,
    out: Output,
) -> Result<u8, Failure> {
    let line = Line::split(&arguments.line);
    let Some(Question { wanted, options }) = line.question(program) else {
        return Ok(NOT_IN_CLUSTER);
    };
    let global = with_options(global.clone(), options);
    let mut candidates = Vec::new();
    let ask = async {
        let client = Client::connect(connect::config(&global)?).await?;
        let session = client.open_session().await?;
        let found = find(&session, wanted, &line.word).await;
        candidates = found.unwrap_or_default();
        connect::close(&session).await;
        client.close().await;
        Ok::<_, Failure>(())
    };
    // An error would garble the line, and the command itself will report it.
    let _ = tokio::time::timeout(Duration::from_secs_f64(global.timeout), ask).await;

    candidates.retain(|it| it.starts_with(&line.word) && !it.contains(char::is_control));
    for candidate in candidates {
        let text = match &arguments.bash {
            Some(end) => line
                .continuation(&candidate)
                .map(|rest| format!("{end}{rest}")),
            None => Some(candidate),
        };
        if let Some(text) = text {
            out.raw(text.as_bytes(), b"\n")?;
        }
    }
    Ok(0)
}

/// Applies the options of the line that choose the cluster.
fn with_options(mut global: Global, options: Vec<(String, String)>) -> Global {
    global.timeout = LIMIT_SECONDS;
    let mut endpoints = Vec::new();
    for (id, value) in options {
        match id.as_str() {
            "endpoints" => endpoints.extend(split_endpoints(&value)),
            "context" => global.context = Some(file(&value)),
            "ca" => global.ca = Some(file(&value)),
            "certificate" => global.certificate = Some(file(&value)),
            "key" => global.key = Some(file(&value)),
            "timeout" => global.timeout = seconds(&value).unwrap_or(LIMIT_SECONDS),
            _ => {}
        }
    }
    if !endpoints.is_empty() {
        global.endpoints = endpoints;
    }
    global
}

/// Expands `~/`, which the shell has not done yet.
fn file(typed: &str) -> PathBuf {
    match (typed.strip_prefix("~/"), std::env::var_os("HOME")) {
        (Some(rest), Some(home)) => PathBuf::from(home).join(rest),
        _ => typed.into(),
    }
}

async fn find(session: &Session, wanted: Wanted, word: &str) -> Result<Vec<String>, Failure> {
    match wanted {
        Wanted::Node => nodes(session, word).await,
        Wanted::Group => children(session, GROUPS, word).await,
        Wanted::Mount => mounts(session, "").await,
        Wanted::NameInMount => mounts(session, "/").await,
        Wanted::MountOrGroup if word.starts_with('/') => mounts(session, "").await,
        Wanted::MountOrGroup => Ok([
            mounts(session, "").await?,
            children(session, GROUPS, word).await?,
        ]
        .concat()),
    }
}

async fn nodes(session: &Session, word: &str) -> Result<Vec<String>, Failure> {
    let (parent, prefix) = word.rsplit_once('/').unwrap_or_default();
    let top = if parent.is_empty() { "/" } else { parent };
    let names = children(session, top, prefix).await?;
    let mut paths = Vec::from_iter(names.iter().map(|name| format!("{parent}/{name}")));
    // With a second candidate, the shell adds no space, and you can end the path or continue it.
    if let [only] = paths.as_slice()
        && let Ok(below) = session.children_page(only, None, 1).await
        && !below.names.is_empty()
    {
        paths.push(format!("{only}/"));
    }
    Ok(paths)
}

async fn mounts(session: &Session, end: &str) -> Result<Vec<String>, Failure> {
    let mounts = session.mounts().await?.into_iter();
    Ok(mounts.map(|mount| mount.path + end).collect())
}

/// Lists the names that begin with `prefix`. Unlike a read of the subtree, a listing also shows an identity
/// the way to the nodes that it may read.
async fn children(session: &Session, parent: &str, prefix: &str) -> Result<Vec<String>, Failure> {
    let after = just_before(prefix);
    let page = session.children_page(parent, after.as_deref(), NAMES_MAX);
    let mut names = page.await?.names;
    names.retain(|name| name.starts_with(prefix));
    // Otherwise, the shell would insert a beginning that only the first names have in common.
    if names.len() == NAMES_MAX as usize {
        names.insert(0, prefix.to_owned());
    }
    Ok(names)
}

/// Returns a name that sorts just before `prefix`.
fn just_before(prefix: &str) -> Option<String> {
    let mut name = prefix.to_owned();
    let last = name.pop()?;
    name.extend([('\0'..last).next_back()?, char::MAX]);
    Some(name)
}
