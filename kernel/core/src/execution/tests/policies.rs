//! The questions that a test cluster asks policies, and the answers that tests give in their place.

use folkmoot_proto::client::{PluginLineKind, PluginLogQuery};
use folkmoot_proto::partition::PolicyConfig;
use folkmoot_proto::{Digest, ServerId};

use super::cluster::Cluster;
use crate::policy::{Cells, PolicyCall, PolicyCallId, PolicyFailure, Table};

pub(super) fn policy_config(digest: Digest, configuration: &str) -> PolicyConfig {
    PolicyConfig {
        digest,
        configuration: configuration.to_owned(),
    }
}

pub(super) fn trapped() -> PolicyFailure {
    PolicyFailure::Fault {
        kind: "trap".to_owned(),
        message: "it trapped".to_owned(),
    }
}

pub(super) fn table<'a>(call: &'a PolicyCall, name: &str) -> &'a Table {
    let mut tables = call.tables.iter().flatten();
    tables.find(|table| table.name == name).expect("a table")
}

pub(super) fn u64s<'a>(table: &'a Table, column: &str) -> &'a [u64] {
    match table.column(column) {
        Some(Cells::U64s(cells)) => cells,
        other => panic!("{column}: {other:?}"),
    }
}

pub(super) fn u32s<'a>(table: &'a Table, column: &str) -> &'a [u32] {
    match table.column(column) {
        Some(Cells::U32s(cells)) => cells,
        other => panic!("{column}: {other:?}"),
    }
}

pub(super) fn strings<'a>(table: &'a Table, column: &str) -> &'a [String] {
    match table.column(column) {
        Some(Cells::Strings(cells)) => cells,
        other => panic!("{column}: {other:?}"),
    }
}

/// Answers a question with a line and a trap, and checks that the leader keeps both for this place.
pub(super) fn assert_logs_at(cluster: &mut Cluster, at: ServerId, id: PolicyCallId, place: &str) {
    let now = cluster.now();
    let execution = &mut cluster.server(at).execution;
    execution.handle_policy_lines(now, id, vec!["hello".to_owned()]);
    execution.handle_policy(now, id, Err(trapped()));
    let term = execution.leader.as_ref().expect("a leader").term();
    let logs = &execution.cx.plugin_logs;
    let page = logs.read(term, &PluginLogQuery::default(), |it, _| it == place);
    let lines = Vec::from_iter(page.lines.iter().map(|(_, it)| (it.kind, it.text.as_str())));
    let fault = (PluginLineKind::Fault, "policy fault (trap): it trapped");
    assert_eq!(lines, [(PluginLineKind::Log, "hello"), fault]);
}
