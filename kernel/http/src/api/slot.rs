//! The place of a session that the requests of one caller share.

use folkmoot_client::{ConnectError, Session, SessionState};
use futures_util::future::BoxFuture;

/// A shared session, or its opening.
///
/// The opening outlives a request whose client goes away. The leader can have opened the session by then,
/// so each further opening would leave an empty session behind.
#[derive(Default)]
pub(super) struct Slot {
    session: Option<Session>,
    opening: Option<BoxFuture<'static, Result<Session, ConnectError>>>,
}

impl Slot {
    /// Returns the session, unless it has ended. First waits for the opening of an earlier request.
    pub(super) async fn get(&mut self) -> Option<Session> {
        if let Some(opening) = &mut self.opening {
            // The error can be old, so the caller tries again.
            self.session = opening.await.ok();
            self.opening = None;
        }
        self.session
            .take_if(|session| matches!(session.state(), SessionState::Ended { .. }));
        self.session.clone()
    }

    /// Fills the slot after [`Slot::get`] has returned nothing.
    pub(super) async fn open(
        &mut self,
        opening: BoxFuture<'static, Result<Session, ConnectError>>,
    ) -> Result<Session, ConnectError> {
        let opened = self.opening.insert(opening).await;
        self.opening = None;
        Ok(self.session.insert(opened?).clone())
    }

    /// Closes the session, also if it is still opening.
    pub(super) async fn close(mut self) {
        if let Some(session) = self.get().await {
            let _ = session.close().await;
        }
    }
}
