//! New bearer tokens.

use folkmoot_proto::access::BearerToken;
use folkmoot_proto::{Digest, WallTime};
use ring::rand::{SecureRandom as _, SystemRandom};

use crate::Failure;
use crate::pki::since_epoch;

/// Creates a token of 192 random bits and the time. Returns its text, which only its owner gets, and
/// the hash for the access document.
pub fn new_token() -> Result<(String, Digest), Failure> {
    let mut random = [0_u8; 32];
    let filled = SystemRandom::new().fill(&mut random);
    filled.map_err(|_| Failure::configuration("the system provides no random numbers"))?;
    let now = WallTime(since_epoch().as_millis().try_into().unwrap_or(u64::MAX));
    let token = BearerToken(random).dated(now);
    Ok((token.reveal(), token.hash()))
}
