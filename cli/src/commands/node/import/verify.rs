//! `import --verify`: lists the differences between both trees.

use folkmoot_client::Session;
use folkmoot_proto::client::KernelOperation::ImportCompare;
use folkmoot_proto::import::{self, CopiedNode, Present, decode_items};
use folkmoot_proto::zookeeper::Life;
use serde::Serialize;

use super::check::{Checked, LeftOut, OWN};
use super::target::Calls;
use super::tree::shown;
use crate::commands::node::progress::Progress;
use crate::failure::{Code, Failure};

#[derive(Debug, Serialize)]
pub(super) struct Difference {
    /// As ZooKeeper's clients see it.
    pub(super) path: String,
    /// A field of the stat, `node`, `value`, `acl`, `life` or `next_sequence`.
    pub(super) field: &'static str,
    pub(super) message: String,
}

impl Difference {
    pub(super) fn in_whole_node(path: &str, message: &str) -> Self {
        Self {
            path: path.to_owned(),
            field: "node",
            message: message.to_owned(),
        }
    }
}

/// Returns the differences of the nodes that an import would copy.
pub(super) async fn compare(
    session: &Session,
    checked: &Checked,
    left_out: &LeftOut,
) -> Result<Vec<Difference>, Failure> {
    let (mut calls, mut progress) = (Calls::new(session, ImportCompare), Progress::new());
    for (done, node) in checked.nodes.iter().enumerate() {
        calls.add(node, node.transaction_bytes()).await?;
        progress.show(|| format!("compared {done} of {} nodes", checked.nodes.len()));
    }
    let bad_reply = || Code::BadReply.because("the cluster's comparison is unreadable");
    let (mut first, mut differences) = (0, Vec::new());
    for (items, reply) in calls.finish().await? {
        for import::Difference { index, present } in
            decode_items(&reply).map_err(|_| bad_reply())?
        {
            let node = checked.nodes.get(first + index as usize);
            let node = node.ok_or_else(bad_reply)?;
            match present {
                _ if node.path == OWN => {}
                None => differences.push(Difference::in_whole_node(
                    shown(&node.path),
                    "is missing here",
                )),
                Some(present) => differences.extend(describe(node, present, left_out)),
            }
        }
        first += items;
    }
    Ok(differences)
}

fn describe(node: &CopiedNode, present: Present, left_out: &LeftOut) -> Vec<Difference> {
    let (mut there, here) = (node.history, present.history);
    // The import has chosen this zxid, in another epoch of ZooKeeper.
    if left_out.children(&node.path) > 0 && here.pzxid.0.is_multiple_of(1 << 32) {
        there.pzxid = here.pzxid;
    }
    let long = |there: u64, here: u64| (there.cast_signed(), here.cast_signed());
    let int = |there: u32, here: u32| (there.cast_signed().into(), here.cast_signed().into());
    let next_child = node.next_child.unwrap_or(present.next_child);
    let numbers: [(_, (i64, i64)); 9] = [
        ("czxid", long(there.czxid.0, here.czxid.0)),
        ("mzxid", long(there.mzxid.0, here.mzxid.0)),
        ("pzxid", long(there.pzxid.0, here.pzxid.0)),
        ("ctime", long(there.ctime.0, here.ctime.0)),
        ("mtime", long(there.mtime.0, here.mtime.0)),
        ("version", int(there.version, here.version)),
        ("cversion", int(there.cversion, here.cversion)),
        ("aversion", int(node.acl_version, present.acl_version)),
        ("next_sequence", int(next_child, present.next_child)),
    ];
    let mut found = Vec::new();
    for (field, (there, here)) in numbers {
        if there != here {
            found.push((field, format!("is {there} in ZooKeeper, and {here} here")));
        }
    }
    if let Some(life) = node.life.filter(|life| *life != present.life) {
        let (there, here) = (life_text(life), life_text(present.life));
        found.push(("life", format!("is {there} in ZooKeeper, and {here} here")));
    }
    for (field, is_same) in [
        ("value", present.has_same_value),
        ("acl", present.has_same_acl),
    ] {
        found.extend((!is_same).then(|| (field, "differs".to_owned())));
    }
    let difference = |(field, message)| Difference {
        path: shown(&node.path).to_owned(),
        field,
        message,
    };
    found.into_iter().map(difference).collect()
}

fn life_text(life: Life) -> String {
    match life {
        Life::Unlimited => "unlimited".to_owned(),
        Life::Container => "that of a container".to_owned(),
        Life::TimeToLive { millis } => format!("{millis} ms"),
    }
}
