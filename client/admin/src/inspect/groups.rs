//! Groups and their members, a page at a time.

use folkmoot_client::{MemberInfo, ReadError, Session};
use folkmoot_proto::group::{GROUPS, check_name, group_path, live_path, members_path};
use futures_util::future::try_join_all;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{count_children, names_after, unless_missing};
use crate::{Code, Failure};

/// A group, and the numbers of its members.
#[derive(Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Size {
    pub group: String,
    /// Including those that have gone.
    pub members_total: u64,
    pub members_live: u64,
}

pub fn check_group_name(group: &str) -> Result<(), Failure> {
    check_name("group", group).map_err(|text| Code::BadMember.because(text))
}

/// Lists a page of the groups that this identity may read, and where the next page begins.
pub async fn names(
    session: &Session,
    after: Option<&str>,
    limit: u32,
) -> Result<(Vec<String>, Option<String>), Failure> {
    Ok(names_after(session, GROUPS, after, limit).await?)
}

/// Counts the members of a group. Returns `None` if the group does not exist.
pub async fn size(session: &Session, group: &str) -> Result<Option<Size>, Failure> {
    check_group_name(group)?;
    // Unlike `exists`, this fails for an identity that may not read the group.
    if unless_missing(session.get(&group_path(group)).await)?.is_none() {
        return Ok(None);
    }
    Ok(Some(Size {
        group: group.to_owned(),
        members_total: count_children(session, &members_path(group)).await?,
        members_live: count_children(session, &live_path(group)).await?,
    }))
}

/// Lists a page of the ids of a group's members, and where the next page begins.
pub async fn member_ids(
    session: &Session,
    group: &str,
    after: Option<&str>,
    limit: u32,
) -> Result<(Vec<String>, Option<String>), Failure> {
    Ok(names_after(session, &members_path(group), after, limit).await?)
}

/// Reads those of these members that exist. Each one is as of its own zxid.
pub async fn members(
    session: &Session,
    group: &str,
    ids: Vec<String>,
) -> Result<Vec<MemberInfo>, Failure> {
    let reads = ids.into_iter().map(|id| async move {
        let record = parsed(session, format!("{}/{id}", members_path(group))).await?;
        let spec = parsed(session, format!("{}/{id}", live_path(group))).await?;
        Ok::<_, ReadError>(record.map(|record| MemberInfo { id, record, spec }))
    });
    Ok(try_join_all(reads).await?.into_iter().flatten().collect())
}

/// Reads a node with JSON. One that cannot be parsed counts as missing, as it does in the client.
async fn parsed<T: DeserializeOwned>(
    session: &Session,
    path: String,
) -> Result<Option<T>, ReadError> {
    let node = unless_missing(session.get(&path).await)?;
    Ok(node.and_then(|node| serde_json::from_slice(&node.data).ok()))
}
