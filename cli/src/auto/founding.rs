//! The end of a cluster that the operator gives up, and the beginning of a new one.

use std::path::Path;
use std::time::SystemTime;

use folkmoot_admin::addresses::Addresses;
use folkmoot_admin::init::{self, Plan};
use folkmoot_core::consensus::bootstrap_entry;
use folkmoot_core::state::{State, View as _};
use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::{ClusterId, LogIndex, Term, Zxid};
use folkmoot_server::{
    BackupError, BackupFile, Rescued, ServerConfig, Store, first_zxid, load_backup, rescue,
    set_data_aside,
};

use super::Settings;
use super::files::{Description, Empty, Files, Record, Volume, random};
use crate::backups::{earlier_restores, failed, progress, record_first_zxid};
use crate::failure::{Code, Failure, not_started};

/// Leaves the cluster. Its state is copied for the next one, and no data is deleted.
pub(super) fn give_up(config: &ServerConfig, files: &Files) -> Result<Record, Failure> {
    let path = files.rescued();
    // The copy exists if a crash has interrupted the next step.
    let state = match path.exists() {
        true => Some(load_backup(&path, &progress("read")).map_err(failed)?),
        false => match rescue(config, &path) {
            Ok(Rescued { mut state, damage }) => {
                damage.iter().for_each(|text| tracing::warn!("{text}"));
                write_state(&mut state, &path)?;
                Some(state)
            }
            Err(BackupError::NoData { .. }) => None,
            Err(_) if !config.data.join("identity.json").exists() => None,
            Err(error) => return Err(failed(error)),
        },
    };
    if config.data.exists() {
        let aside = set_data_aside(&config.data).map_err(not_started)?;
        let aside = aside.display();
        tracing::warn!("auto.replace names this server's cluster: its data is now in {aside}");
    }
    let position = state.map(|state| state.position());
    files.begin_empty(position.map(|position| (position.term, position.index)))
}

/// Creates a cluster with a new id for these disks, and writes its first state. Like a restored
/// cluster, it begins beyond the zxids of its predecessors, of which no trace may be left (rule R61).
pub(super) async fn found(
    config: &ServerConfig,
    settings: &Settings,
    (own, empty): (&Addresses, Empty),
    founders: Vec<Volume>,
) -> Result<Record, Failure> {
    let files = Files::new(config);
    let (state, mut known, mut stores) = match &settings.restore {
        Some(source) => {
            let (loaded, stores) = source.load().await?;
            match &loaded.loss {
                Some(loss) if source.accept_loss => tracing::warn!("{loss}"),
                Some(loss) => {
                    return Err(Code::BackupFailed.because(format!(
                        "{loss}: to restore that state all the same, set auto.restore.accept_loss"
                    )));
                }
                None => {}
            }
            let known = Zxid(source.after_zxid.unwrap_or_default()).max(loaded.known_zxid);
            (Some(loaded.state), known, stores)
        }
        None if empty.rescued.is_some() => {
            let state = load_backup(&files.rescued(), &progress("read"));
            (Some(state.map_err(failed)?), Zxid::ZERO, Vec::new())
        }
        None => (None, Zxid::ZERO, Vec::new()),
    };
    if let Some(backups) = &config.backups {
        stores.push(Store::open(Path::new(&backups.directory)).map_err(failed)?);
    }
    let last = state.as_ref().map(|state| state.position().zxid);
    known = known.max(last.unwrap_or_default());
    known = known.max(earlier_restores(&stores).await);
    let too_late = || Failure::configuration(format!("too few zxids are left after {known}"));
    let zxid = first_zxid(known, SystemTime::now()).ok_or_else(too_late)?;

    let plan = Plan {
        limits: state
            .as_ref()
            .map_or(&settings.limits, State::limits)
            .clone(),
        restored: Some(zxid),
        ..Plan::new(&settings.founders(own), config.log.segment_bytes)
    };
    let cluster = ClusterId(random()?);
    let bytes = init::bootstrap(&plan, cluster).to_bytes();
    let state = state.map_or_else(|| empty_state(&bytes), Ok)?;
    let renewed = state.renewed(bytes.clone().into(), zxid);
    write_state(
        &mut renewed.map_err(Failure::configuration)?,
        &files.restored(),
    )?;
    record_first_zxid(&stores, zxid).await;
    match last {
        Some(last) => {
            tracing::warn!(%cluster, %zxid, "created a cluster from the state at zxid {last}")
        }
        None => tracing::warn!(%cluster, %zxid, "no server has any data: created an empty cluster"),
    }
    let Some(voter) = plan.servers.iter().find(|one| one.addresses == *own) else {
        panic!("the founder is one of the first voters");
    };
    let description = Description {
        bootstrap: String::from_utf8(bytes).map_err(Failure::configuration)?,
        founders,
        servers: None,
    };
    files.settle(voter.id, description)
}

/// Returns a state without transactions. It is beyond the first entry, which a server with an empty
/// log also has: such a server then needs a snapshot, and gets the first zxid with it.
fn empty_state(bootstrap: &[u8]) -> Result<State, Failure> {
    let first = bootstrap_entry(bootstrap.to_vec().into());
    let mut state = State::new(first.payload.clone()).map_err(Failure::configuration)?;
    let second = Entry {
        index: LogIndex(2),
        term: Term(1),
        last_zxid: Zxid::ZERO,
        kind: EntryKind::NoOp,
        payload: Vec::new().into(),
    };
    for entry in [first, second] {
        state.apply_entry(&entry).map_err(Failure::configuration)?;
    }
    Ok(state)
}

fn write_state(state: &mut State, path: &Path) -> Result<(), Failure> {
    let mut file = BackupFile::create(path).map_err(failed)?;
    let written = file.write_state(state, &progress("wrote"));
    written.and_then(|()| file.publish()).map_err(failed)
}
