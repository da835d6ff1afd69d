//! `folkmoot create` and `put`.

use std::time::Duration;

use folkmoot_client::{Created, NodeKind, Refusal, Session, SessionState, WriteError};
use serde::Serialize;

use super::args::{Create, Put};
use crate::failure::{Code, Failure, NO_CLUSTER};
use crate::former_leases::LeaseWait;
use crate::ui::{Changed, Output, note};

pub(super) async fn create(
    session: &Session,
    create: &Create,
    data: &[u8],
    leases_limit: Option<Duration>,
    out: Output,
) -> Result<(), Failure> {
    let node = NewNode {
        path: &create.path,
        data,
        kind: NodeKind {
            ephemeral: create.ephemeral,
            sequential: create.sequential,
        },
        ttl: create.ttl,
        parents: create.parents,
    };
    let mut leases = LeaseWait::new(leases_limit);
    let created = loop {
        match node.create(session).await {
            Err(error) if leases.outlasts(error.kind()) => leases.pause(error).await,
            created => break created.map_err(with_advice)?,
        }
    };
    let path = &created.path;
    out.print_at(path, created.zxid, Changed::Node { path })?;
    if create.ephemeral {
        note("the node exists until this command is interrupted");
        let ended = SessionState::Ended { expired: false };
        session.state_changes().wait_for(ended).await;
        let text = format!("the session has ended, and {path} was deleted with it");
        return Err(Code::SessionEnded.because(text).with_exit(NO_CLUSTER));
    }
    Ok(())
}

#[derive(Serialize)]
struct Written<'a> {
    path: &'a str,
    version: u64,
    created: bool,
}

/// Exactly one of the attempts takes effect. Another one follows only if another client has created
/// or deleted the node in between.
pub(super) async fn put(
    session: &Session,
    put: &Put,
    data: &[u8],
    out: Output,
) -> Result<(), Failure> {
    let (path, ttl) = (&put.path, put.ttl);
    let node = NewNode {
        path,
        data,
        kind: NodeKind::PERSISTENT,
        ttl,
        parents: put.parents,
    };
    let (zxid, version, created) = loop {
        let set = match ttl.is_some() || put.remove_ttl {
            true => session.set_with_ttl(path, data, None, ttl).await,
            false => session.set(path, data, None).await,
        };
        match set {
            Ok(set) => break (set.zxid, set.version, false),
            Err(WriteError::Refused(Refusal::NoNode { .. })) => {}
            Err(error) => return Err(error.into()),
        }
        match node.create(session).await {
            Ok(created) => break (created.zxid, 0, true),
            Err(WriteError::Refused(Refusal::NodeExists { .. })) => {}
            Err(error) => return Err(with_advice(error)),
        }
    };
    let text = match created {
        true => format!("created {path}"),
        false => format!("version {version}"),
    };
    let written = Written {
        path,
        version,
        created,
    };
    out.print_at(&text, zxid, written)
}

struct NewNode<'a> {
    path: &'a str,
    data: &'a [u8],
    kind: NodeKind,
    ttl: Option<Duration>,
    parents: bool,
}

impl NewNode<'_> {
    /// The node comes first, so that an invalid path or a failed guard leaves no parents behind.
    async fn create(&self, session: &Session) -> Result<Created, WriteError> {
        let (path, data, kind) = (self.path, self.data, self.kind);
        loop {
            let created = match self.ttl {
                Some(ttl) => session.create_with_ttl(path, data, kind, ttl).await,
                None => session.create(path, data, kind).await,
            };
            match created {
                Err(WriteError::Refused(Refusal::NoParent { .. })) if self.parents => {}
                created => return created,
            }
            for parent in parents(path) {
                match session.create(parent, "", NodeKind::PERSISTENT).await {
                    Ok(_) | Err(WriteError::Refused(Refusal::NodeExists { .. })) => {}
                    // Another client has deleted it again.
                    Err(WriteError::Refused(Refusal::NoParent { .. })) => break,
                    Err(error) => return Err(error),
                }
            }
        }
    }
}

/// Returns the ancestors of a path from the top down, without the root.
pub(super) fn parents(path: &str) -> impl DoubleEndedIterator<Item = &str> {
    let ends = path.match_indices('/').filter(|(end, _)| *end > 0);
    ends.filter_map(|(end, _)| path.get(..end))
}

fn with_advice(error: WriteError) -> Failure {
    match error {
        WriteError::Refused(Refusal::NoParent { .. }) => {
            Code::NoParent.because(format!("{error}, or add --parents"))
        }
        error => error.into(),
    }
}
