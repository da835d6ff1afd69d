//! The messages between the wrapper and the keeper, as lines of JSON. Both run the same program
//! file, so the format needs no version.

use std::ffi::OsString;
use std::io::{BufRead, Write as _};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::system::Inherited;

/// The first message of the wrapper. The command is no argument of the keeper, so that a search for
/// the command in the list of processes does not find the keeper.
#[derive(Deserialize, Serialize)]
pub(super) struct Start {
    pub(super) command: Vec<OsString>,
    pub(super) variables: Vec<(String, OsString)>,
    pub(super) inherited: Inherited,
    /// The time between SIGTERM and SIGKILL.
    pub(super) grace: Duration,
    /// Whether the other processes are stopped when the command exits, instead of awaited.
    pub(super) ends_with_command: bool,
    pub(super) deadlines: Deadlines,
}

/// The times of [`now`](super::system::now) at which the job gets SIGTERM and SIGKILL.
#[derive(Clone, Copy, Deserialize, Serialize)]
pub(super) struct Deadlines {
    pub(super) stop: Duration,
    pub(super) kill: Duration,
}

/// A later message of the wrapper.
#[derive(Deserialize, Serialize)]
pub(super) enum Order {
    /// The lease has changed.
    Lease(Deadlines),
    /// The wrapper has received this signal.
    Signal(i32),
    /// The wrapper pauses because of this signal.
    Pause(i32),
    Resume,
    /// The claim is in jeopardy.
    Stop,
    /// The claim is lost.
    Kill,
}

/// A message to the wrapper.
#[derive(Deserialize, Serialize)]
pub(super) enum Report {
    /// A line for stderr, on which the keeper must not block.
    Note(String),
    /// The command could not be started.
    Failed { exit: u8, message: String },
    /// All processes of the job have ended.
    Ended {
        /// The exit code of the command.
        code: u8,
        /// Whether the keeper has ended the job because of its claim.
        was_stopped: bool,
    },
}

impl Report {
    pub(super) fn send(&self, mut wrapper: &UnixStream) {
        // An error means that the wrapper has died, which the keeper notices when it reads.
        let _ = wrapper.write_all(&encode(self));
    }
}

pub(super) fn encode(message: &impl Serialize) -> Vec<u8> {
    // These types have no values that JSON cannot represent.
    let mut line = serde_json::to_vec(message).unwrap_or_default();
    line.push(b'\n');
    line
}

/// Returns the next message, or none if the sender has exited.
pub(super) fn read<T: DeserializeOwned>(from: &mut impl BufRead) -> Option<T> {
    let mut line = String::new();
    from.read_line(&mut line).ok()?;
    serde_json::from_str(&line).ok()
}
