//! The kinds of requests, as statistics name and group them.

use super::operation as kind;

/// Returns ZooKeeper's abbreviation in the answer to `cons`.
pub(crate) fn abbreviation(request: i32) -> &'static str {
    match request {
        kind::CREATE | kind::CREATE_2 | kind::CREATE_CONTAINER | kind::CREATE_TTL => "CREA",
        kind::DELETE => "DELE",
        kind::EXISTS => "EXIS",
        kind::GET_DATA => "GETD",
        kind::SET_DATA => "SETD",
        kind::GET_ACL => "GETA",
        kind::SET_ACL => "SETA",
        kind::GET_CHILDREN | kind::GET_CHILDREN_2 => "GETC",
        kind::SYNC => "SYNC",
        kind::PING => "PING",
        kind::MULTI => "MULT",
        kind::MULTI_READ => "MLTR",
        kind::RECONFIG => "RECO",
        kind::CHECK_WATCHES => "CHKW",
        kind::REMOVE_WATCHES => "REMW",
        kind::SET_WATCHES => "SETW",
        kind::SET_WATCHES_2 => "STW2",
        kind::ADD_WATCH => "ADDW",
        kind::GET_EPHEMERALS => "GETE",
        kind::COUNT_BELOW => "GETACN",
        kind::WHO_AM_I => "HOMI",
        kind::CLOSE => "CLOS",
        _ => "NA",
    }
}

pub(crate) fn is_update(request: i32) -> bool {
    matches!(
        request,
        kind::CREATE
            | kind::CREATE_2
            | kind::CREATE_CONTAINER
            | kind::CREATE_TTL
            | kind::DELETE
            | kind::SET_DATA
            | kind::SET_ACL
            | kind::MULTI
            | kind::CLOSE
    )
}

pub(crate) fn is_sync(request: i32) -> bool {
    request == kind::SYNC
}

pub(crate) fn is_sasl(request: i32) -> bool {
    request == kind::SASL
}
