//! A model of Slicer's weighted-move algorithm (Adya and others, OSDI 2016, section 4.4.1), with its
//! constants. It is not Slicer.
//!
//! A key has one owner here, so the model lacks the moves that add and remove tasks of a slice. It
//! adjusts whenever the kernel asks about new loads, and changes a slice only once in an adjustment.

use folkmoot_sdk::rebalancer::prelude::*;
use folkmoot_sdk::rebalancer::{HashRange, MoveState};

use crate::rebalancing::Planner;

/// The mean numbers of slices of a task down to which slices merge, and up to which they split.
const SLICES_MIN: usize = 50;
pub(super) const SLICES_MAX: usize = 150;
/// The parts of all keys that the merges and the moves of an adjustment can move.
const MERGE_CHURN: f64 = 0.01;
const MOVE_CHURN: f64 = 0.09;
/// The time between two adjustments. The kernel also asks in between, with the same loads.
const PERIOD_MS: u64 = 10_000;

/// Returns the model. It moves slices only if the hottest task has more than `tolerated` times the mean.
pub(super) fn model(tolerated: f64) -> Box<Planner<'static>> {
    let mut next_ms = 0;
    Box::new(move |input| {
        let (mut plan, now_ms) = (Plan::new(), input.request.now_ms);
        if now_ms >= next_ms
            && let Some(mut job) = Job::read(input)
        {
            next_ms = now_ms + PERIOD_MS;
            job.merge(&mut plan);
            if job.highest() * job.tasks.len() as f64 > tolerated * job.total {
                job.shift(&mut plan);
            }
            job.split(&mut plan);
        }
        plan.again_ms = Some(next_ms.saturating_sub(now_ms));
        Ok(plan)
    })
}

struct Slice {
    row: PartitionRow,
    range: HashRange,
    load: f64,
    task: MemberRow,
    is_free: bool,
}

struct Job {
    /// In the order of hashes.
    slices: Vec<Slice>,
    tasks: Each<MemberRow, f64>,
    total: f64,
}

impl Job {
    fn read(input: &Input) -> Option<Self> {
        let draft = Draft::keep(input);
        let (mut slices, mut tasks) = (Vec::new(), Each::filled(input.members().len(), 0.0));
        for (range, row) in input.ranges() {
            let (load, task) = (input.spec(row).load?.value, draft.owner_of(row)?);
            let moves = input
                .moves()
                .iter()
                .any(|it| it.partition == row && it.state == MoveState::UnderWay);
            let is_free = !moves && !input.partition_details(row).merging;
            tasks[task] += load;
            slices.push(Slice {
                row,
                range,
                load,
                task,
                is_free,
            });
        }
        Some(Self {
            total: tasks.values().iter().sum(),
            slices,
            tasks,
        })
    }

    fn highest(&self) -> f64 {
        self.tasks.values().iter().copied().fold(0.0, f64::max)
    }

    /// Merges neighbours that are together colder than the mean slice, unless that makes a task the hottest.
    fn merge(&mut self, plan: &mut Plan) {
        let (count, highest, mut churn) = (self.slices.len(), self.highest(), 0.0);
        for at in 1..count {
            let Some([one, other]) = self.slices.get_mut(at - 1..=at) else {
                continue;
            };
            let (moved, kept) = if one.range.width() <= other.range.width() {
                (one, other)
            } else {
                (other, one)
            };
            let stays = moved.task == kept.task;
            let cost = if stays { 0.0 } else { moved.range.width() };
            if count - plan.merges().len() > SLICES_MIN * self.tasks.len()
                && moved.is_free
                && kept.is_free
                && moved.load + kept.load < self.total / count as f64
                && (stays || self.tasks[kept.task] + moved.load <= highest)
                && churn + cost <= MERGE_CHURN
            {
                churn += cost;
                self.tasks[moved.task] -= moved.load;
                self.tasks[kept.task] += moved.load;
                (moved.is_free, kept.is_free) = (false, false);
                plan.merge(moved.row, kept.row, "cold");
            }
        }
    }

    /// Moves slices from the hottest task to the coldest one. The weight of a move is the reduction of
    /// their imbalance, divided by the keys that it moves.
    fn shift(&mut self, plan: &mut Plan) {
        let mut churn = 0.0;
        while let Some(hot) = self
            .tasks
            .rows()
            .max_by(|a, b| self.tasks[*a].total_cmp(&self.tasks[*b]))
            && let Some(cold) = self
                .tasks
                .rows()
                .min_by(|a, b| self.tasks[*a].total_cmp(&self.tasks[*b]))
        {
            let gap = self.tasks[hot] - self.tasks[cold];
            let weight = |it: &Slice| it.load.min(gap - it.load) / it.range.width();
            let own = self
                .slices
                .iter_mut()
                .filter(|it| it.is_free && it.task == hot);
            let useful =
                own.filter(|it| weight(it) > 0.0 && churn + it.range.width() <= MOVE_CHURN);
            let Some(best) = useful.max_by(|a, b| weight(a).total_cmp(&weight(b))) else {
                return;
            };
            churn += best.range.width();
            self.tasks[hot] -= best.load;
            self.tasks[cold] += best.load;
            best.is_free = false;
            plan.assign(best.row, &[cold], 0, "highest weight");
        }
    }

    /// Halves the slices that are at least twice as hot as the mean slice, the hottest first.
    fn split(&self, plan: &mut Plan) {
        let least = 2.0 * self.total / self.slices.len() as f64;
        let is_hot = |it: &&Slice| it.is_free && it.load >= least && it.range.first < it.range.last;
        let mut hot = Vec::from_iter(self.slices.iter().filter(is_hot));
        hot.sort_by(|a, b| b.load.total_cmp(&a.load));
        hot.truncate((SLICES_MAX * self.tasks.len()).saturating_sub(self.slices.len()));
        for Slice { row, range, .. } in hot {
            plan.split(*row, &[range.first.midpoint(range.last) + 1], "hot");
        }
    }
}
