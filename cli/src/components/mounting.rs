//! Creates a mount, or replaces the one that a command has found at its start.

use std::collections::BTreeSet;

use folkmoot_client::{
    Capability, ChangePlugin, Digest, ErrorKind, MountInfo, NoResponse, Replacement, Session,
    WriteError, Zxid,
};

use super::capabilities::{Amendment, warn_of_missing};
use super::{standard, with_digest};
use crate::failure::{Code, Failure};

/// A path, and the mount that it had before the command installed any plugin.
pub(crate) struct Place<'a> {
    path: &'a str,
    pub(crate) present: Option<MountInfo>,
}

impl<'a> Place<'a> {
    pub(crate) async fn read(session: &Session, path: &'a str) -> Result<Self, Failure> {
        let mounts = session.mounts().await?;
        let present = mounts.into_iter().find(|mount| mount.path == path);
        Ok(Self { path, present })
    }

    /// Mounts a plugin. Without a new configuration, an existing mount keeps its own. With `force`, any
    /// recipe can take over a mount that is in use. This needs no way back, and can end grants.
    pub(crate) async fn mount(
        &self,
        session: &Session,
        digest: Digest,
        config: Option<String>,
        amendment: &Amendment,
        force: bool,
    ) -> Result<Zxid, Failure> {
        let path = self.path;
        let mut replacement = Replacement::new(digest).force(force);
        replacement.config = config;
        let wanted = amendment.add_to(ChangePlugin::new(path, replacement));
        let wanted = wanted.try_way_back(false).end_grants(true);
        let before = self.capabilities(session).await?;
        let mount = async |session: &Session| match &self.present {
            None => create(session, wanted.clone()).await,
            Some(_) => {
                let changed = session.change_plugin(wanted.clone()).await;
                Ok(changed.map_err(explain)?.replaced.zxid)
            }
        };
        let zxid = standard::without_rivals(session, path, mount).await?;
        amendment.warn_of_mistakes(path, &before);
        // The mount has changed, so the command must not fail because of a warning.
        if let Ok(plugins) = session.plugins().await
            && let Some(plugin) = with_digest(&plugins, digest)
        {
            warn_of_missing(path, plugin, &amendment.applied_to(&before));
        }
        Ok(zxid)
    }

    async fn capabilities(&self, session: &Session) -> Result<BTreeSet<Capability>, Failure> {
        match &self.present {
            Some(mount) => Ok(session.capabilities(mount.id).await?.allowed),
            None => Ok(BTreeSet::new()),
        }
    }
}

/// Converts the error of a change of a mount. The leader lets such a request wait while it compiles a
/// component, and that can outlast the timeout.
pub(crate) fn explain(error: WriteError) -> Failure {
    let has_timed_out = matches!(error, WriteError::NoResponse(NoResponse::TimedOut { .. }));
    let advice = has_timed_out.then(|| {
        "The leader may still compile the plugin. After an installation, each server does that by \
         itself, which can take minutes for Python."
            .to_owned()
    });
    Failure::from(error).and_all(advice)
}

/// Creates a mount. If another client is faster, its mount stays, unless nobody has chosen it.
async fn create(session: &Session, wanted: ChangePlugin) -> Result<Zxid, Failure> {
    let path = &wanted.mount;
    let at_version = |version| {
        let mut change = wanted.clone();
        change.replacement.if_version = Some(version);
        change
    };
    match session.change_plugin(at_version(Zxid::ZERO)).await {
        Err(error) if error.kind() == ErrorKind::MountChanged => {}
        created => return Ok(created.map_err(explain)?.replaced.zxid),
    }
    if let Some(winner) = Place::read(session, path).await?.present {
        let config = wanted.replacement.config.as_deref().unwrap_or_default();
        let is_same = winner.digest == wanted.replacement.digest && winner.config == config;
        if is_same && wanted.allow.is_empty() {
            return Ok(winner.version);
        }
        if is_same || standard::is_automatic(session, &winner).await? {
            let changed = session.change_plugin(at_version(winner.version)).await?;
            return Ok(changed.replaced.zxid);
        }
    }
    let text = format!(
        "another client has just created a different mount at {path}: look at it with `folkmoot mount \
         list`, and repeat this command to replace it"
    );
    Err(Code::from(ErrorKind::MountChanged).because(text))
}
