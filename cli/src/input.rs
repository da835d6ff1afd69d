//! Reads files and stdin, up to the size that their use permits.

use std::fs::File;
use std::io;
use std::os::fd::AsFd as _;
use std::path::Path;

use folkmoot_io::input::{FILE_BYTES_MAX, load};
use folkmoot_server::free_memory;

use crate::failure::{Code, Failure};

/// The copies of a text that are in memory while it is decoded.
const TEXT_COPIES: u64 = 3;

/// The maximum size of an input. An export or a recording can have any size that fits into memory,
/// if it begins like one.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Bound {
    Bytes(u64),
    Export,
    RecordedCalls,
    RecordedHeartbeats,
}

impl Bound {
    fn bytes_max(self, head: &[u8], free_memory: impl Fn() -> Option<u64>) -> u64 {
        let first = head.iter().copied().find(u8::is_ascii_graphic);
        let copies = match self {
            Self::Bytes(bytes) => return bytes,
            Self::Export if first == Some(b'{') => TEXT_COPIES,
            Self::RecordedCalls if head.starts_with(b"folkmoot recording") => 1,
            // A comment, or `length-ms`.
            Self::RecordedHeartbeats if matches!(first, Some(b'#' | b'l')) => TEXT_COPIES,
            _ => return FILE_BYTES_MAX,
        };
        // A process can work without free memory: with swap, or above a cgroup's `memory.high`.
        (free_memory().unwrap_or(u64::MAX) / copies).max(FILE_BYTES_MAX)
    }

    pub(crate) fn read(self, path: &Path) -> Result<Vec<u8>, Failure> {
        self.read_opened(path, File::open(path))
    }

    pub(crate) fn read_stdin(self) -> Result<Vec<u8>, Failure> {
        let stdin = io::stdin().as_fd().try_clone_to_owned();
        self.read_opened(Path::new("stdin"), stdin.map(File::from))
    }

    fn read_opened(self, name: &Path, file: io::Result<File>) -> Result<Vec<u8>, Failure> {
        let loaded = file.and_then(|file| load(&file, |head| self.bytes_max(head, free_memory)));
        loaded.map_err(|error| {
            let failure = Failure::file(name, &error);
            match (error.kind(), self) {
                (io::ErrorKind::FileTooLarge, Self::Bytes(_)) => Code::TooLarge.because(failure.message),
                (io::ErrorKind::FileTooLarge, _) => failure.and(
                    "A larger input must have the format that this command reads, and fit into the free memory",
                ),
                _ => failure,
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_exports_and_recordings_can_be_larger_than_other_files() {
        for (bound, head) in [
            (Bound::Export, "\u{feff}\n {"),
            (Bound::RecordedCalls, "folkmoot recording\n"),
            (Bound::RecordedHeartbeats, "# a comment"),
            (Bound::RecordedHeartbeats, "length-ms 1"),
        ] {
            let max = |head: &str, free: u64| bound.bytes_max(head.as_bytes(), || Some(free));
            assert!(
                (1 << 30..=3 << 30).contains(&max(head, 3 << 30)),
                "{bound:?}"
            );
            assert_eq!(max(head, 0), FILE_BYTES_MAX, "{bound:?}");
            for other in ["\0\0\0\0", "\x7fELF"] {
                assert_eq!(max(other, 3 << 30), FILE_BYTES_MAX, "{bound:?}");
            }
        }
    }
}
