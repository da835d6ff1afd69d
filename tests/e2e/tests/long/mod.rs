//! The tests that only `cargo xtask test --all` runs.

mod projects;
mod valgrind;
