//! All integration tests of the crate, in one program that is linked once.

#![cfg(test)]

mod bindings;
mod java;
mod services;
mod suite;
mod three_languages;
mod typescript;
