//! Guest calls: each runs inside a transaction, within limits, and leaves nothing behind if it
//! fails.

use std::collections::BTreeMap;

use folkmoot_proto::client::{CalledPlugin, Operation, Request};
use folkmoot_proto::effect::{Effect, MountEvent};
use folkmoot_proto::limits::OPERATION_NAME_BYTES_MAX;
use folkmoot_proto::reply::{NodeChanges, Outcome, Refusal};
use folkmoot_proto::zookeeper::permission;
use folkmoot_proto::{Digest, MountId, NodePath, RequestId, SessionId, Ticket, Zxid};

use super::Leader;
use super::shadow::Done;
use super::usage::Ended;
use crate::execution::ExecutionAction;
use crate::execution::context::Context;
use crate::mutation::{self, Mutation};
use crate::plugin::{
    CallContext, CallResult, Discard, FaultKind, GuestCall, GuestOutcome, InstanceKey, PluginFault,
    PluginRuntime, RECIPE, Rejection,
};
use crate::plugin::{Scope, TxnView, refusal_of};
use crate::state::kernel_nodes::{self, is_reserved};
use crate::state::{Component, Mount, NodeLayout, View, reply_bytes};
use crate::transaction::tree::{self, check_count, parse};
use crate::transaction::zookeeper::check_permission;
use crate::transaction::{KERNEL_MOUNT, TransactionBuilder};

/// The account that is charged for calls that mount or upgrade a plugin. It is separate from the
/// accounts of mounts, so that a mount that faults or exceeds its share can be upgraded.
const MOUNTING: MountId = KERNEL_MOUNT;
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
    /// Executes a request that calls a guest. After a refusal, the caller rolls the draft back.
    pub(super) fn call_for(
        &mut self,
        cx: &mut Context,
        draft: TransactionBuilder,
        session: SessionId,
        request: Request,
        plugins: &mut dyn PluginRuntime,
    ) -> (TransactionBuilder, Result<Outcome, Refusal>) {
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
                self.invoke(cx, draft, caller, &mount, call, plugins)
            }
            Operation::ZooKeeperCall(of) => {
                let allowed =
                    check_permission(&draft, &of.mount, &of.identities, permission::CREATE);
                if let Err(refusal) = allowed {
                    return (draft, Err(refusal));
                }
                let call = GuestCall::Invoke {
                    operation: of.operation,
                    payload: of.argument,
                };
                let caller = Caller {
                    keeps_result: true,
                    ..caller
                };
                self.invoke(cx, draft, caller, &of.mount, call, plugins)
            }
            Operation::Mount {
                path,
                digest,
                config,
            } => {
                let plugin = (digest, config);
                let (draft, mounted) = self.mount(cx, draft, session, &path, plugin, plugins);
                let reply = mounted.map(|()| Outcome::Mounted);
                let fits = cx.room.check_request(&draft, &reply);
                if fits.is_err() {
                    // An instance may remember the configuration, or the converted nodes.
                    plugins.discard(Discard::All);
                }
                (draft, fits.and(reply))
            }
            Operation::CheckMount {
                path,
                digest,
                config,
            } => self.check_mount(cx, draft, session, &path, (digest, config), plugins),
            Operation::Shadow {
                mount,
                digest,
                millis,
            } => {
                let mut draft = draft;
                let of = (session, request.id);
                let begun = self.begin_shadow(cx.tick(), &mut draft, of, &mount, (digest, millis));
                (draft, begun)
            }
            other => panic!("{other:?} does not call a guest"),
        }
    }

    fn invoke(
        &mut self,
        cx: &mut Context,
        draft: TransactionBuilder,
        caller: Caller,
        path: &str,
        call: GuestCall,
        plugins: &mut dyn PluginRuntime,
    ) -> (TransactionBuilder, Result<Outcome, Refusal>) {
        let Caller {
            session, request, ..
        } = caller;
        let mount = match self.callable(cx, &draft, path, &call, plugins) {
            Ok(mount) => mount,
            Err(refusal) => return (draft, Err(refusal)),
        };
        let (draft, candidate) =
            self.call_candidate(cx.tick(), draft, &mount, Some(session), &call, plugins);
        let recorded = self.call_to_record(mount.id, &call);
        let (mut draft, result, wrote) =
            self.call_guest(cx, draft, &mount, Some(session), call, plugins);
        let cost = plugins.last_call();
        self.record_call(recorded, Some(session), &draft, (&result, cost));
        self.compare(candidate, || Done::of(&result, &draft, cost));
        let faulted = result.is_err();
        self.health.called(mount.id, cx.tick(), cost, faulted);
        // The guest instance may remember the effects of a successful call, which can still be
        // refused below.
        let succeeded = matches!(result, Ok(Ok(_)));
        let reply = match result {
            Ok(Ok(GuestOutcome::Reply(bytes))) => Ok(Outcome::Invoked(bytes)),
            Ok(Ok(GuestOutcome::Wait { deadline, memo })) => draft
                .begin_wait(session, request, mount.id, deadline, memo)
                .map(|()| Outcome::Waiting(Ticket(draft.stamp().zxid.0))),
            Ok(Ok(GuestOutcome::Done)) => {
                Err(fault_refusal(&contract("the call returned no outcome")))
            }
            Ok(Err(rejection)) => Err(refusal_of(rejection)),
            Err(fault) => Err(fault_refusal(&fault)),
        };
        let limit = u64::from(draft.view().limits().value_bytes_max);
        let too_large = |message: String| {
            Err(fault_refusal(&PluginFault {
                kind: FaultKind::TooLarge,
                message,
            }))
        };
        let reply = match draft.check_reply(&reply) {
            _ if reply_bytes(&reply) > limit => {
                too_large(format!("the reply is larger than {limit} bytes"))
            }
            Err(refusal) if reply.is_ok() => too_large(refusal.to_string()),
            _ => reply,
        };
        let reply = match reply {
            Ok(Outcome::Invoked(result)) if caller.keeps_result => {
                draft.complete_now(session, request, mount.id, result)
            }
            reply => reply,
        };
        let reply = cx.room.check_call(&draft, &reply).and(reply);
        let ended = match &reply {
            Ok(_) => Ended::Well,
            Err(Refusal::PluginFault { .. }) => Ended::Faulted,
            Err(_) => Ended::Rejected,
        };
        let plugin = CalledPlugin::Mount(mount.id);
        self.usage.called(plugin, cost, ended);
        let rolled_back = reply.is_err() && (wrote || faulted || succeeded);
        if rolled_back && !mutation::is_on(Mutation::KeepInstanceAfterRejection) {
            plugins.discard(Discard::Mount(mount.id));
        }
        (draft, reply)
    }

    /// Returns the mount at `path`, if it can be called now.
    fn callable(
        &mut self,
        cx: &Context,
        draft: &TransactionBuilder,
        path: &str,
        call: &GuestCall,
        plugins: &dyn PluginRuntime,
    ) -> Result<Mount, Refusal> {
        let path = parse(path)?;
        let Some(mount) = draft.view().mount_at(path.as_str()).cloned() else {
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
        match self.is_throttled(cx, mount.id) {
            true => Err(Refusal::MountThrottled { mount: mount.path }),
            false => Ok(mount),
        }
    }

    /// Returns whether calls on this account are refused for now (rule R7).
    fn is_throttled(&mut self, cx: &Context, account: MountId) -> bool {
        self.health.is_throttled(account, cx.tick()) && !mutation::is_on(Mutation::NoThrottle)
    }

    /// Calls a guest with the draft, and logs its lines. Returns the draft, the result, and whether
    /// the call wrote something.
    pub(super) fn call_guest(
        &self,
        cx: &mut Context,
        draft: TransactionBuilder,
        mount: &Mount,
        session: Option<SessionId>,
        call: GuestCall,
        plugins: &mut dyn PluginRuntime,
    ) -> (TransactionBuilder, CallResult, bool) {
        let (draft, result, wrote, lines) = self.run_guest(draft, mount, session, call, plugins);
        for line in lines {
            cx.act(ExecutionAction::GuestLog {
                mount: mount.path.clone(),
                line,
            });
        }
        // The caller gets the fault too, but a fault in the handler of an event has no caller.
        if let Err(fault) = &result {
            let mut line = format!("plugin fault: {fault}");
            line.truncate(line.floor_char_boundary(FAULT_BYTES_MAX));
            cx.act(ExecutionAction::GuestLog {
                mount: mount.path.clone(),
                line,
            });
        }
        (draft, result, wrote)
    }

    /// Calls a guest with the draft. Returns the draft, the result, whether the call wrote
    /// something, and its lines for the log. A call whose writes do not fit into the transaction is
    /// a fault.
    pub(super) fn run_guest(
        &self,
        draft: TransactionBuilder,
        mount: &Mount,
        session: Option<SessionId>,
        call: GuestCall,
        plugins: &mut dyn PluginRuntime,
    ) -> (TransactionBuilder, CallResult, bool, Vec<String>) {
        let scope = Scope {
            context: CallContext {
                session,
                zxid: draft.stamp().zxid,
                now: draft.stamp().log_time,
            },
            mount: mount.id,
            root: root_of(mount),
            read_only: call == GuestCall::Configure,
        };
        let key = InstanceKey {
            mount: mount.id,
            version: mount.version,
            term: self.term(),
            digest: mount.digest,
        };
        // Another call of this transaction can have completed waits, when a mount is changed.
        let ended_before = draft.written().1.len();
        let view = TxnView::new(draft, scope);
        let (view, result) = plugins.call(key, &mount.config, call, view);
        let wrote = view.wrote();
        let ended_waits = view.written().1.len() > ended_before;
        let (draft, lines) = view.into_parts();
        let result = if draft.has_overflowed() {
            Err(PluginFault {
                kind: FaultKind::TooLarge,
                message: "the call's writes do not fit into a transaction".to_owned(),
            })
        } else {
            match result {
                Ok(Err(rejection)) if ended_waits => Err(contract(&undone(&rejection))),
                result => result,
            }
        };
        (draft, result, wrote, lines)
    }

    /// Creates a mount, or changes the component or configuration of one, and undoes everything.
    fn check_mount(
        &mut self,
        cx: &mut Context,
        mut draft: TransactionBuilder,
        session: SessionId,
        path: &str,
        plugin: (Digest, Vec<u8>),
        plugins: &mut dyn PluginRuntime,
    ) -> (TransactionBuilder, Result<Outcome, Refusal>) {
        let mark = draft.mark();
        let (mut draft, mounted) = self.mount(cx, draft, session, path, plugin, plugins);
        let accepted = mounted.map(|()| Outcome::MountAccepted(node_changes(draft.written().0)));
        draft.roll_back(mark);
        (draft, accepted)
    }

    /// Creates a mount, or changes the component or configuration of one. First, plugins check the
    /// configuration, and convert the nodes to another state version. Their writes and the mount's
    /// new version are one transaction.
    fn mount(
        &mut self,
        cx: &mut Context,
        mut draft: TransactionBuilder,
        session: SessionId,
        path: &str,
        (digest, config): (Digest, Vec<u8>),
        plugins: &mut dyn PluginRuntime,
    ) -> (TransactionBuilder, Result<(), Refusal>) {
        let mount = match mountable(&draft, path, digest, config) {
            Ok(mount) => mount,
            Err(refusal) => return (draft, Err(refusal)),
        };
        let calls = takeover(&draft, &mount);
        if !calls.iter().all(|(of, _)| plugins.is_ready(of.digest)) {
            return (draft, Err(Refusal::PluginLoading { mount: mount.path }));
        }
        if self.is_throttled(cx, MOUNTING) {
            return (draft, Err(Refusal::MountThrottled { mount: mount.path }));
        }
        let id = mount.id;
        let mut wrote = false;
        let mut reply = Ok(());
        for (of, call) in calls {
            let (result, wrote_now);
            (draft, result, wrote_now) =
                self.call_guest(cx, draft, &of, Some(session), call, plugins);
            let cost = plugins.last_call();
            self.health.called(MOUNTING, cx.tick(), cost, false);
            wrote |= wrote_now;
            reply = match result {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(rejection)) => Err(refusal_of(rejection)),
                Err(fault) => Err(fault_refusal(&fault)),
            };
            if reply.is_err() {
                break;
            }
        }
        let reply = reply.and_then(|()| put_mount(&mut draft, mount));
        // A candidate beside this mount has instances with the old configuration, and those of the
        // mount may remember writes that are undone (rule R14).
        if reply.is_ok() || wrote {
            plugins.discard(Discard::Mount(id));
        }
        (draft, reply)
    }
}

/// Returns the mount to create or change. Its path cannot be above or below that of another mount.
fn mountable(
    draft: &TransactionBuilder,
    path: &str,
    digest: Digest,
    config: Vec<u8>,
) -> Result<Mount, Refusal> {
    let path = parse(path)?;
    if path.is_root() || is_reserved(path.as_str()) {
        return Err(Refusal::Reserved {
            path: path.to_string(),
        });
    }
    let limits = draft.view().limits();
    let value_max = usize::try_from(limits.value_bytes_max).unwrap_or(usize::MAX);
    check_count("bytes of a configuration", config.len(), value_max)?;
    check_recipe(draft, digest)?;
    let zxid = draft.stamp().zxid;
    let id = match draft.view().mount_at(path.as_str()) {
        Some(mount) => mount.id,
        None => new_mount(draft, &path, zxid)?,
    };
    let mount = Mount {
        id,
        path: path.to_string(),
        digest,
        config,
        version: zxid,
    };
    // Clients can read the mount as a node, which has the usual limit.
    let bytes = kernel_nodes::mount_bytes(&mount);
    check_count("bytes of a mount's node", bytes, value_max)?;
    Ok(mount)
}

/// Checks that a component is installed and can be mounted.
fn check_recipe(draft: &TransactionBuilder, digest: Digest) -> Result<(), Refusal> {
    let Some(component) = draft.view().component(digest) else {
        return Err(Refusal::UnknownComponent {
            digest: digest.to_string(),
        });
    };
    if let Some(world) = component.world().filter(|world| world != RECIPE) {
        let reason = format!("it is a {world}, but only a {RECIPE} can be mounted");
        return Err(Refusal::ComponentRefused { reason });
    }
    Ok(())
}

fn new_mount(draft: &TransactionBuilder, path: &NodePath, zxid: Zxid) -> Result<MountId, Refusal> {
    let view = draft.view();
    let above = view.mount_covering(path.as_str());
    if let Some(mount) = above.or_else(|| view.mount_within(path.as_str())) {
        return Err(Refusal::MountExists {
            mount: mount.path.clone(),
        });
    }
    let mounts_max = u64::from(view.limits().mounts_max);
    tree::check_limit(
        "mounts of the cluster",
        view.counters().mounts + 1,
        mounts_max,
    )?;
    if view
        .node(path.as_str())
        .is_some_and(|node| node.is_ephemeral())
    {
        return Err(Refusal::EphemeralParent {
            path: path.to_string(),
        });
    }
    Ok(MountId(zxid.0))
}

/// Returns the calls with which a mount gets its component and configuration. If the state version
/// changes, either the present component converts the nodes back, or the new one migrates them.
fn takeover(draft: &TransactionBuilder, mount: &Mount) -> Vec<(Mount, GuestCall)> {
    let layout = |digest: Digest| {
        let component = draft.view().component(digest);
        component.map_or_else(NodeLayout::default, Component::layout)
    };
    let new = (mount.clone(), GuestCall::Configure);
    let Some(present) = draft.view().mount(mount.id) else {
        return vec![new];
    };
    let (from, to) = (layout(present.digest), layout(mount.digest));
    let migrate = GuestCall::Migrate {
        from_state_version: from.state_version,
    };
    if from.state_version == to.state_version {
        vec![new]
    } else if from.migrates_back_to == Some(to.state_version) {
        vec![(present.clone(), migrate), new]
    } else {
        vec![(mount.clone(), migrate)]
    }
}

/// Counts the nodes that differ after these effects.
fn node_changes(effects: &[Effect]) -> NodeChanges {
    // Whether each node existed before, and exists afterwards.
    let mut nodes = BTreeMap::new();
    for effect in effects {
        let (path, existed, exists) = match effect {
            Effect::CreateNode { path, .. } => (path, false, true),
            Effect::SetNode { path, .. } => (path, true, true),
            Effect::DeleteNode { path, .. } => (path, true, false),
            _ => continue,
        };
        nodes.entry(path).or_insert((existed, exists)).1 = exists;
    }
    let count = |of| {
        let nodes = nodes.values().filter(|node| **node == of);
        u32::try_from(nodes.count()).unwrap_or(u32::MAX)
    };
    NodeChanges {
        created: count((false, true)),
        changed: count((true, true)),
        deleted: count((true, false)),
    }
}

/// Creates or changes a mount. An existing one gets an event, with which it can serve requests that
/// wait for what only the new configuration or component permits.
fn put_mount(draft: &mut TransactionBuilder, mount: Mount) -> Result<(), Refusal> {
    if draft.view().node(&mount.path).is_none() {
        tree::create(draft, &mount.path, Vec::new(), None, false)?;
    }
    let (id, exists) = (mount.id, draft.view().mount(mount.id).is_some());
    draft.effect(Effect::PutMount {
        mount: id,
        path: mount.path,
        digest: mount.digest,
        config: mount.config,
        version: mount.version,
    })?;
    if exists {
        draft.queue_event(id, MountEvent::ConfigurationChanged)?;
    }
    Ok(())
}

fn root_of(mount: &Mount) -> NodePath {
    let Ok(root) = NodePath::parse(&mount.path) else {
        panic!("mount {} has the invalid path {:?}", mount.id, mount.path);
    };
    root
}

/// Describes a rejection that would silently undo replies to other requests. No event would follow,
/// so their clients could wait forever.
fn undone(rejection: &Rejection) -> String {
    format!(
        "the call completed waits of other requests, and was then rejected with {}: {}. This undoes \
         the completions. Reject a call before it completes a wait",
        rejection.code, rejection.message
    )
}

fn contract(what: &str) -> PluginFault {
    PluginFault {
        kind: FaultKind::Contract,
        message: what.to_owned(),
    }
}

fn fault_refusal(fault: &PluginFault) -> Refusal {
    Refusal::PluginFault {
        kind: fault.kind.name().to_owned(),
        message: fault.message.clone(),
    }
}
