//! Reads of several nodes as of one zxid (rule R85).

use std::sync::atomic::{AtomicBool, Ordering};

use folkmoot_client::{Multi, NodeKind, Zxid};
use serde_json::{Value, json};

use super::{found, lose_server, with};
use crate::driver::{Driver, eventually, number};
use crate::stage::{LONG, Stage};
use crate::verdict::{Verdict, conclusive, ensure, same};

fn nodes_in(reply: &Value) -> &[Value] {
    reply["nodes"].as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn selected_nodes(stage: &Stage) -> Verdict {
    const RULE: &str = "a read returns the selected nodes, parents first";
    // As strings, these paths have another order. The last name has characters with a meaning in URLs.
    let names = ["a", "a/b", "a-b", "b", "b/a", "c &+%ü"];
    let paths = names.map(|name| stage.node(name, name));
    let [a, a_b, a_dash, b, b_a, odd] = &paths;
    let top = &stage.root();
    let root = &"/".to_owned();
    let missing = &stage.path("missing");
    let mut client = stage.client()?;
    let tree = json!({"op": "read", "path": top});
    let tree_with = |argument, value: Value| with(tree.clone(), argument, value);
    let many = |paths: &[&String]| json!({"op": "read", "paths": paths});

    // Each read has its expected paths, and whether it is truncated.
    let reads = [
        (tree.clone(), vec![top, a, a_b, a_dash, b, b_a, odd], false),
        (
            tree_with("children", json!(true)),
            vec![top, a, a_dash, b, odd],
            false,
        ),
        (tree_with("prefix", json!("a")), vec![a, a_b, a_dash], false),
        (tree_with("prefix", json!("c &+%")), vec![odd], false),
        (tree_with("limit", json!(0)), vec![], true),
        (tree_with("limit", json!(3)), vec![top, a, a_b], true),
        (
            with(tree_with("after", json!(a_b)), "limit", 2),
            vec![a_dash, b],
            true,
        ),
        (
            with(tree_with("after", json!(b)), "limit", 2),
            vec![b_a, odd],
            false,
        ),
        (tree_with("path", json!(missing)), vec![], false),
        (
            many(&[odd, missing, a_dash, a_b, odd]),
            vec![a_b, a_dash, odd],
            false,
        ),
        (many(&[]), vec![], false),
        // A local read can miss the other nodes, which are new.
        (with(many(&[root]), "local", true), vec![root], false),
    ];
    for (read, expected, is_truncated) in reads {
        let reply = client.ok(read)?;
        let paths = Vec::from_iter(nodes_in(&reply).iter().map(|node| &node["path"]));
        same(
            RULE,
            json!([paths, reply["truncated"]]),
            json!([expected, is_truncated]),
        )?;
    }

    const VALUES: &str = "a read returns whole values, or none";
    let long = "é".repeat(5000);
    let mzxid = stage.must(stage.direct.set(odd, &*long, None)).zxid;
    let whole = client.ok(many(&[odd]))?["nodes"].take();
    same(VALUES, whole, json!([found(odd, &long, mzxid)]))?;
    let without = with(tree_with("path", json!(odd)), "without_values", true);
    same(
        VALUES,
        client.ok(without)?["nodes"].take(),
        json!([found(odd, "", mzxid)]),
    )?;
    client.refused(RULE, tree_with("after", json!("relative")), "bad-path")
}

/// The children of a run's node, which need many pages of a reply.
struct LargeTree {
    paths: Vec<String>,
}

impl LargeTree {
    const VALUE_BYTES: usize = 4096;

    fn create(stage: &Stage, children: usize) -> Self {
        let paths = (0..children).map(|number| stage.path(&format!("{number:04}")));
        let paths = Vec::from_iter(paths);
        let value = "0".repeat(Self::VALUE_BYTES);
        for paths in paths.chunks(100) {
            let add =
                |multi: Multi, path: &String| multi.create(path, &*value, NodeKind::PERSISTENT);
            stage.must(stage.direct.multi(paths.iter().fold(Multi::new(), add)));
        }
        Self { paths }
    }

    /// Writes the first and the last child in one transaction.
    fn write_both_ends(&self, stage: &Stage) -> Zxid {
        let first = Multi::new().set(&self.paths[0], "changed", None);
        let both = first.set(&self.paths[self.paths.len() - 1], "changed", None);
        stage.must(stage.direct.multi(both)).zxid
    }

    /// Checks the reply to a read of the children, and returns the last write of both ends.
    fn check(&self, reply: &Value) -> Verdict<Zxid> {
        const RULE: &str = "a read shows the state at one zxid";
        let nodes = nodes_in(reply);
        let paths = nodes.iter().map(|node| &node["path"]);
        let detail = format!("it has {} nodes", nodes.len());
        ensure("a read has each node once", paths.eq(&self.paths), detail)?;
        let first = number(&nodes[0]["mzxid"])?;
        same(RULE, number(&nodes[nodes.len() - 1]["mzxid"])?, first)?;
        let zxid = number(&reply["zxid"])?;
        ensure(RULE, first <= zxid, format!("{first} is later than {zxid}"))?;
        Ok(Zxid(first))
    }
}

fn read_children(stage: &Stage) -> Value {
    json!({"op": "read", "path": stage.root(), "prefix": "0"})
}

pub(super) fn read_beside_a_writer(stage: &Stage) -> Verdict {
    let tree = LargeTree::create(stage, 50);
    let mut client = stage.client()?;
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                tree.write_both_ends(stage);
            }
        });
        let verdict = read_changing_tree(stage, &mut client, &tree);
        is_done.store(true, Ordering::Relaxed);
        verdict
    })
}

/// Reads in both ways, until each has returned several states.
fn read_changing_tree(stage: &Stage, client: &mut Driver, tree: &LargeTree) -> Verdict {
    const STATES: usize = 5;
    for read in [
        read_children(stage),
        json!({"op": "read", "paths": tree.paths}),
    ] {
        let mut states = Vec::new();
        eventually("reads reflect later writes", || {
            states.push(tree.check(&client.ok(read.clone())?)?);
            states.dedup();
            Ok((states.len() == STATES).then_some(()))
        })?;
    }
    Ok(())
}

/// The client receives the first pages of a read, and then loses its server.
pub(super) fn large_read_across_a_lost_connection(stage: &Stage) -> Verdict {
    const RULE: &str = "a read begins again after a lost connection";
    const CHILDREN: usize = 250;
    let tree = LargeTree::create(stage, CHILDREN);
    let mut client = stage.client_at(1, LONG)?;
    client
        .proxy
        .drop_replies_after(CHILDREN * LargeTree::VALUE_BYTES / 3);
    let read = client.begin(read_children(stage));
    eventually("a server answers a read", || {
        Ok((client.proxy.dropped() > 0).then_some(()))
    })?;
    let written = tree.write_both_ends(stage);
    let is_open = client.reply_so_far(read)?.is_none();
    conclusive(is_open, "the read has ended before its connection")?;
    lose_server(&client, 1);
    let reply = client.reply(read)?;
    same(RULE, &reply["error"], &Value::Null)?;
    same(RULE, tree.check(&reply["ok"])?, written)
}
