//! Identities of clients, and access control lists as clients send and receive them.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use folkmoot_proto::limits::ACL_ENTRIES_MAX;
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::zookeeper::{AclEntry, Identity, SESSION, SUPER, parse_network, permission};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

use crate::jute::{Malformed, Reader, Write};

/// Returns the identity of a name and password, such as `ann:secret`. Only the hash is stored, in
/// ZooKeeper's form, so that existing lists stay valid.
pub(crate) fn digest_identity(credentials: &[u8]) -> Identity {
    let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, credentials);
    let name = credentials.split(|byte| *byte == b':').next();
    let name = String::from_utf8_lossy(name.unwrap_or_default());
    let hash = BASE64_STANDARD.encode(hash.as_ref());
    Identity::new("digest", format!("{name}:{hash}"))
}

pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Vec<AclEntry>, Malformed> {
    reader.list(|reader| {
        Ok(AclEntry {
            permissions: reader.int()?.cast_unsigned(),
            identity: Identity {
                scheme: reader.text()?,
                id: reader.text()?,
            },
        })
    })
}

/// Checks a list, and replaces its entries for `auth` by the client's own identities. A list that is
/// open to everybody becomes empty.
pub(crate) fn check(list: Vec<AclEntry>, client: &[Identity]) -> Result<Vec<AclEntry>, Refusal> {
    if list.is_empty() {
        return Err(Refusal::BadAcl);
    }
    let mut checked: Vec<AclEntry> = Vec::new();
    for AclEntry {
        permissions,
        identity,
    } in list
    {
        if checked.len() > ACL_ENTRIES_MAX {
            // The kernel refuses the list. Comparing all of its entries could take seconds.
            break;
        }
        let id = identity.id.as_str();
        let identities = match identity.scheme.as_str() {
            "auth" => {
                let is_proven = |identity: &&Identity| {
                    !["ip", SUPER, SESSION].contains(&identity.scheme.as_str())
                };
                let proven = client.iter().filter(is_proven);
                proven.cloned().collect()
            }
            "world" if id == "anyone" => vec![identity],
            "digest" if id.trim_end_matches(':').split(':').count() == 2 => vec![identity],
            "ip" if parse_network(id).is_some() => vec![identity],
            "x509" if !id.is_empty() => vec![identity],
            _ => Vec::new(),
        };
        if identities.is_empty() {
            return Err(Refusal::BadAcl);
        }
        for identity in identities {
            let entry = AclEntry {
                permissions,
                identity,
            };
            if !checked.contains(&entry) {
                checked.push(entry);
            }
        }
    }
    match checked.as_slice() {
        [entry] if *entry == open() => Ok(Vec::new()),
        _ => Ok(checked),
    }
}

/// Appends a list. Clients who cannot change it do not receive the hashes of passwords.
pub(crate) fn write(list: &[AclEntry], shows_hashes: bool, out: &mut Vec<u8>) {
    let open = [open()];
    let list = if list.is_empty() { &open } else { list };
    out.count(list.len());
    for AclEntry {
        permissions,
        identity,
    } in list
    {
        out.int(permissions.cast_signed());
        out.text(&identity.scheme);
        match identity.id.split_once(':') {
            Some((name, _)) if identity.scheme == "digest" && !shows_hashes => {
                out.text(&format!("{name}:x"));
            }
            _ => out.text(&identity.id),
        }
    }
}

fn open() -> AclEntry {
    AclEntry {
        permissions: permission::ALL,
        identity: Identity::new("world", "anyone"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(scheme: &str, id: &str) -> AclEntry {
        AclEntry {
            permissions: permission::READ,
            identity: Identity::new(scheme, id),
        }
    }

    #[test]
    fn the_hash_of_a_password_is_that_of_zookeeper() {
        // From `DigestAuthenticationProvider.generateDigest("super:test")`.
        let identity = digest_identity(b"super:test");
        assert_eq!(identity.id, "super:D/InIHSb7yEEbrWz8b9l71RjZJU=");
    }

    #[test]
    fn the_check_of_a_long_list_ends_one_entry_beyond_the_limit() {
        let user = |number: usize| entry("digest", &format!("{number}:hash"));
        let mut list: Vec<_> = (0..10 * ACL_ENTRIES_MAX).map(user).collect();
        list.push(entry("unknown", ""));
        let length = check(list, &[]).map(|checked| checked.len());
        assert_eq!(length, Ok(ACL_ENTRIES_MAX + 1));
    }

    #[test]
    fn auth_stands_for_the_identities_that_the_client_has_proven() {
        let ann = Identity::new("digest", "ann:hash");
        let client = [Identity::new("ip", "127.0.0.1"), ann];
        let auth = vec![entry("auth", ""), entry("digest", "ann:hash")];
        assert_eq!(
            check(auth.clone(), &client),
            Ok(vec![entry("digest", "ann:hash")])
        );
        assert_eq!(check(auth, &client[..1]), Err(Refusal::BadAcl));
        for (scheme, id) in [
            ("world", "me"),
            ("digest", "ann"),
            ("ip", "here"),
            ("none", ""),
        ] {
            assert_eq!(
                check(vec![entry(scheme, id)], &client),
                Err(Refusal::BadAcl)
            );
        }
        assert_eq!(check(vec![open()], &client), Ok(Vec::new()));
    }
}
