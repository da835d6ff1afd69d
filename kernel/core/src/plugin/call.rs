//! A call of a recipe within a transaction.

use std::collections::BTreeSet;
use std::sync::Arc;

use folkmoot_proto::{NodePath, SessionId, Term};

use super::budget::{Budget, BudgetAnswers};
use super::sessions::{RecordedCallers, Sessions};
use super::view::Scope;
use super::view::capabilities::Capabilities;
use super::{
    CallContext, CallCost, CallResult, FaultKind, GuestCall, InstanceKey, PluginFault,
    PluginRuntime, Rejection, TxnView,
};
use crate::state::Mount;
use crate::transaction::TransactionBuilder;

#[derive(Clone, Debug)]
pub(crate) struct Call<'a> {
    /// The term of the leader, to which the warm instance belongs.
    pub(crate) term: Term,
    pub(crate) mount: &'a Mount,
    /// The calling session; `None` for events.
    pub(crate) session: Option<SessionId>,
    pub(crate) function: GuestCall,
    /// Set in a replay.
    pub(crate) recorded: Option<Arc<RecordedCallers>>,
}

/// The end of a call. Its effects are in the transaction.
pub(crate) struct Called {
    pub(crate) result: CallResult,
    pub(crate) cost: CallCost,
    pub(crate) host_calls: u32,
    pub(crate) budget: BudgetAnswers,
    /// See [`TxnView::wrote`].
    pub(crate) wrote: bool,
    /// The lines that the recipe has logged.
    pub(crate) lines: Vec<String>,
    /// The number of further lines, beyond the limit of a call.
    pub(crate) dropped_lines: u32,
    /// The open sessions that the recipe has asked about.
    pub(crate) seen: BTreeSet<SessionId>,
}

impl Call<'_> {
    /// Calls the recipe. A call whose writes do not fit into the transaction is a fault.
    pub(crate) fn make(
        self,
        builder: TransactionBuilder,
        plugins: &mut dyn PluginRuntime,
    ) -> (TransactionBuilder, Called) {
        self.make_like(BudgetAnswers::default(), builder, plugins)
    }

    /// Does the same for a candidate, which gets the answers of the call that it is compared with.
    pub(crate) fn make_like(
        self,
        model: BudgetAnswers,
        builder: TransactionBuilder,
        plugins: &mut dyn PluginRuntime,
    ) -> (TransactionBuilder, Called) {
        let mount = self.mount;
        let scope = Scope {
            context: CallContext {
                session: self.session,
                zxid: builder.stamp().zxid,
                now: builder.stamp().log_time,
            },
            mount: mount.id,
            root: root_of(mount),
            read_only: self.function == GuestCall::Configure,
        };
        let key = InstanceKey {
            mount: mount.id,
            version: mount.version,
            term: self.term,
            digest: mount.digest,
        };
        // Another call of this transaction can have completed waits, when a mount is changed.
        let ended_before = builder.written().1.len();
        let sessions = Sessions::new(builder.view(), &self, scope.root.clone());
        let mut view = TxnView::new(builder, scope, sessions, Capabilities::new(&self));
        view.set_budget(Budget::new(self.function.is_migration(), model));
        let (view, result) = plugins.call(key, &mount.config, self.function, view);
        let (wrote, host_calls) = (view.wrote(), view.host_calls());
        let ended_waits = view.written().1.len() > ended_before;
        let dropped_lines = view.dropped_lines();
        let budget = view.budget_answers();
        let (builder, lines, seen) = view.into_parts();
        let fault = |kind, message| Err(PluginFault { kind, message });
        let result = match result {
            _ if builder.has_overflowed() => fault(
                FaultKind::TooLarge,
                "the call's writes do not fit into a transaction".to_owned(),
            ),
            Ok(Err(rejection)) if ended_waits => fault(FaultKind::Contract, undone(&rejection)),
            result => result,
        };
        let called = Called {
            result,
            cost: plugins.last_call(),
            host_calls,
            budget,
            wrote,
            lines,
            dropped_lines,
            seen,
        };
        (builder, called)
    }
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
