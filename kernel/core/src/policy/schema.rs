//! The tables that the kernel and policies exchange. `docs/internals/policy-tables.md`
//! defines the columns. The type of a column never changes.

use super::{Cells, PolicyCall, PolicyWorld, Table};

/// Tables in a policy's result, at most.
const TABLES_MAX: usize = 16;
/// Columns in such a table, at most.
const COLUMNS_MAX: usize = 64;
/// Rows in such a table, at most: one for each of a million partitions.
pub const ROWS_MAX: u32 = 1_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    U32,
    U64,
    F64,
    Text,
}

/// The first problem in the tables that a policy has returned.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadOutput {
    #[error("{count} tables, at most {TABLES_MAX} are allowed")]
    TooManyTables { count: usize },
    #[error("the table {table} occurs twice")]
    DuplicateTable { table: String },
    #[error("the table {table} has {rows} rows, at most {ROWS_MAX} are allowed")]
    TooManyRows { table: String, rows: u32 },
    #[error("the table {table} has {count} columns, at most {COLUMNS_MAX} are allowed")]
    TooManyColumns { table: String, count: usize },
    #[error("the column {table}.{column} {problem}")]
    Column {
        table: String,
        column: String,
        problem: BadColumn,
    },
}

/// The problem of a column. Its message continues a sentence that names the column.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadColumn {
    #[error("occurs twice")]
    Duplicate,
    #[error("has {found:?} cells, not {expected:?}")]
    WrongKind { found: Kind, expected: Kind },
    #[error("has a number that is not finite")]
    NotFinite,
    #[error("has {found} cells, not {expected}")]
    WrongLength { found: usize, expected: usize },
    #[error("does not have U32 cells")]
    OffsetsNotU32,
    #[error("does not divide {listed} cells into lists")]
    BadOffsets { listed: usize },
}

/// A table with all of its possible columns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Schema {
    pub table: &'static str,
    pub columns: &'static [(&'static str, Kind)],
}

use Kind::{F64, Text, U32, U64};

/// The columns that a rebalancer gets only if it needs them, so that they cost the others no fuel.
const ON_REQUEST: [(&str, &str); 11] = [
    ("partitions", "first"),
    ("partitions", "last"),
    ("partitions", "created"),
    ("partitions", "merging"),
    ("partitions", "earlier-load-1"),
    ("partitions", "earlier-load-2"),
    ("partitions", "earlier-load-3"),
    ("partitions", "earlier-load-4"),
    ("partitions", "earlier-load-5"),
    ("request", "partitions-min"),
    ("request", "partitions-max"),
];

/// A rebalancer gets this table only if it needs one of its columns.
const SAMPLES: Schema = Schema {
    table: "samples",
    columns: &[
        ("partition", U32),
        ("hash", U64),
        ("load", F64),
        ("before", F64),
    ],
};

const REBALANCER_INPUT: [Schema; 8] = [
    Schema {
        table: "partitions",
        columns: &[
            ("id", U64),
            ("key", U64),
            ("replicas", U32),
            ("weight", U64),
            ("weight-2", U64),
            ("weight-3", U64),
            ("weight-4", U64),
            ("load", F64),
            ("load-age", U64),
            ("move-cost", U64),
            ("since", U64),
            ("pin", U32),
            ("flags", U32),
            ("label", Text),
            ("name", Text),
            ("first", U64),
            ("last", U64),
            ("created", U64),
            ("merging", U32),
            ("earlier-load-1", F64),
            ("earlier-load-2", F64),
            ("earlier-load-3", F64),
            ("earlier-load-4", F64),
            ("earlier-load-5", F64),
        ],
    },
    Schema {
        table: "replicas",
        columns: &[
            ("partition", U32),
            ("member", U32),
            ("role", U32),
            ("ready", U32),
        ],
    },
    Schema {
        table: "members",
        columns: &[
            ("name", Text),
            ("key", U64),
            ("live", U32),
            ("since", U64),
            ("capacity", U64),
            ("capacity-2", U64),
            ("capacity-3", U64),
            ("capacity-4", U64),
            ("topology", Text),
            ("intent", U32),
            ("failures", U32),
            ("failed-at", U64),
            ("load", F64),
            ("load-age", U64),
        ],
    },
    Schema {
        table: "meta",
        columns: &[("member", U32), ("name", Text), ("value", Text)],
    },
    Schema {
        table: "allowed",
        columns: &[("partition", U32), ("member", U32)],
    },
    Schema {
        table: "moves",
        columns: &[
            ("id", U64),
            ("partition", U32),
            ("from", U32),
            ("to", U32),
            ("state", U32),
        ],
    },
    Schema {
        table: "request",
        columns: &[
            ("trigger", Text),
            ("mode", U32),
            ("budget", U32),
            ("seed", U64),
            ("now", U64),
            ("partitions-min", U32),
            ("partitions-max", U32),
        ],
    },
    SAMPLES,
];

const REBALANCER_OUTPUT: [Schema; 8] = [
    Schema {
        table: "assign",
        columns: &[
            ("partition", U32),
            ("members", U32),
            ("members.offsets", U32),
            ("priority", U32),
            ("reason", U32),
        ],
    },
    Schema {
        table: "unplaced",
        columns: &[("partition", U32), ("missing", U32), ("reason", U32)],
    },
    Schema {
        table: "reasons",
        columns: &[("text", Text)],
    },
    Schema {
        table: "scores",
        columns: &[("name", Text), ("before", F64), ("after", F64)],
    },
    Schema {
        table: "again",
        columns: &[("after", U64)],
    },
    Schema {
        table: "split",
        columns: &[
            ("partition", U32),
            ("points", U64),
            ("points.offsets", U32),
            ("reason", U32),
        ],
    },
    Schema {
        table: "merge",
        columns: &[("partition", U32), ("into", U32), ("reason", U32)],
    },
    Schema {
        table: "hot",
        columns: &[("hash", U64), ("load", F64), ("reason", U32)],
    },
];

const DETECTOR_INPUT: [Schema; 4] = [
    Schema {
        table: "subjects",
        columns: &[
            ("key", U64),
            ("touch", U64),
            ("class", Text),
            ("zone", U32),
            ("server", U64),
            ("member", U64),
            ("age-ms", U64),
            ("silent-ms", U64),
            ("timeout-ms", U64),
            ("ceiling-ms", U64),
            ("state", U32),
            ("arrivals-n", U32),
            ("arrivals-mean-ms", F64),
            ("arrivals-sd-ms", F64),
            ("arrivals-p99-ms", F64),
            ("rtt-ms", F64),
            ("connection", U32),
            ("declared-pause-ms", U64),
        ],
    },
    Schema {
        table: "samples",
        columns: &[("subject", U32), ("interval-ms", F64)],
    },
    Schema {
        table: "zones",
        columns: &[
            ("name", Text),
            ("population", U32),
            ("suspects", U32),
            ("expired", U32),
        ],
    },
    Schema {
        table: "observer",
        columns: &[
            ("since-elected-ms", U64),
            ("lag-ms", U64),
            ("stall-ms", U64),
            ("since-stall-ms", U64),
            ("fsync-ms", U64),
            ("backlog", U64),
        ],
    },
];

const DETECTOR_OUTPUT: [Schema; 1] = [Schema {
    table: "verdicts",
    columns: &[
        ("key", U64),
        ("touch", U64),
        ("suspicion", F64),
        ("suspect", U32),
        ("hold-ms", U64),
        ("look-ms", U64),
        ("why", Text),
    ],
}];

impl PolicyCall {
    /// Adds the columns that a rebalancer `needs` and that were left out for lack of data, with their
    /// defaults. Removes the input about ranges that it does not need.
    pub fn add_needed(&mut self, needs: impl Fn(&str) -> bool) {
        let (PolicyWorld::Rebalancer, Some(tables)) = (self.world, &mut self.tables) else {
            return;
        };
        if !SAMPLES
            .columns
            .iter()
            .any(|(name, _)| needs(&format!("samples.{name}")))
        {
            tables.retain(|table| table.name != SAMPLES.table);
        }
        for table in tables {
            table.columns.retain(|it| {
                !ON_REQUEST.contains(&(table.name.as_str(), it.name.as_str()))
                    || needs(&format!("{}.{}", table.name, it.name))
            });
            let schema = REBALANCER_INPUT.iter().find(|it| it.table == table.name);
            for (name, kind) in schema.map(|it| it.columns).unwrap_or_default() {
                // Only its age shows that a load was not reported. Earlier loads have none, and stay absent.
                let mut askers = [*name].into_iter().chain(name.strip_suffix("-age"));
                if table.column(name).is_some()
                    || name.starts_with("earlier-load")
                    || !askers.any(|name| needs(&format!("{}.{name}", table.name)))
                {
                    continue;
                }
                let rows = table.rows as usize;
                let cells = match kind {
                    U64 if name.starts_with("capacity") || *name == "load-age" => {
                        Cells::U64s(vec![u64::MAX; rows])
                    }
                    U64 => Cells::U64s(vec![0; rows]),
                    U32 => Cells::U32s(vec![0; rows]),
                    F64 => Cells::F64s(vec![0.0; rows]),
                    Text => Cells::Strings(vec![String::new(); rows]),
                };
                table.add(name, cells);
            }
        }
    }
}

impl PolicyWorld {
    /// Returns the tables that a policy of this world is called with. The kernel can leave out
    /// columns for which it has no data, unless the policy needs them.
    #[must_use]
    pub const fn input(self) -> &'static [Schema] {
        match self {
            Self::Rebalancer => &REBALANCER_INPUT,
            Self::FailureDetector => &DETECTOR_INPUT,
        }
    }

    /// Returns the tables that a policy of this world can return.
    #[must_use]
    pub const fn output(self) -> &'static [Schema] {
        match self {
            Self::Rebalancer => &REBALANCER_OUTPUT,
            Self::FailureDetector => &DETECTOR_OUTPUT,
        }
    }

    /// Returns whether policies of this world can be called with this column, written as
    /// `table.column`.
    #[must_use]
    pub fn has_column(self, column: &str) -> bool {
        let Some((table, column)) = column.split_once('.') else {
            return false;
        };
        kind_of(self.input(), table, column).is_some()
    }

    /// Checks the tables that a policy returned: their number and size, that no table or column
    /// occurs twice, that the columns have as many cells as their table has rows, that known
    /// columns have the right type, and that numbers are finite. The caller checks the meaning of
    /// the cells.
    ///
    /// # Errors
    ///
    /// The first problem.
    pub fn check_output(self, tables: &[Table]) -> Result<(), BadOutput> {
        if tables.len() > TABLES_MAX {
            let count = tables.len();
            return Err(BadOutput::TooManyTables { count });
        }
        for (place, table) in tables.iter().enumerate() {
            let before = tables.iter().take(place);
            if before.clone().any(|other| other.name == table.name) {
                let table = table.name.clone();
                return Err(BadOutput::DuplicateTable { table });
            }
            check_table(self.output(), table)?;
        }
        Ok(())
    }
}

fn check_table(schemas: &[Schema], table: &Table) -> Result<(), BadOutput> {
    if table.rows > ROWS_MAX {
        let (table, rows) = (table.name.clone(), table.rows);
        return Err(BadOutput::TooManyRows { table, rows });
    }
    if table.columns.len() > COLUMNS_MAX {
        let (table, count) = (table.name.clone(), table.columns.len());
        return Err(BadOutput::TooManyColumns { table, count });
    }
    for (place, column) in table.columns.iter().enumerate() {
        let bad = |problem| BadOutput::Column {
            table: table.name.clone(),
            column: column.name.clone(),
            problem,
        };
        let before = &mut table.columns.iter().take(place);
        if before.any(|other| other.name == column.name) {
            return Err(bad(BadColumn::Duplicate));
        }
        check_column(schemas, table, &column.name, &column.data).map_err(bad)?;
    }
    Ok(())
}

fn check_column(
    schemas: &[Schema],
    table: &Table,
    name: &str,
    cells: &Cells,
) -> Result<(), BadColumn> {
    let Some(kind) = cells.kind() else {
        // A type that this version does not support is ignored.
        return Ok(());
    };
    if let Some(known) = kind_of(schemas, &table.name, name)
        && known != kind
    {
        return Err(BadColumn::WrongKind {
            found: kind,
            expected: known,
        });
    }
    if let Cells::F64s(numbers) = cells
        && !numbers.iter().all(|number| number.is_finite())
    {
        return Err(BadColumn::NotFinite);
    }
    let rows = table.rows as usize;
    let expected = if let Some(list) = name.strip_suffix(".offsets") {
        let listed = table.column(list).map_or(0, Cells::len);
        check_offsets(cells, listed)?;
        rows + 1
    } else if table.column(&format!("{name}.offsets")).is_some() {
        // The offsets determine the number of cells. They are checked as a column of their own.
        cells.len()
    } else {
        rows
    };
    if cells.len() == expected {
        return Ok(());
    }
    let found = cells.len();
    Err(BadColumn::WrongLength { found, expected })
}

/// Offsets must begin at 0, never decrease, and end with the number of listed cells.
fn check_offsets(cells: &Cells, listed: usize) -> Result<(), BadColumn> {
    let Cells::U32s(offsets) = cells else {
        return Err(BadColumn::OffsetsNotU32);
    };
    let ends = |offset: Option<&u32>| offset.map(|offset| *offset as usize);
    if ends(offsets.first()) == Some(0)
        && ends(offsets.last()) == Some(listed)
        && offsets.is_sorted()
    {
        return Ok(());
    }
    Err(BadColumn::BadOffsets { listed })
}

fn kind_of(schemas: &[Schema], table: &str, column: &str) -> Option<Kind> {
    let schema = schemas.iter().find(|schema| schema.table == table)?;
    let known = schema.columns.iter().find(|(name, _)| *name == column)?;
    Some(known.1)
}

impl Cells {
    /// Returns the type of the cells, or `None` for `Other`.
    #[must_use]
    pub fn kind(&self) -> Option<Kind> {
        match self {
            Self::U32s(_) => Some(Kind::U32),
            Self::U64s(_) => Some(Kind::U64),
            Self::F64s(_) => Some(Kind::F64),
            Self::Strings(_) => Some(Kind::Text),
            Self::Other(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WORLD: PolicyWorld = PolicyWorld::Rebalancer;

    #[test]
    fn a_needed_column_without_data_has_its_default() {
        let mut call = PolicyCall {
            world: WORLD,
            digest: folkmoot_proto::Digest::sha256(b""),
            configuration: Vec::new(),
            tables: Some(vec![Table::new("members", 2)]),
            for_operator: false,
            delays_others: false,
            team: None,
        };
        call.add_needed(|column| column == "members.load");
        let expected = Table::new("members", 2)
            .with("load", Cells::F64s(vec![0.0; 2]))
            .with("load-age", Cells::U64s(vec![u64::MAX; 2]));
        assert_eq!(call.tables, Some(vec![expected]));

        // A trial can have only the last load. Earlier loads of zero would make it look like a burst.
        let tables = Some(vec![
            Table::new("partitions", 1).with("load", Cells::F64s(vec![9.0])),
        ]);
        call.tables.clone_from(&tables);
        call.add_needed(|column| column.starts_with("partitions.earlier-load"));
        assert_eq!(call.tables, tables);
    }

    fn assign(offsets: Vec<u32>) -> Table {
        Table::new("assign", 2)
            .with("partition", Cells::U32s(vec![0, 1]))
            .with("members", Cells::U32s(vec![2, 1, 0]))
            .with("members.offsets", Cells::U32s(offsets))
    }

    #[track_caller]
    fn expect_refused(table: Table, words: &str) {
        let refused = WORLD.check_output(&[table]).expect_err(words);
        assert!(refused.to_string().contains(words), "{refused}");
    }

    #[test]
    fn well_formed_tables_pass() {
        let reasons = Table::new("reasons", 1)
            .with("text", Cells::Strings(vec!["because".to_owned()]))
            .with("of-a-later-version", Cells::Other(vec![1, 2, 3]));
        let later = Table::new("of-a-later-version", 0);
        let given = [assign(vec![0, 2, 3]), reasons, later];
        assert_eq!(WORLD.check_output(&given), Ok(()));
        assert_eq!(WORLD.check_output(&[]), Ok(()));
    }

    #[test]
    fn columns_have_a_cell_for_each_row() {
        for cells in [1, 3] {
            let given = Table::new("assign", 2).with("partition", Cells::U32s(vec![0; cells]));
            expect_refused(given, "assign.partition has");
        }
    }

    #[test]
    fn offsets_divide_their_cells() {
        for offsets in [vec![0, 2], vec![0, 2, 2], vec![1, 2, 3], vec![0, 4, 3]] {
            expect_refused(assign(offsets), "assign.members.offsets");
        }
        let wide = Table::new("assign", 0)
            .with("members", Cells::U32s(vec![]))
            .with("members.offsets", Cells::U64s(vec![0]));
        expect_refused(wide, "has U64 cells, not U32");
    }

    #[test]
    fn a_name_has_one_type() {
        let given = Table::new("again", 1).with("after", Cells::F64s(vec![1.0]));
        expect_refused(given, "again.after has F64 cells, not U64");
    }

    #[test]
    fn numbers_are_finite() {
        for number in [f64::NAN, f64::INFINITY, f64::NEG_INFINITY] {
            let given = Table::new("scores", 1).with("before", Cells::F64s(vec![number]));
            expect_refused(given, "not finite");
        }
    }

    #[test]
    fn tables_and_columns_occur_once() {
        let table = || Table::new("later", 0);
        let refused_tables = WORLD.check_output(&[table(), table()]);
        assert_eq!(
            refused_tables.unwrap_err().to_string(),
            "the table later occurs twice"
        );
        let column = || Cells::U32s(vec![]);
        expect_refused(
            table().with("a", column()).with("a", column()),
            "later.a occurs twice",
        );
    }

    #[test]
    fn limits_hold() {
        let tables = |count: usize| -> Vec<Table> {
            let table = |place| Table::new(&format!("later-{place}"), 0);
            (0..count).map(table).collect()
        };
        assert_eq!(WORLD.check_output(&tables(TABLES_MAX)), Ok(()));
        assert!(WORLD.check_output(&tables(TABLES_MAX + 1)).is_err());
        let columns = |count: usize| {
            let with = |table: Table, place| table.with(&format!("c{place}"), Cells::U32s(vec![]));
            (0..count).fold(Table::new("later", 0), with)
        };
        assert_eq!(WORLD.check_output(&[columns(COLUMNS_MAX)]), Ok(()));
        expect_refused(columns(COLUMNS_MAX + 1), "65 columns");
        let rows = Table::new("later", ROWS_MAX as usize);
        assert_eq!(WORLD.check_output(&[rows]), Ok(()));
        expect_refused(Table::new("later", ROWS_MAX as usize + 1), "1000001 rows");
    }

    #[test]
    fn has_column_accepts_only_input_columns() {
        assert!(WORLD.has_column("partitions.load-age"));
        assert!(PolicyWorld::FailureDetector.has_column("observer.lag-ms"));
        for unknown in [
            "partitions",
            "partitions.",
            "observer.lag-ms",
            "assign.partition",
            "partitions.idle",
            "partitions.affinity",
            "members.max",
        ] {
            assert!(!WORLD.has_column(unknown), "{unknown}");
        }
    }
}
