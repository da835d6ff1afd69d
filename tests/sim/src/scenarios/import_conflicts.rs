//! Scenarios of imports beside clients and other imports (rule R65).

use std::collections::BTreeMap;

use folkmoot_core::ImportLedger;
use folkmoot_core::execution::testbed::START;
use folkmoot_core::import_plan::Conflict::{self, Changed, Deleted, Foreign, Newer};
use folkmoot_core::import_plan::{Extra, Fate, Plan, Survey};
use folkmoot_core::state::{View as _, is_within};
use folkmoot_proto::client::KernelOperation::{
    ImportAdvance, ImportApply, ImportCompare, ImportCopy, ImportRemove,
};
use folkmoot_proto::client::{Operation, SnapshotNode, TreeOperation};
use folkmoot_proto::import::{
    Apply, CopiedNode, Difference, History, IMPORTS, Present, Record, decode_items, floor_above,
};
use folkmoot_proto::reply::Outcome;
use folkmoot_proto::zookeeper::{Life, ROOT, Write, WriteOperation};
use folkmoot_proto::{WallTime, Zxid, split_last};
use folkmoot_zookeeper::saved::export::{Export, Route};
use folkmoot_zookeeper::saved::{Kind, Node, Tree};

use super::leader::{Client, Leader, create};

/// A ZooKeeper.
#[derive(Clone)]
pub(super) struct Source {
    pub(super) zxid: u64,
    time: WallTime,
    pub(super) nodes: BTreeMap<String, CopiedNode>,
}

impl Source {
    pub(super) fn new(zxid: u64, time: u64) -> Self {
        let mut source = Self {
            zxid,
            time: WallTime(time),
            nodes: BTreeMap::new(),
        };
        source.node(ROOT);
        for path in ["/zk/a", "/zk/a/x", "/zk/b", "/zk/b/y"] {
            source.create(path);
        }
        source
    }

    pub(super) fn node(&mut self, path: &str) -> &mut CopiedNode {
        self.nodes.entry(path.to_owned()).or_insert(CopiedNode {
            path: path.to_owned(),
            data: Some(Vec::new()),
            life: Some(Life::Unlimited),
            next_child: Some(0),
            ..CopiedNode::default()
        })
    }

    fn count_child(&mut self, path: &str, created: u32) -> Zxid {
        self.zxid += 1;
        let zxid = Zxid(self.zxid);
        let parent = self.node(split_last(path).map_or(ROOT, |(parent, _)| parent));
        parent.history.pzxid = zxid;
        parent.history.cversion += 1;
        parent.next_child = parent.next_child.map(|next| next + created);
        zxid
    }

    pub(super) fn create(&mut self, path: &str) {
        let (zxid, ctime) = (self.count_child(path, 1), self.time);
        let node = self.node(path);
        node.data = Some(ctime.0.to_le_bytes().to_vec());
        node.history = History {
            czxid: zxid,
            mzxid: zxid,
            pzxid: zxid,
            ctime,
            ..History::default()
        };
    }

    pub(super) fn set(&mut self, path: &str) {
        self.zxid += 1;
        let zxid = self.zxid;
        let node = self.node(path);
        (node.data, node.history.mzxid) = (Some(zxid.to_string().into()), Zxid(zxid));
        node.history.version += 1;
    }

    pub(super) fn delete(&mut self, path: &str) {
        self.count_child(path, 0);
        self.nodes.remove(path);
    }

    pub(super) fn below(&self, root: &str) -> Vec<CopiedNode> {
        let nodes = self
            .nodes
            .values()
            .filter(|node| is_within(&node.path, root));
        nodes.cloned().collect()
    }
}

pub(super) struct Cluster {
    leader: Leader,
    client: Client,
}

impl Cluster {
    pub(super) fn new() -> Result<Self, String> {
        let mut leader = Leader::new()?;
        leader.raise_feature_level()?;
        let client = leader.open(1)?;
        Ok(Self { leader, client })
    }

    pub(super) fn with_copy() -> Result<(Self, Source), String> {
        let (mut cluster, source) = (Self::new()?, Source::new(100, 1));
        cluster.import(&source, ROOT, &[])?;
        Ok((cluster, source))
    }

    pub(super) fn call(&mut self, operation: impl Into<Operation>) -> Result<(), String> {
        self.leader.call_ok(&mut self.client, operation.into())
    }

    fn list(&self, path: &str) -> Vec<SnapshotNode> {
        let state = self.leader.state();
        let top = state.node(path).map(|node| SnapshotNode {
            path: path.to_owned(),
            data: node.data.to_vec(),
            stat: node.stat,
        });
        let names = state.children(path, None, usize::MAX).into_iter();
        top.into_iter()
            .chain(names.flat_map(|name| self.list(&format!("{path}/{name}"))))
            .collect()
    }

    fn compare(&mut self, node: &CopiedNode) -> Result<Option<Present>, String> {
        // As in the command, an unknown life must not hide that of the cluster's node.
        let life = Some(node.life.unwrap_or_default());
        let call = ImportCompare(vec![CopiedNode {
            life,
            ..node.clone()
        }])
        .into();
        let Ok(Outcome::Invoked(reply)) = self.leader.call(&mut self.client, call)? else {
            return Err(format!("cannot compare {}", node.path));
        };
        let found = decode_items::<Difference>(&reply).map_err(|error| error.to_string())?;
        Ok(found
            .first()
            .map_or(Some(node.as_present()), |one| one.present))
    }

    fn describe(&mut self, root: &str) -> Result<BTreeMap<String, Present>, String> {
        let mut all = BTreeMap::new();
        for SnapshotNode { path, .. } in self.list(root) {
            let node = CopiedNode {
                path,
                ..CopiedNode::default()
            };
            all.extend(self.compare(&node)?.map(|here| (node.path, here)));
        }
        Ok(all)
    }

    fn plan(&mut self, source: &Source, root: &str, fate: Fate) -> Result<Plan, String> {
        self.plan_with(source, root, |_| fate)
    }

    fn plan_with(
        &mut self,
        source: &Source,
        root: &str,
        fate: impl Fn(&str) -> Fate,
    ) -> Result<Plan, String> {
        self.call(ImportAdvance(floor_above(Zxid(source.zxid))))?;
        let (checked, nodes) = (self.leader.state().zxid(), source.below(root));
        let extra = self.describe(root)?.into_iter();
        let extra = extra.filter(|(path, _)| !source.nodes.contains_key(path));
        let survey = Survey {
            root,
            run: checked.0,
            zxid: Zxid(source.zxid),
            checked,
            now: WallTime(1000),
            nodes: &nodes,
            here: nodes
                .iter()
                .map(|node| self.compare(node))
                .collect::<Result<_, _>>()?,
            extra: extra
                .map(|(path, here)| Extra {
                    fate: fate(&path),
                    path,
                    here,
                })
                .collect(),
            filled: &[],
            copied: None,
            is_whole: true,
        };
        let mut ledger = ImportLedger::default();
        for name in self.leader.state().children(IMPORTS, None, usize::MAX) {
            ledger
                .add(&self.list(&format!("{IMPORTS}/{name}")))
                .map_err(|bad| bad.to_string())?;
        }
        ledger.recognise(&survey);
        Ok(survey.plan(&ledger))
    }

    /// Makes the first calls of a plan, with one step in each. None may lower a number.
    fn write(&mut self, source: &Source, plan: &Plan, calls: usize) -> Result<(), String> {
        let nodes = source.below(&plan.record.root);
        let finished = Record {
            finished: plan.finished,
            ..plan.record.clone()
        };
        let all = plan
            .steps(&nodes)
            .map(|step| (plan.record.clone(), 0, vec![step]));
        for (record, when, steps) in all.chain([(finished, 1, Vec::new())]).take(calls) {
            let before = self.describe(ROOT)?;
            let (record, marks) = (Some(record), Some(plan.marks[when].clone()));
            self.call(ImportApply(Box::new(Apply {
                record,
                marks,
                steps,
            })))?;
            for (path, new) in self.describe(ROOT)? {
                let old = before.get(&path).unwrap_or(&new);
                if numbers(old).zip(numbers(&new)).any(|(old, new)| new < old) {
                    return Err(format!("{path} went back from {old:?} to {new:?}"));
                }
            }
        }
        Ok(())
    }

    /// Checks the paths of one finding in the export of `top`.
    pub(super) fn export(
        &self,
        top: &str,
        merged: Option<Tree>,
        finding: Kind,
        paths: &str,
    ) -> Result<(), String> {
        let mut export = Route::new(top, None)
            .and_then(|route| Export::new(self.leader.state(), route, merged, WallTime(0)))
            .map_err(|error| error.to_string())?;
        let found = export.findings.remove(&finding).unwrap_or_default();
        match found.join(" ") == paths {
            true => Ok(()),
            false => Err(format!(
                "{finding:?} in {top} has {found:?}, and not {paths:?}"
            )),
        }
    }

    /// Imports with `--delete --overwrite`, and expects these conflicts. A repetition has nothing to do.
    pub(super) fn import(
        &mut self,
        source: &Source,
        root: &str,
        conflicts: &[(&str, Conflict)],
    ) -> Result<(), String> {
        let plan = self.plan(source, root, Fate::Deleted)?;
        let found = Vec::from_iter(plan.conflicts.iter().map(|(path, why)| (&**path, *why)));
        if found != conflicts {
            return Err(format!(
                "the conflicts are {found:?}, and not {conflicts:?}"
            ));
        }
        self.write(source, &plan, usize::MAX)?;
        let again = self.plan(source, root, Fate::Deleted)?;
        match again.conflicts.is_empty() && again.outline().len() == 0 {
            true => Ok(()),
            false => Err(format!("after {conflicts:?}, a repetition plans {again:?}")),
        }
    }
}

fn numbers(node: &Present) -> impl Iterator<Item = u64> {
    let stat = node.history;
    // The root's next sequence number begins at -1.
    let counters = [
        stat.version,
        stat.cversion,
        node.acl_version,
        node.next_child.wrapping_add(1),
    ];
    [stat.czxid.0, stat.mzxid.0, stat.pzxid.0]
        .into_iter()
        .chain(counters.map(u64::from))
}

pub(super) fn set(path: &str) -> Operation {
    TreeOperation::set(path, "client", None).into()
}

pub(super) fn delete(path: &str) -> Operation {
    TreeOperation::Delete {
        path: path.to_owned(),
        expected: None,
    }
    .into()
}

pub(super) fn set_acl(path: &str) -> Operation {
    let operations = vec![WriteOperation::SetAcl {
        path: path.to_owned(),
        acl: Vec::new(),
        version: None,
    }];
    Operation::ZooKeeper(Box::new(Write {
        identities: Vec::new().into(),
        operations,
    }))
}

/// Each write of a client is a conflict, however far the source has advanced, but only in its subtree.
pub(super) fn an_import_notices_each_write_of_a_client() -> Result<(), String> {
    for (epochs, root) in [(0, ROOT), (0, "/zk/a"), (40, ROOT), (40, "/zk/a")] {
        for (writes, conflicts) in [
            (vec![], vec![]),
            (vec![set("/zk/a/x"); 3], vec![("/zk/a/x", Changed)]),
            (vec![set_acl("/zk/a/x")], vec![("/zk/a/x", Changed)]),
            (vec![create("/zk/a/z", false)], vec![("/zk/a/z", Foreign)]),
            (vec![delete("/zk/a/x")], vec![("/zk/a/x", Deleted)]),
            (
                vec![delete("/zk/a/x"), delete("/zk/a")],
                vec![("/zk/a", Deleted), ("/zk/a/x", Deleted)],
            ),
        ] {
            let (mut cluster, mut source) = Cluster::with_copy()?;
            writes
                .into_iter()
                .try_for_each(|write| cluster.call(write))?;
            source.zxid += epochs << 32;
            source.delete("/zk/b/y");
            source.create("/zk/b/new");
            cluster.import(&source, "/zk/b", &[])?;
            for conflicts in [&conflicts[..], &[]] {
                source.set("/zk/a/x");
                source.node("/zk/a/x").acl_version += 2;
                cluster.import(&source, root, conflicts)?;
            }
        }
    }
    Ok(())
}

pub(super) fn an_import_notices_other_and_older_sources() -> Result<(), String> {
    let all = ["/zk/a", "/zk/a/x", "/zk/b", "/zk/b/y"].map(|path| (path, Foreign));
    for zxid in [1, 100, 90 << 32] {
        let (mut cluster, first) = Cluster::with_copy()?;
        cluster.import(&Source::new(zxid, 2), ROOT, &all)?;
        cluster.import(&first, ROOT, &all)?;
    }
    let (mut cluster, old) = Cluster::with_copy()?;
    let mut new = old.clone();
    new.set("/zk/a");
    new.delete("/zk/b/y");
    new.create("/zk/c");
    cluster.import(&new, ROOT, &[])?;
    cluster.import(
        &old,
        ROOT,
        &["/zk/a", "/zk/b/y", "/zk/c"].map(|path| (path, Newer)),
    )
}

/// The client's node has a lower zxid than all nodes of the source.
pub(super) fn a_killed_import_finishes_and_adopts_no_earlier_node() -> Result<(), String> {
    for calls in 0..=6 {
        let (mut cluster, source) = (Cluster::new()?, Source::new(100, 1));
        cluster.call(create(ROOT, false))?;
        cluster.call(create("/zk/early", false))?;
        let plan = cluster.plan(&source, ROOT, Fate::Kept)?;
        cluster.write(&source, &plan, calls)?;
        cluster.import(&source, ROOT, &[("/zk/early", Foreign)])?;
        for node in source.nodes.values().skip(1) {
            if cluster.compare(node)? != Some(node.as_present()) {
                return Err(format!(
                    "{} differs after a kill at call {calls}",
                    node.path
                ));
            }
        }
    }
    Ok(())
}

pub(super) fn the_leader_refuses_an_import_whose_check_is_stale() -> Result<(), String> {
    for write in [
        Some(set("/zk/a/x")),
        Some(set_acl("/zk/a/x")),
        Some(delete("/zk/a/x")),
        Some(set("/zk/b/y")),
        Some(create("/zk/b/y/z", false)),
        Some(create("/zk/c", false)),
        None,
    ] {
        let (mut cluster, old) = Cluster::with_copy()?;
        let mut source = old.clone();
        source.set("/zk/a/x");
        source.delete("/zk/b/y");
        source.create("/zk/c");
        let plan = cluster.plan(&source, ROOT, Fate::Deleted)?;
        match write.clone() {
            Some(write) => cluster.call(write)?,
            None => cluster.import(&old, "/zk/a", &[])?,
        }
        if cluster.write(&source, &plan, usize::MAX).is_ok() {
            return Err(format!("the import went on after {write:?}"));
        }
    }
    Ok(())
}

pub(super) fn imports_with_and_without_records_undo_nothing() -> Result<(), String> {
    let (mut cluster, mut source) = (Cluster::new()?, Source::new(100, 1));
    let nodes = source.below(ROOT);
    cluster.call(ImportAdvance(floor_above(Zxid(source.zxid))))?;
    cluster.call(ImportCopy([&nodes[..], &nodes].concat()))?;
    cluster.call(set("/zk/a/x"))?;
    if cluster.call(ImportCopy(nodes)).is_ok() {
        return Err("an earlier command has undone a write".to_owned());
    }
    source.set("/zk/b");
    source.delete("/zk/b/y");
    cluster.import(&source, ROOT, &[("/zk/a/x", Changed)])?;
    match cluster.call(ImportRemove(vec!["/zk/a/x".to_owned()])) {
        Ok(()) => Err("an earlier command has changed a recorded copy".to_owned()),
        Err(_) => Ok(()),
    }
}

/// The source creates a parent again, whose copy keeps a child, or has had a client's.
pub(super) fn an_import_repeats_no_sequence_number_in_use() -> Result<(), String> {
    for fate in [Fate::Kept, Fate::Deleted] {
        let (mut cluster, mut source) = Cluster::with_copy()?;
        if fate == Fate::Deleted {
            cluster.call(create("/zk/a/z", false))?;
            cluster.call(delete("/zk/a/z"))?;
        }
        source.delete("/zk/a/x");
        source.delete("/zk/a");
        source.create("/zk/a");
        let plan = cluster.plan(&source, ROOT, fate)?;
        cluster.write(&source, &plan, usize::MAX)?;
    }
    Ok(())
}

pub(super) fn the_import_of_an_export_notices_a_deletion() -> Result<(), String> {
    let (mut cluster, mut source) = (Cluster::new()?, Source::new(64 << 32, 1));
    for path in [ROOT, "/zk/own", "/zk/own/job"] {
        cluster.call(create(path, false))?;
    }
    for SnapshotNode { path, data, stat } in cluster.list("/zk/own") {
        let node = source.node(&path);
        (node.data, node.history) = (Some(data), History::from_stat(&stat));
    }
    cluster.call(delete("/zk/own/job"))?;
    cluster.import(&source, "/zk/own", &[("/zk/own/job", Deleted)])
}

/// While it follows changes, the command deletes only the nodes that it has copied itself.
pub(super) fn only_a_clients_child_is_a_conflict_for_its_parent() -> Result<(), String> {
    let (mut cluster, mut source) = Cluster::with_copy()?;
    // Each plan here is another run, which recognises its source by a remaining node.
    source.create("/zk/c");
    cluster.import(&source, ROOT, &[])?;
    cluster.call(create("/zk/b/y/z", false))?;
    for path in ["/zk/a/x", "/zk/a", "/zk/b/y", "/zk/b"] {
        source.delete(path);
    }
    let plan = cluster.plan_with(&source, ROOT, |path| match path {
        "/zk/a" | "/zk/b" => Fate::Deleted,
        _ => Fate::Kept,
    })?;
    if plan.conflicts != BTreeMap::from([("/zk/b".to_owned(), Changed)]) {
        return Err(format!("the conflicts are {:?}", plan.conflicts));
    }
    cluster.write(&source, &plan, usize::MAX)
}

pub(super) fn an_import_leaves_an_expired_node_deleted() -> Result<(), String> {
    let (mut cluster, mut source) = Cluster::with_copy()?;
    // The record cannot tell this deletion from the cluster's own.
    cluster.call(delete("/zk/a/x"))?;
    cluster.call(delete("/zk/a"))?;
    source.node("/zk/a").life = Some(Life::Container);
    source.node("/zk/a/x").life = Some(Life::TimeToLive { millis: 999 });
    cluster.import(&source, ROOT, &[])?;
    match cluster.list("/zk/a").is_empty() {
        true => Ok(()),
        false => Err("the container is back".to_owned()),
    }
}

pub(super) fn an_import_remembers_the_lives_that_its_source_hides() -> Result<(), String> {
    let (mut cluster, mut source) = (Cluster::new()?, Source::new(100, 1));
    source.node("/zk/a/x").life = Some(Life::Container);
    source.node("/zk/b/y").life = Some(Life::TimeToLive { millis: 1 << 39 });
    source.node("/zk/b/y").history.mtime = START.wall;
    cluster.import(&source, ROOT, &[])?;
    source.nodes.values_mut().for_each(|node| node.life = None);
    cluster.import(&source, ROOT, &[])?;
    cluster.call(delete("/zk/a/x"))?;
    cluster.call(delete("/zk/b/y"))?;
    source.create("/zk/a/x/child");
    let lost = cluster.plan(&source, ROOT, Fate::Kept)?.lost_lives;
    cluster.import(&source, ROOT, &[])?;
    let life = cluster.describe(ROOT)?.get("/zk/a/x").map(|node| node.life);
    match lost == ["/zk/b/y"] && life == Some(Life::Container) {
        true => Ok(()),
        false => Err(format!(
            "the container is {life:?}, and the losses are {lost:?}"
        )),
    }
}

pub(super) fn an_export_notices_an_unfinished_import() -> Result<(), String> {
    let (mut cluster, source) = (Cluster::new()?, Source::new(100, 1));
    let plan = cluster.plan(&source, ROOT, Fate::Kept)?;
    cluster.write(&source, &plan, 2)?;
    cluster.export("/zk/a", None, Kind::UnfinishedImport, "/zk/a")?;
    cluster.import(&source, "/zk/a", &[])?;
    cluster.export("/zk/a", None, Kind::UnfinishedImport, "")?;
    cluster.export(ROOT, None, Kind::UnfinishedImport, ROOT)?;

    // The source of this repetition has the zxid of a finished import.
    let (mut cluster, source) = Cluster::with_copy()?;
    cluster.call(delete("/zk/a/x"))?;
    cluster.export(ROOT, None, Kind::UnfinishedImport, "")?;
    let plan = cluster.plan(&source, ROOT, Fate::Kept)?;
    cluster.write(&source, &plan, 1)?;
    cluster.export(ROOT, None, Kind::UnfinishedImport, ROOT)
}

pub(super) fn an_export_notices_old_files_and_an_original_elsewhere() -> Result<(), String> {
    let (cluster, _) = Cluster::with_copy()?;
    for (zxid, ctime, path, old, other) in [
        (104, 1, "/a", "", ""),
        (103, 1, "/a", ROOT, ""),
        (103, 1, "/f", ROOT, "/f"),
        (103, 2, "/f", "", ""),
    ] {
        let node = Node {
            czxid: 101,
            ctime,
            ..Node::default()
        };
        let files = || Tree {
            zxid,
            nodes: [(path.to_owned(), node.clone())].into(),
            ..Tree::default()
        };
        cluster.export("/zk/b", Some(files()), Kind::OldFiles, old)?;
        cluster.export("/zk/a", Some(files()), Kind::OtherPath, other)?;
    }
    Ok(())
}
