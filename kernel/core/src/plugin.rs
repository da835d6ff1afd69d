//! The interface through which execution calls a recipe. The Wasm host implements it; the simulator
//! runs native code.
//!
//! The data of a Wasm store must be `'static`. The [`TxnView`] therefore owns the state during a
//! call: it is moved into the runtime and returned with the result.

mod attempts;
mod budget;
mod call;
mod migration;
mod sessions;
mod view;

use folkmoot_proto::effect::MountEvent;
use folkmoot_proto::{Digest, LogTime, MountId, SessionId, Term, Zxid};

pub use self::attempts::Attempt;
pub(crate) use self::budget::{BudgetAnswers, HEAVY_FUEL, LONG_NANOS};
pub use self::budget::{FUEL_MAX, INTERPRETER_FUEL_FACTOR, Spent, WRITE_BYTES_MAX};
pub(crate) use self::call::{Call, Called};
pub use self::migration::{
    MIGRATION_FUEL_MAX, MIGRATION_HOST_CALLS_MAX, MIGRATION_MILLIS_MAX,
    MIGRATION_RELEASE_MILLIS_MAX,
};
pub(crate) use self::migration::{MigrationTime, team_at};
pub(crate) use self::sessions::{Caller, RecordedCallers};
pub use self::view::capabilities::{HostError, MEMBERS_MAX, OutsideMember};
pub(crate) use self::view::refusal_of;
pub use self::view::{CHILDREN_MAX, TreeError, TxnView};
pub use crate::transaction::MEMO_BYTES_MAX;
pub use crate::transaction::components::NEEDS_FEATURE_LEVEL;

/// The number of host calls in one call of a recipe. A call that makes more is a plugin fault.
pub const HOST_CALLS_MAX: u32 = 1_000;

/// The world of components that can be mounted, as named in the WIT and in their descriptions. See
/// [`PolicyWorld`](crate::policy::PolicyWorld) for the others.
pub const RECIPE: &str = "recipe";

/// Identifies a warm instance (rule R14): it belongs to one version of one mount in one term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InstanceKey {
    pub mount: MountId,
    pub version: Zxid,
    pub term: Term,
    pub digest: Digest,
}

/// The context of a call, like `context` in the WIT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallContext {
    /// The calling session; `None` for events.
    pub session: Option<SessionId>,
    pub zxid: Zxid,
    /// The log time of the transaction.
    pub now: LogTime,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GuestCall {
    /// Calls the recipe's `invoke`.
    Invoke { operation: String, payload: Vec<u8> },
    /// Calls the recipe's `on-event`.
    OnEvent { event: MountEvent },
    /// Calls the recipe's `configure`, to check the configuration when it is mounted. A runtime
    /// also configures each new instance before its first call.
    Configure,
    /// Calls the recipe's `migrate` after `configure`, in the transaction that switches a mount to
    /// a component with another state version. If the configuration is rejected, the whole call is.
    Migrate {
        /// The state version of the mount's previous component.
        from_state_version: u64,
    },
}

impl GuestCall {
    /// Returns whether the call has the budget of a migration (rule R70).
    #[must_use]
    pub const fn is_migration(&self) -> bool {
        matches!(self, Self::Migrate { .. })
    }
}

/// The result of a successful call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GuestOutcome {
    /// The reply to `invoke`.
    Reply(Vec<u8>),
    /// The `invoke` waits.
    Wait {
        /// The time at which the kernel ends the wait.
        deadline: Option<LogTime>,
        /// Passed to the plugin if the kernel ends the wait.
        memo: Vec<u8>,
    },
    /// The event was handled, or the configuration accepted.
    Done,
}

/// A recipe's own refusal, with a code and details that it defines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    pub code: String,
    pub message: String,
    pub details: Vec<(String, String)>,
}

/// The guest trapped, exceeded a limit, or violated its contract. The transaction is rolled back.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {message}", kind.name())]
pub struct PluginFault {
    pub kind: FaultKind,
    /// The cause, as far as the host can determine it.
    pub message: String,
}

/// The kinds of plugin faults. Their names are part of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// The call used up its fuel.
    OutOfFuel,
    /// The call exceeded its time budget.
    Timeout,
    /// The guest failed after it had requested more memory than its limit.
    Memory,
    /// The guest panicked or trapped.
    Trap,
    /// The reply or the sum of all writes is too large.
    TooLarge,
    /// The guest made too many host calls.
    HostCalls,
    /// Any other violation of the contract.
    Contract,
}

impl FaultKind {
    /// Returns the name that replies use.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::OutOfFuel => "out-of-fuel",
            Self::Timeout => "timeout",
            Self::Memory => "memory",
            Self::Trap => "trap",
            Self::TooLarge => "too-large",
            Self::HostCalls => "host-calls",
            Self::Contract => "contract",
        }
    }
}

/// The resources that a call has used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CallCost {
    /// The time for which others waited, including the creation of a fresh instance, and a first
    /// attempt that was undone.
    pub nanos: u64,
    /// The same without the time in which the call itself waited for a processor core.
    pub cpu_nanos: u64,
    /// The fuel of the called function alone, which is what its limit applies to.
    pub fuel: u64,
    /// Whether the component has the fuel of an interpreter.
    pub is_interpreted: bool,
}

impl CallCost {
    /// Returns the factor of all limits on the call's fuel.
    #[must_use]
    pub const fn fuel_factor(self) -> u64 {
        match self.is_interpreted {
            true => INTERPRETER_FUEL_FACTOR,
            false => 1,
        }
    }
}

pub type CallResult = Result<Result<GuestOutcome, Rejection>, PluginFault>;

/// The field of a description by which the host records that configurations must match their schema.
pub const CHECKS_CONFIGURATION: &str = "checks_configuration";

/// The result of checking a configuration against its schema.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConfigurationCheck {
    /// The work, in steps of less than a microsecond.
    pub steps: usize,
    pub mistake: Option<String>,
}

impl ConfigurationCheck {
    #[must_use]
    pub fn new(steps: usize, mistake: Option<String>) -> Self {
        Self { steps, mistake }
    }
}

/// Runs recipes, one call at a time. Each call ends within its budget (rule R7).
pub trait PluginRuntime {
    /// Returns whether the component is compiled, so that it can be called without delay.
    fn is_ready(&self, digest: Digest) -> bool;

    /// Returns whether an installed component is not ready yet, and no attempt to compile it has
    /// failed. Requests wait only for such a component (rule R31).
    fn is_compiling(&self, _digest: Digest) -> bool {
        false
    }

    /// Checks a configuration against the schema in a description with [`CHECKS_CONFIGURATION`], in a
    /// limited number of steps. The component can be of any world, and need not be ready.
    fn check_configuration(
        &self,
        _digest: Digest,
        _description: &str,
        _config: &[u8],
    ) -> ConfigurationCheck {
        ConfigurationCheck::default()
    }

    /// Calls the warm instance of `key`. If there is none, creates one and configures it with
    /// `config`. The view is always returned. The runtime drops the instance after a fault, and
    /// after a call that wrote ([`TxnView::wrote`]) and was rejected (rule R14).
    fn call(
        &mut self,
        key: InstanceKey,
        config: &[u8],
        call: GuestCall,
        view: TxnView,
    ) -> (TxnView, CallResult);

    /// Returns what the last call has used. Its time counts towards the mount's share (rule R7). A
    /// runtime without a clock returns no time, so that no mount exceeds its share.
    fn last_call(&self) -> CallCost {
        CallCost::default()
    }

    fn discard(&mut self, which: Discard);
}

/// The warm instances to drop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Discard {
    /// All of them, because leadership was lost or the overlay was discarded.
    All,
    Mount(MountId),
}
