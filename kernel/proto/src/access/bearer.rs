//! Bearer tokens.

use core::fmt;
use core::str::FromStr;

use crate::{Digest, WallTime};

/// The bytes before the minute of issue, which ends a token.
const DATED: [u8; 4] = *b"date";
const MINUTE_MS: u64 = 60_000;

/// 256 bits that stand for an identity, at least 192 of them random. `Debug` does not show them.
#[derive(Clone, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct BearerToken(pub [u8; 32]);

impl BearerToken {
    /// The beginning of its text, by which programs and scanners for secrets recognise it.
    pub const PREFIX: &'static str = "folkmoot_";

    /// Replaces the last eight bytes by the time of issue. The hash covers them, so the owner cannot
    /// change that time.
    #[must_use]
    pub fn dated(mut self, issued: WallTime) -> Self {
        let minute = u32::try_from(issued.0 / MINUTE_MS).unwrap_or(u32::MAX);
        let (_, end) = self.0.split_at_mut(24);
        end.copy_from_slice([DATED, minute.to_be_bytes()].as_flattened());
        self
    }

    /// Returns the time of issue, rounded down to a minute, if the token has one.
    #[must_use]
    pub fn issued(&self) -> Option<WallTime> {
        let (rest, minute) = self.0.split_last_chunk::<4>()?;
        let time = WallTime(u64::from(u32::from_be_bytes(*minute)) * MINUTE_MS);
        rest.ends_with(&DATED).then_some(time)
    }

    /// Returns its text, which must appear in no log.
    #[must_use]
    pub fn reveal(&self) -> String {
        format!("{}{}", Self::PREFIX, Digest(self.0))
    }

    /// Returns the hash of its text, which the document contains.
    #[must_use]
    pub fn hash(&self) -> Digest {
        Digest::sha256(self.reveal().as_bytes())
    }
}

impl FromStr for BearerToken {
    /// A message for the user, which does not repeat the text.
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let digits = text.trim().strip_prefix(Self::PREFIX);
        let bytes = digits.and_then(|digits| digits.parse().ok());
        bytes.map(|Digest(bytes)| Self(bytes)).ok_or(
            "expected folkmoot_ and 64 hexadecimal digits: copy all that `folkmoot auth token` \
             has printed",
        )
    }
}

impl fmt::Debug for BearerToken {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("BearerToken(..)")
    }
}
