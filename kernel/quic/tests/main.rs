//! Tests on the loopback interface, with quinn as the other side.

#![cfg(test)]
#![cfg(target_os = "linux")]

mod endings;
mod handshakes;
mod support;
mod transfers;
