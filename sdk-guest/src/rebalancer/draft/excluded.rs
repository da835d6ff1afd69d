//! Replicas that only the policy's own restriction excludes.

use super::{
    Draft, Each, Intent, Liveness, MemberRow, NOBODY, Partition, Weights, allows, has_room,
};

impl Draft<'_> {
    /// Keeps excluded replicas that have no replacement, and returns whether there are any. They can
    /// exceed a capacity, because the policy may have given their room to new replicas.
    #[inline]
    pub(super) fn keep_excluded(&mut self, partition: &Partition) -> bool {
        let (input, row) = (self.input, partition.row);
        let before = self.members_of(row).len();
        // Without any suitable member, the partition stays as it is, and is reported as unplaced.
        if before == 0 || !self.lacks(row) {
            return false;
        }
        let is_live = |member: &MemberRow| input.members()[*member].liveness == Liveness::Live;
        let suitable = self.members_of(row).iter().copied().find(is_live);
        let mut excluded = Vec::from_iter(partition.replicas.iter().filter(|replica| {
            is_live(&replica.member)
                && allows(input.allowed_by_kernel(row), replica.member)
                && !allows(input.allowed(row), replica.member)
        }));
        excluded.sort_by_key(|replica| {
            let drains = input.members()[replica.member].intent == Intent::Drain;
            (
                drains,
                !replica.ready,
                Some(replica.member) != partition.owner(),
            )
        });
        for member in excluded.into_iter().map(|replica| replica.member) {
            let max = input.members()[member].max;
            if self.lacks(row)
                && max.is_none_or(|max| self.held[member].count < max)
                && self.has_zone_open(row, input.zone(member), NOBODY)
            {
                self.add(row, member);
            }
        }
        let has_kept = self.members_of(row).len() > before;
        if has_kept {
            match suitable {
                Some(member) => self.make_owner(row, member),
                None => self.settle_owner(row),
            }
        }
        has_kept
    }

    /// Moves a new replica on from a member that only looked empty. Returns false if no other one has room
    /// beside the weights that are `staying`.
    pub(super) fn divert(
        &mut self,
        partition: &Partition,
        from: MemberRow,
        staying: &Each<MemberRow, Weights>,
    ) -> bool {
        let members = self.input.members();
        let fits = |to: &MemberRow| {
            let mut weights = staying[*to];
            for (sum, weight) in weights.iter_mut().zip(&partition.weights) {
                *sum = sum.saturating_add(*weight);
            }
            self.can_move(partition.row, from, *to)
                && has_room(&members[*to].capacity, &self.held[*to].weights, &weights)
        };
        let is_new = |to| partition.replicas.iter().all(|it| it.member != to);
        let to = members.rows().filter(fits);
        let to = to.min_by_key(|to| (is_new(*to), self.held[*to].count));
        to.map(|to| self.shift(partition.row, from, to)).is_some()
    }
}
