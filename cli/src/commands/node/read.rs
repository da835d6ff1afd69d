//! `folkmoot get`, `ls` and `stat`.

use std::time::Duration;

use folkmoot_admin::nodes::{Children, Content, Data, Found, Metadata};
use folkmoot_client::{FoundNode, Nodes, ReadError, Session, Stat, Subtree, WallTime, Zxid};
use serde::Serialize;

use super::args::{Get, Ls, Selection};
use super::subtree;
use crate::args::Format;
use crate::commands::session::time;
use crate::failure::{Failure, no_node};
use crate::ui::{At, Changed, Output, note};

/// A result that `--limit` can have cut short.
#[derive(Serialize)]
struct Part<T> {
    #[serde(flatten)]
    facts: T,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    truncated: bool,
}

pub(super) async fn get(session: &Session, get: &Get, out: Output) -> Result<(), Failure> {
    match (get.paths.as_slice(), get.recursive) {
        ([path], false) => get_one(session, path, out).await,
        (paths, false) => get_several(session, paths, out).await,
        ([path], true) => {
            let top = without_last_slash(path);
            let read = select(session, top, Subtree::new(top), &get.selection).await?;
            print_tree(&read, path_and_value, |it| Found::new(it, true), out)
        }
        (_, true) => Err(Failure::configuration(
            "--recursive reads one subtree: pass one path",
        )),
    }
}

async fn get_one(session: &Session, path: &str, out: Output) -> Result<(), Failure> {
    let node = session.get(path).await?;
    if out.format == Format::Text {
        return out.raw(&node.data, b"");
    }
    out.print_at("", node.zxid, Content::new(path, &node.data, node.stat))
}

/// Prints the nodes that exist in the order of the arguments, and then fails if any is missing.
async fn get_several(session: &Session, paths: &[String], out: Output) -> Result<(), Failure> {
    let read = session.get_many(paths).await?;
    let found = Vec::from_iter(paths.iter().filter_map(|path| read.get(path)));
    out.stream(
        &found,
        |node| path_and_value(node),
        |node| At {
            zxid: read.zxid,
            facts: Found::new(node, true),
        },
    )?;
    let missing = paths.iter().filter(|path| read.get(path).is_none());
    let mut failures = missing.map(|path| no_node(path));
    match failures.next() {
        None => Ok(()),
        Some(first) => Err(first.and_all(failures.map(|further| further.message))),
    }
}

pub(super) fn path_and_value(node: &FoundNode) -> String {
    match Data::new(&node.data) {
        Data::Text(text) if text.is_empty() => node.path.clone(),
        Data::Text(text) => format!("{} = {text}", node.path),
        Data::Hex(digits) => format!("{} = 0x{digits}", node.path),
    }
}

pub(super) async fn list(session: &Session, ls: &Ls, out: Output) -> Result<(), Failure> {
    let path = without_last_slash(&ls.path);
    if ls.recursive {
        let paths = Subtree::new(path).without_values();
        let read = select(session, path, paths, &ls.selection).await?;
        let facts = |path| Changed::Node { path };
        return print_tree(&read, |it| it.path.clone(), |it| facts(&it.path), out);
    }
    let listing = children(session, path, &ls.selection).await?;
    let children = &listing.names;
    let facts = Part {
        facts: Children { path, children },
        truncated: listing.is_truncated,
    };
    let zxid = listing.zxid;
    out.print_lines(children, &At { zxid, facts })?;
    if let Some(last) = children.last().filter(|_| listing.is_truncated) {
        note_truncation(last);
    }
    Ok(())
}

struct Listing {
    names: Vec<String>,
    zxid: Zxid,
    is_truncated: bool,
}

async fn children(session: &Session, path: &str, wanted: &Selection) -> Result<Listing, Failure> {
    let below = child(path, "");
    let after = wanted.after.as_deref();
    let after = after.map(|after| after.strip_prefix(&below).unwrap_or(after));
    if let Some(after) = after.filter(|after| after.contains('/')) {
        let text = format!("{after} is not a child of {path}: pass a name to --after");
        return Err(Failure::configuration(text));
    }
    if !wanted.prefix().is_empty() {
        let selected = Subtree::children(path).without_values();
        let read = select(session, path, selected, wanted).await?;
        let name = |node: &FoundNode| node.path.strip_prefix(&below).map(str::to_owned);
        return Ok(Listing {
            names: read.nodes.iter().filter_map(name).collect(),
            zxid: read.zxid,
            is_truncated: read.is_truncated,
        });
    }
    // A listing has no prefix. But it also shows an identity the way to the nodes that it may read.
    let limit = wanted.limit.unwrap_or(u32::MAX);
    let one_more = limit.saturating_add(1);
    let mut read = session.children_page(path, after, one_more).await?;
    let is_truncated = read.names.len() > limit as usize;
    read.names.truncate(limit as usize);
    Ok(Listing {
        names: read.names,
        zxid: read.zxid,
        is_truncated,
    })
}

/// Reads the wanted part of the nodes at and below `top`, which must exist.
async fn select(
    session: &Session,
    top: &str,
    all: Subtree,
    wanted: &Selection,
) -> Result<Nodes, Failure> {
    let mut part = all.prefix(wanted.prefix());
    if let Some(limit) = wanted.limit {
        part = part.limit(limit.into());
    }
    let after = wanted.after.as_deref().filter(|after| !after.is_empty());
    match after {
        Some(path) if path == top || path.starts_with(&child(top, "")) => part = part.after(path),
        Some(path) if path.starts_with('/') => {
            let text =
                format!("{path} is not below {top}: pass the last path of a part to --after");
            return Err(Failure::configuration(text));
        }
        Some(name) => part = part.after(&child(top, name)),
        None => {}
    }
    let read = subtree::read(session, top, part).await?;
    let includes_top = wanted.prefix().is_empty() && after.is_none();
    if read.nodes.is_empty() && (includes_top || session.exists(top).await?.is_none()) {
        return Err(no_node(top));
    }
    Ok(read)
}

/// Prints a line for each node. If further nodes follow, the last line of JSON has the mark.
fn print_tree<'a, T: Serialize>(
    read: &'a Nodes,
    line: impl Fn(&'a FoundNode) -> String,
    facts: impl Fn(&'a FoundNode) -> T,
    out: Output,
) -> Result<(), Failure> {
    let before_cut = read.nodes.last().filter(|_| read.is_truncated);
    out.stream(&read.nodes, line, |node| At {
        zxid: read.zxid,
        facts: Part {
            facts: facts(node),
            truncated: before_cut.is_some_and(|last| last.path == node.path),
        },
    })?;
    if let Some(last) = before_cut {
        note_truncation(&last.path);
    }
    Ok(())
}

fn note_truncation(last: &str) {
    note(format!("more nodes follow: continue with --after {last:?}"));
}

fn child(parent: &str, name: &str) -> String {
    format!("{}/{name}", parent.trim_end_matches('/'))
}

/// Accepts a path as shells complete a directory. Only commands that change nothing may do so, because
/// `/app/` can be `/app/$NAME` with an empty variable.
fn without_last_slash(path: &str) -> &str {
    let trimmed = path.strip_suffix('/').filter(|rest| rest.len() > 1);
    trimmed.unwrap_or(path)
}

#[derive(Serialize)]
struct Described<'a> {
    #[serde(flatten)]
    metadata: Metadata<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl_ms: Option<u64>,
}

pub(super) async fn stat(session: &Session, path: &str, out: Output) -> Result<(), Failure> {
    // In this order, a node that expires in between is not shown as a permanent one.
    let ttl = match session.ttl(path).await {
        // An identity can see the stats of some nodes that it may not read.
        Err(ReadError::Refused(refusal)) if refusal.is_access_denied() => None,
        ttl => ttl?,
    };
    let stat = session.exists(path).await?.ok_or_else(|| no_node(path))?;
    let metadata = Metadata { path, stat };
    let ttl_ms = ttl.map(millis);
    out.print_lines(lines(&stat, ttl_ms), &Described { metadata, ttl_ms })
}

fn lines(stat: &Stat, ttl_ms: Option<u64>) -> [String; 11] {
    let owner = stat.ephemeral_owner.map(|owner| owner.to_string());
    let ttl = ttl_ms.map(|millis| {
        let end = time(WallTime(stat.mtime.0.saturating_add(millis)));
        match stat.num_children {
            0 => format!("{millis} (until {end})"),
            _ => format!("{millis} (until {end}, and while it has children)"),
        }
    });
    [
        format!("czxid            {}", stat.czxid),
        format!("mzxid            {}", stat.mzxid),
        format!("pzxid            {}", stat.pzxid),
        format!("ctime_ms         {} ({})", stat.ctime, time(stat.ctime)),
        format!("mtime_ms         {} ({})", stat.mtime, time(stat.mtime)),
        format!("version          {}", stat.version),
        format!("cversion         {}", stat.cversion),
        format!("ephemeral_owner  {}", owner.as_deref().unwrap_or("none")),
        format!("num_children     {}", stat.num_children),
        format!("data_length      {}", stat.data_length),
        format!("ttl_ms           {}", ttl.as_deref().unwrap_or("none")),
    ]
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
