//! The commands for nodes that do without a request which the release can lack. With `protocol = 5`, a server
//! of the working tree still executes these requests, so only the release itself shows that.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::Version;

/// Writes, reads and deletes a subtree with this program.
pub(crate) fn check(version: &Version) -> Result<()> {
    version.ask(&["put", "--parents", "/tree/a/b", "first", "--ttl", "1h"])?;
    version.ask(&["put", "/tree/a/b", "second"])?;
    version.ask(&["create", "--parents", "/tree/c/d", "third"])?;
    let nodes = version.ask(&["export", "/tree"])?.json();
    let nodes = nodes.get("nodes").unwrap_or(&Value::Null);
    let expected = json!([
        {"path": "/tree", "data": ""},
        {"path": "/tree/a", "data": ""},
        {"path": "/tree/a/b", "data": "second", "ttl_ms": 3_600_000},
        {"path": "/tree/c", "data": ""},
        {"path": "/tree/c/d", "data": "third"},
    ]);
    ensure!(*nodes == expected, "the export has the nodes {nodes}");
    version.ask(&["delete", "--recursive", "/tree"]).map(drop)
}
