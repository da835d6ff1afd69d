//! The replication of one write: whom to send it to, whom to withdraw, and when to acknowledge it (rule R89).
//!
//! The write is on the owner's disk before this begins. So a replica that is missing from the list, or
//! whose withdrawal is recorded, gets the write with its next copy, which it needs before it is ready.

use std::collections::BTreeMap;

use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::partition::Withdrawn;
use folkmoot_proto::{Tick, Zxid};

use super::{Follower, Followers};

/// The pause before a failed send is repeated, in milliseconds.
const SEND_AGAIN_MS: u64 = 50;
/// The pause before a withdrawal without a result is repeated, in milliseconds.
const WITHDRAW_AGAIN_MS: u64 = 1_000;

/// The work that a [`Replication`] requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplicationStep {
    /// Send the write, and pass the result to [`Replication::handle_sent`].
    Send(Follower),
    /// Request the withdrawal, and pass the result to [`Replication::handle_withdrawn`].
    Withdraw(Follower),
    /// Abandon the send and the withdrawal for this incarnation, which is no follower any more.
    Forget(Zxid),
    /// Poll again after a result, after a change of the followers or the ownership, and at this time.
    Wait(Option<Tick>),
    /// The write may be acknowledged.
    Acknowledge,
    /// The write must not be acknowledged, because the ownership has ended.
    NotOwner,
    /// The write must not be acknowledged, because too few ready replicas have it.
    TooFewReplicas,
}

/// The state of a send or a withdrawal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Request {
    Due(Tick),
    Running,
    Done,
}

impl Request {
    fn due_at(self) -> Option<Tick> {
        match self {
            Self::Due(at) => Some(at),
            Self::Running | Self::Done => None,
        }
    }

    /// Begins the request if it is due, and returns whether it was.
    fn begin(&mut self, now: Tick) -> bool {
        let is_due = self.due_at().is_some_and(|at| at <= now);
        if is_due {
            *self = Self::Running;
        }
        is_due
    }
}

/// The write's progress with one follower.
#[derive(Clone, Debug)]
struct Progress {
    preparation: Option<Zxid>,
    send: Request,
    withdrawal: Request,
    /// Whether the cluster needs this follower for the least number of replicas.
    is_needed: bool,
}

impl Progress {
    fn has_write(&self) -> bool {
        self.send == Request::Done
    }

    fn is_awaited(&self) -> bool {
        let is_skipped = match self.withdrawal {
            Request::Done => true,
            Request::Running => mutation::is_on(Mutation::WriteSkipsSilentFollower),
            Request::Due(_) => false,
        };
        !self.has_write() && !is_skipped
    }
}

/// One write of an owner, on its way to the followers.
#[derive(Clone, Debug)]
pub struct Replication {
    token: Zxid,
    patience_ms: u64,
    /// By incarnation, which is the zxid of a join, and so identifies the member too.
    followers: BTreeMap<Zxid, Progress>,
    is_deposed: bool,
}

impl Replication {
    /// The default time for a follower's answer, in milliseconds.
    pub const PATIENCE_MS: u64 = 2_000;

    /// Begins to replicate a write that the owner with this token has on its own disk.
    #[must_use]
    pub fn new(token: Zxid, patience_ms: u64) -> Self {
        Self {
            token,
            patience_ms,
            followers: BTreeMap::new(),
            is_deposed: false,
        }
    }

    /// Returns the next step. `followers` must be the list as of `now`, and `None` unless the partition is
    /// owned then. Call it until it returns `Wait` or a result.
    pub fn poll(&mut self, now: Tick, followers: Option<&Followers>) -> ReplicationStep {
        let Some(followers) = followers.filter(|it| it.token == self.token && !self.is_deposed)
        else {
            return ReplicationStep::NotOwner;
        };
        let is_listed = |it: &Zxid| followers.list.iter().any(|of| of.incarnation == *it);
        if let Some(gone) = self.followers.keys().copied().find(|it| !is_listed(it)) {
            self.followers.remove(&gone);
            return ReplicationStep::Forget(gone);
        }
        for follower in &followers.list {
            if let Some(step) = self.next_request(now, follower) {
                return step;
            }
        }
        self.result(followers)
            .unwrap_or_else(|| ReplicationStep::Wait(self.timeout()))
    }

    fn next_request(&mut self, now: Tick, follower: &Follower) -> Option<ReplicationStep> {
        let after_patience = Request::Due(now.plus_millis(self.patience_ms));
        let new = Progress {
            preparation: follower.preparation,
            send: Request::Due(now),
            withdrawal: after_patience,
            is_needed: false,
        };
        let progress = self.followers.entry(follower.incarnation).or_insert(new);
        // A replica that begins a new copy is not to blame for its silence before that.
        if follower.preparation.is_some() && follower.preparation != progress.preparation {
            (progress.preparation, progress.is_needed) = (follower.preparation, false);
            if progress.withdrawal != Request::Running {
                progress.withdrawal = after_patience;
            }
        }
        if progress.send.begin(now) {
            return Some(ReplicationStep::Send(follower.clone()));
        }
        let withdraws = !progress.has_write() && progress.withdrawal.begin(now);
        withdraws.then(|| ReplicationStep::Withdraw(follower.clone()))
    }

    fn result(&self, followers: &Followers) -> Option<ReplicationStep> {
        let mut awaited = self.followers.values().filter(|it| it.is_awaited());
        if awaited.clone().any(|it| it.is_needed) {
            return Some(ReplicationStep::TooFewReplicas);
        }
        if awaited.next().is_some() {
            return None;
        }
        let counts = |it: &&Follower| {
            let progress = self.followers.get(&it.incarnation);
            it.preparation.is_none() && progress.is_some_and(Progress::has_write)
        };
        let copies = 1 + followers.list.iter().filter(counts).count();
        if copies >= followers.min_replicas as usize
            || mutation::is_on(Mutation::WriteOnTooFewReplicas)
        {
            return Some(ReplicationStep::Acknowledge);
        }
        // A list that still has a withdrawn follower can also lack the readiness of another one.
        (!followers.are_enough()).then_some(ReplicationStep::TooFewReplicas)
    }

    fn timeout(&self) -> Option<Tick> {
        let lacking = self.followers.values().filter(|it| !it.has_write());
        let requests = lacking.flat_map(|it| [it.send, it.withdrawal]);
        requests.filter_map(Request::due_at).min()
    }

    /// Records the result of a `Send` to this incarnation: whether it has the write on its disk.
    pub fn handle_sent(&mut self, now: Tick, follower: Zxid, is_stored: bool) {
        if let Some(progress) = self.followers.get_mut(&follower)
            && !progress.has_write()
        {
            progress.send = match is_stored {
                true => Request::Done,
                false => Request::Due(now.plus_millis(SEND_AGAIN_MS)),
            };
        }
    }

    /// Records the result of a `Withdraw` of this incarnation. It is `None` if the cluster has refused the
    /// request, as it does below feature level 5, or has not answered.
    pub fn handle_withdrawn(&mut self, now: Tick, follower: Zxid, result: Option<Withdrawn>) {
        self.is_deposed |= result == Some(Withdrawn::NotOwner);
        if let Some(progress) = self.followers.get_mut(&follower) {
            progress.is_needed = result == Some(Withdrawn::TooFewReplicas);
            progress.withdrawal = match result {
                Some(Withdrawn::Recorded) => Request::Done,
                _ => Request::Due(now.plus_millis(WITHDRAW_AGAIN_MS)),
            };
        }
    }
}
