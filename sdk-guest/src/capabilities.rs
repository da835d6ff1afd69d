//! What a recipe can do if an operator allows it for the mount: revoke grants, read the date, and read
//! nodes and groups outside the mount.
//!
//! A component imports an interface of the WIT package `folkmoot:host` only if it calls one of these
//! functions. It can then be installed once the cluster has feature level 5.

#[cfg(target_arch = "wasm32")]
mod imports;

use core::fmt;
use std::collections::BTreeMap;

use crate::context::Context;
use crate::ids::{SessionId, Zxid};
use crate::rejection::Rejection;

/// A capability that a recipe [declares](crate::description::Description::needs).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Capability {
    /// [`Context::revoke`], for which the operator passes `--allow revoke`.
    Revoke,
    /// [`Context::wall_time`], for which the operator passes `--allow clock`.
    Clock,
    /// [`Context::outside`], for which the operator passes `--allow read:/PATH` or `--allow group:NAME`.
    Outside,
}

impl Capability {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Revoke => "revoke",
            Self::Clock => "clock",
            Self::Outside => "outside",
        }
    }
}

impl Context<'_> {
    /// Asks the holder of a grant to stop and release it, as `folkmoot revoke` does. `path` is the grant's
    /// ephemeral node, relative to the mount, and `token` its `czxid`. Returns false if there is no such
    /// grant.
    ///
    /// The grant stays until the holder releases it. **A holder that keeps it for a session timeout loses
    /// its session**, with all its other grants. A repeated call gives it no more time.
    ///
    /// # Errors
    ///
    /// The operator has not allowed it, the path is invalid, or the holder has too many revoked grants.
    pub fn revoke(&mut self, path: &str, token: Zxid) -> Result<bool, HostError> {
        #[cfg(target_arch = "wasm32")]
        return imports::revoke(path, token);
        #[cfg(not(target_arch = "wasm32"))]
        self.host.revoke(path, token)
    }

    /// Returns the time of the transaction on the leader's clock, in milliseconds since 1970 in UTC. It can
    /// jump, for example when the leader changes. Timers and deadlines use [`Context::now`].
    ///
    /// # Errors
    ///
    /// The operator has not allowed it.
    pub fn wall_time(&self) -> Result<u64, HostError> {
        #[cfg(target_arch = "wasm32")]
        return imports::wall_time();
        #[cfg(not(target_arch = "wasm32"))]
        self.host.wall_time()
    }

    /// Returns read access to nodes and groups outside the mount.
    #[must_use]
    pub fn outside(&self) -> Outside<'_> {
        Outside { host: self.host }
    }
}

/// Read access to the paths and groups that the operator has chosen, as the transaction sees them.
///
/// After changes there, the recipe gets one [event](crate::event::Event::is_outside_change), for which a
/// [`FairQueue`](crate::fair_queue::FairQueue) examines its requests again.
#[derive(Clone, Copy)]
pub struct Outside<'a> {
    #[cfg_attr(
        target_arch = "wasm32",
        expect(dead_code, reason = "it calls the imports")
    )]
    host: &'a dyn crate::host::HostCalls,
}

impl Outside<'_> {
    /// Returns the node at an absolute path, or `None` if it does not exist.
    ///
    /// # Errors
    ///
    /// The mount may not read the path, or it is invalid.
    pub fn node(&self, path: &str) -> Result<Option<OutsideNode>, HostError> {
        #[cfg(target_arch = "wasm32")]
        return imports::node(path);
        #[cfg(not(target_arch = "wasm32"))]
        self.host.outside_node(path)
    }

    /// Returns the sorted names of a node's children that come after `after`, at most `limit` of them, and
    /// never more than 1,000. A missing node has none.
    ///
    /// # Errors
    ///
    /// The mount may not read the path, or it is invalid.
    pub fn children(
        &self,
        path: &str,
        after: Option<&str>,
        limit: u32,
    ) -> Result<Vec<String>, HostError> {
        #[cfg(target_arch = "wasm32")]
        return imports::children(path, after, limit);
        #[cfg(not(target_arch = "wasm32"))]
        self.host.outside_children(path, after, limit)
    }

    /// Returns the members of a group whose names come after `after`, in order: at most `limit` of them,
    /// and never more than 100. A missing group has none.
    ///
    /// # Errors
    ///
    /// The mount may not read the group, or its name is invalid.
    pub fn members(
        &self,
        group: &str,
        after: Option<&str>,
        limit: u32,
    ) -> Result<Vec<Member>, HostError> {
        #[cfg(target_arch = "wasm32")]
        return imports::members(group, after, limit);
        #[cfg(not(target_arch = "wasm32"))]
        self.host.members(group, after, limit)
    }
}

/// A node outside the mount.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct OutsideNode {
    /// Its value.
    pub data: Vec<u8>,
    /// The transaction that created the node.
    pub czxid: Zxid,
    /// The transaction that last set the value.
    pub mzxid: Zxid,
    /// The number of times that the value was set.
    pub version: u64,
}

/// A member of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// Its id in the group.
    pub name: String,
    /// `alive`, `suspect`, `draining` or `gone`. Later releases can add states.
    pub state: String,
    /// Whether it is alive, and has not reported itself unhealthy.
    pub available: bool,
    /// Its session, unless it is gone.
    pub session: Option<SessionId>,
    /// Its metadata, unless it is gone.
    pub metadata: BTreeMap<String, String>,
}

/// The reason why a function of this module had no effect. The call can continue.
///
/// The `?` operator converts it to a [`Rejection`] whose code is [`HostError::code`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HostError {
    /// The operator has not allowed this for the mount. The text says how to do that.
    NotGranted(String),
    /// The mount's team lacks the permission that the text names.
    AccessDenied(String),
    /// The path or the name is invalid.
    BadPath,
    /// The limit of the cluster that the text names would be exceeded.
    TooLarge(String),
    /// Another reason, in kebab-case.
    Other(String),
}

impl HostError {
    /// Returns the error's code, in kebab-case.
    #[must_use]
    pub fn code(&self) -> &str {
        match self {
            Self::NotGranted(_) => "not-granted",
            Self::AccessDenied(_) => "access-denied",
            Self::BadPath => "bad-path",
            Self::TooLarge(_) => "too-large",
            Self::Other(code) => code,
        }
    }

    #[cfg(not(target_arch = "wasm32"))]
    pub(crate) fn unsupported() -> Self {
        Self::NotGranted("the program that runs this recipe provides no capabilities".to_owned())
    }
}

impl fmt::Display for HostError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotGranted(text) | Self::AccessDenied(text) | Self::Other(text) => {
                f.write_str(text)
            }
            Self::BadPath => f.write_str("invalid path or name"),
            Self::TooLarge(what) => write!(f, "limit exceeded: {what}"),
        }
    }
}

impl core::error::Error for HostError {}

impl From<HostError> for Rejection {
    fn from(error: HostError) -> Self {
        Self::new(error.code(), &error)
    }
}
