//! New bearer tokens.

use std::fmt::Write as _;

use folkmoot_proto::Digest;
use ring::rand::{SecureRandom as _, SystemRandom};

use crate::Failure;

/// The beginning of each token.
pub(crate) const PREFIX: &str = "folkmoot_";

/// Creates a token of 256 random bits. Returns its text, which only its owner gets, and the hash for
/// the access document.
pub fn new_token() -> Result<(String, Digest), Failure> {
    let mut random = [0_u8; 32];
    let filled = SystemRandom::new().fill(&mut random);
    filled.map_err(|_| Failure::configuration("the system provides no random numbers"))?;
    let mut text = PREFIX.to_owned();
    for byte in random {
        let _ = write!(text, "{byte:02x}");
    }
    let hash = Digest::of(text.as_bytes());
    Ok((text, hash))
}
