//! All integration tests of the crate, in one program that is linked once.

#![cfg(test)]

mod assignments;
mod batch;
mod frames;
mod kinds;
mod released;
mod samples;
mod strategies;
