//! Guest calls: each runs inside a transaction, within limits, and leaves nothing behind if it
//! fails.

use folkmoot_proto::access::shown_identity;
use folkmoot_proto::client::{CalledPlugin, Operation, Request};
use folkmoot_proto::limits::OPERATION_NAME_BYTES_MAX;
use folkmoot_proto::reply::{Outcome, Refusal};
use folkmoot_proto::zookeeper::permission;
use folkmoot_proto::{RequestId, SessionId, Ticket};

use super::health::Account;
use super::replacement::Change;
use super::usage::Ended;
use crate::access::{self, Permitted, identity_of};
use crate::execution::ExecutionAction;
use crate::execution::context::Context;
use crate::execution::leader::Leader;
use crate::execution::properties::properties;
use crate::execution::results::frees_space;
use crate::inspection::Done;
use crate::mutation::{self, Mutation};
use crate::plugin::{
    Call, Called, Discard, FaultKind, GuestCall, GuestOutcome, PluginRuntime, refusal_of,
};
use crate::state::{Mount, View, reply_bytes};
use crate::transaction::TransactionBuilder;
use crate::transaction::tree::{check_count, parse};
use crate::transaction::zookeeper::check_permission;

/// Maximum length of a fault in the server's log. A fault can contain a rejection of any length.
const FAULT_BYTES_MAX: usize = 4096;

/// The request of a call.
#[derive(Clone, Copy)]
struct Caller {
    session: SessionId,
    request: RequestId,
    /// Whether the result is kept until the client has acknowledged it.
    keeps_result: bool,
}

impl Leader {
    /// Executes a request that calls a guest. After a refusal, the caller rolls the transaction back.
    pub(in crate::execution::leader) fn call_for(
        &mut self,
        cx: &mut Context,
        mut builder: TransactionBuilder,
        session: SessionId,
        request: Permitted<Request>,
        plugins: &mut dyn PluginRuntime,
    ) -> (TransactionBuilder, Result<Outcome, Refusal>) {
        let request = request.into_inner();
        let caller = Caller {
            session,
            request: request.id,
            keeps_result: false,
        };
        match request.operation {
            Operation::Invoke {
                mount,
                operation,
                payload,
            } => {
                let call = GuestCall::Invoke { operation, payload };
                self.invoke(cx, builder, caller, &mount, call, plugins)
            }
            Operation::ZooKeeperCall(request) => {
                let allowed = check_permission(
                    &builder,
                    &request.mount,
                    &request.identities,
                    permission::CREATE,
                );
                if let Err(refusal) = allowed {
                    return (builder, Err(refusal));
                }
                let call = GuestCall::Invoke {
                    operation: request.operation,
                    payload: request.argument,
                };
                let caller = Caller {
                    keeps_result: true,
                    ..caller
                };
                self.invoke(cx, builder, caller, &request.mount, call, plugins)
            }
            Operation::Shadow {
                mount,
                digest,
                millis,
            } => {
                let (waiter, candidate) = ((session, request.id), (digest, millis));
                let begun =
                    self.jobs
                        .shadow
                        .begin(cx.tick(), &mut builder, waiter, &mount, candidate);
                (builder, begun)
            }
            other => match Change::requested_by(&other) {
                Some(change) => self.change_mount(cx, builder, session, change, plugins),
                None => panic!("{other:?} does not call a guest"),
            },
        }
    }

    fn invoke(
        &mut self,
        cx: &mut Context,
        builder: TransactionBuilder,
        caller: Caller,
        path: &str,
        call: GuestCall,
        plugins: &mut dyn PluginRuntime,
    ) -> (TransactionBuilder, Result<Outcome, Refusal>) {
        let Caller {
            session, request, ..
        } = caller;
        let mount = match callable(&builder, path, &call, plugins) {
            Ok(mount) => mount,
            Err(refusal) => return (builder, Err(refusal)),
        };
        let account = Account::new(builder.view(), mount.id, &mount.path);
        if self.is_throttled(
            cx,
            &account,
            shown_identity(identity_of(builder.view(), session)),
        ) {
            return (builder, Err(Refusal::MountThrottled { mount: mount.path }));
        }
        let call = Call {
            term: self.term(),
            mount: &mount,
            session: Some(session),
            function: call,
            recorded: None,
        };
        let (mut builder, called) = self.call_recipe(cx, builder, call, plugins);
        let (result, cost) = (called.result, called.cost);
        let faulted = result.is_err();
        let charged = (
            &account,
            shown_identity(identity_of(builder.view(), session)),
        );
        self.mounts.health.called(charged, cx.tick(), cost, faulted);
        // The guest instance may remember the effects of a successful call, which can still be
        // refused below.
        let succeeded = matches!(result, Ok(Ok(_)));
        let reply = match result {
            Ok(Ok(GuestOutcome::Reply(bytes))) => Ok(Outcome::Invoked(bytes)),
            Ok(Ok(GuestOutcome::Wait { deadline, memo })) => {
                let share = builder.check_wait_share(session, mount.id);
                let reply = builder
                    .begin_wait(session, request, mount.id, deadline, memo)
                    .map(|()| Outcome::Waiting(Ticket(builder.stamp().zxid.0)));
                match share {
                    Err(refusal) if !frees_space(&builder, &reply) => Err(refusal),
                    _ => reply,
                }
            }
            Ok(Ok(GuestOutcome::Done)) => Err(fault_refusal(
                FaultKind::Contract,
                "the call returned no outcome".to_owned(),
            )),
            Ok(Err(rejection)) => Err(refusal_of(rejection)),
            Err(fault) => Err(fault_refusal(fault.kind, fault.message)),
        };
        let limit = u64::from(builder.view().limits().value_bytes_max);
        let too_large = |message| Err(fault_refusal(FaultKind::TooLarge, message));
        let reply = match builder.check_reply(&reply) {
            _ if reply_bytes(&reply) > limit => {
                too_large(format!("the reply is larger than {limit} bytes"))
            }
            Err(refusal) if reply.is_ok() => too_large(refusal.to_string()),
            _ => reply,
        };
        let reply = match reply {
            Ok(Outcome::Invoked(result)) if caller.keeps_result => {
                builder.complete_now(session, request, mount.id, result)
            }
            reply => reply,
        };
        let (before, after) = builder.state_bytes();
        let reply = match self.takes_writes || (reply.is_ok() && after < before) {
            true => cx.check_call_fits(&builder, session, &reply).and(reply),
            false => Err(Refusal::DiskFull),
        };
        let ended = match &reply {
            Ok(_) => Ended::Well,
            Err(Refusal::PluginFault { .. }) => Ended::Faulted,
            Err(_) => Ended::Rejected,
        };
        let plugin = CalledPlugin::Mount(mount.id);
        self.mounts.usage.called(plugin, cost, ended);
        let rolled_back = reply.is_err() && (called.wrote || faulted || succeeded);
        if rolled_back && !mutation::is_on(Mutation::KeepInstanceAfterRejection) {
            plugins.discard(Discard::Mount(mount.id));
        }
        (builder, reply)
    }

    /// Returns whether an identity's calls on this account are refused for now (rule R7).
    pub(super) fn is_throttled(&self, cx: &Context, account: &Account, identity: &str) -> bool {
        self.mounts
            .health
            .is_throttled(account, identity, cx.tick())
            && !mutation::is_on(Mutation::NoThrottle)
    }

    /// Calls a mount's recipe for a request or an event. A shadow and a recording see this call.
    pub(super) fn call_recipe(
        &mut self,
        cx: &mut Context,
        mut builder: TransactionBuilder,
        call: Call<'_>,
        plugins: &mut dyn PluginRuntime,
    ) -> (TransactionBuilder, Called) {
        let shadow = &mut self.jobs.shadow;
        let before = shadow.is_beside(call.mount.id).then(|| builder.mark());
        let recorder = &mut self.executor.recorder;
        let is_recorded = recorder.calling(builder.view(), &call);
        let is_inspected = is_recorded || before.is_some();
        let inspected = is_inspected.then(|| call.clone());
        let (mut builder, called) = call_and_log(cx, builder, call, plugins);
        if let Some(call) = inspected {
            let done = Done::new(&called, &builder);
            if let Some(before) = before {
                let time = &mut self.mounts.migration_time;
                let candidates;
                (builder, candidates) = builder.run_at_mark(before, |builder| {
                    shadow.call_candidates(cx.tick(), builder, &call, &done, time, plugins)
                });
                shadow.compare(&call.function, &done, &candidates);
            }
            recorder.called(&builder, call, done, &called.seen);
        }
        (builder, called)
    }
}

/// Returns whether a request needs a component that this server still compiles. The request then
/// consumes no id, so every client sends it again, in the session's order (rule R31).
pub(in crate::execution::leader) fn awaits_compiler(
    view: &impl View,
    session: SessionId,
    request: &Request,
    plugins: &dyn PluginRuntime,
) -> bool {
    let (path, new) = match Change::requested_by(&request.operation) {
        Some(Change { path, digest, .. }) => (Some(path), view.component(digest).map(|_| digest)),
        None => (properties(&request.operation).called_mount, None),
    };
    let mounted = path.and_then(|path| Some(view.mount_at(path)?.digest));
    let mut needed = mounted.into_iter().chain(new);
    needed.any(|digest| plugins.is_compiling(digest))
        && !mutation::is_on(Mutation::CallLoading)
        && !mutation::is_on(Mutation::RefuseWhileCompiling)
        // A late denial would reveal the mount (rule R54).
        && access::write(view, session, request.clone()).is_ok()
}

/// Returns the mount at `path`, if it is ready for this call.
fn callable(
    builder: &TransactionBuilder,
    path: &str,
    call: &GuestCall,
    plugins: &dyn PluginRuntime,
) -> Result<Mount, Refusal> {
    let path = parse(path)?;
    let Some(mount) = builder.view().mount_at(path.as_str()).cloned() else {
        return Err(Refusal::UnknownMount {
            mount: path.to_string(),
        });
    };
    if let GuestCall::Invoke { operation, .. } = call {
        let what = "bytes of an operation's name";
        check_count(what, operation.len(), OPERATION_NAME_BYTES_MAX)?;
    }
    if !plugins.is_ready(mount.digest) && !mutation::is_on(Mutation::CallLoading) {
        return Err(Refusal::PluginLoading { mount: mount.path });
    }
    Ok(mount)
}

/// Makes a call, and passes its lines to the server's log.
pub(super) fn call_and_log(
    cx: &mut Context,
    builder: TransactionBuilder,
    call: Call<'_>,
    plugins: &mut dyn PluginRuntime,
) -> (TransactionBuilder, Called) {
    let path = &call.mount.path;
    let callee = (call.term, call.mount);
    let (builder, mut called) = call.make(builder, plugins);
    crate::execution::leader::logs::keep_call(cx, builder.view(), callee, &called);
    // The caller gets the fault too, but a fault in the handler of an event has no caller.
    if let Err(fault) = &called.result {
        let mut line = format!("plugin fault: {fault}");
        line.truncate(line.floor_char_boundary(FAULT_BYTES_MAX));
        called.lines.push(line);
    }
    for line in called.lines.drain(..) {
        let mount = path.clone();
        cx.act(ExecutionAction::GuestLog { mount, line });
    }
    (builder, called)
}

pub(super) fn fault_refusal(kind: FaultKind, message: String) -> Refusal {
    let kind = kind.name().to_owned();
    Refusal::PluginFault { kind, message }
}
