//! The identities and roles of the sessions that use a mount.
//!
//! A component imports the WIT package `folkmoot:access` only if it uses this module. It can then
//! be installed once the cluster has feature level 2.

use crate::context::Context;
use crate::ids::SessionId;

/// Access to the identities and roles of sessions.
///
/// A recipe can ask about its caller, the session of an event, and sessions that wait at its mount,
/// own a node there, or that it follows. In a cluster with an access document, all others look as
/// if they did not exist.
#[derive(Clone, Copy)]
pub struct Callers<'a> {
    #[cfg_attr(
        target_arch = "wasm32",
        expect(dead_code, reason = "it calls the imports")
    )]
    host: &'a dyn crate::host::HostCalls,
}

impl Context<'_> {
    /// Returns access to the identities and roles of sessions.
    #[must_use]
    pub fn callers(&self) -> Callers<'_> {
        Callers { host: self.host }
    }
}

impl Callers<'_> {
    /// Returns the identity of a session, such as `pay/api`, or `None` if the session is not open.
    /// All clients of the shared certificate are `client`.
    #[must_use]
    pub fn identity(&self, session: SessionId) -> Option<String> {
        #[cfg(target_arch = "wasm32")]
        return bindings::folkmoot::access::callers::identity(session.0);
        #[cfg(not(target_arch = "wasm32"))]
        self.host.identity(session)
    }

    /// Returns whether the session's identity is a member of this role in the access document.
    /// Returns false if the session is not open, or there is no document.
    #[must_use]
    pub fn has_role(&self, session: SessionId, role: &str) -> bool {
        #[cfg(target_arch = "wasm32")]
        return bindings::folkmoot::access::callers::has_role(session.0, role);
        #[cfg(not(target_arch = "wasm32"))]
        self.host.has_role(session, role)
    }
}

#[cfg(target_arch = "wasm32")]
#[allow(
    unsafe_code,
    unreachable_pub,
    clippy::all,
    reason = "generated: lifts and lowers values across the boundary"
)]
mod bindings {
    wit_bindgen::generate!({
        path: ["wit", "wit/access"],
        world: "folkmoot:access/imports",
    });
}
