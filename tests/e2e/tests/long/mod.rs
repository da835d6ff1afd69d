//! The tests that only `cargo xtask test --all` runs.

mod plugin_load;
mod projects;
mod valgrind;
