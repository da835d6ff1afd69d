//! `folkmoot create`, `set` and `put`.

use std::time::Duration;

use folkmoot_client::{
    NodeKind, Refusal, Session, SessionState, Step, TreeOutcome, WriteError, Zxid,
};
use serde::Serialize;

use super::args::{Create, Put, Set};
use super::expected;
use super::subtree::operation_failure;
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
    let (zxid, path) = loop {
        match node.create(session).await {
            Err(error) if leases.outlasts(error.kind()) => leases.pause(error).await,
            created => break created.map_err(|error| with_advice(operation_failure(error)))?,
        }
    };
    out.print_at(&path, zxid, Changed::Node { path: &path })?;
    if create.ephemeral {
        note("the node exists until this command is interrupted");
        let ended = SessionState::Ended { expired: false };
        session.state_changes().wait_for(ended).await;
        let text = format!("the session has ended, and {path} was deleted with it");
        return Err(Code::SessionEnded.because(text).with_exit(NO_CLUSTER));
    }
    Ok(())
}

pub(super) async fn set(
    session: &Session,
    set: &Set,
    data: Vec<u8>,
    out: Output,
) -> Result<(), Failure> {
    let path = &set.path;
    let (zxid, version) = match set.unchanged.expect_mzxid {
        Some(mzxid) => {
            let step = Step::set(path, data, set.expect);
            let (zxid, outcome) = expected::write(session, path, mzxid, step, out.format).await?;
            (zxid, version_after(&outcome))
        }
        None => {
            let written = session.set(path, data, set.expect).await?;
            (written.zxid, written.version)
        }
    };
    let text = format!("version {version}");
    out.print_at(&text, zxid, Changed::Value { path, version })
}

#[derive(Serialize)]
struct Written<'a> {
    path: &'a str,
    version: u64,
    created: bool,
}

pub(super) async fn put(
    session: &Session,
    put: &Put,
    data: Vec<u8>,
    out: Output,
) -> Result<(), Failure> {
    let path = &put.path;
    let mut request = folkmoot_client::Put::new(path, data);
    if put.parents {
        request = request.with_parents();
    }
    if put.remove_ttl {
        request = request.without_ttl();
    }
    if let Some(ttl) = put.ttl {
        request = request.with_ttl(ttl);
    }
    let (zxid, version, created) = match put.unchanged.expect_mzxid {
        Some(mzxid) => {
            let step = Step::put_with(request);
            let written = expected::write(session, path, mzxid, step, out.format).await;
            let (zxid, outcome) = written.map_err(with_advice)?;
            let created = matches!(outcome, TreeOutcome::Created { .. });
            (zxid, version_after(&outcome), created)
        }
        None => {
            let written = session.put_with(request).await;
            let written = written.map_err(|error| with_advice(error.into()))?;
            (written.zxid, written.version, written.created)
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

fn version_after(write: &TreeOutcome) -> u64 {
    match write {
        TreeOutcome::Set { version } => *version,
        _ => 0,
    }
}

struct NewNode<'a> {
    path: &'a str,
    data: &'a [u8],
    kind: NodeKind,
    ttl: Option<Duration>,
    parents: bool,
}

impl NewNode<'_> {
    /// Returns the zxid and the path of the new node.
    ///
    /// The node comes first, so that an invalid path or a failed guard leaves no parents behind. Each
    /// parent has a transaction of its own, because released scripts count the lines of `watch`.
    async fn create(&self, session: &Session) -> Result<(Zxid, String), WriteError> {
        let Self {
            path, data, kind, ..
        } = *self;
        loop {
            let created = match self.ttl {
                Some(ttl) => session.create_with_ttl(path, data, kind, ttl).await,
                None => session.create(path, data, kind).await,
            };
            match created {
                Err(WriteError::Refused(Refusal::NoParent { .. })) if self.parents => {
                    session.create_parents(path).await?;
                }
                created => return created.map(|created| (created.zxid, created.path)),
            }
        }
    }
}

/// Returns the ancestors of a path from the top down, without the root.
pub(super) fn parents(path: &str) -> impl DoubleEndedIterator<Item = &str> {
    let ends = path.match_indices('/').filter(|(end, _)| *end > 0);
    ends.filter_map(|(end, _)| path.get(..end))
}

fn with_advice(failure: Failure) -> Failure {
    match failure.code {
        Code::NoParent => Code::NoParent.because(format!("{failure}, or add --parents")),
        _ => failure,
    }
}
