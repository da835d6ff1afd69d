//! The two pipes between `member join --partitions` and its command.

use std::collections::VecDeque;
use std::io;
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::unix::pipe;

use super::lines::{Event, KEY_LINE_BYTES_MAX, REPLY_BYTES_MAX};

/// The ends of this process. No method blocks on a command that does not read.
pub(super) struct Pipes {
    events: pipe::Sender,
    replies: pipe::Receiver,
    unsent: VecDeque<u8>,
    received: Vec<u8>,
    /// The number of bytes that this process has written.
    written: u64,
    /// The number of bytes that the command has read, and the last time at which it kept up.
    progress: (u64, Instant),
}

impl Pipes {
    /// Returns the pipes, and the ends from which the command reads and to which it writes.
    pub(super) fn open() -> io::Result<(Self, [OwnedFd; 2])> {
        let ((input, events), (replies, output)) = (io::pipe()?, io::pipe()?);
        let pipes = Self {
            events: pipe::Sender::from_owned_fd(events.into())?,
            replies: pipe::Receiver::from_owned_fd(replies.into())?,
            unsent: VecDeque::new(),
            received: Vec::new(),
            written: 0,
            progress: (0, Instant::now()),
        };
        Ok((pipes, [input.into(), output.into()]))
    }

    /// Queues a line for [`Pipes::transfer`].
    pub(super) fn push(&mut self, event: Event<'_>) {
        self.unsent.extend(format!("{event}\n").bytes());
    }

    /// Writes queued lines, and returns the next lines of the command. A line that is too long is
    /// returned before it has ended. Cancel safe.
    pub(super) async fn transfer(&mut self) -> io::Result<Vec<String>> {
        let mut buffer = [0; 4096];
        let count = loop {
            let (unsent, _) = self.unsent.as_slices();
            tokio::select! {
                count = self.events.write(unsent), if !unsent.is_empty() => {
                    let count = count?;
                    self.unsent.drain(..count);
                    self.written += count as u64;
                }
                count = self.replies.read(&mut buffer) => break count?,
            }
        };
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.received.extend(buffer.iter().take(count));
        Ok(take_lines(&mut self.received))
    }

    /// Returns for how long the command has read nothing although lines wait for it.
    pub(super) fn unread_for(&mut self) -> Duration {
        let unread = rustix::io::ioctl_fionread(&self.events).unwrap_or_default();
        let read = self.written.saturating_sub(unread);
        if unread == 0 || read != self.progress.0 {
            self.progress = (read, Instant::now());
            return Duration::ZERO;
        }
        self.progress.1.elapsed()
    }
}

/// Removes the complete lines, and an unfinished reply that is too long.
fn take_lines(received: &mut Vec<u8>) -> Vec<String> {
    let unfinished = received
        .rsplit(|it| *it == b'\n')
        .next()
        .unwrap_or_default();
    let complete = match unfinished.len() <= REPLY_BYTES_MAX || unfinished.starts_with(b"key ") {
        true => received.len() - unfinished.len(),
        false => received.len(),
    };
    let lines: Vec<u8> = received.drain(..complete).collect();
    // This part is enough to show that a line is too long.
    received.truncate(2 * KEY_LINE_BYTES_MAX);
    String::from_utf8_lossy(&lines)
        .lines()
        .map(str::to_owned)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_recorded_key_stays_one_line_in_bounded_memory() {
        let mut received = format!("load 1 2\nkey 1 {}", "k".repeat(100_000)).into_bytes();
        assert_eq!(take_lines(&mut received), ["load 1 2"]);
        received.extend(b"k\nload 1 3\n");
        let lengths = Vec::from_iter(take_lines(&mut received).iter().map(String::len));
        assert_eq!(lengths, [2 * KEY_LINE_BYTES_MAX + 1, 8]);
    }
}
