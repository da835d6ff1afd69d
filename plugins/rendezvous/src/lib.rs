//! The standard policy `rendezvous`: weighted highest-random-weight hashing.
//!
//! Each partition goes to the members for which a hash of both is the highest (Thaler and
//! Ravishankar, 1998), weighted by capacity with the logarithmic method (Mosko and Schinnar). The
//! location of a partition thus depends only on the available members: anyone can compute it, and a
//! member that joins or leaves moves only its own share. The distribution is only as even as chance
//! makes it.

use core::cmp::Ordering;

use folkmoot_sdk::rebalancer::prelude::*;

/// Weighted highest-random-weight hashing. It takes no configuration.
#[derive(Clone, Copy, Debug, Default)]
pub struct Rendezvous;

impl Rebalancer for Rendezvous {
    fn describe() -> PolicyDescription {
        let summary = "Assigns each partition to the members with the highest hashes for it.";
        PolicyDescription::new("rendezvous", env!("CARGO_PKG_VERSION"), summary)
            .needs("partitions.key")
            .needs("members.key")
    }

    fn plan(&self, input: &Input) -> Result<Plan, Rejection> {
        let mut draft = match input.request.mode {
            Mode::Full => Draft::from_scratch(input),
            Mode::Place => Draft::keep(input),
        };
        let ranking = Ranking::new(input);
        let mut scores = Vec::new();
        for partition in input.partitions() {
            if draft.lacks(partition.row) {
                ranking.score(&partition, &mut scores);
                place(&mut draft, partition.row, &scores);
                draft.settle_owner(partition.row);
            }
        }
        Ok(draft.into_plan("highest hash"))
    }
}

folkmoot_sdk::export_rebalancer!(Rendezvous);

/// A member and its score for a partition.
type Scored = (f64, MemberRow);

/// The members that can hold partitions, with their weights.
struct Ranking {
    members: Vec<(MemberRow, u64, f64)>,
    weighted: bool,
}

impl Ranking {
    fn new(input: &Input) -> Self {
        let present =
            |member: &Member| member.liveness != Liveness::Gone && member.intent != Intent::Drain;
        let members: Vec<(MemberRow, &Member)> = input
            .members()
            .iter()
            .filter(|(_, it)| present(it))
            .collect();
        let weighted = members.iter().all(|(_, it)| it.capacity[0] != u64::MAX);
        let weight = |member: &Member| {
            if weighted {
                member.capacity[0] as f64
            } else {
                1.0
            }
        };
        let members = members.iter().filter(|(_, member)| weight(member) > 0.0);
        Self {
            members: members
                .map(|(row, member)| (*row, member.key, weight(member)))
                .collect(),
            weighted,
        }
    }

    /// Computes the score of each member for a partition. Higher is better.
    fn score(&self, partition: &Partition, scores: &mut Vec<Scored>) {
        scores.clear();
        scores.extend(self.members.iter().map(|(row, key, weight)| {
            // 53 bits, above 0 and below 1.
            let hash = ((mix(partition.key, *key) >> 11) as f64 + 0.5) / (1_u64 << 53) as f64;
            let score = if self.weighted {
                -weight / hash.ln()
            } else {
                hash
            };
            (score, *row)
        }));
    }
}

/// Assigns the partition to the eligible members with the highest scores. Members that are absent
/// or cordoned keep it if they have it.
fn place(draft: &mut Draft, partition: PartitionRow, scores: &[Scored]) {
    let mut after: Option<Scored> = None;
    while draft.lacks(partition) {
        let left = scores
            .iter()
            .filter(|it| after.is_none_or(|after| order(it, &after).is_lt()));
        let Some(best) = left.max_by(|a, b| order(a, b)).copied() else {
            return;
        };
        if draft.can_place(partition, best.1) {
            draft.place(partition, best.1);
        } else {
            draft.retain(partition, best.1);
        }
        after = Some(best);
    }
}

fn order(a: &Scored, b: &Scored) -> Ordering {
    a.0.total_cmp(&b.0).then(b.1.cmp(&a.1))
}
