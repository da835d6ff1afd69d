//! Loads files and pipes whose size nobody has checked.

use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::path::Path;

/// Bytes in a file of settings, certificates or source code.
pub const FILE_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// The first bytes of an input, which show its format.
const HEAD_BYTES: u64 = 4096;

/// Reads a file of at most [`FILE_BYTES_MAX`] bytes, as [`load`] does.
pub fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    load(&File::open(path)?, |_| FILE_BYTES_MAX)
}

/// Reads the rest of a file, a pipe or a device. `limit` gets its first bytes, and returns the
/// maximum size.
///
/// # Errors
///
/// [`io::ErrorKind::FileTooLarge`]: for a file before it is loaded, and for a pipe at the limit.
pub fn load(mut file: &File, limit: impl FnOnce(&[u8]) -> u64) -> io::Result<Vec<u8>> {
    let position = file.stream_position().unwrap_or_default();
    let size = file.metadata()?.len().saturating_sub(position);
    let mut bytes = Vec::new();
    let head = file.take(HEAD_BYTES).read_to_end(&mut bytes)? as u64;
    let bytes_max = limit(&bytes);
    // A terminal reports its end only once.
    if size <= bytes_max && head == HEAD_BYTES {
        bytes
            .try_reserve_exact(usize::try_from(size.saturating_sub(head)).unwrap_or(usize::MAX))?;
        let rest = bytes_max.saturating_add(1).saturating_sub(head);
        file.take(rest).read_to_end(&mut bytes)?;
    }
    if size.max(bytes.len() as u64) > bytes_max {
        let text = format!(
            "the input is too large, at most {bytes_max} bytes are allowed: check that it is the \
             right one, or make it smaller"
        );
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, text));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_above_the_limit_is_not_loaded() {
        let mut file = File::open(std::env::current_exe().unwrap()).unwrap();
        let size = file.metadata().unwrap().len();
        let error = load(&file, |_| size - 1).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::FileTooLarge);
        assert_eq!(file.stream_position().unwrap(), HEAD_BYTES);
        let rest = size - HEAD_BYTES;
        assert_eq!(load(&file, |_| rest).unwrap().len() as u64, rest);
    }

    #[test]
    fn an_endless_input_ends_at_the_limit() {
        let error = read("/dev/zero").unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::FileTooLarge);
    }
}
