//! One partition of a store: its data on each disk, the work of each process, and the messages on their way.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_client_core::{Admission, CopyTicket, Followers, Replication, ReplicationStep};
use folkmoot_proto::client::{KernelOperation, Operation};
use folkmoot_proto::partition::{
    MapOperation, MovePhase, PartitionId, PartitionReport, WithdrawFollowers, Withdrawal,
    Withdrawals, Withdrawn,
};
use folkmoot_proto::reply::Outcome::Invoked;
use folkmoot_proto::{Tick, Zxid};

use super::{FAULTS_MS, GROUP, Outcome, Process, STEP_MS};
use crate::dice::Dice;
use crate::scenarios::leader::{Client, Leader};

const PATIENCE_MS: u64 = 400;
/// The number of writes that an owner replicates at a time.
const OPEN_MAX: usize = 4;

/// A write is only its number.
type Write = u64;

/// How often the cases have occurred without which the worlds would prove little.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tally {
    /// Writes that were acknowledged after a withdrawal.
    acknowledged_without_follower: u64,
    refused_withdrawals: u64,
    failed_writes: u64,
    delayed_copies: u64,
}

impl Tally {
    pub(super) fn add(&mut self, other: Self) {
        self.acknowledged_without_follower += other.acknowledged_without_follower;
        self.refused_withdrawals += other.refused_withdrawals;
        self.failed_writes += other.failed_writes;
        self.delayed_copies += other.delayed_copies;
    }

    pub(super) fn has_each_case(self) -> bool {
        self.acknowledged_without_follower > 0
            && self.refused_withdrawals > 0
            && self.failed_writes > 0
            && self.delayed_copies > 0
    }
}

/// The work of one process.
#[derive(Default)]
struct Work {
    /// The last token that it has released.
    released: Option<Zxid>,
    /// The last preparation that it has begun, with the token of its source.
    prepared: Option<(Zxid, Option<Zxid>)>,
    writes: BTreeMap<Write, Pending>,
}

struct Pending {
    replication: Replication,
    has_withdrawn: bool,
}

/// A message to a process, or one that it sends to the cluster.
enum Message {
    Store { write: Write, owner: Zxid },
    Stored { write: Write, follower: Zxid },
    Withdraw(Write, Withdrawal),
    Withdrawn(Write, Zxid, Withdrawn),
    AskCopy(CopyTicket, Tick),
    Copy(Zxid, BTreeSet<Write>),
    CopyRefused(CopyTicket),
    Report(PartitionReport),
}

pub(super) struct Shard {
    pub(super) partition: PartitionId,
    pub(super) acknowledged: BTreeSet<Write>,
    pub(super) tally: Tally,
    now: Tick,
    disks: BTreeMap<&'static str, BTreeSet<Write>>,
    /// The work by incarnation.
    work: BTreeMap<Zxid, Work>,
    /// The messages with their times of arrival, and the incarnations that handle them.
    messages: Vec<(Tick, Zxid, Message)>,
    last_write: Write,
    min_replicas: u32,
    dice: Dice,
}

impl Shard {
    pub(super) fn new(seed: u64, partition: PartitionId, min_replicas: u32) -> Self {
        Self {
            partition,
            acknowledged: BTreeSet::new(),
            tally: Tally::default(),
            now: Tick(0),
            disks: BTreeMap::new(),
            work: BTreeMap::new(),
            messages: Vec::new(),
            last_write: 0,
            min_replicas,
            dice: Dice::new(seed, &format!("shard {partition}")),
        }
    }

    /// Returns an acknowledged write that a member's disk lacks.
    pub(super) fn missing_write(&self, member: &str) -> Option<Write> {
        let empty = BTreeSet::new();
        let disk = self.disks.get(member).unwrap_or(&empty);
        self.acknowledged.difference(disk).next().copied()
    }

    /// Delivers the messages that are due, and lets each process take its turn.
    pub(super) fn step(
        &mut self,
        now: Tick,
        leader: &mut Leader,
        processes: &mut [Process],
    ) -> Outcome {
        self.now = now;
        for (_, to, message) in Vec::from_iter(self.messages.extract_if(.., |it| it.0 <= now)) {
            if let Some(process) = processes.iter_mut().find(|it| it.incarnation == to) {
                self.handle(leader, process, message)?;
            }
        }
        for process in processes {
            self.follow_move(process);
            self.begin_write(process);
            self.replicate(process)?;
        }
        Ok(())
    }

    fn work_of(&mut self, process: &Process) -> &mut Work {
        self.work.entry(process.incarnation).or_default()
    }

    /// Returns the followers, if the map of a process makes it the owner.
    fn followers(&mut self, process: &Process) -> Option<Followers> {
        let assignment = &process.map.partitions.get(&self.partition)?.assignment;
        let owner = assignment.owner?;
        let is_released = self.work_of(process).released == Some(owner.token);
        let owns = owner.incarnation == process.incarnation && !is_released;
        owns.then(|| Followers::find(&process.map, assignment))?
    }

    fn send(&mut self, to: Zxid, message: Message) {
        let is_slow = self.now < Tick(FAULTS_MS) && self.dice.chance(100);
        let longest_ms = if is_slow { 2 * PATIENCE_MS } else { STEP_MS };
        let arrival = self.now.plus_millis(self.dice.below(longest_ms));
        self.messages.push((arrival, to, message));
    }

    fn handle(&mut self, leader: &mut Leader, process: &mut Process, message: Message) -> Outcome {
        let (now, me, name) = (self.now, process.incarnation, process.name);
        let followers = self.followers(process);
        let (disk, work) = (
            self.disks.entry(name).or_default(),
            self.work.entry(me).or_default(),
        );
        let (group, member) = (GROUP.to_owned(), name.to_owned());
        match message {
            Message::Store { .. } | Message::Copy(..) if now < process.hangs_until => {
                self.messages.push((process.hangs_until, me, message));
            }
            Message::Store { write, owner } => {
                disk.insert(write);
                let follower = me;
                self.send(owner, Message::Stored { write, follower });
            }
            Message::Stored { write, follower } => {
                if let Some(pending) = work.writes.get_mut(&write) {
                    pending.replication.handle_sent(now, follower, true);
                }
            }
            Message::Withdraw(write, withdrawal) => {
                let (follower, withdrawals) = (withdrawal.incarnation, vec![withdrawal]);
                let call = WithdrawFollowers {
                    group,
                    member,
                    withdrawals,
                };
                let result = withdraw(leader, &mut process.client, call)?;
                self.tally.refused_withdrawals += u64::from(result == Withdrawn::TooFewReplicas);
                self.send(me, Message::Withdrawn(write, follower, result));
            }
            Message::Withdrawn(write, follower, result) => {
                if let Some(pending) = work.writes.get_mut(&write) {
                    pending.has_withdrawn |= result == Withdrawn::Recorded;
                    (pending.replication).handle_withdrawn(now, follower, Some(result));
                }
            }
            Message::AskCopy(ticket, asked) => match ticket.admit(followers.as_ref()) {
                Admission::Admitted(_) => {
                    let copy = Message::Copy(ticket.movement, disk.clone());
                    self.send(ticket.incarnation, copy);
                }
                Admission::Unlisted if now < asked.plus_millis(CopyTicket::WAIT_MS) => {
                    self.tally.delayed_copies += u64::from(now < process.lags_until);
                    self.send(me, message);
                }
                // The owner refuses, and the follower asks again if its preparation still lasts.
                _ => self.send(ticket.incarnation, Message::CopyRefused(ticket)),
            },
            Message::CopyRefused(ticket) => {
                let refused = (ticket.movement, Some(ticket.token));
                work.prepared.take_if(|it| *it == refused);
            }
            Message::Copy(movement, writes) => {
                disk.extend(writes);
                self.report_ready(me, movement);
            }
            Message::Report(report) => {
                let reports = vec![report];
                let operation = MapOperation::Report { member, reports };
                leader.call_ok(&mut process.client, Operation::Map { group, operation })?;
            }
        }
        Ok(())
    }

    fn report_ready(&mut self, process: Zxid, movement: Zxid) {
        let partition = self.partition;
        let ready = PartitionReport::Ready {
            partition,
            movement,
        };
        self.send(process, Message::Report(ready));
    }

    /// Releases the partition, or begins to prepare its replica, if the process's map asks for that.
    fn follow_move(&mut self, process: &Process) {
        let (me, record) = (
            process.incarnation,
            process.map.partitions.get(&self.partition),
        );
        let Some(assignment) = record.map(|it| &it.assignment) else {
            return;
        };
        let Some(movement) = &assignment.movement else {
            return;
        };
        let lives = |member| process.map.members[&member].incarnation;
        let source = assignment.owner;
        let source = source.filter(|it| lives(it.member) == Some(it.incarnation));
        let mut replicas = assignment.replicas.iter();
        let prepares = replicas.any(|it| it.incarnation == me && !it.is_ready());
        let (id, preparation) = (movement.id, (movement.id, source.map(|it| it.token)));
        if let Some(Followers { token, .. }) = self.followers(process)
            && movement.phase == MovePhase::Revoking
        {
            self.work_of(process).released = Some(token);
            let released = PartitionReport::Released {
                partition: self.partition,
                movement: id,
                token,
            };
            self.send(me, Message::Report(released));
        } else if prepares
            && self.work_of(process).prepared.replace(preparation) != Some(preparation)
        {
            let Some(source) = source else {
                return self.report_ready(me, id);
            };
            let ticket = format!("{}.{id}.{me}", source.token).parse();
            let ticket = ticket.expect("the text of a ticket");
            self.send(source.incarnation, Message::AskCopy(ticket, self.now));
        }
    }

    fn begin_write(&mut self, process: &Process) {
        let has_room = self.work_of(process).writes.len() < OPEN_MAX;
        let can_write = has_room && process.hangs_until <= self.now;
        if let Some(followers) = self.followers(process).filter(|_| can_write) {
            self.last_write += 1;
            let write = self.last_write;
            self.disks.entry(process.name).or_default().insert(write);
            let pending = Pending {
                replication: Replication::new(followers.token, PATIENCE_MS),
                has_withdrawn: false,
            };
            self.work_of(process).writes.insert(write, pending);
        }
    }

    /// Takes the steps that the library requests for each write of a process.
    fn replicate(&mut self, process: &Process) -> Outcome {
        let (owner, followers) = (process.incarnation, self.followers(process));
        for (write, mut pending) in std::mem::take(&mut self.work_of(process).writes) {
            loop {
                match pending.replication.poll(self.now, followers.as_ref()) {
                    ReplicationStep::Send(follower) => {
                        self.send(follower.incarnation, Message::Store { write, owner });
                    }
                    ReplicationStep::Withdraw(follower) => {
                        let withdrawal = Withdrawal {
                            partition: self.partition,
                            token: followers.as_ref().expect("an owner").token,
                            follower: follower.member,
                            incarnation: follower.incarnation,
                        };
                        self.send(owner, Message::Withdraw(write, withdrawal));
                    }
                    ReplicationStep::Forget(_) => {}
                    ReplicationStep::Wait(_) => {
                        self.work_of(process).writes.insert(write, pending);
                        break;
                    }
                    ReplicationStep::Acknowledge => {
                        self.acknowledge(write, &pending)?;
                        break;
                    }
                    ReplicationStep::TooFewReplicas => {
                        self.tally.failed_writes += 1;
                        break;
                    }
                    ReplicationStep::NotOwner => break,
                }
            }
        }
        Ok(())
    }

    fn acknowledge(&mut self, write: Write, pending: &Pending) -> Outcome {
        self.acknowledged.insert(write);
        self.tally.acknowledged_without_follower += u64::from(pending.has_withdrawn);
        let copies = self.disks.values().filter(|it| it.contains(&write)).count();
        match copies >= self.min_replicas as usize {
            true => Ok(()),
            false => Err(format!("write {write} is acknowledged on {copies} disks")),
        }
    }
}

fn withdraw(
    leader: &mut Leader,
    client: &mut Client,
    call: WithdrawFollowers,
) -> Outcome<Withdrawn> {
    let operation = KernelOperation::WithdrawFollowers(Box::new(call));
    let reply = leader.call(client, operation.into())?;
    let Ok(Invoked(json)) = &reply else {
        return Err(format!("a withdrawal gets {reply:?}"));
    };
    let reply: Withdrawals = serde_json::from_slice(json).map_err(|error| error.to_string())?;
    Ok(reply.results[0])
}
