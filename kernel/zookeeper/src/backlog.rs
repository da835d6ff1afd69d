//! The bytes on their way to a client.
//!
//! The reply to a `multiRead` can repeat one large value thousands of times. It is kept as a list of
//! shared parts, which are copied only as fast as the client reads them.

use std::collections::VecDeque;
use std::sync::Arc;

/// The bytes that wait for a client from which it counts as behind.
const BEHIND_BYTES: usize = 64 * 1024;
/// The size up to which parts are joined for one write.
const PIECE_BYTES: usize = 256 * 1024;

/// Bytes that can occur several times.
pub(crate) type Part = Arc<Vec<u8>>;

#[derive(Debug, Default)]
pub(crate) struct Backlog {
    parts: VecDeque<Part>,
    /// The memory of the parts.
    kept: usize,
    /// The bytes that have left the backlog, and were not written to the connection yet.
    unwritten: usize,
    /// The first of these, up to the end of the last large reply.
    large: usize,
}

impl Backlog {
    pub(crate) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Returns the memory of the parts.
    pub(crate) fn kept(&self) -> usize {
        self.kept
    }

    /// Returns whether the client should read before more is read for it.
    pub(crate) fn is_behind(&self) -> bool {
        self.unwritten >= BEHIND_BYTES || !self.is_empty()
    }

    /// Returns whether a large reply is being written.
    pub(crate) fn has_large(&self) -> bool {
        self.large > 0 || !self.is_empty()
    }

    /// Records that the last reply was a large one.
    pub(crate) fn note_large(&mut self) {
        self.large = self.unwritten;
    }

    /// Returns the bytes if they are next. Otherwise, keeps them.
    pub(crate) fn pass(&mut self, bytes: Vec<u8>) -> Option<Vec<u8>> {
        if self.is_empty() {
            self.unwritten += bytes.len();
            return Some(bytes);
        }
        self.kept += bytes.len();
        self.parts.push_back(Arc::new(bytes));
        None
    }

    /// Adds the parts that `order` names by their positions. It names each one at least once.
    pub(crate) fn extend(&mut self, parts: Vec<Vec<u8>>, order: impl Iterator<Item = usize>) {
        self.kept += parts.iter().map(Vec::len).sum::<usize>();
        let parts: Vec<Part> = parts.into_iter().map(Arc::new).collect();
        let parts = order.filter_map(|position| parts.get(position).cloned());
        self.parts.extend(parts);
    }

    /// Returns the next bytes, unless enough wait for the connection.
    pub(crate) fn next_piece(&mut self) -> Option<Vec<u8>> {
        if self.is_empty() || self.unwritten >= PIECE_BYTES {
            return None;
        }
        let mut piece = Vec::new();
        while piece.len() < PIECE_BYTES
            && let Some(part) = self.parts.pop_front()
        {
            piece.extend_from_slice(&part);
            self.kept -= Arc::into_inner(part).map_or(0, |last| last.len());
        }
        self.unwritten += piece.len();
        if piece.len() >= BEHIND_BYTES {
            self.note_large();
        }
        if self.is_empty() {
            self.parts.shrink_to_fit();
        }
        Some(piece)
    }

    /// Records that bytes were written to the connection.
    pub(crate) fn written(&mut self, bytes: usize) {
        // The refusal of a hello does not pass the backlog.
        self.unwritten = self.unwritten.saturating_sub(bytes);
        self.large = self.large.saturating_sub(bytes);
    }
}
