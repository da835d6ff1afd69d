//! The first state of a cluster that succeeds another one, and its wait for former leases (rule R73).

use core::time::Duration;

use folkmoot_proto::LogTime;
use folkmoot_proto::bootstrap::{Bootstrap, BootstrapError};

use super::{State, View, kernel_nodes};
use crate::mutation::{self, Mutation};

/// The founder's facts about the clients of the former cluster, besides those in its state.
#[derive(Clone, Copy, Debug, Default)]
pub struct FormerClients {
    /// Whether the new cluster grants nothing until their leases have ended.
    pub are_awaited: bool,
    /// Their longest session timeout according to the operator. It replaces all recorded timeouts.
    pub stated_timeout: Option<Duration>,
    /// A timeout that the state may not record, or 0: that of the founder's gateway, or of a later state.
    pub further_timeout_ms: u32,
}

/// Turns the state of a former cluster into the first state of the cluster of `file`. The servers need
/// the result's [`State::bootstrap_bytes`] as their bootstrap file.
///
/// Also returns for how long leases can run after the former servers have stopped.
///
/// # Errors
///
/// If `file` is invalid.
///
/// # Panics
///
/// If `file` has no first zxid, or the state is beyond it.
pub fn found(
    former: State,
    mut file: Bootstrap,
    clients: FormerClients,
) -> Result<(State, Duration), BootstrapError> {
    let Some(zxid) = file.restored else {
        panic!("the bootstrap file of a successor has no first zxid");
    };
    let now = former.position().log_time;
    let timeout_ms = match clients.stated_timeout {
        Some(stated) => u64::try_from(stated.as_millis()).unwrap_or(u64::MAX),
        None => u64::from(longest_timeout_ms(&former).max(clients.further_timeout_ms)),
    };
    // A tenth more covers the drift of clocks.
    let mut leases_ms = timeout_ms.saturating_add(timeout_ms / 10);
    if !mutation::is_on(Mutation::ForgetInheritedWait) {
        leases_ms = leases_ms.max(remaining_wait_ms(&former, now));
    }
    file.grants_from = clients.are_awaited.then(|| now.plus_millis(leases_ms));
    let state = former.renewed(file.to_bytes().into(), zxid)?;
    Ok((state, Duration::from_millis(leases_ms)))
}

/// Returns the longest timeout with which a session can be opened.
#[must_use]
pub fn permitted_timeout_ms(state: &State) -> u32 {
    match (kernel_nodes::recorded_limits(state), state.cluster_record()) {
        (Ok(limits), Ok(record)) => limits.session_timeout_max_ms.max(record.gateway_timeout_ms),
        // A bad value can have permitted any timeout, and too short a wait gives a lock two holders.
        // The operator can state the real timeout, or end the wait (rule R76).
        _ => u32::MAX,
    }
}

/// Returns the longest timeout of any session that is open, or that can be opened later.
#[must_use]
pub fn longest_timeout_ms(state: &State) -> u32 {
    let permitted_ms = match mutation::is_on(Mutation::AwaitOnlyKnownSessions) {
        true => 0,
        false => permitted_timeout_ms(state),
    };
    // Below feature level 4, only its sessions show that a gateway exceeds the limit.
    let open = state
        .sessions()
        .into_iter()
        .filter_map(|id| state.session(id));
    open.map(|session| session.timeout_ms)
        .fold(permitted_ms, u32::max)
}

/// Returns for how many milliseconds from `now` the cluster still grants nothing.
#[must_use]
pub fn remaining_wait_ms(view: &impl View, now: LogTime) -> u64 {
    let file = view.bootstrap();
    let millis = file.grants_from.unwrap_or_default().0.saturating_sub(now.0);
    let is_own = |cluster| cluster == file.cluster || mutation::is_on(Mutation::InheritEndOfWait);
    // A bad record does not prove that an operator has ended the wait (rule R76).
    let ended_in = || view.cluster_record().ok()?.wait_ended_in;
    match millis > 0 && ended_in().is_some_and(is_own) {
        true => 0,
        false => millis,
    }
}
