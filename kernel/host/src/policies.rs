//! Calls policies, which receive tables and return tables.
//!
//! A policy is pure, so that instances are kept only to save the time of creating them. Policies
//! run without fuel and are limited by their CPU time, on a thread for which nothing waits.

mod tables;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use folkmoot_core::plugin::{FaultKind, PluginFault};
use folkmoot_core::policy::{PolicyAnswer, PolicyCall, PolicyFailure, PolicyWorld, Table};
use folkmoot_proto::Digest;
use folkmoot_proto::access::Team;
use wasmtime::Store;
use wasmtime::component::{Component, HasSelf, Linker};

use crate::components::Components;
use crate::engine::Sandbox;
use crate::examine::ExamineError;
use crate::fault::{fault, fault_of};
use crate::generated::failure_detector::{FailureDetector, FailureDetectorPre};
use crate::generated::folkmoot::plugin::types::Rejection;
use crate::generated::folkmoot::plugin::{log, types};
use crate::generated::rebalancer::folkmoot::plugin::tables::{Host as TablesHost, Table as Given};
use crate::generated::rebalancer::{Rebalancer, RebalancerPre};
use crate::limits::{FAULT_MESSAGE_BYTES_MAX, PolicyLimits};
use crate::log_share::may_log;
use crate::meter::{self, Meter, Metered};
use crate::world::{World, WrongWorld};

/// The maximum number of warm instances; the least recently used one is discarded first.
pub(crate) const WARM_POLICIES_MAX: u32 = 4;
/// An instance with more memory than this is not kept. Calls that need so much are rare, and the
/// server would have to hold the memory for as long as it leads.
const WARM_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The maximum length of a rejection's code. The rest is cut.
const CODE_BYTES_MAX: usize = 64;

/// Runs policies, one call at a time, on a thread with a stack of at least
/// [`crate::STACK_BYTES_MIN`].
pub struct Policies {
    components: Arc<Components>,
    linker: Linker<PolicyState>,
    limits: PolicyLimits,
    stop: Arc<AtomicBool>,
    /// The least recently used instance comes first.
    warm: VecDeque<(Identity, Policy)>,
    /// The lines of the last call.
    lines: Vec<String>,
}

/// Instances with the same identity return the same results.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Identity {
    world: PolicyWorld,
    digest: Digest,
    configuration: Vec<u8>,
    team: Option<Team>,
    limits: PolicyLimits,
}

/// An instance of a component, in a store of its own.
struct Policy {
    store: Store<PolicyState>,
    exports: Exports,
}

enum Exports {
    Rebalancer(Rebalancer),
    FailureDetector(FailureDetector),
}

struct PolicyState {
    lines: Vec<String>,
    meter: Meter,
    team: Option<Team>,
    stop: Arc<AtomicBool>,
}

impl Policies {
    /// Creates a runtime for the compiled `components`. Once `stop` is set, calls end at the next
    /// tick.
    #[must_use]
    pub fn new(components: Arc<Components>, limits: PolicyLimits, stop: Arc<AtomicBool>) -> Self {
        Self {
            linker: linker(components.sandbox()),
            components,
            limits,
            stop,
            warm: VecDeque::new(),
            lines: Vec::new(),
        }
    }

    /// Calls a policy, on its warm instance if there is one. Its output is well-formed
    /// ([`PolicyWorld::check_output`]). Without input tables, the policy is only configured. After
    /// a fault, its instance is discarded.
    pub fn ask(&mut self, call: PolicyCall) -> PolicyAnswer {
        let sandbox = self.components.sandbox().clone();
        let _ticks = sandbox.tick_during_call();
        let identity = Identity {
            limits: PolicyLimits {
                millis: call.millis_max(self.limits.millis),
                ..self.limits
            },
            team: call.team,
            world: call.world,
            digest: call.digest,
            configuration: call.configuration,
        };
        self.lines.clear();
        let mut policy = self.warm_or_fresh(&identity)?;
        let answer = call
            .tables
            .map_or_else(|| Ok(Vec::new()), |tables| policy.answer(tables));
        self.lines.append(&mut policy.store.data_mut().lines);
        let faulted = matches!(answer, Err(PolicyFailure::Fault { .. }));
        if !faulted && policy.memory_bytes() <= WARM_BYTES_MAX {
            if self.warm.len() >= WARM_POLICIES_MAX as usize {
                self.warm.pop_front();
            }
            self.warm.push_back((identity, policy));
        }
        answer
    }

    /// Takes the lines that the policy has logged in the last call.
    pub fn take_lines(&mut self) -> Vec<String> {
        std::mem::take(&mut self.lines)
    }

    /// Discards all warm instances, and frees their memory.
    pub fn discard_instances(&mut self) {
        self.warm.clear();
    }

    #[must_use]
    pub fn is_warm(&self) -> bool {
        !self.warm.is_empty()
    }

    fn warm_or_fresh(&mut self, identity: &Identity) -> Result<Policy, PolicyFailure> {
        // An instance outlives the removal of its component by at most one call.
        self.warm.retain(|(id, _)| self.components.has(id.digest));
        let place = self.warm.iter().position(|(id, _)| id == identity);
        if let Some((_, mut policy)) = place.and_then(|place| self.warm.remove(place)) {
            meter::begin_time(&mut policy.store);
            return Ok(policy);
        }
        let world = World::from(identity.world);
        let Some(component) = self.components.compiled(world, identity.digest) else {
            return Err(match self.components.world(identity.digest) {
                None => {
                    self.components.record_early_call(identity.digest);
                    PolicyFailure::NotReady
                }
                Some(other) => violation(format!("the component is a {other}, not a {world}")),
            });
        };
        let stop = Arc::clone(&self.stop);
        let limits = (identity.limits, identity.team.clone());
        let mut policy =
            Policy::instantiate(&self.linker, identity.world, &component, limits, stop)
                .map_err(failure_of)?;
        let configured = policy.configure(&identity.configuration);
        self.lines.append(&mut policy.store.data_mut().lines);
        configured.map(|()| policy)
    }
}

impl core::fmt::Debug for Policies {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let warm = self.warm.iter().map(|(identity, _)| identity);
        f.debug_struct("Policies")
            .field("warm", &warm.collect::<Vec<_>>())
            .finish_non_exhaustive()
    }
}

/// Returns the description of a policy's component, after a check of its types.
pub(crate) fn describe(
    sandbox: &Sandbox,
    world: PolicyWorld,
    component: &Component,
) -> Result<String, ExamineError> {
    let linker = linker(sandbox);
    check_types(&linker, world, component)?;
    let stop = Arc::default();
    Policy::instantiate(
        &linker,
        world,
        component,
        (PolicyLimits::default(), None),
        stop,
    )
    .and_then(|mut policy| policy.describe())
    .map_err(ExamineError::Describe)
}

/// Creates a linker with the imports of policies, which are the same in both worlds.
fn linker(sandbox: &Sandbox) -> Linker<PolicyState> {
    let mut linker = Linker::new(sandbox.engine(World::Rebalancer));
    let offered = Rebalancer::add_to_linker::<_, HasSelf<PolicyState>>(&mut linker, |state| state);
    // This fails only if a name is defined twice.
    assert!(offered.is_ok(), "the imports can be linked: {offered:?}");
    linker
}

fn check_types(
    linker: &Linker<PolicyState>,
    world: PolicyWorld,
    component: &Component,
) -> Result<(), WrongWorld> {
    let linked = linker.instantiate_pre(component);
    let checked = linked.and_then(|linked| match world {
        PolicyWorld::Rebalancer => RebalancerPre::new(linked).map(|_| ()),
        PolicyWorld::FailureDetector => FailureDetectorPre::new(linked).map(|_| ()),
    });
    checked.map_err(|error| WrongWorld {
        world: world.into(),
        reason: format!("{error:#}"),
    })
}

impl Policy {
    /// Creates an instance, and starts the time of its first call.
    fn instantiate(
        linker: &Linker<PolicyState>,
        world: PolicyWorld,
        component: &Component,
        (limits, team): (PolicyLimits, Option<Team>),
        stop: Arc<AtomicBool>,
    ) -> Result<Self, PluginFault> {
        let meter = Meter::new(limits.millis, limits.memory_bytes, limits.log_lines);
        let state = PolicyState {
            lines: Vec::new(),
            meter,
            team,
            stop,
        };
        let mut store = Store::new(linker.engine(), state);
        meter::limit(&mut store, limits.output_bytes);
        let exports = match world {
            PolicyWorld::Rebalancer => {
                Rebalancer::instantiate(&mut store, component, linker).map(Exports::Rebalancer)
            }
            PolicyWorld::FailureDetector => {
                FailureDetector::instantiate(&mut store, component, linker)
                    .map(Exports::FailureDetector)
            }
        };
        match exports {
            Ok(exports) => Ok(Self { store, exports }),
            Err(error) => Err(fault_of(&error, &store.data().meter)),
        }
    }

    fn describe(&mut self) -> Result<String, PluginFault> {
        let store = &mut self.store;
        store.data_mut().meter.begin();
        let described = match &self.exports {
            Exports::Rebalancer(it) => it.folkmoot_plugin_planner().call_describe(store),
            Exports::FailureDetector(it) => it.folkmoot_plugin_detector().call_describe(store),
        };
        described.map_err(|error| fault_of(&error, &self.store.data().meter))
    }

    fn configure(&mut self, configuration: &[u8]) -> Result<(), PolicyFailure> {
        let store = &mut self.store;
        store.data_mut().meter.begin();
        let configured = match &self.exports {
            Exports::Rebalancer(it) => {
                let planner = it.folkmoot_plugin_planner();
                planner.call_configure(store, configuration)
            }
            Exports::FailureDetector(it) => {
                let detector = it.folkmoot_plugin_detector();
                detector.call_configure(store, configuration)
            }
        };
        self.outcome(configured)
    }

    fn answer(&mut self, tables: Vec<Table>) -> PolicyAnswer {
        // Columns are moved. Only their cells are copied, once, into the guest's memory.
        let input: Vec<Given> = tables.into_iter().map(Given::from).collect();
        let store = &mut self.store;
        store.data_mut().meter.begin();
        let (world, answer) = match &self.exports {
            Exports::Rebalancer(it) => {
                let planner = it.folkmoot_plugin_planner();
                (PolicyWorld::Rebalancer, planner.call_plan(store, &input))
            }
            Exports::FailureDetector(it) => {
                let detector = it.folkmoot_plugin_detector();
                let answer = detector.call_assess(store, &input);
                (PolicyWorld::FailureDetector, answer)
            }
        };
        let output = self.outcome(answer)?;
        let output: Vec<Table> = output.into_iter().map(Table::from).collect();
        match world.check_output(&output) {
            Ok(()) => Ok(output),
            Err(reason) => Err(violation(format!("invalid output: {reason}"))),
        }
    }

    fn outcome<T>(
        &self,
        outcome: wasmtime::Result<Result<T, Rejection>>,
    ) -> Result<T, PolicyFailure> {
        match outcome {
            Ok(Ok(outcome)) => Ok(outcome),
            Ok(Err(rejection)) => Err(rejected(rejection)),
            Err(error) => Err(failure_of(fault_of(&error, &self.store.data().meter))),
        }
    }

    fn memory_bytes(&self) -> usize {
        self.store.data().meter.memory.bytes()
    }
}

fn rejected(mut rejection: Rejection) -> PolicyFailure {
    for (text, bytes_max) in [
        (&mut rejection.code, CODE_BYTES_MAX),
        (&mut rejection.message, FAULT_MESSAGE_BYTES_MAX),
    ] {
        text.truncate(text.floor_char_boundary(bytes_max));
    }
    PolicyFailure::Rejected {
        code: rejection.code,
        message: rejection.message,
    }
}

fn violation(message: String) -> PolicyFailure {
    failure_of(fault(FaultKind::Contract, message))
}

fn failure_of(fault: PluginFault) -> PolicyFailure {
    PolicyFailure::Fault {
        kind: fault.kind.name().to_owned(),
        message: fault.message,
    }
}

impl Metered for PolicyState {
    fn meter(&mut self) -> &mut Meter {
        &mut self.meter
    }

    fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }
}

impl log::Host for PolicyState {
    fn write(&mut self, message: String) -> wasmtime::Result<()> {
        let line = self.meter.take_line(message)?;
        self.lines.push(line.to_owned());
        if may_log(self.team.as_ref()) {
            tracing::info!(target: "folkmoot::plugin", "{line}");
        }
        Ok(())
    }
}

impl types::Host for PolicyState {}
impl TablesHost for PolicyState {}
