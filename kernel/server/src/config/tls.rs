//! The section `[tls]`.

use std::path::PathBuf;

use folkmoot_io::certificate::OWN_SCHEME;
use folkmoot_proto::access::{check_identity, is_built_in};
use serde::{Deserialize, Serialize};

/// Paths of PEM files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Tls {
    /// The certificate of the cluster's certificate authority.
    pub ca: PathBuf,
    pub certificate: PathBuf,
    pub key: PathBuf,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub client_authority: Vec<ClientAuthority>,
}

/// An outside authority, which issues certificates only for clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClientAuthority {
    /// Its root certificates.
    pub file: PathBuf,
    /// The segments with which the URI in each of its certificates must begin.
    #[serde(deserialize_with = "prefix")]
    pub prefix: String,
}

fn prefix<'de, D: serde::Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    let prefix = String::deserialize(from)?;
    let has_host = prefix.split_once("://").is_some_and(|(scheme, rest)| {
        !scheme.is_empty() && !rest.is_empty() && !rest.starts_with('/')
    });
    let is_reserved = prefix.starts_with(OWN_SCHEME) || is_built_in(&prefix);
    if has_host && !is_reserved && check_identity(&prefix).is_ok() {
        return Ok(prefix);
    }
    Err(serde::de::Error::custom(
        "expected the beginning of a URI, such as spiffe://example.org/ns/pay, without '*' and \
         with another scheme than folkmoot or zookeeper",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_names_a_host_and_covers_no_identity_of_the_cluster() {
        let parse = |prefix| {
            toml::from_str::<ClientAuthority>(&format!("file = 'a.pem'\nprefix = '{prefix}'"))
        };
        for good in ["spiffe://example.org", "spiffe://example.org/ns/pay/"] {
            assert_eq!(parse(good).expect(good).prefix, good);
        }
        let reserved = ["folkmoot://a", "zookeeper://a"];
        for bad in ["", "pay", "spiffe://", "spiffe:///", "spiffe://a/*"]
            .into_iter()
            .chain(reserved)
        {
            let error = parse(bad).expect_err(bad);
            assert!(error.message().contains("beginning of a URI"), "{error}");
        }
    }
}
