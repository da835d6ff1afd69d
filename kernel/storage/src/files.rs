//! The limit of open files. A server that has reached it waits: nothing is wrong with its data, and
//! other files are closed sooner or later.

use std::io;
use std::time::Duration;

use rustix::io::Errno;

/// The pause between two attempts to get a file descriptor.
const PAUSE: Duration = Duration::from_millis(50);

/// Returns whether the process or the system has no free file descriptor.
#[must_use]
pub fn lacks_files(error: &io::Error) -> bool {
    matches!(
        Errno::from_io_error(error),
        Some(Errno::MFILE | Errno::NFILE)
    )
}

/// Repeats `open` for as long as it lacks a file descriptor.
pub(crate) fn patiently<T>(open: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    patiently_while(open, lacks_files)
}

/// The same for another type of error.
pub(crate) fn patiently_while<T, E>(
    mut open: impl FnMut() -> Result<T, E>,
    lacks_files: impl Fn(&E) -> bool,
) -> Result<T, E> {
    let mut has_waited = false;
    loop {
        match open() {
            Err(error) if lacks_files(&error) => {
                if !std::mem::replace(&mut has_waited, true) {
                    tracing::warn!("the disk waits, because too many files are open");
                }
                std::thread::sleep(PAUSE);
            }
            opened => return opened,
        }
    }
}
