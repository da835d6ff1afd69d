//! Scenarios of the client library: the time from which a session's lease counts (rule R16).

use folkmoot_client_core::{Output, SessionCore, SessionState};
use folkmoot_proto::client::ServerFrame;
use folkmoot_proto::{ConnEpoch, RequestId, ServerId, SessionId, SessionSecret, Tick, Zxid};

const SERVER: ServerId = ServerId(1);
const TIMEOUT_MS: u32 = 10_000;

fn at(millis: u64) -> Tick {
    Tick(millis * 1000)
}

/// Returns a session that was requested at each of these times, and attached at the last one.
pub(super) fn open(asked_at: &[u64]) -> Result<SessionCore, String> {
    let mut core = SessionCore::new(SessionSecret([1; 32]), TIMEOUT_MS);
    let mut now = at(0);
    for asked in asked_at {
        now = at(*asked);
        core.handle_disconnected();
        core.handle_connected(now, vec![SERVER]);
        while core.poll_frame(now).is_some() {}
    }
    let attached = ServerFrame::Attached {
        session: SessionId(7),
        epoch: ConnEpoch(1),
        timeout_ms: TIMEOUT_MS,
        last_id: RequestId::ZERO,
        zxid: Zxid(7),
    };
    let taken = core.handle_frame(now, SERVER, attached);
    taken.map_err(|error| error.to_string())?;
    Ok(core)
}

/// Returns whether the client still relies on the session.
fn has_lease(core: &mut SessionCore, now: Tick) -> bool {
    let lease = |output| match output {
        Output::Lease(view) => Some(view),
        _ => None,
    };
    let views = std::iter::from_fn(|| core.poll_output()).filter_map(lease);
    let newest = views.last();
    newest.is_some_and(|view| view.state_at(now) < SessionState::LeaseExpired)
}

/// The server counts a session's timeout from the first request to open it that is executed,
/// whichever stream the reply arrives on. The lease must not count from a later one.
pub(super) fn a_new_lease_counts_from_the_first_open() -> Result<(), String> {
    let mut core = open(&[0, 4_000])?;
    match has_lease(&mut core, at(10_000)) {
        true => Err("the client relies on a session that it requested 10 s ago".to_owned()),
        false => Ok(()),
    }
}

/// The server counts a session's timeout from accepting a heartbeat, which can be long before the
/// acknowledgement arrives. The lease must count from sending it.
pub(super) fn a_lease_counts_from_sending() -> Result<(), String> {
    let mut core = open(&[0])?;
    core.handle_heartbeat_ack(at(5_000), at(1_000), None);
    match has_lease(&mut core, at(11_000)) {
        true => Err("the client relies on a heartbeat that it sent 10 s ago".to_owned()),
        false => Ok(()),
    }
}

/// Each further server would need another commit to open the session (rule R15).
pub(super) fn an_opening_client_stays_at_a_fit_server() -> Result<(), String> {
    let moves = [false, true].map(|reports_fitness| {
        let mut core = SessionCore::new(SessionSecret([1; 32]), TIMEOUT_MS);
        core.handle_connected(at(0), vec![SERVER]);
        if reports_fitness {
            core.rely_on_server();
        }
        core.poll_timeout(at(0))
    });
    match moves == [Some(at(2_500)), Some(at(60_000))] {
        true => Ok(()),
        false => Err(format!("the client moves at {moves:?}")),
    }
}
