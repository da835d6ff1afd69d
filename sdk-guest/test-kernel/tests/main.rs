//! All integration tests of the crate, in one program that is linked once.

#![cfg(test)]

mod mount;
mod passing;
mod pausing;
mod ranges;
mod templates;
