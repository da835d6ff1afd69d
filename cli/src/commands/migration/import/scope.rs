//! The part of ZooKeeper's tree that an import copies, and its place in the cluster.

use std::iter::successors;

use folkmoot_client::Session;
use folkmoot_core::state::is_within;
use folkmoot_proto::import::CopiedNode;
use folkmoot_proto::split_last;
use folkmoot_proto::zookeeper::{AclEntry, ROOT};
use folkmoot_zookeeper::kernel_path;
use folkmoot_zookeeper::saved::export::closed::Markers;

use super::paths::{OWN, shown};
use crate::failure::{Code, Failure};

#[derive(Clone, Debug)]
pub(super) struct Scope {
    /// ZooKeeper's path of the top, with the chroot.
    pub(super) from: String,
    /// The cluster's path of the top.
    pub(super) to: String,
    /// The cluster's paths of the subtrees that are left out.
    pub(super) excluded: Vec<String>,
}

impl Scope {
    /// As for any client, `subtree` is relative to the chroot, which can be empty.
    pub(super) fn new(chroot: &str, subtree: &str, to: Option<&str>) -> Self {
        Self {
            from: join(chroot, subtree),
            to: to.map_or_else(|| kernel_path(subtree), str::to_owned),
            excluded: Vec::new(),
        }
    }

    pub(super) fn check(&self) -> Result<(), Failure> {
        let Self { from, to, .. } = self;
        let text = if !is_within(to, ROOT) {
            let meant = kernel_path(to);
            format!("ZooKeeper's clients see only the nodes within {ROOT}: pass --to {meant}")
        } else if is_within(from, shown(OWN)) {
            format!("{from} belongs to ZooKeeper itself: name the subtree of an application")
        } else if is_within(to, OWN) {
            format!("{to} belongs to the gateway: pass another path with --to")
        } else {
            return Ok(());
        };
        Err(Failure::configuration(text))
    }

    /// Returns the cluster's path for one of ZooKeeper, if the node is part of the copy.
    pub(super) fn target(&self, path: &str) -> Option<String> {
        // ZooKeeper's own nodes have a meaning only below the root, and the markers only in ZooKeeper.
        let is_misplaced =
            (self.to != ROOT && is_within(path, shown(OWN))) || is_within(path, Markers::PATH);
        let below = path.strip_prefix(self.from.trim_end_matches('/'))?;
        let target = join(&self.to, below);
        (is_within(path, &self.from) && !is_misplaced && !self.excludes(&target)).then_some(target)
    }

    pub(super) fn excludes(&self, path: &str) -> bool {
        self.excluded.iter().any(|top| is_within(path, top))
    }

    /// Returns ZooKeeper's path for a node of the copy.
    pub(super) fn source(&self, path: &str) -> String {
        join(&self.from, path.strip_prefix(&self.to).unwrap_or(path))
    }

    /// Returns the cluster's nodes above the copy, parents first. Each comes with the node of ZooKeeper
    /// whose access control list it gets if it is missing. That is the ancestor of the same path, or
    /// else the top's parent, whose list decides who may delete the top.
    pub(super) fn ancestors(&self) -> Vec<(&str, &str)> {
        let above = successors(parent(&self.to), |path| parent(path));
        let above = above.take_while(|path| is_within(path, ROOT));
        let nearest = parent(&self.from).unwrap_or("/");
        let with_model = |path| {
            let holds_top = path != ROOT && parent(&self.to) == Some(path);
            match is_within(nearest, shown(path)) && !holds_top {
                true => (path, shown(path)),
                false => (path, nearest),
            }
        };
        let mut ancestors: Vec<_> = above.map(with_model).collect();
        ancestors.reverse();
        ancestors
    }

    /// Returns the failure for a source without the top.
    pub(super) fn missing(&self) -> Failure {
        let from = &self.from;
        let advice = match is_within(from, ROOT) {
            true => format!("pass ZooKeeper's own path, such as {}", shown(from)),
            false => "correct the path".to_owned(),
        };
        Code::Zookeeper.because(format!("ZooKeeper has no persistent node {from}: {advice}"))
    }
}

/// Returns a node that only leads to a copy. It has no past, so its original can replace it later.
pub(super) fn placeholder(path: &str, acl: Vec<AclEntry>) -> CopiedNode {
    CopiedNode {
        path: path.to_owned(),
        data: Some(Vec::new()),
        acl,
        ..CopiedNode::default()
    }
}

/// Returns the placeholders that the cluster lacks.
pub(super) async fn missing_ancestors(
    session: &Session,
    mut ancestors: Vec<CopiedNode>,
) -> Result<Vec<CopiedNode>, Failure> {
    let mut missing = Vec::new();
    while let Some(nearest) = ancestors.pop() {
        if let Some(stat) = session.exists(&nearest.path).await? {
            if stat.ephemeral_owner.is_none() {
                break;
            }
            let text = format!("{} is ephemeral: stop its client", nearest.path);
            return Err(Code::EphemeralParent.because(text));
        }
        missing.insert(0, nearest);
    }
    Ok(missing)
}

fn parent(path: &str) -> Option<&str> {
    split_last(path).map(|(parent, _)| parent)
}

pub(super) fn join(top: &str, below: &str) -> String {
    match [top.trim_end_matches('/'), below.trim_end_matches('/')] {
        ["", ""] => "/".to_owned(),
        parts => parts.concat(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::top;

    #[test]
    fn only_the_subtree_has_a_place_in_the_cluster() {
        for (chroot, subtree, to, path, expected) in [
            ("", "/", None, "/", Some("/zk")),
            ("", "/", None, "/zookeeper", Some("/zk/zookeeper")),
            ("", "/", Some("/zk/b"), "/zookeeper/quota", None),
            ("", "/", None, Markers::PATH, None),
            ("", "/", Some("/zk/b"), "/a", Some("/zk/b/a")),
            ("", "/app/", None, "/app/a", Some("/zk/app/a")),
            ("", "/app", None, "/app2", None),
            ("", "/app", None, "/", None),
            ("", "/app", Some("/zk"), "/app", Some("/zk")),
            ("/c/", "/", None, "/c/a", Some("/zk/a")),
            ("/c", "/app", None, "/c/app", Some("/zk/app")),
        ] {
            let scope = Scope::new(chroot, top(subtree).unwrap().as_str(), to);
            assert_eq!(scope.target(path).as_deref(), expected, "{scope:?}");
            assert!(expected.is_none_or(|there| scope.source(there) == path));
        }
    }

    #[test]
    fn the_new_parent_protects_the_top_as_the_old_one_did() {
        let scope = |to| Scope::new("", "/a/b/c", Some(to));
        let same = [("/zk", "/"), ("/zk/a", "/a"), ("/zk/a/b", "/a/b")];
        assert_eq!(scope("/zk/a/b/c").ancestors(), same);
        let higher = [("/zk", "/"), ("/zk/a", "/a/b")];
        assert_eq!(scope("/zk/a/c").ancestors(), higher);
        assert!(scope("/zk").ancestors().is_empty());
    }

    #[test]
    fn reserved_and_invisible_paths_are_refused() {
        for (subtree, to, advice) in [
            ("/app", "/other", "--to /zk/other"),
            ("/app", "/zk2", "--to /zk/zk2"),
            ("/app", "/zk/zookeeper/a", "the gateway"),
            ("/zookeeper/quota", "/zk/a", "ZooKeeper itself"),
        ] {
            let refused = Scope::new("", subtree, Some(to)).check().unwrap_err();
            assert!(refused.to_string().contains(advice), "{refused}");
        }
    }
}
