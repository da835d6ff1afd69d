//! Recordings of a mount's calls.

use folkmoot_proto::client::{Query, ReadOutcome, RecordingPart};

use crate::error::ReadError;
use crate::session::{Session, unexpected_reply};

/// A recording of the calls of a mount, for `folkmoot plugin replay`. It is in the memory of the
/// leader, and ends when that changes.
///
/// Read it without long pauses: at most 16 MiB wait for the client, for up to 10 s. The cluster
/// makes one recording at a time.
#[derive(Debug)]
pub struct Recording {
    session: Session,
    mount: String,
    /// Distinguishes it from other recordings of the session.
    number: u64,
    /// The number of bytes that were read.
    position: u64,
    calls: u64,
    has_more: bool,
}

impl Session {
    /// Prepares a recording of the calls of a mount. It begins with the first
    /// [`Recording::read`].
    #[must_use]
    pub fn record(&self, mount: &str) -> Recording {
        Recording {
            session: self.clone(),
            mount: mount.to_owned(),
            number: self.key(),
            position: 0,
            calls: 0,
            has_more: false,
        }
    }
}

impl Recording {
    /// Returns the next bytes of the recording, or none if nothing has happened since the last
    /// read: try again after a pause. All bytes together, in order, are the recording. They contain
    /// the data of users.
    ///
    /// # Errors
    ///
    /// [`ReadRefusal::NotRecorded`](crate::ReadRefusal::NotRecorded): the recording cannot begin,
    /// or has ended. All bytes that were read before remain valid.
    pub async fn read(&mut self) -> Result<Vec<u8>, ReadError> {
        let part = RecordingPart {
            mount: self.mount.clone(),
            recording: self.number,
            from: self.position,
        };
        match self.session.read(Query::Recording(Box::new(part))).await? {
            (_, ReadOutcome::Recording { bytes, calls, more }) => {
                self.position += bytes.len() as u64;
                self.calls = calls;
                self.has_more = more;
                Ok(bytes)
            }
            (_, other) => Err(unexpected_reply(&other).into()),
        }
    }

    /// Returns the number of calls that the leader had recorded at the last read.
    #[must_use]
    pub fn calls(&self) -> u64 {
        self.calls
    }

    /// Returns whether more of the recording was waiting at the last read. If not, all
    /// [`Recording::calls`] were read.
    #[must_use]
    pub fn has_more(&self) -> bool {
        self.has_more
    }
}
