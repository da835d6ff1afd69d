//! The move from ZooKeeper ([`import`]), and the way back ([`to_snapshot`]). Both read ZooKeeper's
//! [`files`].
//!
//! The commands `import` and `export` are in `node`, which handles files of JSON itself.

pub(super) mod files;
mod findings;
pub(super) mod import;
pub(super) mod to_snapshot;
