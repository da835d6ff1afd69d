//! `folkmoot mount rollback`.

use folkmoot_client::{PluginUser, Session};

use super::change::{How, Verb, replace};
use crate::components::capabilities::Amendment;
use crate::components::previous;
use crate::failure::{Code, Failure};
use crate::ui::{Output, note};

#[derive(Debug, clap::Args)]
pub(crate) struct Rollback {
    /// Path of the mount.
    path: String,
    /// Check the rollback and print what it would change. Nothing changes.
    #[arg(long)]
    dry_run: bool,
    /// Return to a recipe of another name although the mount has holders or waiters. A lock can
    /// then get two holders.
    #[arg(long)]
    force: bool,
    /// Roll back even if the previous plugin cannot convert its nodes back for the present one.
    #[arg(long)]
    no_way_back: bool,
    /// Continue even if converting the mount's nodes ends grants. Their holders lose them without
    /// notice.
    #[arg(long)]
    end_grants: bool,
}

pub(super) async fn run(
    session: &Session,
    arguments: Rollback,
    out: Output,
) -> Result<(), Failure> {
    let path = &arguments.path;
    // The mount is read before its record, so a change between the two reads fails the request's condition.
    let mounts = session.linearizable().mounts().await?;
    let Some(mount) = mounts.iter().find(|mount| mount.path == *path) else {
        let text = format!("nothing is mounted at {path}: see `folkmoot mount list`");
        return Err(Code::UnknownMount.because(text));
    };
    let subject = format!("the mount at {path}");
    let (choice, _) = previous::find(session, PluginUser::Mount(mount.id), &subject).await?;
    let choice = choice.ok_or_else(|| previous::unrecorded(&subject))?;
    let capabilities = Amendment::restoring(&session.linearizable().capabilities(mount.id).await?);
    if choice.digest == mount.digest {
        let what = match capabilities.is_empty() {
            true => "the configuration goes back, because it",
            false => "the capabilities and the configuration go back, because they",
        };
        note(format!(
            "only {what} changed last: for an earlier plugin, run \
             `folkmoot mount upgrade {path} NAME@VERSION`"
        ));
    }
    let how = How {
        verb: Verb::RollBack,
        dry_run: arguments.dry_run,
        force: arguments.force,
        no_way_back: arguments.no_way_back,
        end_grants: arguments.end_grants,
        capabilities,
    };
    replace(
        session,
        mount,
        choice.digest,
        choice.configuration,
        how,
        out,
    )
    .await
}
