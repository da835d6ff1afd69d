//! Reads of a subtree, or of several paths, as of one zxid (rule R85).
//!
//! A small result comes from the caller's shared session. A large one needs a connection of its own: the
//! client library would keep all of it in this server's memory.

mod large;
mod small;

use std::io;

use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use axum::{Extension, Router};
use folkmoot_admin::nodes::{At, Found, FoundNodes};
use folkmoot_client::FoundNode;
use folkmoot_proto::Zxid;
use folkmoot_proto::client::{NodesQuery, PageEnd, Selection, WatchScope};
use futures_util::{StreamExt as _, stream};
use serde::{Deserialize, Serialize};

use self::large::{Page, Pages};
use super::caller::Caller;
use super::error::ApiError;
use super::fields::{NoParameters, NodePath, for_each_path};
use super::input::{Json, Query};
use super::leaderless::{self, STALE};
use super::numbers::to_json;
use super::reads::reader;
use super::teams::Buffered;

/// The route that reads although its method is POST.
pub(super) const READ: &str = "/v1/read";
/// The pages that wait in this server while a client does not read its response.
const BUFFERED_PAGES: usize = 2;

pub(super) fn routes() -> Router {
    let tree = for_each_path("/v1/tree", get(tree));
    let tree = tree.route_layer(axum::middleware::from_fn(leaderless::if_asked));
    tree.route(READ, post(read))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Tree {
    recursive: Option<bool>,
    #[serde(default)]
    prefix: String,
    after: Option<String>,
    limit: Option<u64>,
    data: Option<bool>,
    #[serde(default)]
    stale: bool,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct Paths {
    /// At most 16,384 absolute paths, with 1 MiB together.
    paths: Vec<String>,
    /// Read this server's state without asking the leader.
    #[serde(default)]
    stale: bool,
}

async fn tree(
    caller: Caller,
    NodePath(path): NodePath,
    Query(tree): Query<Tree>,
) -> Result<Response, ApiError> {
    let selection = Selection::Tree {
        path,
        scope: match tree.recursive {
            Some(false) => WatchScope::Children,
            Some(true) | None => WatchScope::Recursive,
        },
        prefix: tree.prefix,
    };
    let query = NodesQuery {
        after: tree.after,
        limit: tree.limit,
        value_bytes: (tree.data == Some(false)).then_some(0),
        ..NodesQuery::new(selection)
    };
    respond(&caller, query, tree.stale).await
}

async fn read(
    caller: Caller,
    _: Query<NoParameters>,
    Json(body): Json<Paths>,
) -> Result<Response, ApiError> {
    let query = NodesQuery::new(Selection::Paths(body.paths));
    if body.stale
        && let Some(reader) = caller.without_leader().await?
    {
        return Ok((STALE, respond(&reader, query, true).await).into_response());
    }
    respond(&caller, query, body.stale).await
}

async fn respond(caller: &Caller, query: NodesQuery, stale: bool) -> Result<Response, ApiError> {
    let with_data = query.value_bytes.is_none();
    if let Some(nodes) = small::read(caller, &query, stale).await? {
        return Ok(Json(FoundNodes::new(&nodes, with_data)).into_response());
    }
    let mut pages = Pages::begin(caller, query);
    // Until the first page, a failure can still be the status of the response.
    let first = pages.next().await?;
    let unread =
        Buffered(BUFFERED_PAGES * first.nodes.iter().map(|it| it.data.len()).sum::<usize>());
    let rest = (first.end == PageEnd::More).then_some(pages);
    let rest = stream::try_unfold(rest, |pages| async move {
        let Some(mut pages) = pages else {
            return Ok(None);
        };
        // An error aborts the body, so that nobody takes a part for the whole.
        let page = pages.next().await;
        let page = page.map_err(|error| io::Error::other(error.code))?;
        let rest = (page.end == PageEnd::More).then_some(pages);
        io::Result::Ok(Some((page, rest)))
    });
    let mut writer = Writer {
        with_data,
        has_begun: false,
        has_node: false,
    };
    let pages = stream::iter([Ok(first)]).chain(rest);
    let texts = pages.map(move |page| writer.write(&page?));
    let json = [(header::CONTENT_TYPE, "application/json")];
    Ok((json, Extension(unread), Body::from_stream(texts)).into_response())
}

/// Executes a read whose limits keep its result small enough for this server's memory.
pub(super) async fn read_bounded(
    caller: &Caller,
    query: NodesQuery,
    stale: bool,
) -> Result<(Zxid, Vec<FoundNode>), ApiError> {
    let read = reader(caller, stale).await?.read_nodes(query).await?;
    Ok((read.zxid, read.nodes))
}

/// Writes the JSON of [`FoundNodes`] page by page.
struct Writer {
    with_data: bool,
    has_begun: bool,
    has_node: bool,
}

impl Writer {
    fn write(&mut self, page: &Page) -> io::Result<String> {
        #[derive(Serialize)]
        struct Nothing {}

        let mut text = String::new();
        if !std::mem::replace(&mut self.has_begun, true) {
            let head = At {
                zxid: page.zxid,
                facts: Nothing {},
            };
            text += to_json(&head)?.trim_end_matches('}');
            text += ",\"nodes\":[";
        }
        for node in &page.nodes {
            if std::mem::replace(&mut self.has_node, true) {
                text.push(',');
            }
            text += &to_json(&Found::new(node, self.with_data))?;
        }
        text += match page.end {
            PageEnd::More => "",
            PageEnd::Complete => "],\"truncated\":false}\n",
            PageEnd::Truncated => "],\"truncated\":true}\n",
        };
        Ok(text)
    }
}
