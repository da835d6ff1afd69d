//! The documents with which operators look at sessions, mounts, plugins and groups. The command line
//! prints them, and the HTTP API serves them.

pub mod awaited;
pub mod delays;
pub mod drains;
pub mod explain;
pub mod groups;
pub mod maps;
pub mod mounts;
pub mod outdated;
pub mod overview;
pub mod plugins;
pub mod queues;
pub mod ranges;
pub mod replicas;
pub mod sessions;
pub mod spans;
pub mod tables;

use folkmoot_client::{ReadError, ReadRefusal, Session};

pub fn unless_missing<T>(result: Result<T, ReadError>) -> Result<Option<T>, ReadError> {
    match result {
        Err(ReadError::Refused(ReadRefusal::NoNode { .. })) => Ok(None),
        result => result.map(Some),
    }
}

/// Ends a page that was read with one more item than `limit`. Returns the key of its last item if
/// more follow.
fn end_page<T, K>(items: &mut Vec<T>, limit: u32, key: impl FnOnce(&T) -> K) -> Option<K> {
    let has_more = items.len() > limit as usize;
    items.truncate(limit as usize);
    items.last().filter(|_| has_more).map(key)
}

/// Lists a page of the children of a node, and where the next page begins. A missing node has none.
async fn names_after(
    session: &Session,
    directory: &str,
    after: Option<&str>,
    limit: u32,
) -> Result<(Vec<String>, Option<String>), ReadError> {
    let children = session.children_page(directory, after, limit.saturating_add(1));
    let children = unless_missing(children.await)?;
    let mut names = children.map(|children| children.names).unwrap_or_default();
    let next = end_page(&mut names, limit, String::clone);
    Ok((names, next))
}

/// Returns the number of a node's children. A missing node has none.
async fn count_children(session: &Session, path: &str) -> Result<u64, ReadError> {
    let stat = session.exists(path).await?;
    Ok(stat.map_or(0, |stat| stat.num_children))
}
