//! The components that `plugin dev` has installed itself, and may therefore remove.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use folkmoot_client::{ClientConfig, Digest, PluginInfo, Session};

use super::packed;
use crate::components::{previous, remove, with_digest};
use crate::failure::Failure;

#[derive(Default)]
pub(super) struct Drafts {
    digests: BTreeSet<Digest>,
    /// Only for a development cluster. Elsewhere, an earlier run's draft can be a release by now.
    file: Option<PathBuf>,
}

impl Drafts {
    /// Returns the drafts of earlier runs in a development cluster, which has its own authority.
    pub(super) fn remembered(project: &Path, cluster: &ClientConfig) -> Self {
        let file = project.join(format!(".folkmoot/drafts/{}", Digest::sha256(&cluster.ca)));
        let text = std::fs::read_to_string(&file).unwrap_or_default();
        Self {
            digests: text.lines().filter_map(|line| line.parse().ok()).collect(),
            file: Some(file),
        }
    }

    /// Records a component as a draft, unless it was installed before.
    pub(super) fn record(&mut self, before: &[PluginInfo], digest: Digest) -> Result<(), Failure> {
        self.digests.retain(|it| with_digest(before, *it).is_some());
        if with_digest(before, digest).is_none() {
            self.digests.insert(digest);
        }
        self.save()
    }

    /// Removes the drafts among the former versions, except those in use or needed for a rollback.
    pub(super) async fn remove(
        &mut self,
        session: &Session,
        plugins: &[PluginInfo],
        former: &[Digest],
        name: &str,
    ) -> Result<(), Failure> {
        for digest in former {
            let is_spare = self.digests.contains(digest)
                && previous::rollbacks_to(session, *digest).await?.is_empty();
            if is_spare && remove(session, plugins, *digest, name).await.is_ok() {
                self.digests.remove(digest);
            }
        }
        self.save()
    }

    fn save(&self) -> Result<(), Failure> {
        let Some(file) = &self.file else {
            return Ok(());
        };
        let lines = Vec::from_iter(self.digests.iter().map(Digest::to_string));
        packed::write(file, &lines.join("\n"))
    }
}
