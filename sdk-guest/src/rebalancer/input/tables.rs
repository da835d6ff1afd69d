//! The tables of an input, as a component receives them.

use super::*;
use crate::table::{Cell, NONE, Table, TableError, table};

/// The columns of earlier loads, in which a negative cell stands for no report.
const EARLIER_LOADS: [&str; 5] = [
    "earlier-load-1",
    "earlier-load-2",
    "earlier-load-3",
    "earlier-load-4",
    "earlier-load-5",
];

impl Input {
    /// Converts the input to the tables `partitions`, `replicas`, `members`, `allowed`, `moves`,
    /// `request`, `meta` and `samples`.
    #[must_use]
    pub fn to_tables(&self) -> Vec<Table> {
        vec![
            self.with_range_columns(self.partition_table()),
            self.replica_table(),
            self.member_table(),
            self.allowed_table(),
            self.move_table(),
            self.request_table(),
            self.meta_table(),
            self.sample_table(),
        ]
    }

    /// Reads the input from its tables. `allowed`, `moves`, `request`, `meta` and `samples` are optional.
    ///
    /// # Errors
    ///
    /// A [`TableError`] for the first table or column that is missing or invalid.
    pub fn from_tables(tables: &[Table]) -> Result<Self, TableError> {
        let partitions = table(tables, "partitions")?;
        let members = read_members(table(tables, "members")?)?;
        let member_count = count(members.len());
        let mut input = Self::new(members, read_partitions(partitions, member_count)?);
        let replicas = table(tables, "replicas")?;
        input.replica_offsets = read_offsets(replicas, partitions.rows)?;
        input.replicas = read_replicas(replicas, member_count)?;
        if let Ok(allowed) = table(tables, "allowed") {
            input.allowed_offsets = read_offsets(allowed, partitions.rows)?;
            let rows = allowed.rows_of("member", member_count, false)?;
            input.allowed = rows.iter().map(|row| MemberRow(*row)).collect();
            for row in input.specs.rows() {
                if !input.partition(row).allowed.is_sorted_by(|a, b| a < b) {
                    return Err(TableError::bad_value("allowed", "member", row.place()));
                }
            }
        }
        if let Ok(moves) = table(tables, "moves") {
            input.moves = read_moves(moves, partitions.rows, member_count)?;
        }
        if let Ok(request) = table(tables, "request") {
            input.request = read_request(request)?;
        }
        input.read_details(tables)?;
        input.read_ranges(tables)?;
        Ok(input)
    }

    fn read_details(&mut self, tables: &[Table]) -> Result<(), TableError> {
        let (partitions, members) = (table(tables, "partitions")?, table(tables, "members")?);
        let names = partitions.optional::<String>("name")?.unwrap_or_default();
        let since = cells_or(partitions, "since", 0)?;
        let mut earlier = Vec::new();
        for name in EARLIER_LOADS {
            earlier.extend(partitions.optional::<f64>(name)?);
        }
        for row in self.specs.rows() {
            let details = &mut self.partition_details[row];
            details.name = names.get(row.place()).cloned().unwrap_or_default();
            details.since_ms = since.of(row.place());
            if !earlier.is_empty() && self.specs[row].load.is_some() {
                let mut loads = Vec::with_capacity(earlier.len());
                loads.extend(
                    earlier
                        .iter()
                        .map_while(|it| it.get(row.place()).copied().filter(|it| *it >= 0.0)),
                );
                details.earlier_loads = Some(loads);
            }
        }
        let (failures, failed) = (
            cells_or(members, "failures", 0)?,
            cells_or(members, "failed-at", 0)?,
        );
        let (loads, ages) = (
            cells_or(members, "load", 0.0)?,
            cells_or(members, "load-age", u64::MAX)?,
        );
        for row in self.members.rows() {
            let (details, at) = (&mut self.member_details[row], row.place());
            let (value, age_ms) = (loads.of(at), ages.of(at));
            (details.failures, details.failed_ms) = (failures.of(at), failed.of(at));
            details.load = (age_ms != u64::MAX).then_some(Load { value, age_ms });
        }
        if let Ok(meta) = table(tables, "meta") {
            let rows = meta.rows_of("member", members.rows, false)?;
            let entries = meta
                .column::<String>("name")?
                .iter()
                .zip(meta.column::<String>("value")?);
            for (row, (name, value)) in rows.iter().zip(entries) {
                self.member_details[MemberRow(*row)]
                    .meta
                    .insert(name.clone(), value.clone());
            }
        }
        Ok(())
    }

    fn meta_table(&self) -> Table {
        let members = self.member_details.iter();
        let entries = members.flat_map(|(row, it)| it.meta.iter().map(move |entry| (row, entry)));
        let entries = Vec::from_iter(entries);
        Table::new("meta", count(entries.len()))
            .with("member", cells(&entries, |(row, _)| row.0))
            .with("name", cells(&entries, |(_, (name, _))| (*name).clone()))
            .with("value", cells(&entries, |(_, (_, value))| (*value).clone()))
    }

    fn partition_table(&self) -> Table {
        let specs = self.specs.values();
        let load = |spec: &PartitionSpec| spec.load.map_or(0.0, |load| load.value);
        let age = |spec: &PartitionSpec| spec.load.map_or(u64::MAX, |load| load.age_ms);
        let mut table = Table::new("partitions", count(specs.len()))
            .with("id", cells(specs, |spec| spec.id))
            .with("key", cells(specs, |spec| spec.key))
            .with("replicas", cells(specs, |spec| spec.copies))
            .with("load", cells(specs, load))
            .with("load-age", cells(specs, age))
            .with("move-cost", cells(specs, |spec| spec.move_cost))
            .with("idle", cells(specs, |spec| spec.idle_ms))
            .with("pin", cells(specs, |spec| or_none(spec.pin)))
            .with("affinity", cells(specs, |spec| or_none(spec.affinity)))
            .with(
                "flags",
                cells(specs, |spec| u32::from(spec.frozen) * FROZEN),
            );
        let details = self.partition_details.values();
        table = table.with("since", cells(details, |it| it.since_ms));
        if details.iter().any(|it| it.earlier_loads.is_some()) {
            for (back, name) in EARLIER_LOADS.into_iter().enumerate() {
                let load = |it: &PartitionDetails| it.earlier_loads.as_ref()?.get(back).copied();
                table = table.with(name, cells(details, |it| load(it).unwrap_or(-1.0)));
            }
        }
        if details.iter().any(|it| !it.name.is_empty()) {
            table = table.with("name", cells(details, |it| it.name.clone()));
        }
        if specs.iter().any(|spec| !spec.label.is_empty()) {
            table = table.with("label", cells(specs, |spec| spec.label.clone()));
        }
        for (dimension, name) in WEIGHTS.iter().enumerate() {
            let column = cells(specs, |spec| dimension_of(&spec.weights, dimension));
            if dimension == 0 || column.iter().any(|weight| *weight != 0) {
                table = table.with(*name, column);
            }
        }
        table
    }

    fn replica_table(&self) -> Table {
        Table::new("replicas", count(self.replicas.len()))
            .with("partition", repeated(&self.replica_offsets))
            .with("member", cells(&self.replicas, |replica| replica.member.0))
            .with("role", cells(&self.replicas, |replica| replica.role as u32))
            .with(
                "ready",
                cells(&self.replicas, |replica| u32::from(replica.ready)),
            )
    }

    fn member_table(&self) -> Table {
        let members = self.members.values();
        let mut table = Table::new("members", count(members.len()))
            .with("name", cells(members, |member| member.name.clone()))
            .with("key", cells(members, |member| member.key))
            .with("live", cells(members, |member| member.liveness as u32))
            .with("since", cells(members, |member| member.since_ms))
            .with("topology", cells(members, |member| member.topology.clone()))
            .with("intent", cells(members, |member| member.intent as u32))
            .with("max", cells(members, |member| member.max.unwrap_or(NONE)));
        let details = self.member_details.values();
        table = table
            .with("failures", cells(details, |it| it.failures))
            .with("failed-at", cells(details, |it| it.failed_ms));
        if details.iter().any(|it| it.load.is_some()) {
            table = table
                .with(
                    "load",
                    cells(details, |it| it.load.map_or(0.0, |load| load.value)),
                )
                .with(
                    "load-age",
                    cells(details, |it| it.load.map_or(u64::MAX, |load| load.age_ms)),
                );
        }
        for (dimension, name) in CAPACITIES.iter().enumerate() {
            let column = cells(members, |member| dimension_of(&member.capacity, dimension));
            if column.iter().any(|capacity| *capacity != u64::MAX) {
                table = table.with(*name, column);
            }
        }
        table
    }

    fn allowed_table(&self) -> Table {
        Table::new("allowed", count(self.allowed.len()))
            .with("partition", repeated(&self.allowed_offsets))
            .with("member", cells(&self.allowed, |member| member.0))
    }

    fn move_table(&self) -> Table {
        Table::new("moves", count(self.moves.len()))
            .with("id", cells(&self.moves, |it| it.id))
            .with("partition", cells(&self.moves, |it| it.partition.0))
            .with("from", cells(&self.moves, |it| or_none(it.from)))
            .with("to", cells(&self.moves, |it| it.to.0))
            .with("state", cells(&self.moves, |it| it.state as u32))
    }

    fn request_table(&self) -> Table {
        Table::new("request", 1)
            .with("trigger", vec![self.request.trigger.clone()])
            .with("mode", vec![self.request.mode as u32])
            .with("budget", vec![self.request.budget.unwrap_or(NONE)])
            .with("seed", vec![self.request.seed])
            .with("now", vec![self.request.now_ms])
            .with(
                "partitions-min",
                vec![self.range_limits.map_or(0, |it| it.min)],
            )
            .with(
                "partitions-max",
                vec![self.range_limits.map_or(0, |it| it.max)],
            )
    }
}

fn read_members(table: &Table) -> Result<Vec<Member>, TableError> {
    let names = table.column::<String>("name")?;
    let keys = table.column::<u64>("key")?;
    let live = coded(
        table,
        "live",
        [Liveness::Gone, Liveness::Live, Liveness::Away],
    )?;
    let since = cells_or(table, "since", 0)?;
    let topology = table.optional::<String>("topology")?;
    let intents = [Intent::Serve, Intent::Cordon, Intent::Drain];
    let intents = coded_or(table, "intent", intents, Intent::Serve)?;
    let max = cells_or(table, "max", NONE)?;
    let capacities = weights(table, CAPACITIES, u64::MAX)?;
    let rows = names.iter().zip(keys).zip(live).zip(intents).enumerate();
    let members = rows.map(|(row, (((name, key), liveness), intent))| {
        let max = max.of(row);
        Member {
            name: name.clone(),
            key: *key,
            liveness,
            since_ms: since.of(row),
            capacity: weights_of(&capacities, row),
            topology: topology
                .and_then(|topology| topology.get(row))
                .cloned()
                .unwrap_or_default(),
            intent,
            max: (max != NONE).then_some(max),
        }
    });
    Ok(members.collect())
}

fn read_partitions(table: &Table, members: u32) -> Result<Vec<PartitionSpec>, TableError> {
    let ids = table.column::<u64>("id")?;
    let keys = table.column::<u64>("key")?;
    let copies = table.column::<u32>("replicas")?;
    let weights = weights(table, WEIGHTS, 0)?;
    let heavy = |column: &CellsOr<'_, u64>| {
        let mut cells = column.cells.unwrap_or_default().iter();
        cells.position(|weight| *weight > WEIGHT_MAX)
    };
    if let Some(row) = weights.iter().filter_map(heavy).min() {
        return Err(TableError::bad_value("partitions", "weight", row));
    }
    let loads = table.optional::<f64>("load")?;
    let ages = cells_or(table, "load-age", u64::MAX)?;
    let costs = cells_or(table, "move-cost", 1)?;
    let idle = cells_or(table, "idle", 0)?;
    let pins = rows_or_none(table, "pin", members)?;
    let affinities = rows_or_none(table, "affinity", members)?;
    let flags = cells_or(table, "flags", 0)?;
    let labels = table.optional::<String>("label")?.unwrap_or_default();
    let rows = ids.iter().zip(keys).zip(copies).enumerate();
    let specs = rows.map(|(row, ((id, key), copies))| {
        let age_ms = ages.of(row);
        let value = loads.and_then(|loads| loads.get(row)).copied();
        let value = value.filter(|_| age_ms != u64::MAX);
        PartitionSpec {
            id: *id,
            key: *key,
            copies: *copies,
            weights: weights_of(&weights, row),
            load: value.map(|value| Load { value, age_ms }),
            move_cost: costs.of(row),
            idle_ms: idle.of(row),
            pin: some_row(pins.of(row)),
            affinity: some_row(affinities.of(row)),
            frozen: flags.of(row) & FROZEN != 0,
            label: labels.get(row).cloned().unwrap_or_default(),
        }
    });
    Ok(specs.collect())
}

fn read_replicas(table: &Table, members: u32) -> Result<Vec<Replica>, TableError> {
    let rows = table.rows_of("member", members, false)?;
    let roles = coded(table, "role", [Role::Owner, Role::Follower])?;
    let ready = coded_or(table, "ready", [false, true], true)?;
    let replicas = rows.iter().zip(roles).zip(ready);
    let replicas = replicas.map(|((row, role), ready)| Replica {
        member: MemberRow(*row),
        role,
        ready,
    });
    Ok(replicas.collect())
}

fn read_moves(table: &Table, partitions: u32, members: u32) -> Result<Vec<Move>, TableError> {
    let ids = table.column::<u64>("id")?;
    let rows = table.rows_of("partition", partitions, false)?;
    let from = table.rows_of("from", members, true)?;
    let to = table.rows_of("to", members, false)?;
    let states = coded(table, "state", [MoveState::UnderWay, MoveState::Failed])?;
    let moves = ids.iter().zip(rows).zip(from).zip(to).zip(states);
    let moves = moves.map(|((((id, partition), from), to), state)| Move {
        id: *id,
        partition: PartitionRow(*partition),
        from: some_row(*from),
        to: MemberRow(*to),
        state,
    });
    Ok(moves.collect())
}

fn read_request(table: &Table) -> Result<Request, TableError> {
    let trigger = table.optional::<String>("trigger")?;
    let mode = coded_or(table, "mode", [Mode::Full, Mode::Place], Mode::Full)?;
    let budget = table.optional::<u32>("budget")?.and_then(<[u32]>::first);
    // A table without rows yields the defaults as well.
    let first = |cells: CellsOr<'_, u64>| cells.of(0);
    Ok(Request {
        trigger: trigger
            .and_then(<[String]>::first)
            .cloned()
            .unwrap_or_default(),
        mode: mode.first().copied().unwrap_or_default(),
        budget: budget.copied().filter(|budget| *budget != NONE),
        seed: first(cells_or(table, "seed", 0)?),
        now_ms: first(cells_or(table, "now", 0)?),
    })
}

/// Returns the offsets at which each partition's rows begin, from an ascending column `partition`.
fn read_offsets(table: &Table, partitions: u32) -> Result<Vec<u32>, TableError> {
    let rows = table.rows_of("partition", partitions, false)?;
    if let Some(row) = rows.windows(2).position(|pair| !pair.is_sorted()) {
        return Err(TableError::bad_value(&table.name, "partition", row + 1));
    }
    let mut offsets = Vec::with_capacity(partitions as usize + 1);
    let mut next = 0;
    for partition in 0..=partitions {
        while rows.get(next).is_some_and(|row| *row < partition) {
            next += 1;
        }
        offsets.push(count(next));
    }
    Ok(offsets)
}

/// Returns the partition of each row: the inverse of [`read_offsets`].
fn repeated(offsets: &[u32]) -> Vec<u32> {
    let mut rows = Vec::new();
    for (partition, end) in offsets.iter().skip(1).enumerate() {
        rows.resize(*end as usize, count(partition));
    }
    rows
}

/// Reads a column of codes: a cell is an index into `meanings`.
fn coded<T: Copy, const N: usize>(
    table: &Table,
    name: &str,
    meanings: [T; N],
) -> Result<Vec<T>, TableError> {
    let codes = table.column::<u32>(name)?;
    let meaning = |(row, code): (usize, &u32)| {
        meanings
            .get(*code as usize)
            .copied()
            .ok_or_else(|| TableError::bad_value(&table.name, name, row))
    };
    codes.iter().enumerate().map(meaning).collect()
}

fn coded_or<T: Copy, const N: usize>(
    table: &Table,
    name: &str,
    meanings: [T; N],
    default: T,
) -> Result<Vec<T>, TableError> {
    match table.optional::<u32>(name)? {
        Some(_) => coded(table, name, meanings),
        None => Ok(vec![default; table.len()]),
    }
}

/// An optional column, and the default for its cells.
#[derive(Clone, Copy)]
struct CellsOr<'a, C> {
    cells: Option<&'a [C]>,
    default: C,
}

impl<C: Copy> CellsOr<'_, C> {
    #[inline]
    fn of(&self, row: usize) -> C {
        let cell = self.cells.and_then(|cells| cells.get(row));
        cell.copied().unwrap_or(self.default)
    }
}

fn cells_or<'a, C: Cell>(
    table: &'a Table,
    name: &str,
    default: C,
) -> Result<CellsOr<'a, C>, TableError> {
    let cells = table.optional(name)?;
    Ok(CellsOr { cells, default })
}

/// Reads an optional column of member rows, in which [`NONE`] is valid.
fn rows_or_none<'a>(
    table: &'a Table,
    name: &str,
    members: u32,
) -> Result<CellsOr<'a, u32>, TableError> {
    let cells = cells_or(table, name, NONE)?;
    if cells.cells.is_some() {
        table.rows_of(name, members, true)?;
    }
    Ok(cells)
}

fn weights<'a>(
    table: &'a Table,
    names: [&str; DIMENSIONS],
    default: u64,
) -> Result<[CellsOr<'a, u64>; DIMENSIONS], TableError> {
    let cells = None;
    let mut columns = [CellsOr { cells, default }; DIMENSIONS];
    for (column, name) in columns.iter_mut().zip(names) {
        column.cells = table.optional(name)?;
    }
    Ok(columns)
}

fn weights_of(columns: &[CellsOr<'_, u64>; DIMENSIONS], row: usize) -> Weights {
    columns.each_ref().map(|column| column.of(row))
}

fn dimension_of(weights: &Weights, dimension: usize) -> u64 {
    weights.get(dimension).copied().unwrap_or_default()
}

fn or_none(row: Option<MemberRow>) -> u32 {
    row.map_or(NONE, |row| row.0)
}

fn some_row(row: u32) -> Option<MemberRow> {
    (row != NONE).then_some(MemberRow(row))
}
