//! The beginning of a new cluster.

use std::time::SystemTime;

use folkmoot_admin::init::{self, Plan};
use folkmoot_auto::{Founding, Own, Source, Write, first_zxid};
use folkmoot_core::state::founding::{self, FormerClients};
use folkmoot_core::state::{State, View as _};
use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::{ClusterId, LogIndex, Term, Zxid};
use folkmoot_replication::consensus::bootstrap_entry;
use folkmoot_server::{ServerConfig, Store, zxid_of_time};

use super::Settings;
use super::files::{self, Files, random};
use crate::backups::{self, record_first_zxid};
use crate::failure::{Code, Failure};
use crate::hold;

/// ZooKeeper's clients have signed zxids, and the cluster needs room to continue.
const FIRST_ZXID_MAX: Zxid = Zxid(1 << 62);

/// Returns the first state of a cluster with a new id, and the writes with which this server enters it.
/// `survived` is the state that this server has offered.
pub(super) async fn found(
    (config, settings): (&ServerConfig, &Settings),
    own: &Own,
    founding: Founding,
    survived: Option<State>,
) -> Result<(State, Vec<Write>), Failure> {
    // The memory may not suffice for two states.
    let survived = survived.filter(|_| founding.source == Source::Survived);
    let mut further_timeout_ms = config.zookeeper.as_ref().map_or(0, |it| it.timeout_max_ms);
    let (state, known, stores) = match (founding.source, &settings.restore) {
        (Source::Restore, Some(source)) => {
            let later = source.later_timeout_ms(settings.former_session_timeout);
            further_timeout_ms = further_timeout_ms.max(later.await);
            restore(source).await?
        }
        (Source::Survived, _) => {
            assert!(survived.is_some(), "the founder has offered a state");
            (survived, Zxid::ZERO, Vec::new())
        }
        _ => (None, Zxid::ZERO, Vec::new()),
    };
    let known = known.max(founding.known_zxid);
    let zxid = first_zxid(known, zxid_of_time(SystemTime::now()));
    if zxid > FIRST_ZXID_MAX {
        return Err(Failure::configuration(format!(
            "too few zxids are left after {known}"
        )));
    }
    let mut voters = settings.numbered();
    voters.retain(|server| founding.voters.iter().any(|(id, _)| *id == server.id));
    let plan = Plan {
        limits: state
            .as_ref()
            .map_or(&settings.limits, State::limits)
            .clone(),
        restored: Some(zxid),
        ..Plan::new(&voters, config.log.segment_bytes)
    };
    let cluster = ClusterId(random()?);
    let mut file = init::bootstrap(&plan, cluster);
    file.feature_level = Some(hold::first_level(state.as_ref())?);
    let position = state.as_ref().map(State::position);
    let state = state.map_or_else(|| empty_state(&file.to_bytes()), Ok)?;
    let clients = FormerClients {
        are_awaited: founding.awaits_leases(),
        stated_timeout: settings.former_session_timeout,
        further_timeout_ms,
    };
    if clients.are_awaited
        && let Some(millis) = backups::assumed_timeout_ms(&state, clients)
    {
        tracing::warn!(
            "assumes former session timeouts of at most {millis} ms, because \
             auto.former_session_timeout is not set: stop any former client with a longer one"
        );
    }
    let (state, _) = founding::found(state, file, clients).map_err(Failure::configuration)?;
    record_first_zxid(&stores, zxid).await;
    match position {
        Some(last) => {
            tracing::warn!(%cluster, %zxid, "creates a cluster from the state at zxid {}: any later write is lost", last.zxid);
        }
        None => tracing::warn!(%cluster, %zxid, "creates an empty cluster"),
    }
    if position.is_none() && settings.standard_plugins {
        files::write(
            &Files::new(config).lacks_plugins(),
            cluster.to_string().as_bytes(),
        )?;
    }
    let text =
        String::from_utf8(state.bootstrap_bytes().to_vec()).map_err(Failure::configuration)?;
    Ok((state, founding.writes(own, text)))
}

/// Loads a backup. Also returns the highest zxid that is known beside it, and its directories.
async fn restore(source: &backups::Source) -> Result<(Option<State>, Zxid, Vec<Store>), Failure> {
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
    Ok((Some(loaded.state), loaded.known_zxid, stores))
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
