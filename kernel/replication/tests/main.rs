//! All integration tests of the crate, in one program that is linked once.

#![cfg(test)]

mod consensus;
mod log;
