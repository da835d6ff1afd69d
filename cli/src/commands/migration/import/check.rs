//! Decides which nodes can be copied, before any of them is written.

use std::collections::{BTreeMap, HashMap};
use std::iter::successors;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use folkmoot_core::can_import;
use folkmoot_core::state::is_within;
use folkmoot_proto::import::CopiedNode;
use folkmoot_proto::limits::ACL_ENTRIES_MAX;
use folkmoot_proto::zookeeper::{AclEntry, ROOT, parse_network};
use folkmoot_proto::{NodePath, Zxid, split_last};
use folkmoot_zookeeper::DigestAlgorithm;
use folkmoot_zookeeper::saved::Kind;

use super::paths::{CALLS, CONFIG, OWN, QUOTA, is_reserved, shown};
use super::target::Target;
use super::tree::{Tree, find};
use crate::commands::migration::findings::Findings;
use crate::failure::Failure;

/// The default of `request_bytes_max`, less the other fields of a `setData`.
const WRITE_BYTES_MAX: usize = 0xf_ffff - 20;

/// The nodes to copy.
pub(super) struct Checked {
    /// In the order of their paths.
    pub(super) nodes: Vec<CopiedNode>,
    /// The placeholders that the top needs, parents first.
    pub(super) ancestors: Vec<CopiedNode>,
    /// The zxid above which the cluster continues.
    pub(super) floor: Zxid,
    /// The last zxid of the source.
    pub(super) zxid: Zxid,
    pub(super) findings: Findings,
}

impl Checked {
    pub(super) fn has(&self, path: &str) -> bool {
        find(&self.nodes, path).is_some()
    }

    /// Returns the number of nodes, without those that every ZooKeeper has below its root.
    pub(super) fn count(&self) -> usize {
        self.nodes.len() - usize::from(self.has(OWN)) - usize::from(self.has(QUOTA))
    }
}

/// The nodes of the source that are not copied, by their parents.
#[derive(Debug, Default)]
pub(super) struct LeftOut(HashMap<String, BTreeMap<String, Kind>>);

impl LeftOut {
    fn insert(&mut self, path: String, kind: Kind) {
        let parent = split_last(&path).map_or("/", |(parent, _)| parent);
        let children = self.0.entry(parent.to_owned()).or_default();
        children.insert(path, kind);
    }

    pub(super) fn remove(&mut self, path: &str) {
        if let Some((parent, _)) = split_last(path)
            && let Some(children) = self.0.get_mut(parent)
        {
            children.remove(path);
            if children.is_empty() {
                self.0.remove(parent);
            }
        }
    }

    pub(super) fn children(&self, path: &str) -> usize {
        self.0.get(path).map_or(0, BTreeMap::len)
    }

    /// Returns whether the source can have a persistent node at this path that is not copied.
    pub(super) fn covers(&self, path: &str) -> bool {
        let upwards = successors(split_last(path).map(|(parent, _)| (path, parent)), |at| {
            Some((at.1, split_last(at.1)?.0))
        });
        let mut kinds = upwards.filter_map(|(path, parent)| self.0.get(parent)?.get(path));
        !self.0.is_empty() && kinds.any(|kind| kind.leaves_out())
    }
}

/// Separates the nodes that can be copied from the others, which it adds to `left_out`.
pub(super) fn check(
    tree: Tree,
    target: &Target,
    left_out: &mut LeftOut,
) -> Result<Checked, Failure> {
    let floor = tree.floor()?;
    let mut findings = Findings::default();
    for (kind, text) in tree.findings {
        findings.add_detail(kind, text);
    }
    if tree.has_changed {
        findings.add_for_all(Kind::Changed);
    }
    for (kind, mut paths) in [
        (Kind::Ephemeral, tree.ephemeral),
        (Kind::Unreadable, tree.unreadable),
    ] {
        paths.sort_unstable();
        for path in paths.into_iter().filter(|path| !is_reserved(path)) {
            findings.add(kind, &path);
            left_out.insert(path, kind);
        }
    }
    let mut nodes = tree.nodes;
    nodes.retain(|node| {
        let path = &node.path;
        if is_reserved(path) {
            let has_value = node.data.as_ref().is_some_and(|data| !data.is_empty());
            // ZooKeeper's configuration describes the former ensemble, and the gateway creates its own empty
            // node for calls. Any other node at a reserved path is an application's data.
            let is_dispensable = path == CONFIG || (path == CALLS && !has_value);
            if !is_dispensable {
                findings.add(Kind::ReservedPath, path);
            } else if has_value {
                findings.add(Kind::Reserved, path);
            }
            return false;
        }
        // A node cannot be copied without its parent. It is still examined, so that the operator sees all
        // causes in one run.
        let is_below_loss = left_out.covers(path);
        let mut is_kept = !is_below_loss;
        // A mount covers all nodes below it, and one finding is enough.
        let is_new = |kind: &Kind| !is_below_loss || *kind != Kind::Mounted;
        for kind in kinds_of(node, target, floor).filter(is_new) {
            findings.add(kind, path);
            if kind.leaves_out() && is_kept {
                left_out.insert(path.clone(), kind);
                is_kept = false;
            }
        }
        is_kept
    });
    // To a client, the missing children were deleted, as ZooKeeper does at the end of a session. A
    // cache or a watch that compares `cversion` or `pzxid` thus notices that they are gone.
    for node in &mut nodes {
        let missing = left_out.children(&node.path);
        if missing > 0 {
            node.history.cversion = node.history.cversion.wrapping_add(missing as u32);
            node.history.pzxid = floor;
        }
    }
    let ancestors = if nodes.is_empty() {
        Vec::new()
    } else {
        tree.ancestors
    };
    // A new parent of the subtree admits fewer clients than its original if one of its entries grants nothing,
    // or can match no client.
    let is_closed =
        |entry: &AclEntry| entry.permissions == 0 || kind_of(entry).is_some_and(Kind::is_loss);
    for node in &ancestors {
        if node.acl.iter().any(is_closed) {
            findings.add(Kind::ClosedAncestor, &node.path);
        }
    }
    Ok(Checked {
        zxid: Zxid(tree.zxid.cast_unsigned()),
        ancestors,
        nodes,
        floor,
        findings,
    })
}

/// Adds ZooKeeper's own node if neither side has it, as with a chroot. The gateway would otherwise
/// create it, and change the stat of the root.
pub(super) fn add_own_node(checked: &mut Checked, target: &Target) {
    let place = checked.nodes.binary_search_by(|node| (*node.path).cmp(OWN));
    if let Err(place) = place
        && checked.has(ROOT)
        && !target.nodes.contains_key(OWN)
    {
        let own = CopiedNode {
            path: OWN.to_owned(),
            data: Some(Vec::new()),
            ..CopiedNode::default()
        };
        checked.nodes.insert(place, own);
    }
}

/// Returns the findings about one node of ZooKeeper. `target` is the cluster's side of the import, and `floor` is
/// the highest zxid that a copied node may have. [`Kind`] decides which of the findings are losses.
fn kinds_of(node: &CopiedNode, target: &Target, floor: Zxid) -> impl Iterator<Item = Kind> {
    let path = &node.path;
    let has_entry = |kind| node.acl.iter().any(|entry| kind_of(entry) == Some(kind));
    let is_quota = is_within(path, QUOTA) && path.ends_with("/zookeeper_limits");
    let write_bytes = shown(path).len() + node.data.as_ref().map_or(0, Vec::len);
    let kinds = [
        (Kind::BadPath, NodePath::check(path).is_err()),
        (Kind::LargeValue, !can_import(node, &target.limits)),
        (Kind::LargeAcl, node.acl.len() > ACL_ENTRIES_MAX),
        (Kind::BadZxid, node.history.last_zxid() > floor),
        (Kind::Mounted, target.is_mounted(path)),
        (Kind::EphemeralHere, target.is_ephemeral(path)),
        (Kind::HiddenAcl, has_entry(Kind::HiddenAcl)),
        (Kind::UnknownScheme, has_entry(Kind::UnknownScheme)),
        (Kind::UnknownDigest, has_entry(Kind::UnknownDigest)),
        (Kind::OtherDigest, has_entry(Kind::OtherDigest)),
        (Kind::Sasl, has_entry(Kind::Sasl)),
        (Kind::Quota, is_quota),
        (Kind::LargeRequest, write_bytes > WRITE_BYTES_MAX),
    ];
    let kinds = kinds.into_iter();
    kinds.filter_map(|(kind, applies)| applies.then_some(kind))
}

/// Returns the finding about an entry of an access control list, or none if the entry works in the gateway as it
/// did in ZooKeeper. An entry that has matched no client there is no loss.
fn kind_of(entry: &AclEntry) -> Option<Kind> {
    let id = &entry.identity.id;
    match entry.identity.scheme.as_str() {
        // ZooKeeper shows `x` in place of the hash to a client that may not administer the node.
        "digest" if id.ends_with(":x") => Some(Kind::HiddenAcl),
        // An entry does not name its algorithm, so only the length of the hash shows it.
        "digest" => match BASE64_STANDARD.decode(id.split_once(':')?.1).ok()?.len() {
            // No hash is shorter than MD5, so no password has matched in ZooKeeper either.
            ..16 => None,
            bytes if bytes == DigestAlgorithm::Sha1.bytes() => None,
            bytes
                if DigestAlgorithm::ALL
                    .iter()
                    .any(|known| known.bytes() == bytes) =>
            {
                Some(Kind::OtherDigest)
            }
            _ => Some(Kind::UnknownDigest),
        },
        "ip" => parse_network(id).is_none().then_some(Kind::UnknownScheme),
        "sasl" => Some(Kind::Sasl),
        "world" | "x509" => None,
        _ => Some(Kind::UnknownScheme),
    }
}

#[cfg(test)]
mod tests {
    use folkmoot_proto::limits::{Limits, PATH_BYTES_MAX, ZOOKEEPER_VALUE_BYTES_MAX};
    use folkmoot_proto::zookeeper::Identity;

    use super::*;

    #[test]
    fn the_size_of_a_hash_shows_whether_a_password_can_match() {
        let (unknown, other) = (Some(Kind::UnknownDigest), Some(Kind::OtherDigest));
        for (bytes, kind) in [
            (15, None),
            (16, unknown),
            (20, None),
            (28, unknown),
            (32, other),
        ] {
            let id = format!("ann:{}", BASE64_STANDARD.encode(vec![7; bytes]));
            let entry = AclEntry {
                permissions: 1,
                identity: Identity::new("digest", id),
            };
            assert_eq!(kind_of(&entry), kind);
        }
    }

    #[test]
    fn every_loss_is_found_and_leaves_out_the_nodes_below_it() {
        let entry = |scheme, id: &str| AclEntry {
            permissions: 31,
            identity: Identity::new(scheme, id),
        };
        let value_bytes_max = ZOOKEEPER_VALUE_BYTES_MAX;
        let long = format!("/{}", "n".repeat(PATH_BYTES_MAX));
        let crowd = |entries| vec![entry("ip", "::1"); entries];
        let mut tree = Tree::at(7);
        for (path, bytes, acl) in [
            ("", 0, Vec::new()),
            ("/at-limit", value_bytes_max, Vec::new()),
            ("/at-limit/list", 0, crowd(ACL_ENTRIES_MAX)),
            ("/large", value_bytes_max + 1, Vec::new()),
            ("/large/below", 0, vec![entry("custom", "")]),
            ("/list", 0, crowd(ACL_ENTRIES_MAX + 1)),
            ("/kafka", 0, vec![entry("sasl", "kafka")]),
            ("/hidden", 0, vec![entry("digest", "ann:x")]),
            ("/zookeeper", 0, Vec::new()),
            ("/zookeeper/config", 9, Vec::new()),
            ("/zookeeper/calls", 9, Vec::new()),
            (&long, 0, Vec::new()),
        ] {
            tree.push(CopiedNode {
                path: format!("{ROOT}{path}"),
                data: Some(vec![0; bytes]),
                acl,
                ..CopiedNode::default()
            });
        }
        let target = Target {
            limits: Limits::default(),
            mounts: Vec::new(),
            nodes: BTreeMap::new(),
            filled: Vec::new(),
            zxid: Zxid::ZERO,
        };
        let checked = check(tree.sorted(), &target, &mut LeftOut::default()).unwrap();
        let list = checked.findings.list();
        let found = list.iter().map(|one| (one.kind, one.paths.join(" ")));
        let expected = [
            (Kind::BadPath, long.as_str()),
            (Kind::LargeValue, "/large"),
            (Kind::LargeAcl, "/list"),
            (Kind::HiddenAcl, "/hidden"),
            (Kind::UnknownScheme, "/large/below"),
            (Kind::ReservedPath, "/zookeeper/calls"),
            (Kind::Sasl, "/kafka"),
            (Kind::Reserved, "/zookeeper/config"),
            (Kind::LargeRequest, "/at-limit /large"),
        ];
        let expected = expected.map(|(kind, paths)| (kind, paths.to_owned()));
        assert_eq!(found.collect::<Vec<_>>(), expected);
        assert_eq!(checked.count(), 5);
        assert!(!checked.has("/zk/large/below"));
        let root = checked.nodes[0].history;
        assert_eq!((root.cversion, root.pzxid), (3, checked.floor));
    }
}
