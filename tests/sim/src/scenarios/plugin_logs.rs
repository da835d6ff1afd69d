//! Scenarios of the logs of plugins (rules R54, R55).

use folkmoot_core::inspection::{LogOwners, PluginLogs};
use folkmoot_proto::access::Team;
use folkmoot_proto::client::{
    ClientFrame, PluginLine, PluginLineKind, PluginLogQuery, Query, Read, ReadOutcome, ServerFrame,
};
use folkmoot_proto::{Digest, ReadId, RequestId, Term, WallTime};
use serde_json::json;

use super::access::{open_as, replace, with_document};
use super::leader::{Leader, invoke};
use crate::runtime::{Failing, Known};

pub(super) fn only_a_manager_reads_the_log_of_a_plugin() -> Result<(), String> {
    let owner = json!({"members": ["owner"], "manage": ["/"]});
    let user = json!({"members": ["user"], "write": ["/"]});
    let (mut leader, mut root) = with_document(&json!({"role": {"owner": owner, "user": user}}))?;
    leader.mount(&mut root, Known::Counter)?;
    leader.runtime().failing = Failing::Calls;
    let _fault = leader.call(&mut root, invoke(Known::Counter, "add", "{\"amount\":1}"))?;
    reads(&mut leader, (2, "owner"), 1)?;
    reads(&mut leader, (3, "user"), 0)
}

/// The manager and a user of a mount change places, so it ends up in the same share.
pub(super) fn a_later_manager_reads_no_earlier_lines() -> Result<(), String> {
    let document = |manager: &str, user: &str| {
        json!({"role": {
            manager: {"members": [manager], "manage": ["/"]},
            user: {"members": [user], "write": ["/"]},
        }})
    };
    let add = || invoke(Known::Counter, "add", "{\"amount\":1}");
    let (mut leader, mut root) = with_document(&document("pay", "shop"))?;
    leader.mount(&mut root, Known::Counter)?;
    leader.runtime().failing = Failing::Calls;
    let _fault = leader.call(&mut root, add())?;
    // A new user of the mount costs its manager no lines.
    leader.call_ok(&mut root, replace(1, &document("pay", "web")))?;
    reads(&mut leader, (2, "pay"), 1)?;
    leader.call_ok(&mut root, replace(2, &document("shop", "pay")))?;
    reads(&mut leader, (3, "shop"), 0)?;
    let _fault = leader.call(&mut root, add())?;
    reads(&mut leader, (4, "shop"), 1)
}

/// Checks the number of lines that a new session receives.
fn reads(leader: &mut Leader, (name, identity): (u32, &str), lines: usize) -> Result<(), String> {
    let client = open_as(leader, name, identity)?;
    let read = Read {
        id: ReadId(1),
        after: RequestId::ZERO,
        linearizable: false,
        query: Query::PluginLog(Box::default()),
    };
    leader.frame(client.stream, ClientFrame::Read(read));
    leader.run()?;
    match leader.frames(client.stream).last() {
        Some(ServerFrame::ReadReply {
            result: Ok(ReadOutcome::PluginLog(page)),
            ..
        }) if page.lines.len() == lines => Ok(()),
        other => Err(format!("{identity} receives {other:?}")),
    }
}

/// One team logs 16 MB, at few places or at many.
pub(super) fn a_team_displaces_only_its_own_lines() -> Result<(), String> {
    for places in [100, 4000] {
        let mut logs = PluginLogs::default();
        let mut add = |team: &str, place: u32| {
            let source = (format!("/{team}/{place}"), Digest([1; 32]));
            let line = PluginLine::new(WallTime(1), source, PluginLineKind::Log, "x".repeat(4000));
            let (team, managers) = (Some(Team::from(team)), None);
            logs.add(Term(1), &LogOwners { team, managers }, line);
        };
        (0..10).for_each(|_| add("pay", 0));
        (0..4000).for_each(|line| add("shop", line % places));
        let has_first = |wanted: &str| {
            let page = logs.read(Term(1), &PluginLogQuery::default(), |place, _| {
                place == wanted
            });
            matches!(page.lines.first(), Some((0, _)))
        };
        if !has_first("/pay/0") || has_first("/shop/0") {
            return Err(format!("a flood at {places} places drops the wrong lines"));
        }
    }
    Ok(())
}
