//! The rights that each request needs (rule R54).
//!
//! [`Rights`] evaluates the document. This module maps requests to its questions. It matches every
//! variant and names every field, so a new one does not compile without a decision. Only this module
//! creates a [`Permitted`], and the code that executes requests accepts nothing else.

#![deny(clippy::wildcard_enum_match_arm)]

use core::ops::Deref;

use folkmoot_proto::SessionId;
use folkmoot_proto::access::{CLIENT, Rights};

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
/// has named it.
pub fn identity_of(view: &(impl View + ?Sized), session: SessionId) -> &str {
    let credential = view.credential(session);
    credential.map_or(CLIENT, |credential| &credential.identity)
}

/// Returns the rights of a session.
pub fn rights_of(view: &(impl View + ?Sized), session: SessionId) -> Rights<'_> {
    Rights::of(
        view.access().map(|access| &**access),
        identity_of(view, session),
    )
}
