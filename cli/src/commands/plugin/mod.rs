//! `folkmoot plugin`.

pub(crate) mod args;
pub(crate) mod project;
mod record;
mod shadow;
mod top;

use std::path::Path;

use folkmoot_admin::inspect::plugins::Listed;
use folkmoot_client::{Digest, PolicyConfig, Session};
use serde::Serialize;

use crate::args::{Format, Global};
use crate::components::{
    find, find_or_install, read, remove, standard, standard_instead_of, stem, with_digest,
};
use crate::connect::{self, Interrupts, with_session_or_stale};
use crate::failure::{Code, Failure};
use crate::ui::{Changed, Output, note, progress};
use args::Plugin;

/// The result of a subcommand.
#[derive(Serialize)]
#[serde(untagged)]
enum Done<'a> {
    Installed { name: String, digest: Digest },
    Checked { plugin: String, digest: Digest },
    Recorded { file: &'a Path, calls: u64 },
    Tested { scenarios: usize },
    Interfaces { wit: &'a str },
}

pub(crate) async fn run(global: &Global, command: Plugin, out: Output) -> Result<(), Failure> {
    let interrupts = match &command {
        Plugin::Project(command) => return project::run(global, command, out).await,
        Plugin::Shadow(_) | Plugin::Record(_) => Interrupts::HandledByCommand,
        _ => Interrupts::End,
    };
    let is_local_read = matches!(command, Plugin::List);
    let body = async |session: &Session, out: Output| match command {
        Plugin::Project(_) => unreachable!("it needs no session"),
        Plugin::Install { file: None, .. } => standard::run(session, out).await,
        Plugin::Install {
            file: Some(file),
            name,
            digest,
            standard: _,
        } => {
            let (name, digest) = install(session, &file, name, digest).await?;
            out.print(&digest.to_string(), &Done::Installed { name, digest })
        }
        Plugin::Remove { plugin } => {
            let plugins = session.plugins().await?;
            let digest = find(&plugins, &plugin)?;
            let zxid = remove(session, &plugins, digest, &plugin).await?;
            let text = format!("removed the plugin {plugin}");
            out.print_at(&text, zxid, Changed::Plugin { digest })
        }
        Plugin::Check { plugin, config } => {
            let digest = find_or_install(session, &plugin).await?;
            let choice = PolicyConfig {
                digest,
                configuration: config,
            };
            session.check_policy(choice).await?;
            let text = format!("{plugin} accepts the configuration");
            out.print(&text, &Done::Checked { plugin, digest })
        }
        Plugin::Top(options) => top::run(session, &connect::config(global)?, &options, out).await,
        Plugin::Shadow(options) => shadow::run(session, &options, out).await,
        Plugin::Record(options) => record::run(session, &options, out).await,
        Plugin::List => list(session, out).await,
    };
    with_session_or_stale(global, interrupts, is_local_read, body).await
}

async fn list(session: &Session, out: Output) -> Result<(), Failure> {
    let (plugins, mounts) = (session.plugins().await?, session.mounts().await?);
    if plugins.is_empty() && out.format == Format::Text {
        note("no plugin is installed yet: see `folkmoot plugin install --help`");
    }
    let listed = plugins.iter().map(|plugin| Listed::new(plugin, &mounts));
    let headings = ["NAME", "WORLD", "VERSION", "BYTES", "MOUNTED AT", "DIGEST"];
    out.list(headings, &listed.collect::<Vec<_>>(), |listed| {
        let plugin = listed.plugin;
        [
            plugin.name.clone(),
            listed.world.clone(),
            plugin.version().unwrap_or_else(|| "-".to_owned()),
            plugin.size.to_string(),
            listed.mounts.join(" "),
            plugin.digest.to_string(),
        ]
    })
}

/// Installs a file or a standard plugin, and returns its name and its digest.
async fn install(
    session: &Session,
    file: &Path,
    name: Option<String>,
    expected: Option<Digest>,
) -> Result<(String, Digest), Failure> {
    let check = |found: Digest| match expected.filter(|expected| *expected != found) {
        None => Ok(()),
        Some(expected) => Err(Code::ComponentRefused.because(format!(
            "{} has the digest {found}, and not {expected}: check where it comes from",
            file.display()
        ))),
    };
    if let (Some(plugin), None) = (standard_instead_of(file), &name) {
        let name = plugin.name;
        check(Digest::sha256(plugin.component))?;
        let digest = find_or_install(session, &file.to_string_lossy()).await?;
        check(digest)?;
        if digest != Digest::sha256(plugin.component) {
            note(format!(
                "the cluster keeps its own plugin {name}: add --name NAME to install the one of \
                 this binary beside it"
            ));
        }
        return Ok((name.to_owned(), digest));
    }
    let name = name.unwrap_or_else(|| stem(file));
    let component = read(file)?;
    check(Digest::sha256(&component))?;
    let digest = progress::install(session, &component, &name).await?;
    let plugins = session.plugins().await.unwrap_or_default();
    if let Some(first) = with_digest(&plugins, digest).filter(|first| first.name != name) {
        let first = &first.name;
        let is_added =
            (plugins.iter()).any(|plugin| plugin.digest == digest && plugin.name == name);
        note(match is_added {
            true => format!("this component is also installed as {first}"),
            false => format!("this component is already installed as {first}, and keeps that name"),
        });
    }
    Ok((name, digest))
}
