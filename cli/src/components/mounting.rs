//! Creates a mount, or replaces the one that a command has found at its start.

use folkmoot_client::{Digest, ErrorKind, MountInfo, Replacement, Session, Zxid};

use super::standard;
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
    /// recipe can take over a mount that is in use.
    pub(crate) async fn mount(
        &self,
        session: &Session,
        digest: Digest,
        config: Option<String>,
        force: bool,
    ) -> Result<Zxid, Failure> {
        let path = self.path;
        let mut wanted = Replacement::new(digest).force(force);
        wanted.config = config;
        let mount = async |session: &Session| match (&self.present, &wanted.config) {
            (None, _) => create(session, path, wanted.clone()).await,
            (Some(_), Some(config)) if !force => {
                Ok(session.mount(path, digest, config.as_str()).await?)
            }
            (Some(_), _) => Ok(session.replace_plugin(path, wanted.clone()).await?.zxid),
        };
        standard::without_rivals(session, path, mount).await
    }
}

/// Creates a mount. If another client is faster, its mount stays, unless nobody has chosen it.
async fn create(session: &Session, path: &str, wanted: Replacement) -> Result<Zxid, Failure> {
    match session
        .replace_plugin(path, wanted.clone().only_new())
        .await
    {
        Err(error) if error.kind() == ErrorKind::MountChanged => {}
        created => return Ok(created?.zxid),
    }
    if let Some(winner) = Place::read(session, path).await?.present {
        let config = wanted.config.as_deref().unwrap_or_default();
        if winner.digest == wanted.digest && winner.config == config {
            return Ok(winner.version);
        }
        if standard::is_automatic(session, &winner).await? {
            let replacement = wanted.if_version(winner.version);
            return Ok(session.replace_plugin(path, replacement).await?.zxid);
        }
    }
    let text = format!(
        "another client has just created a different mount at {path}: look at it with `folkmoot mount \
         list`, and repeat this command to replace it"
    );
    Err(Code::from(ErrorKind::MountChanged).because(text))
}
