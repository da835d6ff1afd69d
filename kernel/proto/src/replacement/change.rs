//! The replacement that checks its consequences, and its reply (rule R83).

use core::fmt;

use serde::{Deserialize, Serialize};

use super::{BudgetUse, Replaced, Replacement};
use crate::capability::Capability;
use crate::client::{KernelOperation, Operation};
use crate::limits::SHORT_PATH_BYTES_MAX;
use crate::reply::{KernelRefusal, Refusal};

/// A request that gives a mount another plugin or configuration, and checks the consequences.
///
/// It never gives a plugin nodes of a higher state version, unless the present plugin converts them back.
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
pub struct ChangePlugin {
    pub mount: String,
    pub replacement: Replacement,
    pub try_way_back: bool,
    pub end_grants: bool,
    /// The texts of the [capabilities](Capability) that the mount gets, in addition to its own.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub allow: Vec<String>,
    /// The texts of those that it loses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub withdraw: Vec<String>,
}

impl ChangePlugin {
    /// Creates a request that tries the way back, and ends no grants.
    #[must_use]
    pub fn new(mount: &str, replacement: Replacement) -> Self {
        Self {
            mount: mount.to_owned(),
            replacement,
            try_way_back: true,
            end_grants: false,
            allow: Vec::new(),
            withdraw: Vec::new(),
        }
    }

    /// Chooses whether a higher state version needs a way back. The leader then first migrates forth and
    /// back, without keeping the result.
    #[must_use]
    pub const fn try_way_back(mut self, try_way_back: bool) -> Self {
        self.try_way_back = try_way_back;
        self
    }

    /// Accepts a migration that deletes or revokes ephemeral nodes. The holder of a deleted one gets no notice.
    #[must_use]
    pub const fn end_grants(mut self, end_grants: bool) -> Self {
        self.end_grants = end_grants;
        self
    }

    /// Allows the mount's recipe a capability, from feature level 5. The sender and the mount's team must
    /// have the permission to read its path or its group.
    #[must_use]
    pub fn allow(mut self, capability: &Capability) -> Self {
        self.allow.push(capability.to_string());
        self
    }

    /// Takes a capability from the mount, if it has exactly this one.
    #[must_use]
    pub fn withdraw(mut self, capability: &Capability) -> Self {
        self.withdraw.push(capability.to_string());
        self
    }

    /// Checks what the two plugins declare. Returns why there is no way back, if the request accepts that.
    ///
    /// # Errors
    ///
    /// The next plugin would get a newer layout, or the request needs a way back that is not declared.
    #[doc(hidden)]
    pub fn check_conversion(
        &self,
        present: DeclaredLayout,
        next: DeclaredLayout,
    ) -> Result<Option<String>, Refusal> {
        let (from, to) = (present.state_version, next.state_version);
        if to < from && present.migrates_back_to != Some(to) {
            return Err(KernelRefusal::NewerLayout { from, to }.into());
        }
        if to <= from || next.migrates_back_to == Some(from) {
            return Ok(None);
        }
        let obstacle =
            format!("the new plugin cannot convert its nodes back to state version {from}");
        self.accept_obstacle(obstacle).map(Some)
    }

    /// Returns the reason for a missing way back, if the request accepts it. A dry run only reports it.
    ///
    /// # Errors
    ///
    /// The request needs the way back.
    #[doc(hidden)]
    pub fn accept_obstacle(&self, obstacle: String) -> Result<String, Refusal> {
        match self.try_way_back && !self.replacement.dry_run {
            true => Err(KernelRefusal::NoWayBack { obstacle }.into()),
            false => Ok(obstacle),
        }
    }
}

impl From<ChangePlugin> for Operation {
    fn from(call: ChangePlugin) -> Self {
        KernelOperation::ChangePlugin(Box::new(call)).into()
    }
}

/// The state version of a recipe, and the one to which it converts its nodes back.
#[derive(Clone, Copy, Debug)]
pub struct DeclaredLayout {
    state_version: u64,
    migrates_back_to: Option<u64>,
}

impl DeclaredLayout {
    #[must_use]
    pub const fn new(state_version: u64, migrates_back_to: Option<u64>) -> Self {
        Self {
            state_version,
            migrates_back_to,
        }
    }
}

/// The result of a [`ChangePlugin`], or of its dry run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PluginChanged {
    pub replaced: Replaced,
    /// The ephemeral nodes that the migration deletes or revokes. `None` if the leader's release cannot tell.
    pub ended_grants: Option<PathSample>,
    /// The reason why there is no way back. Without a trial, only the declarations count.
    pub obstacle: Option<String>,
    /// The conversion back, if the leader has tried it and it has run to its end.
    pub rollback: Option<TriedRollback>,
}

impl PluginChanged {
    /// Returns a result without a trial.
    #[must_use]
    pub const fn new(replaced: Replaced, ended_grants: Option<PathSample>) -> Self {
        Self {
            replaced,
            ended_grants,
            obstacle: None,
            rollback: None,
        }
    }
}

/// A rollback that the leader has tried on the migrated nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TriedRollback {
    pub budget: Vec<BudgetUse>,
    /// The ephemeral nodes that the conversion back deletes or revokes.
    pub ended_grants: PathSample,
    /// The nodes that return in another form, but show no loss of data.
    pub other_nodes: PathSample,
}

impl TriedRollback {
    #[must_use]
    pub const fn new(
        budget: Vec<BudgetUse>,
        ended_grants: PathSample,
        other_nodes: PathSample,
    ) -> Self {
        Self {
            budget,
            ended_grants,
            other_nodes,
        }
    }
}

/// A number of nodes, and the paths of the first ten.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PathSample {
    pub count: u64,
    pub paths: Vec<String>,
}

impl PathSample {
    const PATHS_MAX: usize = 10;

    /// Adds a node. Its path is cut after 1,024 bytes, so that a reply fits beside the largest migration.
    pub fn push(&mut self, path: &str) {
        self.count += 1;
        if self.paths.len() < Self::PATHS_MAX {
            let end = path.floor_char_boundary(SHORT_PATH_BYTES_MAX);
            let start = path.get(..end).unwrap_or_default();
            self.paths.push(start.to_owned());
        }
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.count == 0
    }
}

impl fmt::Display for PathSample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.paths.join(", "))?;
        match self.count.saturating_sub(self.paths.len() as u64) {
            0 => Ok(()),
            more => write!(f, " and {more} more"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Digest, ErrorKind};

    #[test]
    fn the_newer_plugin_must_declare_the_conversion_back() {
        let one = DeclaredLayout::new(1, None);
        let two = DeclaredLayout::new(2, None);
        let both = DeclaredLayout::new(2, Some(1));
        let three = DeclaredLayout::new(3, Some(2));
        let change = ChangePlugin::new("/a", Replacement::new(Digest([1; 32])));
        for (present, next, refused) in [
            (one, one, None),
            (one, two, Some(ErrorKind::NoWayBack)),
            (one, both, None),
            (one, three, Some(ErrorKind::NoWayBack)),
            (two, both, None),
            (two, three, None),
            (both, one, None),
            (two, one, Some(ErrorKind::NoMigration)),
            (three, one, Some(ErrorKind::NoMigration)),
        ] {
            let checked = change.check_conversion(present, next);
            assert_eq!(
                checked.err().map(|it| it.kind()),
                refused,
                "{present:?} to {next:?}"
            );
        }
        let untried = change.try_way_back(false);
        assert!(untried.check_conversion(one, two).unwrap().is_some());
        assert!(untried.check_conversion(two, one).is_err());
    }

    #[test]
    fn a_sample_counts_the_paths_that_it_omits() {
        let mut sample = PathSample::default();
        (0..10).for_each(|_| sample.push("/a"));
        assert!(sample.to_string().ends_with("/a, /a"));
        sample.push("/b");
        assert!(sample.to_string().ends_with("/a and 1 more"));
    }

    #[test]
    fn a_sample_cuts_long_paths() {
        let longest = "/".repeat(SHORT_PATH_BYTES_MAX);
        let mut sample = PathSample::default();
        sample.push(&longest);
        sample.push(&format!("{longest}a"));
        assert_eq!(sample.paths, [longest.as_str(); 2]);
    }
}
