//! All integration tests of the crate, in one program that is linked once.

#![cfg(test)]

mod checkpoint;
mod cluster;
mod full_disk;
mod identities;
mod overload;
mod partitions;
mod peers;
mod refused;
mod support;
