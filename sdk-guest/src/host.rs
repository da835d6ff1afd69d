//! The kernel's side of a recipe, as a trait. In a component, the WIT's imports implement it;
//! natively, the program that runs the recipe does.

#[cfg(not(target_arch = "wasm32"))]
use crate::capabilities::{HostError, Member, OutsideNode};
use crate::ids::{LogTime, SessionId, Ticket, Zxid};
use crate::rejection::Rejection;

/// The calls that a recipe can make to the kernel, as in the WIT's imports. Plugins use
/// [`Context`](crate::context::Context) instead; implement this trait only to run recipes natively.
///
/// Paths are relative to the mount, without a leading slash; the empty path is the mount's own
/// node.
pub trait HostCalls {
    /// Returns a node's value and metadata.
    ///
    /// # Errors
    ///
    /// [`TreeError::NoNode`], [`TreeError::BadPath`].
    fn read(&self, path: &str) -> Result<Node, TreeError>;

    /// Returns a node's metadata, or `None` if the node does not exist.
    ///
    /// # Errors
    ///
    /// [`TreeError::BadPath`].
    fn stat(&self, path: &str) -> Result<Option<Stat>, TreeError>;

    /// Creates a node. If it has an `owner`, the kernel deletes it when that session ends. If it is
    /// sequential, the parent's counter is appended to its name.
    ///
    /// # Errors
    ///
    /// Any [`TreeError`] except [`TreeError::BadVersion`].
    fn create(
        &mut self,
        path: &str,
        data: Vec<u8>,
        owner: Option<SessionId>,
        sequential: bool,
    ) -> Result<Created, TreeError>;

    /// Sets a node's value and returns its new version. If `expected` is given, the node must have
    /// that version.
    ///
    /// # Errors
    ///
    /// [`TreeError::NoNode`], [`TreeError::BadVersion`], [`TreeError::TooLarge`],
    /// [`TreeError::BadPath`].
    fn set(&mut self, path: &str, data: Vec<u8>, expected: Option<u64>) -> Result<u64, TreeError>;

    /// Deletes a node that has no children. If `expected` is given, the node must have that
    /// version.
    ///
    /// # Errors
    ///
    /// [`TreeError::NoNode`], [`TreeError::NotEmpty`], [`TreeError::BadVersion`],
    /// [`TreeError::BadPath`].
    fn delete(&mut self, path: &str, expected: Option<u64>) -> Result<(), TreeError>;

    /// Returns the sorted names of the node's children that come after `after`, at most `limit` of
    /// them, and never more than 1,000.
    ///
    /// # Errors
    ///
    /// [`TreeError::NoNode`], [`TreeError::BadPath`].
    fn children(
        &self,
        path: &str,
        after: Option<&str>,
        limit: u32,
    ) -> Result<Vec<String>, TreeError>;

    /// Returns whether a session is open.
    fn session_is_open(&self, session: SessionId) -> bool;

    /// Subscribes the mount to the end of a session. Returns false if the session is not open.
    fn follow(&mut self, session: SessionId) -> bool;

    /// Returns whether a wait of this mount still continues.
    fn is_waiting(&self, ticket: Ticket) -> bool;

    /// Completes a wait of this mount. Returns false if it has already ended.
    fn complete(&mut self, ticket: Ticket, outcome: Result<Vec<u8>, Rejection>) -> bool;

    /// Sets a timer, and replaces the one of the same name.
    ///
    /// # Errors
    ///
    /// [`TreeError::TooLarge`].
    fn set_timer(&mut self, name: &str, due: LogTime, payload: Vec<u8>) -> Result<(), TreeError>;

    /// Cancels a timer. Returns false if there is none of that name.
    fn cancel_timer(&mut self, name: &str) -> bool;

    /// Returns 64 bits that depend only on the transaction and on the number of earlier calls in
    /// it.
    fn random(&mut self) -> u64;

    /// Writes a line to the log of the server that runs the call.
    fn log(&mut self, message: &str);

    // In a component, every method of a trait object is linked. With the following ones, all recipes
    // would import packages that the servers of earlier releases refuse.

    /// Returns the identity of a session, or `None` if it is not open.
    #[cfg(not(target_arch = "wasm32"))]
    fn identity(&self, session: SessionId) -> Option<String> {
        self.session_is_open(session).then(|| "client".to_owned())
    }

    /// Returns whether a session has a role of the access document.
    #[cfg(not(target_arch = "wasm32"))]
    fn has_role(&self, session: SessionId, role: &str) -> bool {
        let _ = (session, role);
        false
    }

    /// Returns whether the call should leave further work to a timer.
    #[cfg(not(target_arch = "wasm32"))]
    fn is_budget_low(&self) -> bool {
        false
    }

    /// Returns the fuel that the call has left.
    #[cfg(not(target_arch = "wasm32"))]
    fn fuel_left(&self) -> u64 {
        u64::MAX
    }

    /// Revokes a grant of the mount. Returns false if there is no such grant.
    ///
    /// # Errors
    ///
    /// See [`Context::revoke`](crate::context::Context::revoke).
    #[cfg(not(target_arch = "wasm32"))]
    fn revoke(&mut self, path: &str, token: Zxid) -> Result<bool, HostError> {
        let _ = (path, token);
        Err(HostError::unsupported())
    }

    /// Returns the milliseconds since 1970 in UTC.
    ///
    /// # Errors
    ///
    /// [`HostError::NotGranted`].
    #[cfg(not(target_arch = "wasm32"))]
    fn wall_time(&self) -> Result<u64, HostError> {
        Err(HostError::unsupported())
    }

    /// Returns the node at an absolute path, if it exists.
    ///
    /// # Errors
    ///
    /// The mount may not read the path, or it is invalid.
    #[cfg(not(target_arch = "wasm32"))]
    fn outside_node(&self, path: &str) -> Result<Option<OutsideNode>, HostError> {
        let _ = path;
        Err(HostError::unsupported())
    }

    /// Does the same as [`HostCalls::children`] for an absolute path. A missing node has no children.
    ///
    /// # Errors
    ///
    /// The mount may not read the path, or it is invalid.
    #[cfg(not(target_arch = "wasm32"))]
    fn outside_children(
        &self,
        path: &str,
        after: Option<&str>,
        limit: u32,
    ) -> Result<Vec<String>, HostError> {
        let _ = (path, after, limit);
        Err(HostError::unsupported())
    }

    /// Returns the members of a group that come after `after`, at most `limit` of them, and never more
    /// than 100.
    ///
    /// # Errors
    ///
    /// The mount may not read the group, or its name is invalid.
    #[cfg(not(target_arch = "wasm32"))]
    fn members(
        &self,
        group: &str,
        after: Option<&str>,
        limit: u32,
    ) -> Result<Vec<Member>, HostError> {
        let _ = (group, after, limit);
        Err(HostError::unsupported())
    }
}

/// A node, as this point of the transaction sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Node {
    /// Its value.
    pub data: Vec<u8>,
    /// The metadata of the node.
    pub stat: Stat,
}

/// The metadata of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Stat {
    /// The transaction that created the node. For a node that represents a grant, this is the
    /// fencing token.
    pub czxid: Zxid,
    /// The transaction that last set the value.
    pub mzxid: Zxid,
    /// The transaction that last created or deleted a child.
    pub pzxid: Zxid,
    /// The number of times that the value was set.
    pub version: u64,
    /// The number of times that a child was created or deleted.
    pub cversion: u64,
    /// The session that owns the node, if it is ephemeral.
    pub owner: Option<SessionId>,
    /// The number of children.
    pub children: u64,
}

/// A node that was created under a name chosen by the kernel.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Created {
    /// The zxid of the transaction, which is the node's `czxid`.
    pub zxid: Zxid,
    /// The last component of the node's path, including the number.
    pub name: String,
}

/// The reason for which an operation on the tree failed. The operation had no effect, and the call
/// can continue.
///
/// The `?` operator converts it to a [`Rejection`] whose code is [`TreeError::code`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum TreeError {
    /// The path is malformed, or is not below the mount.
    BadPath,
    /// The node does not exist.
    NoNode,
    /// The node already exists.
    NodeExists,
    /// The parent node does not exist.
    NoParent,
    /// The node has children.
    NotEmpty,
    /// The node does not have the expected version.
    BadVersion {
        /// The version of the node.
        actual: u64,
    },
    /// The parent is an ephemeral node, which cannot have children.
    EphemeralParent,
    /// The session that should own the node is not open.
    OwnerSessionClosed,
    /// A limit of the cluster was exceeded.
    TooLarge {
        /// The limit, in words.
        what: String,
    },
    /// An error that this version of the SDK does not support, in kebab-case.
    Other(String),
}

impl TreeError {
    /// Returns the error's code, in kebab-case.
    #[must_use]
    pub fn code(&self) -> &str {
        match self {
            Self::BadPath => "bad-path",
            Self::NoNode => "no-node",
            Self::NodeExists => "node-exists",
            Self::NoParent => "no-parent",
            Self::NotEmpty => "not-empty",
            Self::BadVersion { .. } => "bad-version",
            Self::EphemeralParent => "ephemeral-parent",
            Self::OwnerSessionClosed => "owner-session-closed",
            Self::TooLarge { .. } => "too-large",
            Self::Other(code) => code,
        }
    }
}

impl core::fmt::Display for TreeError {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::BadPath => f.write_str("invalid path"),
            Self::NoNode => f.write_str("the node does not exist"),
            Self::NodeExists => f.write_str("the node already exists"),
            Self::NoParent => f.write_str("the parent node does not exist"),
            Self::NotEmpty => f.write_str("the node has children"),
            Self::BadVersion { actual } => write!(f, "the node has another version: {actual}"),
            Self::EphemeralParent => f.write_str("an ephemeral node cannot have children"),
            Self::OwnerSessionClosed => f.write_str("the owner's session is not open"),
            Self::TooLarge { what } => write!(f, "limit exceeded: {what}"),
            Self::Other(code) => f.write_str(code),
        }
    }
}

impl core::error::Error for TreeError {}
