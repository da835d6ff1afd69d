//! Input from the host and from people, which servers, clients and the command line all handle in
//! the same way.

pub mod accept;
pub mod certificate;
pub mod congestion;
pub mod escape;
pub mod input;
pub mod names;
pub mod pace;
pub mod pem;
pub mod pipes;
#[cfg(target_os = "linux")]
pub mod refusals;
pub mod tcp;
pub mod text;
pub mod units;
pub mod urgency;
pub mod valgrind;
pub mod verifier;
