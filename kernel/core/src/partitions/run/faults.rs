//! The members that have failed during a transaction of steps, and the owners whose copies were too slow
//! (rule R41).

use std::collections::BTreeMap;

use folkmoot_proto::partition::{MapRecord, MemberIndex};

use crate::transaction::TransactionBuilder;
use crate::transaction::failures::Failure;
use crate::transaction::groups::{record_failure, record_slow_source};

#[derive(Default)]
pub(super) struct Faults {
    /// The members that have failed, each with the number of its moves in progress.
    failed: BTreeMap<MemberIndex, (Failure, usize)>,
    /// For each owner, the number of its moves in progress, and a late member of each one that has timed out.
    late: BTreeMap<MemberIndex, (usize, Vec<MemberIndex>)>,
}

impl Faults {
    pub(super) fn blame(&mut self, member: MemberIndex, failure: Failure, moves: usize) {
        self.failed.entry(member).or_insert((failure, moves));
    }

    pub(super) fn timed_out(&mut self, owner: MemberIndex, moves: usize, late: MemberIndex) {
        let (_, members) = self.late.entry(owner).or_insert((moves, Vec::new()));
        members.push(late);
    }

    /// Writes the members' records. A fault that does not fit counts the next time.
    pub(super) fn record(&self, draft: &mut TransactionBuilder, map: &MapRecord) {
        let named = |it: &MemberIndex| Some((&*map.group, &**map.members.get(it.0 as usize)?));
        // An owner is the bottleneck if it sends more copies than any of the late members receives.
        let sources = self.late.iter().filter(|(_, (_, late))| {
            let mut receivers = late.iter().filter_map(|it| self.failed.get(it));
            receivers.all(|(_, moves)| *moves < late.len())
        });
        let _ = draft.as_far_as_fits(sources, |draft, (owner, (moves, _))| {
            named(owner).map_or(Ok(()), |it| record_slow_source(draft, it, *moves))
        });
        let _ = draft.as_far_as_fits(&self.failed, |draft, (member, failure)| {
            named(member).map_or(Ok(()), |it| record_failure(draft, it, *failure))
        });
    }
}
