//! The tests of stages that need real threads.
#![cfg(test)]

mod threads;
