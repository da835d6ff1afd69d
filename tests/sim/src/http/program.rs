//! The work of an HTTP client: it writes registers, counts, takes one lock at a time, owns
//! partitions as a member of the group, and writes under the guards of both.

use folkmoot_proto::client::{Guard, NodeKind, Operation, TreeOperation};
use folkmoot_proto::group::{GroupOperation, MemberSpec};
use folkmoot_proto::partition::{MapOperation, PartitionReport};
use folkmoot_proto::reply::{Outcome, Refusal, Reply};
use folkmoot_proto::session::KERNEL;
use folkmoot_proto::{RequestId, SessionId, SessionSecret, Tick, Zxid};
use folkmoot_relay::{Duty, Holding, Interests, Leases, Member, Partition, Renewal, Write};
use serde_json::json;

use crate::client::worker::{GROUP, fence};
use crate::client::{REGISTERS, guard_of};
use crate::ctx::Ctx;
use crate::dice::Dice;
use crate::history::Act;
use crate::invariants::grants::{Claim, Resource};
use crate::invariants::plugins::payload;
use crate::invariants::truthful::holds;
use crate::runtime::Known;
use crate::seen::Event;
use crate::violation::{Checked, violation};

/// The locks for which the other clients ask too.
pub(super) const LOCKS: [&str; 2] = ["0", "1"];
/// The members. Operators move partitions to them, and other clients can take them over.
const MEMBERS: [&str; super::CLIENTS_MAX] = ["w3-0", "w3-1", "w2-1"];

/// The purpose of a write, where its reply matters.
#[derive(Clone, Copy, Debug)]
pub(super) enum Purpose {
    Plain,
    /// The register, and the position in its history.
    Register(usize, usize),
    Guarded,
    Acquire(&'static str),
    Release,
    Acknowledge,
    Join,
    Leave,
}

#[derive(Debug, Default)]
enum Lock {
    #[default]
    Free,
    Awaited {
        name: &'static str,
        number: RequestId,
        is_cancelled: bool,
    },
    Held {
        name: &'static str,
        guard: Guard,
        /// The reply of `acquire`, which `release` takes.
        grant: Vec<u8>,
        is_revoked: bool,
    },
    /// The client no longer relies on this grant, but the lock has not accepted its release.
    Released(Vec<u8>),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Membership {
    #[default]
    Outside,
    /// A live session has the name.
    Refused,
    Joined(Zxid),
    Leaving,
}

/// The state that ends with a session.
#[derive(Debug, Default)]
struct Run {
    lock: Lock,
    /// A wait whose result the client has read.
    unacknowledged: Option<RequestId>,
    membership: Membership,
    /// The partitions in the latest list, without those that were reported since.
    listed: Vec<Partition>,
    /// The program ignores requests to release its lock and its partitions.
    is_stubborn: bool,
}

#[derive(Debug)]
pub(super) struct Program {
    member: Member,
    /// The last value that it has written. The upper half distinguishes it from all other clients.
    value: u64,
    /// The guard of the last lock, which may have ended long ago.
    last_guard: Option<Guard>,
    pub(super) is_quiet: bool,
    /// Whether it joins the group although it is quiet.
    pub(super) only_owns: bool,
    run: Run,
}

fn write(operation: impl Into<Operation>, purpose: Purpose) -> Option<(Write, Purpose)> {
    Some((Write::Operation(operation.into(), Vec::new()), purpose))
}

fn call(recipe: Known, operation: &str, payload: Vec<u8>) -> Operation {
    Operation::Invoke {
        mount: recipe.mount().to_owned(),
        operation: operation.to_owned(),
        payload,
    }
}

/// Returns the call with which an operator demands a grant back.
pub(crate) fn revocation(guard: &Guard) -> Operation {
    let arguments = json!({"path": guard.path, "token": guard.token});
    Operation::call(
        KERNEL.to_owned(),
        "revoke".to_owned(),
        arguments.to_string().into_bytes(),
    )
}

impl Program {
    pub(super) fn new(client: usize) -> Self {
        Self {
            member: Member {
                group: GROUP.to_owned(),
                id: MEMBERS[client].to_owned(),
            },
            value: (client as u64 + 100) << 32,
            last_guard: None,
            is_quiet: false,
            only_owns: false,
            run: Run::default(),
        }
    }

    pub(super) fn start_over(&mut self, dice: &mut Dice) {
        self.run = Run {
            is_stubborn: dice.chance(300),
            ..Run::default()
        };
    }

    pub(super) fn member(&self) -> &Member {
        &self.member
    }

    pub(super) fn is_stubborn(&self) -> bool {
        self.run.is_stubborn
    }

    /// Keeps the guard of a lock for later writes.
    pub(super) fn remember(&mut self, guard: Guard) {
        self.last_guard = Some(guard);
    }

    pub(super) fn replace_duties(&mut self, listed: Vec<Partition>) {
        self.run.listed = listed;
    }

    /// Returns the number of the request whose wait has no result yet.
    pub(super) fn awaited(&self) -> Option<RequestId> {
        match self.run.lock {
            Lock::Awaited { number, .. } => Some(number),
            _ => None,
        }
    }

    pub(super) fn interests(&self) -> Interests {
        let mut interests = Interests::default();
        if let Membership::Joined(_) | Membership::Leaving = self.run.membership {
            interests.members.push(self.member.clone());
        }
        if let Lock::Held { guard, .. } = &self.run.lock {
            interests.grants.push(guard.clone());
        }
        interests
    }

    pub(super) fn claims(&self, session: SessionId, leases: &Leases, tick: Tick) -> Vec<Claim<'_>> {
        let partitions = leases.owned(&self.member, tick);
        let mut claims = Vec::from_iter(partitions.map(|(partition, token, _)| Claim {
            resource: Resource::Partition(partition),
            shares: 1,
            session,
            token,
            guard: "",
        }));
        if let Lock::Held { name, guard, .. } = &self.run.lock
            && leases.is_valid(tick)
        {
            claims.push(Claim {
                resource: Resource::Granted(Known::Lock, name),
                shares: Known::Lock.shares(),
                session,
                token: guard.token,
                guard: &guard.path,
            });
        }
        claims
    }

    /// Returns the next write, if there is one.
    pub(super) fn next(
        &mut self,
        ctx: &mut Ctx,
        dice: &mut Dice,
        leases: &mut Leases,
        tick: Tick,
    ) -> Option<(Write, Purpose)> {
        self.as_member(ctx, dice, leases)
            .or_else(|| self.for_lock(dice))
            .or_else(|| self.other_work(ctx, dice, leases, tick))
    }

    /// Does the same in a session whose locks and membership are wishes.
    pub(super) fn next_write(
        &mut self,
        ctx: &mut Ctx,
        dice: &mut Dice,
        leases: &mut Leases,
        tick: Tick,
    ) -> Option<(Write, Purpose)> {
        self.report(ctx, dice, leases)
            .or_else(|| self.other_work(ctx, dice, leases, tick))
    }

    fn as_member(
        &mut self,
        ctx: &mut Ctx,
        dice: &mut Dice,
        leases: &mut Leases,
    ) -> Option<(Write, Purpose)> {
        let (operation, purpose) = match self.run.membership {
            Membership::Outside | Membership::Refused
                if (self.is_quiet && !self.only_owns) || dice.chance(800) =>
            {
                return None;
            }
            state @ (Membership::Outside | Membership::Refused) => {
                let takes_over = state == Membership::Refused && dice.chance(200);
                let secret = ctx.secrets.get(&self.member.id).copied();
                let join = GroupOperation::Join {
                    spec: MemberSpec::at(self.member.id.clone()),
                    predecessor: secret.filter(|_| takes_over),
                };
                (join, Purpose::Join)
            }
            Membership::Joined(incarnation) if !self.is_quiet && dice.chance(4) => {
                leases.leave(&self.member, incarnation);
                self.run.membership = Membership::Leaving;
                (GroupOperation::Leave, Purpose::Leave)
            }
            Membership::Joined(_) => return self.report(ctx, dice, leases),
            Membership::Leaving => (GroupOperation::Leave, Purpose::Leave),
        };
        let Member { group, id: member } = self.member.clone();
        let operation = Operation::Group {
            group,
            member,
            operation,
        };
        write(operation, purpose)
    }

    /// Does some duties, and reports them. The next list has them again if a report has no effect.
    fn report(
        &mut self,
        ctx: &mut Ctx,
        dice: &mut Dice,
        leases: &mut Leases,
    ) -> Option<(Write, Purpose)> {
        let mut reports = Vec::new();
        let is_stubborn = self.run.is_stubborn && !self.is_quiet;
        self.run.listed.retain(|listed| {
            let partition = listed.id;
            reports.push(match listed.duty {
                Duty::Prepare { movement } if dice.chance(500) => PartitionReport::Ready {
                    partition,
                    movement,
                },
                Duty::Release { token, movement } if !is_stubborn && dice.chance(500) => {
                    ctx.seen.count(Event::HttpPartitionReleased);
                    leases.release(&self.member, partition);
                    PartitionReport::Released {
                        partition,
                        movement,
                        token,
                    }
                }
                _ => return true,
            });
            false
        });
        if reports.is_empty() {
            return None;
        }
        let Member { group, id: member } = self.member.clone();
        let operation = MapOperation::Report { member, reports };
        write(Operation::Map { group, operation }, Purpose::Plain)
    }

    fn for_lock(&mut self, dice: &mut Dice) -> Option<(Write, Purpose)> {
        let is_stubborn = self.run.is_stubborn;
        if let Some(number) = self.run.unacknowledged {
            return Some((Write::Acknowledge(vec![number]), Purpose::Acknowledge));
        }
        let grant = match &mut self.run.lock {
            Lock::Free if !self.is_quiet && dice.chance(150) => {
                let name = LOCKS[dice.below(2) as usize];
                let wait_ms = ["0", "500", "3000", "null"][dice.below(4) as usize];
                let payload = format!("{{\"name\":\"{name}\",\"wait_ms\":{wait_ms}}}");
                let acquire = call(Known::Lock, "acquire", payload.into_bytes());
                return write(acquire, Purpose::Acquire(name));
            }
            Lock::Awaited {
                number,
                is_cancelled,
                ..
            } if !*is_cancelled && dice.chance(50) => {
                *is_cancelled = true;
                return write(Operation::CancelWait { request: *number }, Purpose::Plain);
            }
            Lock::Held {
                grant, is_revoked, ..
            } if self.is_quiet || (!(*is_revoked && is_stubborn) && dice.chance(120)) => {
                grant.clone()
            }
            // The client also plays the operator, who rarely meets one of its short holds.
            Lock::Held { guard, .. } if dice.chance(10) => {
                return write(revocation(guard), Purpose::Plain);
            }
            Lock::Released(grant) => grant.clone(),
            _ => return None,
        };
        self.run.lock = Lock::Released(grant.clone());
        write(call(Known::Lock, "release", grant), Purpose::Release)
    }

    fn other_work(
        &mut self,
        ctx: &mut Ctx,
        dice: &mut Dice,
        leases: &Leases,
        tick: Tick,
    ) -> Option<(Write, Purpose)> {
        if self.is_quiet {
            return None;
        }
        self.value += 1;
        let set = |path: String| TreeOperation::set(path, self.value.to_le_bytes(), None);
        let guard = match dice.below(16) {
            0..2 => {
                let register = dice.below(REGISTERS as u64) as usize;
                let place = ctx.history.asked(register, Act::Write(self.value), ctx.now);
                let purpose = Purpose::Register(register, place);
                return write(set(format!("/reg/{register}")), purpose);
            }
            2 => {
                let add = call(Known::Counter, "add", payload(dice.between(1, 9) as i64));
                return write(add, Purpose::Plain);
            }
            3 if dice.chance(300) => {
                let create = TreeOperation::create("/seq/n-", "", NodeKind::EPHEMERAL_SEQUENTIAL);
                return write(create, Purpose::Plain);
            }
            4 => self.last_guard.clone()?,
            5 => {
                let (partition, token, _) = leases.owned(&self.member, tick).next()?;
                fence((partition, token))
            }
            _ => return None,
        };
        let guarded = Write::Operation(set("/guarded/0".to_owned()).into(), vec![guard]);
        Some((guarded, Purpose::Guarded))
    }

    /// Handles the reply to a write, with its number and its zxid.
    pub(super) fn replied(
        &mut self,
        ctx: &mut Ctx,
        secret: SessionSecret,
        purpose: Purpose,
        (number, zxid, reply): (RequestId, Zxid, Reply),
    ) {
        match (purpose, reply) {
            (Purpose::Register(register, place), Ok(_)) => {
                ctx.history.done(register, place, ctx.now);
            }
            (Purpose::Guarded, Ok(_)) => ctx.seen.count(Event::HttpGuardHeld),
            (Purpose::Guarded, Err(Refusal::GuardFailed { .. })) => {
                ctx.seen.count(Event::HttpGuardFailed);
            }
            (Purpose::Acquire(name), Ok(Outcome::Invoked(grant))) => self.granted(ctx, name, grant),
            (Purpose::Acquire(name), Ok(Outcome::Waiting(_))) => {
                self.run.lock = Lock::Awaited {
                    name,
                    number,
                    is_cancelled: false,
                };
            }
            (Purpose::Release, Err(refusal)) if refusal.is_internal_error() => {}
            (Purpose::Release, Ok(_) | Err(Refusal::Rejected { .. })) => self.run.lock = Lock::Free,
            (Purpose::Acknowledge, Ok(_)) => self.run.unacknowledged = None,
            (Purpose::Join, Ok(_)) => {
                ctx.secrets.insert(self.member.id.clone(), secret);
                self.run.membership = Membership::Joined(zxid);
                self.run.listed.clear();
            }
            (Purpose::Join, Err(_)) => self.run.membership = Membership::Refused,
            (Purpose::Leave, Ok(_)) => self.run.membership = Membership::Outside,
            _ => {}
        }
    }

    /// Handles the result of the wait for the lock. It can be a grant in spite of a cancellation.
    pub(super) fn wait_ended(&mut self, ctx: &mut Ctx, reply: &Reply) {
        let Lock::Awaited {
            name,
            number,
            is_cancelled,
        } = std::mem::take(&mut self.run.lock)
        else {
            return;
        };
        self.run.unacknowledged = Some(number);
        match reply {
            Ok(Outcome::Invoked(grant)) => {
                ctx.seen.count(match is_cancelled {
                    true => Event::HttpCancelledTooLate,
                    false => Event::HttpLockAwaited,
                });
                self.granted(ctx, name, grant.clone());
            }
            Err(Refusal::WaitCancelled) => ctx.seen.count(Event::HttpWaitCancelled),
            _ => {}
        }
    }

    fn granted(&mut self, ctx: &mut Ctx, name: &'static str, grant: Vec<u8>) {
        let guard = guard_of(Known::Lock, &grant).expect("a grant has a guard");
        self.last_guard = Some(guard.clone());
        self.run.lock = Lock::Held {
            name,
            guard,
            grant,
            is_revoked: false,
        };
        ctx.claims_changed = true;
    }

    /// Handles the newest response to a heartbeat.
    pub(super) fn renewed(&mut self, ctx: &mut Ctx, renewal: &Renewal) -> Checked {
        if let Lock::Held {
            guard, is_revoked, ..
        } = &mut self.run.lock
        {
            if renewal.lost.contains(guard) && holds(&ctx.checks.oracle, guard) {
                return Err(violation!("http_protocol", "{guard:?} is not lost"));
            }
            if renewal.revoked.contains(guard) && !std::mem::replace(is_revoked, true) {
                ctx.seen.count(Event::HttpLockRevoked);
            }
        }
        for (_, holding) in &renewal.members {
            match holding {
                Holding::Listed {
                    incarnation,
                    partitions,
                    ..
                } if self.run.membership == Membership::Joined(*incarnation) => {
                    let is_owned = |of: &&Partition| matches!(of.duty, Duty::Own { .. });
                    let owned = partitions.iter().filter(is_owned);
                    for _ in owned.filter(|of| !self.run.listed.contains(of)) {
                        ctx.seen.count(Event::HttpPartitionGained);
                    }
                    self.run.listed.clone_from(partitions);
                }
                Holding::Unknown => ctx.seen.count(Event::HttpMapBehind),
                _ => {}
            }
        }
        Ok(())
    }
}
