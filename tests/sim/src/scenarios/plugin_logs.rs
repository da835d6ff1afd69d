//! Scenarios of the logs of plugins (rules R54, R55).

use folkmoot_core::inspection::PluginLogs;
use folkmoot_proto::access::Team;
use folkmoot_proto::client::{
    ClientFrame, PluginLine, PluginLineKind, PluginLogQuery, Query, Read, ReadOutcome, ServerFrame,
};
use folkmoot_proto::{Digest, ReadId, RequestId, Term, WallTime};
use serde_json::json;

use super::access::{open_as, with_document};
use super::leader::invoke;
use crate::runtime::{Failing, Known};

pub(super) fn only_a_manager_reads_the_log_of_a_plugin() -> Result<(), String> {
    let owner = json!({"members": ["owner"], "manage": ["/"]});
    let user = json!({"members": ["user"], "write": ["/"]});
    let (mut leader, mut root) = with_document(&json!({"role": {"owner": owner, "user": user}}))?;
    leader.mount(&mut root, Known::Counter)?;
    leader.runtime().failing = Failing::Calls;
    let _fault = leader.call(&mut root, invoke(Known::Counter, "add", "{\"amount\":1}"))?;
    for (name, identity, lines) in [(2, "owner", 1), (3, "user", 0)] {
        let client = open_as(&mut leader, name, identity)?;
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
            }) if page.lines.len() == lines => {}
            other => return Err(format!("{identity} receives {other:?}")),
        }
    }
    Ok(())
}

/// One team logs 16 MB, at few places or at many.
pub(super) fn a_team_displaces_only_its_own_lines() -> Result<(), String> {
    for places in [100, 4000] {
        let mut logs = PluginLogs::default();
        let mut add = |team: &str, place: u32| {
            let source = (format!("/{team}/{place}"), Digest([1; 32]));
            let line = PluginLine::new(WallTime(1), source, PluginLineKind::Log, "x".repeat(4000));
            logs.add(Term(1), Some(Team::from(team)), line);
        };
        (0..10).for_each(|_| add("pay", 0));
        (0..4000).for_each(|line| add("shop", line % places));
        let has_first = |wanted: &str| {
            let page = logs.read(Term(1), &PluginLogQuery::default(), |place| place == wanted);
            matches!(page.lines.first(), Some((0, _)))
        };
        if !has_first("/pay/0") || has_first("/shop/0") {
            return Err(format!("a flood at {places} places drops the wrong lines"));
        }
    }
    Ok(())
}
