//! The HTTP API of real servers.

mod calls;
mod listener;
mod nodes;
mod sessions;
mod support;
mod watches;
