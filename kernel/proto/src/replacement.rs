//! The requests that replace the plugin of a mount, and their replies (rule R70).
//!
//! [`ChangePlugin`] is the present form. [`ReplacePlugin`] is that of protocol 5, which checks less.

mod change;

use serde::{Deserialize, Serialize};

pub use self::change::{ChangePlugin, DeclaredLayout, PathSample, PluginChanged, TriedRollback};
use crate::client::{KernelOperation, Operation};
use crate::reply::{KernelRefusal, NodeChanges, Refusal};
use crate::{Digest, Zxid};

/// The arguments of [`KernelOperation::ReplacePlugin`].
#[derive(
    Clone,
    Debug,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ReplacePlugin {
    pub mount: String,
    pub replacement: Replacement,
}

/// The next plugin of a mount, and the conditions of the change.
#[derive(
    Clone,
    Debug,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Replacement {
    pub digest: Digest,
    pub config: Option<String>,
    pub if_version: Option<Zxid>,
    pub force: bool,
    pub dry_run: bool,
}

impl Replacement {
    /// Chooses an installed recipe, and keeps the mount's configuration.
    #[must_use]
    pub const fn new(digest: Digest) -> Self {
        Self {
            digest,
            config: None,
            if_version: None,
            force: false,
            dry_run: false,
        }
    }

    /// Replaces the configuration too.
    #[must_use]
    pub fn config(mut self, config: impl Into<String>) -> Self {
        self.config = Some(config.into());
        self
    }

    /// Requires that the mount still has this version.
    #[must_use]
    pub const fn if_version(mut self, version: Zxid) -> Self {
        self.if_version = Some(version);
        self
    }

    /// Creates the mount, and requires that the path has none yet. It is the same as requiring version 0.
    #[must_use]
    pub const fn only_new(self) -> Self {
        self.if_version(Zxid::ZERO)
    }

    /// Returns whether this creates a mount, and never replaces one.
    #[must_use]
    pub fn is_only_new(&self) -> bool {
        self.if_version == Some(Zxid::ZERO)
    }

    /// Accepts an unrelated recipe although the mount is in use, so a lock can get a second holder.
    /// Without a required version, this also creates a mount that is missing.
    #[must_use]
    pub const fn force(mut self, force: bool) -> Self {
        self.force = force;
        self
    }

    /// Runs all checks and the migration, and undoes everything.
    #[must_use]
    pub const fn dry_run(mut self, dry_run: bool) -> Self {
        self.dry_run = dry_run;
        self
    }

    /// Checks the conditions against the version of the mount, if there is one.
    ///
    /// # Errors
    ///
    /// The mount is missing, or has another version.
    #[doc(hidden)]
    pub fn check(&self, mount: &str, version: Option<Zxid>) -> Result<(), Refusal> {
        match (version, self.if_version) {
            (Some(Zxid(version)), Some(Zxid(expected))) if version != expected => {
                Err(KernelRefusal::MountChanged { version, expected }.into())
            }
            (None, _) if self.is_only_new() => Ok(()),
            (None, expected) if expected.is_some() || !self.force => Err(Refusal::UnknownMount {
                mount: mount.to_owned(),
            }),
            _ => Ok(()),
        }
    }
}

impl From<ReplacePlugin> for Operation {
    fn from(call: ReplacePlugin) -> Self {
        KernelOperation::ReplacePlugin(Box::new(call)).into()
    }
}

impl ReplacePlugin {
    #[must_use]
    pub fn new(mount: &str, replacement: Replacement) -> Self {
        let mount = mount.to_owned();
        Self { mount, replacement }
    }
}

/// The result of a replacement, or of its dry run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Replaced {
    /// The transaction. Except in a dry run, it is the mount's new version.
    pub zxid: Zxid,
    pub nodes: NodeChanges,
    /// The use of each limit of a migration; empty without a migration.
    pub budget: Vec<BudgetUse>,
}

impl Replaced {
    #[must_use]
    pub const fn new(zxid: Zxid, nodes: NodeChanges, budget: Vec<BudgetUse>) -> Self {
        Self {
            zxid,
            nodes,
            budget,
        }
    }
}

/// The part of one limit that a migration has used.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BudgetUse {
    /// `changes`, `bytes`, `host calls`, `fuel` or `milliseconds`.
    pub measure: String,
    pub used: u64,
    pub limit: u64,
}

impl BudgetUse {
    #[must_use]
    pub fn new(measure: &str, used: u64, limit: u64) -> Self {
        let measure = measure.to_owned();
        Self {
            measure,
            used,
            limit,
        }
    }
}
