//! The commit from which the program is built.
//!
//! Only `cli` may depend on this crate, because each commit compiles its dependents again. It is a
//! crate of its own, because the build script of `cli` also builds the standard plugins.

/// The first digits of the commit, or the value of `FOLKMOOT_COMMIT` during the build. `None` if the
/// build had neither. Changes that are not committed have no effect on it.
pub const COMMIT: Option<&str> = option_env!("FOLKMOOT_FOUND_COMMIT");

/// The version with the commit, for people: `0.1.1 (1a2b3c4d)` or `0.1.1 (unknown commit)`.
pub const VERSION: &str = env!("FOLKMOOT_FOUND_VERSION");
