//! The heartbeat of a request, and the leases in its response.
//!
//! The leader confirms heartbeats in rounds with pauses between them (rule R16). If each response waited for one, a
//! session could take only 20 steps a second. So a response to news has no lease, unless the client's is due.

use std::collections::BTreeMap;

use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::{Tick, Zxid};

use super::mark::Listed;
use super::{LINGER_MS, News, READ_AGAIN_MS, WishState, Wishes, review};
use crate::attached::Attached;
use crate::beat::{Beat, Confirmed, Standing};
use crate::maps::MapCopy;
use crate::{Failure, Interests, Member, Outbox, Terms, Unavailable};

/// The durations that move no deadline of a client.
const NO_TERMS: Terms = Terms {
    lease_ms: 0,
    jeopardy_ms: 0,
    next_ms: 0,
};

/// A member whose partitions the client wants.
#[derive(Debug)]
struct Owner {
    /// The place of its wish in the request.
    place: usize,
    member: Member,
    with_followers: bool,
    listed: Option<Listed>,
    is_refused: bool,
}

/// The source of a response's lease.
#[derive(Debug)]
pub(super) enum Basis {
    NotDue,
    Confirmed(Confirmed),
    /// Operators keep the leader from extending the lease. The client still needs its news, to release the
    /// revoked grants (rule R49).
    Withheld,
}

#[derive(Debug)]
pub(super) struct Renewal {
    arrived: Tick,
    interests: Interests,
    owners: Vec<Owner>,
    /// The heartbeat, and the time at which it began.
    beat: Option<(Beat, Tick)>,
}

fn lacks_list(confirmed: &Confirmed) -> bool {
    let is_missing = |it: &Standing| matches!(it, Standing::Unknown | Standing::Gone);
    confirmed.members.iter().any(is_missing)
}

impl Renewal {
    pub(super) fn new(now: Tick, request: &Wishes) -> Result<Self, Failure> {
        let owners = request
            .wishes
            .iter()
            .enumerate()
            .filter_map(|(place, wish)| {
                let membership = review::owner(wish)?;
                Some(Owner {
                    place,
                    member: membership.member.clone(),
                    with_followers: membership.with_followers,
                    listed: wish.mark.listed,
                    is_refused: wish.mark.is_refused,
                })
            });
        let owners = Vec::from_iter(owners);
        let interests = Interests {
            members: owners.iter().map(|it| it.member.clone()).collect(),
            grants: Vec::new(),
            seen: request.seen,
        };
        interests.check()?;
        Ok(Self {
            arrived: now,
            interests,
            owners,
            beat: None,
        })
    }

    pub(super) fn beat(&mut self) -> Option<&mut Beat> {
        self.beat.as_mut().map(|(beat, _)| beat)
    }

    /// Follows the maps of the members, each with or without its followers.
    pub(super) fn follow_maps(&self, attached: &mut Attached, outbox: &mut Outbox) {
        let mut groups = BTreeMap::<&str, BTreeMap<&str, bool>>::new();
        for owner in &self.owners {
            let wanted = groups.entry(&owner.member.group).or_default();
            wanted.insert(&owner.member.id, owner.with_followers);
        }
        for (group, wanted) in groups {
            let map = attached.maps.entry(group.to_owned()).or_default();
            map.choose_followers(&wanted);
        }
        attached.follow_maps(outbox, self.interests.groups());
    }

    /// Returns whether the partitions of a member have changed. Only a heartbeat can list them (rule R35).
    pub(super) fn needs_list(&self, maps: &BTreeMap<String, MapCopy>) -> bool {
        let has_news = |owner: &Owner| {
            maps.get(&owner.member.group).is_some_and(|map| {
                let listed = map.listed(&owner.member.id);
                map.refusal().is_some() || (listed.is_some() && listed != owner.listed)
            })
        };
        self.owners.iter().any(|it| !it.is_refused && has_news(it))
    }

    /// Begins the heartbeat, unless it has begun.
    pub(super) fn begin(&mut self, now: Tick) {
        (self.beat).get_or_insert_with(|| (Beat::new(self.interests.clone()), now));
    }

    /// Sends what the heartbeat needs, and adds the times at which to call this again.
    pub(super) fn advance(
        &mut self,
        now: Tick,
        (attached, outbox): (&mut Attached, &mut Outbox),
        call_ms: u64,
        times: &mut Vec<Tick>,
    ) -> Result<(), Unavailable> {
        let Some((beat, began)) = &mut self.beat else {
            return Ok(());
        };
        attached.beat(now, outbox, beat);
        times.extend(beat.due());
        if beat.is_acknowledged() {
            return Ok(());
        }
        let fails_at = began.plus_millis(call_ms);
        times.push(fails_at);
        (now < fails_at).then_some(()).ok_or(Unavailable::Timeout)
    }

    /// Returns the basis of a response that is due, once there is one.
    pub(super) fn basis(
        &self,
        now: Tick,
        attached: &Attached,
        times: &mut Vec<Tick>,
    ) -> Option<Result<Basis, Unavailable>> {
        let Some((beat, _)) = &self.beat else {
            return Some(Ok(Basis::NotDue));
        };
        match beat.confirmed(now, &attached.maps)? {
            Ok(confirmed) => {
                // Without a pause, the client would ask for the missing list as fast as it can.
                let pause_ends = confirmed.sent.plus_millis(READ_AGAIN_MS);
                times.push(pause_ends);
                let pauses = now < pause_ends && lacks_list(&confirmed);
                (!pauses).then_some(Ok(Basis::Confirmed(confirmed)))
            }
            Err(Unavailable::NotRenewed(demands))
                if demands.expiring || !demands.grants.is_empty() =>
            {
                Some(Ok(Basis::Withheld))
            }
            Err(reason) => Some(Err(reason)),
        }
    }

    /// Returns the lease of the session, and the last transaction that it reflects. Adds the partitions to the news of
    /// the request's wishes.
    pub(super) fn lease(
        &self,
        now: Tick,
        attached: &Attached,
        basis: Basis,
        news: &mut [News],
    ) -> (Terms, Zxid) {
        let waited_ms = now.millis_since(self.arrived);
        let confirmed = match basis {
            Basis::NotDue => return (NO_TERMS, Zxid::ZERO),
            Basis::Confirmed(confirmed) => confirmed,
            Basis::Withheld => {
                // Changes that cannot be listed would end each wait at once.
                for owner in &self.owners {
                    if let Some(news) = news.get_mut(owner.place) {
                        news.mark.is_refused = true;
                    }
                }
                let next_ms = waited_ms + attached.terms().next_ms;
                return (
                    Terms {
                        next_ms,
                        ..NO_TERMS
                    },
                    Zxid::ZERO,
                );
            }
        };
        self.add_partitions(attached, &confirmed, news);
        let delay_ms = match mutation::is_on(Mutation::LeaseFromResponse) {
            true => waited_ms,
            false => confirmed.sent.millis_since(self.arrived),
        };
        let mut terms = attached.terms().delayed_by(delay_ms);
        if lacks_list(&confirmed) {
            terms.next_ms = terms.next_ms.min(waited_ms + LINGER_MS);
        }
        (terms, confirmed.seen)
    }

    fn add_partitions(&self, attached: &Attached, confirmed: &Confirmed, all: &mut [News]) {
        for (owner, standing) in self.owners.iter().zip(&confirmed.members) {
            let Member { group, id } = &owner.member;
            let Some(news) = all
                .get_mut(owner.place)
                .filter(|it| it.state == WishState::Held)
            else {
                continue;
            };
            match (standing, attached.maps.get(group)) {
                (Standing::Refused(reason), _) => {
                    news.mark.is_refused = true;
                    news.refusal = Some(reason.clone());
                }
                (Standing::Current(incarnation), Some(map))
                    if news.incarnation == Some(*incarnation) =>
                {
                    news.partitions = Some(map.difference(id, *incarnation, owner.listed));
                    news.mark.listed = map.listed(id);
                    news.mark.is_refused = false;
                }
                _ => {}
            }
        }
    }
}
