//! The file of this program, from which it starts the keepers of jobs and the compiler of plugins.

use std::path::PathBuf;

/// Returns a path that runs this program. Except under valgrind, it still works after an upgrade has replaced
/// or removed the program's file.
pub(crate) fn path() -> PathBuf {
    let link = PathBuf::from("/proc/self/exe");
    if !folkmoot_io::valgrind::is_running() {
        return link;
    }
    // Executing the link would start valgrind's tool. Valgrind redirects only a read of the link.
    std::env::current_exe().unwrap_or(link)
}
