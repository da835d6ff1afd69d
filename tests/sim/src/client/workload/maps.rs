//! The requests of operators and members that concern the partition map.

use folkmoot_proto::client::KernelOperation;
use folkmoot_proto::client::Operation;
use folkmoot_proto::group::{GroupConfig, GroupOperation};
use folkmoot_proto::group_call::{
    AcceptLoss, AddPartitions, ConfigureGroup, DropPartitions, NewPartition, SetOnLoss,
};
use folkmoot_proto::partition::{
    Layout, MapConfig, MapOperation, OnLoss, PartitionId, PartitionReport, PolicyConfig,
};
use folkmoot_proto::{Digest, Zxid};

use super::ranges;
use crate::client::Client;
use crate::client::session::Purpose;
use crate::client::worker::{GROUP, OTHER, PARTITIONS};
use crate::ctx::Ctx;
use crate::dice::Dice;
use crate::invariants::data::on_loss;
use crate::policies::{Detector, Planner};
use crate::seen::Event;

/// Returns the configuration of a world's partition map. Its delays are short, so that all of them
/// end within the world.
pub(super) fn map_config(seed: u64) -> MapConfig {
    let mut dice = Dice::new(seed, "map");
    MapConfig {
        replicas: dice.pick(&[1, 1, 2, 3]).copied().unwrap_or(1),
        policy: random_policy(&mut dice, ranges::reshapes(seed)),
        readiness: dice.chance(600),
        offline_delay_ms: dice.pick(&[0, 1_500, 3_000]).copied().unwrap_or(0),
        prepare_timeout_ms: 2_500,
        revoke_timeout_ms: dice.pick(&[200, 1_500]).copied().unwrap_or(200),
        min_residence_ms: dice.pick(&[0, 0, 1_000]).copied().unwrap_or(0),
        moves_in_flight_max: dice.pick(&[1, 3, 100]).copied().unwrap_or(3),
        member_moves_in_flight_max: dice.pick(&[1, 100]).copied().unwrap_or(100),
        balance_per_minute: dice.pick(&[20, 1_000]).copied().unwrap_or(20),
        ..MapConfig::default()
    }
}

/// Returns the partitions with which a world's map begins.
pub(super) fn layout(seed: u64) -> Layout {
    match Dice::new(seed, "layout").chance(500) {
        true => Layout::Ranges(PARTITIONS),
        false => Layout::Names((0..PARTITIONS).map(|name| format!("n{name}")).collect()),
    }
}

/// Returns one or two names of partitions, which may not exist.
fn random_names(dice: &mut Dice) -> Vec<String> {
    let count = if dice.chance(200) { 2 } else { 1 };
    let name = |_| format!("n{}", dice.below(u64::from(PARTITIONS) + 2));
    (0..count).map(name).collect()
}

fn random_detector(dice: &mut Dice) -> Digest {
    let detector = dice.pick(&Detector::ALL).copied();
    detector.unwrap_or(Detector::Foolish).digest()
}

fn random_policy(dice: &mut Dice, reshapes: bool) -> Option<PolicyConfig> {
    let planner = match dice.below(10) {
        _ if reshapes && dice.chance(850) => Planner::RESHAPING[dice.weighted(&[3, 2, 2, 2])],
        0..3 => return None,
        3..7 => Planner::Sticky,
        7 => Planner::Nonsense,
        8 => Planner::OneForAll,
        _ => Planner::Random,
    };
    Some(PolicyConfig {
        digest: planner.digest(),
        configuration: String::new(),
    })
}

/// Returns the name of a member, which may not exist.
fn random_member(dice: &mut Dice) -> String {
    format!("w{}-{}", dice.below(4), dice.below(2))
}

fn set_on_loss(on_loss: OnLoss) -> Operation {
    let group = GROUP.to_owned();
    KernelOperation::SetOnLoss(SetOnLoss { group, on_loss }).into()
}

impl Client {
    /// Returns a partition with a token that this session was given, or that an earlier session
    /// had.
    pub(super) fn random_partition_token(&mut self, place: usize) -> Option<(PartitionId, Zxid)> {
        let dice = &mut self.workload.dice;
        let stale = dice.pick(&self.workload.stale_owners).copied();
        let worker = self.sessions[place].worker.as_ref();
        let tokens: Vec<_> = worker.map_or_else(Vec::new, |worker| worker.tokens().collect());
        let held = dice.pick(&tokens).copied();
        match dice.chance(300) {
            true => stale.or(held),
            false => held.or(stale),
        }
    }

    /// Submits a request of an operator or a member concerning the map.
    pub(super) fn ask_map(&mut self, ctx: &mut Ctx, place: usize) {
        let dice = &mut self.workload.dice;
        let mut partition = PartitionId(dice.below(u64::from(PARTITIONS) + 4) as u32);
        if self.workload.reshapes && dice.chance(500) {
            partition = dice
                .pick(&ctx.checks.oracle.maps.ranges())
                .map_or(partition, |it| it.0);
        }
        let mut group = GROUP;
        let operation = match dice.below(100) {
            0..35 => MapOperation::Move {
                partition,
                members: (0..dice.between(1, u64::from(self.workload.map.replicas)))
                    .map(|_| random_member(dice))
                    .collect(),
            },
            35..45 => MapOperation::CancelMove { partition },
            45..50 => MapOperation::Split { partition },
            50..62 => MapOperation::Permit {
                members: vec![random_member(dice)],
                ttl_ms: dice.between(1, 8_000),
            },
            62..66 => {
                group = dice.pick(&[GROUP, OTHER, OTHER]).copied().unwrap_or(GROUP);
                MapOperation::Freeze {
                    frozen: dice.chance(300),
                }
            }
            66..74 => {
                self.workload.map.policy = random_policy(dice, self.workload.reshapes);
                let config = self.workload.map.clone();
                MapOperation::Configure { config }
            }
            74..84 => MapOperation::Approve,
            84..89 => return self.ask_drain(place),
            89..92 => return self.report_health(place),
            92..94 => return self.leave_group(ctx, place),
            94 => MapOperation::Plan {
                policy: random_policy(dice, self.workload.reshapes),
            },
            95 => MapOperation::Label {
                partitions: vec![partition],
                label: dice
                    .pick(&["", "a"])
                    .map_or_else(String::new, |of| (*of).to_owned()),
            },
            96..98 => return self.ask_detectors(place),
            _ => return self.report_again(ctx, place),
        };
        let operation = Operation::Map {
            group: group.to_owned(),
            operation,
        };
        self.sessions[place].ask(operation, Vec::new(), Purpose::Plain);
    }

    /// Adds, drops, splits or merges partitions, or changes for how long moves wait and members stay.
    pub(super) fn ask_change(&mut self, ctx: &Ctx, place: usize) {
        let (dice, map) = (&mut self.workload.dice, &mut self.workload.map);
        let group = GROUP.to_owned();
        let operation = match dice.below(10) {
            0..7 if self.workload.reshapes => match ranges::request(dice, &ctx.checks.oracle) {
                Some(operation) => operation,
                None => return,
            },
            0..5 => {
                let names = random_names(dice).into_iter();
                let partitions = names.map(NewPartition::named).collect();
                KernelOperation::AddPartitions(AddPartitions { group, partitions }).into()
            }
            5..7 => {
                let names = random_names(dice);
                KernelOperation::DropPartitions(DropPartitions { group, names }).into()
            }
            7 => {
                map.readiness ^= dice.chance(300);
                map.prepare_timeout_ms = dice.between(1_500, 3_000);
                map.revoke_timeout_ms = dice.between(1, 1_500);
                map.offline_delay_ms = dice.between(0, 3_000);
                let config = map.clone();
                let operation = MapOperation::Configure { config };
                Operation::Map { group, operation }
            }
            _ => {
                let mut config = GroupConfig::default();
                config.retention_ms = dice
                    .pick(&[Some(0), Some(0), Some(1_000), None])
                    .copied()
                    .flatten();
                KernelOperation::ConfigureGroup(ConfigureGroup { group, config }).into()
            }
        };
        self.sessions[place].ask(operation, Vec::new(), Purpose::Plain);
    }

    /// Changes whether the map waits for lost data, or accepts the loss of some partitions.
    pub(super) fn ask_loss(&mut self, ctx: &Ctx, place: usize) {
        let dice = &mut self.workload.dice;
        let operation = if dice.chance(150) && ctx.now < ctx.exchanges.calm_at {
            set_on_loss(dice.one_of(&[OnLoss::Continue, OnLoss::Wait]))
        } else {
            let all = ctx.checks.oracle.maps.now.keys().copied();
            let (group, partitions) =
                (GROUP.to_owned(), all.filter(|_| dice.chance(150)).collect());
            KernelOperation::AcceptLoss(AcceptLoss {
                group,
                partitions,
                seen: Zxid(u64::MAX),
            })
            .into()
        };
        self.sessions[place].ask(operation, Vec::new(), Purpose::Plain);
    }

    /// Lets the map continue after the last fault, because some members never return.
    pub(super) fn end_waits_for_data(&mut self, ctx: &Ctx, place: usize) {
        if ctx.now >= ctx.exchanges.calm_at && on_loss(&ctx.checks.oracle) == OnLoss::Wait {
            self.sessions[place].ask(set_on_loss(OnLoss::Continue), Vec::new(), Purpose::Plain);
        }
    }

    fn ask_detectors(&mut self, place: usize) {
        let dice = &mut self.workload.dice;
        let choice = PolicyConfig {
            digest: random_detector(dice),
            configuration: String::new(),
        };
        let operation = match dice.chance(500) {
            true => Operation::CheckPolicy { choice },
            false => Operation::SetDetector {
                group: dice
                    .pick(&["", GROUP])
                    .map_or_else(String::new, |of| (*of).to_owned()),
                choice: dice.chance(800).then_some(choice),
            },
        };
        self.sessions[place].ask(operation, Vec::new(), Purpose::Plain);
    }

    fn ask_drain(&mut self, place: usize) {
        let dice = &mut self.workload.dice;
        let operation = Operation::Group {
            group: GROUP.to_owned(),
            member: random_member(dice),
            operation: GroupOperation::Drain {
                drain: dice.chance(400),
            },
        };
        self.sessions[place].ask(operation, Vec::new(), Purpose::Plain);
    }

    /// Leaves the group. The member stops using its partitions immediately, and may join again
    /// later.
    fn leave_group(&mut self, ctx: &mut Ctx, place: usize) {
        let session = &mut self.sessions[place];
        let worker = session.worker.as_ref();
        let Some((worker, incarnation)) = worker.and_then(|of| Some((of, of.incarnation()?)))
        else {
            return;
        };
        let operation = Operation::Group {
            group: GROUP.to_owned(),
            member: worker.name.clone(),
            operation: GroupOperation::Leave,
        };
        ctx.seen.count(Event::MemberLeft);
        session.ask(operation, Vec::new(), Purpose::Leave(incarnation));
    }

    fn report_health(&mut self, place: usize) {
        let session = &mut self.sessions[place];
        let Some(worker) = &session.worker else {
            return;
        };
        let operation = Operation::Group {
            group: GROUP.to_owned(),
            member: worker.name.clone(),
            operation: GroupOperation::Report {
                healthy: self.workload.dice.chance(600),
                restart_delay_ms: None,
            },
        };
        session.ask(operation, Vec::new(), Purpose::Plain);
    }

    /// Repeats a report of a move that may have ended long ago (rule R36).
    fn report_again(&mut self, ctx: &Ctx, place: usize) {
        let session = &mut self.sessions[place];
        let Some(worker) = &mut session.worker else {
            return;
        };
        let Some(report) = self.workload.dice.pick(&worker.sent_reports).copied() else {
            return;
        };
        // The partition may have a newer token by now. With the old move, the report must still be
        // ignored.
        let report = match report {
            PartitionReport::Released {
                partition,
                movement,
                ..
            } => {
                let now = worker.tokens().find(|(of, _)| *of == partition);
                let Some((_, token)) = now else {
                    return;
                };
                PartitionReport::Released {
                    partition,
                    movement,
                    token,
                }
            }
            PartitionReport::Ready { partition, .. } => {
                // The move can still wait for this member, so the report must be true.
                worker.shelf.prepare(&ctx.checks.oracle, partition);
                report
            }
        };
        let operation = Operation::Map {
            group: GROUP.to_owned(),
            operation: MapOperation::Report {
                member: worker.name.clone(),
                reports: vec![report],
            },
        };
        session.ask(operation, Vec::new(), Purpose::Plain);
    }
}
