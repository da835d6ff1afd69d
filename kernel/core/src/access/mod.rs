//! The rights that each request needs (rule R54).
//!
//! [`Rights`] evaluates the document. This module maps requests to its questions. It matches every
//! variant and names every field, so a new one does not compile without a decision. Only this module
//! creates a [`Permitted`], and the code that executes requests accepts nothing else.
//!
//! - `writes`: checked by the leader, on its overlay.
//! - `reads`: checked by each server when it serves them, and watches again after each change.
//! - `control`: checked by the listeners, on the applied document.
//! - `capabilities`: what the recipe of a mount may do and read.
//! - `joins`: the few requests of join tokens.
//! - `peers`: the revoked keys of servers.
//! - `sessions`: who can attach a session, and when a document cuts one off.

#![deny(clippy::wildcard_enum_match_arm)]

pub(crate) mod capabilities;
pub mod control;
pub mod joins;
pub mod peers;
mod reads;
mod sessions;
mod writes;

use core::ops::Deref;

use folkmoot_proto::SessionId;
use folkmoot_proto::access::{CLIENT, Rights, Team};

pub(crate) use self::reads::{Asker, Reader, Sight, frame, read, recording, zookeeper_read};
pub use self::sessions::cut;
pub(crate) use self::sessions::{NoSession, admit, continues_user, cut_by, may_own, to_log};
pub(crate) use self::writes::{conceal, write};
use crate::state::View;

/// A request for which its sender has the rights.
#[derive(Debug)]
pub struct Permitted<T>(T);

impl<T> Permitted<T> {
    pub fn into_inner(self) -> T {
        self.0
    }
}

impl<T> Deref for Permitted<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

/// Returns the identity of a session. One from feature level 1 counts as `client` until its server
/// has named it. People and plugins get its [`shown_identity`](folkmoot_proto::access::shown_identity).
pub fn identity_of(view: &(impl View + ?Sized), session: SessionId) -> &str {
    let credential = view.credential(session);
    credential.map_or(CLIENT, |credential| &credential.identity)
}

/// Returns the team whose shares a session uses (rule R55).
pub fn team_of(view: &(impl View + ?Sized), session: SessionId) -> Option<Team> {
    view.access()?.identity_team(identity_of(view, session))
}

/// Returns the rights of a session.
pub fn rights_of(view: &(impl View + ?Sized), session: SessionId) -> Rights<'_> {
    Rights::new(
        view.access().map(|access| &**access),
        identity_of(view, session),
    )
}
