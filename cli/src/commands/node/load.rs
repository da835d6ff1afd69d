//! `folkmoot import FILE`: creates the nodes of an [`export`](super::export).
//!
//! The command checks the file, compares it with the cluster, and only then writes what differs. So
//! it can be repeated after an interruption.

use std::collections::BTreeMap;
use std::path::Path;

use folkmoot_admin::inspect::unless_missing;
use folkmoot_admin::multi::{present, value};
use folkmoot_client::{NodeKind, NodePath, Session, Zxid};
use folkmoot_core::state::PathKey;
use folkmoot_core::state::kernel_nodes::{self, is_reserved};
use folkmoot_proto::client::{TreeOperation, WriteMode, sequence_of};
use folkmoot_proto::limits::TTL_MS_MAX;
use futures_util::{StreamExt as _, stream};
use serde::{Deserialize, Serialize};

use super::export::FORMAT;
use super::subtree::{batches, operation_failure};
use super::write::parents;
use super::{input, txn};
use crate::args::Global;
use crate::commands::migration::files::is_config;
use crate::commands::migration::import::Load;
use crate::connect::{Interrupts, with_session};
use crate::failure::{Code, Failure, bad_node};
use crate::input::Bound;
use crate::ui::progress::Progress;
use crate::ui::{Output, nodes};

const EXAMPLE: &str = r#"{"path": "/a", "nodes": [{"path": "/a/b", "data": "1"}]}"#;
/// The reads that are in flight together. Each can return a whole value.
const READS_MAX: usize = 128;
/// The number of times that the file is compared and written, while other clients change its nodes.
const ROUNDS_MAX: usize = 5;
/// The number of paths that an error lists.
const LISTED_MAX: usize = 10;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Export {
    format: Option<u32>,
    path: String,
    #[serde(rename = "zxid")]
    _zxid: Option<Zxid>,
    nodes: Vec<Exported>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Exported {
    path: String,
    #[serde(default, deserialize_with = "present")]
    data: Option<String>,
    #[serde(default, deserialize_with = "present")]
    data_hex: Option<String>,
    #[serde(default, deserialize_with = "present")]
    ttl_ms: Option<u64>,
}

#[derive(Default)]
struct Content {
    data: Vec<u8>,
    ttl_ms: Option<u64>,
}

/// The nodes that must exist, at their new paths.
struct Tree {
    top: NodePath,
    /// Each comes before its children. A parent that the file lacks has no content.
    nodes: BTreeMap<PathKey, Option<Content>>,
}

#[derive(Clone, Copy, Default, Serialize)]
struct Counts {
    created: usize,
    changed: usize,
    unchanged: usize,
    /// The nodes that differ from the file.
    kept: usize,
}

#[derive(Serialize)]
struct Imported<'a> {
    path: &'a str,
    dry_run: bool,
    #[serde(flatten)]
    counts: Counts,
}

pub(super) async fn run(
    global: &Global,
    file: &Path,
    load: &Load,
    out: Output,
) -> Result<(), Failure> {
    let export = input::document(file, Bound::Export, EXAMPLE).map_err(|failure| {
        if is_config(file) {
            input::invalid(
                file,
                "the file is a configuration of ZooKeeper: pass it with --from-config",
            )
        } else if file.is_dir() {
            failure.and("pass ZooKeeper's dataDir with --from-snapshot")
        } else {
            failure
        }
    });
    let tree = Tree::from_export(export?, load.to.clone());
    let tree = tree.map_err(|mistake| input::invalid(file, mistake))?;
    let body = async |session: &Session| {
        // All later reads of the session are at least as recent as this one.
        session.linearizable().exists(tree.top.as_str()).await?;
        import(session, &tree, load).await
    };
    let counts = with_session(global, Interrupts::End, body).await?;
    let (path, dry_run) = (tree.top.as_str(), load.dry_run);
    let Counts {
        created,
        changed,
        unchanged,
        kept,
    } = counts;
    let verb = if dry_run { "would import" } else { "imported" };
    let mut text =
        format!("{verb} {path}: {created} created, {changed} changed, {unchanged} unchanged");
    if load.keep_existing {
        text += &format!(", {kept} kept");
    }
    let imported = Imported {
        path,
        dry_run,
        counts,
    };
    out.print(&text, &imported)
}

impl Tree {
    /// Checks a file, and moves its nodes to `to`. Returns its first mistake.
    fn from_export(export: Export, to: Option<NodePath>) -> Result<Self, String> {
        if let Some(format) = export.format.filter(|format| *format != FORMAT) {
            return Err(format!(
                "the format {format} is unknown: use the release that wrote it"
            ));
        }
        let parse = |path: &str| {
            NodePath::parse(path).map_err(|error| format!("invalid path {path:?}: {error}"))
        };
        let from = parse(&export.path)?;
        let top = to.unwrap_or_else(|| from.clone());
        let mut nodes = BTreeMap::new();
        let mut add = |node: Exported| {
            if !from.contains(&parse(&node.path)?) {
                return Err(format!(
                    "{} is not at or below {from}, the file's `path`",
                    node.path
                ));
            }
            let relative = node.path.get(from.as_str().len()..).unwrap_or_default();
            let path = top.join(relative.trim_start_matches('/'));
            let path = path.map_err(|error| error.to_string())?;
            if is_reserved(path.as_str()) {
                return Err(format!("only the kernel writes to {path}"));
            }
            let (data, ttl_ms) = (value(node.data, node.data_hex)?, node.ttl_ms);
            if ttl_ms.is_some_and(|millis| !(1..=TTL_MS_MAX).contains(&millis)) {
                return Err(format!("`ttl_ms` must be between 1 and {TTL_MS_MAX}"));
            }
            if ttl_ms.is_some() && path.is_root() {
                return Err("/ cannot have a time to live".to_owned());
            }
            for parent in parents(path.as_str()).rev().map(PathKey::new) {
                if nodes.contains_key(&parent) {
                    break;
                }
                nodes.insert(parent, None);
            }
            let data = data.unwrap_or_default();
            match nodes.insert(PathKey::new(path.as_str()), Some(Content { data, ttl_ms })) {
                Some(Some(_)) => Err(format!("{} occurs twice: remove one", node.path)),
                _ => Ok(()),
            }
        };
        for (index, node) in export.nodes.into_iter().enumerate() {
            add(node).map_err(|mistake| format!("nodes[{index}]: {mistake}"))?;
        }
        Ok(Self { top, nodes })
    }

    /// Checks the nodes against the limits and the mounts of the cluster.
    async fn check(&self, session: &Session) -> Result<(), Failure> {
        let node = kernel_nodes::limits();
        let limits = node
            .decode(&session.get(node.path()).await?.data)
            .map_err(bad_node)?;
        let limit = limits.value_bytes_max;
        let large = self.nodes.iter().filter(|(_, content)| {
            (content.as_ref()).is_some_and(|content| content.data.len() > limit as usize)
        });
        let problem = format!("values can have at most {limit} bytes: shorten those of");
        refuse(
            Code::TooLarge,
            &problem,
            large.map(|(path, _)| path.as_str()),
        )?;
        // The file has the parents of all its nodes.
        let mounts = session.mounts().await?;
        let mounts = mounts.iter().map(|mount| mount.path.as_str());
        let mounts = mounts.filter(|mount| self.nodes.contains_key(&PathKey::new(mount)));
        let problem =
            "only plugins write to their mounts: choose another path with --to, or unmount";
        refuse(Code::MountExists, problem, mounts)
    }

    /// Compares the nodes with the cluster, and returns the writes that are needed.
    async fn plan(
        &self,
        session: &Session,
        load: &Load,
    ) -> Result<(Vec<TreeOperation>, Counts), Failure> {
        let ttls = session.ttls(self.top.as_str(), true).await?.into_iter();
        let ttls: BTreeMap<_, _> = ttls.map(|node| (node.path, node.ttl_ms)).collect();
        let mut found = stream::iter(&self.nodes)
            .map(|(path, content)| async move {
                let found = match content {
                    Some(_) => unless_missing(session.get(path.as_str()).await)
                        .map(|node| node.map(|node| (node.stat, node.data))),
                    // This needs no right to read the parent.
                    None => (session.exists(path.as_str()).await)
                        .map(|stat| stat.map(|stat| (stat, Vec::new()))),
                };
                (path.as_str(), content, found)
            })
            .buffered(READS_MAX)
            .enumerate();
        let (mut writes, mut counts) = (Vec::new(), Counts::default());
        let (mut ephemeral, mut different) = (Vec::new(), Vec::new());
        let mut progress = Progress::new();
        while let Some((done, (path, content, found))) = found.next().await {
            progress.show(|| format!("compared {done} of {} nodes", self.nodes.len()));
            match (content, found?) {
                (_, None) => {
                    counts.created += 1;
                    writes.push(creation(
                        path,
                        content.as_ref().unwrap_or(&Content::default()),
                    ));
                }
                (_, Some((stat, _))) if stat.ephemeral_owner.is_some() => ephemeral.push(path),
                (None, Some(_)) => {}
                (Some(content), Some((stat, data))) => {
                    let is_same_ttl = content.ttl_ms == ttls.get(path).copied();
                    if is_same_ttl && content.data == data {
                        counts.unchanged += 1;
                    } else if load.overwrite {
                        counts.changed += 1;
                        writes.push(change(path, content, stat.version, is_same_ttl));
                    } else if load.keep_existing {
                        counts.kept += 1;
                    } else {
                        different.push(path);
                    }
                }
            }
        }
        let problem = "ephemeral nodes are in the way: stop the owners of";
        refuse(Code::NodeExists, problem, ephemeral.into_iter())?;
        let problem = "existing nodes differ from the file: add --overwrite or --keep-existing for";
        refuse(Code::NodeExists, problem, different.into_iter())?;
        Ok((writes, counts))
    }
}

async fn import(session: &Session, tree: &Tree, load: &Load) -> Result<Counts, Failure> {
    let (mut rounds, mut done) = (1, Counts::default());
    loop {
        let failure = match round(session, tree, load, &mut done).await {
            Ok(counts) => return Ok(counts),
            Err(Stopped::ByChange(_)) if rounds < ROUNDS_MAX => {
                rounds += 1;
                continue;
            }
            Err(Stopped::ByChange(failure) | Stopped::Failed(failure)) => failure,
        };
        return Err(match done.created + done.changed {
            0 => failure,
            written => failure.and(format!(
                "The command has written {}: repeat it for the rest",
                nodes(written)
            )),
        });
    }
}

enum Stopped {
    /// Another client has changed a node since the comparison.
    ByChange(Failure),
    Failed(Failure),
}

/// Compares and writes once. `done` counts the writes of all rounds.
async fn round(
    session: &Session,
    tree: &Tree,
    load: &Load,
    done: &mut Counts,
) -> Result<Counts, Stopped> {
    tree.check(session).await.map_err(Stopped::Failed)?;
    let (writes, counts) = tree.plan(session, load).await.map_err(Stopped::Failed)?;
    if load.dry_run {
        return Ok(counts);
    }
    let earlier = done.created + done.changed;
    let mut progress = Progress::new();
    for batch in batches(&writes) {
        let written = txn::execute(session, batch, load.guards.clone()).await;
        let (_, outcomes) = written.map_err(|error| match operation_failure(error) {
            failure if is_race(&failure.code) => Stopped::ByChange(failure),
            failure => Stopped::Failed(failure),
        })?;
        for outcome in outcomes {
            match outcome {
                folkmoot_client::TreeOutcome::Set { .. } => done.changed += 1,
                _ => done.created += 1,
            }
        }
        let (written, all) = (done.created + done.changed, earlier + writes.len());
        progress.show(|| format!("wrote {written} of {all} nodes"));
    }
    Ok(Counts {
        unchanged: counts.unchanged.saturating_sub(earlier),
        kept: counts.kept,
        ..*done
    })
}

fn is_race(code: &Code) -> bool {
    matches!(
        code,
        Code::NodeExists | Code::NoNode | Code::NoParent | Code::BadVersion
    )
}

/// Prefers the operations that clusters of earlier releases accept, as [`change`] does.
fn creation(path: &str, content: &Content) -> TreeOperation {
    let (data, kind) = (content.data.clone(), NodeKind::PERSISTENT);
    match (sequence_of(path), content.ttl_ms) {
        (None, None) => TreeOperation::create(path, data, kind),
        (None, ttl_ms) => TreeOperation::write(path, data, WriteMode::Create(kind), ttl_ms),
        (Some(_), ttl_ms) => TreeOperation::write(path, data, WriteMode::Restore, ttl_ms),
    }
}

fn change(path: &str, content: &Content, version: u64, is_same_ttl: bool) -> TreeOperation {
    let (data, expected) = (content.data.clone(), Some(version));
    match is_same_ttl {
        true => TreeOperation::set(path, data, expected),
        false => TreeOperation::write(path, data, WriteMode::Set { expected }, content.ttl_ms),
    }
}

/// Fails if there are paths with this problem, and lists the first ones.
fn refuse<'a>(
    code: Code,
    problem: &str,
    mut paths: impl Iterator<Item = &'a str>,
) -> Result<(), Failure> {
    let listed = paths
        .by_ref()
        .take(LISTED_MAX)
        .collect::<Vec<_>>()
        .join(", ");
    match paths.count() {
        _ if listed.is_empty() => Ok(()),
        0 => Err(code.because(format!("{problem} {listed}"))),
        more => Err(code.because(format!("{problem} {listed} and {more} more"))),
    }
}
