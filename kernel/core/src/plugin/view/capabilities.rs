//! The functions of a recipe that an operator must allow for its mount (rule R84).

use core::cell::OnceCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use folkmoot_proto::capability::Capability;
use folkmoot_proto::client::Stat;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::group::{MemberState, check_name, members_path};
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::session::Revoke;
use folkmoot_proto::{NodePath, SessionId, WallTime, Zxid};

use super::{CHILDREN_MAX, TxnView};
use crate::access::capabilities::{Allowed, allowed};
use crate::mutation::{self, Mutation};
use crate::plugin::{Call, RecordedCallers};
use crate::state::kernel_nodes::{self, BadNode};
use crate::state::{View, is_within};
use crate::transaction::revocations;

/// The largest number of members that [`TxnView::members`] returns.
pub const MEMBERS_MAX: u32 = 100;

/// The capabilities of one call.
#[derive(Debug)]
pub(in crate::plugin) struct Capabilities {
    /// Set in a replay.
    recorded: Option<Arc<RecordedCallers>>,
    /// Read at their first use, so that other calls pay nothing.
    allowed: OnceCell<Result<Vec<Allowed>, BadNode>>,
}

impl Capabilities {
    pub(in crate::plugin) fn new(call: &Call<'_>) -> Self {
        Self {
            recorded: call.recorded.clone(),
            allowed: OnceCell::new(),
        }
    }
}

/// A member of a group, like `member` in the WIT.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OutsideMember {
    pub name: String,
    pub state: MemberState,
    /// Whether it is alive, and has not reported itself unhealthy.
    pub available: bool,
    pub session: Option<SessionId>,
    /// Empty if it is gone.
    pub metadata: BTreeMap<String, String>,
}

impl TxnView {
    /// Revokes a grant of the mount, as an operator can (rule R49). Returns false if the node at `path`
    /// is no grant with this token.
    ///
    /// # Errors
    ///
    /// The reason why nothing was revoked.
    pub fn revoke(&mut self, path: &str, token: Zxid) -> Result<bool, HostError> {
        self.require(&Capability::Revoke, |it| *it == Capability::Revoke)?;
        let path = self.absolute(path).or(Err(HostError::BadPath))?.to_string();
        let Ok(holder) = revocations::holder(&self.0.builder, &path, token) else {
            return Ok(false);
        };
        let explanation = Effect::ExplainRevocation {
            path: path.clone(),
            token,
            session: holder.id,
        };
        self.begin_write()
            .map_err(|_| HostError::Other("read-only"))?;
        // A recording lacks the revocations of sessions, because these name grants at other mounts.
        if self.0.capabilities.recorded.is_none() {
            revocations::revoke(&mut self.0.builder, Revoke { path, token })?;
        }
        self.0.builder.effect(explanation)?;
        Ok(true)
    }

    /// Returns the time of the transaction on the leader's wall clock.
    ///
    /// # Errors
    ///
    /// [`HostError::NotGranted`].
    pub fn wall_time(&self) -> Result<WallTime, HostError> {
        self.require(&Capability::Clock, |it| *it == Capability::Clock)?;
        Ok(self.0.builder.stamp().wall_time)
    }

    /// Returns the value and the stat of the node at an absolute path, if it exists.
    ///
    /// # Errors
    ///
    /// The recipe may not read the path, or it is invalid.
    pub fn read_outside(&self, path: &str) -> Result<Option<(Vec<u8>, Stat)>, HostError> {
        self.require_path(path)?;
        let node = self.0.builder.view().node(path);
        Ok(node.map(|node| (node.data.to_vec(), node.stat)))
    }

    /// Does the same as [`TxnView::children`] for an absolute path. A missing node has no children.
    ///
    /// # Errors
    ///
    /// The recipe may not read the path, or it is invalid.
    pub fn children_outside(
        &self,
        path: &str,
        after: Option<&str>,
        limit: u32,
    ) -> Result<Vec<String>, HostError> {
        self.require_path(path)?;
        let limit = limit.min(CHILDREN_MAX) as usize;
        Ok(self.0.builder.view().children(path, after, limit))
    }

    /// Returns the members of a group in the order of their names: those after `after`, at most `limit`
    /// and at most [`MEMBERS_MAX`].
    ///
    /// # Errors
    ///
    /// The recipe may not read the group, or its name is invalid. A damaged member is an error too,
    /// because a recipe could grant too much without it (rule R76).
    pub fn members(
        &self,
        group: &str,
        after: Option<&str>,
        limit: u32,
    ) -> Result<Vec<OutsideMember>, HostError> {
        check_name("group", group).or(Err(HostError::BadPath))?;
        let needed = Capability::Group(group.to_owned());
        self.require(&needed, |it| *it == needed)?;
        let view = self.0.builder.view();
        let limit = limit.min(MEMBERS_MAX) as usize;
        let mut members = Vec::new();
        for name in view.children(&members_path(group), after, limit) {
            members.extend(member(view, group, name)?);
        }
        Ok(members)
    }

    fn require_path(&self, path: &str) -> Result<(), HostError> {
        NodePath::check(path).or(Err(HostError::BadPath))?;
        let covers = |it: &Capability| matches!(it, Capability::Read(top) if is_within(path, top));
        self.require(&Capability::Read(path.to_owned()), covers)
    }

    /// Checks that the mount has a capability that `covers` the `needed` one, and that its team may use it.
    fn require(
        &self,
        needed: &Capability,
        covers: impl Fn(&Capability) -> bool,
    ) -> Result<(), HostError> {
        let mut first_denial = None;
        for allowed in self.allowed()?.iter().filter(|it| covers(&it.capability)) {
            match &allowed.denial {
                Some(denial) if !mutation::is_on(Mutation::ReadAfterDenial) => {
                    first_denial.get_or_insert(denial);
                }
                _ => return Ok(()),
            }
        }
        match first_denial {
            Some(denial) => Err(HostError::AccessDenied(denial.clone())),
            None if mutation::is_on(Mutation::CapableWithoutOperator) => Ok(()),
            None => Err(HostError::NotGranted(format!(
                "the mount lacks a capability: run `folkmoot mount add {} PLUGIN --allow {needed}`",
                self.0.scope.root
            ))),
        }
    }

    fn allowed(&self) -> Result<&[Allowed], BadNode> {
        let capabilities = &self.0.capabilities;
        if let Some(recorded) = &capabilities.recorded {
            return Ok(&recorded.allowed);
        }
        let scope = &self.0.scope;
        let read = || allowed(self.0.builder.view(), scope.mount, scope.root.as_str());
        let found = capabilities.allowed.get_or_init(read);
        found.as_deref().map_err(BadNode::clone)
    }
}

fn member(view: &impl View, group: &str, name: String) -> Result<Option<OutsideMember>, BadNode> {
    let Some(record) = kernel_nodes::member(group, &name).read(view)? else {
        return Ok(None);
    };
    let spec = kernel_nodes::live_member(group, &name).read(view)?;
    Ok(Some(OutsideMember {
        name,
        state: record.state,
        available: record.state == MemberState::Alive && record.healthy,
        session: record.session,
        metadata: spec.map(|spec| spec.meta).unwrap_or_default(),
    }))
}

/// The reason why a function that needs a capability had no effect, like `host-error` in the WIT.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HostError {
    /// No operator has allowed it. The text says how to do that.
    #[error("{0}")]
    NotGranted(String),
    /// The mount's team lacks the permission that the text names.
    #[error("{0}")]
    AccessDenied(String),
    #[error("the path or the name is invalid")]
    BadPath,
    #[error("over the limit of {0}")]
    TooLarge(String),
    /// A code in kebab-case.
    #[error("{0}")]
    Other(&'static str),
}

/// The code for a value of the kernel that cannot be decoded (rule R76).
const DAMAGED: &str = "damaged-node";

impl From<BadNode> for HostError {
    fn from(_: BadNode) -> Self {
        Self::Other(DAMAGED)
    }
}

/// Converts the refusal to record a revocation whose grant exists.
impl From<Refusal> for HostError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::TooLarge { what, .. } => Self::TooLarge(what),
            _ => Self::Other(DAMAGED),
        }
    }
}
