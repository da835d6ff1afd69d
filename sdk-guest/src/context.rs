//! The interface through which a call reads and changes the cluster.

use serde::de::DeserializeOwned;

use crate::host::{Created, HostCalls, Node, Stat, TreeError};
use crate::ids::{LogTime, SessionId, Ticket, Zxid};
use crate::operation::to_json;
use crate::rejection::Rejection;

/// The transaction in which a call runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct CallContext {
    /// The calling session; `None` for events.
    pub session: Option<SessionId>,
    /// The zxid of the transaction.
    pub zxid: Zxid,
    /// The time of the transaction.
    pub now: LogTime,
}

/// A recipe's access to the transaction in which it is called. Only what is written through it
/// survives the call.
pub struct Context<'a> {
    pub(crate) host: &'a mut dyn HostCalls,
    call: CallContext,
    /// The last node that was not created because it had no parent. The error has no room for it.
    orphan: Option<String>,
}

impl<'a> Context<'a> {
    /// Creates the context of one call. Only needed to run recipes natively.
    #[must_use]
    pub fn new(host: &'a mut dyn HostCalls, call: CallContext) -> Self {
        Self {
            host,
            call,
            orphan: None,
        }
    }

    /// Adds the path to a rejection that stems from [`TreeError::NoParent`].
    pub(crate) fn explain(&self, rejection: Rejection) -> Rejection {
        match &self.orphan {
            Some(path) if rejection == TreeError::NoParent.into() => {
                let advice = "the plugin must create it first, with `ensure` or `with_parent`";
                let message = format!("the parent of the node {path} does not exist: {advice}");
                Rejection {
                    message,
                    ..rejection
                }
            }
            _ => rejection,
        }
    }

    /// Returns the calling session, or `None` for an event.
    #[must_use]
    pub fn session(&self) -> Option<SessionId> {
        self.call.session
    }

    /// Returns the calling session.
    ///
    /// # Errors
    ///
    /// A rejection `no-session` if the call handles an event.
    pub fn caller(&self) -> Result<SessionId, Rejection> {
        self.call
            .session
            .ok_or_else(|| Rejection::new("no-session", "an event has no calling session"))
    }

    /// Returns the zxid of the transaction. It is the fencing token of every node that this call
    /// creates.
    #[must_use]
    pub fn zxid(&self) -> Zxid {
        self.call.zxid
    }

    /// Returns the ticket that this call gets if it answers with a wait.
    #[must_use]
    pub fn ticket(&self) -> Ticket {
        Ticket(self.call.zxid.0)
    }

    /// Returns the time of the transaction. This clock stands still while the cluster has no leader.
    /// For the date, see [`Context::wall_time`].
    #[must_use]
    pub fn now(&self) -> LogTime {
        self.call.now
    }

    /// Returns read access to the tree below the mount.
    #[must_use]
    pub fn tree(&self) -> Tree<'_> {
        Tree { host: self.host }
    }

    /// Returns write access to the tree below the mount.
    #[must_use]
    pub fn tree_mut(&mut self) -> TreeMut<'_> {
        TreeMut {
            host: self.host,
            orphan: &mut self.orphan,
        }
    }

    /// Returns access to the sessions of clients.
    #[must_use]
    pub fn sessions(&mut self) -> Sessions<'_> {
        Sessions { host: self.host }
    }

    /// Returns access to the requests that this mount has answered with a wait.
    #[must_use]
    pub fn waits(&mut self) -> Waits<'_> {
        Waits { host: self.host }
    }

    /// Returns access to the mount's timers.
    #[must_use]
    pub fn timers(&mut self) -> Timers<'_> {
        Timers { host: self.host }
    }

    /// Returns 64 random bits. They derive from the zxid, so that a replayed call gets the same
    /// ones: do not use them as secrets.
    #[must_use]
    pub fn random(&mut self) -> u64 {
        self.host.random()
    }

    /// Writes a line to the log of the server that runs the call, even if the call is rejected. At
    /// most 64 lines are kept of a call, and 1,024 bytes of a line.
    pub fn log(&mut self, message: impl core::fmt::Display) {
        self.host.log(&message.to_string());
    }
}

impl core::fmt::Debug for Context<'_> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Context")
            .field("call", &self.call)
            .finish_non_exhaustive()
    }
}

/// Read access to the tree below the mount. Paths are relative to the mount, without a leading
/// slash; the empty path is the mount's own node.
#[derive(Clone, Copy)]
pub struct Tree<'a> {
    host: &'a dyn HostCalls,
}

impl Tree<'_> {
    /// Returns the node, or `None` if it does not exist.
    ///
    /// # Errors
    ///
    /// [`TreeError::BadPath`].
    pub fn node(&self, path: &str) -> Result<Option<Node>, TreeError> {
        match self.host.read(path) {
            Ok(node) => Ok(Some(node)),
            Err(TreeError::NoNode) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the node's metadata, or `None` if the node does not exist. Cheaper than
    /// [`Tree::node`].
    ///
    /// # Errors
    ///
    /// [`TreeError::BadPath`].
    pub fn stat(&self, path: &str) -> Result<Option<Stat>, TreeError> {
        self.host.stat(path)
    }

    /// Returns the sorted names of the node's children that come after `after`, at most `limit` of
    /// them, and never more than 1,000. Empty if the node does not exist.
    ///
    /// # Errors
    ///
    /// [`TreeError::BadPath`].
    pub fn children(
        &self,
        path: &str,
        after: Option<&str>,
        limit: u32,
    ) -> Result<Vec<String>, TreeError> {
        match self.host.children(path, after, limit) {
            Err(TreeError::NoNode) => Ok(Vec::new()),
            answer => answer,
        }
    }

    /// Parses the node's value as JSON. Returns `None` if the node does not exist.
    ///
    /// # Errors
    ///
    /// [`TreeError::BadPath`], or [`TreeError::Other`] with `bad-value` if the value cannot be
    /// parsed as `T`.
    pub fn read_json<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, TreeError> {
        self.node(path)?
            .map(|node| serde_json::from_slice(&node.data).map_err(|_| bad_value()))
            .transpose()
    }

    /// Parses the node's value as a decimal number. Returns 0 if the node does not exist.
    ///
    /// # Errors
    ///
    /// [`TreeError::BadPath`], or [`TreeError::Other`] with `bad-value` if the value is not such a
    /// number.
    pub fn read_u64(&self, path: &str) -> Result<u64, TreeError> {
        Ok(self.read_json(path)?.unwrap_or(0))
    }

    /// Parses the node's value as a decimal number with an optional sign. Returns 0 if the node
    /// does not exist.
    ///
    /// # Errors
    ///
    /// The errors of [`Tree::read_u64`].
    pub fn read_i64(&self, path: &str) -> Result<i64, TreeError> {
        Ok(self.read_json(path)?.unwrap_or(0))
    }
}

/// Write access to the tree below the mount. All writes of a call take effect together with its
/// transaction, or not at all.
pub struct TreeMut<'a> {
    host: &'a mut dyn HostCalls,
    orphan: &'a mut Option<String>,
}

impl TreeMut<'_> {
    /// Creates a node that exists until it is deleted. Returns its `czxid`.
    ///
    /// # Errors
    ///
    /// The errors of [`HostCalls::create`].
    pub fn create(&mut self, path: &str, data: impl Into<Vec<u8>>) -> Result<Zxid, TreeError> {
        self.add(path, data.into(), None, false)
            .map(|created| created.zxid)
    }

    /// Creates a node and appends the parent's counter to its name, in 20 digits.
    ///
    /// # Errors
    ///
    /// The errors of [`HostCalls::create`].
    pub fn create_sequential(
        &mut self,
        path: &str,
        data: impl Into<Vec<u8>>,
    ) -> Result<Created, TreeError> {
        self.add(path, data.into(), None, true)
    }

    /// Creates a node that the kernel deletes when the session `owner` ends. Returns its `czxid`,
    /// which is a fencing token.
    ///
    /// # Errors
    ///
    /// The errors of [`HostCalls::create`].
    pub fn create_ephemeral(
        &mut self,
        path: &str,
        data: impl Into<Vec<u8>>,
        owner: SessionId,
    ) -> Result<Zxid, TreeError> {
        self.add(path, data.into(), Some(owner), false)
            .map(|created| created.zxid)
    }

    /// Creates a node as [`TreeMut::create_ephemeral`] does, and appends the parent's counter to
    /// its name.
    ///
    /// # Errors
    ///
    /// The errors of [`HostCalls::create`].
    pub fn create_ephemeral_sequential(
        &mut self,
        path: &str,
        data: impl Into<Vec<u8>>,
        owner: SessionId,
    ) -> Result<Created, TreeError> {
        self.add(path, data.into(), Some(owner), true)
    }

    /// Creates an empty node, unless the node already exists.
    ///
    /// # Errors
    ///
    /// The errors of [`HostCalls::create`], except [`TreeError::NodeExists`].
    pub fn ensure(&mut self, path: &str) -> Result<(), TreeError> {
        match self.add(path, Vec::new(), None, false) {
            Ok(_) | Err(TreeError::NodeExists) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Sets the node's value and returns its new version.
    ///
    /// # Errors
    ///
    /// The errors of [`HostCalls::set`].
    pub fn set(&mut self, path: &str, data: impl Into<Vec<u8>>) -> Result<u64, TreeError> {
        self.host.set(path, data.into(), None)
    }

    /// Sets the node's value, or creates the node if it does not exist.
    ///
    /// # Errors
    ///
    /// The errors of [`HostCalls::set`] and [`HostCalls::create`].
    pub fn put(&mut self, path: &str, data: impl Into<Vec<u8>>) -> Result<(), TreeError> {
        let data = data.into();
        match self.host.stat(path)? {
            Some(_) => self.host.set(path, data, None).map(|_| ()),
            None => self.add(path, data, None, false).map(|_| ()),
        }
    }

    /// Stores a value as JSON, as [`TreeMut::put`] does. The parent must exist.
    ///
    /// # Errors
    ///
    /// The errors of [`TreeMut::put`], or [`TreeError::Other`] with `bad-value` if the value cannot
    /// be serialised.
    pub fn write_json<T: serde::Serialize + ?Sized>(
        &mut self,
        path: &str,
        value: &T,
    ) -> Result<(), TreeError> {
        self.put(path, to_json(value).map_err(|_| bad_value())?)
    }

    /// Stores a decimal number, as [`TreeMut::put`] does.
    ///
    /// # Errors
    ///
    /// The errors of [`TreeMut::put`].
    pub fn write_u64(&mut self, path: &str, number: u64) -> Result<(), TreeError> {
        self.put(path, number.to_string())
    }

    /// Stores a decimal number, as [`TreeMut::put`] does.
    ///
    /// # Errors
    ///
    /// The errors of [`TreeMut::put`].
    pub fn write_i64(&mut self, path: &str, number: i64) -> Result<(), TreeError> {
        self.put(path, number.to_string())
    }

    /// Deletes a node that has no children. Returns false if it did not exist.
    ///
    /// # Errors
    ///
    /// [`TreeError::NotEmpty`], [`TreeError::BadPath`].
    pub fn delete(&mut self, path: &str) -> Result<bool, TreeError> {
        match self.host.delete(path, None) {
            Ok(()) => Ok(true),
            Err(TreeError::NoNode) => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn add(
        &mut self,
        path: &str,
        data: Vec<u8>,
        owner: Option<SessionId>,
        sequential: bool,
    ) -> Result<Created, TreeError> {
        let created = self.host.create(path, data, owner, sequential);
        if matches!(created, Err(TreeError::NoParent)) {
            *self.orphan = Some(path.to_owned());
        }
        created
    }
}

/// Access to the sessions of clients.
pub struct Sessions<'a> {
    host: &'a mut dyn HostCalls,
}

impl Sessions<'_> {
    /// Returns whether the session is open at this point of the transaction.
    #[must_use]
    pub fn is_open(&self, session: SessionId) -> bool {
        self.host.session_is_open(session)
    }

    /// Subscribes the mount to [`Event::SessionClosed`](crate::event::Event::SessionClosed) for
    /// this session. Returns false if the session is not open; then no event follows.
    pub fn follow(&mut self, session: SessionId) -> bool {
        self.host.follow(session)
    }
}

/// Access to the requests that this mount has answered with a wait.
pub struct Waits<'a> {
    host: &'a mut dyn HostCalls,
}

impl Waits<'_> {
    /// Returns whether a wait still continues. Its client can have cancelled it, for example.
    #[must_use]
    pub fn is_waiting(&self, ticket: Ticket) -> bool {
        self.host.is_waiting(ticket)
    }

    /// Completes a wait with JSON from [`to_json`], or with a rejection. Returns false if the wait
    /// has already ended; a lock must then try the next session in its queue.
    pub fn complete(&mut self, ticket: Ticket, outcome: Result<Vec<u8>, Rejection>) -> bool {
        self.host.complete(ticket, outcome)
    }
}

/// Access to the mount's timers.
pub struct Timers<'a> {
    host: &'a mut dyn HostCalls,
}

impl Timers<'_> {
    /// Schedules one [`Event::Timer`](crate::event::Event::Timer) for the time `due` or later.
    /// Replaces the timer of the same name.
    ///
    /// # Errors
    ///
    /// [`TreeError::TooLarge`] if the name or payload is too long, or the mount has too many
    /// timers.
    pub fn set(
        &mut self,
        name: &str,
        due: LogTime,
        payload: impl Into<Vec<u8>>,
    ) -> Result<(), TreeError> {
        self.host.set_timer(name, due, payload.into())
    }

    /// Cancels a timer. Returns false if there is none of that name: it was never set, or has
    /// already fired.
    pub fn cancel(&mut self, name: &str) -> bool {
        self.host.cancel_timer(name)
    }
}

fn bad_value() -> TreeError {
    TreeError::Other("bad-value".to_owned())
}
