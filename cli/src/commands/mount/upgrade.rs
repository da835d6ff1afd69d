//! `folkmoot mount upgrade`.

use std::path::Path;

use folkmoot_client::{Digest, ErrorKind, PluginInfo, Refusal, Session};

use super::change::{How, Verb, replace, with_digest};
use crate::args::plugin_text;
use crate::components;
use crate::components::capabilities::Amendment;
use crate::components::standard::{self, Standard};
use crate::components::{find_or_install, read, remove_unless_in};
use crate::failure::{Code, Failure};
use crate::ui::{Output, progress};

#[derive(Debug, clap::Args)]
pub(crate) struct Upgrade {
    /// Path of the mount.
    path: String,
    /// The new plugin: a file, which is installed under the name of the present plugin, or a
    /// standard or installed plugin as NAME, NAME@VERSION, or the first digits of its digest.
    plugin: String,
    /// Configuration of the new plugin. [default: the present one]
    #[arg(long, value_parser = plugin_text)]
    config: Option<String>,
    /// Take the standard plugin of this name from this binary, even if the cluster has another
    /// plugin of that name, such as the one of an earlier release.
    #[arg(long)]
    standard: bool,
    /// Check the upgrade and print its consequences. Nothing changes.
    #[arg(long)]
    dry_run: bool,
    /// Upgrade even if the new plugin cannot convert its nodes back for the present one. This skips
    /// the trial of that conversion.
    #[arg(long)]
    no_way_back: bool,
    /// Continue even if converting the mount's nodes ends grants. Their holders lose them without
    /// notice.
    #[arg(long)]
    end_grants: bool,
    /// Switch to a recipe of another name although the mount has holders or waiters. A lock can
    /// then get two holders.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    capabilities: Amendment,
}

pub(crate) async fn upgrade(
    session: &Session,
    arguments: Upgrade,
    out: Output,
) -> Result<(), Failure> {
    let path = &arguments.path;
    let mut mounts = session.mounts().await?.into_iter();
    let Some(mount) = mounts.find(|mount| mount.path == *path) else {
        let mount = path.clone();
        let text = match standard::mount_of(path) == Some(path) {
            true => Refusal::UnknownMount { mount }.to_string(),
            false => format!("nothing is mounted at {path}: see `folkmoot mount list`"),
        };
        return Err(Code::UnknownMount.because(text));
    };
    let installed = session.plugins().await?;
    let present = with_digest(&installed, mount.digest)?;
    let file = Path::new(&arguments.plugin);
    let digest = if arguments.standard {
        let plugin = Standard::required(&arguments.plugin)?;
        progress::install(session, plugin.component, plugin.name).await?
    } else if file.is_file() {
        install_beside(session, &read(file)?, &installed, present).await?
    } else {
        find_or_install(session, &arguments.plugin).await?
    };
    let how = How {
        verb: Verb::Upgrade,
        dry_run: arguments.dry_run,
        force: arguments.force,
        no_way_back: arguments.no_way_back,
        end_grants: arguments.end_grants,
        capabilities: arguments.capabilities,
    };
    let config = arguments.config.unwrap_or_else(|| mount.config.clone());
    let result = replace(session, &mount, digest, config, how, out).await;
    // A refused stranger would stay installed under the name of the present plugin.
    let is_stranger =
        matches!(&result, Err(failure) if failure.code.name() == ErrorKind::MountInUse.code());
    if arguments.dry_run || is_stranger {
        remove_unless_in(&installed, session, digest).await;
    }
    result
}

/// Installs a component under the first name of the present one that this identity manages.
async fn install_beside(
    session: &Session,
    component: &[u8],
    installed: &[PluginInfo],
    present: &PluginInfo,
) -> Result<Digest, Failure> {
    let mut result = progress::install(session, component, &present.name).await;
    for other in components::names_of(installed, present.digest)
        .iter()
        .skip(1)
    {
        if matches!(&result, Err(failure) if failure.code == Code::AccessDenied) {
            result = progress::install(session, component, &other.name).await;
        }
    }
    result
}
