//! The members of a map. Any of them can become the source of a replica, and a difference repeats none.

use std::collections::BTreeSet;
use std::sync::Arc;

use folkmoot_proto::Zxid;
use folkmoot_proto::partition::{MemberIndex, Owner, RoutedMember};

use crate::Source;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Entry {
    index: MemberIndex,
    /// `None` unless the member is alive.
    pub(crate) incarnation: Option<Zxid>,
    pub(crate) id: String,
    pub(crate) address: String,
}

/// The entries of all rosters of a relay. Without it, each member's session would copy each member's texts.
#[derive(Debug, Default)]
pub(crate) struct Entries {
    shared: BTreeSet<Arc<Entry>>,
    /// The size at which the unused ones are removed.
    sweep_at: usize,
}

impl Entries {
    fn share(&mut self, entry: Entry) -> Arc<Entry> {
        if let Some(shared) = self.shared.get(&entry) {
            return Arc::clone(shared);
        }
        if self.shared.len() >= self.sweep_at {
            self.shared.retain(|it| Arc::strong_count(it) > 1);
            self.sweep_at = 2 * self.shared.len();
        }
        let entry = Arc::new(entry);
        self.shared.insert(Arc::clone(&entry));
        entry
    }
}

/// The members in one copy of a map, ordered by index.
#[derive(Debug, Default)]
pub(crate) struct Roster(Vec<Arc<Entry>>);

impl Roster {
    pub(crate) fn bytes(&self) -> usize {
        size_of_val(self.0.as_slice())
    }

    pub(crate) fn put(&mut self, entries: &mut Entries, member: RoutedMember) {
        let entry = entries.share(Entry {
            index: member.member,
            incarnation: member.incarnation,
            id: member.id,
            address: member.address,
        });
        let place = self.0.partition_point(|it| it.index < entry.index);
        match self.0.get_mut(place).filter(|it| it.index == entry.index) {
            Some(former) => *former = entry,
            None => self.0.insert(place, entry),
        }
    }

    pub(crate) fn get(&self, index: MemberIndex) -> Option<&Entry> {
        let place = self.0.binary_search_by_key(&index, |it| it.index).ok()?;
        self.0.get(place).map(Arc::as_ref)
    }

    /// Returns a recorded owner as a source, unless its incarnation has ended (rule R33).
    pub(crate) fn source(&self, owner: Owner) -> Option<Source> {
        let entry = self.get(owner.member)?;
        (entry.incarnation == Some(owner.incarnation)).then(|| Source {
            member: entry.id.clone(),
            address: entry.address.clone(),
            token: owner.token,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rosters_share_their_entries_and_former_ones_are_freed() {
        let (mut entries, mut rosters) = <(Entries, [Roster; 2])>::default();
        for join in 0..100 {
            for roster in &mut rosters {
                let member = RoutedMember {
                    member: MemberIndex(0),
                    id: "a".to_owned(),
                    incarnation: Some(Zxid(join)),
                    address: String::new(),
                    zone: String::new(),
                };
                roster.put(&mut entries, member);
            }
        }
        assert!(Arc::ptr_eq(&rosters[0].0[0], &rosters[1].0[0]));
        assert_eq!(entries.shared.len(), 2);
    }
}
