//! `import --verify`: lists the differences between both trees.

use std::collections::{HashMap, HashSet};
use std::time::UNIX_EPOCH;

use folkmoot_client::Session;
use folkmoot_proto::import::{CopiedNode, Present};
use folkmoot_proto::zookeeper::Life;
use folkmoot_proto::{WallTime, split_last};
use folkmoot_zookeeper::saved::Kind;
use serde::Serialize;

use super::check::{Checked, LeftOut};
use super::paths::{OWN, shown};
use super::target;
use super::writer::probe;
use crate::failure::Failure;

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

/// Returns the differences of the nodes that an import would copy, and of those at `surplus`.
pub(super) async fn compare(
    session: &Session,
    checked: &mut Checked,
    here: Vec<Option<Present>>,
    left_out: &LeftOut,
    surplus: &[String],
) -> Result<Vec<Difference>, Failure> {
    let mut unequal = Vec::new();
    for (node, here) in checked.nodes.iter().zip(here) {
        if node.path != OWN && here != Some(node.as_present()) {
            unequal.push(here.map_or(Unequal::There(node), |here| Unequal::Both(node, here)));
        }
    }
    // Two probes show whether a node has a value.
    let both = |path: &String| [probe(path, None), probe(path, Some(Vec::new()))];
    let probes: Vec<_> = surplus.iter().flat_map(both).collect();
    let found = target::compare(session, &probes, |_| true).await?;
    for (path, &[null, empty]) in surplus.iter().zip(found.as_chunks::<2>().0) {
        let here = null.filter(|null| null.has_same_value).or(empty);
        unequal.push(Unequal::Here(path, here));
    }
    let now = WallTime(UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64);
    let (differences, assumed) = explain(&checked.nodes, unequal, left_out, now);
    for path in assumed {
        checked.findings.add(Kind::AssumedContainer, path);
    }
    Ok(differences)
}

/// The sides that have a node which differs.
#[derive(Clone, Copy)]
enum Unequal<'a> {
    Both(&'a CopiedNode, Present),
    There(&'a CopiedNode),
    /// Compared with a node without a value. `None` if it was removed after it was listed.
    Here(&'a str, Option<Present>),
}

impl<'a> Unequal<'a> {
    fn path(self) -> &'a str {
        match self {
            Self::Both(node, _) | Self::There(node) => &node.path,
            Self::Here(path, _) => path,
        }
    }
}

/// The numbers of a node's children that were due, and that only one side has removed.
#[derive(Clone, Copy, Default)]
struct Removed {
    here: u32,
    there: u32,
}

/// Returns the differences that the removal of emptied containers, expired nodes and ephemeral nodes
/// does not explain, and the nodes that are only assumed to be containers.
fn explain<'a>(
    nodes: &[CopiedNode],
    mut unequal: Vec<Unequal<'a>>,
    left_out: &LeftOut,
    now: WallTime,
) -> (Vec<Difference>, Vec<&'a str>) {
    let (mut removed, mut unexplained) = (HashMap::<&str, Removed>::new(), HashSet::new());
    let (mut differences, mut assumed) = (Vec::new(), Vec::new());
    // Children come first, because their removal can empty the parent.
    unequal.sort_unstable_by(|a, b| b.path().cmp(a.path()));
    for one in unequal {
        let path = one.path();
        let parent = split_last(path).map_or("/", |(parent, _)| parent);
        let children =
            (!unexplained.contains(path)).then(|| removed.remove(path).unwrap_or_default());
        // A spare node has no value, and only the cluster has it.
        let (life, history, is_spare, message) = match one {
            Unequal::Both(node, present) => {
                differences.extend(describe(node, present, left_out, children));
                continue;
            }
            Unequal::Here(_, None) => {
                removed.entry(parent).or_default().there += 1;
                continue;
            }
            Unequal::There(node) => (
                node.life.unwrap_or_default(),
                node.history,
                false,
                "is missing here",
            ),
            Unequal::Here(_, Some(here)) => {
                (here.life, here.history, here.has_same_value, "is only here")
            }
        };
        let is_hidden = |top: &CopiedNode| top.life.is_none();
        let is_due = match life {
            Life::Container => history.cversion > 0,
            Life::TimeToLive { millis } => history.mtime.0.saturating_add(millis) < now.0,
            // A running ZooKeeper does not show its containers. Those of recipes never have a value.
            Life::Unlimited => {
                nodes.first().is_some_and(is_hidden)
                    && is_spare
                    && history.version == 0
                    && history.cversion > 0
            }
        };
        if is_due && children.is_some() {
            let siblings = removed.entry(parent).or_default();
            match one {
                Unequal::There(_) => siblings.here += 1,
                _ => siblings.there += 1,
            }
            assumed.extend((life == Life::Unlimited).then_some(path));
        } else {
            unexplained.insert(parent);
            differences.push(Difference::in_whole_node(shown(path), message));
        }
    }
    (differences, assumed)
}

/// `removed` is `None` if one side lacks a child that was not due.
fn describe(
    node: &CopiedNode,
    present: Present,
    left_out: &LeftOut,
    removed: Option<Removed>,
) -> Vec<Difference> {
    let (mut there, here) = (node.history, present.history);
    // A root that the gateway has created counts `/zookeeper` in its `cversion`. An export keeps that
    // number, and thus skips one sequence number.
    let is_skipped = |next: u32| {
        node.path == folkmoot_proto::zookeeper::ROOT
            && there == here
            && next == present.next_child.wrapping_add(1)
    };
    let next_child = node
        .next_child
        .filter(|next| !is_skipped(*next))
        .unwrap_or(present.next_child);
    // Both sides have created the same children. Each gives a removal a zxid of its own, and the
    // import chooses one by ZooKeeper's epoch for the children that it leaves out.
    if let Some(removed) = removed
        && next_child == present.next_child
        && (here.pzxid > there.pzxid || removed.there > 0 || left_out.children(&node.path) > 0)
    {
        // Some children may have been removed only after their parent was compared.
        let least = there.cversion.wrapping_sub(removed.there);
        if here.cversion.wrapping_sub(least) <= removed.here + removed.there {
            (there.cversion, there.pzxid) = (here.cversion, here.pzxid);
        }
    }
    let long = |there: u64, here: u64| (there.cast_signed(), here.cast_signed());
    let int = |there: u32, here: u32| (there.cast_signed().into(), here.cast_signed().into());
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

#[cfg(test)]
mod tests {
    use folkmoot_proto::Zxid;
    use folkmoot_proto::import::History;

    use super::*;

    fn node(path: &str, life: Option<Life>, cversion: u32) -> CopiedNode {
        CopiedNode {
            path: path.to_owned(),
            life,
            history: History {
                cversion,
                ..History::default()
            },
            next_child: Some(0),
            ..CopiedNode::default()
        }
    }

    fn present(life: Life, cversion: u32) -> Present {
        Present {
            has_same_value: true,
            has_same_acl: true,
            is_ephemeral: false,
            acl_version: 0,
            history: History {
                cversion,
                pzxid: Zxid(9),
                ..History::default()
            },
            life,
            next_child: 0,
        }
    }

    fn lines(root: &CopiedNode, here: Present, below: &[Unequal<'_>]) -> Vec<String> {
        let unequal = [&[Unequal::Both(root, here)], below].concat();
        let nodes = std::slice::from_ref(root);
        let (found, assumed) = explain(nodes, unequal, &LeftOut::default(), WallTime(100));
        let found = found
            .iter()
            .map(|one| format!("{} {}", one.path, one.field));
        found
            .chain(assumed.iter().map(|path| format!("{path}?")))
            .collect()
    }

    /// Returns the differences if a container and its child are gone from a root with this `cversion`.
    fn found(child: Life, cversion: u32) -> Vec<String> {
        let gone = [
            node("/zk/a", Some(Life::Container), 1),
            node("/zk/a/b", Some(child), 0),
        ];
        let root = node("/zk", Some(Life::Unlimited), 0);
        lines(
            &root,
            present(Life::Unlimited, cversion),
            &gone.each_ref().map(Unequal::There),
        )
    }

    #[test]
    fn both_sides_may_remove_a_child_but_not_create_one() {
        let (root, mut here) = (node("/zk", None, 2), present(Life::Unlimited, 2));
        assert!(lines(&root, here, &[]).is_empty());
        here.next_child = 1;
        assert_eq!(lines(&root, here, &[]), ["/ pzxid", "/ next_sequence"]);
    }

    #[test]
    fn the_source_may_remove_only_nodes_that_were_due() {
        let found = |shown_life, child| {
            let below = [Unequal::Here("/zk/a", Some(child))];
            lines(
                &node("/zk", shown_life, 2),
                present(Life::Unlimited, 1),
                &below,
            )
        };
        assert!(found(None, present(Life::Container, 2)).is_empty());
        assert!(found(None, present(Life::TimeToLive { millis: 99 }, 0)).is_empty());
        let mut emptied = present(Life::Unlimited, 2);
        assert_eq!(found(None, emptied), ["/zk/a?"]);
        let real = ["/a node", "/ pzxid", "/ cversion"];
        assert_eq!(found(Some(Life::Unlimited), emptied), real);
        assert_eq!(found(None, present(Life::Unlimited, 0)), real);
        emptied.has_same_value = false;
        assert_eq!(found(None, emptied), real);
    }

    #[test]
    fn only_nodes_that_were_due_may_be_gone() {
        let expired = Life::TimeToLive { millis: 99 };
        assert!(found(expired, 1).is_empty());
        assert_eq!(found(expired, 2), ["/ pzxid", "/ cversion"]);
        for life in [
            Life::TimeToLive { millis: 100 },
            Life::Container,
            Life::Unlimited,
        ] {
            assert_eq!(
                found(life, 1),
                ["/a/b node", "/a node", "/ pzxid", "/ cversion"]
            );
        }
    }
}
