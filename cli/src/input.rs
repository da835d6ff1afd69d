//! Reads files and stdin, up to the size that their use permits.

use std::fs::File;
use std::io;
use std::os::fd::AsFd as _;
use std::path::Path;

use folkmoot_io::input::{FILE_BYTES_MAX, load};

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
    fn bytes_max(self, head: &[u8]) -> u64 {
        let memory = || folkmoot_server::free_memory().unwrap_or(u64::MAX);
        let first = head.iter().copied().find(u8::is_ascii_graphic);
        match self {
            Self::Bytes(bytes) => bytes,
            Self::Export if first == Some(b'{') => memory() / TEXT_COPIES,
            Self::RecordedCalls if head.starts_with(b"folkmoot recording") => memory(),
            Self::RecordedHeartbeats if first.is_some() => memory() / TEXT_COPIES,
            _ => FILE_BYTES_MAX,
        }
    }

    pub(crate) fn read(self, path: &Path) -> Result<Vec<u8>, Failure> {
        self.read_opened(path, File::open(path))
    }

    pub(crate) fn read_stdin(self) -> Result<Vec<u8>, Failure> {
        let stdin = io::stdin().as_fd().try_clone_to_owned();
        self.read_opened(Path::new("stdin"), stdin.map(File::from))
    }

    fn read_opened(self, name: &Path, file: io::Result<File>) -> Result<Vec<u8>, Failure> {
        let loaded = file.and_then(|file| load(&file, |head| self.bytes_max(head)));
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
        ] {
            assert!(
                bound.bytes_max(head.as_bytes()) > FILE_BYTES_MAX,
                "{bound:?}"
            );
            assert_eq!(bound.bytes_max(&[0; 64]), FILE_BYTES_MAX, "{bound:?}");
        }
    }
}
