//! New bearer tokens.

use folkmoot_proto::Digest;
use folkmoot_proto::access::BearerToken;
use ring::rand::{SecureRandom as _, SystemRandom};

use crate::Failure;

/// Creates a token of 256 random bits. Returns its text, which only its owner gets, and the hash for
/// the access document.
pub fn new_token() -> Result<(String, Digest), Failure> {
    let mut random = [0_u8; 32];
    let filled = SystemRandom::new().fill(&mut random);
    filled.map_err(|_| Failure::configuration("the system provides no random numbers"))?;
    let token = BearerToken(random);
    Ok((token.reveal(), token.hash()))
}
