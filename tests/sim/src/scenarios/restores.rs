//! The time for which a restored cluster grants nothing (rule R73).

use std::time::Duration;

use folkmoot_core::state::founding::{FormerClients, found, remaining_wait_ms};
use folkmoot_core::state::{State, View as _};
use folkmoot_proto::bootstrap::Bootstrap;
use folkmoot_proto::client::{KernelOperation, NodeKind, Operation, TreeOperation};
use folkmoot_proto::cluster::Amendment;
use folkmoot_proto::limits::Limits;
use folkmoot_proto::{ClusterId, LogTime};

use super::leader::Leader;
use crate::server::engine::all_records;
use crate::world::bootstrap_with;

const HOUR: LogTime = LogTime(3_600_000);
const AWAITED: FormerClients = FormerClients {
    are_awaited: true,
    stated_timeout: None,
    further_timeout_ms: 0,
};

/// Starts a cluster whose sessions have at most 20 s.
fn start(grants_from: Option<LogTime>) -> Result<Leader, String> {
    let file = bootstrap_with(3, Limits::default());
    let mut file = Bootstrap::from_bytes(&file).map_err(|error| error.to_string())?;
    file.limits.session_timeout_max_ms = 20_000;
    file.grants_from = grants_from;
    let mut leader = Leader::start(file.to_bytes().into(), false)?;
    leader.raise_feature_level()?;
    leader.run()?;
    Ok(leader)
}

fn amend(amendment: Amendment) -> Operation {
    KernelOperation::AmendCluster(Box::new(amendment)).into()
}

/// Restores the present state, and checks for how long the new cluster waits.
fn check_wait(leader: &mut Leader, clients: FormerClients, expected_ms: u64) -> Result<(), String> {
    let state = leader.execution().state_mut();
    let (meta, records) = all_records(state).ok_or("the state has too many views")?;
    let records = records.into_iter();
    let records = records.filter_map(|record| Some((record.key, record.value?)));
    let backup = State::from_records(&meta, records).map_err(|error| error.to_string())?;
    let file = Bootstrap {
        cluster: ClusterId([73; 16]),
        restored: Some(meta.zxid),
        ..backup.bootstrap().clone()
    };
    let (state, _) = found(backup, file, clients).map_err(|error| error.to_string())?;
    match remaining_wait_ms(&state, state.position().log_time) {
        millis if millis == expected_ms => Ok(()),
        millis => Err(format!(
            "with {clients:?}, it waits {millis} ms instead of {expected_ms}"
        )),
    }
}

pub(super) fn a_restore_waits_for_sessions_after_its_backup() -> Result<(), String> {
    let mut leader = start(None)?;
    let mut client = leader.open(1)?;
    check_wait(&mut leader, AWAITED, 22_000)?;
    for millis in [40_000, 30_000] {
        leader.call_ok(&mut client, amend(Amendment::GatewayTimeout(millis)))?;
        check_wait(&mut leader, AWAITED, 44_000)?;
    }
    let mut clients = FormerClients {
        further_timeout_ms: 600_000,
        ..AWAITED
    };
    check_wait(&mut leader, clients, 660_000)?;
    clients.stated_timeout = Some(Duration::from_secs(10));
    check_wait(&mut leader, clients, 11_000)?;
    check_wait(&mut leader, FormerClients::default(), 0)
}

pub(super) fn a_restore_continues_an_unfinished_wait() -> Result<(), String> {
    let mut leader = start(Some(HOUR))?;
    leader.pass(3_000)?;
    let rest_ms = HOUR.0 - leader.state().position().log_time.0;
    check_wait(&mut leader, AWAITED, rest_ms)
}

pub(super) fn an_operator_ends_the_wait_of_one_cluster() -> Result<(), String> {
    let mut leader = start(Some(HOUR))?;
    let mut client = leader.open(1)?;
    let create = || TreeOperation::create("/own", [], NodeKind::EPHEMERAL);
    if leader.call(&mut client, create().into())?.is_ok() {
        return Err("the cluster grants during its wait".to_owned());
    }
    leader.call_ok(&mut client, amend(Amendment::EndWait))?;
    leader.call_ok(&mut client, create().into())?;
    check_wait(&mut leader, AWAITED, 22_000)
}
