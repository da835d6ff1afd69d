//! Bearer tokens.

use core::fmt;
use core::str::FromStr;

use crate::Digest;

/// 256 random bits that stand for an identity. `Debug` does not show them.
#[derive(Clone, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct BearerToken(pub [u8; 32]);

impl BearerToken {
    /// The beginning of its text, by which programs and scanners for secrets recognise it.
    pub const PREFIX: &'static str = "folkmoot_";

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
