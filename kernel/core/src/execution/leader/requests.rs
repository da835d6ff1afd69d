//! The clients' requests: the check of each, and the transaction that executes it.

pub(super) mod operations;
pub(super) mod queue;
pub(super) mod rates;

use folkmoot_proto::access::Team;
use folkmoot_proto::batch::Origin;
use folkmoot_proto::client::{NotAdmitted, Operation, Request};
use folkmoot_proto::effect::Effect;
use folkmoot_proto::peer::FrontendMessage;
use folkmoot_proto::reply::{Outcome, Refusal};
use folkmoot_proto::{ConnEpoch, MapId, RequestId, SessionId};

use self::queue::{KEYS_PER_STEP, QueuedCommand, Sender, called_mount, calls_guest, keys_allowed};
use super::Leader;
use super::jobs::hidden_maps::KEYS_PER_PARTITION;
use super::mounts::calls::awaits_compiler;
use super::mounts::examinations;
use super::mounts::health::Account;
use super::sessions::attachments::{Attached, Attachments};
use crate::access;
use crate::audit::intent;
use crate::execution::context::Context;
use crate::execution::quotas;
use crate::execution::request::{
    check_former_leases, is_expensive, least_growth, replanned_group, takes_room,
};
use crate::execution::results::Excess;
use crate::mutation::{self, Mutation};
use crate::partitions::requests::creation::{self, Creation};
use crate::plugin::PluginRuntime;
use crate::state::{LEVEL_OF_ACCESS, Session, View};
use crate::transaction::tree::check_guards;
use crate::transaction::{TransactionBuilder, import};
use crate::turn::{Turn, Work};

/// The leader's decision on a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestCheck {
    /// The request is the session's next one.
    Execute,
    /// The request has been executed already; its reply is sent when the entry is applied.
    Repeated,
    /// The session has ended, or is attached elsewhere (rule R15).
    Stale,
    /// An earlier request is missing: the next one must have this id (rule R2).
    Gap(RequestId),
    /// The session has reached its limit of kept replies (rule R10).
    Full,
    /// The session or its team has used so much time that others go first (rules R7, R55).
    Paused,
}

impl Leader {
    /// Queues a client's command.
    pub(super) fn enqueue(&mut self, cx: &mut Context, command: QueuedCommand) {
        let team = || command.team(cx.overlay());
        let most = (cx.config.queue_requests_max, cx.config.allowance_bytes);
        if self.queue.admits(&command, most, team) {
            self.queue.push(command);
        } else if let QueuedCommand::Request { sender, request } = command {
            refuse(cx, sender, request.id, NotAdmitted::Overloaded);
        }
    }

    /// Queues the waiting and the new requests that the rates of their roles permit (rule R55).
    pub(super) fn pace(&mut self, cx: &mut Context, new: Option<(Sender, Vec<Request>)>) {
        self.rates.advance(cx.overlay(), cx.tick());
        if let Some((sender, requests)) = new {
            for request in requests {
                self.rates.offer(cx.overlay(), cx.tick(), sender, request);
            }
        }
        while let Some((sender, paced)) = self.rates.poll() {
            match paced {
                Ok(request) => {
                    self.enqueue(cx, QueuedCommand::Request { sender, request });
                }
                Err(id) => refuse(cx, sender, id, NotAdmitted::Overloaded),
            }
        }
    }

    /// Executes queued commands, with at most one guest call. Returns whether there was one.
    pub(super) fn run_queue(
        &mut self,
        cx: &mut Context,
        plugins: &mut dyn PluginRuntime,
        guest_allowed: bool,
    ) -> bool {
        if self.executor.may_execute_requests(cx) {
            self.queue.prefetch(cx.state());
        }
        let mut called = false;
        if self.executor.may_execute_requests(cx)
            && let Some((sender, request)) = self.hidden_maps.take_filled(cx.overlay())
        {
            called = self.run_request(cx, sender, request, plugins);
        }
        let began = cx.overlay().touched();
        while cx.overlay().touched() - began < KEYS_PER_STEP
            && self.executor.may_execute_requests(cx)
            && let Some(command) = self.queue.pop(guest_allowed && !called, |path| {
                let mount = cx.overlay().mount_at(path);
                let account = mount.map(|mount| Account::new(cx.overlay(), mount.id, path));
                account.is_some_and(|account| self.health.yields(&account, cx.tick()))
            })
        {
            match command {
                QueuedCommand::Request { sender, request } => {
                    called |= self.run_request(cx, sender, request, plugins)
                }
                QueuedCommand::Examined { upload, result } => {
                    self.contain(cx, Work::Wait { ticket: upload.1 }, |leader, cx| {
                        examinations::install_examined(&mut leader.turn(cx), upload, result);
                    });
                }
                command => {
                    self.contain(cx, Work::Connection, |leader, cx| {
                        leader.connect(cx, command)
                    });
                }
            }
        }
        called
    }

    /// Executes a command that comes from a client's connection, and is no request.
    fn connect(&mut self, cx: &mut Context, command: QueuedCommand) {
        let mut attachments = Attachments {
            executor: &mut self.executor,
            openings: &self.openings,
            attempts: &mut self.attempts,
        };
        let mut attached = None;
        match command {
            QueuedCommand::Open {
                attempt,
                secret,
                timeout_ms,
                process,
                credential,
            } => {
                attached = attachments.open(cx, attempt, (secret, timeout_ms), process, credential)
            }
            QueuedCommand::Attach {
                attempt,
                session,
                secret,
                credential,
            } => attached = attachments.attach(cx, attempt, (session, secret), credential),
            QueuedCommand::Identify(named) => attachments.identify(cx, *named),
            QueuedCommand::Refusal(refusal) => {
                let (announcement, refused) = (Box::new(refusal.0), Box::new(refusal.1));
                self.turn(cx).transact(|draft| {
                    draft.effect(Effect::Announce { announcement })?;
                    draft.effect(Effect::ExplainRefusal { refused })
                });
            }
            QueuedCommand::Announce(announcement) => {
                let effect = Effect::Announce { announcement };
                self.turn(cx).transact(|draft| draft.effect(effect));
            }
            QueuedCommand::Request { .. } | QueuedCommand::Examined { .. } => {
                panic!("the command does not come from a connection");
            }
        }
        if let Some(attached) = attached {
            self.attached(cx, attached);
        }
    }

    /// Sets the deadline of a session that a transaction has opened or attached.
    fn attached(&mut self, cx: &Context, attached: Attached) {
        let Attached {
            session,
            server,
            timeout_ms,
        } = attached;
        // An attachment extends no lease, and a client without acknowledgements tries server after
        // server (rule R49).
        if !self.is_cut_off(cx, session) || mutation::is_on(Mutation::RevokedAttachExtends) {
            self.arm_deadline(session, server, timeout_ms);
        }
    }

    /// Executes a request, or refuses it without consuming its id. Returns whether it called a
    /// guest.
    fn run_request(
        &mut self,
        cx: &mut Context,
        sender: Sender,
        request: Request,
        plugins: &mut dyn PluginRuntime,
    ) -> bool {
        let (session, id, acked_up_to) = (sender.session, request.id, request.acked_up_to);
        let work = Work::Request { session, id };
        if self.executor.suspensions.contains(&work) {
            refuse(cx, sender, id, NotAdmitted::Overloaded);
            return false;
        }
        // A request that has panicked arrives again if the overlay was discarded since.
        let is_first = !self.executor.suspensions.has_panicked(&work);
        let called = self.contain(cx, work.clone(), |leader, cx| {
            intent::describe(&request.operation, &mut leader.intent);
            is_first.then(|| leader.check_and_execute(cx, sender, request, plugins))
        });
        if let Some(Some(called)) = called {
            return called;
        }
        self.contain(cx, work, |leader, cx| {
            leader.refuse_for_bug(cx, sender, id, acked_up_to);
        });
        // No guest is called before the warm instances are discarded.
        true
    }

    fn check_and_execute(
        &mut self,
        cx: &mut Context,
        sender: Sender,
        request: Request,
        plugins: &mut dyn PluginRuntime,
    ) -> bool {
        let Sender { session, epoch, .. } = sender;
        let check = self.check_request(cx, session, epoch, &request);
        let is_next = matches!(
            check,
            RequestCheck::Execute | RequestCheck::Paused | RequestCheck::Full
        );
        if is_next && let Some(map) = self.hidden_maps.take_repeated(session, &request) {
            self.hidden_maps.hold(map, sender, request);
            return false;
        }
        match check {
            RequestCheck::Gap(_) if self.hidden_maps.holds(session) => {
                refuse(cx, sender, request.id, NotAdmitted::Overloaded);
            }
            RequestCheck::Repeated | RequestCheck::Stale => {}
            RequestCheck::Gap(next) => self.request_rewind(cx, sender, next),
            RequestCheck::Full => refuse(cx, sender, request.id, NotAdmitted::SessionFull),
            RequestCheck::Paused => refuse(cx, sender, request.id, NotAdmitted::Overloaded),
            RequestCheck::Execute
                if awaits_compiler(cx.overlay(), session, &request, plugins)
                    || self.hidden_maps.competes(session, &request) =>
            {
                refuse(cx, sender, request.id, NotAdmitted::Overloaded);
            }
            RequestCheck::Execute => {
                let team = paying_team(cx.overlay(), session, &request);
                let began = cx.overlay().touched();
                let allowance = keys_allowed(&request.operation);
                let called = self.execute(cx, sender, request, plugins);
                let keys = (cx.overlay().touched() - began).saturating_sub(allowance);
                self.rewinds_sent.remove(&session);
                self.pauses.executed(session, cx.tick(), keys);
                if let Some(team) = team {
                    self.pauses.charge_team(team, cx.tick(), keys);
                }
                return called;
            }
        }
        false
    }

    /// Logs `internal-error` as the reply to a request, unless the panic came after its transaction.
    /// The request thus consumes its id, and no later leader executes it (rules R1, R63).
    fn refuse_for_bug(
        &mut self,
        cx: &mut Context,
        sender: Sender,
        id: RequestId,
        acked_up_to: RequestId,
    ) {
        let is_next = |open: &&Session| open.epoch == sender.epoch && open.last_id.next() == id;
        let Some(session) = cx.overlay().session(sender.session).filter(is_next) else {
            return;
        };
        if mutation::is_on(Mutation::PanicUnanswered) {
            return;
        }
        let origin = Origin {
            session: session.id,
            request: id,
            acked_up_to: acknowledged(session, acked_up_to),
            reply: Err(Refusal::internal_error()),
        };
        let mut draft = self.turn(cx).begin();
        if draft.view().feature_level() >= LEVEL_OF_ACCESS {
            draft.describe(&self.intent);
        }
        self.turn(cx).commit(draft, Some(origin));
        self.rewinds_sent.remove(&sender.session);
    }

    /// Accepts only the session's next request in the overlay, and only from the server to which
    /// the session is attached (rules R2, R15).
    fn check_request(
        &self,
        cx: &Context,
        session: SessionId,
        epoch: ConnEpoch,
        request: &Request,
    ) -> RequestCheck {
        let Some(session) = cx.overlay().session(session) else {
            return RequestCheck::Stale;
        };
        if epoch != session.epoch && !mutation::is_on(Mutation::IgnoreEpoch) {
            return RequestCheck::Stale;
        }
        let next = session.last_id.next();
        if request.id < next && !mutation::is_on(Mutation::ExecuteRepeated) {
            return RequestCheck::Repeated;
        }
        if request.id > next && !mutation::is_on(Mutation::AcceptGap) {
            return RequestCheck::Gap(next);
        }
        if is_full(session, request, cx) {
            return RequestCheck::Full;
        }
        let team = paying_team(cx.overlay(), session.id, request);
        let team_waits = team.is_some_and(|team| self.pauses.holds_team(&team, cx.tick()));
        match team_waits || self.pauses.holds(session.id, cx.tick()) {
            true => RequestCheck::Paused,
            false => RequestCheck::Execute,
        }
    }

    /// Executes a request in a transaction of its own. Whatever the reply, the request consumes its
    /// id and is logged (rule R1), unless it waits for a hidden map (rule R68). Returns whether
    /// it called a guest.
    fn execute(
        &mut self,
        cx: &mut Context,
        sender: Sender,
        request: Request,
        plugins: &mut dyn PluginRuntime,
    ) -> bool {
        let (session, id, acked_up_to) = (sender.session, request.id, request.acked_up_to);
        let publishes = creation::publishes(cx.overlay(), session, &request);
        let deposit = self.rates.deposit_of(&request);
        let payment = self.rates.payment_for(&request);
        let request = match mutation::is_on(Mutation::RightsOfAppliedState) {
            true => access::write(cx.state(), session, request),
            false => access::write(cx.overlay(), session, request),
        };
        let floor = request.as_ref().ok();
        let floor = floor.and_then(|request| import::floor_of(request, cx.overlay()));
        let mut draft = self.turn(cx).begin_above(floor.unwrap_or_default());
        let kept = draft.view().session(session);
        let acked_up_to = kept.map_or(RequestId::ZERO, |kept| acknowledged(kept, acked_up_to));
        if request
            .as_ref()
            .is_ok_and(|request| request.operation == Operation::CloseSession)
        {
            self.openings.closing(&draft, cx.tick(), session);
        }
        let mark = draft.mark();
        let admitted =
            request.and_then(|request| self.admit(cx, &draft, session, &request).map(|()| request));
        let calls_guest = admitted
            .as_ref()
            .is_ok_and(|request| calls_guest(&request.operation));
        let operation = admitted.as_ref().ok().map(|request| &request.operation);
        let needs_plan = operation.and_then(replanned_group).is_some();
        let group = operation.and_then(|operation| match operation {
            Operation::Map { group, .. } => Some(group.as_str()),
            other => replanned_group(other),
        });
        let map = group.and_then(|group| Some(draft.view().map_of(group)?.0));
        let mut reply = match admitted {
            Err(refusal) => Err(refusal),
            Ok(request) if calls_guest => {
                let reply;
                (draft, reply) = self.call_for(cx, draft, session, request, plugins);
                if let Some(paid) = payment.filter(|_| reply.is_ok()) {
                    (self.rates).charge_call(session, paid, draft.written_bytes(), cx.tick());
                }
                reply
            }
            Ok(request)
                if Creation::new(session, &request)
                    .is_some_and(|it| it.must_reserve(draft.view())) =>
            {
                match self.reserve_map(cx, &mut draft, sender, request.into_inner()) {
                    Ok(()) => {
                        self.turn(cx).commit(draft, None);
                        return false;
                    }
                    Err(refusal) => Err(refusal),
                }
            }
            Ok(request) => {
                let takes_room = takes_room(&request.operation);
                let reply = operations::execute(&mut draft, session, request);
                match takes_room {
                    true => cx.check_fits(&draft, session, &reply).and(reply),
                    false => reply,
                }
            }
        };
        if let Err(refusal) = &mut reply {
            access::conceal(draft.view(), session, refusal);
        }
        // A call that was refused in this way leaves the step's guest call to another mount.
        let calls_guest = calls_guest && !matches!(reply, Err(Refusal::MountThrottled { .. }));
        match &reply {
            Err(_) => draft.roll_back(mark),
            Ok(Outcome::Waiting(ticket)) => self.policy_requests.began(*ticket),
            Ok(outcome) if needs_plan || *outcome == Outcome::MapChanged => {
                map.into_iter().for_each(|map| self.maps.replan(map));
            }
            Ok(_) => {}
        }
        // A jump of the zxid cannot be abandoned, and a map that is refused at its end would begin again.
        if let Err(refusal) = &reply
            && !(calls_guest || publishes || floor.is_some())
            && self.hidden_maps.may_lift(draft.view(), refusal)
            && !self.executor.suspensions.contains(&Work::HiddenMaps)
        {
            self.turn(cx).abandon(draft);
            refuse(cx, sender, id, NotAdmitted::Overloaded);
            return false;
        }
        let (before, after) = draft.state_bytes();
        let has_removed = draft.len() > 0 && (!calls_guest || after < before);
        if let Some(tokens) = deposit.filter(|_| has_removed) {
            self.rates.refund(session, tokens, cx.tick());
        }
        if reply.is_err() && mutation::is_on(Mutation::RefusalsUnlogged) {
            self.turn(cx).abandon(draft);
            cx.unlogged.push((session, id, reply));
            return calls_guest;
        }
        if reply == Ok(Outcome::SessionClosed) && draft.view().ending(session).is_some() {
            // The client gets its reply when all its nodes are gone (rule R32).
            self.turn(cx).commit(draft, None);
            return false;
        }
        if intent::is_needed(&reply) && draft.view().feature_level() >= LEVEL_OF_ACCESS {
            draft.describe(&self.intent);
        }
        let origin = Origin {
            session,
            request: id,
            acked_up_to,
            reply,
        };
        self.turn(cx).commit(draft, Some(origin));
        calls_guest
    }

    /// Begins the creation of a large map, and keeps the request until the map is filled. Its team pays for
    /// all steps in advance.
    fn reserve_map(
        &mut self,
        cx: &mut Context,
        draft: &mut TransactionBuilder,
        sender: Sender,
        request: Request,
    ) -> Result<(), Refusal> {
        let Some(creation) = Creation::new(sender.session, &request) else {
            panic!("the request creates no map");
        };
        let reply = creation.reserve(draft);
        cx.check_fits(draft, sender.session, &reply).and(reply)?;
        if let Some(team) = access::team_of(draft.view(), sender.session) {
            let keys = creation.layout.count() as u64 * KEYS_PER_PARTITION;
            self.pauses.charge_team(team, cx.tick(), keys);
        }
        let map = MapId(draft.stamp().zxid.0);
        self.hidden_maps.hold(map, sender, request);
        Ok(())
    }

    /// Checks the disks, the guards, the quotas and the memory, before a request is executed.
    fn admit(
        &self,
        cx: &Context,
        draft: &TransactionBuilder,
        session: SessionId,
        request: &Request,
    ) -> Result<(), Refusal> {
        // Only its result shows whether a call is a release.
        let is_call = called_mount(&request.operation).is_some();
        if !self.takes_writes && takes_room(&request.operation) && !is_call {
            return Err(Refusal::DiskFull);
        }
        check_former_leases(draft, &request.operation)?;
        check_guards(draft, &request.guards)?;
        if creation::publishes(draft.view(), session, request) {
            return Ok(());
        }
        let Some(growth) = least_growth(draft.view(), &request.operation) else {
            return Ok(());
        };
        quotas::check_growth(draft.view(), session, growth)?;
        let (size, _) = draft.state_bytes();
        cx.room.check_growth(size, size + growth.state_bytes)
    }

    /// Asks a server to have a client resend its requests from `next` on.
    fn request_rewind(&mut self, cx: &mut Context, sender: Sender, next: RequestId) {
        let Sender { session, epoch, .. } = sender;
        if self.rewinds_sent.insert(session, epoch) != Some(epoch) {
            let rewind = FrontendMessage::Rewind {
                session,
                epoch,
                next,
            };
            cx.send_to_frontend(sender.server, rewind);
        }
    }
}

/// Returns the session's team, if the request is expensive.
fn paying_team(view: &impl View, session: SessionId, request: &Request) -> Option<Team> {
    (is_expensive(view, &request.operation) && !creation::publishes(view, session, request))
        .then(|| access::team_of(view, session))
        .flatten()
}

/// Refuses a request without consuming its id.
fn refuse(cx: &mut Context, sender: Sender, id: RequestId, reason: NotAdmitted) {
    let refused = FrontendMessage::NotAdmitted {
        session: sender.session,
        epoch: sender.epoch,
        id,
        reason,
    };
    cx.send_to_frontend(sender.server, refused);
}

/// Limits the acknowledgement of a request, which cannot go back, nor beyond the last executed
/// request.
fn acknowledged(session: &Session, acked_up_to: RequestId) -> RequestId {
    acked_up_to.clamp(session.acked_up_to, session.last_id)
}

/// Returns whether the session has reached its limit of kept replies, not counting those that the
/// request acknowledges (rule R10).
fn is_full(session: &Session, request: &Request, cx: &Context) -> bool {
    let view = cx.overlay();
    let acked = acknowledged(session, request.acked_up_to);
    let limits = view.limits();
    let excess = Excess::find(view, cx.room, session.id);
    let (count_max, bytes_max) = cx.room.replies_max(view.counters().bytes, excess.is_some());
    if session.last_id.0 - acked.0 >= count_max.min(limits.session_replies_max.into()) {
        return true;
    }
    let bytes_max = bytes_max.min(limits.session_reply_bytes_max.into());
    if session.reply_bytes < bytes_max {
        return false;
    }
    let acknowledged = (session.acked_up_to.0 + 1..=acked.0).map(RequestId);
    let replies = acknowledged.filter_map(|id| view.reply(session.id, id));
    let freed: u64 = replies.map(|kept| kept.bytes).sum();
    session.reply_bytes - freed >= bytes_max
}
