//! The detection of valgrind, under which people count this program's instructions.

/// Returns whether this process runs under one of valgrind's tools. Each tool preloads a library of this name.
#[must_use]
pub fn is_running() -> bool {
    let preloaded = std::env::var_os("LD_PRELOAD").unwrap_or_default();
    preloaded.to_string_lossy().contains("vgpreload_core")
}
