//! Encodes a snapshot in the format of ZooKeeper 3.5. Later releases accept that it has no digest.

use std::collections::HashMap;

use folkmoot_proto::zookeeper::Life;

use super::{Export, Node};
use crate::acl;
use crate::jute::Write as _;
use crate::saved::checksum;
use crate::saved::snapshot::OPEN;

/// ZooKeeper ignores the id at the end. It shows an import that no logs belong to the snapshot.
const HEADER: &[u8] = b"ZKSN\0\0\0\x02Folkmoot";

impl Export {
    /// Returns the bytes of the snapshot.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = HEADER.to_vec();
        out.count(self.sessions.len());
        for (session, timeout_ms) in &self.sessions {
            out.long(*session);
            out.int(*timeout_ms);
        }
        let acls = self.encode_acls(&mut out);
        for ((path, node), acl) in self.nodes.iter().zip(acls) {
            out.text(if path == "/" { "" } else { path });
            out.buffer(node.data.as_deref());
            for number in [acl, node.czxid, node.mzxid, node.ctime, node.mtime] {
                out.long(number);
            }
            for number in [node.version, node.cversion, node.aversion] {
                out.int(number);
            }
            out.long(owner(node));
            out.long(node.pzxid);
        }
        out.text("/");
        out.long(checksum(&out));
        out.text("/");
        out
    }

    /// Appends the distinct access control lists. Returns the number of each node's list.
    fn encode_acls(&self, out: &mut Vec<u8>) -> Vec<i64> {
        let (mut known, mut lists) = (HashMap::new(), Vec::<u8>::new());
        let number = |node: &Node| {
            if node.acl.is_empty() {
                return OPEN;
            }
            let next = known.len() as i64 + 1;
            let mut list = Vec::new();
            acl::write(&node.acl, true, &mut list);
            *known.entry(list).or_insert_with_key(|list: &Vec<u8>| {
                lists.long(next);
                lists.extend_from_slice(list);
                next
            })
        };
        let numbers = self.nodes.values().map(number).collect();
        out.count(known.len());
        out.append(&mut lists);
        numbers
    }
}

fn owner(node: &Node) -> i64 {
    match node.life {
        Life::Unlimited => node.ephemeral_owner,
        Life::Container => i64::MIN,
        Life::TimeToLive { millis } => ((0xff << 56) | millis).cast_signed(),
    }
}
