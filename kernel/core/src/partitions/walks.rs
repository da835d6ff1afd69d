//! Visits of many partitions that continue over several turns (rule R68).

use std::collections::BTreeMap;

use folkmoot_proto::MapId;
use folkmoot_proto::partition::{MemberIndex, PartitionId, PartitionRecord};

use crate::state::View;

/// A visit of all partitions of a map, with the next id unless it has ended.
#[derive(Debug)]
pub(super) struct Walk(Option<PartitionId>);

impl Walk {
    pub(super) const START: Self = Self(Some(PartitionId(0)));
    pub(super) const END: Self = Self(None);

    pub(super) fn has_ended(&self) -> bool {
        self.0.is_none()
    }

    /// Returns up to `most` further partitions.
    pub(super) fn advance<'a>(
        &mut self,
        view: &'a impl View,
        map: MapId,
        most: usize,
    ) -> Vec<(PartitionId, &'a PartitionRecord)> {
        let Some(first) = self.0 else {
            return Vec::new();
        };
        let mut found = view.partitions_from(map, first, most + 1);
        self.0 = found.get(most).map(|(id, _)| *id);
        found.truncate(most);
        found
    }
}

/// The partitions that a controller must examine, and has not listed yet.
#[derive(Debug)]
pub(super) struct Unlisted {
    all: Walk,
    /// The next partition of each member that has changed.
    held: BTreeMap<MemberIndex, PartitionId>,
}

impl Unlisted {
    pub(super) fn all() -> Self {
        Self {
            all: Walk::START,
            held: BTreeMap::new(),
        }
    }

    pub(super) fn add_all(&mut self) {
        self.all = Walk::START;
    }

    pub(super) fn add_held_by(&mut self, member: MemberIndex) {
        self.held.insert(member, PartitionId(0));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.has_ended() && self.held.is_empty()
    }

    /// Takes up to `most` of them. Those of changed members come first, because they may lack an owner.
    pub(super) fn take(&mut self, view: &impl View, map: MapId, most: usize) -> Vec<PartitionId> {
        let mut taken = Vec::new();
        while taken.len() < most
            && let Some((member, first)) = self.held.pop_first()
        {
            taken.extend(view.held_from((map, member), first, most - taken.len() + 1));
            self.held
                .extend(taken.get(most).map(|next| (member, *next)));
            taken.truncate(most);
        }
        let others = self.all.advance(view, map, most - taken.len());
        taken.extend(others.into_iter().map(|(id, _)| id));
        taken
    }
}
