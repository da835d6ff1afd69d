//! The arguments of `folkmoot auth revoke`.

use std::fmt::Display;
use std::path::Path;

use folkmoot_io::certificate::{self, JOIN_SUBJECT, OWN_SCHEME};
use folkmoot_io::{pem, text};
use folkmoot_proto::Digest;
use folkmoot_proto::access::{BearerToken, JOIN, ROOT, Revocations, check_identity};
use folkmoot_proto::handshake::{CLIENT_NAME, SERVER_NAME};
use folkmoot_proto::renamed::former_server_name;
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use x509_parser::extensions::GeneralName;

use crate::certificates::key_hash;
use crate::{Failure, join};

/// A key, a token or an identity to revoke.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum Revocable {
    /// The key of a client.
    Key(Digest),
    ServerKey(Digest),
    /// A key that a client or a server can have.
    AnyKey(Digest),
    Token(Digest),
    /// The hash of any of these.
    Hash(Digest),
    /// An identity, or else a typing error.
    Name(String),
    /// An identity that the cluster need not have seen.
    UnseenName(String),
}

impl Revocable {
    /// Reads a file with a certificate, a key or a token, or parses a hash, a token or an identity.
    pub fn find(argument: &str) -> Result<Self, Failure> {
        let token = |text: &str| {
            let text = Some(text.trim()).filter(|text| text.starts_with(BearerToken::PREFIX));
            text.map(|text| Self::Token(Digest::sha256(text.as_bytes())))
        };
        let file = Path::new(argument);
        // The directory of a certificate often has the name of its identity.
        if file.exists() && !file.is_dir() {
            let read = text::read(file).ok().and_then(|text| token(&text));
            return read.map_or_else(|| Self::read_key(file), Ok);
        }
        let hash = argument.trim().parse().ok().map(Self::Hash);
        if let Some(secret) = hash.or_else(|| token(argument)) {
            return Ok(secret);
        }
        check_identity(argument).map_err(|_| unknown(argument))?;
        Revocations::check_identity(argument).map_err(Failure::configuration)?;
        Ok(Self::Name(argument.to_owned()))
    }

    fn read_key(file: &Path) -> Result<Self, Failure> {
        if join::Token::load(file).is_ok() {
            check_owner(file.display(), JOIN)?;
        }
        let key = key_hash(file)?;
        // A private key does not name its owner, but its certificate is usually beside it.
        let files = [
            file.to_owned(),
            file.with_extension("pem"),
            file.with_extension("crt"),
        ];
        let mut contents = files
            .iter()
            .filter_map(|file| folkmoot_io::input::read(file).ok());
        let found = contents.find_map(|content| Self::in_pem(&content, key, file.display()));
        found.unwrap_or(Ok(Self::AnyKey(key)))
    }

    /// Returns the kind of a key, if one of these certificates has it.
    pub(super) fn in_pem(
        content: &[u8],
        key: Digest,
        shown: impl Display,
    ) -> Option<Result<Self, Failure>> {
        let mut all = pem::certificates(content).ok()?.into_iter();
        let own = all.find(|one| certificate::key_hash(one) == Some(key))?;
        let is_server = has_name(&own, SERVER_NAME)
            || former_server_name(SERVER_NAME).is_some_and(|name| has_name(&own, &name));
        let kind = match is_server {
            true if has_name(&own, CLIENT_NAME) => Self::AnyKey,
            true => Self::ServerKey,
            false => Self::Key,
        };
        Some(check_revocable(&own, shown).map(|()| kind(key)))
    }
}

/// Returns the error for an argument that names nothing.
pub(super) fn unknown(argument: &str) -> Failure {
    let problem = match Path::new(argument).is_dir() {
        true => "is a directory, and no known identity: pass the certificate or key in it",
        false => {
            "is not a file, a token, a hash of 64 digits or a known identity: check the spelling"
        }
    };
    Failure::configuration(format!(
        "{argument} {problem}. Nothing was revoked. For an identity that has not connected lately, \
         use --unseen"
    ))
}

/// Fails if the revocation of a key would not stop its owner.
pub(super) fn check_owner(shown: impl Display, identity: &str) -> Result<(), Failure> {
    if identity == ROOT {
        Err(irrevocable(
            shown,
            "root, like the operator's certificate in Kubernetes: replace the authority",
        ))
    } else if folkmoot_proto::access::is_join_identity(identity) {
        Err(irrevocable(
            shown,
            "a join token: remove its server with `folkmoot cluster remove`",
        ))
    } else {
        Ok(())
    }
}

fn irrevocable(shown: impl Display, owner: &str) -> Failure {
    Failure::configuration(format!(
        "{shown} cannot be revoked, because it belongs to {owner}"
    ))
}

fn check_revocable(certificate: &CertificateDer<'_>, shown: impl Display) -> Result<(), Failure> {
    // Servers take such a certificate for a shared one.
    let Ok((_, parsed)) = x509_parser::parse_x509_certificate(certificate) else {
        return Ok(());
    };
    let is_shared = has_name(certificate, CLIENT_NAME);
    let names = parsed.subject_alternative_name().ok().flatten();
    let mut names = names.iter().flat_map(|names| &names.value.general_names);
    let is_root = names.any(|name| match name {
        GeneralName::URI(uri) => uri.strip_prefix(OWN_SCHEME) == Some(ROOT),
        other => is_shared && *other == GeneralName::DNSName(certificate::OPERATOR_NAME),
    });
    let subject = parsed.subject().iter_common_name().next();
    let subject = subject
        .and_then(|name| name.as_str().ok())
        .unwrap_or_default();
    if parsed.is_ca() {
        Err(irrevocable(shown, "an authority: replace the authority"))
    } else if is_root {
        check_owner(shown, ROOT)
    } else if subject.starts_with(JOIN_SUBJECT) {
        check_owner(shown, JOIN)
    } else {
        Ok(())
    }
}

fn has_name(certificate: &CertificateDer<'_>, name: &str) -> bool {
    let both = ParsedCertificate::try_from(certificate)
        .ok()
        .zip(ServerName::try_from(name).ok());
    both.is_some_and(|(parsed, name)| verify_server_name(&parsed, &name).is_ok())
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, KeyPair, SanType};

    use super::*;

    #[test]
    fn r54_a_certificate_and_the_key_beside_it_are_recognised() {
        let named = |names: &[&str]| {
            let names = names.iter().map(|name| format!("{name}.folkmoot.internal"));
            CertificateParams::new(Vec::from_iter(names)).unwrap()
        };
        let (mut root, mut token) = (named(&[]), named(&["client"]));
        root.subject_alt_names = vec![SanType::URI("folkmoot:root".try_into().unwrap())];
        token
            .distinguished_name
            .push(DnType::CommonName, "join token 4");
        let directory = tempfile::tempdir().unwrap();
        for (params, expected) in [
            (named(&["client"]), "Ok(Key"),
            (named(&["server", "server-1"]), "Ok(ServerKey"),
            (named(&["member", "member-1"]), "Ok(ServerKey"),
            (named(&["*"]), "Ok(AnyKey"),
            (named(&["client", "operator"]), "belongs to root"),
            (root, "belongs to root"),
            (token, "cluster remove"),
        ] {
            let key = KeyPair::generate().unwrap();
            let certificate = params.self_signed(&key).unwrap().pem();
            for (name, content) in [("tls.crt", certificate), ("tls.key", key.serialize_pem())] {
                let file = directory.path().join(name);
                std::fs::write(&file, content).unwrap();
                let found = format!("{:?}", Revocable::find(file.to_str().unwrap()));
                assert!(found.contains(expected), "{name}: {found}");
            }
        }
    }
}
