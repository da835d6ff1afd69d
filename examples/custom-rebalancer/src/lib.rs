//! A custom rebalancer. It fills up one member after the other, so that empty members can be shut
//! down. It also empties the last member when the others have room.
//!
//! The standard rebalancers spread partitions instead.

use core::cmp::Reverse;

use folkmoot_sdk::rebalancer::prelude::*;
use serde::Deserialize;
use serde_json::json;

/// Fills up the fullest members first. The struct is also the configuration.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct FillUp {
    /// The number of replicas for each member. By default, only its capacity is the limit.
    at_most: Option<u32>,
}

impl Rebalancer for FillUp {
    fn describe() -> PolicyDescription {
        let summary = "Fills up the fullest members first.";
        PolicyDescription::new("fill-up", env!("CARGO_PKG_VERSION"), summary).configured_by(json!({
            "type": "object",
            "properties": {"at_most": {"type": ["integer", "null"], "minimum": 0}},
            "additionalProperties": false,
        }))
    }

    fn configure(&mut self, bytes: &[u8]) -> Result<(), Rejection> {
        *self = configuration(bytes)?;
        Ok(())
    }

    fn plan(&self, input: &Input) -> Result<Plan, Rejection> {
        // Keep replicas where they are if possible, because moves are expensive.
        let mut draft = Draft::keep(input);
        for partition in input.partitions() {
            while draft.lacks(partition.row) {
                let count = |member: &MemberRow| draft.held(*member).count;
                let fits =
                    |member: &MemberRow| self.at_most.is_none_or(|most| count(member) < most);
                let fitting = draft.candidates(partition.row).filter(fits);
                let fullest = fitting.max_by_key(|member| (count(member), Reverse(*member)));
                // If all members are full, exceed the limit rather than lack a replica.
                let any = || draft.candidates(partition.row).min_by_key(count);
                let Some(member) = fullest.or_else(any) else {
                    break;
                };
                draft.place(partition.row, member);
            }
        }
        while let Some(smaller) = self.without_last_member(&draft) {
            draft = smaller;
        }
        Ok(draft.into_plan("the fullest member that has room"))
    }
}

impl FillUp {
    /// Moves all replicas of the emptiest member to others that are in use. Returns none if one does
    /// not fit, because moving only some would free no member.
    fn without_last_member<'a>(&self, draft: &Draft<'a>) -> Option<Draft<'a>> {
        let (input, mut draft) = (draft.input(), draft.clone());
        let takers = input
            .members()
            .rows()
            .filter(|it| input.members()[*it].takes());
        let mut used = Vec::from_iter(takers.filter(|it| draft.held(*it).count > 0));
        used.sort_by_key(|it| Reverse(draft.held(*it).count));
        let last = used.pop()?;
        for partition in input.partitions().map(|partition| partition.row) {
            if draft.members_of(partition).contains(&last) {
                let to = used.iter().copied().find(|to| {
                    self.at_most.is_none_or(|most| draft.held(*to).count < most)
                        && draft.can_move(partition, last, *to)
                })?;
                draft.shift(partition, last, to);
            }
        }
        Some(draft)
    }
}

folkmoot_sdk::export_rebalancer!(FillUp);
