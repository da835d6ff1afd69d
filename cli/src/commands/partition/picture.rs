//! The layout of a drawn map, for the terminal and for SVG: a row for each member, by zone, and a
//! column for each partition.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use folkmoot_admin::inspect::awaited::AwaitedData;
use folkmoot_admin::inspect::ranges::hashes;
use folkmoot_admin::inspect::spans::all_spans;
use folkmoot_client::{MapView, MemberInfo, MovePhase, MoveView, PartitionId, PartitionView};

use super::waits::{self, Wait};
use crate::commands::member::state;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Picture {
    pub(super) title: String,
    /// Problems that need the operator's attention.
    pub(super) notes: Vec<String>,
    /// The members, by zone.
    pub(super) rows: Vec<Row>,
    /// The first and the last partition of each column.
    pub(super) columns: Vec<(PartitionId, PartitionId)>,
    /// The number of partitions in each column but the last.
    pub(super) per_column: usize,
    /// Whether splits or merges have made the order of hashes differ from that of ids.
    pub(super) is_reordered: bool,
    /// The ids and names of the partitions, several in a line.
    pub(super) names: Vec<String>,
    /// The partitions with each label.
    pub(super) labels: Vec<String>,
    /// The moves in progress.
    pub(super) moves: Vec<Moving>,
}

/// A member.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Row {
    pub(super) zone: String,
    pub(super) member: String,
    pub(super) state: String,
    pub(super) owns: usize,
    /// The ready replicas of partitions that it does not own.
    pub(super) ready: usize,
    /// One for each column.
    pub(super) cells: Vec<Cell>,
}

/// A member's replica of a partition. Where a column has several partitions and the member owns
/// none of them, the greatest value is shown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cell {
    #[default]
    Nothing,
    /// An outdated replica of a live member, which waits for its turn to catch up.
    Queued,
    /// A replica that is not ready.
    CatchingUp,
    /// A replica that can be promoted.
    Ready,
    /// A replica or the ownership of an incarnation that is gone.
    Gone,
    /// The member owns the partition, and has been asked to release it.
    Releasing,
    Owns,
    /// The share of the column's partitions that the member owns: 1 to 8 eighths, rounded up.
    Eighths(u8),
}

/// A move in progress.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Moving {
    pub(super) partition: PartitionId,
    pub(super) from: Option<String>,
    pub(super) to: Vec<String>,
    pub(super) status: String,
    /// The row of the owner, the row of the next owner, and the column.
    pub(super) arrow: Option<(usize, usize, usize)>,
}

impl Moving {
    /// Describes the move in one line.
    pub(super) fn line(&self) -> String {
        let from = self.from.as_deref().unwrap_or("none");
        let (partition, to) = (self.partition, self.to.join(", "));
        match self.to.is_empty() {
            true => format!("partition {partition} is being dropped: {}", self.status),
            false => format!("partition {partition} from {from} to {to}: {}", self.status),
        }
    }
}

impl Picture {
    /// Lays out `view` in at most `width` columns. `age` is the time for which the view may have
    /// been out of date, or the maximum if that is unknown.
    pub(super) fn lay_out(
        view: &MapView,
        members: &[MemberInfo],
        (awaited, holds_data): (&[AwaitedData], Option<bool>),
        policy: &str,
        age: Duration,
        width: usize,
    ) -> Self {
        let mut ordered = Vec::from_iter(&view.partitions);
        ordered.sort_by_key(|it| hashes(&it.key).map(|hashes| *hashes.start()));
        let per_column = ordered.len().div_ceil(width.max(1)).max(1);
        let columns = Vec::from_iter(ordered.chunks(per_column));
        let mut rows: BTreeMap<(String, String), Row> = BTreeMap::new();
        let mut known: BTreeMap<&str, (&str, String)> = BTreeMap::new();
        for member in members {
            known.insert(&member.id, (&member.record.zone, state(member)));
        }
        for member in &view.members {
            // A pin can name a member that has never joined the group.
            let unknown = || (member.zone.as_str(), "unknown".to_owned());
            known.entry(&member.id).or_insert_with(unknown);
        }
        for (member, (zone, state)) in known {
            let row = Row {
                zone: zone.to_owned(),
                member: member.to_owned(),
                state,
                owns: 0,
                ready: 0,
                cells: vec![Cell::Nothing; columns.len()],
            };
            rows.insert((zone.to_owned(), member.to_owned()), row);
        }
        let mut rows: Vec<Row> = rows.into_values().collect();
        for row in &mut rows {
            row.fill(view, &columns);
        }
        Self {
            title: title(view, policy, age),
            notes: [
                notes(view),
                awaited.iter().map(awaited_note).collect(),
                waits::avoided(members),
                waits::notes(view, &waits::absent(view, members, holds_data), awaited),
            ]
            .concat(),
            names: names(view),
            labels: labels(view),
            moves: moves(&rows, &columns),
            columns: columns.iter().filter_map(|column| ends(column)).collect(),
            per_column,
            is_reordered: !ordered.is_sorted_by_key(|it| it.partition),
            rows,
        }
    }

    /// Returns whether each column is a single partition.
    pub(super) fn is_exact(&self) -> bool {
        self.per_column == 1
    }

    pub(super) fn has_queued(&self) -> bool {
        self.rows
            .iter()
            .any(|row| row.cells.contains(&Cell::Queued))
    }
}

fn ends(partitions: &[&PartitionView]) -> Option<(PartitionId, PartitionId)> {
    Some((partitions.first()?.partition, partitions.last()?.partition))
}

impl Row {
    fn fill(&mut self, view: &MapView, columns: &[&[&PartitionView]]) {
        for (cell, partitions) in self.cells.iter_mut().zip(columns) {
            let each = partitions.iter().map(|it| has(view, it, &self.member));
            let each: Vec<Cell> = each.collect();
            let owns = |cell: &&Cell| matches!(cell, Cell::Owns | Cell::Releasing);
            let owned = each.iter().filter(owns).count();
            self.owns += owned;
            self.ready += each.iter().filter(|cell| **cell == Cell::Ready).count();
            *cell = match (owned, partitions.len()) {
                (owned, all) if owned > 0 && all > 1 => {
                    Cell::Eighths(u8::try_from((owned * 8).div_ceil(all)).unwrap_or(8))
                }
                _ => each.into_iter().max().unwrap_or_default(),
            };
        }
    }
}

fn has(view: &MapView, partition: &PartitionView, member: &str) -> Cell {
    let owner = partition.owner.as_ref();
    if let Some(owner) = owner.filter(|owner| owner.member == member) {
        let movement = partition.movement.as_ref();
        return match movement.map(|movement| movement.phase) {
            _ if !owner.lives => Cell::Gone,
            Some(MovePhase::Revoking) => Cell::Releasing,
            _ => Cell::Owns,
        };
    }
    let mut replicas = partition.replicas.iter();
    match replicas.find(|replica| replica.member == member) {
        None => Cell::Nothing,
        Some(replica) if replica.lives && replica.ready => Cell::Ready,
        Some(replica) if replica.lives => Cell::CatchingUp,
        Some(replica) if view.is_queued(partition, replica) => Cell::Queued,
        Some(_) => Cell::Gone,
    }
}

fn title(view: &MapView, policy: &str, age: Duration) -> String {
    let partitions = view.partitions.len();
    let plural = if partitions == 1 { "" } else { "s" };
    let replicas = match view.config.replicas {
        1 => String::new(),
        replicas => format!(" x {replicas} replicas"),
    };
    let age = match age {
        Duration::ZERO => "current".to_owned(),
        Duration::MAX => "possibly stale".to_owned(),
        age => format!("{:.1} s old", age.as_secs_f64()),
    };
    format!(
        "{}: {partitions} partition{plural}{replicas}, {policy}, version {}, {age}",
        view.group, view.zxid
    )
}

fn notes(view: &MapView) -> Vec<String> {
    let mut notes = Vec::new();
    if view.frozen {
        notes.push("frozen: nothing moves for balance".to_owned());
    }
    if let Some(breaker) = &view.breaker {
        notes.push(format!(
            "the policy is stopped until `folkmoot partition approve {}`: {breaker}",
            view.group
        ));
    }
    let without: Vec<PartitionId> = view
        .partitions
        .iter()
        .filter(|partition| partition.live_owner().is_none())
        .map(|partition| partition.partition)
        .collect();
    if !without.is_empty() {
        notes.push(format!(
            "partitions without an owner: {} ({})",
            without.len(),
            spans(&without)
        ));
    }
    let lacks_replicas = |partition: &&PartitionView| {
        let ready = partition.replicas.iter().filter(|it| it.lives && it.ready);
        partition.live_owner().is_some()
            && !partition.is_dropping()
            && ready.count() < view.config.replicas as usize
    };
    let short = Vec::from_iter(
        view.partitions
            .iter()
            .filter(lacks_replicas)
            .map(|it| it.partition),
    );
    if !short.is_empty() {
        notes.push(format!(
            "partitions with too few replicas: {} ({})",
            short.len(),
            spans(&short)
        ));
    }
    notes
}

fn awaited_note(awaited: &AwaitedData) -> String {
    format!(
        "partitions {} wait for {}",
        spans(&awaited.partitions),
        awaited.text
    )
}

fn names(view: &MapView) -> Vec<String> {
    const PER_LINE: usize = 6;
    let partitions = view.partitions.iter();
    let names = partitions.filter_map(|it| Some(format!("{} {}", it.partition, it.name()?)));
    let names: Vec<String> = names.collect();
    let lines = names.chunks(PER_LINE);
    lines
        .map(|line| format!("names: {}", line.join(", ")))
        .collect()
}

fn labels(view: &MapView) -> Vec<String> {
    let mut labelled: BTreeMap<&str, Vec<PartitionId>> = BTreeMap::new();
    for partition in &view.partitions {
        let ids = labelled.entry(&partition.label).or_default();
        ids.push(partition.partition);
    }
    labelled.remove("");
    let line = |(label, ids): (&str, Vec<PartitionId>)| format!("label {label}: {}", spans(&ids));
    labelled.into_iter().map(line).collect()
}

/// Formats partitions as N and N-M. Omits all but the first 12 of these.
pub(super) fn spans(partitions: &[PartitionId]) -> String {
    const SHOWN: usize = 12;
    let mut shown = all_spans(partitions);
    if shown.len() > SHOWN {
        shown.splice(SHOWN.., ["...".to_owned()]);
    }
    shown.join(" ")
}

/// Describes the phase and the reason of a move.
pub(super) fn status(movement: &MoveView) -> String {
    let phase = match movement.phase {
        MovePhase::Preparing => "preparing",
        MovePhase::Revoking => "revoking",
    };
    format!("{phase}, {}, move {}", movement.reason.name(), movement.id)
}

fn moves(rows: &[Row], columns: &[&[&PartitionView]]) -> Vec<Moving> {
    let row_of = |member: &str| rows.iter().position(|row| row.member == member);
    let mut moves = Vec::new();
    for (column, partitions) in columns.iter().enumerate() {
        for partition in *partitions {
            let Some(movement) = partition.movement.as_ref().filter(|it| !it.is_catch_up()) else {
                continue;
            };
            let from = partition.live_owner().map(|owner| owner.member.clone());
            let to = movement.target.first();
            let arrow = from
                .as_deref()
                .and_then(row_of)
                .zip(to.and_then(|to| row_of(to)));
            let wait = Wait::find(partition, &BTreeSet::new());
            let wait = wait.map_or_else(String::new, |wait| format!("; waits for {}", wait.text()));
            moves.push(Moving {
                partition: partition.partition,
                from,
                to: movement.target.clone(),
                status: status(movement) + &wait,
                arrow: arrow
                    .filter(|(from, to)| from != to)
                    .map(|(from, to)| (from, to, column)),
            });
        }
    }
    moves
}

#[cfg(test)]
pub(super) mod tests {
    use folkmoot_client::{
        LogTime, MapConfig, MapMember, MemberRecord, MemberSpec, MoveReason, OwnerView,
        PartitionKey, ReplicaView, SessionId, WallTime, Zxid,
    };

    use super::super::{svg, terminal};
    use super::*;

    pub(in super::super) fn partition(
        id: u32,
        owner: Option<(&str, bool)>,
        replicas: &[(&str, bool)],
    ) -> PartitionView {
        let replica = |(member, ready): &(&str, bool)| ReplicaView {
            member: (*member).to_owned(),
            ready: *ready,
            lives: true,
        };
        PartitionView {
            partition: PartitionId(id),
            key: PartitionKey::Name(format!("p{id}")),
            owner: owner.map(|(member, lives)| OwnerView {
                member: member.to_owned(),
                incarnation: Zxid(1),
                token: Zxid(2),
                lives,
            }),
            replicas: replicas.iter().map(replica).collect(),
            movement: None,
            since: LogTime(0),
            why: MoveReason::Recovery,
            weights: vec![1],
            move_cost: 1,
            pin: None,
            allowed: Vec::new(),
            frozen: false,
            label: String::new(),
        }
    }

    pub(in super::super) fn view(partitions: Vec<PartitionView>) -> (MapView, Vec<MemberInfo>) {
        let info = |id: &str, zone: &str| {
            let mut spec = MemberSpec::at("a:1");
            spec.zone = zone.to_owned();
            MemberInfo {
                id: id.to_owned(),
                record: MemberRecord::joined(None, &spec, SessionId(1), Zxid(1), WallTime(1)),
                spec: Some(spec),
            }
        };
        let member = |id: &str| MapMember {
            id: id.to_owned(),
            address: String::new(),
            zone: String::new(),
            incarnation: None,
        };
        let view = MapView {
            group: "g<1>".to_owned(),
            zxid: Zxid(40),
            layout: Zxid(5),
            config: MapConfig::default(),
            frozen: true,
            breaker: None,
            members: vec![member("w1"), member("pinned")],
            partitions,
        };
        (view, vec![info("w1", "b"), info("w2", "a")])
    }

    fn moving() -> (MapView, Vec<MemberInfo>) {
        let mut revoked = partition(2, Some(("w1", true)), &[("w1", true), ("w2", false)]);
        revoked.movement = Some(MoveView {
            id: Zxid(30),
            phase: MovePhase::Revoking,
            target: vec!["w2".to_owned()],
            reason: MoveReason::Balance,
            deadline: LogTime(9),
        });
        view(vec![
            partition(0, Some(("w1", true)), &[("w1", true), ("w2", true)]),
            partition(1, Some(("w2", false)), &[("w2", true)]),
            revoked,
        ])
    }

    #[test]
    fn the_title_of_one_partition_has_the_singular() {
        let (view, _) = view(vec![partition(0, None, &[])]);
        let expected = "g<1>: 1 partition, p, version 40, current";
        assert_eq!(title(&view, "p", Duration::ZERO), expected);
    }

    #[test]
    fn members_are_rows_by_zone_and_partitions_columns() {
        let (mut view, members) = moving();
        for (partition, label) in view.partitions.iter_mut().zip(["eu", "us", "eu"]) {
            label.clone_into(&mut partition.label);
        }
        let picture = Picture::lay_out(
            &view,
            &members,
            (&[], None),
            "p",
            Duration::from_millis(1500),
            96,
        );
        let rows: Vec<_> = picture
            .rows
            .iter()
            .map(|row| (&*row.zone, &*row.member))
            .collect();
        assert_eq!(rows, [("", "pinned"), ("a", "w2"), ("b", "w1")]);
        let owned: Vec<_> = picture
            .rows
            .iter()
            .map(|row| (row.owns, row.ready))
            .collect();
        assert_eq!(owned, [(0, 0), (0, 1), (2, 0)]);
        let drawn = terminal::draw(&picture).join("\n");
        let expected = "\
g<1>: 3 partitions, p, version 40, 1.5 s old
  frozen: nothing moves for balance
  partitions without an owner: 1 (1)
  an owner that does not release a partition loses it after 10 s (--revoke-timeout), once its lease has ended
  ZONE  MEMBER  STATE    OWNS  READY  PARTITIONS 0 TO 2
        pinned  unknown     0      0  ···
  a     w2      alive       0      1  ▒×░
  b     w1      alive       2      0  █·▓
  █ owns   ▓ releasing   ▒ ready   ░ catching up   × gone   · nothing
  names: 0 p0, 1 p1, 2 p2
  label eu: 0 2
  label us: 1
  partition 2 from w1 to w2: revoking, balance, move 30; waits for w1 to release it";
        assert_eq!(drawn, expected);
    }

    #[test]
    fn a_replica_that_catches_up_is_missing_and_is_no_move() {
        let (mut view, members) = moving();
        view.config.replicas = 2;
        let movement = view.partitions[2].movement.as_mut().unwrap();
        (movement.phase, movement.reason) = (MovePhase::Preparing, MoveReason::Rejoin);
        let picture = Picture::lay_out(&view, &members, (&[], None), "p", Duration::ZERO, 96);
        let drawn = terminal::draw(&picture).join("\n");
        assert!(drawn.contains("too few replicas: 1 (2)"), "{drawn}");
        assert!(drawn.contains("does not catch up within 60 s"), "{drawn}");
        assert!(!drawn.contains("move "), "{drawn}");
    }

    #[test]
    fn an_avoided_member_is_named_with_its_failure() {
        let (_, mut members) = moving();
        assert!(waits::avoided(&members).is_empty());
        members[0].record.why = "avoided-not-ready".to_owned();
        let expected = format!("{} did not get ready in time", members[0].id);
        assert!(waits::avoided(&members)[0].starts_with(&expected));
    }

    #[test]
    fn each_kind_of_wait_names_its_option() {
        let (mut view, mut members) = moving();
        view.partitions[2].movement.as_mut().unwrap().phase = MovePhase::Preparing;
        members[1]
            .record
            .end("session-expired", LogTime(9), WallTime(u64::MAX));
        let mut options = |change: fn(&mut MapConfig)| {
            change(&mut view.config);
            let mut notes = waits::notes(&view, &waits::absent(&view, &members, None), &[]);
            notes.extend(waits::reached_limit(&view));
            let notes = notes.join(" ");
            let words = notes.split([' ', '(', ')']);
            Vec::from_iter(words.filter(|word| word.starts_with("--"))).join(" ")
        };
        let waits = "--prepare-timeout --offline-delay";
        assert_eq!(options(|_| ()), waits);
        let of_member = options(|config| config.member_moves_in_flight_max = 1);
        assert_eq!(of_member, format!("{waits} --max-moves-per-member"));
        let of_map = options(|config| config.moves_in_flight_max = 1);
        assert_eq!(of_map, format!("{waits} --max-moves"));
        members[1].record.since = WallTime(4);
        assert!(
            waits::absent(&view, &members, None).is_empty(),
            "its delay is over"
        );
    }

    #[test]
    fn many_partitions_share_columns() {
        let owner = |id: u32| if id < 6 { "w1" } else { "w2" };
        let partitions = (0..40).map(|id| partition(id, Some((owner(id), true)), &[]));
        let (view, members) = view(partitions.collect());
        let picture = Picture::lay_out(&view, &members, (&[], None), "p", Duration::ZERO, 10);
        assert_eq!(picture.columns.len(), 10);
        let w1 = picture.rows.iter().find(|row| row.member == "w1").unwrap();
        assert_eq!(
            w1.cells[..3],
            [Cell::Eighths(8), Cell::Eighths(4), Cell::Nothing]
        );
        assert_eq!(w1.owns, 6);
        assert!(
            terminal::draw(&picture)
                .join("\n")
                .contains("PARTITIONS 0 TO 39, ABOUT 4 PER COLUMN")
        );
    }

    #[test]
    fn an_svg_picture_is_well_formed_and_escapes_text() {
        let (view, members) = moving();
        let picture = Picture::lay_out(&view, &members, (&[], None), "p", Duration::ZERO, 96);
        let drawn = svg::draw(&picture);
        assert!(drawn.contains("g&lt;1&gt;"), "{drawn}");
        assert!(!drawn.contains("g<1>"), "{drawn}");
        assert_eq!(picture.moves[0].arrow, Some((2, 1, 2)));
        assert!(drawn.contains("<polyline"), "{drawn}");
        let is_closed = |line: &str| line.ends_with("</text>") || line.ends_with("/>");
        assert!(
            drawn
                .lines()
                .filter(|line| line.contains("<text"))
                .all(is_closed),
            "{drawn}"
        );
        assert!(drawn.ends_with("</svg>\n"));
    }

    #[test]
    fn partitions_are_listed_as_spans() {
        let ids = |ids: &[u32]| ids.iter().copied().map(PartitionId).collect::<Vec<_>>();
        assert_eq!(spans(&ids(&[0, 1, 2, 7, 9, 10])), "0-2 7 9-10");
        let odd: Vec<u32> = (0..20).map(|n| 2 * n).collect();
        assert!(spans(&ids(&odd)).ends_with("22 ..."));
    }
}
