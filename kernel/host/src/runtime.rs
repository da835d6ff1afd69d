//! Calls recipes, and keeps warm instances between the calls.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use folkmoot_core::plugin::{
    Attempt, CallContext, CallCost, CallResult, ConfigurationCheck, Discard, FaultKind, GuestCall,
    GuestOutcome, InstanceKey, MIGRATION_FUEL_MAX, PluginFault, PluginRuntime, Rejection, TxnView,
};
use folkmoot_proto::effect::{MountEvent, WaitEndCause};
use folkmoot_proto::replacement::BudgetUse;
use folkmoot_proto::{Digest, LogTime};
use wasmtime::Store;
use wasmtime::component::{Component, HasSelf, Linker};

use crate::components::Components;
use crate::engine::Sandbox;
use crate::fault::{fault, fault_of};
use crate::first_release;
use crate::generated::access::folkmoot::access::callers;
use crate::generated::exports::folkmoot::plugin::guest;
use crate::generated::folkmoot::plugin::types;
use crate::generated::{Recipe, RecipePre};
use crate::imports::rejection_bytes;
use crate::limits::{CallLimits, HOSTCALL_BYTES_MAX};
use crate::meter::{self, nanos};
use crate::state::CallState;
use crate::world::{World, WrongWorld};

/// The maximum number of warm instances; the least recently used one is discarded first. This is
/// half of the pool, so that there is always room for a fresh instance.
const WARM_INSTANCES_MAX: usize = 128;

/// The duration of a call beyond which its CPU time is measured.
const LONG: Duration = Duration::from_millis(1);

/// Runs recipes, one call at a time, on a thread with a stack of at least
/// [`crate::STACK_BYTES_MIN`].
pub struct WasmRuntime {
    guests: Guests,
    components: Arc<Components>,
    warm: BTreeMap<InstanceKey, Warm>,
    calls: u64,
    has_clock: bool,
    last_call: CallCost,
    /// The CPU time of the thread at the beginning of the last call.
    last_began: Option<Duration>,
    /// What the last call has used of each limit; `None` unless the runtime measures that.
    last_uses: Option<Vec<BudgetUse>>,
}

/// Creates instances of recipes.
pub(crate) struct Guests {
    sandbox: Sandbox,
    linker: Linker<CallState>,
    /// The linker for components of the first release.
    former_linker: Linker<CallState>,
    linked: BTreeMap<Digest, Linked>,
    limits: CallLimits,
}

/// A component whose imports are resolved.
pub(crate) struct Linked {
    recipe: RecipePre<CallState>,
    is_of_first_release: bool,
}

/// A configured instance.
struct Warm {
    instance: Instance,
    /// The number of the last call that used it.
    used: u64,
}

/// An instance of a component, in a store of its own.
pub(crate) struct Instance {
    store: Store<CallState>,
    recipe: Recipe,
    limits: CallLimits,
    is_of_first_release: bool,
}

impl WasmRuntime {
    #[must_use]
    pub fn new(components: Arc<Components>, limits: CallLimits) -> Self {
        Self {
            guests: Guests::new(components.sandbox().clone(), limits),
            components,
            warm: BTreeMap::new(),
            calls: 0,
            has_clock: true,
            last_call: CallCost::default(),
            last_began: None,
            last_uses: None,
        }
    }

    /// Creates a runtime whose calls are limited by fuel alone, and which does not measure their
    /// time. For simulators, in which a seed must produce the same run on any machine.
    #[must_use]
    pub fn without_clock(components: Arc<Components>) -> Self {
        Self {
            has_clock: false,
            ..Self::new(components, CallLimits::by_fuel_alone())
        }
    }

    /// Creates a runtime like [`WasmRuntime::without_clock`], which also measures its calls.
    #[must_use]
    pub fn measuring(components: Arc<Components>) -> Self {
        Self {
            last_uses: Some(Vec::new()),
            ..Self::without_clock(components)
        }
    }

    /// Takes what the last call has used of each limit of a release build. Returns nothing unless the
    /// runtime is [measuring](WasmRuntime::measuring), and the call has reached an instance.
    pub fn take_uses(&mut self) -> Vec<BudgetUse> {
        let uses = self.last_uses.as_mut();
        uses.map(std::mem::take).unwrap_or_default()
    }

    fn call_in_time(
        &mut self,
        key: InstanceKey,
        config: &[u8],
        call: &GuestCall,
        view: TxnView,
    ) -> (TxnView, CallResult) {
        let sandbox = self.guests.sandbox.clone();
        let _ticks = sandbox.tick_during_call();
        self.calls += 1;
        self.last_began = None;
        // A second attempt would double the time for which a migration delays heartbeats (rule R70).
        if call.is_migration() {
            self.warm.remove(&key);
        }
        view.attempt_twice(|view| self.attempt(key, config, call, view))
    }

    fn attempt(
        &mut self,
        key: InstanceKey,
        config: &[u8],
        call: &GuestCall,
        mut view: TxnView,
    ) -> Attempt {
        let was_warm = self.warm.contains_key(&key);
        let mut instance = match self.warm_or_fresh(key, config, &mut view) {
            Ok(Ok(instance)) => instance,
            Ok(Err(rejection)) => return not_begun(view, unconfigured(call, rejection)),
            Err(fault) => return not_begun(view, Err(fault)),
        };
        let state = instance.store.data_mut();
        let began = *self.last_began.get_or_insert(state.meter.began());
        state.charged_since = self.has_clock.then_some(began);
        let (view, result) = match call {
            GuestCall::Configure => (view, Ok(Ok(GuestOutcome::Done))),
            call => instance.call(call, view),
        };
        self.last_call = instance.fuel_cost();
        let state = instance.store.data();
        if let Some(uses) = &mut self.last_uses {
            *uses = crate::uses::measure(state, self.last_call.fuel, call, &view, &result);
        }
        let is_full = state.meter.memory.was_denied();
        let is_late = matches!(&result, Err(fault) if fault.kind == FaultKind::Timeout);
        // The writes of a rejected call are undone, but not the changes in the guest's memory (rule
        // R14). After a fault, that memory cannot be trusted either.
        let keep = match &result {
            Ok(Ok(_)) => true,
            Ok(Err(_)) => !view.wrote(),
            Err(_) => false,
        };
        if keep && !is_full {
            self.keep_warm(key, instance);
        }
        Attempt {
            view,
            result,
            is_worn_out: was_warm && (is_full || is_late),
        }
    }

    /// Returns the CPU time of the last call. Only for long calls is this worth a system call.
    fn worked(&mut self, elapsed: Duration) -> Duration {
        match self.last_began.take() {
            Some(began) if elapsed > LONG => elapsed.min(meter::thread_time_since(began)),
            _ => elapsed,
        }
    }

    fn warm_or_fresh(
        &mut self,
        key: InstanceKey,
        config: &[u8],
        view: &mut TxnView,
    ) -> Result<Result<Instance, Rejection>, PluginFault> {
        if let Some(warm) = self.warm.remove(&key) {
            // The time covers the whole call. For a fresh instance, it starts before the instance
            // is created.
            let mut instance = warm.instance;
            meter::begin_time(&mut instance.store);
            return Ok(Ok(instance));
        }
        let Some(component) = self.components.compiled(World::Recipe, key.digest) else {
            let message = "the component is not compiled on this server";
            return Err(fault(FaultKind::Contract, message));
        };
        if !self.guests.linked.contains_key(&key.digest) {
            // The code of removed components must not pile up while this server leads.
            (self.guests.linked).retain(|digest, _| self.components.has(*digest));
            self.warm.retain(|key, _| self.components.has(key.digest));
        }
        let is_interpreter = self.components.is_interpreter(key.digest);
        let mut instance = (self.guests).instantiate(key.digest, &component, is_interpreter)?;
        let configured = instance.configure(config);
        for line in std::mem::take(&mut instance.store.data_mut().lines) {
            view.log(&line);
        }
        // A fresh interpreter first touches hundreds of pages. On a busy machine, that would leave a valid
        // call too little time (rule R82).
        if is_interpreter {
            instance.store.data_mut().meter.renew_time();
        }
        Ok(configured?.map(|()| instance))
    }

    fn keep_warm(&mut self, key: InstanceKey, instance: Instance) {
        if self.warm.len() >= WARM_INSTANCES_MAX
            && let Some(oldest) = self.warm.iter().min_by_key(|(_, warm)| warm.used)
        {
            let oldest = *oldest.0;
            self.warm.remove(&oldest);
        }
        let used = self.calls;
        self.warm.insert(key, Warm { instance, used });
    }
}

/// Execution asks whether a component is ready only when it has a request or an event for it. So each such
/// question counts as an early call.
impl PluginRuntime for WasmRuntime {
    fn is_ready(&self, digest: Digest) -> bool {
        let world = self.components.world(digest);
        if world.is_none() {
            self.components.record_early_call(digest);
        }
        world == Some(World::Recipe)
    }

    fn check_configuration(
        &self,
        digest: Digest,
        description: &str,
        config: &[u8],
    ) -> ConfigurationCheck {
        match self.components.schema(digest, description) {
            Ok(schema) => schema.check(config),
            Err(error) => ConfigurationCheck::new(0, Some(error.to_string())),
        }
    }

    fn is_compiling(&self, digest: Digest) -> bool {
        let is_compiling = self.components.is_compiling(digest);
        if is_compiling {
            self.components.record_early_call(digest);
        }
        is_compiling
    }

    fn call(
        &mut self,
        key: InstanceKey,
        config: &[u8],
        call: GuestCall,
        view: TxnView,
    ) -> (TxnView, CallResult) {
        let begun = self.has_clock.then(Instant::now);
        self.last_call = CallCost::default();
        let answer = self.call_in_time(key, config, &call, view);
        if let Some(begun) = begun {
            let elapsed = begun.elapsed();
            self.last_call.nanos = nanos(elapsed);
            self.last_call.cpu_nanos = nanos(self.worked(elapsed));
        }
        answer
    }

    fn last_call(&self) -> CallCost {
        self.last_call
    }

    fn discard(&mut self, which: Discard) {
        match which {
            Discard::All => {
                self.warm.clear();
                // Linked code would keep removed components in memory.
                self.guests.linked.clear();
            }
            Discard::Mount(mount) => self.warm.retain(|key, _| key.mount != mount),
        }
    }
}

impl core::fmt::Debug for WasmRuntime {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("WasmRuntime")
            .field("warm", &self.warm.keys())
            .finish_non_exhaustive()
    }
}

impl Guests {
    pub(crate) fn new(sandbox: Sandbox, limits: CallLimits) -> Self {
        let mut linker = Linker::new(sandbox.engine(World::Recipe));
        let offered = Recipe::add_to_linker::<_, HasSelf<CallState>>(&mut linker, |state| state)
            .and_then(|()| {
                callers::add_to_linker::<_, HasSelf<CallState>>(&mut linker, |state| state)
            });
        let offered = offered.and_then(|()| crate::budget::add_to_linker(&mut linker));
        let offered = offered.and_then(|()| crate::text::add_to_linker(&mut linker));
        let offered = offered.and_then(|()| crate::capabilities::add_to_linker(&mut linker));
        // This fails only if a name is defined twice.
        assert!(offered.is_ok(), "the imports can be linked: {offered:?}");
        let mut former_linker = linker.clone();
        let replaced = first_release::replace_imports(&mut former_linker);
        assert!(
            replaced.is_ok(),
            "the imports can be replaced: {replaced:?}"
        );
        Self {
            sandbox,
            linker,
            former_linker,
            linked: BTreeMap::new(),
            limits,
        }
    }

    /// Checks the types of a component's imports and exports against its world.
    pub(crate) fn link(&self, component: &Component) -> Result<Linked, WrongWorld> {
        let link = |linker: &Linker<CallState>, is_of_first_release| {
            let recipe = linker.instantiate_pre(component).and_then(RecipePre::new);
            recipe.map(|recipe| Linked {
                recipe,
                is_of_first_release,
            })
        };
        link(&self.linker, false)
            .or_else(|error| link(&self.former_linker, true).or(Err(error)))
            .map_err(|error| WrongWorld {
                world: World::Recipe,
                reason: format!("{error:#}"),
            })
    }

    /// Creates an instance, within the limits of a call.
    pub(crate) fn instantiate(
        &mut self,
        digest: Digest,
        component: &Component,
        is_interpreter: bool,
    ) -> Result<Instance, PluginFault> {
        let linked = match self.linked.get(&digest) {
            Some(linked) => linked,
            None => {
                let linked = self.link(component);
                let linked =
                    linked.map_err(|error| fault(FaultKind::Contract, error.to_string()))?;
                &*self.linked.entry(digest).or_insert(linked)
            }
        };
        let state = CallState::new(self.limits, is_interpreter);
        let mut store = Store::new(self.linker.engine(), state);
        meter::limit(&mut store, HOSTCALL_BYTES_MAX);
        refuel(&mut store, self.limits.fuel);
        match linked.recipe.instantiate(&mut store) {
            Ok(recipe) => Ok(Instance {
                store,
                recipe,
                limits: self.limits,
                is_of_first_release: linked.is_of_first_release,
            }),
            Err(error) => Err(fault_of(&error, &store.data().meter)),
        }
    }
}

impl Instance {
    pub(crate) fn describe(&mut self) -> Result<String, PluginFault> {
        self.begin(None);
        let guest = self.recipe.folkmoot_plugin_guest();
        let described = guest.call_describe(&mut self.store);
        for line in self.store.data_mut().lines.drain(..) {
            tracing::info!(target: "folkmoot::plugin", "{line}");
        }
        described.map_err(|error| fault_of(&error, &self.store.data().meter))
    }

    fn configure(&mut self, config: &[u8]) -> Result<Result<(), Rejection>, PluginFault> {
        self.begin(None);
        let guest = self.recipe.folkmoot_plugin_guest();
        let configured = guest.call_configure(&mut self.store, config);
        self.checked(configured)
    }

    fn begin(&mut self, view: Option<TxnView>) {
        self.store.data_mut().begin(view);
        refuel(&mut self.store, self.limits.fuel);
    }

    /// Returns the cost of the last function, apart from its time.
    fn fuel_cost(&self) -> CallCost {
        // This fails only if the engine does not count fuel.
        let left = self.store.get_fuel().unwrap_or(0);
        self.store.data().fuel_cost(left)
    }

    /// Makes a call. If a component of the first release rejects the present arguments of a
    /// lock, it is called again with the former ones.
    fn call(&mut self, call: &GuestCall, view: TxnView) -> (TxnView, CallResult) {
        let former = match self.is_of_first_release {
            true => first_release::former_call(call),
            false => None,
        };
        let (view, result) = self.call_once(call, view);
        match former {
            Some(call) if first_release::has_bad_arguments(&result) && !view.wrote() => {
                self.call_once(&call, view)
            }
            _ => (view, result),
        }
    }

    /// Makes one call. Its view is in the store while it runs.
    fn call_once(&mut self, call: &GuestCall, view: TxnView) -> (TxnView, CallResult) {
        let context = guest_context(view.context());
        self.begin(Some(view));
        if call.is_migration() {
            self.store.data_mut().meter.allow_migration();
            refuel(&mut self.store, MIGRATION_FUEL_MAX);
        }
        let result = self.enter(context, call);
        let Some(mut view) = self.store.data_mut().end() else {
            unreachable!("nothing takes the view out of the store during a call");
        };
        view.set_host_calls(self.store.data().meter.host_calls());
        (view, result)
    }

    fn enter(&mut self, context: guest::Context, call: &GuestCall) -> CallResult {
        let guest = self.recipe.folkmoot_plugin_guest();
        let store = &mut self.store;
        let returned = match call {
            GuestCall::Configure => Ok(Ok(())),
            GuestCall::Migrate { from_state_version } => {
                guest.call_migrate(store, context, *from_state_version)
            }
            GuestCall::OnEvent { event } => guest
                .call_on_event(store, context, &guest_event(event.clone()))
                .map(Ok),
            GuestCall::Invoke { operation, payload } => {
                let invoked = guest.call_invoke(store, context, operation, payload);
                return match self.checked(invoked)? {
                    Ok(outcome) => self.checked_outcome(outcome).map(Ok),
                    Err(rejection) => Ok(Err(rejection)),
                };
            }
        };
        Ok(self.checked(returned)?.map(|()| GuestOutcome::Done))
    }

    /// Turns an error of the engine, or a rejection that is too large, into a fault.
    fn checked<T>(
        &self,
        returned: wasmtime::Result<Result<T, types::Rejection>>,
    ) -> Result<Result<T, Rejection>, PluginFault> {
        let returned = returned.map_err(|error| fault_of(&error, &self.store.data().meter))?;
        let returned = returned.map_err(Rejection::from);
        if let Err(rejection) = &returned {
            self.check_output("rejection", rejection_bytes(rejection))?;
        }
        Ok(returned)
    }

    fn checked_outcome(&self, outcome: guest::Outcome) -> Result<GuestOutcome, PluginFault> {
        match outcome {
            guest::Outcome::Reply(reply) => {
                self.check_output("reply", reply.len())?;
                Ok(GuestOutcome::Reply(reply))
            }
            guest::Outcome::Wait(wait) => {
                self.check_output("memo", wait.memo.len())?;
                let (deadline, memo) = (wait.deadline.map(LogTime), wait.memo);
                Ok(GuestOutcome::Wait { deadline, memo })
            }
        }
    }

    fn check_output(&self, what: &str, bytes: usize) -> Result<(), PluginFault> {
        let limit = self.limits.output_bytes;
        if bytes <= limit {
            return Ok(());
        }
        let message = format!("the {what} has {bytes} bytes, but the limit is {limit}");
        Err(fault(FaultKind::TooLarge, message))
    }
}

/// Returns the attempt of a call that has reached no instance.
fn not_begun(view: TxnView, result: CallResult) -> Attempt {
    Attempt {
        view,
        result,
        is_worn_out: false,
    }
}

/// Returns the result of a call whose fresh instance has rejected the configuration.
fn unconfigured(call: &GuestCall, rejection: Rejection) -> CallResult {
    if matches!(call, GuestCall::Configure | GuestCall::Migrate { .. }) {
        return Ok(Err(rejection));
    }
    let reason = rejection.message;
    let message = format!("the plugin rejected its configuration: {reason}");
    Err(fault(FaultKind::Contract, message))
}

/// Gives the next function the fuel of a compiled recipe, or the multiple that an interpreter gets.
fn refuel(store: &mut Store<CallState>, fuel: u64) {
    let state = store.data_mut();
    let fuel = fuel * state.fuel_cost(0).fuel_factor();
    state.fuel_max = fuel;
    let set = store.set_fuel(fuel);
    // This fails only if the engine does not count fuel.
    assert!(set.is_ok(), "the engine counts fuel: {set:?}");
}

fn guest_context(context: CallContext) -> guest::Context {
    guest::Context {
        session: context.session.map(|session| session.0),
        zxid: context.zxid.0,
        now: context.now.0,
    }
}

fn guest_event(event: MountEvent) -> guest::Event {
    match event {
        MountEvent::SessionClosed { session, removed } => {
            guest::Event::SessionClosed(guest::SessionClosed {
                session: session.0,
                removed,
            })
        }
        MountEvent::WaitEnded {
            ticket,
            session,
            cause,
            memo,
        } => guest::Event::WaitEnded(guest::WaitEnded {
            ticket: ticket.0,
            session: session.0,
            cause: match cause {
                WaitEndCause::Deadline => guest::WaitEndCause::Deadline,
                WaitEndCause::SessionEnded => guest::WaitEndCause::SessionEnded,
                WaitEndCause::Cancelled => guest::WaitEndCause::Cancelled,
                WaitEndCause::MountRemoved => {
                    guest::WaitEndCause::Other("mount-removed".to_owned())
                }
            },
            memo,
        }),
        MountEvent::Timer { name, due, payload } => guest::Event::Timer(guest::Timer {
            name,
            due: due.0,
            payload,
        }),
        MountEvent::Resync => guest::Event::Resync,
        MountEvent::ConfigurationChanged => guest::Event::Other(guest::OtherEvent {
            kind: "configuration-changed".to_owned(),
            payload: b"{}".to_vec(),
        }),
        MountEvent::OutsideChanged => guest::Event::Other(guest::OtherEvent {
            kind: MountEvent::OUTSIDE_CHANGED.to_owned(),
            payload: b"{}".to_vec(),
        }),
        MountEvent::NodesChanged { paths } => guest::Event::Other(guest::OtherEvent {
            kind: MountEvent::NODES_CHANGED.to_owned(),
            payload: MountEvent::payload_of_paths(&paths),
        }),
    }
}
