//! The creation of a mount, and the replacement of its plugin or configuration (rules R70, R83).

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::access::{Target, shown_identity};
use folkmoot_proto::client::{KernelOperation, Operation, Request};
use folkmoot_proto::effect::{Effect, MountEvent};
use folkmoot_proto::replacement::{
    BudgetUse, ChangePlugin, PathSample, PluginChanged, Replaced, Replacement,
};
use folkmoot_proto::reply::{KernelRefusal, NodeChanges, Outcome, Refusal};
use folkmoot_proto::{Digest, MountId, NodePath, SessionId, Tick, Zxid};

use super::calls::{call_and_log, fault_refusal};
use super::health::{Account, MOUNTING};
use super::trials::Stage;
use crate::access::{self, identity_of};
use crate::execution::context::Context;
use crate::execution::leader::Leader;
use crate::mutation::{self, Mutation};
use crate::plugin::{
    Call, Called, Discard, GuestCall, MIGRATION_FUEL_MAX, MIGRATION_HOST_CALLS_MAX,
    MIGRATION_MILLIS_MAX, PluginRuntime, RECIPE, refusal_of,
};
use crate::state::kernel_nodes::{self, is_reserved};
use crate::state::{Mount, Node, NodeLayout, View};
use crate::transaction::capabilities::{self, Amendment};
use crate::transaction::groups::json;
use crate::transaction::shares::Demand;
use crate::transaction::tree::{self, check_count, check_short, parse};
use crate::transaction::{Mark, TransactionBuilder, previous, succession};

/// A request that creates a mount, or changes its component or configuration.
#[derive(Clone, Copy)]
pub(super) struct Change<'a> {
    pub(super) path: &'a str,
    pub(super) digest: Digest,
    /// Without one, the mount keeps its own.
    config: Option<&'a [u8]>,
    dry_run: bool,
    /// `Mount` and `CheckMount` have no conditions, and cannot be forced.
    conditions: Option<&'a Replacement>,
    /// The released requests do not check their consequences.
    checked: Option<&'a ChangePlugin>,
}

/// A mount as it is after a change.
pub(super) struct Takeover<'a> {
    pub(super) mount: Mount,
    pub(super) amendment: Amendment<'a>,
    pub(super) payer: Payer,
}

/// The time from which the calls of a change are paid.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Payer {
    Team,
    /// The team's time too. A trial is never refused halfway, which would waste its earlier steps.
    AdmittedTrial,
    /// The time that only the team's rollbacks use.
    Rollbacks,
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
                checked: None,
            }),
            Operation::Kernel(operation) => match &**operation {
                KernelOperation::ReplacePlugin(call) => {
                    Some(Self::replacing(&call.mount, &call.replacement))
                }
                KernelOperation::ChangePlugin(call) => Some(Self {
                    checked: Some(call.as_ref()),
                    ..Self::replacing(&call.mount, &call.replacement)
                }),
                _ => None,
            },
            _ => None,
        }
    }

    fn replacing(path: &'a str, replacement: &'a Replacement) -> Self {
        Self {
            path,
            digest: replacement.digest,
            config: replacement.config.as_deref().map(str::as_bytes),
            dry_run: replacement.dry_run,
            conditions: Some(replacement),
            checked: None,
        }
    }

    /// Returns the layouts before and after the change, if it migrates a mount.
    fn layouts(self, view: &impl View) -> Option<(NodeLayout, NodeLayout)> {
        let from = NodeLayout::installed(view, view.mount_at(self.path)?.digest);
        let to = NodeLayout::installed(view, self.digest);
        (from.state_version != to.state_version).then_some((from, to))
    }

    /// Returns the request, if it begins with a trial of the way back.
    pub(super) fn tried(self, view: &impl View) -> Option<&'a ChangePlugin> {
        let call = self.checked.filter(|it| it.try_way_back)?;
        let (from, to) = self.layouts(view)?;
        let is_declared = to.state_version > from.state_version && to.converts_back_to(from);
        (is_declared && !mutation::is_on(Mutation::WayBackOnlyDeclared)).then_some(call)
    }

    /// Returns whether this really takes a mount to an earlier layout, or to its previous plugin.
    fn is_rollback(self, view: &impl View) -> bool {
        let is_return = || {
            converts_back(view, self.path, self.digest)
                || previous::restores(view, self.path, self.digest, self.config)
        };
        !self.dry_run && self.tried(view).is_none() && is_return()
    }

    /// Makes the checks that need no plugin, and returns the mount after the change.
    fn check(self, builder: &TransactionBuilder) -> Result<Mount, Refusal> {
        let path = parse(self.path)?;
        let present = builder.view().mount_at(path.as_str());
        if let Some(conditions) = self.conditions
            && !mutation::is_on(Mutation::ReplaceAnyVersion)
        {
            conditions.check(self.path, present.map(|it| it.version))?;
        }
        let config = self.config.or(present.map(|it| it.config.as_slice()));
        let mount = mountable(
            builder,
            &path,
            self.digest,
            config.unwrap_or_default().to_vec(),
        )?;
        if self.conditions.is_none_or(|it| !it.force) {
            succession::check(builder.view(), &mount)?;
        }
        Ok(mount)
    }

    /// Checks the conversions that the plugins declare. Returns why there is no way back, if that is accepted.
    fn check_conversion(self, view: &impl View) -> Result<Option<String>, Refusal> {
        match (self.checked, self.layouts(view)) {
            (Some(call), Some((from, to))) if !mutation::is_on(Mutation::AnyLayoutIsConverted) => {
                call.check_conversion(from.into(), to.into())
            }
            _ => Ok(None),
        }
    }

    fn check_grants(self, ended: &PathSample) -> Result<(), Refusal> {
        let is_permitted = self.dry_run || self.checked.is_none_or(|it| it.end_grants);
        if ended.is_empty() || is_permitted || mutation::is_on(Mutation::MigrationEndsGrants) {
            return Ok(());
        }
        let paths = ended.to_string();
        Err(KernelRefusal::EndsGrants { paths }.into())
    }

    fn outcome(self, result: &PluginChanged) -> Outcome {
        match (self.checked, self.conditions) {
            (Some(_), _) => Outcome::Invoked(json(result)),
            (None, Some(_)) => Outcome::Invoked(json(&result.replaced)),
            (None, None) if self.dry_run => Outcome::MountAccepted(result.replaced.nodes),
            (None, None) => Outcome::Mounted,
        }
    }
}

impl Leader {
    /// Returns whether a request must wait with its migration: for the rest after another one, for a rollback,
    /// or for its team's other trial. It then consumes no id, so every client sends it again.
    pub(in crate::execution::leader) fn awaits_turn(
        &mut self,
        cx: &Context,
        session: SessionId,
        request: &Request,
    ) -> bool {
        let view = cx.overlay();
        let now = cx.tick();
        let change = Change::requested_by(&request.operation);
        let Some(change) = change.filter(|it| it.layouts(view).is_some()) else {
            return false;
        };
        // A late denial would reveal the mount (rule R54).
        if access::write(view, session, request.clone()).is_err() {
            return false;
        }
        if self.payer(view, now, change) == Payer::Rollbacks {
            return self.mounts.migration_time.defers_rollback(now);
        }
        let active = self.executor.active();
        let trials = &mut self.executor.trials;
        let tried = change.tried(view);
        tried.is_some_and(|call| trials.asked(view, active, session, call))
            || self.mounts.migration_time.defers(now)
    }

    fn payer(&self, view: &impl View, now: Tick, change: Change<'_>) -> Payer {
        let time = &self.mounts.migration_time;
        match change.is_rollback(view) && time.admits_rollback(view, change.path, now) {
            true => Payer::Rollbacks,
            false => Payer::Team,
        }
    }

    /// Executes a change, after its trial if it has one. The migration and the mount's new version are one
    /// transaction.
    pub(super) fn change_mount(
        &mut self,
        cx: &mut Context,
        mut builder: TransactionBuilder,
        session: SessionId,
        change: Change<'_>,
        plugins: &mut dyn PluginRuntime,
    ) -> (TransactionBuilder, Result<Outcome, Refusal>) {
        let trial = change
            .tried(builder.view())
            .and_then(|_| self.executor.trials.take(session));
        let (payer, rollback) = match trial {
            Some(Stage::Passed(rollback)) => (Payer::AdmittedTrial, Some(rollback)),
            _ => (self.payer(builder.view(), cx.tick(), change), None),
        };
        let mark = builder.mark();
        let (mut builder, result) = self.make_change(cx, builder, session, change, payer, plugins);
        let reply = result.map(|mut result| {
            result.rollback = rollback;
            change.outcome(&result)
        });
        let reply = cx.check_fits(&builder, session, &reply).and(reply);
        if change.dry_run {
            builder.roll_back(mark);
        }
        (builder, reply)
    }

    /// Checks a change, and adds its effects to the transaction.
    pub(super) fn make_change(
        &mut self,
        cx: &mut Context,
        mut builder: TransactionBuilder,
        session: SessionId,
        change: Change<'_>,
        payer: Payer,
        plugins: &mut dyn PluginRuntime,
    ) -> (TransactionBuilder, Result<PluginChanged, Refusal>) {
        let checked = change.check(&builder).and_then(|mount| {
            let obstacle = change.check_conversion(builder.view())?;
            Ok((mount, obstacle))
        });
        let (mount, obstacle) = match checked {
            Ok(checked) => checked,
            Err(refusal) => return (builder, Err(refusal)),
        };
        let takeover = Takeover {
            mount,
            amendment: change.checked.map(Amendment::from).unwrap_or_default(),
            payer,
        };
        let mark = builder.mark();
        let (builder, budget) = self.take_over(cx, builder, session, takeover, plugins);
        let result = budget.and_then(|budget| {
            let ended = ended_grants(&builder, &mark);
            change.check_grants(&ended)?;
            let nodes = node_changes(builder.written().0);
            let replaced = Replaced::new(builder.stamp().zxid, nodes, budget);
            let mut result = PluginChanged::new(replaced, Some(ended));
            result.obstacle = obstacle;
            Ok(result)
        });
        (builder, result)
    }

    /// Gives a mount its component, configuration and capabilities. Returns the budget that the migration has
    /// used, if any.
    pub(super) fn take_over(
        &mut self,
        cx: &mut Context,
        mut builder: TransactionBuilder,
        session: SessionId,
        takeover: Takeover<'_>,
        plugins: &mut dyn PluginRuntime,
    ) -> (TransactionBuilder, Result<Vec<BudgetUse>, Refusal>) {
        let Takeover {
            mount,
            amendment,
            payer,
        } = takeover;
        // A migration has the capabilities of the plugin that makes it, as it has that one's configuration.
        let goes_back = converts_back(builder.view(), &mount.path, mount.digest);
        if !goes_back
            && let Err(refusal) = capabilities::amend(&mut builder, session, &mount, amendment)
        {
            return (builder, Err(refusal));
        }
        let (mut builder, prepared) =
            self.prepare_mount(cx, builder, session, &mount, payer, plugins);
        let budget = prepared.and_then(|migration| {
            if goes_back {
                capabilities::amend(&mut builder, session, &mount, amendment)?;
            }
            succession::forget_removal(&mut builder, &mount.path)?;
            put_mount(&mut builder, mount)?;
            Ok(migration.map_or_else(Vec::new, |called| used_budget(&builder, &called)))
        });
        (builder, budget)
    }

    /// Has plugins check the configuration, and convert the nodes. Returns the migration, if any.
    fn prepare_mount(
        &mut self,
        cx: &mut Context,
        mut builder: TransactionBuilder,
        session: SessionId,
        mount: &Mount,
        payer: Payer,
        plugins: &mut dyn PluginRuntime,
    ) -> (TransactionBuilder, Result<Option<Called>, Refusal>) {
        let calls = takeover_calls(&builder, mount);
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
        let lacks_time = migrates
            && !self
                .mounts
                .migration_time
                .admits(builder.view(), &path, now);
        if payer == Payer::Team && (lacks_time || self.is_throttled(cx, &account, &identity)) {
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
            let time = &mut self.mounts.migration_time;
            if payer == Payer::Rollbacks {
                time.charge_rollback(builder.view(), &path, now, called.cost);
            } else if is_migration {
                time.charge(builder.view(), &path, now, called.cost);
            }
            if is_migration {
                time.rest_after(now, called.cost);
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

/// Returns whether the plugin at `path` converts its nodes back for this component.
fn converts_back(view: &impl View, path: &str, digest: Digest) -> bool {
    let layout = |digest| NodeLayout::installed(view, digest);
    let present = view.mount_at(path);
    present.is_some_and(|it| layout(it.digest).converts_back_to(layout(digest)))
}

/// Returns the ephemeral nodes that existed at the mark, and that the transaction deletes or revokes. A node
/// that it creates again has another token, so its grant ends too.
pub(super) fn ended_grants(builder: &TransactionBuilder, mark: &Mark) -> PathSample {
    let written = builder.nodes_at(mark);
    let was_ephemeral = |path: &str| match written.get(path) {
        Some(before) => before.as_ref().is_some_and(Node::is_ephemeral),
        None => builder
            .view()
            .node(path)
            .is_some_and(|it| it.is_ephemeral()),
    };
    let mut paths = BTreeSet::new();
    for effect in builder.written().0 {
        if let Effect::DeleteNode { path, .. } | Effect::ExplainRevocation { path, .. } = effect
            && was_ephemeral(path)
            && !is_reserved(path)
        {
            paths.insert(path);
        }
    }
    let mut ended = PathSample::default();
    for path in paths {
        ended.push(path);
    }
    ended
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
        BudgetUse::new(
            "fuel",
            migration.cost.fuel,
            MIGRATION_FUEL_MAX * migration.cost.fuel_factor(),
        ),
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
fn takeover_calls(builder: &TransactionBuilder, mount: &Mount) -> Vec<(Mount, GuestCall)> {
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
    previous::remember_mount(builder, &mount)?;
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
