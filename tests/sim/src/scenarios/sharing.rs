//! Scenarios of what all clients share: memory, quotas, and components (rules R51, R55, R56).

use folkmoot_core::state::View as _;
use folkmoot_proto::client::{NodeKind, Operation, TreeOperation};
use serde_json::json;

use super::access::{open_as, with_document};
use super::leader::{Leader, create};
use crate::runtime::{Known, installation};

/// The state grows only up to the room of the servers, and can shrink beyond it (rule R51).
pub(super) fn the_state_stays_within_its_room() -> Result<(), String> {
    let mut leader = Leader::new()?;
    let mut client = leader.open(1)?;
    let large = |path| TreeOperation::create(path, vec![0; 100_000], NodeKind::PERSISTENT).into();
    leader.call_ok(&mut client, large("/a"))?;
    let size = leader.state().counters().bytes;
    leader.execution().set_state_limit(size - 10_000);
    match leader.call(&mut client, large("/b"))? {
        Err(refusal) if refusal.code() == "memory-full" => {}
        other => return Err(format!("a node beyond the room returns {other:?}")),
    }
    leader.call_ok(&mut client, TreeOperation::delete("/a", None).into())?;
    leader.call_ok(&mut client, create("/b", false))
}

/// A team's nodes stay within its quota (rule R55).
pub(super) fn a_team_stays_within_its_space() -> Result<(), String> {
    let (mut leader, _) = with_document(&json!({
        "role": {"team": {"members": ["team"], "write": ["/a"]}},
        "quota": {"team": {"on": ["/a"], "nodes": 2}},
    }))?;
    let mut team = open_as(&mut leader, 2, "team")?;
    leader.call_ok(&mut team, create("/a", false))?;
    leader.call_ok(&mut team, create("/a/1", false))?;
    match leader.call(&mut team, create("/a/2", false))? {
        Err(folkmoot_proto::reply::Refusal::QuotaExceeded { .. }) => Ok(()),
        other => Err(format!("the third of two nodes returns {other:?}")),
    }
}

/// Writes beyond a role's rate wait, and are not lost (rule R55).
pub(super) fn writes_wait_for_the_rate_of_their_role() -> Result<(), String> {
    let role = json!({"members": ["team"], "write": ["/"], "writes_per_second": 2});
    let (mut leader, _) = with_document(&json!({"role": {"team": role}}))?;
    let mut team = open_as(&mut leader, 2, "team")?;
    for number in 1..=5 {
        leader.ask(&mut team, create(&format!("/{number}"), false));
    }
    for (millis, exists) in [(1_500, false), (1_000, true)] {
        leader.pass(millis)?;
        if leader.state().node("/5").is_some() != exists {
            return Err(format!(
                "the node must exist: {exists}, after {millis} ms more"
            ));
        }
    }
    Ok(())
}

/// Two teams install the same component, and one removes it (rule R56).
pub(super) fn a_team_removes_only_its_own_name() -> Result<(), String> {
    let role = |team| json!({"members": [team], "manage": [format!("plugin:{team}")]});
    let (mut leader, _) = with_document(&json!({"role": {"a": role("a"), "b": role("b")}}))?;
    let (bytes, digest) = (Known::Lock.bytes(), Known::Lock.digest());
    let mut teams = [open_as(&mut leader, 2, "a")?, open_as(&mut leader, 3, "b")?];
    for (team, name) in teams.iter_mut().zip(["a", "b"]) {
        for step in installation(bytes, name) {
            leader.call_ok(team, step)?;
        }
    }
    leader.call_ok(&mut teams[1], Operation::RemoveComponent { digest })?;
    let component = leader.state().component(digest);
    let names = Vec::from_iter(component.into_iter().flat_map(|of| of.names()));
    match names == ["a"] {
        true => Ok(()),
        false => Err(format!("the component has the names {names:?}")),
    }
}
