//! The policies to compare: the standard ones, and models of other systems.
//!
//! The models follow the published descriptions of these systems, as far as they determine movement
//! and balance. They are not the systems themselves. All policies run with the same delay and
//! budget.

use core::cmp::Reverse;
use std::collections::BTreeMap;

use folkmoot_bounded_load::BoundedLoad;
use folkmoot_load_aware::LoadAware;
use folkmoot_rendezvous::Rendezvous;
use folkmoot_sdk::rebalancer::prelude::*;
use folkmoot_sticky_balanced::StickyBalanced;

use super::bound::{stays, takers};

pub type Policy = fn(&Input) -> Result<Plan, Rejection>;

/// The standard policies and the models, by name.
pub const POLICIES: [(&str, Policy); 8] = [
    ("sticky-balanced", |input| {
        StickyBalanced::default().plan(input)
    }),
    ("rendezvous", |input| Rendezvous.plan(input)),
    ("bounded-load", |input| BoundedLoad::default().plan(input)),
    ("load-aware", |input| LoadAware::default().plan(input)),
    ("helix-crushed", |input| Ok(crushed(input))),
    ("helix-waged", |input| Ok(waged(input))),
    ("kafka-uniform", |input| Ok(uniform(input))),
    ("orphans-only", |input| Ok(orphans_only(input))),
];

/// Helix's CRUSHED: CRUSH, here with straw2 over zones and members, followed by "card dealing", in
/// which members above their share pass partitions on to the next member in the partition's order.
/// It ignores the current placement, except for members that are absent within the delay.
fn crushed(input: &Input) -> Plan {
    let mut draft = Draft::from_scratch(input);
    let (least, spare) = share(input);
    let share = least + spare.min(1);
    for bounded in [true, false] {
        for partition in input.partitions() {
            let mut order: Vec<MemberRow> = input.members().rows().collect();
            order.sort_by_key(|row| Reverse(mix(partition.key, input.members()[*row].key)));
            for member in order {
                if !draft.lacks(partition.row) {
                    break;
                }
                if bounded && draft.held(member).count >= share {
                    continue;
                }
                if draft.can_place(partition.row, member) {
                    draft.place(partition.row, member);
                } else {
                    draft.retain(partition.row, member);
                }
            }
        }
    }
    for partition in input.partitions() {
        draft.settle_owner(partition.row);
    }
    draft.into_plan("dealt")
}

/// Helix's WAGED: assigns the partitions one by one, the heaviest first, to the member with the
/// best score. The score combines balance of weight, balance of count, and a bonus for the current
/// member.
fn waged(input: &Input) -> Plan {
    let mut draft = Draft::from_scratch(input);
    let takers = takers(input).len().max(1) as f64;
    let weight = |partition: &Partition| partition.weights[0] * u64::from(partition.copies);
    let total: u64 = input.partitions().map(|it| weight(&it)).sum();
    let count: u32 = input.partitions().map(|it| it.copies).sum();
    let (mean_weight, mean_count) = (total as f64 / takers, f64::from(count) / takers);
    let mut order: Vec<Partition> = input.partitions().collect();
    order.sort_by_key(|partition| (Reverse(partition.weights[0]), partition.key));
    for partition in order {
        for replica in partition.replicas {
            // A replica of an absent member can be kept, but not placed again.
            if !input.members()[replica.member].takes() {
                draft.retain(partition.row, replica.member);
            }
        }
        while draft.lacks(partition.row) {
            let score = |row: MemberRow| {
                let held = draft.held(row);
                let had = partition.replicas.iter().any(|it| it.member == row);
                let weight = (held.weights[0] + partition.weights[0]) as f64 / mean_weight;
                let count = f64::from(held.count + 1) / mean_count;
                2.0 * f64::from(u8::from(had)) + 6.0 * room(weight) + room(count)
            };
            let candidates = draft.candidates(partition.row);
            let best = candidates.max_by(|a, b| score(*a).total_cmp(&score(*b)).then(b.cmp(a)));
            let Some(best) = best else { break };
            draft.place(partition.row, best);
        }
        draft.settle_owner(partition.row);
    }
    draft.into_plan("scored")
}

/// A sigmoid: almost 1 well below the mean, and almost 0 well above it.
fn room(used: f64) -> f64 {
    0.5 - 0.5 * (8.0 * (used - 1.0)).tanh()
}

/// Kafka's uniform assignor with static membership (KIP-848, KIP-345): members above their share
/// give up their last partitions, which are then distributed. It ignores zones and weights.
fn uniform(input: &Input) -> Plan {
    let (least, mut spare) = share(input);
    let members = input.members().iter().filter(|(_, it)| stays(it));
    let mut held: BTreeMap<MemberRow, u32> = members.map(|(row, _)| (row, 0)).collect();
    let mut targets: Vec<Vec<MemberRow>> = Vec::new();
    for partition in input.partitions() {
        let mut kept = Vec::new();
        for replica in partition.replicas {
            let Some(held) = held.get_mut(&replica.member) else {
                continue;
            };
            let extra = *held == least && spare > 0;
            if *held < least || extra {
                spare -= u32::from(extra);
                *held += 1;
                kept.push(replica.member);
            }
        }
        targets.push(kept);
    }
    let mut plan = Plan::new();
    for (partition, target) in input.partitions().zip(&mut targets) {
        while target.len() < partition.copies as usize {
            let free = held.iter().filter(|(row, _)| !target.contains(row));
            let free = free.filter(|(row, _)| input.members()[**row].takes());
            let Some(row) = free
                .min_by_key(|(row, held)| (**held, **row))
                .map(|it| *it.0)
            else {
                plan.leave_unplaced(partition.row, 1, "no member is available");
                break;
            };
            *held.entry(row).or_default() += 1;
            target.push(row);
        }
        let before = partition.replicas;
        let same =
            target.len() == before.len() && before.iter().all(|it| target.contains(&it.member));
        if !same && !target.is_empty() {
            plan.assign(partition.row, target, 0, "dealt");
        }
    }
    plan
}

/// Assigns partitions without a place to the members with the least weight, and moves nothing else.
fn orphans_only(input: &Input) -> Plan {
    let mut draft = Draft::keep(input);
    for partition in input.partitions() {
        while draft.lacks(partition.row) {
            let candidates = draft.candidates(partition.row);
            let Some(member) = candidates.min_by_key(|row| draft.held(*row).weights[0]) else {
                break;
            };
            draft.place(partition.row, member);
        }
    }
    draft.into_plan("it had no replica")
}

/// Returns the equal share of a member, rounded down, and the number of replicas that remain.
fn share(input: &Input) -> (u32, u32) {
    let members = input.members().values().iter();
    let members = members.filter(|it| stays(it)).count().max(1) as u32;
    let replicas: u32 = input.partitions().map(|it| it.copies).sum();
    (replicas / members, replicas % members)
}

/// Returns the item of [`POLICIES`] with this name.
#[cfg(test)]
pub(super) fn policy(name: &str) -> (&'static str, Policy) {
    let mut policies = POLICIES.into_iter();
    policies.find(|(known, _)| *known == name).unwrap()
}
