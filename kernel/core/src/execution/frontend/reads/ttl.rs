//! Reads of times to live.

use core::ops::ControlFlow;

use folkmoot_proto::NodePath;
use folkmoot_proto::client::{NodeTtl, TtlPage, TtlQuery};
use folkmoot_proto::limits::CHUNK_BYTES_MAX;
use folkmoot_proto::zookeeper::Life;

use crate::execution::context::Context;
use crate::state::{Key, PathKey, Value, View, is_within};

/// Examining a node counts like copying this many bytes, besides its path.
const NODE_BYTES: usize = 32;

/// Returns the next nodes at or below `top` that have a time to live. Nodes with other attributes
/// also fill a page, so that it takes a bounded time.
pub(super) fn page(cx: &mut Context, top: &NodePath, query: &TtlQuery) -> TtlPage {
    let (state, top) = (cx.state(), top.as_str());
    // The reader may have no right on nodes outside `top`.
    let is_inside = |after: &&str| NodePath::check(after).is_ok() && is_within(after, top);
    let after = query.after.as_deref().filter(is_inside);
    let from = Key::Attributes(PathKey::new(after.unwrap_or(top)));
    let (mut nodes, mut next, mut bytes) = (Vec::new(), None, 0);
    state.scan(&from, &mut |key, value| {
        let (Key::Attributes(key), Value::Attributes(attributes)) = (key, value) else {
            return ControlFlow::Break(());
        };
        let path = key.as_str();
        if !(path == top || query.recursive && key.is_within(top)) {
            return ControlFlow::Break(());
        }
        if after == Some(path) {
            return ControlFlow::Continue(());
        }
        if let Life::TimeToLive { millis } = attributes.life {
            nodes.extend(state.node(path).map(|node| NodeTtl {
                path: path.to_owned(),
                czxid: node.stat.czxid,
                ttl_ms: millis,
            }));
        }
        bytes += NODE_BYTES + path.len();
        if bytes < CHUNK_BYTES_MAX {
            return ControlFlow::Continue(());
        }
        next = Some(path.to_owned());
        ControlFlow::Break(())
    });
    cx.read_bytes += bytes;
    TtlPage { nodes, next }
}
