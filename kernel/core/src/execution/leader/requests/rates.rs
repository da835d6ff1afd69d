//! The rates of writes that roles are limited to (rule R55).
//!
//! Requests beyond a rate wait here, before the leader's queue, and their sessions take turns. A
//! refusal would cost more: a client answers it by sending all its outstanding requests again.
//!
//! Only its result shows whether a request removes something. So each role has a second bucket for
//! requests that look like it, and gets their tokens back if they do.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use folkmoot_proto::access::{Access, Rights, is_zookeeper_identity};
use folkmoot_proto::client::{Operation, Request, request_bytes};
use folkmoot_proto::zookeeper::{GATEWAY_NODES, WriteOperation};
use folkmoot_proto::{ConnEpoch, RequestId, SessionId, Tick};

use super::queue::Sender;
use crate::access::identity_of;
use crate::execution::properties::properties;
use crate::fairness::{FairQueue, TokenBuckets};
use crate::mutation::{self, Mutation};
use crate::state::View;

/// A request costs one token for each started part of this size.
pub(in crate::execution::leader) const TOKEN_BYTES: usize = 16 * 1024;
/// The time for which a bucket saves its tokens, in nanoseconds. Others wait for a whole burst.
const BURST_NANOS: u64 = 100_000_000;
/// The requests of a party that can wait, and their size. Beyond either, the session with the most
/// is asked to send them again.
const HELD_MAX: usize = 16 * 1024;
const HELD_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The operations with which recipes end a grant.
const RELEASES: [&str; 3] = ["release", "ack", "leave"];
/// The free writes of each connection: see [`is_greeting`].
const GREETINGS_MAX: usize = GATEWAY_NODES.len() + 2;

/// Selects one of a role's two buckets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Write,
    Removal,
}

impl Kind {
    fn classify(operation: &Operation) -> Self {
        let removes = match operation {
            Operation::Invoke { operation, .. } => RELEASES.contains(&operation.as_str()),
            Operation::ZooKeeperCall(call) => RELEASES.contains(&call.operation.as_str()),
            Operation::Sync => false,
            other => !properties(other).takes_room,
        };
        if removes { Self::Removal } else { Self::Write }
    }
}

fn bytes_of(request: &Request) -> usize {
    request_bytes(&request.operation, &request.guards)
}

fn tokens_of(request: &Request) -> u64 {
    bytes_of(request).div_ceil(TOKEN_BYTES).max(1) as u64
}

/// Returns whether the gateway makes such a write before it serves a client: a login, a probe, or one of
/// its own nodes. A client that waited for these would give up, and begin again at the end of the queue.
fn is_greeting(request: &Request) -> bool {
    let Operation::ZooKeeper(write) = &request.operation else {
        return false;
    };
    let is_own = match write.operations.as_slice() {
        [WriteOperation::Refused(_)] => true,
        [WriteOperation::Create(new)] => !new.sequential && GATEWAY_NODES.contains(&&*new.path),
        _ => write.login_user().is_some(),
    };
    is_own && tokens_of(request) == 1
}

/// The bucket and the tokens that a request has taken.
#[derive(Clone, Copy, Debug)]
pub(in crate::execution::leader) struct Payment(Kind, u64);

impl Payment {
    fn new(request: &Request) -> Self {
        Self(Kind::classify(&request.operation), tokens_of(request))
    }
}

/// The limited roles of a session, each with the time that a token stands for, in nanoseconds.
type Party = Arc<[(Arc<str>, u64)]>;

/// A request that passes, or the id from which the session's requests were dropped.
type Paced = (Sender, Result<Request, RequestId>);

/// The buckets and the waiting requests. A new leader starts with full buckets.
#[derive(Debug, Default)]
pub(in crate::execution::leader) struct Rates {
    access: Option<Arc<Access>>,
    /// Whether any role has a rate.
    applies: bool,
    parties: BTreeMap<SessionId, Party>,
    /// The number of greetings on the last connection of a session.
    greetings: BTreeMap<SessionId, (ConnEpoch, usize)>,
    buckets: Buckets,
    held: BTreeMap<SessionId, Held>,
    /// The requests and bytes in `held`.
    sizes: BTreeMap<Party, (usize, usize)>,
    /// The sessions with waiting requests, by the kind of their first one. Parties that share a role
    /// take turns, too.
    waiting: FairQueue<(Party, Kind), SessionId>,
    /// No waiting request can pass before this time.
    due: Option<Tick>,
    decided: VecDeque<Paced>,
}

/// Consecutive requests of a session. There are none after they were dropped.
#[derive(Debug)]
struct Held {
    sender: Sender,
    party: Party,
    first: RequestId,
    requests: VecDeque<Request>,
    bytes: usize,
}

/// The buckets of all roles. A party takes from those of each of its roles.
#[derive(Debug, Default)]
struct Buckets(TokenBuckets<(Arc<str>, Kind), BURST_NANOS>);

impl Buckets {
    /// Returns when all buckets of a party have a token.
    fn due(&self, party: &Party, kind: Kind) -> Tick {
        let times = party.iter();
        let times = times.map(|(role, _)| self.0.due(&(role.clone(), kind)));
        times.max().unwrap_or_default()
    }

    /// Takes the tokens of a request. A large one leaves a debt, and thus never starves.
    fn take(&mut self, party: &Party, request: &Request, now: Tick) {
        self.pay(party, Payment::new(request), now);
    }

    fn pay(&mut self, party: &Party, Payment(kind, tokens): Payment, now: Tick) {
        for (role, nanos) in party.iter() {
            self.0.take((role.clone(), kind), now, nanos * tokens);
        }
    }
}

impl Rates {
    /// Follows the document, and lets the requests pass that are due.
    pub(in crate::execution::leader) fn advance(&mut self, view: &impl View, now: Tick) {
        let access = view.access();
        let version = |access: Option<&Arc<Access>>| access.map(|access| access.version());
        if version(access) != version(self.access.as_ref()) {
            let mut roles = access.iter().flat_map(|new| new.document().role.values());
            let new = Self {
                applies: roles.any(|role| role.writes_per_second.is_some())
                    && !mutation::is_on(Mutation::RateUnlimited),
                access: access.cloned(),
                decided: core::mem::take(&mut self.decided),
                ..Self::default()
            };
            for held in core::mem::replace(self, new).held.into_values() {
                for request in held.requests {
                    self.offer(view, now, held.sender, request);
                }
            }
        }
        if self.due.is_some_and(|due| due <= now) {
            self.release(now);
        }
    }

    /// Takes a request, after [`Rates::advance`].
    pub(super) fn offer(&mut self, view: &impl View, now: Tick, sender: Sender, request: Request) {
        let session = self.applies.then(|| view.session(sender.session));
        // The leader drops the others without any cost.
        let is_new = (session.flatten())
            .is_some_and(|open| open.epoch == sender.epoch && open.last_id < request.id);
        let party = is_new.then(|| self.party_of(view, sender.session));
        let Some(party) = party.filter(|party| !party.is_empty()) else {
            return self.decided.push_back((sender, Ok(request)));
        };
        match self.held.get(&sender.session) {
            // The client has reconnected, or resends earlier requests.
            Some(held) if held.sender.epoch != sender.epoch || request.id < held.first => {
                self.remove(sender.session);
            }
            // This one waits already, or follows one that the client has to send again.
            Some(held) if request.id.0 - held.first.0 != held.requests.len() as u64 => return,
            Some(held) if !held.requests.is_empty() => return self.hold(party, sender, request),
            Some(_) => self.remove(sender.session),
            None => {}
        }
        if is_greeting(&request) && self.count_greeting(sender) <= GREETINGS_MAX {
            return self.decided.push_back((sender, Ok(request)));
        }
        let kind = Kind::classify(&request.operation);
        if self.buckets.due(&party, kind) <= now {
            self.buckets.take(&party, &request, now);
            return self.decided.push_back((sender, Ok(request)));
        }
        self.line_up(&party, kind, sender.session);
        self.hold(party, sender, request);
    }

    /// Returns the next decision.
    pub(super) fn poll(&mut self) -> Option<Paced> {
        self.decided.pop_front()
    }

    /// Returns when [`Rates::advance`] may let a request pass.
    pub(in crate::execution::leader) fn timeout(&self) -> Option<Tick> {
        self.due
    }

    pub(super) fn payment_for(&self, request: &Request) -> Option<Payment> {
        self.applies.then(|| Payment::new(request))
    }

    /// Takes further tokens for a request that has logged more than it has paid for.
    pub(super) fn charge_written(
        &mut self,
        session: SessionId,
        Payment(kind, paid): Payment,
        written: usize,
        now: Tick,
    ) {
        let tokens = (written / TOKEN_BYTES) as u64;
        if tokens > paid
            && let Some(party) = self.parties.get(&session)
        {
            self.buckets.pay(party, Payment(kind, tokens - paid), now);
        }
    }

    /// Returns the tokens that a request gets back if it removes something.
    pub(super) fn deposit_of(&self, request: &Request) -> Option<u64> {
        let has_paid = self.applies && Kind::classify(&request.operation) == Kind::Removal;
        has_paid.then(|| tokens_of(request))
    }

    /// Returns the tokens of a request that has removed something.
    pub(super) fn refund(&mut self, session: SessionId, tokens: u64, now: Tick) {
        for (role, nanos) in self
            .parties
            .get(&session)
            .into_iter()
            .flat_map(|party| party.iter())
        {
            let bucket = (role.clone(), Kind::Removal);
            self.buckets.0.refund(&bucket, nanos * tokens);
            self.due = self.due.map(|due| due.min(now));
        }
    }

    /// Forgets a session that has ended.
    pub(in crate::execution::leader) fn forget(&mut self, session: SessionId) {
        self.remove(session);
        self.parties.remove(&session);
        self.greetings.remove(&session);
    }

    fn count_greeting(&mut self, sender: Sender) -> usize {
        let count = match self.greetings.get(&sender.session) {
            Some((epoch, count)) if *epoch == sender.epoch => count + 1,
            _ => 1,
        };
        self.greetings.insert(sender.session, (sender.epoch, count));
        count
    }

    fn party_of(&mut self, view: &impl View, session: SessionId) -> Party {
        // A session of the gateway can get another identity.
        if let Some(party) = self.parties.get(&session)
            && !is_zookeeper_identity(identity_of(view, session))
        {
            return party.clone();
        }
        let rights = Rights::new(self.access.as_deref(), identity_of(view, session));
        let limited = rights.roles().filter_map(|(name, role)| {
            let nanos = 1_000_000_000_u64.checked_div(role.writes_per_second?)?;
            Some((Arc::from(name), nanos))
        });
        let party: Party = limited.collect();
        // A session from feature level 1 gets its identity later.
        if view.credential(session).is_some() {
            self.parties.insert(session, party.clone());
        }
        party
    }

    /// Queues a session by the kind of its first request.
    fn line_up(&mut self, party: &Party, kind: Kind, session: SessionId) {
        let due = self.buckets.due(party, kind);
        self.due = Some(self.due.map_or(due, |other| other.min(due)));
        self.waiting.push((party.clone(), kind), session);
    }

    fn hold(&mut self, party: Party, sender: Sender, request: Request) {
        let held = self.held.entry(sender.session).or_insert_with(|| Held {
            sender,
            party,
            first: request.id,
            requests: VecDeque::new(),
            bytes: 0,
        });
        let (party, bytes) = (held.party.clone(), bytes_of(&request));
        held.bytes += bytes;
        held.requests.push_back(request);
        let size = self.sizes.entry(party.clone()).or_default();
        *size = (size.0 + 1, size.1 + bytes);
        match *size {
            (_, bytes) if bytes > HELD_BYTES_MAX => self.drop_largest(&party, |held| held.bytes),
            (count, _) if count > HELD_MAX => self.drop_largest(&party, |held| held.requests.len()),
            _ => {}
        }
    }

    /// Drops all requests of one session. If some stayed, each of their replies would end the
    /// client's back-off.
    fn drop_largest(&mut self, party: &Party, size: impl Fn(&Held) -> usize) {
        let of_party = self.held.values().filter(|held| held.party == *party);
        let Some(largest) = of_party.max_by_key(|held| size(held)) else {
            return;
        };
        let dropped = Held {
            party: party.clone(),
            requests: VecDeque::new(),
            bytes: 0,
            ..*largest
        };
        let (sender, first) = (dropped.sender, dropped.first);
        self.remove(sender.session);
        self.held.insert(sender.session, dropped);
        self.decided.push_back((sender, Err(first)));
    }

    fn remove(&mut self, session: SessionId) {
        let Some(held) = self.held.remove(&session) else {
            return;
        };
        if let Some(size) = self.sizes.get_mut(&held.party) {
            *size = (size.0 - held.requests.len(), size.1 - held.bytes);
        }
        self.waiting.retain(|_, other| *other != session);
    }

    /// Lets requests pass, one for each turn, until no party has tokens.
    fn release(&mut self, now: Tick) {
        let due = |buckets: &Buckets, (party, kind): &(Party, Kind)| buckets.due(party, *kind);
        while let Some(session) = self.waiting.pop_where(|key| due(&self.buckets, key) <= now) {
            self.release_first(session, now);
        }
        let times = self.waiting.keys().map(|key| due(&self.buckets, key));
        self.due = times.min();
    }

    fn release_first(&mut self, session: SessionId, now: Tick) {
        let Some(held) = self.held.get_mut(&session) else {
            return;
        };
        let Some(request) = held.requests.pop_front() else {
            return;
        };
        let (party, bytes) = (held.party.clone(), bytes_of(&request));
        (held.first, held.bytes) = (held.first.next(), held.bytes - bytes);
        if let Some(size) = self.sizes.get_mut(&party) {
            *size = (size.0 - 1, size.1 - bytes);
        }
        self.buckets.take(&party, &request, now);
        self.decided.push_back((held.sender, Ok(request)));
        match held
            .requests
            .front()
            .map(|next| Kind::classify(&next.operation))
        {
            Some(kind) => self.line_up(&party, kind, session),
            None => _ = self.held.remove(&session),
        }
    }
}
