//! The creation of a mount, and the replacement of its plugin or configuration.

use std::collections::BTreeMap;

use folkmoot_proto::access::{Target, shown_identity};
use folkmoot_proto::effect::{Effect, MountEvent};
use folkmoot_proto::reply::{NodeChanges, Outcome, Refusal};
use folkmoot_proto::{Digest, MountId, NodePath, SessionId, Zxid};

use super::calls::{call_and_log, fault_refusal};
use super::health::{Account, MOUNTING};
use crate::access::identity_of;
use crate::execution::context::Context;
use crate::execution::leader::Leader;
use crate::plugin::{Call, Discard, GuestCall, PluginRuntime, RECIPE, refusal_of};
use crate::state::kernel_nodes::{self, is_reserved};
use crate::state::{Mount, NodeLayout, View};
use crate::transaction::TransactionBuilder;
use crate::transaction::shares::Demand;
use crate::transaction::tree::{self, check_count, check_short, parse};

impl Leader {
    /// Creates a mount, or changes the component or configuration of one, and undoes everything.
    pub(super) fn check_mount(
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
    pub(super) fn mount(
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
        if !calls
            .iter()
            .all(|(callee, _)| plugins.is_ready(callee.digest))
        {
            return (draft, Err(Refusal::PluginLoading { mount: mount.path }));
        }
        let account = Account::new(draft.view(), MOUNTING, &mount.path);
        if self.is_throttled(
            cx,
            &account,
            shown_identity(identity_of(draft.view(), session)),
        ) {
            return (draft, Err(Refusal::MountThrottled { mount: mount.path }));
        }
        let id = mount.id;
        let mut wrote = false;
        let mut reply = Ok(());
        for (mount, function) in calls {
            let call = Call {
                term: self.term(),
                mount: &mount,
                session: Some(session),
                function,
                recorded: None,
            };
            let called;
            (draft, called) = call_and_log(cx, draft, call, plugins);
            let charged = (&account, shown_identity(identity_of(draft.view(), session)));
            self.mounts
                .health
                .called(charged, cx.tick(), called.cost, false);
            wrote |= called.wrote;
            reply = match called.result {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(rejection)) => Err(refusal_of(rejection)),
                Err(fault) => Err(fault_refusal(fault.kind, fault.message)),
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
    check_short(&path, "a mount's path")?;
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
    let demand = Demand::one("mounts", view.counters().mounts, mounts_max);
    demand.check_target(view, Target::Path(path.as_str()), |is_own| {
        let mounts = view.mounts().into_iter();
        mounts.filter(|it| is_own(Target::Path(&it.path))).count()
    })?;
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
    let layout = |digest| NodeLayout::installed(draft.view(), digest);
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
    } else if from.converts_back_to(to) {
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
    nodes.retain(|path, _| !is_reserved(path));
    let count = |change| {
        let nodes = nodes.values().filter(|node| **node == change);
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
    crate::transaction::previous::remember_mount(draft, &mount)?;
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
