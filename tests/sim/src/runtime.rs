//! A plugin runtime that runs recipes natively: the standard ones, and the ledger, which reveals
//! warm instances that are not discarded when they must be (rule R14). The runtime drops instances
//! at random, and lets calls fault at random after they have written. It compares each call of a
//! warm instance with the same call of a fresh one.
//!
//! Another runtime can run the standard plugins as Wasm. Each of its calls is then compared with
//! the native code.

mod ledger;
pub(crate) mod stocks;
pub(crate) mod strains;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use folkmoot_core::plugin::{
    CHECKS_CONFIGURATION, CallCost, CallResult, ConfigurationCheck, Discard, FaultKind, GuestCall,
    InstanceKey, PluginFault, PluginRuntime, Rejection, TxnView,
};
use folkmoot_proto::Digest;
use folkmoot_proto::batch::Completion;
use folkmoot_proto::client::Operation;
use folkmoot_proto::effect::{Effect, MountEvent};
use folkmoot_sdk::instance::Instance;
use folkmoot_test_kernel::native;

use crate::MakeGuests;
use crate::dice::Dice;
use crate::invariants::rate_limits;
use crate::yard::{Spare, TRAP};

/// Components that are their own descriptions, and run as the lock: a successor, and a version whose
/// migration fails at its time limit.
pub(crate) const HEIR: &str = r#"{"name":"heir","state_version":1,"succeeds":["lock"]}"#;
pub(crate) const ENDLESS: &str = r#"{"name":"lock","state_version":99}"#;

fn relative_of_lock(digest: Digest) -> Option<&'static str> {
    static DIGESTS: LazyLock<[(Digest, &str); 2]> =
        LazyLock::new(|| [HEIR, ENDLESS].map(|it| (Digest::sha256(it.as_bytes()), it)));
    DIGESTS.iter().find(|it| it.0 == digest).map(|it| it.1)
}

/// A recipe that the runtime can run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Known {
    Lock,
    Counter,
    Semaphore,
    Election,
    Queue,
    Barrier,
    Latch,
    RateLimit,
    Ledger,
    /// Only scenarios mount it, so [`Known::ALL`] lacks it.
    Gate,
}

impl Known {
    pub(crate) const ALL: [Self; 9] = [
        Self::Lock,
        Self::Counter,
        Self::Semaphore,
        Self::Election,
        Self::Queue,
        Self::Barrier,
        Self::Latch,
        Self::RateLimit,
        Self::Ledger,
    ];

    /// Returns the bytes that stand for the component.
    pub(crate) fn bytes(self) -> &'static [u8] {
        match self {
            Self::Lock => b"the lock recipe, natively",
            Self::Counter => b"the counter recipe, natively",
            Self::Semaphore => b"the semaphore recipe, natively",
            Self::Election => b"the election recipe, natively",
            Self::Queue => b"the queue recipe, natively",
            Self::Barrier => b"the barrier recipe, natively",
            Self::Latch => b"the latch recipe, natively",
            Self::RateLimit => b"the rate limit recipe, natively",
            Self::Ledger => b"the ledger recipe, natively",
            Self::Gate => b"the gate recipe, natively",
        }
    }

    /// Returns the path at which worlds mount the recipe.
    pub(crate) fn mount(self) -> &'static str {
        match self {
            Self::Lock => "/locks",
            Self::Counter => "/counter",
            Self::Semaphore => "/semaphores",
            Self::Election => "/elections",
            Self::Queue => "/queues",
            Self::Barrier => "/barriers",
            Self::Latch => "/latches",
            Self::RateLimit => "/rate-limits",
            Self::Ledger => "/ledger",
            Self::Gate => "/gate",
        }
    }

    /// Returns the configuration of the mount.
    pub(crate) fn configuration(self) -> &'static [u8] {
        match self {
            Self::Semaphore => br#"{"permits": 3}"#,
            Self::RateLimit => rate_limits::CONFIGURATION,
            _ => b"",
        }
    }

    /// Returns how much the recipe can grant under one name. An exclusive lock takes all shares, and
    /// a shared one takes one. A barrier has a share for everybody.
    pub(crate) fn shares(self) -> u64 {
        match self {
            Self::Lock | Self::Barrier => 1_000,
            Self::Semaphore => 3,
            _ => 1,
        }
    }

    /// Returns the operations that acquire and release a grant.
    pub(crate) fn grants_by(self) -> (&'static str, &'static str) {
        match self {
            Self::Barrier => ("enter", "leave"),
            _ => ("acquire", "release"),
        }
    }

    pub(crate) fn digest(self) -> Digest {
        Digest::sha256(self.bytes())
    }

    fn is_standard(self) -> bool {
        !matches!(self, Self::Ledger | Self::Gate)
    }

    fn of(digest: Digest) -> Option<Self> {
        let mut all = Self::ALL.into_iter().chain([Self::Gate]);
        let known = all.find(|known| known.digest() == digest);
        let known = known.or_else(|| relative_of_lock(digest).map(|_| Self::Lock));
        known.or_else(|| Spare::passes(digest).then_some(Self::Ledger))
    }

    fn instance(self) -> Instance {
        match self {
            Self::Lock => Instance::of::<folkmoot_lock::Lock>(),
            Self::Counter => Instance::of::<folkmoot_counter::Counter>(),
            Self::Semaphore => Instance::of::<folkmoot_semaphore::Semaphore>(),
            Self::Election => Instance::of::<folkmoot_election::Election>(),
            Self::Queue => Instance::of::<folkmoot_queue::Queue>(),
            Self::Barrier => Instance::of::<folkmoot_barrier::Barrier>(),
            Self::Latch => Instance::of::<folkmoot_latch::Latch>(),
            Self::RateLimit => Instance::of::<folkmoot_rate_limit::RateLimit>(),
            Self::Ledger => Instance::of::<ledger::Ledger>(),
            Self::Gate => Instance::of::<folkmoot_hostile::gate::Gate>(),
        }
    }
}

/// Returns the operations that install a component: its upload in one chunk, and the installation.
pub(crate) fn installation(bytes: &[u8], name: &str) -> [Operation; 2] {
    let digest = Digest::sha256(bytes);
    [
        Operation::UploadChunk {
            digest,
            size: bytes.len() as u32,
            offset: 0,
            data: bytes.to_vec(),
        },
        Operation::Install {
            digest,
            name: name.to_owned(),
        },
    ]
}

/// Policies whose configurations are checked. The name of its world stands for each component.
pub(crate) const WITH_SCHEMA: [&str; 2] = ["rebalancer", "failure-detector"];
/// The only configuration that their schemas refuse.
pub(crate) const AGAINST_SCHEMA: &str = "wrong";
/// The steps of each check. Two pause a team, but no session.
const SCHEMA_STEPS: usize = 10_000;

/// Returns the description that an examination of a component finds, or why it is refused.
pub(crate) fn examine(digest: Digest) -> Result<String, String> {
    if let Some(description) = relative_of_lock(digest) {
        return Ok(description.to_owned());
    }
    if let Some(stock) = stocks::Stock::find(digest) {
        return Ok(stock.description());
    }
    if let Some(world) = WITH_SCHEMA
        .iter()
        .find(|it| Digest::sha256(it.as_bytes()) == digest)
    {
        return Ok(serde_json::json!({"world": world, CHECKS_CONFIGURATION: true}).to_string());
    }
    match Known::of(digest) {
        Some(known) => Ok(known.instance().describe()),
        None => crate::policies::examine(digest)
            .ok_or_else(|| "the simulator has no such component".to_owned()),
    }
}

/// The calls that always fault, in addition to random ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Failing {
    #[default]
    No,
    Events,
    Calls,
    /// The first attempt of each call runs out of memory, after it has written.
    WornInstances,
}

#[derive(Debug)]
pub(crate) struct NativeRuntime {
    dice: Dice,
    ready: BTreeSet<[u8; 32]>,
    warm: BTreeMap<InstanceKey, Instance>,
    last_call_micros: u64,
    /// The usual duration of a call.
    call_micros: u64,
    /// Calls per thousand that fault.
    faults_per_mille: u64,
    /// Calls per thousand before which the warm instance is dropped.
    drops_per_mille: u64,
    pub(crate) failing: Failing,
    pub(crate) dropped: u64,
    pub(crate) faulted: u64,
    pub(crate) discarded: u64,
    pub(crate) resyncs: u64,
    /// The migrations of [`stocks`].
    pub(crate) migrations: u64,
    /// A call in which a warm instance differed from a fresh one, or Wasm from native code (rule
    /// R14).
    pub(crate) difference: Option<String>,
    guests: Option<Guests>,
}

/// The runtime that runs the standard plugins instead of their native code.
struct Guests(Box<dyn PluginRuntime>);

impl std::fmt::Debug for Guests {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Guests")
    }
}

impl NativeRuntime {
    pub(crate) fn new(mut dice: Dice, guests: Option<MakeGuests>) -> Self {
        Self {
            faults_per_mille: dice.pick(&[0, 2, 10]).copied().unwrap_or(0),
            // Mounts with slow calls exceed their share, so that others go first (rule R7).
            call_micros: dice.pick(&[10, 10, 500]).copied().unwrap_or(10),
            dice,
            ready: BTreeSet::new(),
            warm: BTreeMap::new(),
            last_call_micros: 0,
            drops_per_mille: 20,
            failing: Failing::No,
            dropped: 0,
            faulted: 0,
            discarded: 0,
            resyncs: 0,
            migrations: 0,
            difference: None,
            guests: guests.map(|make| Guests(make())),
        }
    }

    /// Returns a runtime without random faults and drops.
    pub(crate) fn reliable() -> Self {
        Self {
            call_micros: 10,
            faults_per_mille: 0,
            drops_per_mille: 0,
            ..Self::new(Dice::new(0, "reliable"), None)
        }
    }

    /// Records that a component is compiled.
    pub(crate) fn compiled(&mut self, digest: Digest) {
        self.ready.insert(digest.0);
    }

    /// Ends all faults.
    pub(crate) fn heal(&mut self) {
        self.call_micros = 10;
        self.faults_per_mille = 0;
        self.failing = Failing::No;
    }

    /// Returns whether calls may fault at random.
    pub(crate) fn may_fail(&self) -> bool {
        self.faults_per_mille > 0
    }

    fn discard_guests(&mut self, which: Discard) {
        if let Some(Guests(guests)) = &mut self.guests {
            guests.discard(which);
        }
    }

    fn fails(&mut self, is_event: bool) -> bool {
        let fails = match self.failing {
            Failing::No | Failing::WornInstances => false,
            Failing::Events => is_event,
            Failing::Calls => true,
        };
        self.dice.chance(self.faults_per_mille) || fails
    }

    /// Returns the instance of `key`, which is created if needed, and whether it was warm.
    fn instance<'a>(
        warm: &'a mut BTreeMap<InstanceKey, Instance>,
        key: InstanceKey,
        config: &[u8],
        known: Known,
    ) -> Result<(&'a Instance, bool), Rejection> {
        match warm.entry(key) {
            Entry::Occupied(place) => Ok((place.into_mut(), true)),
            Entry::Vacant(place) => Ok((place.insert(configured(known, config)?), false)),
        }
    }
}

impl PluginRuntime for NativeRuntime {
    fn is_ready(&self, digest: Digest) -> bool {
        self.ready.contains(&digest.0)
    }

    fn check_configuration(&self, _: Digest, _: &str, config: &[u8]) -> ConfigurationCheck {
        let is_wrong = config == AGAINST_SCHEMA.as_bytes();
        ConfigurationCheck::new(SCHEMA_STEPS, is_wrong.then(|| "it is wrong".to_owned()))
    }

    /// A host with faults also fails at its first attempt to compile.
    fn is_compiling(&self, digest: Digest) -> bool {
        !self.is_ready(digest) && !self.may_fail()
    }

    fn call(
        &mut self,
        key: InstanceKey,
        config: &[u8],
        call: GuestCall,
        mut view: TxnView,
    ) -> (TxnView, CallResult) {
        if let Some(stock) = stocks::Stock::find(key.digest) {
            let migrations = u64::from(call.is_migration());
            self.migrations += migrations;
            self.last_call_micros = migrations * stocks::MIGRATION_MS * 1000;
            let result = stock.call(call, &mut view);
            return (view, Ok(result));
        }
        let Some(known) = Known::of(key.digest) else {
            return (view, Err(fault(FaultKind::Contract, "no such component")));
        };
        assert!(
            self.is_ready(key.digest),
            "{known:?} is called before it is compiled on this server (rule R31)"
        );
        if self.dice.chance(self.drops_per_mille) && self.warm.remove(&key).is_some() {
            self.dropped += 1;
            self.discard_guests(Discard::Mount(key.mount));
        }
        self.last_call_micros = self.dice.delay(self.call_micros);
        if call.is_migration() && relative_of_lock(key.digest) == Some(ENDLESS) {
            self.last_call_micros = folkmoot_core::plugin::MIGRATION_MILLIS_MAX * 1000;
            return (view, Err(fault(FaultKind::Timeout, "simulated")));
        }
        if matches!(&call, GuestCall::Invoke { operation, .. } if operation == strains::BATCH) {
            let result;
            (self.last_call_micros, result) = strains::batch(&view, &mut self.dice);
            return (view, result);
        }
        if self.failing == Failing::WornInstances {
            self.warm.remove(&key);
            return strains::on_worn_instance(known, config, &call, view);
        }
        let is_event = matches!(call, GuestCall::OnEvent { .. });
        let traps = matches!(&call, GuestCall::Invoke { operation, .. } if operation == TRAP);
        let resync = GuestCall::OnEvent {
            event: MountEvent::Resync,
        };
        self.resyncs += u64::from(call == resync);
        let (instance, is_warm) = match Self::instance(&mut self.warm, key, config, known) {
            Ok(instance) => instance,
            Err(rejection) => return (view, Ok(Err(rejection))),
        };
        let fresh = is_warm.then(|| done_by_fresh(known, config, &call, &mut view));
        let mut result = match &mut self.guests {
            Some(Guests(guests)) if known.is_standard() => {
                let native = view.dry_run(|view| {
                    let result = crate::bugs::spare(|| native::call(instance, call.clone(), view));
                    Done::of(&result, view)
                });
                let result;
                (view, result) = guests.call(key, config, call, view);
                let guest = Done::of(&result, &view);
                if guest != native {
                    self.difference = Some(format!(
                        "{known:?} does {guest:?} as Wasm, but {native:?} natively"
                    ));
                }
                result
            }
            _ => native::call(instance, call, &mut view),
        };
        let warm = Done::of(&result, &view);
        if let Some(fresh) = fresh.filter(|fresh| *fresh != warm) {
            self.difference = Some(format!(
                "a warm instance of {known:?} does {warm:?}, a fresh one {fresh:?}"
            ));
        }
        if self.fails(is_event) || traps {
            self.faulted += 1;
            result = Err(fault(FaultKind::Trap, "simulated"));
        }
        let broken = match &result {
            Err(_) => true,
            Ok(Err(_)) => is_event || view.wrote(),
            Ok(Ok(_)) => false,
        };
        if broken && !keeps_broken(&result) {
            self.warm.remove(&key);
            self.discard_guests(Discard::Mount(key.mount));
        }
        (view, result)
    }

    fn last_call(&self) -> CallCost {
        CallCost {
            nanos: self.last_call_micros * 1000,
            cpu_nanos: self.last_call_micros * 1000,
            ..CallCost::default()
        }
    }

    fn discard(&mut self, which: Discard) {
        self.discard_guests(which);
        match which {
            Discard::All => {
                self.discarded += 1;
                self.warm.clear();
            }
            Discard::Mount(mount) => self.warm.retain(|key, _| key.mount != mount),
        }
    }
}

/// The result of a call, and what it wrote.
#[derive(Debug, PartialEq, Eq)]
struct Done {
    result: CallResult,
    effects: Vec<Effect>,
    completions: Vec<Completion>,
}

impl Done {
    fn of(result: &CallResult, view: &TxnView) -> Self {
        let (effects, completions) = view.written();
        Self {
            result: result.clone(),
            effects: effects.to_vec(),
            completions: completions.to_vec(),
        }
    }
}

/// Returns what a fresh instance would do in this call.
fn done_by_fresh(known: Known, config: &[u8], call: &GuestCall, view: &mut TxnView) -> Done {
    view.dry_run(|view| {
        let result = match configured(known, config) {
            Ok(instance) => native::call(&instance, call.clone(), view),
            Err(rejection) => Ok(Err(rejection)),
        };
        Done::of(&result, view)
    })
}

fn configured(known: Known, config: &[u8]) -> Result<Instance, Rejection> {
    native::configured(known.instance(), config)
}

/// Returns whether a mutation keeps an instance that must be discarded. Discarding it is the
/// runtime's own part of rule R14.
fn keeps_broken(result: &CallResult) -> bool {
    use folkmoot_core::mutation::{Mutation, is_on};
    matches!(result, Ok(Err(_))) && is_on(Mutation::KeepInstanceAfterRejection)
}

fn fault(kind: FaultKind, message: &str) -> PluginFault {
    PluginFault {
        kind,
        message: message.to_owned(),
    }
}
