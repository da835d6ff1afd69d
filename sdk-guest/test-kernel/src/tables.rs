//! Converts the tables of policies between the types of the kernel and those of the SDK.

use folkmoot_core::policy::{Cells, Column, Table};
use folkmoot_sdk::table::{self, Data};

/// Converts a table of the kernel to one of the SDK.
#[must_use]
pub fn to_sdk(source: Table) -> table::Table {
    let column = |column: Column| table::Column {
        name: column.name,
        data: match column.data {
            Cells::U32s(cells) => Data::U32s(cells),
            Cells::U64s(cells) => Data::U64s(cells),
            Cells::F64s(cells) => Data::F64s(cells),
            Cells::Strings(cells) => Data::Strings(cells),
            Cells::Other(bytes) => Data::Other(bytes),
        },
    };
    table::Table {
        name: source.name,
        rows: source.rows,
        columns: source.columns.into_iter().map(column).collect(),
    }
}

/// Converts a table of the SDK to one of the kernel.
#[must_use]
pub fn from_sdk(source: table::Table) -> Table {
    let column = |column: table::Column| Column {
        name: column.name,
        data: match column.data {
            Data::U32s(cells) => Cells::U32s(cells),
            Data::U64s(cells) => Cells::U64s(cells),
            Data::F64s(cells) => Cells::F64s(cells),
            Data::Strings(cells) => Cells::Strings(cells),
            Data::Other(bytes) => Cells::Other(bytes),
        },
    };
    Table {
        name: source.name,
        rows: source.rows,
        columns: source.columns.into_iter().map(column).collect(),
    }
}
