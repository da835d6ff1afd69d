//! The access of a recipe to its transaction.

pub(super) mod capabilities;

use core::cell::RefCell;
use std::collections::BTreeSet;

use folkmoot_proto::batch::Completion;
use folkmoot_proto::client::Stat;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::limits::SHORT_NAME_BYTES_MAX;
use folkmoot_proto::reply::{Outcome, Refusal};
use folkmoot_proto::{ErrorKind, LogTime, MountId, NodePath, SessionId, Ticket, Zxid, released};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use self::capabilities::Capabilities;
use super::budget::{Budget, BudgetAnswers, Spent};
use super::sessions::Sessions;
use super::{CallContext, Rejection};
use crate::mutation::{self, Mutation};
use crate::state::View;
use crate::transaction::tree;
use crate::transaction::{Mark, TransactionBuilder};

/// The largest number of names that [`TxnView::children`] returns.
pub const CHILDREN_MAX: u32 = 1000;
/// The number of lines that a call can log. Further lines are dropped.
const LOG_LINES_MAX: usize = 64;
/// The size of a logged line. The rest is cut off.
const LOG_LINE_BYTES_MAX: usize = 1024;

/// The access of a guest call to its transaction: the nodes below its mount, sessions, waits and
/// timers. It owns the state and the overlay during the call. Paths are relative to the mount,
/// without a leading slash; the empty path is the mount itself.
#[derive(Debug)]
pub struct TxnView(Box<TxnViewInner>);

/// Boxed, so that moving a view into or out of a runtime only moves a pointer.
#[derive(Debug)]
struct TxnViewInner {
    builder: TransactionBuilder,
    scope: Scope,
    sessions: Sessions,
    capabilities: Capabilities,
    randoms: u64,
    log: Vec<String>,
    dropped_lines: u32,
    wrote: bool,
    host_calls: u32,
    budget: RefCell<Budget>,
}

/// A point in a call, to which everything that the call does can be undone.
pub(super) struct ViewMark {
    transaction: Mark,
    dismissed: BTreeSet<SessionId>,
    randoms: u64,
    lines: usize,
    dropped_lines: u32,
    wrote: bool,
    budget: Budget,
}

/// The parameters of a view.
#[derive(Clone, Debug)]
pub(super) struct Scope {
    pub(super) context: CallContext,
    pub(super) mount: MountId,
    /// The path of the mount.
    pub(super) root: NodePath,
    /// Whether writes are refused, as in `configure`.
    pub(super) read_only: bool,
}

impl TxnView {
    pub(super) fn new(
        builder: TransactionBuilder,
        scope: Scope,
        sessions: Sessions,
        capabilities: Capabilities,
    ) -> Self {
        Self(Box::new(TxnViewInner {
            builder,
            scope,
            sessions,
            capabilities,
            randoms: 0,
            log: Vec::new(),
            dropped_lines: 0,
            wrote: false,
            host_calls: 0,
            budget: RefCell::default(),
        }))
    }

    /// Returns the transaction, the logged lines and the seen sessions after the call.
    pub(super) fn into_parts(self) -> (TransactionBuilder, Vec<String>, BTreeSet<SessionId>) {
        (self.0.builder, self.0.log, self.0.sessions.into_seen())
    }

    #[must_use]
    pub fn context(&self) -> CallContext {
        self.0.scope.context
    }

    /// Returns whether the call has written anything: nodes, completions, timers or follows.
    #[must_use]
    pub fn wrote(&self) -> bool {
        self.0.wrote
    }

    /// Records the host calls that the runtime has counted, for the report of a migration.
    pub fn set_host_calls(&mut self, count: u32) {
        self.0.host_calls = count;
    }

    pub(super) fn host_calls(&self) -> u32 {
        self.0.host_calls
    }

    /// Returns the effects of the transaction so far, and the waits that it completes.
    #[must_use]
    pub fn written(&self) -> (&[Effect], &[Completion]) {
        self.0.builder.written()
    }

    /// Makes a call and undoes all of its effects, so that the real call can follow. A runtime can
    /// use this to check that a warm instance behaves like a new one (rule R14).
    pub fn dry_run<R>(&mut self, call: impl FnOnce(&mut Self) -> R) -> R {
        let mark = self.mark();
        let result = call(self);
        self.undo(mark);
        result
    }

    pub(super) fn mark(&mut self) -> ViewMark {
        ViewMark {
            transaction: self.0.builder.mark(),
            dismissed: self.0.sessions.dismissed.clone(),
            randoms: self.0.randoms,
            lines: self.0.log.len(),
            dropped_lines: self.0.dropped_lines,
            wrote: self.0.wrote,
            budget: self.0.budget.get_mut().clone(),
        }
    }

    pub(super) fn undo(&mut self, mark: ViewMark) {
        self.0.builder.roll_back(mark.transaction);
        self.0.sessions.dismissed = mark.dismissed;
        self.0.randoms = mark.randoms;
        self.0.log.truncate(mark.lines);
        self.0.dropped_lines = mark.dropped_lines;
        self.0.wrote = mark.wrote;
        self.set_budget(mark.budget);
    }

    pub(super) fn set_budget(&mut self, budget: Budget) {
        *self.0.budget.get_mut() = budget;
    }

    pub(super) fn budget_answers(&self) -> BudgetAnswers {
        self.0.budget.borrow().answers()
    }

    /// Returns whether a call that has `spent` this much should leave further work to a timer.
    #[must_use]
    pub fn is_low(&self, spent: Spent) -> bool {
        self.0.budget.borrow_mut().is_low(spent, &self.0.builder)
    }

    /// Returns the remaining fuel that the guest gets to see. This differs from the `actual` one only
    /// for the candidate of a comparison.
    #[must_use]
    pub fn fuel_left(&self, actual: u64) -> u64 {
        self.0.budget.borrow_mut().fuel_left(actual)
    }

    /// Returns the value and the stat of a node.
    ///
    /// # Errors
    ///
    /// [`TreeError::BadPath`] and [`TreeError::NoNode`].
    pub fn read(&self, path: &str) -> Result<(Vec<u8>, Stat), TreeError> {
        let path = self.absolute(path)?;
        let node = self.0.builder.view().node(path.as_str());
        let node = node.ok_or(TreeError::NoNode)?;
        Ok((node.data.to_vec(), node.stat))
    }

    /// Returns the stat of a node, or `None` if the node does not exist. The value is not copied.
    ///
    /// # Errors
    ///
    /// [`TreeError::BadPath`].
    pub fn stat(&self, path: &str) -> Result<Option<Stat>, TreeError> {
        let path = self.absolute(path)?;
        let node = self.0.builder.view().node(path.as_str());
        Ok(node.map(|node| node.stat))
    }

    /// Creates a node, optionally a sequential one. Returns its `czxid` and its name, including the
    /// sequence number. A node with an `owner` is deleted with that session, which must be open and
    /// use the mount (rule R56). A grant is a node created in this way (rule R13).
    ///
    /// # Errors
    ///
    /// The reason for the refusal. Nothing was written then.
    pub fn create(
        &mut self,
        path: &str,
        data: Vec<u8>,
        owner: Option<SessionId>,
        sequential: bool,
    ) -> Result<(Zxid, String), TreeError> {
        let absolute = self.absolute_prefix(path, sequential)?;
        self.begin_write()?;
        let builder = &mut self.0.builder;
        // No session has the id 0, so every refusal is the same as for a session that has ended.
        let owner = owner.map(
            |owner| match self.0.sessions.may_own(builder.view(), owner) {
                true => owner,
                false => SessionId::ZERO,
            },
        );
        let created = tree::create(builder, &absolute, data, owner, sequential)?;
        let name = created.path.rsplit('/').next().unwrap_or_default();
        Ok((builder.stamp().zxid, name.to_owned()))
    }

    /// Sets the value of a node, and returns its new version.
    ///
    /// # Errors
    ///
    /// The reason for the refusal. Nothing was written then.
    pub fn set(
        &mut self,
        path: &str,
        data: Vec<u8>,
        expected: Option<u64>,
    ) -> Result<u64, TreeError> {
        let path = self.absolute(path)?;
        self.begin_write()?;
        Ok(tree::set(
            &mut self.0.builder,
            path.as_str(),
            data,
            expected,
        )?)
    }

    /// Deletes a node without children.
    ///
    /// # Errors
    ///
    /// The reason for the refusal. Nothing was written then.
    pub fn delete(&mut self, path: &str, expected: Option<u64>) -> Result<(), TreeError> {
        if path.is_empty() {
            return Err(TreeError::BadPath);
        }
        let path = self.absolute(path)?;
        self.begin_write()?;
        let builder = &mut self.0.builder;
        let owner = || builder.view().node(path.as_str())?.stat.ephemeral_owner;
        self.0.sessions.dismiss(owner);
        Ok(tree::delete(builder, path.as_str(), expected)?)
    }

    /// Returns the names of a node's children in ascending order: those after `after`, at most
    /// `limit` and at most [`CHILDREN_MAX`].
    ///
    /// # Errors
    ///
    /// [`TreeError::BadPath`] and [`TreeError::NoNode`].
    pub fn children(
        &self,
        path: &str,
        after: Option<&str>,
        limit: u32,
    ) -> Result<Vec<String>, TreeError> {
        let path = self.absolute(path)?;
        let view = self.0.builder.view();
        view.node(path.as_str()).ok_or(TreeError::NoNode)?;
        let limit = usize::try_from(limit.min(CHILDREN_MAX)).unwrap_or(usize::MAX);
        Ok(view.children(path.as_str(), after, limit))
    }

    /// Returns whether a session is open at this point of the transaction, and uses the mount or
    /// may call it.
    #[must_use]
    pub fn session_is_open(&self, session: SessionId) -> bool {
        self.0.sessions.is_open(self.0.builder.view(), session)
    }

    /// Returns the identity of an open session that uses the mount.
    #[must_use]
    pub fn identity(&self, session: SessionId) -> Option<String> {
        self.0.sessions.identity(self.0.builder.view(), session)
    }

    /// Returns whether an open session that uses the mount has a role of the access document.
    #[must_use]
    pub fn has_role(&self, session: SessionId, role: &str) -> bool {
        (self.0.sessions).has_role(self.0.builder.view(), session, role)
    }

    /// Requests an event for the end of a session. Returns false if the session is not open or does
    /// not use the mount, or writes are refused.
    pub fn follow(&mut self, session: SessionId) -> bool {
        let mount = self.0.scope.mount;
        if !self.0.sessions.is_known(self.0.builder.view(), session) || self.begin_write().is_err()
        {
            return false;
        }
        if self.0.builder.view().is_following(mount, session) {
            return true;
        }
        let follow = Effect::FollowSession { mount, session };
        self.0.builder.effect(follow).is_ok()
    }

    /// Returns whether a wait of this mount continues at this point of the transaction.
    #[must_use]
    pub fn is_waiting(&self, ticket: Ticket) -> bool {
        match self.0.builder.view().wait(ticket) {
            Some(wait) => wait.mount == self.0.scope.mount,
            None => mutation::is_on(Mutation::DeadWaitCompleted),
        }
    }

    /// Completes a wait of this mount. Returns false if the wait has already ended (rule R11) or
    /// writes are refused.
    pub fn complete(&mut self, ticket: Ticket, result: Result<Vec<u8>, Rejection>) -> bool {
        let Some(wait) = self.0.builder.view().wait(ticket).cloned() else {
            return mutation::is_on(Mutation::DeadWaitCompleted);
        };
        if wait.mount != self.0.scope.mount || self.begin_write().is_err() {
            return false;
        }
        self.0.sessions.dismiss(|| Some(wait.session));
        let reply = result.map(Outcome::Invoked).map_err(refusal_of);
        self.0.builder.complete(&wait, reply).is_ok()
    }

    /// Sets a timer, and replaces an existing one with this name. It is due after the time of this
    /// transaction at the earliest, so that a handler that sets its own timer again cannot loop.
    ///
    /// # Errors
    ///
    /// [`TreeError::TooLarge`] and [`TreeError::ReadOnly`].
    pub fn set_timer(
        &mut self,
        name: &str,
        due: LogTime,
        payload: Vec<u8>,
    ) -> Result<(), TreeError> {
        let mount = self.0.scope.mount;
        let limits = self.0.builder.view().limits();
        let timers_max = usize::try_from(limits.mount_timers_max).unwrap_or(usize::MAX);
        let payload_max = usize::try_from(limits.value_bytes_max).unwrap_or(usize::MAX);
        if name.len() > SHORT_NAME_BYTES_MAX || payload.len() > payload_max {
            return Err(TreeError::TooLarge {
                what: "bytes per timer",
            });
        }
        let view = self.0.builder.view();
        if view.timer(mount, name).is_none()
            && view.timers_of_mount(mount, timers_max).len() >= timers_max
        {
            return Err(TreeError::TooLarge {
                what: "timers per mount",
            });
        }
        self.begin_write()?;
        Ok(self.0.builder.effect(Effect::SetTimer {
            mount,
            name: name.to_owned(),
            due: due.max(self.0.scope.context.now.plus_millis(1)),
            payload,
        })?)
    }

    /// Cancels a timer. Returns false if it does not exist or writes are refused.
    pub fn cancel_timer(&mut self, name: &str) -> bool {
        let mount = self.0.scope.mount;
        if self.0.builder.view().timer(mount, name).is_none() || self.begin_write().is_err() {
            return false;
        }
        let cancel = Effect::CancelTimer {
            mount,
            name: name.to_owned(),
        };
        self.0.builder.effect(cancel).is_ok()
    }

    /// Returns 64 pseudo-random bits that depend only on the zxid and on the number of earlier
    /// calls.
    pub fn random(&mut self) -> u64 {
        self.0.randoms += 1;
        xxh3_64_with_seed(&self.0.scope.context.zxid.0.to_le_bytes(), self.0.randoms)
    }

    /// Logs a line for the operator. It is not replicated.
    pub fn log(&mut self, message: &str) {
        if self.0.log.len() < LOG_LINES_MAX {
            let end = message.floor_char_boundary(LOG_LINE_BYTES_MAX);
            self.0
                .log
                .push(message.get(..end).unwrap_or_default().to_owned());
        } else {
            self.0.dropped_lines += 1;
        }
    }

    pub(super) fn dropped_lines(&self) -> u32 {
        self.0.dropped_lines
    }

    fn begin_write(&mut self) -> Result<(), TreeError> {
        if self.0.scope.read_only {
            return Err(TreeError::ReadOnly);
        }
        self.0.wrote = true;
        Ok(())
    }

    /// Returns the absolute path of a path relative to the mount. It cannot leave the mount,
    /// because paths have no `..`.
    fn absolute(&self, relative: &str) -> Result<NodePath, TreeError> {
        self.0
            .scope
            .root
            .join(relative)
            .map_err(|_| TreeError::BadPath)
    }

    /// Like [`TxnView::absolute`], for the prefix of a sequential node, whose last component can be
    /// empty. A recipe can use the long paths of clients, but creates only short ones: it can rely
    /// on this to limit the names that its callers choose.
    fn absolute_prefix(&self, relative: &str, sequential: bool) -> Result<String, TreeError> {
        const FIRST_NUMBER: &str = "00000000000000000000";
        if relative.is_empty() || relative.starts_with('/') {
            return Err(TreeError::BadPath);
        }
        let number = if sequential { FIRST_NUMBER } else { "" };
        let sample = self.absolute(&format!("{relative}{number}"))?;
        let prefix = sample.as_str().strip_suffix(number);
        let prefix = prefix.filter(|_| sample.is_short());
        prefix.map(str::to_owned).ok_or(TreeError::BadPath)
    }
}

/// Converts a guest's rejection into the refusal that the client receives.
pub(crate) fn refusal_of(rejection: Rejection) -> Refusal {
    let Rejection {
        code,
        message,
        mut details,
    } = rejection;
    // A plugin can use any code, but must not look like a failure of the server.
    if released::rejection_kind(&code, &details) != ErrorKind::Rejected {
        details.retain(|detail| !released::is_kernel_mark(detail));
    }
    Refusal::Rejected {
        code,
        message,
        details,
    }
}

impl From<Refusal> for TreeError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::NoNode { .. } => Self::NoNode,
            Refusal::NodeExists { .. } => Self::NodeExists,
            Refusal::NoParent { .. } => Self::NoParent,
            Refusal::NotEmpty { .. } => Self::NotEmpty,
            Refusal::BadVersion { actual, .. } => Self::BadVersion { actual },
            Refusal::EphemeralParent { .. } => Self::EphemeralParent,
            Refusal::OwnerSessionClosed => Self::OwnerSessionClosed,
            Refusal::TooLarge { .. }
            | Refusal::MemoryFull { .. }
            | Refusal::QuotaExceeded { .. } => Self::TooLarge {
                what: "bytes per value or transaction",
            },
            _ => Self::BadPath,
        }
    }
}

/// The reason why an operation of a guest on its nodes was refused, like `tree-error` in the WIT.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TreeError {
    /// The path is invalid, or leaves the mount.
    #[error("not a path below the mount")]
    BadPath,
    #[error("the node does not exist")]
    NoNode,
    #[error("the node already exists")]
    NodeExists,
    #[error("the parent does not exist")]
    NoParent,
    #[error("the node has children")]
    NotEmpty,
    #[error("the node has version {actual}")]
    BadVersion { actual: u64 },
    #[error("ephemeral nodes cannot have children")]
    EphemeralParent,
    #[error("the owner is not an open session")]
    OwnerSessionClosed,
    #[error("over the limit of {what}")]
    TooLarge { what: &'static str },
    /// Writes are not allowed in `configure`.
    #[error("writes are not allowed in this call")]
    ReadOnly,
}
