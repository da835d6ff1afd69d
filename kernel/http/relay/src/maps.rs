//! The partitions of a session's members.
//!
//! The session watches the map on its own stream, like the Rust client, so that the position in an
//! acknowledgement refers to this copy (rule R35). The copy has only the replicas of the
//! session's own members: a server can relay for thousands.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::Zxid;
use folkmoot_proto::partition::{FullBody, MapUpdate, MemberIndex};

use crate::beat::Standing;
use crate::replicas::Replicas;
use crate::roster::{Entries, Roster};
use crate::sync::Listed;
use crate::{Difference, Holding};

#[derive(Debug, Default)]
pub(crate) struct MapCopy {
    /// The ids of the members whose replicas are kept.
    ids: BTreeSet<String>,
    /// The ids of the members that want the followers of their partitions.
    with_followers: BTreeSet<String>,
    /// Whether the first part of the whole map has arrived.
    has_begun: bool,
    /// The last transaction that the copy reflects; zero until the whole map has arrived.
    through: Zxid,
    /// Whether further parts of a difference follow. Until then, a range can lack its successor.
    is_partial: bool,
    layout: Zxid,
    min_replicas: Option<u32>,
    roster: Roster,
    /// The replicas of those members, in any incarnation. A join does not send their records again.
    held: BTreeMap<MemberIndex, Replicas>,
    refusal: Option<String>,
}

impl MapCopy {
    /// Keeps the replicas of these members. Returns whether the whole map must be requested.
    pub(crate) fn follow(&mut self, ids: BTreeSet<String>) -> bool {
        let is_new = self.refusal.is_some() || !ids.is_subset(&self.ids);
        if is_new {
            self.clear();
            self.ids = ids;
        }
        is_new
    }

    /// Sets which members want their followers. After a change, [`Self::follow`] requests the whole map, because
    /// the copy has no replicas of others.
    pub(crate) fn choose_followers(&mut self, wanted: &BTreeMap<&str, bool>) {
        let is_changed = |(id, wants): (&&str, &bool)| self.with_followers.contains(*id) != *wants;
        if wanted.iter().any(is_changed) {
            self.clear();
            let ids = wanted.iter().filter(|(_, wants)| **wants);
            self.with_followers = ids.map(|(id, _)| (*id).to_owned()).collect();
        }
    }

    /// Keeps the choice of followers, because a heartbeat can request the map again without making it.
    fn clear(&mut self) {
        *self = Self {
            with_followers: std::mem::take(&mut self.with_followers),
            ..Self::default()
        };
    }

    pub(crate) fn bytes(&self) -> usize {
        self.held.values().map(Replicas::bytes).sum::<usize>() + self.roster.bytes()
    }

    pub(crate) fn refuse(&mut self, reason: String) {
        self.clear();
        self.refusal = Some(reason);
    }

    pub(crate) fn apply(
        &mut self,
        entries: &mut Entries,
        update: &MapUpdate,
    ) -> Result<(), String> {
        match update.base {
            None => {
                self.has_begun = true;
                self.roster = Roster::default();
                self.held.clear();
                self.min_replicas = None;
            }
            // The update precedes the whole map that was requested since.
            Some(_) if !self.has_begun => return Ok(()),
            Some(base) if base == self.through && base <= update.through => {}
            Some(_) => return Err(format!("the map of {} has a gap", update.group)),
        }
        let (body, removed) = update
            .decode::<FullBody>()
            .map_err(|error| format!("cannot decode the map of {}: {error}", update.group))?;
        (self.through, self.layout) = (update.through, body.layout);
        self.is_partial = update.base == Some(update.through) && !body.partitions.is_empty();
        if let Some(record) = &body.map {
            self.min_replicas = Some(record.min_replicas());
        }
        let has_members = !body.members.is_empty();
        for member in body.members {
            if self.ids.contains(&member.id) {
                let new = || Replicas::new(self.with_followers.contains(&member.id));
                self.held.entry(member.member).or_insert_with(new);
            } else {
                self.held.remove(&member.member);
            }
            self.roster.put(entries, member);
        }
        let removed = removed.unwrap_or_default();
        for (&member, held) in &mut self.held {
            held.apply(
                member,
                (&removed, &body.partitions),
                &self.roster,
                has_members,
            );
        }
        Ok(())
    }

    pub(crate) fn through(&self) -> Zxid {
        self.through
    }

    pub(crate) fn refusal(&self) -> Option<&str> {
        self.refusal.as_deref()
    }

    fn is_whole(&self, id: &str) -> bool {
        self.ids.contains(id) && self.through > Zxid::ZERO && !self.is_partial
    }

    /// Returns the live incarnation of a member and its replicas, if the map has the member.
    fn find(&self, id: &str) -> Option<(Option<Zxid>, &Replicas)> {
        self.held.iter().find_map(|(index, held)| {
            let entry = self.roster.get(*index).filter(|it| it.id == id)?;
            Some((entry.incarnation, held))
        })
    }

    /// Returns `None` until the copy is complete, and has the member's join and every revoke that precedes an
    /// acknowledgement with this position.
    pub(crate) fn standing(&self, id: &str, incarnation: Zxid, position: Zxid) -> Option<Standing> {
        // Without a map, a join causes no update.
        let has_join = self.through >= incarnation || self.layout == Zxid::ZERO;
        let has_reached = self.through >= position || mutation::is_on(Mutation::ListBeforePosition);
        if !(self.is_whole(id) && has_join && has_reached) {
            return None;
        }
        // With an empty list, the member would delete the data that its next incarnation needs. A map has
        // all live members.
        let is_missing = self
            .find(id)
            .is_none_or(|(live, _)| live != Some(incarnation));
        Some(match self.layout != Zxid::ZERO && is_missing {
            true => Standing::Gone,
            false => Standing::Current(incarnation),
        })
    }

    /// Identifies the present list of a member, once the copy is complete.
    pub(crate) fn listed(&self, id: &str) -> Option<Listed> {
        self.is_whole(id).then(|| Listed {
            layout: self.layout,
            sum: self.find(id).map_or(0, |(_, held)| held.sum()),
            min_replicas: self.min_replicas_for(id),
        })
    }

    fn min_replicas_for(&self, id: &str) -> Option<u32> {
        self.min_replicas
            .filter(|_| self.with_followers.contains(id))
    }

    /// Returns the changes in a member's partitions since an earlier list, or else all of them.
    pub(crate) fn difference(
        &self,
        id: &str,
        incarnation: Zxid,
        since: Option<Listed>,
    ) -> Difference {
        let none = Replicas::default();
        let held = self.find(id).map_or(&none, |(_, held)| held);
        let since = since.map(|it| it.sum);
        Difference {
            min_replicas: self.min_replicas_for(id),
            ..held.difference((self.layout, incarnation), since, &self.roster)
        }
    }

    pub(crate) fn holding(&self, id: &str, incarnation: Zxid) -> Holding {
        let all = self.difference(id, incarnation, None);
        Holding::Listed {
            incarnation,
            layout: all.layout,
            partitions: all.changed,
            idle: all.idle,
        }
    }
}
