//! All integration tests of the crate, in one program that is linked once.

#![cfg(test)]

mod components;
mod detection;
mod sharding;
