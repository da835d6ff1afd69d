//! The forms of access control and certificates that c9ed6cbd has released.

use std::path::{Path, PathBuf};

use folkmoot_client::{ClientConfig, Session};
use folkmoot_proto::access::{Access, Document, Revocations};
use folkmoot_proto::{Digest, ServerId};

use crate::access::{Report, Revocable, files};
use crate::certificates::{self, Issued, NewClient};
use crate::{Admin, Failure, Notes};

/// A key or token to revoke. [`Revocable`] also has identities.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum Secret {
    Key(Digest),
    Token(Digest),
    /// The hash of either.
    Hash(Digest),
}

impl Secret {
    /// Parses a hash or a token, or reads a file with a certificate, a key or a token.
    pub fn find(argument: &str) -> Result<Self, Failure> {
        match Revocable::find(argument)? {
            Revocable::Key(key) | Revocable::ServerKey(key) | Revocable::AnyKey(key) => {
                Ok(Self::Key(key))
            }
            Revocable::Token(hash) => Ok(Self::Token(hash)),
            Revocable::Hash(hash) => Ok(Self::Hash(hash)),
            Revocable::Name(_) | Revocable::UnseenName(_) => Err(Failure::configuration(format!(
                "{argument} is not a file, a token or a hash of 64 digits"
            ))),
        }
    }

    #[must_use]
    pub fn hash(self) -> Digest {
        let (Self::Key(hash) | Self::Token(hash) | Self::Hash(hash)) = self;
        hash
    }
}

impl Admin<'_> {
    /// Calls [`Admin::revoke_all`] with keys and tokens.
    pub async fn revoke_secrets(
        &self,
        session: &Session,
        secrets: &[Secret],
        is_dry_run: bool,
    ) -> Result<Report, Failure> {
        let all = Vec::from_iter(secrets.iter().map(|secret| match *secret {
            Secret::Key(key) => Revocable::AnyKey(key),
            Secret::Token(hash) => Revocable::Token(hash),
            Secret::Hash(hash) => Revocable::Hash(hash),
        }));
        self.revoke_all(session, &all, &[], is_dry_run).await
    }

    /// Calls [`Admin::apply_revoking`] without further names or servers' keys.
    pub async fn apply_access(
        &self,
        session: &Session,
        wanted: &Document,
        is_dry_run: bool,
    ) -> Result<Report, Failure> {
        let wanted = Access::new(1, wanted.clone()).map_err(Failure::configuration)?;
        self.apply_revoking(session, &wanted, is_dry_run).await
    }
}

/// Calls [`files::access_to_toml`] without revoked names or servers' keys.
pub fn to_toml(document: Document) -> Result<String, Failure> {
    files::access_to_toml(document, Revocations::default())
}

/// Calls [`files::read_access`], and refuses revocations that a document cannot hold.
pub fn read(paths: &[PathBuf], note: Notes<'_>) -> Result<Document, Failure> {
    let access = files::read_access(paths, note)?;
    match access.revocations().is_empty() {
        true => Ok(access.document().clone()),
        false => Err(Failure::configuration(
            "the files revoke names or servers' keys: use `read_access`",
        )),
    }
}

/// Calls [`certificates::issue_server_with_notes`], and drops its warnings.
pub fn issue_server(authority: &Path, server: ServerId, out: &Path) -> Result<Issued, Failure> {
    certificates::issue_server_with_notes(authority, server, out, &drop)
}

/// Calls [`certificates::issue_client_with_notes`], and drops its warnings.
pub fn issue_client(authority: &Path, new: &NewClient, out: &Path) -> Result<Issued, Failure> {
    certificates::issue_client_with_notes(authority, new, out, &drop)
}

/// Calls [`certificates::root_config_with_notes`], and drops its warnings.
pub fn root_config(authority: &Path, endpoints: Vec<String>) -> Result<ClientConfig, Failure> {
    certificates::root_config_with_notes(authority, endpoints, &drop)
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::Digest;

    use crate::access::Secret;

    #[test]
    fn a_released_secret_is_a_hash_and_never_a_name() {
        let hash = Digest::sha256(b"key");
        assert_eq!(Secret::find(&hash.to_string()).unwrap().hash(), hash);
        assert!(Secret::find("pay/api").is_err());
    }
}
