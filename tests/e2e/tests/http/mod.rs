//! The HTTP API of real servers.

mod listener;
mod support;
