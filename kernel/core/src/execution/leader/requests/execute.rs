//! The transaction that executes a request.

use folkmoot_proto::batch::Origin;
use folkmoot_proto::client::{NotAdmitted, Operation, Request};
use folkmoot_proto::reply::{Outcome, Refusal, Reply};
use folkmoot_proto::{MapId, RequestId, SessionId};

use super::queue::Sender;
use super::{acknowledged, configurations, operations, refuse};
use crate::access::{self, Permitted};
use crate::audit::intent;
use crate::execution::context::Context;
use crate::execution::leader::Leader;
use crate::execution::leader::jobs::hidden_maps::KEYS_PER_PARTITION;
use crate::execution::properties::{Properties, properties};
use crate::execution::request::{check_feature_level, check_former_leases, least_growth};
use crate::execution::{quotas, results};
use crate::mutation::{self, Mutation};
use crate::partitions::requests::creation::{self, Creation};
use crate::plugin::PluginRuntime;
use crate::state::{LEVEL_OF_ACCESS, View, reply_bytes};
use crate::transaction::tree::check_guards;
use crate::transaction::{TransactionBuilder, import};
use crate::turn::Work;

/// The facts of a request that the end of its transaction needs.
#[derive(Clone, Copy)]
struct Executing {
    sender: Sender,
    id: RequestId,
    acked_up_to: RequestId,
    /// The tokens that it gets back if it removes something.
    deposit: Option<u64>,
    /// Whether it can be abandoned and sent again. A jump of the zxid cannot, and a map that is refused at its
    /// end would begin again.
    can_wait: bool,
    has_called_guest: bool,
}

impl Leader {
    /// Executes a request in a transaction of its own. Whatever the reply, the request consumes its
    /// id and is logged (rule R1), unless it waits for a hidden map (rule R68), or for the next
    /// step of its trial (rule R83). Returns whether it called a guest.
    pub(super) fn execute(
        &mut self,
        cx: &mut Context,
        sender: Sender,
        request: Request,
        plugins: &mut dyn PluginRuntime,
    ) -> bool {
        let (session, mut executing) = (sender.session, self.describe(cx, sender, &request));
        let permitted = match mutation::is_on(Mutation::RightsOfAppliedState) {
            true => access::write(cx.state(), session, request),
            false => access::write(cx.overlay(), session, request),
        };
        let floor = permitted
            .as_ref()
            .ok()
            .and_then(|it| import::floor_of(it, cx.overlay()));
        executing.can_wait &= floor.is_none();

        let mut builder = self.turn(cx).begin_above(floor.unwrap_or_default());
        let mark = builder.mark();
        let admitted = permitted.and_then(|it| self.admit(cx, &builder, session, &it).map(|()| it));
        let admitted =
            admitted.and_then(|it| check_feature_level(builder.view(), &it.operation).map(|()| it));
        let admitted = admitted
            .and_then(|it| configurations::check(&builder, &it.operation, plugins).map(|()| it));
        let mut reply = match admitted {
            Err(refusal) => Err(refusal),
            Ok(request) if self.needs_trial(builder.view(), session, &request) => {
                let reply;
                (builder, reply) = self.advance_trial(cx, builder, session, &request, plugins);
                executing.has_called_guest = true;
                let Some(reply) = reply else {
                    self.turn(cx).abandon(builder);
                    refuse(cx, sender, executing.id, NotAdmitted::Overloaded);
                    return true;
                };
                reply
            }
            Ok(request) if properties(&request.operation).calls_guest => {
                let reply;
                (builder, reply) = self.call_and_charge(cx, builder, session, request, plugins);
                // A throttled call leaves the step's guest call to another mount.
                executing.has_called_guest = !matches!(reply, Err(Refusal::MountThrottled { .. }));
                reply
            }
            Ok(request) if must_reserve(&builder, session, &request) => {
                let Err(refusal) = self.reserve_map(cx, &mut builder, sender, request.into_inner())
                else {
                    self.turn(cx).commit(builder, None);
                    return false;
                };
                Err(refusal)
            }
            Ok(request) => self.execute_in_kernel(cx, &mut builder, session, request),
        };

        match &mut reply {
            Err(refusal) => {
                if let Refusal::Kernel(refusal) = refusal {
                    let level = builder.view().feature_level();
                    assert!(
                        refusal.feature_level() <= level,
                        "the row of {refusal:?} does not permit it at feature level {level}"
                    );
                }
                access::conceal(builder.view(), session, refusal);
                builder.roll_back(mark);
            }
            Ok(Outcome::Waiting(ticket)) => self.jobs.policy_requests.began(*ticket),
            Ok(_) => {}
        }
        if self.waits_for_removal(&builder, executing, &reply) {
            self.turn(cx).abandon(builder);
            refuse(cx, sender, executing.id, NotAdmitted::Overloaded);
        } else {
            self.refund(cx, &builder, executing);
            self.log(cx, builder, executing, reply);
        }
        executing.has_called_guest
    }

    fn describe(&self, cx: &Context, sender: Sender, request: &Request) -> Executing {
        let session = cx.overlay().session(sender.session);
        Executing {
            sender,
            id: request.id,
            acked_up_to: session
                .map_or(RequestId::ZERO, |it| acknowledged(it, request.acked_up_to)),
            deposit: self.requests.rates.deposit_of(request),
            can_wait: !creation::publishes(cx.overlay(), sender.session, request),
            has_called_guest: false,
        }
    }

    /// Checks the disks, the guards, the quotas and the memory, before a request is executed.
    fn admit(
        &mut self,
        cx: &Context,
        builder: &TransactionBuilder,
        session: SessionId,
        request: &Request,
    ) -> Result<(), Refusal> {
        // It costs a commit, even if it is refused below.
        if request.operation == Operation::CloseSession {
            self.sessions.closing(builder, cx.tick(), session);
        }
        // Only its result shows whether a call is a release.
        let Properties {
            takes_room,
            called_mount,
            ..
        } = properties(&request.operation);
        if !self.takes_writes && takes_room && called_mount.is_none() {
            return Err(Refusal::DiskFull);
        }
        check_former_leases(builder, &request.operation)?;
        check_guards(builder, &request.guards)?;
        if creation::publishes(builder.view(), session, request) {
            return Ok(());
        }
        let Some(growth) = least_growth(builder.view(), &request.operation) else {
            return Ok(());
        };
        quotas::check_growth(builder.view(), session, growth)?;
        let (size, _) = builder.state_bytes();
        cx.memory.check_growth(size, size + growth.state_bytes)
    }

    fn call_and_charge(
        &mut self,
        cx: &mut Context,
        builder: TransactionBuilder,
        session: SessionId,
        request: Permitted<Request>,
        plugins: &mut dyn PluginRuntime,
    ) -> (TransactionBuilder, Reply) {
        let payment = self.requests.rates.payment_for(&request);
        let (builder, reply) = self.call_for(cx, builder, session, request, plugins);
        if let Some(paid) = payment.filter(|_| reply.is_ok()) {
            (self.requests.rates).charge_written(session, paid, builder.written_bytes(), cx.tick());
        }
        (builder, reply)
    }

    /// Begins the creation of a large map, and keeps the request until the map is filled. Its team pays for
    /// all steps in advance.
    fn reserve_map(
        &mut self,
        cx: &mut Context,
        builder: &mut TransactionBuilder,
        sender: Sender,
        request: Request,
    ) -> Result<(), Refusal> {
        let Some(creation) = Creation::new(sender.session, &request) else {
            panic!("the request creates no map");
        };
        let reply = creation.reserve(builder);
        cx.check_fits(builder, sender.session, &reply).and(reply)?;
        if let Some(team) = access::team_of(builder.view(), sender.session) {
            let keys = creation.layout.count() as u64 * KEYS_PER_PARTITION;
            self.requests.pauses.charge_team(team, cx.tick(), keys);
        }
        let map = MapId(builder.stamp().zxid.0);
        self.jobs.hidden_maps.hold(map, sender, request);
        Ok(())
    }

    fn execute_in_kernel(
        &mut self,
        cx: &mut Context,
        builder: &mut TransactionBuilder,
        session: SessionId,
        request: Permitted<Request>,
    ) -> Reply {
        let Properties {
            takes_room,
            changed_map,
            always_replans,
            can_outgrow_request,
            ..
        } = properties(&request.operation);
        let map = changed_map.and_then(|group| Some(builder.view().map_of(group)?.0));
        let payment = self.requests.rates.payment_for(&request);
        let reply = operations::execute(builder, session, request);
        if takes_room {
            cx.check_fits(builder, session, &reply)?;
        }
        if can_outgrow_request && reply.is_ok() {
            results::check_read_values(cx.memory, builder, session, &reply)?;
            if let Some(paid) = payment {
                let logged = builder.written_bytes() + reply_bytes(&reply) as usize;
                (self.requests.rates).charge_written(session, paid, logged, cx.tick());
            }
        }
        if let (Some(map), Ok(outcome)) = (map, &reply)
            && ((always_replans && builder.len() > 0) || *outcome == Outcome::MapChanged)
        {
            self.jobs.maps.replan(map);
        }
        reply
    }

    /// Returns whether a refusal may be due only to partitions that are about to be deleted.
    fn waits_for_removal(
        &self,
        builder: &TransactionBuilder,
        executing: Executing,
        reply: &Reply,
    ) -> bool {
        let may_lift = |refusal| self.jobs.hidden_maps.may_lift(builder.view(), refusal);
        executing.can_wait
            && !executing.has_called_guest
            && reply.as_ref().is_err_and(may_lift)
            && !self.executor.suspensions.contains(&Work::HiddenMaps)
    }

    fn refund(&mut self, cx: &Context, builder: &TransactionBuilder, executing: Executing) {
        let (before, after) = builder.state_bytes();
        let has_removed = builder.len() > 0 && (!executing.has_called_guest || after < before);
        if let Some(tokens) = executing.deposit.filter(|_| has_removed) {
            (self.requests.rates).refund(executing.sender.session, tokens, cx.tick());
        }
    }

    /// Adds the transaction and its reply to the open batch.
    fn log(
        &mut self,
        cx: &mut Context,
        mut builder: TransactionBuilder,
        executing: Executing,
        reply: Reply,
    ) {
        let (session, request) = (executing.sender.session, executing.id);
        if reply.is_err() && mutation::is_on(Mutation::RefusalsUnlogged) {
            self.turn(cx).abandon(builder);
            return cx.unlogged.push((session, request, reply));
        }
        if reply == Ok(Outcome::SessionClosed) && builder.view().ending(session).is_some() {
            // The client gets its reply when all its nodes are gone (rule R32).
            return self.turn(cx).commit(builder, None);
        }
        if intent::is_needed(&reply) && builder.view().feature_level() >= LEVEL_OF_ACCESS {
            builder.describe(&self.requests.intent);
        }
        let origin = Origin {
            session,
            request,
            acked_up_to: executing.acked_up_to,
            reply,
        };
        self.turn(cx).commit(builder, Some(origin));
    }
}

fn must_reserve(builder: &TransactionBuilder, session: SessionId, request: &Request) -> bool {
    Creation::new(session, request).is_some_and(|it| it.must_reserve(builder.view()))
}
