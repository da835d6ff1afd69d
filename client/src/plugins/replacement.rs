//! Replaces the plugin of a mount.

use std::time::Duration;

use folkmoot_proto::ErrorKind;
use folkmoot_proto::released::is_denial_of_access_document;
use folkmoot_proto::replacement::{
    ChangePlugin, DeclaredLayout, PluginChanged, ReplacePlugin, Replaced, Replacement,
};
use folkmoot_proto::reply::{self, KernelRefusal, Outcome};
use folkmoot_proto::session::KERNEL;

use crate::Refusal;
use crate::error::{NoResponse, ReadError, WriteError};
use crate::session::{Session, unexpected_reply};

/// The time that a trial adds to a request: two migrations at their limit, and the rests after them.
const TRIAL: Duration = Duration::from_secs(8);

impl Session {
    /// Gives a mount another plugin or configuration, and migrates its nodes in the same transaction.
    ///
    /// ```no_run
    /// # use folkmoot_client::{ChangePlugin, Digest, Replacement, Session, WriteError};
    /// # async fn example(session: Session, digest: Digest) -> Result<(), WriteError> {
    /// let replacement = Replacement::new(digest).config(r#"{"grace_ms": 5000}"#);
    /// session.change_plugin(ChangePlugin::new("/stock", replacement)).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// Before an upgrade to a higher state version, the leader migrates forth and back without keeping the
    /// result. A request that permits this trial can take 8 s longer than the request timeout.
    ///
    /// If the leader has release 0.1.2 or earlier, only the declarations of the two plugins are checked.
    /// [`PluginChanged::ended_grants`] is then `None`.
    ///
    /// # Errors
    ///
    /// - [`ErrorKind::NoWayBack`]: the conversion back is not declared, fails, or loses data. A dry run
    ///   returns this as [`PluginChanged::obstacle`] instead.
    /// - [`ErrorKind::EndsGrants`]: the migration deletes or revokes ephemeral nodes. A dry run only lists them.
    /// - [`ErrorKind::NoMigration`]: the state version would fall without a declared conversion.
    /// - [`ErrorKind::AccessDenied`]: a capability would let the recipe read more than its team may.
    /// - Any error of [`Session::replace_plugin`].
    pub async fn change_plugin(&self, change: ChangePlugin) -> Result<PluginChanged, WriteError> {
        let trial = if change.try_way_back {
            TRIAL
        } else {
            Duration::ZERO
        };
        let timeout = self
            .request_timeout()
            .map(|usual| usual.saturating_add(trial));
        match self.request_within(change.clone().into(), timeout).await {
            Ok((_, Outcome::Invoked(reply))) => {
                serde_json::from_slice(&reply).map_err(|error| unexpected_reply(&error).into())
            }
            Ok((_, other)) => Err(unexpected_reply(&other).into()),
            Err(WriteError::Refused(refusal)) if lacks_operation(&refusal) => {
                self.change_by_replacing(change).await
            }
            Err(error) => Err(error),
        }
    }

    async fn change_by_replacing(&self, change: ChangePlugin) -> Result<PluginChanged, WriteError> {
        // The earlier request would mount the recipe without them.
        if !change.allow.is_empty() {
            return Err(reply::Refusal::from(KernelRefusal::UpgradeNeeded).into());
        }
        self.sync().await?;
        let mounts = self.mounts().await.map_err(unread)?;
        let plugins = self.plugins().await.map_err(unread)?;
        let layout = |digest| {
            let plugin = plugins.iter().find(|it| it.digest == digest)?;
            Some(DeclaredLayout::new(
                plugin.state_version(),
                plugin.migrates_back_to(),
            ))
        };
        let mut replacement = change.replacement.clone();
        let mut obstacle = None;
        if let Some(present) = mounts.iter().find(|it| it.path == change.mount) {
            replacement.check(&change.mount, Some(present.version))?;
            if let Some((from, to)) = layout(present.digest).zip(layout(replacement.digest)) {
                obstacle = change.check_conversion(from, to)?;
            }
            // The check holds only for the plugin that was read.
            if present.digest != replacement.digest {
                replacement.if_version = Some(present.version);
            }
        }
        let replaced = self.replace_plugin(&change.mount, replacement).await?;
        let mut result = PluginChanged::new(replaced, None);
        result.obstacle = obstacle;
        Ok(result)
    }

    /// Replaces the plugin of a mount, and migrates its nodes in the same transaction. Prefer
    /// [`Session::change_plugin`], which also checks the consequences.
    ///
    /// A leader of release 0.1.1 or earlier does not check for holders. With such servers, the client
    /// compares the version just before the change, and the reply has no budget.
    ///
    /// With [`Replacement::only_new`], this creates a mount: of two such requests, one fails. If the leader
    /// has release 0.1.2 or earlier, the later of two simultaneous requests can replace the earlier one.
    ///
    /// # Errors
    ///
    /// - [`ErrorKind::MountInUse`]: the mount has holders or waiters, and the recipe is neither a
    ///   version nor a declared successor of the present one.
    /// - [`ErrorKind::MountChanged`]: the mount does not have the required version, or is not new.
    /// - Nothing is mounted at the path, or any error of [`Session::mount`].
    pub async fn replace_plugin(
        &self,
        path: &str,
        replacement: Replacement,
    ) -> Result<Replaced, WriteError> {
        let call = ReplacePlugin::new(path, replacement);
        let mut reply = self.request(call.clone().into()).await;
        // A leader of 0.1.2 has found no mount, but creates one only if no version is required.
        let is_missing = matches!(&reply, Err(WriteError::Refused(Refusal::UnknownMount { mount })) if mount == path);
        if is_missing && call.replacement.is_only_new() {
            if !call.replacement.force {
                return self.replace_by_mounting(call).await;
            }
            let mut unconditional = call.clone();
            unconditional.replacement.if_version = None;
            reply = self.request(unconditional.into()).await;
        }
        match reply {
            Ok((_, Outcome::Invoked(reply))) => {
                serde_json::from_slice(&reply).map_err(|error| unexpected_reply(&error).into())
            }
            Ok((_, other)) => Err(unexpected_reply(&other).into()),
            Err(WriteError::Refused(refusal)) if lacks_operation(&refusal) => {
                self.replace_by_mounting(call).await
            }
            Err(error) => Err(error),
        }
    }

    async fn replace_by_mounting(&self, call: ReplacePlugin) -> Result<Replaced, WriteError> {
        let mut zxid = self.sync().await?;
        let mounts = self.mounts().await.map_err(unread)?;
        let present = mounts.into_iter().find(|it| it.path == call.mount);
        let (path, next) = (call.mount, call.replacement);
        next.check(&path, present.as_ref().map(|it| it.version))?;
        let config = next
            .config
            .or(present.map(|it| it.config))
            .unwrap_or_default();
        let nodes = self
            .check_mount(&path, next.digest, config.as_str())
            .await?;
        if !next.dry_run {
            zxid = self.mount(&path, next.digest, config).await?;
        }
        Ok(Replaced::new(zxid, nodes, Vec::new()))
    }
}

fn unread(error: ReadError) -> NoResponse {
    match error {
        ReadError::NoResponse(error) => error,
        refused => unexpected_reply(&refused),
    }
}

/// Returns whether a server of an earlier release has refused the operation as unknown.
#[must_use]
pub fn lacks_operation(refusal: &Refusal) -> bool {
    match refusal {
        Refusal::Rejected { code, .. } => code == ErrorKind::UnknownOperation.code(),
        Refusal::UnknownMount { mount } => mount == KERNEL,
        // An unknown operation needs this right, which a team lacks.
        Refusal::Forbidden { path } => is_denial_of_access_document(path),
        _ => false,
    }
}
