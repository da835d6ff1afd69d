//! Keeps a command that holds nothing running across the ends of its sessions.

mod events;

use folkmoot_client::{Client, ErrorKind, Pauses, Session, SessionState};
use folkmoot_proto::Retry;

use crate::args::Global;
use crate::connect::with_client;
use crate::failure::{Code, Failure};
use crate::ui::note;

pub(crate) use events::{Event, Events, Resync, next_transaction};

/// A session that is replaced after its end. The client accepts only the cluster of the first session,
/// so the command never continues in a restored one.
pub(crate) struct Lasting {
    client: Client,
    session: Session,
    pauses: Pauses,
}

/// Runs `body` until it returns or is interrupted. The first session must open within `--timeout`.
pub(crate) async fn with_lasting_session<T>(
    global: &Global,
    body: impl AsyncFnOnce(&mut Lasting) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let lasting = async |client: &Client, session: &Session| {
        let mut lasting = Lasting {
            client: client.clone(),
            session: session.clone(),
            pauses: Pauses::new(),
        };
        let result = body(&mut lasting).await;
        result.map_err(|failure| failure.in_session(&lasting.session))
    };
    with_client(global, lasting).await
}

impl Lasting {
    pub(crate) fn session(&self) -> &Session {
        &self.session
    }

    /// Returns when the command can try again after a failure, however long that takes. Fails if time
    /// cannot cure the failure.
    pub(crate) async fn recover(&mut self, failure: Failure) -> Result<(), Failure> {
        if self.session.denial().is_some() || !can_pass(&failure) {
            return Err(failure);
        }
        note(format!("{failure}: trying again"));
        self.pauses.wait().await;
        let has_ended = matches!(self.session.state(), SessionState::Ended { .. });
        if has_ended || failure.code == Code::SessionEnded {
            self.session = self.open().await?;
            note("continuing with a new session");
        }
        Ok(())
    }

    async fn open(&mut self) -> Result<Session, Failure> {
        let mut noted = None;
        loop {
            // The client closes its shared session at the end of the command.
            match self.client.session().await {
                Ok(session) => return Ok(session),
                Err(error) if error.is_retryable() => {
                    if noted.as_ref() != Some(&error) {
                        note(format!("{}: trying again", Failure::from(error.clone())));
                    }
                    noted = Some(error);
                }
                Err(error) => return Err(error.into()),
            }
            self.pauses.wait().await;
        }
    }
}

fn can_pass(failure: &Failure) -> bool {
    let retry = ErrorKind::from_code(failure.code.name()).map(|kind| kind.facts().retry);
    // A service would read the state again, but the history does not return.
    matches!(retry, Some(Retry::Later | Retry::NewSession)) && failure.code != Code::Compacted
}
