//! Scenarios of subtrees that change sides (rule R75).

use folkmoot_core::import_sides::original;
use folkmoot_proto::client::{KernelOperation, Operation};
use folkmoot_proto::import::{CopiedNode, Original, Side, Transfer};
use folkmoot_proto::zookeeper::{Life, ROOT};
use folkmoot_zookeeper::saved::export::excluded::{arrival, exclusion};
use folkmoot_zookeeper::saved::{Kind, Node, Tree};

use super::import_conflicts::{Cluster, Source, delete, set, set_acl};
use super::leader::create;

fn transfer(root: &str, to: Side, except: &[&str], original: Option<Original>) -> Operation {
    let mut call = Transfer::new(root, Some(to));
    call.except = except.iter().map(|path| (*path).to_owned()).collect();
    call.original = original;
    record(call)
}

fn record(call: Transfer) -> Operation {
    KernelOperation::TransferSubtree(Box::new(call)).into()
}

fn files(source: &Source) -> Option<Tree> {
    let saved = |node: &CopiedNode| {
        let (path, stat) = (
            node.path.replace("/zk/", "/").replace(ROOT, "/"),
            node.history,
        );
        let node = Node {
            data: node.data.clone(),
            life: node.life.unwrap_or_default(),
            czxid: stat.czxid.0.cast_signed(),
            mzxid: stat.mzxid.0.cast_signed(),
            pzxid: stat.pzxid.0.cast_signed(),
            ctime: stat.ctime.0.cast_signed(),
            version: stat.version.cast_signed(),
            cversion: stat.cversion.cast_signed(),
            aversion: node.acl_version.cast_signed(),
            ..Node::default()
        };
        (path, node)
    };
    Some(Tree {
        zxid: source.zxid.cast_signed(),
        nodes: source.nodes.values().map(saved).collect(),
        ..Tree::default()
    })
}

/// Applies writes: `+` creates, `-` deletes, `=` sets, and `!` sets the list.
fn after(source: &Source, writes: &str) -> Source {
    let mut source = source.clone();
    for (kind, name) in writes.split_whitespace().map(|write| write.split_at(1)) {
        let path = format!("{ROOT}/{name}");
        match kind {
            "+" => source.create(&path),
            "-" => source.delete(&path),
            "=" => source.set(&path),
            _ => source.node(&path).acl_version += 1,
        }
    }
    source
}

/// The cluster's own writes neither hide a change, nor count as one.
pub(super) fn an_export_reports_exactly_the_changes_in_zookeeper() -> Result<(), String> {
    let (mut cluster, mut source) = (Cluster::new()?, after(&Source::new(100, 1), "+a/box"));
    source.node("/zk/a/box").life = Some(Life::Container);
    cluster.import(&source, ROOT, &[])?;
    for write in [
        set("/zk/a/x"),
        set_acl("/zk/a/x"),
        create("/zk/a/z", false),
        delete("/zk/a/z"),
        delete("/zk/b/y"),
        delete("/zk/b"),
        create("/zk/b", false),
    ] {
        cluster.call(write)?;
    }
    // So far, the record is that of feature level 3.
    cluster.export("/zk/a", files(&source), Kind::Unhashed, ROOT)?;
    cluster.export("/zk/a", files(&source), Kind::Newer, "")?;
    cluster.export("/zk/a", files(&after(&source, "-a/x")), Kind::Newer, "/a")?;

    let hashed = original("/", &source.below(ROOT));
    cluster.call(transfer(ROOT, Side::Cluster, &[], Some(hashed)))?;
    cluster.export("/zk/a", files(&source), Kind::Unhashed, "")?;
    for (writes, top, changed) in [
        ("", ROOT, ""),
        ("=a/x", "/zk/b", ""),
        ("-a/box", ROOT, ""),
        ("=a/box", ROOT, "/a/box"),
        ("=a/x", ROOT, "/a/x"),
        ("!a/x", "/zk/a", "/a/x"),
        ("-a/x", "/zk/a", "/a"),
        ("+a/c", "/zk/a", "/a /a/c"),
        ("+a/c -a/c", "/zk/a", "/a"),
        ("=b/y", "/zk/b", "/b/y"),
        ("-a/x -a/box -a", "/zk/a", "/a"),
    ] {
        cluster.export(top, files(&after(&source, writes)), Kind::Newer, changed)?;
    }
    an_unseen_container_can_expire()?;
    an_excluded_node_stays_in_zookeeper()?;
    an_excluded_subtree_is_judged_by_its_own_import()
}

fn an_unseen_container_can_expire() -> Result<(), String> {
    let mut cluster = Cluster::new()?;
    let mut source = after(
        &Source::new(100, 1),
        "+a/box +a/box/lock -a/box/lock +a/flag",
    );
    for node in source.nodes.values_mut() {
        (node.life, node.data) = (None, Some(Vec::new()));
    }
    cluster.import(&source, ROOT, &[])?;
    let hashed = original("/", &source.below(ROOT));
    cluster.call(transfer(ROOT, Side::Cluster, &[], Some(hashed)))?;
    for (writes, top, changed) in [
        ("-a/box", "/zk/a", ""),
        ("!a/flag", "/zk/a", "/a/flag"),
        ("-a/flag", "/zk/a", "/a"),
        ("-b/y", "/zk/b", "/b"),
    ] {
        cluster.export(top, files(&after(&source, writes)), Kind::Newer, changed)?;
    }
    let assumed = Kind::AssumedContainer;
    cluster.export("/zk/a", files(&source), assumed, "")?;
    let removed = after(&source, "-a/box -a/flag");
    cluster.export("/zk/a", files(&removed), assumed, "/zk/a/box")?;
    cluster.call(delete("/zk/a/box"))?;
    cluster.export("/zk/a", files(&source), Kind::Removed, "/a/box")
}

fn an_excluded_node_stays_in_zookeeper() -> Result<(), String> {
    let (top, except) = ("/zk/a/x", ["/zk/a/x".to_owned()]);
    let (early, source) = (
        after(&Source::new(100, 1), "-a/x"),
        after(&Source::new(100, 1), "-a/x +a/x +a/x/in"),
    );
    let mut rest = source.clone();
    rest.nodes.retain(|path, _| !path.starts_with(top));
    // The excluded top is older or younger than the import, which is the first or follows a wider one.
    for (copied, from, root) in [
        (&rest, "/", ROOT),
        (&early, "/", ROOT),
        (&rest, "/a", "/zk/a"),
    ] {
        for (write, writes_there, conflicts, removed) in [
            (set("/zk/b"), "", "", ""),
            (set("/zk/a"), "=a/x !a/x +a/x/new", "", ""),
            (set("/zk/a"), "-a/x/in -a/x", "", ""),
            (set("/zk/a"), "-a/x/in -a/x +a/x", "", ""),
            (set("/zk/b"), "=a", "/a", ""),
            (set("/zk/b"), "+a/c", "/a/c", ""),
            (create(top, false), "", "/a/x", ""),
            (create(top, false), "-a/x/in -a/x", "", ""),
            (delete("/zk/a"), "", "", ""),
            (delete("/zk/a"), "-a/x/in -a/x", "", "/a"),
        ] {
            let mut cluster = Cluster::new()?;
            if root != ROOT {
                cluster.import(&early, ROOT, &[])?;
                cluster.call(record(arrival("/", ROOT, &[], &early.below(ROOT))))?;
            }
            cluster.call(record(exclusion("/a/x", top)))?;
            cluster.import(copied, root, &[])?;
            cluster.export(ROOT, files(&source), Kind::Removed, "")?;
            cluster.call(record(arrival(from, root, &except, &copied.below(root))))?;
            cluster.call(write)?;
            let tree = || with_owner(&after(&source, writes_there), "/a/x/new");
            cluster.export(ROOT, tree(), Kind::Newer, conflicts)?;
            cluster.export(ROOT, tree(), Kind::Removed, removed)?;
            cluster.export(ROOT, tree(), Kind::InUse, "")?;
        }
    }
    // Only the end of an import takes the path from ZooKeeper, and a new exclusion gives it back.
    let mut cluster = Cluster::new()?;
    cluster.call(record(exclusion("/a/x", top)))?;
    cluster.import(&source, ROOT, &[])?;
    cluster.call(delete("/zk/a/x/in"))?;
    cluster.call(delete(top))?;
    for (call, in_use) in [
        (arrival("/", ROOT, &["/zk/c".to_owned()], &[]), ""),
        (arrival("/", ROOT, &[], &source.below(ROOT)), "/a/x/in"),
        (exclusion("/a/x", top), ""),
    ] {
        cluster.call(record(call))?;
        cluster.export(ROOT, with_owner(&source, "/a/x/in"), Kind::InUse, in_use)?;
    }
    Ok(())
}

/// Returns files in which the node at `path`, if any, is ephemeral.
fn with_owner(source: &Source, path: &str) -> Option<Tree> {
    let mut tree = files(source)?;
    if let Some(node) = tree.nodes.get_mut(path) {
        node.ephemeral_owner = 1;
    }
    Some(tree)
}

fn an_excluded_subtree_is_judged_by_its_own_import() -> Result<(), String> {
    let (mut cluster, source) = Cluster::with_copy()?;
    let rest = after(&source, "-a/x").below(ROOT);
    cluster.call(record(arrival("/", ROOT, &["/zk/a/x".to_owned()], &rest)))?;
    cluster.call(set("/zk/a"))?;
    let changed = after(&source, "=a/x");
    cluster.export("/zk/a", files(&changed), Kind::Newer, "/a/x")?;

    cluster.import(&changed, "/zk/a/x", &[])?;
    let part = original("/a/x", &changed.below("/zk/a/x"));
    cluster.call(transfer("/zk/a/x", Side::Cluster, &[], Some(part)))?;
    cluster.call(set("/zk/a/x"))?;
    cluster.export("/zk/a", files(&changed), Kind::Newer, "")
}

pub(super) fn a_closed_subtree_refuses_clients_until_it_returns() -> Result<(), String> {
    let (mut cluster, _) = Cluster::with_copy()?;
    let writes = [
        set("/zk/a"),
        set_acl("/zk/a/x"),
        create("/zk/a/z", true),
        delete("/zk/a/x"),
    ];
    for (call, open) in [
        (transfer(ROOT, Side::ZooKeeper, &[], None), "/zk/zookeeper"),
        (transfer("/zk/b", Side::Cluster, &[], None), "/zk/b/z"),
        (transfer(ROOT, Side::Cluster, &["/zk/a"], None), "/zk/a2"),
    ] {
        cluster.call(call)?;
        cluster.call(create(open, false))?;
        for write in &writes {
            if cluster.call(write.clone()).is_ok() {
                return Err(format!("a closed subtree has accepted {write:?}"));
            }
        }
    }
    cluster.call(transfer("/zk/a", Side::Cluster, &[], None))?;
    writes.into_iter().try_for_each(|write| cluster.call(write))
}
