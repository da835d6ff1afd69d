//! Reads of one node.

use axum::Router;
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use folkmoot_admin::nodes::{Found, Life};
use folkmoot_client::{FoundNode, ReadError, ReadRefusal, Session};
use folkmoot_proto::Zxid;
use folkmoot_proto::client::{NodesQuery, Selection};
use serde::Deserialize;

use super::caller::Caller;
use super::children;
use super::error::ApiError;
use super::fields::{NodePath, RAW, for_each_path};
use super::input::Query;
use super::replies::at;

/// The reads that one request has in flight, so that the caller's other reads get a turn.
pub(super) const READS_AT_ONCE: usize = 32;

pub(super) fn routes() -> Router {
    let nodes = for_each_path("/v1/nodes", get(node));
    let nodes = nodes.route(&format!("{RAW}{{*path}}"), get(raw));
    nodes.merge(for_each_path("/v1/children", get(children::list)))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Read {
    #[serde(default)]
    stale: bool,
}

/// Returns the caller's shared session, whose reads do not wait for the caller's other requests.
pub(super) async fn reader(caller: &Caller, stale: bool) -> Result<Session, ApiError> {
    let session = caller.session().await?.unordered();
    Ok(match stale {
        true => session,
        false => session.linearizable(),
    })
}

pub(super) fn child_path(parent: &str, name: &str) -> String {
    format!("{}/{name}", parent.trim_end_matches('/'))
}

async fn node(
    caller: Caller,
    NodePath(path): NodePath,
    Query(read): Query<Read>,
) -> Result<Response, ApiError> {
    let (zxid, node) = read_node(&caller, path, read.stale).await?;
    Ok(at(zxid, Found::new(&node, true)))
}

async fn raw(
    caller: Caller,
    NodePath(path): NodePath,
    Query(read): Query<Read>,
) -> Result<Response, ApiError> {
    let (zxid, node) = read_node(&caller, path, read.stale).await?;
    let life = Life::new(&node);
    let FoundNode { data, stat, .. } = node;
    // A browser must not render a value: its scripts would have the origin of the dashboard.
    let download = [
        (header::CONTENT_TYPE, "application/octet-stream"),
        (header::CONTENT_DISPOSITION, "attachment"),
    ];
    let mut response = (download, data).into_response();
    for (name, number) in [
        ("folkmoot-zxid", Some(zxid.0)),
        ("folkmoot-czxid", Some(stat.czxid.0)),
        ("folkmoot-version", Some(stat.version)),
        ("folkmoot-ttl-ms", life.map(|life| life.ttl_ms)),
        ("folkmoot-expires-ms", life.map(|life| life.expires_ms)),
    ] {
        if let Some(number) = number {
            response
                .headers_mut()
                .insert(name, HeaderValue::from(number));
        }
    }
    Ok(response)
}

async fn read_node(
    caller: &Caller,
    path: String,
    stale: bool,
) -> Result<(Zxid, FoundNode), ApiError> {
    let query = NodesQuery {
        // The reply then ends with its first page, however large the value is.
        limit: Some(1),
        ..NodesQuery::new(Selection::Paths(vec![path.clone()]))
    };
    let mut read = reader(caller, stale).await?.read_nodes(query).await?;
    match read.nodes.pop() {
        Some(node) => Ok((read.zxid, node)),
        None => Err(ReadError::Refused(ReadRefusal::NoNode { path }).into()),
    }
}
