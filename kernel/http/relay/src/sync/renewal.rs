//! The heartbeat of a request, and the leases in its response.
//!
//! The leader confirms heartbeats in rounds with pauses between them (rule R16). If each response waited for one, a
//! session could take only 20 locks a second. So a response passes on what is left of the stream's last lease
//! while that is young.

use std::collections::BTreeMap;

use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::{Tick, Zxid};

use super::mark::{Listed, Timer};
use super::{News, READ_AGAIN_MS, WishState, Wishes, review};
use crate::attached::Attached;
use crate::beat::{Beat, Confirmed, Standing};
use crate::maps::MapCopy;
use crate::{Failure, Interests, Member, Outbox, Terms, Unavailable};

/// Returns the age up to which a lease is passed on. Shortly before the next heartbeat, that would only cost the
/// client another request.
fn young_ms(terms: Terms) -> u64 {
    terms.next_ms - terms.next_ms / 8
}

/// A member whose partitions the client wants.
#[derive(Debug)]
struct Owner {
    /// The place of its wish in the request.
    place: usize,
    member: Member,
    listed: Option<Listed>,
    extended: Option<Timer>,
    is_refused: bool,
}

/// The source of a response's lease.
#[derive(Debug)]
pub(super) enum Basis {
    /// The request's own heartbeat, which also extends the leases of partitions.
    Own(Confirmed),
    /// An earlier heartbeat on the stream, which was sent at this time.
    Earlier(Tick),
    /// Operators keep the leader from extending the lease. The client still needs its news, to release the
    /// revoked grants (rule R49).
    Withheld,
}

/// The part of a response that comes from its [`Basis`].
pub(super) struct Lease {
    pub(super) terms: Terms,
    pub(super) wait_ms: u64,
    pub(super) seen: Zxid,
}

#[derive(Debug)]
pub(super) struct Renewal {
    arrived: Tick,
    clock_ms: u64,
    pub(super) interests: Interests,
    owners: Vec<Owner>,
    /// The heartbeat, and the time at which it began.
    beat: Option<(Beat, Tick)>,
}

impl Renewal {
    pub(super) fn new(now: Tick, request: &Wishes) -> Result<Self, Failure> {
        let owners = request
            .wishes
            .iter()
            .enumerate()
            .filter_map(|(place, wish)| {
                Some(Owner {
                    place,
                    member: review::owner(wish)?.clone(),
                    listed: wish.mark.listed,
                    extended: wish.mark.extended,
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
            clock_ms: request.clock_ms,
            interests,
            owners,
            beat: None,
        })
    }

    pub(super) fn beat(&mut self) -> Option<&mut Beat> {
        self.beat.as_mut().map(|(beat, _)| beat)
    }

    /// Returns the time at which the leases of a member's partitions are next due.
    fn list_due(&self) -> Option<Tick> {
        let timers = self.owners.iter().filter_map(|it| it.extended);
        let left_ms = timers
            .map(|it| it.left(self.clock_ms).min(u32::MAX.into()))
            .min()?;
        Some(self.arrived.plus_millis(left_ms))
    }

    /// Returns whether the partitions of a member have changed, or their leases are due.
    pub(super) fn needs_list(&self, now: Tick, maps: &BTreeMap<String, MapCopy>) -> bool {
        let has_news = |owner: &Owner| {
            maps.get(&owner.member.group).is_some_and(|map| {
                let listed = map.listed(&owner.member.id);
                map.refusal().is_some() || (listed.is_some() && listed != owner.listed)
            })
        };
        let mut owners = self.owners.iter();
        owners.any(|it| !it.is_refused && has_news(it))
            || self.list_due().is_some_and(|at| at <= now)
    }

    /// Returns the earlier heartbeat that suffices for a response.
    fn earlier(&self, now: Tick, attached: &Attached) -> Option<Tick> {
        let young_ms = young_ms(attached.terms());
        let young = attached
            .renewed
            .filter(|sent| now < sent.plus_millis(young_ms));
        young.filter(|_| !self.needs_list(now, &attached.maps))
    }

    /// Begins a heartbeat, unless a young one suffices. A request calls this at its arrival, so that the heartbeat runs
    /// beside its steps, and again when its response is due.
    pub(super) fn refresh(&mut self, now: Tick, attached: &Attached) {
        let young_ms = young_ms(attached.terms());
        let is_old = |beat: &Beat| beat.is_acknowledged() && beat.sent.plus_millis(young_ms) <= now;
        self.beat.take_if(|(beat, _)| is_old(beat));
        if self.beat.is_none() && self.earlier(now, attached).is_none() {
            self.beat = Some((Beat::new(self.interests.clone()), now));
        }
    }

    /// Sends what the heartbeat needs, and adds the times at which to call this again.
    pub(super) fn advance(
        &mut self,
        now: Tick,
        (attached, outbox): (&mut Attached, &mut Outbox),
        call_ms: u64,
        times: &mut Vec<Tick>,
    ) -> Result<(), Unavailable> {
        times.extend(self.list_due());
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
        let own = self.beat.as_ref();
        match own.and_then(|(beat, _)| beat.confirmed(now, &attached.maps)) {
            None => self.earlier(now, attached).map(Basis::Earlier).map(Ok),
            Some(Ok(confirmed)) => {
                // Without a pause, the client would ask for the missing list as fast as it can.
                let is_missing = |it: &Standing| matches!(it, Standing::Unknown | Standing::Gone);
                let pause_ends = confirmed.sent.plus_millis(READ_AGAIN_MS);
                times.push(pause_ends);
                let pauses = now < pause_ends && confirmed.members.iter().any(is_missing);
                (!pauses).then_some(Ok(Basis::Own(confirmed)))
            }
            Some(Err(Unavailable::NotRenewed(demands)))
                if demands.expiring || !demands.grants.is_empty() =>
            {
                Some(Ok(Basis::Withheld))
            }
            Some(Err(reason)) => Some(Err(reason)),
        }
    }

    /// Returns the lease of the session, and adds those of partitions to the news of the request's wishes.
    pub(super) fn lease(
        &self,
        now: Tick,
        attached: &Attached,
        basis: Basis,
        news: &mut [News],
    ) -> Lease {
        let terms = attached.terms();
        let (sent, seen) = match basis {
            Basis::Earlier(sent) => (sent, Zxid::ZERO),
            Basis::Own(confirmed) => {
                self.add_partitions(attached, &confirmed, news);
                (confirmed.sent, confirmed.seen)
            }
            Basis::Withheld => {
                return Lease {
                    terms: Terms {
                        lease_ms: 0,
                        jeopardy_ms: 0,
                        ..terms
                    },
                    wait_ms: terms.next_ms,
                    seen: Zxid::ZERO,
                };
            }
        };
        let counts_from = match mutation::is_on(Mutation::LeaseFromResponse) {
            true => now,
            false => sent,
        };
        Lease {
            terms: terms.counted_from(self.arrived, counts_from),
            wait_ms: terms.next_ms.saturating_sub(now.millis_since(sent)),
            seen,
        }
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
                    news.mark.extended = None;
                    news.refusal = Some(reason.clone());
                }
                (Standing::Current(incarnation), Some(map))
                    if news.incarnation == Some(*incarnation) =>
                {
                    news.partitions = Some(map.difference(id, *incarnation, owner.listed));
                    news.mark.listed = map.listed(id);
                    news.mark.is_refused = false;
                    news.mark.extended = Some(Timer {
                        began: self.clock_ms + confirmed.sent.millis_since(self.arrived),
                        lasts: young_ms(attached.terms()),
                    });
                }
                _ => {}
            }
        }
    }
}
