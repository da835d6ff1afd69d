//! Reads of a node and of its children.

use std::pin::pin;

use axum::Router;
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use folkmoot_admin::nodes::{Children, Content, Data};
#[cfg(test)]
use folkmoot_client::schemas;
use folkmoot_client::{Node, ReadError, ReadRefusal, Session, Stat};
use futures_util::{StreamExt as _, future, stream};
use serde::{Deserialize, Serialize};

use super::caller::Caller;
use super::error::ApiError;
use super::fields::{NodePath, RAW, for_each_path};
use super::input::Query;
use super::replies::at;

/// Children in a page.
const PAGE_MAX: u32 = 1000;
/// Bytes of each child's value in a page.
const BEGINNING_BYTES: usize = 1024;
/// Bytes of values after which a page ends. The kernel reads only whole values.
const PAGE_VALUE_BYTES: u64 = 4 * 1024 * 1024;
/// Children of one page that are read at a time, so that the caller's other reads get a turn.
const READS_AT_ONCE: usize = 32;

pub(super) fn routes() -> Router {
    let nodes = for_each_path("/v1/nodes", get(node));
    let nodes = nodes.route(&format!("{RAW}{{*path}}"), get(raw));
    nodes.merge(for_each_path("/v1/children", get(children)))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Read {
    #[serde(default)]
    stale: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct List {
    #[serde(default)]
    stale: bool,
    after: Option<String>,
    limit: Option<u32>,
    #[serde(default)]
    stat: bool,
    #[serde(default)]
    data: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct Page<'a> {
    #[serde(flatten)]
    names: Children<'a>,
    /// The `after` of the next page.
    next: Option<&'a String>,
    /// With `stat` or `data`: the children, each read after `zxid`. One that was deleted meanwhile
    /// is missing. One that only leads to your rights has a stat of zeros and no value.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(default, with = "Vec<Child>"))]
    nodes: Option<Vec<Child>>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct Whole<'a> {
    #[serde(flatten)]
    content: Content<'a>,
    #[serde(flatten)]
    life: Option<Life>,
}

/// A time to live, and its end on the leader's wall clock.
#[derive(Clone, Copy, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct Life {
    #[cfg_attr(test, schemars(with = "schemas::TimeToLive"))]
    ttl_ms: u64,
    /// The end of the time to live on the leader's clock, since 1970. A node with children stays
    /// longer.
    expires_ms: u64,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct Child {
    name: String,
    pub(super) path: String,
    #[cfg_attr(test, schemars(with = "schemas::NodeStat"))]
    pub(super) stat: Stat,
    #[serde(flatten)]
    life: Option<Life>,
    #[serde(flatten)]
    value: Option<Beginning>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct Beginning {
    #[serde(flatten)]
    data: Data,
    /// Whether the value is longer than the 1,024 bytes that are shown.
    truncated: bool,
}

/// Returns the caller's shared session, whose reads do not wait for the caller's other requests.
async fn reader(caller: &Caller) -> Result<Session, ApiError> {
    Ok(caller.session().await?.unordered())
}

fn recent(session: &Session, stale: bool) -> Session {
    match stale {
        true => session.clone(),
        false => session.linearizable(),
    }
}

async fn node(
    caller: Caller,
    NodePath(path): NodePath,
    Query(read): Query<Read>,
) -> Result<Response, ApiError> {
    let (node, life) = read_node(&caller, &path, read.stale).await?;
    let content = Content::new(&path, &node.data, node.stat);
    Ok(at(node.zxid, Whole { content, life }))
}

async fn raw(
    caller: Caller,
    NodePath(path): NodePath,
    Query(read): Query<Read>,
) -> Result<Response, ApiError> {
    let (Node { data, stat, zxid }, life) = read_node(&caller, &path, read.stale).await?;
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
    path: &str,
    stale: bool,
) -> Result<(Node, Option<Life>), ApiError> {
    let session = reader(caller).await?;
    let mut node = recent(&session, stale).get(path).await?;
    let (stat, life) = describe(&session, path).await?.unzip();
    // A node that has expired in between must not look like a permanent one.
    if stat.map(|stat| stat.mzxid) != Some(node.stat.mzxid) {
        node = session.get(path).await?;
    }
    Ok((node, life.flatten()))
}

/// Returns the stat and the time to live of a node, if it exists.
async fn describe(
    session: &Session,
    path: &str,
) -> Result<Option<(Stat, Option<Life>)>, ReadError> {
    let (ttls, stat) = future::join(session.ttls(path, false), session.exists(path)).await;
    let Some(stat) = stat? else {
        return Ok(None);
    };
    let ttl = match ttls {
        // An identity sees the stats of some nodes that it may not read.
        Err(ReadError::Refused(refusal)) if refusal.is_access_denied() => None,
        ttls => ttls?.pop().filter(|ttl| ttl.czxid == stat.czxid),
    };
    let life = ttl.map(|ttl| Life {
        ttl_ms: ttl.ttl_ms,
        expires_ms: stat.mtime.0.saturating_add(ttl.ttl_ms),
    });
    Ok(Some((stat, life)))
}

async fn children(
    caller: Caller,
    NodePath(path): NodePath,
    Query(list): Query<List>,
) -> Result<Response, ApiError> {
    let limit = list.limit.unwrap_or(PAGE_MAX);
    if !(1..=PAGE_MAX).contains(&limit) {
        return Err(ApiError::bad_request(format!(
            "`limit` must be between 1 and {PAGE_MAX}: read more children in pages, with `after`"
        )));
    }
    let session = reader(&caller).await?;
    let lister = recent(&session, list.stale);
    // One more name shows whether another page follows.
    let listed = lister.children_page(&path, list.after.as_deref(), limit + 1);
    let listed = listed.await?;
    let mut children = listed.names;
    let count = children.len();
    children.truncate(limit as usize);
    let mut nodes = None;
    if list.stat || list.data {
        // These reads are at least as recent as the list, and so need no quorum round.
        let found = stats(&session, &path, &mut children, list.data).await?;
        nodes = Some(match list.data {
            true => with_values(&session, found).await?,
            false => found,
        });
    }
    let next = children.last().filter(|_| children.len() < count);
    let (path, children) = (&path, &children);
    let names = Children { path, children };
    Ok(at(listed.zxid, Page { names, next, nodes }))
}

/// Returns the children that still exist. If their values are to be read, it shortens `names` to
/// those that fit into a page.
pub(super) async fn stats(
    session: &Session,
    parent: &str,
    names: &mut Vec<String>,
    with_data: bool,
) -> Result<Vec<Child>, ReadError> {
    let read = |name: String| async move {
        let path = format!("{}/{name}", parent.trim_end_matches('/'));
        let found = describe(session, &path).await?;
        Ok::<_, ReadError>(found.map(|(stat, life)| Child {
            name,
            path,
            stat,
            life,
            value: None,
        }))
    };
    let reads = stream::iter(names.clone()).map(read);
    let mut reads = pin!(reads.buffered(READS_AT_ONCE));
    let (mut found, mut count, mut bytes) = (Vec::new(), 0, 0);
    while !(with_data && bytes >= PAGE_VALUE_BYTES)
        && let Some(child) = reads.next().await
    {
        count += 1;
        if let Some(child) = child? {
            bytes += u64::from(child.stat.data_length);
            found.push(child);
        }
    }
    names.truncate(count);
    Ok(found)
}

/// Adds the beginnings of the values that the caller may read.
async fn with_values(session: &Session, children: Vec<Child>) -> Result<Vec<Child>, ReadError> {
    let read = |child: Child| async move {
        match session.get(&child.path).await {
            Ok(node) => Ok(Some(Child {
                stat: node.stat,
                value: Some(Beginning {
                    data: Data::beginning(&node.data, BEGINNING_BYTES),
                    truncated: node.data.len() > BEGINNING_BYTES,
                }),
                ..child
            })),
            Err(ReadError::Refused(ReadRefusal::NoNode { .. })) => Ok(None),
            // An identity sees the nodes on the way to its grants, but not their values.
            Err(ReadError::Refused(ReadRefusal::Forbidden { .. })) => Ok(Some(child)),
            Err(error) => Err(error),
        }
    };
    let reads = stream::iter(children).map(read).buffered(READS_AT_ONCE);
    let read: Vec<_> = reads.collect().await;
    read.into_iter().filter_map(Result::transpose).collect()
}
