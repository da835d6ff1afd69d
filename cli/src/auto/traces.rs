//! What a server finds of earlier clusters: the state on its disk, their archives, and the note that
//! each cluster leaves beside them and in the history.

use std::collections::BTreeSet;
use std::path::Path;

use folkmoot_auto::{BACKUPS, Instructions, Lineage, Own, Record, Survived, Traces};
use folkmoot_core::state::{State, View as _};
use folkmoot_proto::bootstrap::Bootstrap;
use folkmoot_proto::{ClusterId, Zxid};
use folkmoot_server::{
    Archives, BackupError, BackupFile, Rescued, Restored, ServerConfig, StartError, Store, Target,
    last_restore, load_backup, record_restore, rescue,
};
use serde::{Deserialize, Serialize};

use super::files::Files;
use super::history::{HISTORY, History};
use crate::backups::{failed, progress};
use crate::failure::Failure;

/// The name by which an operator accepts the loss of the note beside the backups.
const NOTE: &str = "note";

/// The content of `auto-ADDRESS.json`. Clusters with other servers can share the directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Note {
    served: BTreeSet<ClusterId>,
    lineage: Lineage,
}

/// The backups of these servers.
struct Backups<'a> {
    directory: &'a Path,
    store: Store,
    note: String,
}

impl<'a> Backups<'a> {
    fn open(
        config: &'a ServerConfig,
        instructions: &Instructions,
    ) -> Result<Option<Self>, Failure> {
        let Some(backups) = &config.backups else {
            return Ok(None);
        };
        let first = instructions.servers.first().cloned().unwrap_or_default();
        let first = first.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        let directory = Path::new(&backups.directory);
        Ok(Some(Self {
            directory,
            store: Store::open(directory).map_err(failed)?,
            note: format!("auto-{first:.200}.json"),
        }))
    }

    /// The inner error describes a damaged note.
    async fn note(&self) -> Result<Result<Note, String>, Failure> {
        let bytes = self.store.read_note(&self.note).await.map_err(failed)?;
        let note = bytes.map_or_else(|| Ok(Note::default()), |it| serde_json::from_slice(&it));
        Ok(note.map_err(|error| {
            format!(
                "{} among the backups is damaged ({error}): delete it",
                self.note
            )
        }))
    }

    async fn leave(&self, file: &Bootstrap, lineage: &Lineage) -> Result<(), Failure> {
        // The lineage has most of what a damaged note had.
        let before = self.note().await?.unwrap_or_default();
        let mut note = before.clone();
        note.served.insert(file.cluster);
        note.lineage.extend(lineage);
        if note != before {
            let bytes = serde_json::to_vec_pretty(&note).map_err(Failure::configuration)?;
            let written = self.store.write_note(&self.note, bytes).await;
            written.map_err(failed)?;
        }
        let first: Zxid = file.restored.unwrap_or_default();
        if last_restore(&self.store).await.map_err(failed)? < first {
            record_restore(&self.store, first).await.map_err(failed)?;
        }
        Ok(())
    }

    /// Adds the traces among the backups. Returns the last state in the archives to replace.
    async fn search(
        &self,
        instructions: &Instructions,
        traces: &mut Traces,
    ) -> Result<Option<State>, Failure> {
        match self.note().await? {
            Ok(note) => (traces.served, traces.lineage) = (note.served, note.lineage),
            Err(damage) => traces.unread.push((NOTE.to_owned(), damage)),
        }
        traces.began_zxid = last_restore(&self.store).await.map_err(failed)?;
        let directories = self.store.directories().await.map_err(failed)?;
        let clusters = Vec::from_iter(directories.iter().filter_map(|name| name.parse().ok()));
        traces.has_backups = !clusters.is_empty();
        let Some(cluster) = instructions.replace.filter(|it| clusters.contains(it)) else {
            return Ok(None);
        };
        let store = Store::open(&self.directory.join(cluster.to_string())).map_err(failed)?;
        let progress = progress("read");
        let mut archives = Archives::open(&store, &progress).await.map_err(failed)?;
        // The operator can give up backups with several histories, but their zxids must not repeat.
        let chosen = archives.choose(None).await;
        traces.archived_zxid = archives.known_zxid();
        if chosen.is_err() && instructions.restore.is_some() {
            // The operator has chosen the state, so only the zxids of these histories matter.
            return Ok(None);
        }
        chosen.map_err(failed)?;
        let Restored {
            state,
            known_zxid,
            loss,
            ..
        } = archives.restore(Target::Latest).await.map_err(failed)?;
        traces.archived_zxid = known_zxid;
        traces
            .unread
            .extend(loss.map(|loss| (BACKUPS.to_owned(), loss)));
        Ok(Some(state))
    }
}

/// Returns the clusters that have a successor. A broken history must not keep a server from serving.
pub(super) fn replaced() -> BTreeSet<ClusterId> {
    let mut traces = Traces::default();
    if let Some(Err(failure)) = History::from_variables().map(|all| all.search(&mut traces)) {
        tracing::warn!("cannot read the history: {}", failure.message);
    }
    traces.lineage.replaced
}

/// Returns the traces, and the state that they offer.
pub(super) async fn search(
    config: &ServerConfig,
    instructions: &Instructions,
    own: &Own,
) -> (Traces, Option<State>) {
    let mut traces = Traces::default();
    let end = |state: &State| (state.position().term, state.position().index);
    let is_wanted =
        |state: &State| (instructions.replace).is_none_or(|id| id == state.bootstrap().cluster);
    let rescue = |traces: &mut Traces| {
        let state = own_state(config, own).unwrap_or_else(|failure| {
            traces.unread.push((own.address.clone(), failure.message));
            None
        });
        state.filter(is_wanted)
    };
    // The memory may not suffice for two states, so its own is read again if it is the later one.
    let own_end = rescue(&mut traces).as_ref().map(end);
    let archived = match Backups::open(config, instructions) {
        Ok(Some(backups)) => backups.search(instructions, &mut traces).await,
        other => other.map(|_| None),
    };
    let archived = archived.unwrap_or_else(|failure| {
        traces.unread.push((BACKUPS.to_owned(), failure.message));
        None
    });
    if let Some(Err(failure)) = History::from_variables().map(|all| all.search(&mut traces)) {
        traces.unread.push((HISTORY.to_owned(), failure.message));
    }
    let archived = archived.filter(|state| Some(end(state)) > own_end);
    let state = archived.or_else(|| own_end.and_then(|_| rescue(&mut traces)));
    traces.state = state.as_ref().map(|state| Survived {
        cluster: state.bootstrap().cluster,
        end: end(state),
        zxid: state.position().zxid,
        voters: Survived::voters_in(state.servers()),
    });
    (traces, state)
}

/// Returns the state that this server has of its former cluster. The copy outlasts the data directory.
fn own_state(config: &ServerConfig, own: &Own) -> Result<Option<State>, Failure> {
    let path = Files::new(config).rescued();
    if path.exists() {
        return load_backup(&path, &progress("read"))
            .map(Some)
            .map_err(failed);
    }
    let Record::Settled { id, .. } = own.record else {
        return Ok(None);
    };
    let config = ServerConfig {
        id,
        ..config.clone()
    };
    match rescue(&config, &path) {
        Ok(Rescued { mut state, damage }) => {
            damage.iter().for_each(|text| tracing::warn!("{text}"));
            write_state(&mut state, &path)?;
            Ok(Some(state))
        }
        Err(BackupError::NoData { .. }) => Ok(None),
        Err(_) if !config.data.join("identity.json").exists() => Ok(None),
        // Waiting would not make it readable.
        Err(
            error @ (BackupError::Damaged { .. } | BackupError::Start(StartError::Damaged { .. })),
        ) => {
            tracing::warn!("this server has no state to offer: {error}");
            Ok(None)
        }
        Err(error) => Err(failed(error)),
    }
}

pub(super) fn write_state(state: &mut State, path: &Path) -> Result<(), Failure> {
    let mut file = BackupFile::create(path).map_err(failed)?;
    let written = file.write_state(state, &progress("wrote"));
    written.and_then(|()| file.publish()).map_err(failed)
}

/// Notes that this server's cluster serves, for the time when all volumes are lost.
pub(super) async fn leave(
    config: &ServerConfig,
    instructions: &Instructions,
    own: &Own,
) -> Result<(), Failure> {
    let Some(cluster) = &own.description else {
        return Ok(());
    };
    let file =
        Bootstrap::from_bytes(cluster.bootstrap.as_bytes()).map_err(Failure::configuration)?;
    let beside_backups = async {
        match Backups::open(config, instructions)? {
            Some(backups) => backups.leave(&file, &cluster.lineage).await,
            None => Ok(()),
        }
    };
    let in_history = async {
        match History::from_variables() {
            Some(history) => history.leave(&file, &cluster.lineage).await,
            None => Ok(()),
        }
    };
    // Either can hang or fail without the other.
    let (beside_backups, in_history) = tokio::join!(beside_backups, in_history);
    beside_backups.and(in_history)
}
