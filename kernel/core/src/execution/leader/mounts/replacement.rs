//! The creation of a mount, and the replacement of its plugin or configuration (rule R70).

use std::collections::BTreeMap;

use folkmoot_proto::access::{Target, shown_identity};
use folkmoot_proto::client::{KernelOperation, Operation, Request};
use folkmoot_proto::effect::{Effect, MountEvent};
use folkmoot_proto::replacement::{BudgetUse, ReplacePlugin, Replaced};
use folkmoot_proto::reply::{NodeChanges, Outcome, Refusal};
use folkmoot_proto::{Digest, MountId, NodePath, SessionId, Zxid};

use super::calls::{call_and_log, fault_refusal};
use super::health::{Account, MOUNTING};
use crate::access::{self, identity_of};
use crate::execution::context::Context;
use crate::execution::leader::Leader;
use crate::mutation::{self, Mutation};
use crate::plugin::{
    Call, Called, Discard, GuestCall, MIGRATION_FUEL_MAX, MIGRATION_HOST_CALLS_MAX,
    MIGRATION_MILLIS_MAX, PluginRuntime, RECIPE, refusal_of,
};
use crate::state::kernel_nodes::{self, is_reserved};
use crate::state::{Mount, NodeLayout, View};
use crate::transaction::groups::json;
use crate::transaction::shares::Demand;
use crate::transaction::tree::{self, check_count, check_short, parse};
use crate::transaction::{TransactionBuilder, succession};

/// A request that creates a mount, or changes its component or configuration.
#[derive(Clone, Copy)]
pub(super) struct Change<'a> {
    pub(super) path: &'a str,
    pub(super) digest: Digest,
    /// Without one, the mount keeps its own.
    config: Option<&'a [u8]>,
    dry_run: bool,
    /// `Mount` and `CheckMount` have no conditions, and cannot be forced.
    conditions: Option<&'a ReplacePlugin>,
}

impl<'a> Change<'a> {
    pub(super) fn requested_by(operation: &'a Operation) -> Option<Self> {
        match operation {
            Operation::Mount {
                path,
                digest,
                config,
            }
            | Operation::CheckMount {
                path,
                digest,
                config,
            } => Some(Self {
                path,
                digest: *digest,
                config: Some(config.as_slice()),
                dry_run: matches!(operation, Operation::CheckMount { .. }),
                conditions: None,
            }),
            Operation::Kernel(operation) => match &**operation {
                KernelOperation::ReplacePlugin(call) => Some(Self {
                    path: &call.mount,
                    digest: call.replacement.digest,
                    config: call.replacement.config.as_deref().map(str::as_bytes),
                    dry_run: call.replacement.dry_run,
                    conditions: Some(call.as_ref()),
                }),
                _ => None,
            },
            _ => None,
        }
    }

    /// Makes the checks that need no plugin, and returns the mount after the change.
    fn check(self, builder: &TransactionBuilder) -> Result<Mount, Refusal> {
        let path = parse(self.path)?;
        let present = builder.view().mount_at(path.as_str());
        if let Some(conditions) = self.conditions
            && !mutation::is_on(Mutation::ReplaceAnyVersion)
        {
            conditions.check(present.map(|it| it.version))?;
        }
        let config = self.config.or(present.map(|it| it.config.as_slice()));
        let mount = mountable(
            builder,
            &path,
            self.digest,
            config.unwrap_or_default().to_vec(),
        )?;
        if self.conditions.is_none_or(|it| !it.replacement.force) {
            succession::check(builder.view(), &mount)?;
        }
        Ok(mount)
    }

    fn outcome(self, builder: &TransactionBuilder, migration: Option<&Called>) -> Outcome {
        let nodes = node_changes(builder.written().0);
        match self.conditions {
            None if self.dry_run => Outcome::MountAccepted(nodes),
            None => Outcome::Mounted,
            Some(_) => {
                let budget = migration.map_or_else(Vec::new, |called| used_budget(builder, called));
                Outcome::Invoked(json(&Replaced::new(builder.stamp().zxid, nodes, budget)))
            }
        }
    }
}

impl Leader {
    /// Returns whether a request would migrate a mount too soon after another migration. It then
    /// consumes no id, so every client sends it again.
    pub(in crate::execution::leader) fn awaits_rest(
        &self,
        cx: &Context,
        session: SessionId,
        request: &Request,
    ) -> bool {
        let view = cx.overlay();
        let version = |digest| NodeLayout::installed(view, digest).state_version;
        self.mounts.migration_time.rests(cx.tick())
            && Change::requested_by(&request.operation).is_some_and(|change| {
                let present = view.mount_at(change.path);
                present.is_some_and(|it| version(it.digest) != version(change.digest))
            })
            // A late denial would reveal the mount (rule R54).
            && access::write(view, session, request.clone()).is_ok()
    }

    /// Executes a change. The migration and the mount's new version are one transaction.
    pub(super) fn change_mount(
        &mut self,
        cx: &mut Context,
        mut builder: TransactionBuilder,
        session: SessionId,
        change: Change<'_>,
        plugins: &mut dyn PluginRuntime,
    ) -> (TransactionBuilder, Result<Outcome, Refusal>) {
        let mount = match change.check(&builder) {
            Ok(mount) => mount,
            Err(refusal) => return (builder, Err(refusal)),
        };
        let mark = builder.mark();
        let (mut builder, prepared) = self.prepare_mount(cx, builder, session, &mount, plugins);
        let reply = prepared.and_then(|migration| {
            succession::forget_removal(&mut builder, &mount.path)?;
            put_mount(&mut builder, mount)?;
            Ok(change.outcome(&builder, migration.as_ref()))
        });
        let reply = cx.check_fits(&builder, session, &reply).and(reply);
        if change.dry_run {
            builder.roll_back(mark);
        }
        (builder, reply)
    }

    /// Has plugins check the configuration, and convert the nodes. Returns the migration, if any.
    fn prepare_mount(
        &mut self,
        cx: &mut Context,
        mut builder: TransactionBuilder,
        session: SessionId,
        mount: &Mount,
        plugins: &mut dyn PluginRuntime,
    ) -> (TransactionBuilder, Result<Option<Called>, Refusal>) {
        let calls = takeover(&builder, mount);
        let path = mount.path.clone();
        let now = cx.tick();
        if !calls
            .iter()
            .all(|(callee, _)| plugins.is_ready(callee.digest))
        {
            return (builder, Err(Refusal::PluginLoading { mount: path }));
        }
        let account = Account::new(builder.view(), MOUNTING, &path);
        let identity = shown_identity(identity_of(builder.view(), session)).to_owned();
        let migrates = calls.iter().any(|(_, function)| function.is_migration());
        if self.is_throttled(cx, &account, &identity)
            || (migrates
                && !self
                    .mounts
                    .migration_time
                    .admits(builder.view(), &path, now))
        {
            return (builder, Err(Refusal::MountThrottled { mount: path }));
        }
        let (mut migration, mut reply) = (None, Ok(()));
        for (callee, function) in calls {
            let is_migration = function.is_migration();
            let call = Call {
                term: self.term(),
                mount: &callee,
                session: Some(session),
                function,
                recorded: None,
            };
            let called;
            (builder, called) = call_and_log(cx, builder, call, plugins);
            reply = match called.result.clone() {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(rejection)) => Err(refusal_of(rejection)),
                Err(fault) => Err(fault_refusal(fault.kind, fault.message)),
            };
            if is_migration {
                (self.mounts.migration_time).charge(builder.view(), &path, now, called.cost);
                migration = Some(called);
            } else {
                let charged = (&account, identity.as_str());
                self.mounts.health.called(charged, now, called.cost, false);
            }
            if reply.is_err() {
                break;
            }
        }
        // A candidate beside this mount has instances with the old configuration, and those of the
        // mount may remember writes that are undone (rule R14).
        if reply.is_ok() || migrates {
            plugins.discard(Discard::Mount(mount.id));
        }
        (builder, reply.map(|()| migration))
    }
}

fn used_budget(builder: &TransactionBuilder, migration: &Called) -> Vec<BudgetUse> {
    let (changes_max, bytes_max) = builder.capacity();
    let (host_calls, millis) = (migration.host_calls, migration.cost.cpu_nanos / 1_000_000);
    vec![
        BudgetUse::new("changes", builder.len() as u64, changes_max as u64),
        BudgetUse::new("bytes", builder.written_bytes() as u64, bytes_max as u64),
        BudgetUse::new(
            "host calls",
            host_calls.into(),
            MIGRATION_HOST_CALLS_MAX.into(),
        ),
        BudgetUse::new("fuel", migration.cost.fuel, MIGRATION_FUEL_MAX),
        BudgetUse::new("milliseconds", millis, MIGRATION_MILLIS_MAX),
    ]
}

/// Returns the mount to create or change. Its path cannot be above or below that of another mount.
fn mountable(
    builder: &TransactionBuilder,
    path: &NodePath,
    digest: Digest,
    config: Vec<u8>,
) -> Result<Mount, Refusal> {
    if path.is_root() || is_reserved(path.as_str()) {
        return Err(Refusal::Reserved {
            path: path.to_string(),
        });
    }
    check_short(path, "a mount's path")?;
    let limits = builder.view().limits();
    let value_max = usize::try_from(limits.value_bytes_max).unwrap_or(usize::MAX);
    check_count("bytes of a configuration", config.len(), value_max)?;
    check_recipe(builder, digest)?;
    let zxid = builder.stamp().zxid;
    let id = match builder.view().mount_at(path.as_str()) {
        Some(mount) => mount.id,
        None => new_mount(builder, path, zxid)?,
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
fn check_recipe(builder: &TransactionBuilder, digest: Digest) -> Result<(), Refusal> {
    let Some(component) = builder.view().component(digest) else {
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

fn new_mount(
    builder: &TransactionBuilder,
    path: &NodePath,
    zxid: Zxid,
) -> Result<MountId, Refusal> {
    let view = builder.view();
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
fn takeover(builder: &TransactionBuilder, mount: &Mount) -> Vec<(Mount, GuestCall)> {
    let layout = |digest| NodeLayout::installed(builder.view(), digest);
    let new = (mount.clone(), GuestCall::Configure);
    let Some(present) = builder.view().mount(mount.id) else {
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

/// Counts the nodes that differ after these effects, without the kernel's own.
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
        if !is_reserved(path) {
            nodes.entry(path).or_insert((existed, exists)).1 = exists;
        }
    }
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
fn put_mount(builder: &mut TransactionBuilder, mount: Mount) -> Result<(), Refusal> {
    if builder.view().node(&mount.path).is_none() {
        tree::create(builder, &mount.path, Vec::new(), None, false)?;
    }
    let id = mount.id;
    let exists = builder.view().mount(id).is_some();
    crate::transaction::previous::remember_mount(builder, &mount)?;
    builder.effect(Effect::PutMount {
        mount: id,
        path: mount.path,
        digest: mount.digest,
        config: mount.config,
        version: mount.version,
    })?;
    if exists {
        builder.queue_event(id, MountEvent::ConfigurationChanged)?;
    }
    Ok(())
}
