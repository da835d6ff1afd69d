//! All integration tests of the crate, in one program that is linked once.

#![cfg(test)]

mod state_history;
mod stored_marks;
mod stored_work;
