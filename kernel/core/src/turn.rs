//! The interface through which partition maps, failure detection and inspection work for the leader.
//!
//! In each of its steps, the leader runs its parts one after another. A *turn* is the time in which one
//! part runs, and has the overlay to itself. It is not a turn of the `driver`, which is a batch of
//! inputs and the step that follows them.

mod work;

use folkmoot_proto::reply::Refusal;
use folkmoot_proto::{LogTime, Tick};

pub use self::work::Work;
use crate::policy::client::Asker;
use crate::policy::{PolicyCall, PolicyCallId};
use crate::state::kernel_nodes::BadNode;
use crate::state::{Speculative, Stamp};
use crate::transaction::TransactionBuilder;

/// A turn of a part of the leader: it reads the state, executes transactions, and asks policies.
pub(crate) trait Turn {
    /// Returns the state with everything that was executed. Its base is the applied state.
    fn view(&self) -> &Speculative;

    /// Returns the time on the monotonic clock.
    fn tick(&self) -> Tick;

    /// Returns the time on the clock of session deadlines.
    fn active(&self) -> Tick;

    /// Returns the log time of the next transaction.
    fn log_time(&self) -> LogTime;

    /// Returns whether another transaction can be executed now.
    fn may_execute(&self) -> bool;

    /// Returns whether this work must be left undone, because it has met a bug (rule R63).
    fn is_suspended(&self, work: &Work) -> bool;

    /// Suspends work that needs a bad value, until an operator resumes it (rule R76).
    fn suspend(&mut self, work: Work, bad: BadNode);

    /// Begins a piece of work, to which a panic from now on is attributed. Returns false instead if
    /// it is suspended.
    fn attempt(&mut self, work: Work) -> bool;

    /// Executes a transaction of the kernel itself. Returns none if it is refused or changes
    /// nothing.
    fn transact(
        &mut self,
        body: impl FnOnce(&mut TransactionBuilder) -> Result<(), Refusal>,
    ) -> Option<Stamp>;

    /// Same as [`Turn::transact`], for a transaction that must fit into the memory and the quotas.
    fn grow(
        &mut self,
        body: impl FnOnce(&mut TransactionBuilder) -> Result<(), Refusal>,
    ) -> Option<Stamp>;

    /// Calls a policy. `asker` gets the answer, or a failure if there is none in time.
    fn ask(&mut self, asker: Asker, call: PolicyCall) -> PolicyCallId;

    /// Returns the askers that wait for an answer.
    fn askers(&self) -> impl Iterator<Item = Asker>;
}
