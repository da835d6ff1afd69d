//! `folkmoot mount`.

mod change;
mod consequences;
mod interface;
pub(crate) mod operations;
mod rollback;
mod show;
mod upgrade;

use clap::Subcommand;
use folkmoot_client::{Digest, Session};

use crate::args::{Global, plugin_text};
use crate::components::capabilities::Amendment;
use crate::components::mounting::Place;
use crate::components::{find_or_install, label, with_digest};
use crate::connect::{Interrupts, with_session_or_stale};
use crate::failure::Failure;
use crate::ui::{Changed, Output, note};
use upgrade::{Upgrade, upgrade};

#[derive(Debug, Subcommand)]
pub(crate) enum Mount {
    /// Mount a plugin, or change the plugin, configuration or capabilities of a mount.
    ///
    /// The nodes of an existing mount are migrated in the same transaction. If the migration fails,
    /// nothing changes. For another plugin, prefer `mount upgrade`, which checks the consequences.
    Add {
        /// Path of the mount.
        path: String,
        /// Standard or installed plugin: NAME, NAME@VERSION, or the first digits of its digest.
        plugin: String,
        /// Configuration of the plugin. [default: that of the existing mount, or empty]
        #[arg(long, value_parser = plugin_text)]
        config: Option<String>,
        /// Switch to a recipe of another name although the mount has holders or waiters. A lock can
        /// then get two holders.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        capabilities: Amendment,
    },
    /// Replace the plugin of a mount, after checking that a rollback would work.
    ///
    /// The leader first migrates the nodes forth and back, without keeping the result. The real
    /// migration and the upgrade are then one transaction. To go back, use `mount rollback`.
    Upgrade(Upgrade),
    /// Return a mount to its previous plugin, configuration and capabilities.
    ///
    /// The nodes are migrated in the same transaction. A second rollback undoes the first.
    Rollback(rollback::Rollback),
    /// Remove a mount, but keep its nodes.
    Remove {
        /// Path of the mount.
        path: String,
    },
    /// Drop an event for which the plugin of a mount keeps failing.
    ///
    /// The later events are then delivered, and the plugin is asked to read its nodes again.
    /// `folkmoot cluster status` shows the event, its fault and this command.
    Skip {
        /// Path of the mount.
        path: String,
        /// Id of the event. If another event is next, nothing changes.
        event: String,
    },
    /// List the mounts.
    List,
    /// Print the operations of a mount, as its plugin describes them.
    Operations {
        /// Path of the mount.
        path: String,
    },
    /// Print the holders, the waiting requests and the other nodes of a mount.
    #[command(
        after_help = "Examples:\n  folkmoot mount show /locks\n  folkmoot mount show /locks/nightly"
    )]
    Show {
        /// Path of the mount, or MOUNT/NAME for one lock, election or semaphore.
        path: String,
        /// Number of rows in each table.
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
        limit: u32,
    },
}

pub(crate) async fn run(global: &Global, command: Mount) -> Result<(), Failure> {
    let is_local_read = matches!(
        command,
        Mount::List | Mount::Show { .. } | Mount::Operations { .. }
    );
    let body = async |session: &Session, out: Output| match command {
        Mount::Add {
            path,
            plugin,
            config,
            force,
            capabilities,
        } => {
            let place = Place::read(session, &path).await?;
            let configures = config.is_some() || !capabilities.is_empty();
            let digest = choose(session, &place, &plugin, configures).await?;
            let zxid = place
                .mount(session, digest, config, &capabilities, force)
                .await?;
            if place.present.is_some_and(|mount| mount.digest != digest) {
                note(format!(
                    "warning: this has replaced the plugin at {path}, without a check of the way back \
                     or of its grants: next time, use `folkmoot mount upgrade`"
                ));
            }
            let (text, path) = (format!("mounted {plugin} at {path}"), &path);
            out.print_at(&text, zxid, Changed::Mount { path, digest })
        }
        Mount::Upgrade(arguments) => upgrade(session, arguments, out).await,
        Mount::Rollback(arguments) => rollback::run(session, arguments, out).await,
        Mount::Remove { path } => {
            let zxid = session.unmount(&path).await?;
            let text = format!("removed the mount at {path}");
            out.print_at(&text, zxid, Changed::Node { path: &path })
        }
        Mount::Skip { path, event } => {
            let zxid = session.skip_event(&path, &event).await?;
            let text = format!("skipped event {event} of the mount at {path}");
            out.print_at(&text, zxid, Changed::Node { path: &path })
        }
        Mount::Operations { path } => operations::show(session, &path, out).await,
        Mount::Show { path, limit } => show::show(session, &path, limit, out).await,
        Mount::List => {
            let (mounts, plugins) = (session.mounts().await?, session.plugins().await?);
            out.list(["PATH", "PLUGIN", "DIGEST", "CONFIG"], &mounts, |mount| {
                let plugin = with_digest(&plugins, mount.digest).map_or_else(String::new, label);
                let digest = mount.digest.to_string();
                [mount.path.clone(), plugin, digest, mount.config.clone()]
            })
        }
    };
    with_session_or_stale(global, Interrupts::End, is_local_read, body).await
}

/// Finds the plugin for `mount add`.
async fn choose(
    session: &Session,
    place: &Place<'_>,
    wanted: &str,
    configures: bool,
) -> Result<Digest, Failure> {
    if configures {
        let present = place.present.as_ref().map(|mount| mount.digest);
        if let Some(kept) = crate::components::kept_plugin(session, present, wanted).await? {
            return Ok(kept);
        }
    }
    find_or_install(session, wanted).await
}
