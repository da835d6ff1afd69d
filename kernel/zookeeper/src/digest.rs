//! The hashes of passwords in the scheme `digest`.
//!
//! An ensemble has one algorithm, but a cluster can hold the lists of several ensembles. So a password
//! matches its hash in each algorithm.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use folkmoot_proto::zookeeper::Identity;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, SHA384, SHA512, digest};
use sha3::{Digest as _, Sha3_256};

/// A value of ZooKeeper's `digestAlg`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum DigestAlgorithm {
    #[default]
    #[serde(rename = "SHA-1", alias = "SHA1", alias = "SHA")]
    Sha1,
    #[serde(rename = "SHA-256", alias = "SHA256")]
    Sha256,
    #[serde(rename = "SHA3-256")]
    Sha3_256,
    #[serde(rename = "SHA-384", alias = "SHA384")]
    Sha384,
    #[serde(rename = "SHA-512", alias = "SHA512")]
    Sha512,
}

impl DigestAlgorithm {
    pub const ALL: [Self; 5] = [
        Self::Sha1,
        Self::Sha256,
        Self::Sha3_256,
        Self::Sha384,
        Self::Sha512,
    ];

    /// Returns the size of a hash.
    #[must_use]
    pub fn bytes(self) -> usize {
        match self {
            Self::Sha1 => 20,
            Self::Sha256 | Self::Sha3_256 => 32,
            Self::Sha384 => 48,
            Self::Sha512 => 64,
        }
    }

    /// Returns the identity of a name and password, such as `ann:secret`. Only the hash is stored, in
    /// ZooKeeper's form, so that existing lists stay valid.
    pub(crate) fn identity(self, credentials: &[u8]) -> Identity {
        let with = |algorithm| BASE64_STANDARD.encode(digest(algorithm, credentials));
        let hash = match self {
            Self::Sha1 => with(&SHA1_FOR_LEGACY_USE_ONLY),
            Self::Sha256 => with(&SHA256),
            Self::Sha3_256 => BASE64_STANDARD.encode(Sha3_256::digest(credentials)),
            Self::Sha384 => with(&SHA384),
            Self::Sha512 => with(&SHA512),
        };
        let name = credentials.split(|byte| *byte == b':').next();
        let name = String::from_utf8_lossy(name.unwrap_or_default());
        Identity::new("digest", format!("{name}:{hash}"))
    }
}
