//! The teams' shares of sessions, and of the replies that sessions keep (rule R55).

use std::ops::Range;

use folkmoot_proto::access::ROOT;
use folkmoot_proto::client::Operation;
use folkmoot_proto::limits::Limits;
use serde_json::{Value, json};

use super::access::{open_as, replace, with_document};
use super::leader::{Leader, create};

fn two_teams() -> Value {
    let role = |team| json!({"members": [team], "write": [format!("/{team}")]});
    json!({"role": {"pay": role("pay"), "shop": role("shop")}})
}

/// Returns a leader with two teams, and with a session of `root`.
fn with_sessions_max(sessions_max: u32) -> Result<Leader, String> {
    let mut leader = Leader::with_limits(Limits {
        sessions_max,
        ..Limits::default()
    })?;
    leader.raise_feature_level()?;
    let mut root = open_as(&mut leader, 1, ROOT)?;
    leader.call_ok(&mut root, replace(0, &two_teams()))?;
    Ok(leader)
}

/// Opens sessions of a team until it is refused, and then those of its reserve. Returns the number of
/// the latter.
fn use_up(leader: &mut Leader, team: &str, names: Range<u32>) -> usize {
    let mut from_reserve = 0;
    for name in names {
        if open_as(leader, name, team).is_err() && leader.open_from_reserve(name + 1000).is_ok() {
            from_reserve += 1;
        }
    }
    from_reserve
}

pub(super) fn a_team_has_a_small_reserve_of_sessions() -> Result<(), String> {
    let mut leader = with_sessions_max(41)?;
    match use_up(&mut leader, "shop", 2..50) {
        4 => Ok(()),
        count => Err(format!("a team gets {count} sessions from its reserve")),
    }
}

/// A share of a few free sessions is all of them, and the reserve of one team leaves only a few.
pub(super) fn teams_leave_the_last_session_to_administrators() -> Result<(), String> {
    let mut leader = with_sessions_max(17)?;
    use_up(&mut leader, "shop", 2..30);
    use_up(&mut leader, "pay", 30..40);
    open_as(&mut leader, 40, ROOT).map(drop)
}

pub(super) fn a_team_leaves_sessions_for_others() -> Result<(), String> {
    let mut leader = with_sessions_max(17)?;
    let opened = (2..30).filter(|name| open_as(&mut leader, *name, "shop").is_ok());
    match opened.count() {
        12 => open_as(&mut leader, 30, "pay").map(drop),
        count => Err(format!("a team gets {count} of 16 sessions")),
    }
}

pub(super) fn unacknowledged_replies_leave_memory_for_others() -> Result<(), String> {
    let (mut leader, _) = with_document(&two_teams())?;
    leader.execution().set_state_limit(100_000);
    for name in 2..6 {
        let mut shop = open_as(&mut leader, name, "shop")?;
        for _ in 0..500 {
            leader.ask(&mut shop, Operation::Sync);
        }
        leader.run()?;
    }
    let mut pay = open_as(&mut leader, 6, "pay")?;
    leader.call_ok(&mut pay, create("/pay", false)).map(drop)
}
