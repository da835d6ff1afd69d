//! `folkmoot export`: writes a subtree as JSON, with a line for each node. [`super::load`] reads it.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write as _};
use std::path::Path;

use folkmoot_admin::nodes::Data;
use folkmoot_client::{FoundNode, Session, Subtree, Zxid};
use folkmoot_core::state::is_within;
use folkmoot_core::state::kernel_nodes::is_reserved;
use folkmoot_io::escape;
use serde::Serialize;

use super::subtree;
use crate::failure::{Code, Failure, no_node};
use crate::ui::{Output, json, nodes, note};

/// The version of the file.
pub(super) const FORMAT: u32 = 1;

#[derive(Serialize)]
struct Node<'a> {
    path: &'a str,
    #[serde(flatten)]
    data: Data,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl_ms: Option<u64>,
}

#[derive(Serialize)]
struct Exported<'a> {
    path: &'a str,
    nodes: usize,
    /// The number of those that were left out.
    ephemeral_nodes: usize,
    /// The mounts that were left out.
    mounts: &'a [String],
}

pub(super) async fn run(
    session: &Session,
    path: &str,
    file: Option<&Path>,
    out: Output,
) -> Result<(), Failure> {
    let session = &session.linearizable();
    session.exists(path).await?.ok_or_else(|| no_node(path))?;
    let mounts = session.mounts().await?.into_iter();
    let mut mounts: Vec<_> = mounts.map(|mount| mount.path).collect();
    if is_reserved(path) || mounts.iter().any(|mount| is_within(path, mount)) {
        return Err(Code::Reserved.because(format!(
            "{path} belongs to the kernel or to a plugin, and cannot be imported: use `folkmoot get \
             --recursive`, or a backup"
        )));
    }
    mounts.retain(|mount| is_within(mount, path));
    let snapshot = subtree::read(session, path, Subtree::new(path)).await?;
    if snapshot.nodes.is_empty() {
        return Err(no_node(path));
    }
    let is_foreign =
        |path: &str| is_reserved(path) || mounts.iter().any(|top| is_within(path, top));
    let mut ephemeral_nodes = 0;
    let kept = snapshot.nodes.iter().filter(|node| !is_foreign(&node.path));
    let kept = kept.filter(|node| {
        ephemeral_nodes += usize::from(node.stat.ephemeral_owner.is_some());
        node.stat.ephemeral_owner.is_none()
    });
    let kept: Vec<_> = kept.collect();
    if ephemeral_nodes > 0 {
        note(format!("left out as ephemeral: {}", nodes(ephemeral_nodes)));
    }
    if !mounts.is_empty() {
        note(format!("left out as mounts: {}", mounts.join(", ")));
    }
    let lines = lines(path, snapshot.zxid, &kept);
    let Some(file) = file.filter(|file| file.as_os_str() != "-") else {
        return out.escaped_lines(lines);
    };
    write(file, lines).map_err(|error| Failure::file(file, &error))?;
    let text = format!("exported {} to {}", nodes(kept.len()), file.display());
    let exported = Exported {
        path,
        nodes: kept.len(),
        ephemeral_nodes,
        mounts: &mounts,
    };
    out.print_at(&text, snapshot.zxid, exported)
}

fn lines<'a>(
    path: &str,
    zxid: Zxid,
    nodes: &'a [&'a FoundNode],
) -> impl Iterator<Item = String> + use<'a> {
    let path = escape::json(&json(&path));
    let head = format!(r#"{{"format":{FORMAT},"path":{path},"zxid":{zxid},"nodes":["#);
    let lines = (1..).zip(nodes).map(move |(number, node)| {
        let node = Node {
            path: &node.path,
            data: Data::new(&node.data),
            ttl_ms: node.ttl_ms,
        };
        // Texts and numbers can always be serialised. Unlike `json`, this keeps the path first.
        let line = escape::json(&serde_json::to_string(&node).unwrap_or_default());
        line + if number < nodes.len() { "," } else { "" }
    });
    [head].into_iter().chain(lines).chain(["]}".to_owned()])
}

/// Replaces a file atomically, and keeps its permissions. Writes to a device or a pipe directly.
fn write(file: &Path, mut lines: impl Iterator<Item = String>) -> io::Result<()> {
    let mut fill = |file: &File| {
        let mut writer = BufWriter::new(file);
        lines.try_for_each(|line| writeln!(writer, "{line}"))?;
        writer.flush()
    };
    let former = fs::metadata(file).ok();
    if former.as_ref().is_some_and(|former| !former.is_file()) {
        return fill(&File::create(file)?);
    }
    let file = fs::canonicalize(file).unwrap_or_else(|_| file.to_owned());
    let path = file.with_extension(format!("partial-{}", std::process::id()));
    let partial = File::create(&path)?;
    let written = former
        .map_or(Ok(()), |of| partial.set_permissions(of.permissions()))
        .and_then(|()| fill(&partial))
        .and_then(|()| partial.sync_all())
        .and_then(|()| fs::rename(&path, &file));
    if written.is_err() {
        let _ = fs::remove_file(&path);
    }
    written
}
