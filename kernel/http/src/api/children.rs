//! Pages of the children of a node.

use std::collections::BTreeSet;

use axum::response::Response;
use folkmoot_admin::nodes::{Children, Data, Life};
#[cfg(test)]
use folkmoot_client::schemas;
use folkmoot_client::{FoundNode, NodesError, ReadError, Session, Stat};
use folkmoot_proto::client::{NodesQuery, Selection, WatchScope};
use folkmoot_proto::{ErrorKind, Zxid};
use futures_util::{StreamExt as _, stream};
use serde::{Deserialize, Serialize};

use super::caller::Caller;
use super::error::ApiError;
use super::fields::NodePath;
use super::input::Query;
use super::reads::{READS_AT_ONCE, child_path, reader};
use super::replies::at;
use super::subtree::read_bounded;

/// Children in a page.
const PAGE_MAX: u32 = 1000;
/// Bytes of each child's value in a page.
const BEGINNING_BYTES: u32 = 1024;
/// Bytes of whole values after which a page ends.
const PAGE_VALUE_BYTES: u64 = 4 * 1024 * 1024;
/// The reads of a page, while other clients keep creating or deleting its children.
const ATTEMPTS_MAX: usize = 8;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct List {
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
    /// With `stat` or `data`: the children, as of `zxid`. One that only leads to your rights has a stat of
    /// zeros and no value.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(default, with = "Vec<Child>"))]
    nodes: Option<Vec<Child>>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct Child {
    name: String,
    path: String,
    #[cfg_attr(test, schemars(with = "schemas::NodeStat"))]
    stat: Stat,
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

pub(super) async fn list(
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
    let listing = Listing {
        caller: &caller,
        parent: &path,
        after: list.after.as_deref().filter(|after| !after.is_empty()),
        // One more child shows whether another page follows.
        count: limit + 1,
        with_data: list.data,
        stale: list.stale,
    };
    let (zxid, mut children, mut nodes) = if list.stat || list.data {
        let (zxid, nodes) = listing.nodes().await?;
        let names = nodes.iter().map(|child| child.name.clone());
        (zxid, Vec::from_iter(names), Some(nodes))
    } else {
        let listed = listing.names(&reader(&caller, list.stale).await?).await?;
        (listed.zxid, listed.names, None)
    };
    let count = children.len();
    children.truncate(limit as usize);
    if let Some(nodes) = &mut nodes {
        if list.data {
            children.truncate(count_within_page(nodes));
        }
        nodes.truncate(children.len());
        show_binary_as_hex(&caller, nodes).await?;
    }
    let next = children.last().filter(|_| children.len() < count);
    let names = Children {
        path: &path,
        children: &children,
    };
    Ok(at(zxid, Page { names, next, nodes }))
}

/// Returns the number of children up to the one whose value reaches [`PAGE_VALUE_BYTES`].
fn count_within_page(children: &[Child]) -> usize {
    let mut bytes = 0;
    let last = children.iter().position(|child| {
        bytes += u64::from(child.stat.data_length);
        bytes >= PAGE_VALUE_BYTES
    });
    last.map_or(children.len(), |last| last + 1)
}

/// A value is text only if all of it is UTF-8. So this reads the long values that begin as text.
async fn show_binary_as_hex(caller: &Caller, children: &mut [Child]) -> Result<(), ApiError> {
    let doubtful = Vec::from_iter(
        children
            .iter_mut()
            .filter(|child| child.cut_text().is_some()),
    );
    if doubtful.is_empty() {
        return Ok(());
    }
    let session = &reader(caller, true).await?;
    let paths = Vec::from_iter(doubtful.iter().map(|child| child.path.clone()));
    let reads = stream::iter(paths).map(|path| async move { session.get(&path).await });
    let mut reads = reads.buffered(READS_AT_ONCE);
    let mut doubtful = doubtful.into_iter();
    while let Some((read, child)) = reads.next().await.zip(doubtful.next()) {
        match read {
            Ok(node) if node.stat.mzxid == child.stat.mzxid || child.begins(&node.data) => {
                child.value = Some(Beginning {
                    data: Data::beginning(&node.data, BEGINNING_BYTES as usize),
                    truncated: true,
                });
            }
            // The value is gone, and its beginning is all that is known.
            Ok(_) | Err(ReadError::Refused(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// The first `count` children of `parent` whose names follow `after`.
struct Listing<'a> {
    caller: &'a Caller,
    parent: &'a str,
    after: Option<&'a str>,
    count: u32,
    with_data: bool,
    stale: bool,
}

impl Listing<'_> {
    async fn names(&self, session: &Session) -> Result<folkmoot_client::Children, ReadError> {
        let page = session.children_page(self.parent, self.after, self.count);
        page.await
    }

    /// Reads the children as of one zxid.
    async fn nodes(&self) -> Result<(Zxid, Vec<Child>), ApiError> {
        // Any text can be `after`, but the kernel continues a subtree only after a path.
        if self.after.is_some_and(|after| after.contains('/')) {
            return self.nodes_by_names().await;
        }
        let selection = Selection::Tree {
            path: self.parent.to_owned(),
            scope: WatchScope::Children,
            prefix: String::new(),
        };
        let query = NodesQuery {
            after: Some(match self.after {
                Some(after) => child_path(self.parent, after),
                None => self.parent.to_owned(),
            }),
            limit: Some(self.count.into()),
            ..self.query(selection)
        };
        let needs_names = |error: &ApiError| {
            let kind = ErrorKind::from_code(&error.code);
            matches!(kind, Some(ErrorKind::AccessDenied | ErrorKind::BadPath))
        };
        for attempt in 0..ATTEMPTS_MAX {
            // A repetition is at least as recent as the first read, and so needs no quorum round.
            let stale = self.stale || attempt > 0;
            match read_bounded(self.caller, query.clone(), stale).await {
                Ok((_, nodes)) if nodes.is_empty() => {}
                Ok((zxid, nodes)) => return Ok((zxid, self.children(nodes).collect())),
                // A list shows the way to the caller's rights.
                Err(error) if needs_names(&error) => return self.nodes_by_names().await,
                Err(error) => return Err(error),
            }
            // Only a list tells a missing parent from an empty one, so an empty page is always a list.
            let listed = self.names(&reader(self.caller, true).await?).await?;
            if listed.names.is_empty() {
                return Ok((listed.zxid, Vec::new()));
            }
        }
        Err(self.keeps_changing())
    }

    /// Lists the children, and reads those together that the caller may read.
    async fn nodes_by_names(&self) -> Result<(Zxid, Vec<Child>), ApiError> {
        let session = reader(self.caller, self.stale).await?;
        let mut listed = self.names(&session).await?;
        // The further reads are at least as recent as the list, and so need no quorum round.
        let session = reader(self.caller, true).await?;
        let mut names = BTreeSet::new();
        for _ in 0..ATTEMPTS_MAX {
            if listed.names.is_empty() {
                return Ok((listed.zxid, Vec::new()));
            }
            names.extend(listed.names);
            let (zxid, children) = self.read_named(&session, &names).await?;
            listed = self.names(&session).await?;
            // A child that is new in the list can belong to a transaction that the read reflects.
            let has_all_names = listed.names.iter().all(|name| names.contains(name));
            // If a child was missing only during the read, the short page would pass for the last one.
            let count = self.count as usize;
            let hides_next_page = listed.names.len() == count && children.len() < count;
            // Without any child, the parent can have been missing too.
            if has_all_names && !hides_next_page && !children.is_empty() {
                return Ok((zxid, children));
            }
        }
        Err(self.keeps_changing())
    }

    fn keeps_changing(&self) -> ApiError {
        let parent = self.parent;
        let text = format!("other clients keep changing the children of {parent}: try again");
        ApiError::from(folkmoot_admin::Code::NoAnswer.because(text)).retryable()
    }

    async fn read_named(
        &self,
        session: &Session,
        names: &BTreeSet<String>,
    ) -> Result<(Zxid, Vec<Child>), ApiError> {
        let paths = Vec::from_iter(names.iter().map(|name| child_path(self.parent, name)));
        let checks = stream::iter(paths.clone()).map(|path| may_read(session, path));
        let checks: Vec<_> = checks.buffered(READS_AT_ONCE).collect().await;
        let mut readable = Vec::new();
        let mut children = Vec::new();
        for (path, is_readable) in paths.into_iter().zip(checks) {
            match is_readable? {
                true => readable.push(path),
                false => children.push(Child::on_the_way(path)),
            }
        }
        let query = self.query(Selection::Paths(readable));
        let (zxid, nodes) = read_bounded(self.caller, query, true).await?;
        children.extend(self.children(nodes));
        children.sort_unstable_by(|left, right| left.name.cmp(&right.name));
        Ok((zxid, children))
    }

    fn query(&self, selection: Selection) -> NodesQuery {
        NodesQuery {
            value_bytes: Some(if self.with_data { BEGINNING_BYTES } else { 0 }),
            ..NodesQuery::new(selection)
        }
    }

    fn children(&self, nodes: Vec<FoundNode>) -> impl Iterator<Item = Child> {
        nodes.into_iter().map(|node| Child {
            stat: node.stat,
            life: Life::new(&node),
            value: self.with_data.then(|| Beginning::new(&node)),
            ..Child::on_the_way(node.path)
        })
    }
}

async fn may_read(session: &Session, path: String) -> Result<bool, NodesError> {
    let query = NodesQuery {
        limit: Some(0),
        ..NodesQuery::new(Selection::Paths(vec![path]))
    };
    match session.read_nodes(query).await {
        Err(error) if error.kind() == ErrorKind::AccessDenied => Ok(false),
        read => read.map(|_| true),
    }
}

impl Child {
    /// Returns whether a later value has the same beginning, so that it can decide the encoding.
    fn begins(&self, value: &[u8]) -> bool {
        let is_long = value.len() > BEGINNING_BYTES as usize;
        // If the cut has dropped a part of a character, these bytes could differ.
        let is_whole = |text: &&str| text.len() == BEGINNING_BYTES as usize;
        let shown = self.cut_text().filter(is_whole);
        is_long && shown.is_some_and(|text| value.starts_with(text.as_bytes()))
    }

    /// Returns the beginning of a value that is cut, if that beginning is UTF-8.
    fn cut_text(&self) -> Option<&str> {
        match &self.value {
            Some(Beginning {
                data: Data::Text(text),
                truncated: true,
            }) => Some(text),
            _ => None,
        }
    }

    /// Returns a child of which the caller sees only the name.
    fn on_the_way(path: String) -> Self {
        Self {
            name: path.rsplit('/').next().unwrap_or_default().to_owned(),
            path,
            stat: Stat::default(),
            life: None,
            value: None,
        }
    }
}

impl Beginning {
    fn new(node: &FoundNode) -> Self {
        let truncated = node.stat.data_length > BEGINNING_BYTES;
        // The kernel can have cut a text within a character.
        let bytes = match std::str::from_utf8(&node.data) {
            Err(error) if truncated && error.error_len().is_none() => error.valid_up_to(),
            _ => node.data.len(),
        };
        let (shown, _) = node.data.split_at(bytes);
        Self {
            data: Data::new(shown),
            truncated,
        }
    }
}
