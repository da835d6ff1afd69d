//! The identities of ZooKeeper's clients (rule R54).
//!
//! Each credential from the gateway begins with `zookeeper`, and no other does. So the kernel can
//! trust the gateway's sessions, and not a native client with the same certificate.

use super::ZOOKEEPER;

/// The beginning of a SASL user's identity. No subject begins like this: its first attribute has a
/// name in capitals, or a number.
pub const SASL_PREFIX: &str = "zookeeper:sasl:";
/// The beginning of an encoded [`Certified`]. No subject begins with `*`, and no name contains one.
const CERTIFIED_PREFIX: &str = "zookeeper:*";

/// A certificate at ZooKeeper's port that the cluster's other ports accept too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Certified<'a> {
    /// Its identity on all ports. A server's certificate has an empty one.
    pub name: &'a str,
    /// `zookeeper:SUBJECT`, its identity at this port below feature level 3.
    pub former: &'a str,
}

impl<'a> Certified<'a> {
    /// Decodes the `identity` of a credential.
    #[must_use]
    pub fn parse(identity: &'a str) -> Option<Self> {
        let (name, former) = identity.strip_prefix(CERTIFIED_PREFIX)?.split_once('*')?;
        Some(Self { name, former })
    }

    /// Returns the `identity` of its credential.
    #[must_use]
    pub fn encode(self) -> String {
        format!("{CERTIFIED_PREFIX}{}*{}", self.name, self.former)
    }
}

/// Returns the `identity` of a credential as documents, people and plugins see it.
#[must_use]
pub fn shown_identity(identity: &str) -> &str {
    match Certified::parse(identity) {
        Some(Certified { name: "", former }) => former,
        Some(Certified { name, .. }) => name,
        None => identity,
    }
}

/// Returns the subject in an identity, or its beginning in a pattern.
#[must_use]
pub fn subject_in(identity: &str) -> Option<&str> {
    let subject = identity.strip_prefix(ZOOKEEPER)?.strip_prefix(':');
    subject.filter(|_| !identity.starts_with(SASL_PREFIX))
}

/// Returns whether a subject has the common name that `folkmoot certificate` gives to an identity.
pub(super) fn has_common_name(subject: &str, identity: &str) -> bool {
    const COMMON_NAME_MAX: usize = 64;
    let name = identity.get(..COMMON_NAME_MAX).unwrap_or(identity);
    format!(",{},", subject.replace('\\', "")).contains(&format!(",CN={name},"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::access::{Access, Credential, Revocations, Right, Rights, Target};

    /// Returns a document with a role for each member, and these revoked names.
    fn access(members: &[&str], revoked: &[&str]) -> Access {
        let role = |member| json!({"members": [member], "read": ["/zk/a"]});
        let roles = (0..)
            .zip(members)
            .map(|(n, member)| (format!("r{n}"), role(member)));
        let document = json!({"role": serde_json::Map::from_iter(roles)});
        let revocations = Revocations {
            identities: revoked.iter().map(|name| (*name).to_owned()).collect(),
            ..Revocations::default()
        };
        Access::with_revocations(1, serde_json::from_value(document).unwrap(), revocations).unwrap()
    }

    fn certified(name: &str) -> String {
        let former = "zookeeper:CN=shop/web";
        Certified { name, former }.encode()
    }

    #[test]
    fn r54_a_member_matches_only_its_kind_of_client() {
        let members = "* z* zookeeper zookeeper:* zookeeper:s* zookeeper:sasl:* zookeeper:sasl:kafka \
                       zookeeper:CN=* zookeeper:CN=shop/web shop/*";
        for (identity, expected) in [
            ("zookeeper", "* z* zookeeper"),
            (
                "zookeeper:sasl:kafka",
                "* z* zookeeper zookeeper:sasl:* zookeeper:sasl:kafka",
            ),
            ("zookeeper:CN=other", "* z* zookeeper:* zookeeper:CN=*"),
            ("shop/web", "* shop/*"),
            (&certified("shop/web"), "* zookeeper:CN=shop/web shop/*"),
            (&certified("join:4"), ""),
            (&certified(""), ""),
        ] {
            let matching = members.split(' ').filter(|member| {
                let access = access(&[member], &[]);
                Rights::new(Some(&access), identity).has(Right::Read, Target::Path("/zk/a"))
            });
            assert_eq!(Vec::from_iter(matching).join(" "), expected, "{identity}");
        }
    }

    #[test]
    fn r54_an_explanation_names_a_revoked_subject() {
        let access = access(&["shop/*"], &["zookeeper:CN=shop/web"]);
        for (identity, is_refused) in [("shop/web", true), ("shop/we", false)] {
            let decision =
                Rights::new(Some(&access), identity).explain(Right::Read, Target::Path("/zk/a"));
            assert!(decision.permitted);
            assert_eq!(decision.reason.contains("port refuses"), is_refused);
        }
    }

    #[test]
    fn r54_the_gateway_admits_no_server_join_token_or_revoked_name() {
        let admits = |access: Option<&Access>, identity: &str| {
            Rights::admit(access, &Credential::named(identity)).is_ok()
        };
        for (name, expected) in [("", false), ("join:4", false), ("shop/web", true)] {
            assert_eq!(admits(None, &certified(name)), name != "join:4");
            assert_eq!(
                admits(Some(&access(&["*"], &[])), &certified(name)),
                expected
            );
        }
        for name in ["shop/web", "zookeeper:CN=shop/web"] {
            assert!(!admits(
                Some(&access(&["*"], &[name])),
                &certified("shop/web")
            ));
        }
        // A client has its session before it can log in, and such sessions have a share.
        let users = access(&["zookeeper:sasl:kafka"], &[]);
        assert!(admits(Some(&users), ZOOKEEPER) && users.identity_team(ZOOKEEPER).is_some());
        assert!(!admits(Some(&access(&["zookeeper:*"], &[])), ZOOKEEPER));
    }
}
