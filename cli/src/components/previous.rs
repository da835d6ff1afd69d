//! The plugins to which `rollback` returns.

use folkmoot_client::{Digest, PluginUser, PolicyConfig, ReadError, ReadRefusal, Session};
use folkmoot_proto::plugin_history::PREVIOUS;

use super::{label, with_digest};
use crate::failure::{Code, Failure};

/// Returns the previous plugin of `user` with its configuration, and its label. `subject` names the user in
/// errors. A map or a detector can have had no plugin.
pub(crate) async fn find(
    session: &Session,
    user: PluginUser<'_>,
    subject: &str,
) -> Result<(Option<PolicyConfig>, String), Failure> {
    let Some(previous) = session.linearizable().previous_plugin(user).await? else {
        return Err(unrecorded(subject));
    };
    let Some(digest) = previous.digest else {
        return Ok((None, "none".to_owned()));
    };
    let plugins = session.plugins().await?;
    let Some(plugin) = with_digest(&plugins, digest) else {
        return Err(Code::UnknownComponent.because(format!(
            "the previous plugin of {subject} was removed: install the component {digest} again"
        )));
    };
    let Ok(configuration) = String::from_utf8(previous.configuration) else {
        return Err(Code::NoWayBack.because(format!(
            "the previous configuration of {subject} is not text: restore it with the Rust client"
        )));
    };
    let choice = PolicyConfig {
        digest,
        configuration,
    };
    Ok((Some(choice), label(plugin)))
}

pub(crate) fn unrecorded(subject: &str) -> Failure {
    Code::NoWayBack.because(format!(
        "no previous plugin of {subject} is recorded: choose one from `folkmoot plugin list`"
    ))
}

/// Returns the commands that would return to a component, as far as this identity may read their subjects.
pub(crate) async fn rollbacks_to(
    session: &Session,
    digest: Digest,
) -> Result<Vec<String>, Failure> {
    let names = match session.children(PREVIOUS).await {
        Ok(children) => children.names,
        // Nothing is recorded, which a server of 0.1.1 reports to a team as a denial.
        Err(ReadError::Refused(refusal))
            if refusal.is_access_denied() || matches!(refusal, ReadRefusal::NoNode { .. }) =>
        {
            return Ok(Vec::new());
        }
        Err(error) => return Err(error.into()),
    };
    let (mounts, mut commands) = (session.mounts().await?, Vec::new());
    for name in &names {
        let Some(user) = PluginUser::from_node(name) else {
            continue;
        };
        if session
            .previous_plugin(user)
            .await?
            .and_then(|it| it.digest)
            != Some(digest)
        {
            continue;
        }
        commands.extend(match user {
            PluginUser::Mount(id) => {
                let mount = mounts.iter().find(|mount| mount.id == id);
                mount.map(|mount| format!("mount rollback {}", mount.path))
            }
            PluginUser::Map(group) => Some(format!("partition rollback {group}")),
            PluginUser::Detector("") => Some("detector rollback --default".to_owned()),
            PluginUser::Detector(group) => Some(format!("detector rollback {group}")),
            _ => None,
        });
    }
    Ok(commands)
}
