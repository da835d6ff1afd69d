//! The cases that every client must pass, on real servers.

fn main() {}
