//! The sessions that a recipe can see and use (rule R56).
//!
//! Without an access document, these are all open sessions. With one, the right to call a mount is
//! not enough: administrators have it everywhere, and never chose to trust the recipe.

use core::cell::RefCell;
use core::ops::ControlFlow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use folkmoot_proto::access::{CLIENT, Right, Target, shown_identity};
use folkmoot_proto::effect::MountEvent;
use folkmoot_proto::{MountId, NodePath, SessionId};

use super::{Call, GuestCall};
use crate::access::capabilities::Allowed;
use crate::access::{identity_of, rights_of};
use crate::state::{Key, PathKey, View};

/// The rights of a session, as far as they matter to a recipe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Caller {
    pub(crate) identity: String,
    pub(crate) roles: Vec<String>,
    pub(crate) may_call: bool,
}

impl Caller {
    pub(crate) fn new(view: &impl View, session: SessionId, mount: &str) -> Self {
        let rights = rights_of(view, session);
        Self {
            identity: rights.identity().to_owned(),
            roles: rights.roles().map(|(name, _)| name.to_owned()).collect(),
            may_call: rights.has(Right::Call, Target::Path(mount)),
        }
    }
}

/// The substitute for the access document in a replay. A recording must not contain the document.
#[derive(Clone, Debug, Default)]
pub(crate) struct RecordedCallers {
    pub(crate) has_document: bool,
    pub(crate) by_session: BTreeMap<SessionId, Caller>,
    /// The mount's capabilities, as the document has limited them.
    pub(crate) allowed: Vec<Allowed>,
}

impl Call<'_> {
    /// Returns the session that makes the call, or whose wait has ended.
    pub(crate) fn subject(&self) -> Option<SessionId> {
        match self.function {
            GuestCall::OnEvent {
                event: MountEvent::WaitEnded { session, .. },
            } => Some(session),
            _ => self.session,
        }
    }
}

/// The sessions of one call.
#[derive(Debug)]
pub(super) struct Sessions {
    mount: MountId,
    root: NodePath,
    has_document: bool,
    recorded: Option<Arc<RecordedCallers>>,
    /// See [`Call::subject`].
    subject: Option<SessionId>,
    /// The sessions whose nodes or waits the call has ended. A lock does that before its grant.
    pub(super) dismissed: BTreeSet<SessionId>,
    /// The sessions that the recipe has seen, and that a recording would otherwise lack.
    seen: RefCell<BTreeSet<SessionId>>,
}

impl Sessions {
    pub(super) fn new(view: &impl View, call: &Call<'_>, root: NodePath) -> Self {
        Self {
            mount: call.mount.id,
            root,
            has_document: match &call.recorded {
                Some(recorded) => recorded.has_document,
                None => view.access().is_some(),
            },
            recorded: call.recorded.clone(),
            subject: call.subject(),
            dismissed: BTreeSet::new(),
            seen: RefCell::default(),
        }
    }

    pub(super) fn into_seen(self) -> BTreeSet<SessionId> {
        self.seen.into_inner()
    }

    /// Keeps a session in view for the rest of the call, before its node or its wait ends.
    pub(super) fn dismiss(&mut self, session: impl FnOnce() -> Option<SessionId>) {
        if self.has_document {
            self.dismissed.extend(session());
        }
    }

    /// Returns whether a session is open. This includes all that may call: a recipe that has only
    /// stored the id of its holder would otherwise grant the lock a second time.
    pub(super) fn is_open(&self, view: &impl View, session: SessionId) -> bool {
        let is_open = self.is_known(view, session)
            || (view.session(session).is_some() && self.may_call(view, session));
        if is_open {
            self.seen.borrow_mut().insert(session);
        }
        is_open
    }

    /// Returns whether a session is open, and the recipe can follow it and ask for its identity.
    pub(super) fn is_known(&self, view: &impl View, session: SessionId) -> bool {
        view.session(session).is_some()
            && (view.is_following(self.mount, session) || self.takes_part(view, session))
    }

    /// Returns whether the recipe can create nodes for a session. Following it is no way to outlast
    /// the withdrawal of its right.
    pub(super) fn may_own(&self, view: &impl View, session: SessionId) -> bool {
        self.takes_part(view, session)
            || (view.is_following(self.mount, session) && self.may_call(view, session))
    }

    pub(super) fn identity(&self, view: &impl View, session: SessionId) -> Option<String> {
        if !self.is_known(view, session) {
            return None;
        }
        self.seen.borrow_mut().insert(session);
        let identity = match self.recorded_caller(session) {
            Some(caller) => caller.map_or(CLIENT, |caller| &caller.identity),
            None => shown_identity(identity_of(view, session)),
        };
        Some(identity.to_owned())
    }

    pub(super) fn has_role(&self, view: &impl View, session: SessionId, role: &str) -> bool {
        let is_listed = |caller: &Caller| caller.roles.iter().any(|name| name == role);
        self.is_known(view, session)
            && match self.recorded_caller(session) {
                Some(caller) => caller.is_some_and(is_listed),
                None => (rights_of(view, session).roles()).any(|(name, _)| name == role),
            }
    }

    fn may_call(&self, view: &impl View, session: SessionId) -> bool {
        match self.recorded_caller(session) {
            Some(caller) => caller.is_some_and(|caller| caller.may_call),
            None => rights_of(view, session).has(Right::Call, Target::Path(self.root.as_str())),
        }
    }

    /// Returns the entry of a session in the recording, if this is a replay.
    fn recorded_caller(&self, session: SessionId) -> Option<Option<&Caller>> {
        let recorded = self.recorded.as_ref();
        recorded.map(|recorded| recorded.by_session.get(&session))
    }

    fn takes_part(&self, view: &impl View, session: SessionId) -> bool {
        let is_here = |ticket| {
            view.wait(ticket)
                .is_some_and(|wait| wait.mount == self.mount)
        };
        !self.has_document
            || self.subject == Some(session)
            || self.dismissed.contains(&session)
            || self.owns_node(view, session)
            || view.waits_of_session(session).into_iter().any(is_here)
    }

    fn owns_node(&self, view: &impl View, session: SessionId) -> bool {
        let (root, mut owns) = (self.root.as_str(), false);
        let first = Key::EphemeralOf(session, PathKey::new(root));
        view.scan(&first, &mut |key, _| {
            if let Key::EphemeralOf(owner, path) = key {
                owns = *owner == session && path.is_within(root);
            }
            ControlFlow::Break(())
        });
        owns
    }
}
