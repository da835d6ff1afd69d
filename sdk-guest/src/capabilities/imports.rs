//! The imports of a component that uses capabilities.

use self::bindings::folkmoot::host::{capabilities, clock, outside, revocation};
use super::{HostError, Member, OutsideNode};
use crate::ids::{SessionId, Zxid};

#[allow(
    unsafe_code,
    unreachable_pub,
    clippy::all,
    reason = "generated: lifts and lowers values across the boundary"
)]
mod bindings {
    wit_bindgen::generate!({
        path: ["wit", "wit/access", "wit/host"],
        world: "folkmoot:host/imports",
    });
}

pub(super) fn revoke(path: &str, token: Zxid) -> Result<bool, HostError> {
    revocation::revoke(path, token.0).map_err(host_error)
}

pub(super) fn wall_time() -> Result<u64, HostError> {
    clock::now().map_err(host_error)
}

pub(super) fn node(path: &str) -> Result<Option<OutsideNode>, HostError> {
    let found = outside::get(path).map_err(host_error)?;
    Ok(found.map(|node| OutsideNode {
        data: node.data,
        czxid: Zxid(node.czxid),
        mzxid: Zxid(node.mzxid),
        version: node.version,
    }))
}

pub(super) fn children(
    path: &str,
    after: Option<&str>,
    limit: u32,
) -> Result<Vec<String>, HostError> {
    outside::children(path, after, limit).map_err(host_error)
}

pub(super) fn members(
    group: &str,
    after: Option<&str>,
    limit: u32,
) -> Result<Vec<Member>, HostError> {
    let members = outside::members(group, after, limit).map_err(host_error)?;
    let convert = |member: outside::Member| Member {
        name: member.name,
        state: member.state,
        available: member.available,
        session: member.session.map(SessionId),
        metadata: member.metadata.into_iter().collect(),
    };
    Ok(members.into_iter().map(convert).collect())
}

fn host_error(error: capabilities::HostError) -> HostError {
    match error {
        capabilities::HostError::NotGranted(advice) => HostError::NotGranted(advice),
        capabilities::HostError::AccessDenied(denial) => HostError::AccessDenied(denial),
        capabilities::HostError::BadPath => HostError::BadPath,
        capabilities::HostError::TooLarge(what) => HostError::TooLarge(what),
        capabilities::HostError::Other(code) => HostError::Other(code),
    }
}
