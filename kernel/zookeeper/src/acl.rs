//! Identities of clients, and access control lists as clients send and receive them.

use std::collections::HashSet;

use folkmoot_proto::limits::ACL_ENTRIES_MAX;
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::zookeeper::{
    AclEntry, Identity, SASL, SESSION, SUPER, parse_network, permission,
};

use crate::jute::{Malformed, Reader, Write};

/// The size of the entries that replace those for `auth` in one list. A short list could otherwise
/// grow to gigabytes.
const EXPANDED_BYTES_MAX: usize = 4 * 1024 * 1024;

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
pub(crate) fn check(list: &[AclEntry], client: &[Identity]) -> Result<Vec<AclEntry>, Refusal> {
    match list {
        [] => return Err(Refusal::BadAcl),
        // Most lists are this one, and need no tables.
        [entry] if is_open(entry) => return Ok(Vec::new()),
        _ => {}
    }
    let is_proven = |own: &&Identity| !["ip", SUPER, SESSION].contains(&own.scheme.as_str());
    let proven: Vec<_> = client.iter().filter(is_proven).collect();
    let proven_bytes: usize = proven.iter().map(|own| 16 + own.id.len()).sum();
    let (mut seen, mut expanded, mut checked) = (HashSet::new(), HashSet::new(), Vec::new());
    for entry in list {
        if checked.len() > ACL_ENTRIES_MAX {
            // The kernel refuses the list.
            break;
        }
        let (permissions, given) = (entry.permissions, [&entry.identity]);
        let identities = match entry.identity.scheme.as_str() {
            "auth" if proven.is_empty() => return Err(Refusal::BadAcl),
            "auth" if !expanded.insert(permissions) => continue,
            "auth" if expanded.len() * proven_bytes > EXPANDED_BYTES_MAX => {
                return Err(Refusal::TooLarge {
                    what: "bytes of the entries that `auth` stands for".to_owned(),
                    actual: (expanded.len() * proven_bytes) as u64,
                    limit: EXPANDED_BYTES_MAX as u64,
                });
            }
            "auth" => proven.as_slice(),
            _ if is_valid(&entry.identity) => &given,
            _ => return Err(Refusal::BadAcl),
        };
        for &identity in identities {
            if seen.insert((permissions, identity)) {
                let identity = identity.clone();
                checked.push(AclEntry {
                    permissions,
                    identity,
                });
            }
        }
    }
    match checked.as_slice() {
        [entry] if is_open(entry) => Ok(Vec::new()),
        _ => Ok(checked),
    }
}

/// Returns whether a list can name an identity.
fn is_valid(Identity { scheme, id }: &Identity) -> bool {
    match scheme.as_str() {
        "world" => id == "anyone",
        "digest" => id.trim_end_matches(':').split(':').count() == 2,
        "ip" => parse_network(id).is_some(),
        // A certificate can have an empty subject.
        "x509" => true,
        // A name with a realm has the form of Kerberos: `service/host@REALM`.
        SASL => id.split_once('@').is_none_or(|(name, realm)| {
            name.matches('/').count() <= 1 && !realm.contains(['/', '@'])
        }),
        _ => false,
    }
}

fn is_open(entry: &AclEntry) -> bool {
    let Identity { scheme, id } = &entry.identity;
    entry.permissions == permission::ALL && scheme == "world" && id == "anyone"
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

pub(crate) fn open() -> AclEntry {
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
        let identity = crate::DigestAlgorithm::Sha1.identity(b"super:test");
        assert_eq!(identity.id, "super:D/InIHSb7yEEbrWz8b9l71RjZJU=");
    }

    #[test]
    fn the_check_of_a_long_list_ends_one_entry_beyond_the_limit() {
        let user = |number: usize| entry("digest", &format!("{number}:hash"));
        let mut list: Vec<_> = (0..ACL_ENTRIES_MAX + 10).map(user).collect();
        list.push(entry("unknown", ""));
        let length = check(&list, &[]).map(|checked| checked.len());
        assert_eq!(length, Ok(ACL_ENTRIES_MAX + 1));
    }

    #[test]
    fn repeated_entries_are_kept_once_in_their_order() {
        let client = [Identity::new("sasl", "ann")];
        let (ann, bob) = (entry("sasl", "ann"), entry("sasl", "bob/host@REALM"));
        let list = [bob.clone(), entry("auth", ""), ann.clone()];
        let list: Vec<_> = list.iter().cycle().take(60_000).cloned().collect();
        assert_eq!(check(&list, &client), Ok(vec![bob, ann]));
    }

    #[test]
    fn auth_does_not_multiply_a_long_identity_without_limit() {
        let client = [Identity::new(
            "x509",
            "n".repeat(EXPANDED_BYTES_MAX / 4 - 16),
        )];
        let with = |entries| {
            let auth = |permissions| AclEntry {
                permissions,
                ..entry("auth", "")
            };
            check(&(0..entries).map(auth).collect::<Vec<_>>(), &client).map(|checked| checked.len())
        };
        assert_eq!(with(4), Ok(4));
        assert!(matches!(with(5), Err(Refusal::TooLarge { .. })));
    }

    #[test]
    fn auth_stands_for_the_identities_that_the_client_has_proven() {
        let ann = Identity::new("digest", "ann:hash");
        let client = [Identity::new("ip", "127.0.0.1"), ann];
        let auth = vec![entry("auth", ""), entry("digest", "ann:hash")];
        assert_eq!(check(&auth, &client), Ok(vec![entry("digest", "ann:hash")]));
        assert_eq!(check(&auth, &client[..1]), Err(Refusal::BadAcl));
        for (scheme, id) in [
            ("world", "me"),
            ("digest", "ann"),
            ("ip", "here"),
            ("none", ""),
            ("sasl", "ann@one@two"),
        ] {
            assert_eq!(check(&[entry(scheme, id)], &client), Err(Refusal::BadAcl));
        }
        assert_eq!(check(&[open()], &client), Ok(Vec::new()));
    }
}
