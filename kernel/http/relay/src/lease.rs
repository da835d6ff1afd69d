//! The leases of an HTTP client (rule R58): the durations that the server sends, and the deadlines
//! that the client derives from them.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_client_core::CLOCK_DRIFT_PERMILLE;
use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::partition::PartitionId;
use folkmoot_proto::{Tick, Zxid};

use crate::{Duty, Holding, Member, Renewal};

/// The durations of a lease, in milliseconds. They count from the client's clock as it was read
/// before the request was sent, because the leader counts from some time after that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Terms {
    /// All work that relies on the session must have stopped by then.
    pub lease_ms: u64,
    /// The work should begin to stop.
    pub jeopardy_ms: u64,
    /// The next heartbeat is due.
    pub next_ms: u64,
}

impl Terms {
    /// Returns the durations that the Rust client uses for this session timeout.
    #[must_use]
    pub fn for_timeout(timeout_ms: u32) -> Self {
        let timeout_ms = u64::from(timeout_ms);
        Self {
            lease_ms: timeout_ms * (1000 - CLOCK_DRIFT_PERMILLE) / 1000,
            jeopardy_ms: timeout_ms * 2 / 3,
            next_ms: timeout_ms / 5,
        }
    }

    /// Returns the durations for a heartbeat that the relay has sent this long after the request's arrival.
    pub(crate) fn delayed_by(self, delay_ms: u64) -> Self {
        // The relay's clock can be fast too. If it stands still, the lease only gets shorter.
        let delay_ms = delay_ms * (1000 - CLOCK_DRIFT_PERMILLE) / 1000;
        Self {
            lease_ms: self.lease_ms + delay_ms,
            jeopardy_ms: self.jeopardy_ms + delay_ms,
            next_ms: self.next_ms + delay_ms,
        }
    }
}

/// The deadlines of a client, for its session and its partitions. Every HTTP client must do the
/// same.
#[derive(Clone, Debug)]
pub struct Leases {
    /// The time before the latest request that has extended the lease.
    sent: Tick,
    /// The time at which the latest response to a heartbeat arrived.
    received: Tick,
    terms: Terms,
    owned: BTreeMap<Member, BTreeMap<PartitionId, Owned>>,
    left: BTreeSet<(Member, Zxid)>,
    is_closing: bool,
}

#[derive(Clone, Copy, Debug)]
struct Owned {
    token: Zxid,
    until: Tick,
}

impl Leases {
    /// Begins with the response to an open that was sent at `sent`.
    #[must_use]
    pub fn new(sent: Tick, terms: Terms) -> Self {
        Self {
            sent,
            received: sent,
            terms,
            owned: BTreeMap::new(),
            left: BTreeSet::new(),
            is_closing: false,
        }
    }

    /// Applies the response to a heartbeat that was sent at `sent`. Of heartbeats that overlap, only
    /// the first response counts: the other can list a partition that was released since.
    pub fn renew(&mut self, sent: Tick, now: Tick, renewal: &Renewal) {
        if sent < self.received || self.is_closing {
            return;
        }
        (self.sent, self.received, self.terms) = (sent, now, renewal.terms);
        if mutation::is_on(Mutation::HttpLeaseFromReceipt) {
            self.sent = now;
        }
        for (member, holding) in &renewal.members {
            match holding {
                Holding::Unknown | Holding::Refused(_) => {}
                Holding::Listed {
                    incarnation,
                    partitions,
                    ..
                } if !self.left.contains(&(member.clone(), *incarnation)) => {
                    let before = self.owned.remove(member).unwrap_or_default();
                    let until = self.expires_at();
                    let owned = partitions.iter().filter_map(|partition| {
                        let owned = match partition.duty {
                            Duty::Own { token } => Owned { token, until },
                            Duty::Release { token, .. }
                                if mutation::is_on(Mutation::ExtendRelease)
                                    && before.contains_key(&partition.id) =>
                            {
                                Owned { token, until }
                            }
                            Duty::Release { token, .. } => {
                                *before.get(&partition.id).filter(|of| of.token == token)?
                            }
                            Duty::Prepare { .. } | Duty::Follow => return None,
                        };
                        Some((partition.id, owned))
                    });
                    self.owned.insert(member.clone(), owned.collect());
                }
                Holding::Listed { .. } | Holding::Gone => {
                    self.owned.remove(member);
                }
            }
        }
    }

    /// Returns the end of the session's lease.
    #[must_use]
    pub fn expires_at(&self) -> Tick {
        self.sent.plus_millis(self.terms.lease_ms)
    }

    #[must_use]
    pub fn jeopardy_at(&self) -> Tick {
        self.sent.plus_millis(self.terms.jeopardy_ms)
    }

    /// Returns the time of the next heartbeat.
    #[must_use]
    pub fn next_at(&self) -> Tick {
        self.sent.plus_millis(self.terms.next_ms)
    }

    /// Returns whether the client can rely on its session.
    #[must_use]
    pub fn is_valid(&self, now: Tick) -> bool {
        !self.is_closing && now < self.expires_at()
    }

    /// Returns the partitions that a member can serve, each with its token and its deadline.
    pub fn owned(
        &self,
        member: &Member,
        now: Tick,
    ) -> impl Iterator<Item = (PartitionId, Zxid, Tick)> + use<'_> {
        let owned = self.owned.get(member).into_iter().flatten();
        let valid = owned.filter(move |(_, owned)| now < owned.until);
        valid.map(|(partition, owned)| (*partition, owned.token, owned.until))
    }

    /// Ends the lease of a partition. Call this before you report its release.
    pub fn release(&mut self, member: &Member, partition: PartitionId) {
        if let Some(owned) = self.owned.get_mut(member) {
            owned.remove(&partition);
        }
    }

    /// Ends the leases of an incarnation for ever. Call this before you send its request to leave:
    /// the cluster then assigns its partitions without waiting.
    pub fn leave(&mut self, member: &Member, incarnation: Zxid) {
        self.owned.remove(member);
        self.left.insert((member.clone(), incarnation));
    }

    /// Ends all leases for ever. Call this before you send the request to close the session.
    pub fn close(&mut self) {
        self.is_closing = true;
        self.owned.clear();
    }
}
