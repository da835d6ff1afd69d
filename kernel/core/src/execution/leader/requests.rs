//! The clients' requests: their queue, and the check of each before it is executed.

mod configurations;
mod execute;
mod operations;
pub(super) mod queue;
pub(super) mod rates;

use std::collections::BTreeMap;

use folkmoot_proto::access::Team;
use folkmoot_proto::batch::Origin;
use folkmoot_proto::client::{NotAdmitted, Request};
use folkmoot_proto::intent::Intent;
use folkmoot_proto::peer::FrontendMessage;
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::{ConnEpoch, Digest, RequestId, SessionId, Tick, Ticket};

use self::queue::{KEYS_PER_STEP, Pauses, Queue, QueuedCommand, Sender, keys_allowed};
use self::rates::Rates;
use super::Leader;
use super::mounts::calls::awaits_compiler;
use super::mounts::examinations;
use crate::access;
use crate::audit::intent;
use crate::execution::context::Context;
use crate::execution::request::is_expensive;
use crate::execution::results::Excess;
use crate::mutation::{self, Mutation};
use crate::partitions::requests::creation;
use crate::plugin::PluginRuntime;
use crate::state::{LEVEL_OF_ACCESS, Notice, Session, View};
use crate::turn::Work;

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

/// The commands that wait for their execution.
#[derive(Debug, Default)]
pub(super) struct Requests {
    rates: Rates,
    queue: Queue,
    /// Sessions that are paused after an expensive request.
    pauses: Pauses,
    /// Sessions that were asked to resend from a missing request on, and have not done so yet.
    rewinds_sent: BTreeMap<SessionId, ConnEpoch>,
    /// The description of the request that is being executed.
    intent: Intent,
}

impl Requests {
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

    /// Queues the result of an examination, however full the queue is.
    pub(super) fn examined(&mut self, upload: (Digest, Ticket), result: Result<String, String>) {
        self.queue.push(QueuedCommand::Examined { upload, result });
    }

    pub(super) fn backlog(&self) -> usize {
        self.queue.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(super) fn has_next_in_order(&self) -> bool {
        self.queue.has_next_in_order()
    }

    /// Returns whether an attachment of this session is queued.
    pub(super) fn attaches(&self, session: SessionId) -> bool {
        self.queue.attaches(session)
    }

    /// Returns when a rate permits the next request.
    pub(super) fn timeout(&self) -> Option<Tick> {
        self.rates.timeout()
    }

    pub(super) fn applied(&mut self, notice: &Notice) {
        if let Notice::SessionClosed { session, .. } = *notice {
            self.rates.forget(session);
            self.rewinds_sent.remove(&session);
        }
    }

    /// Handles a discarded overlay, after which the servers send the waiting requests again.
    pub(super) fn reset(&mut self) {
        self.rates = Rates::default();
        self.forget_rewinds();
    }

    pub(super) fn forget_rewinds(&mut self) {
        self.rewinds_sent.clear();
    }

    #[cfg(test)]
    pub(super) fn kept(&self) -> impl Iterator<Item = &SessionId> {
        self.rewinds_sent.keys()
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

impl Leader {
    /// Executes queued commands, with at most one guest call. Returns whether there was one.
    pub(super) fn run_queue(
        &mut self,
        cx: &mut Context,
        plugins: &mut dyn PluginRuntime,
        guest_allowed: bool,
    ) -> bool {
        if self.executor.may_execute_requests(cx) {
            self.requests.queue.prefetch(cx.state());
        }
        let mut called = false;
        if self.executor.may_execute_requests(cx)
            && let Some((sender, request)) = self.jobs.hidden_maps.take_filled(cx.overlay())
        {
            called = self.run_request(cx, sender, request, plugins);
        }
        let began = cx.overlay().touched();
        while cx.overlay().touched() - began < KEYS_PER_STEP
            && self.executor.may_execute_requests(cx)
            && let Some(command) = self.requests.queue.pop(guest_allowed && !called, |path| {
                self.mounts.yields(cx, path)
            })
        {
            match command {
                QueuedCommand::Request { sender, request } => {
                    called |= self.run_request(cx, sender, request, plugins)
                }
                QueuedCommand::Probe { server, sequence } => {
                    let answer = FrontendMessage::TouchAck {
                        sequence,
                        sessions: Vec::new(),
                        revoked: cx.overlay().zxid(),
                    };
                    cx.send_to_frontend(server, answer);
                }
                QueuedCommand::Examined { upload, result } => {
                    self.contain(cx, Work::Wait { ticket: upload.1 }, |leader, cx| {
                        examinations::install_examined(&mut leader.turn(cx), upload, result);
                    });
                }
                command => {
                    self.contain(cx, Work::Connection, |leader, cx| {
                        leader.execute_connection_command(cx, command)
                    });
                }
            }
        }
        called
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
            intent::describe(&request.operation, &mut leader.requests.intent);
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
        let check = self.requests.check_request(cx, session, epoch, &request);
        let is_next = matches!(
            check,
            RequestCheck::Execute | RequestCheck::Paused | RequestCheck::Full
        );
        if is_next && let Some(map) = self.jobs.hidden_maps.take_repeated(session, &request) {
            self.jobs.hidden_maps.hold(map, sender, request);
            return false;
        }
        match check {
            RequestCheck::Gap(_) if self.jobs.hidden_maps.holds(session) => {
                refuse(cx, sender, request.id, NotAdmitted::Overloaded);
            }
            RequestCheck::Repeated | RequestCheck::Stale => {}
            RequestCheck::Gap(next) => self.requests.request_rewind(cx, sender, next),
            RequestCheck::Full => refuse(cx, sender, request.id, NotAdmitted::SessionFull),
            RequestCheck::Paused => refuse(cx, sender, request.id, NotAdmitted::Overloaded),
            RequestCheck::Execute
                if awaits_compiler(cx.overlay(), session, &request, plugins)
                    || self.awaits_turn(cx, session, &request)
                    || self.jobs.hidden_maps.competes(session, &request) =>
            {
                refuse(cx, sender, request.id, NotAdmitted::Overloaded);
            }
            RequestCheck::Execute => {
                let team = paying_team(cx.overlay(), session, &request);
                let began = cx.overlay().touched();
                let allowance = keys_allowed(&request.operation);
                let called = self.execute(cx, sender, request, plugins);
                let keys = (cx.overlay().touched() - began).saturating_sub(allowance);
                self.requests.rewinds_sent.remove(&session);
                self.requests.pauses.executed(session, cx.tick(), keys);
                if let Some(team) = team {
                    self.requests.pauses.charge_team(team, cx.tick(), keys);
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
        let mut builder = self.turn(cx).begin();
        if builder.view().feature_level() >= LEVEL_OF_ACCESS {
            builder.describe(&self.requests.intent);
        }
        self.turn(cx).commit(builder, Some(origin));
        self.requests.rewinds_sent.remove(&sender.session);
    }
}

/// Returns the session's team, if the request is expensive.
fn paying_team(view: &impl View, session: SessionId, request: &Request) -> Option<Team> {
    let pays = is_expensive(view, &request.operation)
        || configurations::to_check(view, &request.operation).is_some();
    (pays && !creation::publishes(view, session, request))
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
    let excess = Excess::find(view, cx.memory, session.id);
    let (count_max, bytes_max) = cx
        .memory
        .replies_max(view.counters().bytes, excess.is_some());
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
