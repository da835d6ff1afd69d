//! Replaces the plugin of a mount.

use folkmoot_proto::ErrorKind;
use folkmoot_proto::released::is_denial_of_access_document;
use folkmoot_proto::replacement::{ReplacePlugin, Replaced, Replacement};
use folkmoot_proto::reply::Outcome;
use folkmoot_proto::session::KERNEL;

use crate::Refusal;
use crate::error::{ReadError, WriteError};
use crate::session::{Session, unexpected_reply};

impl Session {
    /// Replaces the plugin of a mount, and migrates its nodes in the same transaction.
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
        let mounts = self.mounts().await.map_err(|error| match error {
            ReadError::NoResponse(error) => error,
            refused => unexpected_reply(&refused),
        })?;
        let present = mounts.into_iter().find(|it| it.path == call.mount);
        call.check(present.as_ref().map(|it| it.version))?;
        let (path, next) = (call.mount, call.replacement);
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

/// Returns whether a server of an earlier release has refused the operation as unknown.
pub(crate) fn lacks_operation(refusal: &Refusal) -> bool {
    match refusal {
        Refusal::Rejected { code, .. } => code == ErrorKind::UnknownOperation.code(),
        Refusal::UnknownMount { mount } => mount == KERNEL,
        // An unknown operation needs this right, which a team lacks.
        Refusal::Forbidden { path } => is_denial_of_access_document(path),
        _ => false,
    }
}
