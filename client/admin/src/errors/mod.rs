//! Errors for users: an error code for programs, an exit code, and a message.

#[cfg(test)]
mod generated;

pub use folkmoot_client::failure::{Code, Failure, exit};
