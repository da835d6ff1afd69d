//! Lets the command of `member join --partitions` own partitions.
//!
//! The command works on a partition from `assigned` until its `released`. During that time, the
//! [`Limit`] of its job is never later than the end of the partition's lease (rule R35).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use folkmoot_client::{
    Grant, PartitionHandler, PartitionId, PartitionKey, PartitionOwner, Preparation as Facts,
    PrepareError, Session, SessionState,
};
use tokio::sync::{mpsc, oneshot};

use super::args::Join;
use super::followers::FollowerEvents;
use super::lease_ends::LeaseEnds;
use super::lines::{Event, Fate, KEY_LINE_BYTES_MAX, Preparation, REPLY_BYTES_MAX, Reply};
use super::pipes::Pipes;
use crate::failure::{Code, Failure};
use crate::supervise::{Limit, note_in_background, now};

/// The number of looks at the leases in a session timeout. The client does not report extensions.
const LOOKS_PER_TIMEOUT: u32 = 40;
/// The number of callbacks between two looks at the leases.
const CALLS_MAX: usize = 4096;
/// The number of split or merged ranges that a decline can still name.
const REPLACED_MAX: usize = 4096;
/// The number of partitions whose cancelled preparations are kept apart.
const CANCELLED_MAX: usize = 4096;
/// The number of characters of a bad line that its error shows.
const SHOWN_MAX: usize = 60;

/// Ends a callback of the [`Handler`].
type Done = oneshot::Sender<()>;

/// A callback of the [`Handler`].
pub(super) enum Call {
    Start(Vec<(PartitionId, PartitionKey)>),
    Prepare(PartitionId, PartitionKey, Option<Facts>, Done),
    /// The callback `prepare` has returned, or was dropped.
    EndPrepare(PartitionId),
    Assign(Grant),
    /// The callback waits, so that either the owner or the worker passes a decline on to new ranges.
    Replica(PartitionId, PartitionKey, Fate, Done),
    Release(PartitionId, Release, Done),
}

/// The reason that the command must release a partition.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Release {
    Revoked,
    Lost,
}

/// Passes the callbacks of the owner to the [`Worker`].
pub(super) struct Handler {
    pub(super) calls: mpsc::UnboundedSender<Call>,
    pub(super) data_events: bool,
}

impl Handler {
    async fn pass_on(&self, partition: PartitionId, key: &PartitionKey, fate: Fate) {
        let (done, recorded) = oneshot::channel();
        let _ = self
            .calls
            .send(Call::Replica(partition, key.clone(), fate, done));
        let _ = recorded.await;
    }

    async fn ask(&self, call: impl FnOnce(Done) -> Call) {
        let (done, answer) = oneshot::channel();
        let _ = self.calls.send(call(done));
        // Without an answer, the work may continue, so the partition must not be released.
        if answer.await.is_err() {
            std::future::pending().await
        }
    }
}

impl PartitionHandler for Handler {
    async fn started(&self, replicas: &[(PartitionId, PartitionKey)]) {
        match self.data_events {
            true => _ = self.calls.send(Call::Start(replicas.to_vec())),
            false => self.ignore_started(),
        }
    }

    async fn prepare(
        &self,
        partition: PartitionId,
        key: &PartitionKey,
    ) -> Result<(), PrepareError> {
        struct Running<'a>(&'a Handler, PartitionId);
        impl Drop for Running<'_> {
            fn drop(&mut self) {
                let _ = self.0.calls.send(Call::EndPrepare(self.1));
            }
        }
        let _running = Running(self, partition);
        let facts = self.data_events.then(Facts::current).flatten();
        let call = |done| Call::Prepare(partition, key.clone(), facts, done);
        self.ask(call).await;
        Ok(())
    }

    async fn assigned(&self, grant: &Grant) {
        let _ = self.calls.send(Call::Assign(grant.clone()));
    }

    async fn keep_following(&self, partition: PartitionId, key: &PartitionKey) {
        self.pass_on(partition, key, Fate::Follow).await;
    }

    async fn replica_dropped(&self, partition: PartitionId, key: &PartitionKey) {
        self.pass_on(partition, key, Fate::Dropped).await;
    }

    async fn replica_split(
        &self,
        partition: PartitionId,
        key: &PartitionKey,
        parts: &[(PartitionId, PartitionKey)],
    ) {
        let fate = Fate::Split(parts.iter().map(|(part, _)| *part).collect());
        self.pass_on(partition, key, fate).await;
    }

    async fn replica_merged(
        &self,
        partition: PartitionId,
        key: &PartitionKey,
        whole: &(PartitionId, PartitionKey),
    ) {
        let fate = Fate::Merged(whole.0);
        self.pass_on(partition, key, fate).await;
    }

    async fn revoked(&self, partition: PartitionId) {
        let call = |done| Call::Release(partition, Release::Revoked, done);
        self.ask(call).await;
    }

    async fn lost(&self, partition: PartitionId) {
        let call = |done| Call::Release(partition, Release::Lost, done);
        self.ask(call).await;
    }
}

/// The numbers of cancelled preparations. A reply can cross `cancelled`, however late it comes.
#[derive(Default)]
struct Cancelled {
    last: BTreeMap<PartitionId, u64>,
    /// The highest number that was removed from `last`. It counts for every partition.
    forgotten: Option<u64>,
}

impl Cancelled {
    fn insert(&mut self, partition: PartitionId, number: u64) {
        if self.last.len() == CANCELLED_MAX {
            let numbers = std::mem::take(&mut self.last).into_values();
            self.forgotten = numbers.chain(self.forgotten).max();
        }
        self.last.insert(partition, number);
    }

    fn may_include(&self, partition: PartitionId, number: u64) -> bool {
        Some(number) <= self.last.get(&partition).copied().max(self.forgotten)
    }
}

/// The partitions of the command, and the requests that it has not answered.
pub(super) struct Worker<'a> {
    session: Session,
    owner: PartitionOwner,
    calls: mpsc::UnboundedReceiver<Call>,
    pipes: Pipes,
    limit: &'a Limit,
    read_timeout: Duration,
    preparing: BTreeMap<PartitionId, (Preparation, Done)>,
    preparations: u64,
    cancelled: Cancelled,
    /// The time of the note about missing replies. None once the command has replied.
    note_at: Option<Instant>,
    /// The partitions that are assigned, but not yet sent to the command.
    offered: BTreeMap<PartitionId, Grant>,
    /// The partitions on which the command may be working.
    served: BTreeMap<PartitionId, Grant>,
    ends: LeaseEnds,
    followers: FollowerEvents,
    follower_events: bool,
    releasing: BTreeMap<PartitionId, (Release, Done)>,
    /// The latest ranges that were split or merged, oldest first, with their new ranges.
    replaced: VecDeque<(PartitionId, Vec<PartitionId>)>,
}

impl<'a> Worker<'a> {
    pub(super) fn new(
        session: &Session,
        (owner, calls): (PartitionOwner, mpsc::UnboundedReceiver<Call>),
        pipes: Pipes,
        limit: &'a Limit,
        arguments: &Join,
    ) -> Self {
        Self {
            session: session.clone(),
            followers: FollowerEvents::new(owner.clone()),
            follower_events: arguments.follower_events,
            owner,
            calls,
            pipes,
            limit,
            read_timeout: arguments.read_timeout,
            preparing: BTreeMap::new(),
            preparations: 0,
            cancelled: Cancelled::default(),
            note_at: None,
            offered: BTreeMap::new(),
            served: BTreeMap::new(),
            ends: LeaseEnds::default(),
            releasing: BTreeMap::new(),
            replaced: VecDeque::new(),
        }
    }

    /// Exchanges lines with the command until it must be stopped, and returns the reason.
    pub(super) async fn run(&mut self) -> Failure {
        loop {
            if let Err(failure) = self.step().await {
                return failure;
            }
        }
    }

    /// Returns the reason that the limit of the job was reached.
    pub(super) fn why_stopped(&self) -> Failure {
        let is_active = self.session.state() == SessionState::Active;
        match self.releasing.keys().next().filter(|_| is_active) {
            Some(partition) => Code::NotReleased.because(format!(
                "the command did not release partition {partition} in time, and was stopped: \
                 write `released PARTITION TOKEN` to descriptor 4 sooner, or raise \
                 --session-timeout"
            )),
            None => Code::SessionLost.because(
                "the lease has ended or was not renewed in time, so the command was stopped",
            ),
        }
    }

    async fn step(&mut self) -> Result<(), Failure> {
        let (mut calls, mut lines) = (Vec::new(), Vec::new());
        tokio::select! {
            1.. = self.calls.recv_many(&mut calls, CALLS_MAX) => {}
            // The sentry has the command's ends too, so an error means that the job has ended.
            Ok(received) = self.pipes.transfer() => lines = received,
            news = self.followers.next() => self.followers.handle(news, &mut self.pipes),
            error = self.owner.ended() => return Err(match self.session.state() {
                SessionState::Active => error.into(),
                _ => self.why_stopped(),
            }),
            () = tokio::time::sleep(self.session.timeout() / LOOKS_PER_TIMEOUT) => {}
        }
        // The keeper has begun to stop the job, so a release comes too late.
        if self.limit.end().is_some_and(|end| self.limit.is_near(end)) {
            return Err(self.why_stopped());
        }
        calls.into_iter().for_each(|call| self.handle(call));
        for line in lines.iter().filter(|line| !line.trim().is_empty()) {
            self.receive(line).map_err(|why| bad_line(line, &why))?;
        }
        self.follow_leases().await;
        if self.follower_events {
            for grant in self.served.values() {
                self.followers.refresh(grant, &mut self.pipes);
            }
        }
        self.check_progress()
    }

    fn handle(&mut self, call: Call) {
        match call {
            Call::Start(replicas) => {
                for (partition, key) in &replicas {
                    self.pipes.push(Event::Held(*partition, key));
                }
                self.pipes.push(Event::Started);
            }
            Call::Prepare(partition, key, facts, done) => self.prepare(partition, key, facts, done),
            Call::EndPrepare(partition) => self.cancel(partition),
            Call::Replica(partition, key, fate, _done) => {
                self.pipes.push(Event::Replica(partition, &key, &fate));
                match fate {
                    Fate::Split(parts) => self.replaced.push_back((partition, parts)),
                    Fate::Merged(whole) => self.replaced.push_back((partition, vec![whole])),
                    Fate::Follow | Fate::Dropped => {}
                }
                if self.replaced.len() > REPLACED_MAX {
                    self.replaced.pop_front();
                }
            }
            Call::Assign(grant) => {
                self.offered.insert(grant.partition, grant);
            }
            Call::Release(partition, why, done) => {
                self.offered.remove(&partition);
                let Some(grant) = self.served.get(&partition) else {
                    let _ = done.send(());
                    return;
                };
                // The command replies once, even if a revoked partition is lost meanwhile.
                if self.releasing.insert(partition, (why, done)).is_none() {
                    self.pipes.push(match why {
                        Release::Revoked => Event::Revoked(grant),
                        Release::Lost => Event::Lost(grant),
                    });
                }
            }
        }
    }

    fn prepare(
        &mut self,
        partition: PartitionId,
        key: PartitionKey,
        facts: Option<Facts>,
        done: Done,
    ) {
        self.preparations += 1;
        if self.preparations == 1 {
            self.note_at = Some(Instant::now() + self.session.timeout() / 2);
        }
        let mut preparation = Preparation {
            partition,
            key,
            number: self.preparations,
            source: None,
        };
        if let Some(facts) = facts {
            preparation.source = facts.source;
            self.pipes.push(Event::Data(&preparation, facts.data));
            self.pipes.push(Event::Source(&preparation));
            if let Some(ticket) = facts.ticket.filter(|_| self.follower_events) {
                self.pipes.push(Event::Ticket(&preparation, &ticket));
            }
        }
        self.pipes.push(Event::Prepare(&preparation));
        self.preparing.insert(partition, (preparation, done));
    }

    /// Cancels a preparation that has no reply yet.
    fn cancel(&mut self, partition: PartitionId) {
        if let Some((preparation, _)) = self.preparing.remove(&partition) {
            self.pipes.push(Event::Cancelled(&preparation));
            self.cancelled.insert(partition, preparation.number);
        }
    }

    /// Handles a line of the command. The error says what to do.
    fn receive(&mut self, line: &str) -> Result<(), String> {
        if line.len() > REPLY_BYTES_MAX && !line.starts_with("key ") {
            return Err(format!("end each line within {REPLY_BYTES_MAX} bytes"));
        }
        match Reply::parse(line)? {
            Reply::Ready(partition, number) => {
                self.note_at = None;
                let current = self.preparing.get(&partition);
                if current.is_some_and(|(it, _)| it.number == number)
                    && let Some((_, done)) = self.preparing.remove(&partition)
                {
                    let _ = done.send(());
                } else if !self.cancelled.may_include(partition, number) {
                    return Err("reply once to each `prepare`, with its two numbers".to_owned());
                }
            }
            Reply::Released(partition, token) => {
                let grant = self.served.get(&partition);
                let is_served = grant.is_some_and(|grant| grant.token.0 == token);
                let asked = is_served.then(|| self.releasing.remove(&partition));
                let advice = "reply once to each `revoked` or `lost`, with its two numbers";
                let (_, done) = asked.flatten().ok_or(advice)?;
                self.served.remove(&partition);
                self.followers.release(partition);
                let _ = done.send(());
            }
            Reply::Unserved(partition, token) => {
                // The line can cross `revoked` or `lost`, so a former token is no error.
                if let Some(grant) = self.served.get(&partition)
                    && grant.token.0 == token
                {
                    self.owner.unserved(grant);
                }
            }
            Reply::Load(partition, load) => self.owner.report_load(partition, load),
            Reply::Key(..) if line.len() > KEY_LINE_BYTES_MAX => {}
            Reply::Key(key, cost) => self.owner.record_key(key, cost),
            Reply::MemberLoad(load) => self.owner.report_member_load(load),
            Reply::Failed(partition) => self.decline(partition, PartitionOwner::fail),
            Reply::GiveBack(partition) => self.decline(partition, PartitionOwner::give_back),
            Reply::Unready(partition) => self.decline(partition, PartitionOwner::unready),
            Reply::Withdraw(request) if self.follower_events => self.followers.withdraw(request),
            Reply::Withdraw(_) => return Err("pass --follower-events to withdraw".to_owned()),
        }
        Ok(())
    }

    /// Declines a replica, or those that have replaced it: the line can cross `split` or `merged`.
    fn decline(&self, partition: PartitionId, decline: fn(&PartitionOwner, PartitionId)) {
        let mut present = BTreeSet::from([partition]);
        for (former, heirs) in &self.replaced {
            if present.remove(former) {
                present.extend(heirs);
            }
        }
        for partition in present {
            decline(&self.owner, partition);
        }
    }

    /// Moves the limit to the end of the first lease, and then passes new partitions on.
    async fn follow_leases(&mut self) {
        // The clock is read first, so that a pause between these lines makes no end later.
        let now = now();
        let common = self.owner.time_left(self.served.values());
        self.ends
            .update(self.served.iter().map(|(partition, grant)| {
                let left = common.or_else(|| self.owner.time_left([grant]));
                (*partition, left.map(|left| now + left))
            }));
        let has_time = |_: &PartitionId, grant: &mut Grant| {
            let own = self.owner.time_left([&*grant]).map(|left| now + left);
            let own = own.filter(|own| !self.limit.is_near(*own));
            if let Some(own) = own {
                self.ends.add(own);
            }
            own.is_some()
        };
        let assigned: Vec<_> = self.offered.extract_if(.., has_time).collect();
        self.limit.set(self.ends.first()).await;
        for (partition, grant) in assigned {
            self.pipes.push(Event::Assigned(&grant));
            self.served.insert(partition, grant);
        }
    }

    fn check_progress(&mut self) -> Result<(), Failure> {
        if self.note_at.take_if(|at| *at <= Instant::now()).is_some() {
            note_in_background(
                "the command has not answered `prepare` yet, and gets no partition before: it must \
                 read descriptor 3, and write `ready PARTITION TOKEN` to descriptor 4"
                    .to_owned(),
            );
        }
        if self.pipes.unread_for() <= self.read_timeout {
            return Ok(());
        }
        let seconds = self.read_timeout.as_secs_f64();
        Err(Code::NotReading.because(format!(
            "the command has not read descriptor 3 for {seconds} s, and was stopped: do long work \
             in the background, or raise --read-timeout"
        )))
    }
}

fn bad_line(line: &str, advice: &str) -> Failure {
    let shown: String = line.chars().take(SHOWN_MAX).collect();
    let text = format!("the command wrote {shown:?} to descriptor 4, and was stopped: {advice}");
    Code::BadLine.because(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_cancelled_partitions_are_kept_and_all_can_get_a_late_reply() {
        let mut cancelled = Cancelled::default();
        assert!(!cancelled.may_include(PartitionId(0), 0));
        let last = 3 * CANCELLED_MAX as u32;
        for id in 1..=last {
            cancelled.insert(PartitionId(id), id.into());
            assert!(cancelled.last.len() <= CANCELLED_MAX);
        }
        assert!((1..=last).all(|id| cancelled.may_include(PartitionId(id), id.into())));
        assert!(!cancelled.may_include(PartitionId(last - 1), last.into()));
    }
}
