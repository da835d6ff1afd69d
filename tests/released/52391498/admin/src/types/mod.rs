//! The public types and functions. These modules only have to compile.

mod access;
mod cluster;
mod inspect;
mod nodes;
