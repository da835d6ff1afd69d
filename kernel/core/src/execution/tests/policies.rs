//! The questions that a test cluster asks policies, and the answers that tests give in their place.

use folkmoot_proto::Digest;
use folkmoot_proto::partition::PolicyConfig;

use crate::policy::{Cells, PolicyCall, PolicyFailure, Table};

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
