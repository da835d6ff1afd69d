//! Derives the settings that ZooKeeper needs for an export.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::zookeeper::{AclEntry, Identity, Life, SASL};

use super::{Export, parent};

/// The default of `jute.maxbuffer`.
const PACKET_BYTES_MAX: usize = 0xf_ffff;
/// The header, the length and the stat in a reply.
const REPLY_BYTES: usize = 88;
/// The depth up to which Java's default stack is safe. ZooKeeper writes snapshots recursively.
const DEPTH_MAX: usize = 1000;

/// An option of ZooKeeper's Java process.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
pub struct Setting {
    #[serde(rename = "setting")]
    pub option: String,
    pub reason: &'static str,
}

impl Export {
    /// Returns the settings without which ZooKeeper does not start, or treats some nodes differently.
    #[must_use]
    pub fn settings(&self) -> Vec<Setting> {
        let (mut needed, mut listings, mut largest) = (BTreeSet::new(), BTreeMap::new(), 0);
        for (path, node) in &self.nodes {
            if matches!(node.life, Life::TimeToLive { .. }) {
                needed.insert((
                    "-Dzookeeper.extendedTypesEnabled=true",
                    "nodes have a time to live",
                ));
            }
            if path.matches('/').count() > DEPTH_MAX {
                needed.insert(("-Xss16m", "the tree is very deep"));
            }
            needed.extend(
                node.acl
                    .iter()
                    .filter_map(|entry| for_identity(&entry.identity)),
            );
            let listing: &mut usize = listings.entry(parent(path)).or_default();
            *listing += 4 + path.rsplit('/').next().map_or(0, str::len);
            let acl: usize = node.acl.iter().map(AclEntry::bytes).sum();
            largest = acl
                .max(largest)
                .max(*listing)
                .max(node.data.as_ref().map_or(0, Vec::len));
        }
        let setting = |(option, reason): (&str, &'static str)| Setting {
            option: option.to_owned(),
            reason,
        };
        let mut settings: Vec<_> = needed.into_iter().map(setting).collect();
        if largest + REPLY_BYTES > PACKET_BYTES_MAX {
            settings.push(Setting {
                option: format!("-Djute.maxbuffer={}", (largest.div_ceil(1 << 20) + 1) << 20),
                reason: "a value or a list is large: set this for Java clients too",
            });
        }
        settings
    }
}

fn for_identity(Identity { scheme, id }: &Identity) -> Option<(&'static str, &'static str)> {
    // The length of a hash in Base64 shows its size, but not its family.
    let hash = id.rsplit(':').next().unwrap_or_default();
    Some(match (scheme.as_str(), hash.len()) {
        ("digest", 28) => (
            "-Dzookeeper.DigestAuthenticationProvider.digestAlg=SHA1",
            "passwords have hashes of 160 bits; this is the default",
        ),
        ("digest", 44) => (
            "-Dzookeeper.DigestAuthenticationProvider.digestAlg=SHA-256",
            "passwords have hashes of 256 bits: use SHA3-256 if that has made them",
        ),
        ("digest", 64) => (
            "-Dzookeeper.DigestAuthenticationProvider.digestAlg=SHA-384",
            "passwords have hashes of 384 bits",
        ),
        ("digest", 88) => (
            "-Dzookeeper.DigestAuthenticationProvider.digestAlg=SHA-512",
            "passwords have hashes of 512 bits",
        ),
        (SASL, _) => (
            "-Dzookeeper.authProvider.sasl=org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
            "access control lists name SASL users: also pass their JAAS file",
        ),
        ("x509", _) => (
            "-Dzookeeper.serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory",
            "access control lists name certificates: also set secureClientPort and the key stores",
        ),
        _ => return None,
    })
}

/// Returns the nodes with a hash of another size than the most common one. The gateway matches all
/// algorithms, but ZooKeeper only one.
pub(super) fn with_rare_digests(nodes: &super::Stored) -> Vec<String> {
    let mut by_setting = BTreeMap::<_, Vec<_>>::new();
    for (path, node) in nodes {
        let digests = node
            .acl
            .iter()
            .filter(|entry| entry.identity.scheme == "digest");
        for setting in digests.filter_map(|entry| for_identity(&entry.identity)) {
            by_setting.entry(setting).or_default().push(path);
        }
    }
    let mut groups: Vec<_> = by_setting.into_values().collect();
    groups.sort_by_key(Vec::len);
    groups.pop();
    let paths: BTreeSet<_> = groups.into_iter().flatten().collect();
    paths.into_iter().cloned().collect()
}
