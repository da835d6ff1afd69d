//! Policies that worlds run natively: the standard ones, and faulty ones that the kernel has to
//! withstand (rule R37). The kernel never waits for a policy; an answer takes time, or never comes.

pub(crate) mod ranges;

use folkmoot_auto_shard::AutoShard;
use folkmoot_core::policy::{Cells, PolicyAnswer, PolicyCall, PolicyFailure, PolicyWorld, Table};
use folkmoot_fixed_timeout::FixedTimeout;
use folkmoot_phi_accrual::PhiAccrual;
use folkmoot_proto::Digest;
use folkmoot_sdk::detector::{FailureDetector, assess_tables};
use folkmoot_sdk::rebalancer::prelude::{Input, MemberRow, PartitionRow, Plan, Rebalancer, Row};
use folkmoot_sdk::table;
use folkmoot_sticky_balanced::StickyBalanced;
use folkmoot_test_kernel::tables::{from_sdk, to_sdk};
use serde_json::{Value, json};

use crate::dice::Dice;

/// A rebalancer of the simulated worlds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Planner {
    /// The standard policy.
    Sticky,
    /// Places partitions at random each time.
    Random,
    /// Assigns everything to one member.
    OneForAll,
    /// Names members and partitions that do not exist, and some of them twice.
    Nonsense,
    /// The standard policy that splits and merges.
    AutoShard,
    /// Splits and merges at random, within the map's limits.
    Restless,
    /// The same without regard to limits.
    Boundless,
    /// Proposes impossible splits and merges, some of them in damaged tables.
    RangeNonsense,
}

impl Planner {
    pub(crate) const MOVING: [Self; 4] =
        [Self::Sticky, Self::Random, Self::OneForAll, Self::Nonsense];
    pub(crate) const RESHAPING: [Self; 4] = [
        Self::AutoShard,
        Self::Restless,
        Self::Boundless,
        Self::RangeNonsense,
    ];

    /// Returns the bytes that stand for the component.
    pub(crate) fn bytes(self) -> &'static [u8] {
        match self {
            Self::Sticky => b"sticky-balanced, natively",
            Self::Random => b"somewhere else each time, natively",
            Self::OneForAll => b"everything on one member, natively",
            Self::Nonsense => b"nonsense, natively",
            Self::AutoShard => b"auto-shard, natively",
            Self::Restless => b"other ranges each time, natively",
            Self::Boundless => b"any number of ranges, natively",
            Self::RangeNonsense => b"nonsense about ranges, natively",
        }
    }

    pub(crate) fn digest(self) -> Digest {
        Digest::sha256(self.bytes())
    }

    fn of(digest: Digest) -> Option<Self> {
        Self::MOVING
            .into_iter()
            .chain(Self::RESHAPING)
            .find(|known| known.digest() == digest)
    }
}

/// A failure detector of the simulated worlds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Detector {
    /// Answers at random.
    Foolish,
    /// The standard adaptive detector.
    Phi,
    /// The standard detector with a fixed timeout.
    Fixed,
}

impl Detector {
    pub(crate) const ALL: [Self; 3] = [Self::Foolish, Self::Phi, Self::Fixed];

    /// Returns the bytes that stand for the component.
    pub(crate) fn bytes(self) -> &'static [u8] {
        match self {
            Self::Foolish => b"a detector that says what it likes, natively",
            Self::Phi => b"phi-accrual, natively",
            Self::Fixed => b"fixed-timeout, natively",
        }
    }

    pub(crate) fn digest(self) -> Digest {
        Digest::sha256(self.bytes())
    }

    fn of(digest: Digest) -> Option<Self> {
        Self::ALL.into_iter().find(|known| known.digest() == digest)
    }
}

/// Returns the description that an examination of a policy's component finds.
pub(crate) fn examine(digest: Digest) -> Option<String> {
    if let Some(detector) = Detector::of(digest) {
        return Some(format!(
            "{{\"world\":\"failure-detector\",\"name\":\"{detector:?}\"}}"
        ));
    }
    let planner = Planner::of(digest)?;
    if Planner::RESHAPING.contains(&planner) {
        let standard: Value = serde_json::from_str(&AutoShard::describe().to_json()).expect("JSON");
        let (name, needs, wants) = (
            format!("{planner:?}"),
            &standard["needs"],
            &standard["wants"],
        );
        let fields = json!({"world": "rebalancer", "name": name, "needs": needs, "wants": wants});
        return Some(fields.to_string());
    }
    Some(format!(
        "{{\"world\":\"rebalancer\",\"name\":\"{planner:?}\",\"needs\":[\"partitions.load\"]}}"
    ))
}

/// Returns whether a call includes the loads that owners measured.
pub(crate) fn shows_loads(call: &PolicyCall) -> bool {
    let mut tables = call.tables.iter().flatten();
    tables.any(|table| table.column("load").is_some())
}

pub(crate) fn shows_earlier_loads(call: &PolicyCall) -> bool {
    let mut tables = call.tables.iter().flatten();
    tables.any(|table| match table.column("earlier-load-1") {
        Some(Cells::F64s(loads)) => loads.iter().any(|it| *it >= 0.0),
        _ => false,
    })
}

pub(crate) fn shows_samples(call: &PolicyCall) -> bool {
    let mut tables = call.tables.iter().flatten();
    tables.any(|table| table.name == "samples" && table.rows > 0)
}

/// Returns a policy's answer, or none if it never answers. With `fails`, some calls fail.
pub(crate) fn answer(call: &PolicyCall, dice: &mut Dice, fails: bool) -> Option<PolicyAnswer> {
    if fails && dice.chance(20) {
        return None;
    }
    if fails && dice.chance(50) {
        return Some(Err(PolicyFailure::Fault {
            kind: "trap".to_owned(),
            message: "at random".to_owned(),
        }));
    }
    if call.tables.is_none() {
        return Some(Ok(Vec::new()));
    }
    Some(match call.world {
        PolicyWorld::Rebalancer => plan(call, dice),
        PolicyWorld::FailureDetector => assess(call, dice),
    })
}

fn assess(call: &PolicyCall, dice: &mut Dice) -> PolicyAnswer {
    match Detector::of(call.digest) {
        None => Err(PolicyFailure::NotReady),
        Some(Detector::Foolish) => Ok(assess_foolishly(call, dice)),
        Some(Detector::Phi) => assess_by(&PhiAccrual::default(), call),
        Some(Detector::Fixed) => assess_by(&FixedTimeout::default(), call),
    }
}

fn assess_by(detector: &impl FailureDetector, call: &PolicyCall) -> PolicyAnswer {
    let tables: Vec<table::Table> = call.tables.iter().flatten().cloned().map(to_sdk).collect();
    // The kernel gives a policy only valid tables.
    let verdicts = assess_tables(detector, &tables).unwrap_or_else(|error| panic!("{error:?}"));
    Ok(verdicts.into_iter().map(from_sdk).collect())
}

/// Suspects and holds sessions at random, and names heartbeats that never arrived.
fn assess_foolishly(call: &PolicyCall, dice: &mut Dice) -> Vec<Table> {
    let subjects = call
        .tables
        .iter()
        .flatten()
        .find(|table| table.name == "subjects");
    let column = |name: &str| match subjects.and_then(|table| table.column(name)) {
        Some(Cells::U64s(cells)) => cells.as_slice(),
        _ => &[],
    };
    let mut rows: Vec<(u64, u64)> = Vec::new();
    for (key, touch) in column("key").iter().zip(column("touch")) {
        match dice.below(10) {
            0 => {}
            1 => rows.push((*key, touch + 1)),
            _ => rows.push((*key, *touch)),
        }
    }
    let one_of = |dice: &mut Dice, choices: &[u64]| dice.pick(choices).copied().unwrap_or(0);
    let holds = rows.iter().map(|_| one_of(dice, &[0, 0, 500, 60_000]));
    let holds: Vec<u64> = holds.collect();
    let suspect = rows.iter().map(|_| u32::from(dice.chance(500)));
    let suspect: Vec<u32> = suspect.collect();
    let verdicts = Table::new("verdicts", rows.len())
        .with(
            "key",
            Cells::U64s(rows.iter().map(|(key, _)| *key).collect()),
        )
        .with(
            "touch",
            Cells::U64s(rows.iter().map(|(_, touch)| *touch).collect()),
        )
        .with("suspicion", Cells::F64s(vec![1.0; rows.len()]))
        .with("suspect", Cells::U32s(suspect))
        .with("hold-ms", Cells::U64s(holds));
    vec![verdicts]
}

fn plan(call: &PolicyCall, dice: &mut Dice) -> PolicyAnswer {
    let Some(planner) = Planner::of(call.digest) else {
        return Err(PolicyFailure::NotReady);
    };
    let tables: Vec<table::Table> = call.tables.iter().flatten().cloned().map(to_sdk).collect();
    let input = Input::from_tables(&tables).unwrap_or_else(|error| panic!("{error}"));
    let sticky = || StickyBalanced::default().plan(&input);
    let plan = match planner {
        Planner::Sticky => sticky(),
        Planner::Random => Ok(each(&input, |_| Some(dice.below(u64::MAX)))),
        Planner::OneForAll => Ok(each(&input, |_| Some(0))),
        Planner::Nonsense => Ok(nonsense(&input, dice)),
        Planner::AutoShard => {
            let hasty = json!({"noise": 0, "reports": 2, "merge_after_ms": 2_000});
            let policy: AutoShard = serde_json::from_value(hasty).expect("a configuration");
            policy.plan(&input)
        }
        Planner::Restless => sticky().map(|plan| ranges::restless(plan, &input, dice, true)),
        Planner::Boundless => sticky().map(|plan| ranges::restless(plan, &input, dice, false)),
        Planner::RangeNonsense => sticky().map(|plan| ranges::nonsense(plan, &input, dice)),
    };
    let plan = plan.map_err(|rejection| PolicyFailure::Rejected {
        code: rejection.code,
        message: rejection.message,
    })?;
    let mut tables = Vec::from_iter(plan.into_tables().into_iter().map(from_sdk));
    if planner == Planner::RangeNonsense && dice.chance(200) {
        ranges::damage(&mut tables, dice);
    }
    Ok(tables)
}

/// Returns a plan that assigns each partition to consecutive members, starting at the one that
/// `place` picks, if any.
fn each(input: &Input, mut place: impl FnMut(PartitionRow) -> Option<u64>) -> Plan {
    let mut plan = Plan::new();
    let members: Vec<MemberRow> = input
        .members()
        .iter()
        .filter(|(_, member)| member.takes())
        .map(|(row, _)| row)
        .collect();
    if members.is_empty() {
        return plan;
    }
    for partition in input.partitions() {
        let Some(first) = place(partition.row) else {
            continue;
        };
        let first = first as usize % members.len();
        let wanted = (partition.spec.copies as usize).min(members.len());
        let chosen = members.iter().cycle().skip(first).take(wanted);
        plan.assign(
            partition.row,
            &chosen.copied().collect::<Vec<_>>(),
            0,
            "arbitrarily",
        );
    }
    plan
}

/// Returns a plan with random rows. It is valid now and then, so it also places all other
/// partitions: the kernel follows a valid plan that leaves one without an owner.
fn nonsense(input: &Input, dice: &mut Dice) -> Plan {
    let (count, rows) = (dice.between(1, 6), input.partitions().len() as u64 + 2);
    let drawn = Vec::from_iter((0..count).map(|_| PartitionRow::at(dice.below(rows) as usize)));
    let mut plan = each(input, |row| (!drawn.contains(&row)).then_some(0));
    for partition in drawn {
        let members = input.members().len() as u64 + 2;
        let member = MemberRow::at(dice.below(members) as usize);
        let other = MemberRow::at(dice.below(members) as usize);
        plan.assign(partition, &[member, other], 7, "nonsense");
    }
    plan
}
