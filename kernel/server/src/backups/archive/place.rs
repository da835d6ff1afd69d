//! The directory in which a server keeps its archive. It has one for each history (rule R80).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use folkmoot_proto::ServerId;

use super::files::ArchiveName;
use super::reader::Archives;
use crate::private_file::PrivateFile;
use crate::problems::{ProblemKind, Problems};
use crate::store::{Reporter, Store};

/// The file in the data directory that names the archive. Without it, a server would continue the
/// newest directory after a restart, which can be that of its clone.
const NOTE: &str = "archive-directory";
const LIST: &str = "list the archives";
/// The time between two searches for other histories, which a clone can begin at any time.
const SEARCH_EVERY: Duration = Duration::from_secs(10);
/// The longest time between two comparisons with the archives of other servers: an hour.
const SEARCHES_BETWEEN_COMPARISONS_MAX: u64 = 360;

/// The archives of one server in the directory of its cluster.
pub(super) struct Place {
    cluster: Store,
    reporter: Reporter,
    note: PathBuf,
    own: ArchiveName,
}

impl Place {
    /// Finds the archive that this data directory has written last, or else the server's newest one.
    pub(super) async fn find(
        cluster: Store,
        server: ServerId,
        data: &Path,
        reporter: Reporter,
    ) -> Self {
        let mut place = Self {
            cluster,
            reporter,
            note: data.join(NOTE),
            own: ArchiveName::first(server),
        };
        match place.noted() {
            Some(noted) => place.own = noted,
            None => place.choose(place.newest().await),
        }
        place
    }

    pub(super) fn store(&self) -> Store {
        self.cluster.directory(&self.own.to_string())
    }

    /// Leaves the archive to another history, and chooses a new directory.
    pub(super) async fn fork(&mut self) {
        let history = self.newest().await.history.saturating_add(1);
        self.choose(ArchiveName {
            history,
            ..self.own
        });
    }

    /// Keeps a problem present while the backups have other histories. Never returns.
    pub(super) async fn report_others(&self, problems: &Problems) {
        let mut of_other_servers = BTreeSet::new();
        let mut next_comparison = 1;
        for search in 0..u64::MAX {
            let all = self.all().await;
            let is_alone = all.iter().all(|name| name.server == self.own.server);
            // A comparison reads files, so it becomes rarer. A restore makes its own.
            if search == next_comparison {
                next_comparison += search.min(SEARCHES_BETWEEN_COMPARISONS_MAX);
                // A directory that is unreadable this time keeps its earlier proof.
                if !is_alone && let Some(found) = self.compare().await {
                    of_other_servers.extend(found);
                }
            }
            // A directory that was moved away can be created again with the present history.
            // An empty list only shows that the cluster's directory could not be listed.
            if !all.is_empty() {
                of_other_servers.retain(|other| all.iter().any(|name| name.to_string() == *other));
            }
            let is_other = |name: &&ArchiveName| match name.server == self.own.server {
                true => **name != self.own,
                false => of_other_servers.contains(&name.to_string()),
            };
            let others = all.iter().filter(is_other).map(ToString::to_string);
            let others = Vec::from_iter(others).join(" and ");
            let (cluster, own) = (&self.cluster, self.own);
            let message = (!others.is_empty()).then(|| {
                format!(
                    "this cluster was reset to old copies, installed again or cloned, so it can \
                     lack writes and repeat fencing tokens. In {cluster}, this server writes to \
                     {own}, and another history is in {others}: stop any clone, and restore a \
                     backup. To keep this history, move {others} elsewhere"
                )
            });
            problems.update(ProblemKind::OtherHistory, message);
            tokio::time::sleep(SEARCH_EVERY).await;
        }
    }

    /// Returns the directories that contradict this server's archive. Their servers need not make
    /// backups any more, and then cannot notice that themselves. Returns none if the store is unreadable.
    async fn compare(&self) -> Option<Vec<String>> {
        let archives = Archives::open(&self.cluster, &|_| {}).await.ok()?;
        Some(archives.contradicting(&self.own.to_string()).await)
    }

    /// Returns the archives of all servers.
    async fn all(&self) -> Vec<ArchiveName> {
        let list = async || match self.cluster.directories().await {
            // A server whose permissions cover only its own directory must keep making backups.
            Err(_) => self.store().list().await.map(|_| Vec::new()),
            listed => listed,
        };
        let names = self.reporter.insist(LIST, 0, list).await;
        let names = names.iter().filter_map(|name| ArchiveName::parse(name));
        names.collect()
    }

    async fn newest(&self) -> ArchiveName {
        let all = self.all().await.into_iter();
        all.filter(|name| name.server == self.own.server)
            .fold(self.own, Ord::max)
    }

    /// Reads the note. One for another cluster, store or server does not count.
    fn noted(&self) -> Option<ArchiveName> {
        let text = std::fs::read_to_string(&self.note).ok()?;
        let name = text.trim_end().strip_prefix(&self.cluster.name_of(""))?;
        ArchiveName::parse(name).filter(|name| name.server == self.own.server)
    }

    fn choose(&mut self, own: ArchiveName) {
        self.own = own;
        let text = format!("{}\n", self.cluster.name_of(&own.to_string()));
        // A full data disk must not stop the backups.
        if let Err(error) = PrivateFile::replace(&self.note, text.as_bytes()) {
            tracing::warn!(%error, "could not write {}", self.note.display());
        }
    }
}
