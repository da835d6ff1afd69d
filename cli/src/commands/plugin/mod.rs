//! `folkmoot plugin`.

pub(crate) mod args;
mod check;
mod logs;
pub(crate) mod project;
mod record;
mod shadow;
mod top;

use std::path::Path;

use folkmoot_admin::inspect::plugins::Listed;
use folkmoot_client::{Digest, Installation, PluginInfo, Session};
use folkmoot_proto::calendar::time_text;
use serde::Serialize;

use crate::args::{Format, Global};
use crate::components::{
    find, find_or_install, is_same_version, label, latest, previous, read_for, remove, standard,
    standard_instead_of, stem, with_digest,
};
use crate::connect::{self, Interrupts, with_session_or_stale};
use crate::failure::{Code, Failure};
use crate::follow::{Lasting, with_lasting_session};
use crate::ui::{Changed, Output, note, progress};
use args::Plugin;

/// The result of a subcommand.
#[derive(Serialize)]
#[serde(untagged)]
enum Done<'a> {
    Installed { name: String, digest: Digest },
    Checked { plugin: String, digest: Digest },
    Recorded { file: &'a Path, calls: u64 },
    Interfaces { wit: &'a str },
}

pub(crate) async fn run(global: &Global, command: Plugin, out: Output) -> Result<(), Failure> {
    let interrupts = match &command {
        Plugin::Project(command) => return project::run(global, command, out).await,
        Plugin::Top(options) => {
            let config = connect::config(global)?;
            let body = async |lasting: &mut Lasting| top::run(lasting, &config, options, out).await;
            return with_lasting_session(global, body).await;
        }
        Plugin::Logs(options) => {
            let body = async |lasting: &mut Lasting| logs::run(lasting, options, out).await;
            return with_lasting_session(global, body).await;
        }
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
            // The removal has succeeded, so a failure to describe it is not the command's.
            let _ = note_removal(session, &plugin, digest).await;
            let text = format!("removed the plugin {plugin}");
            out.print_at(&text, zxid, Changed::Plugin { digest })
        }
        Plugin::Check { plugin, config } => {
            let digest = find_or_install(session, &plugin).await?;
            check::run(session, digest, config).await?;
            let text = format!("{plugin} accepts the configuration");
            out.print(&text, &Done::Checked { plugin, digest })
        }
        Plugin::Top(_) | Plugin::Logs(_) => unreachable!("it opens its own sessions"),
        Plugin::Shadow(options) => shadow::run(session, &options, out).await,
        Plugin::Record(options) => record::run(session, &options, out).await,
        Plugin::List => list(session, out).await,
    };
    with_session_or_stale(global, interrupts, is_local_read, body).await
}

/// Reports what `wanted` stands for after the removal of a component, and the rollbacks that need that.
async fn note_removal(session: &Session, wanted: &str, digest: Digest) -> Result<(), Failure> {
    let plugins = session.plugins().await?;
    if let Some(earlier) = find(&plugins, wanted).ok().filter(|it| *it != digest) {
        note(format!(
            "{wanted} now stands for the earlier installation {earlier}"
        ));
    }
    if with_digest(&plugins, digest).is_none() {
        for command in previous::rollbacks_to(session, digest).await? {
            note(format!(
                "`folkmoot {command}` fails until you install this component again"
            ));
        }
    }
    Ok(())
}

#[derive(Serialize)]
struct Row<'a> {
    #[serde(flatten)]
    listed: Listed<'a>,
    installed: Installation,
    /// Whether NAME@VERSION stands for a later installation.
    superseded: bool,
}

async fn list(session: &Session, out: Output) -> Result<(), Failure> {
    let (installations, mounts) = (session.installations().await?, session.mounts().await?);
    let (plugins, times): (Vec<_>, Vec<_>) = installations.into_iter().unzip();
    if plugins.is_empty() && out.format == Format::Text {
        note("no plugin is installed yet: see `folkmoot plugin install --help`");
    }
    let rows = plugins.iter().zip(times).map(|(plugin, installed)| Row {
        listed: Listed::new(plugin, &mounts),
        installed,
        superseded: latest(&plugins, plugin) != plugin.digest,
    });
    let headings = [
        "NAME",
        "WORLD",
        "VERSION",
        "BYTES",
        "INSTALLED",
        "MOUNTED AT",
        "DIGEST",
    ];
    out.list(headings, &rows.collect::<Vec<_>>(), |row| {
        let (listed, plugin) = (&row.listed, row.listed.plugin);
        let remark = if row.superseded { " (superseded)" } else { "" };
        [
            plugin.name.clone(),
            listed.world.clone(),
            plugin.version().unwrap_or_else(|| "-".to_owned()),
            plugin.size.to_string(),
            time_text(row.installed.time) + remark,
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
    let component = read_for(session, file).await?;
    check(Digest::sha256(&component))?;
    let installed = progress::install(session, &component, &name).await;
    let digest = installed.map_err(|failure| match failure.code == Code::AccessDenied {
        true => failure.and(format!(
            "As a team, pass --name with a name that your team manages, such as TEAM.{}.",
            stem(file)
        )),
        false => failure,
    })?;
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
    if let Some(plugin) = plugins
        .iter()
        .find(|it| it.digest == digest && it.name == name)
    {
        supersede(session, &plugins, plugin).await?;
    }
    Ok((name, digest))
}

/// Lets NAME@VERSION stand for `plugin`, if that version has other builds.
async fn supersede(
    session: &Session,
    plugins: &[PluginInfo],
    plugin: &PluginInfo,
) -> Result<(), Failure> {
    if !plugins
        .iter()
        .any(|other| other != plugin && is_same_version(other, plugin))
    {
        return Ok(());
    }
    let mut chosen = latest(plugins, plugin);
    if chosen != plugin.digest {
        session.reinstall(plugin.digest, &plugin.name).await?;
        chosen = latest(&session.plugins().await?, plugin);
    }
    let label = label(plugin);
    note(match chosen == plugin.digest {
        true => format!("{label} has several builds, and now stands for this one"),
        // A cluster below feature level 4 records only the first installation.
        false => format!("{label} still stands for {chosen}: name this build by its digest"),
    });
    Ok(())
}
