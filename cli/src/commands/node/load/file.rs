//! Checks the file of an import.

use std::collections::BTreeMap;

use folkmoot_admin::multi::{present, value};
use folkmoot_client::{NodePath, Zxid};
use folkmoot_core::state::PathKey;
use folkmoot_core::state::kernel_nodes::is_reserved;
use folkmoot_proto::limits::TTL_MS_MAX;
use serde::Deserialize;

use crate::commands::node::export::FORMAT;
use crate::commands::node::write::parents;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Export {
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
pub(super) struct Content {
    pub(super) data: Vec<u8>,
    pub(super) ttl_ms: Option<u64>,
}

/// The nodes that must exist, at their new paths.
pub(super) struct Tree {
    pub(super) top: NodePath,
    /// Each comes before its children. A parent that the file lacks has no content.
    pub(super) nodes: BTreeMap<PathKey, Option<Content>>,
}

impl Tree {
    /// Checks a file, and moves its nodes to `to`. Returns its first mistake.
    pub(super) fn from_export(export: Export, to: Option<NodePath>) -> Result<Self, String> {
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
            let data = value(node.data, node.data_hex)?;
            let ttl_ms = node.ttl_ms;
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

    pub(super) fn has(&self, path: &str) -> bool {
        self.nodes.contains_key(&PathKey::new(path))
    }
}
