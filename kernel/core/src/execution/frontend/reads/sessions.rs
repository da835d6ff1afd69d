//! The sessions of the cluster, for operators.

use core::ops::ControlFlow;

use folkmoot_proto::SessionId;
use folkmoot_proto::access::shown_identity;
use folkmoot_proto::client::ReadOutcome;
use folkmoot_proto::session::{LISTED_PATHS_MAX, PAGE_SESSIONS_MAX, SessionInfo, SessionQuery};

use super::ended::Ended;
use crate::access::{self, Reader};
use crate::state::{Key, Session, Value, View};
use crate::transaction::revocations;

/// The bytes of paths after which a page or a list of nodes ends, so that it fits into a frame.
const LISTED_BYTES_MAX: usize = 1024 * 1024;

/// Returns the sessions that a query asks for. `reader` is given if it may not see all of them.
pub(super) fn answer<V: View>(
    view: &V,
    ended: &Ended,
    reader: Option<&Reader<'_, V>>,
    query: SessionQuery,
) -> ReadOutcome {
    let open = |id, with_paths| Vec::from_iter(one(view, reader, id, with_paths));
    match query {
        SessionQuery::After(id) => {
            let is_shown = |id| reader.is_none_or(|reader| reader.has_identity_of(id));
            ReadOutcome::Sessions(page(view, id, is_shown))
        }
        SessionQuery::One(id) => ReadOutcome::Sessions(open(id, false)),
        SessionQuery::WithPaths(id) => ReadOutcome::Sessions(open(id, true)),
        SessionQuery::EndedBefore { zxid, limit } => {
            ReadOutcome::EndedSessions(ended.page(reader, zxid, limit))
        }
        SessionQuery::Ended(id) => {
            ReadOutcome::EndedSessions(Vec::from_iter(ended.one(reader, id)))
        }
    }
}

fn one<V: View>(
    view: &V,
    reader: Option<&Reader<'_, V>>,
    id: SessionId,
    with_paths: bool,
) -> Option<SessionInfo> {
    let mut info = describe(view, view.session(id)?);
    info.paths = with_paths.then(|| view.first_ephemerals(id, LISTED_PATHS_MAX, LISTED_BYTES_MAX));
    match reader {
        Some(reader) if !reader.has_identity_of(id) => {
            reader.knows(id).then(|| foreign(reader, info))
        }
        _ => Some(info),
    }
}

/// Keeps what a team learns about another's session that holds something of its own.
fn foreign(reader: &Reader<'_, impl View>, whole: SessionInfo) -> SessionInfo {
    let readable = |mut paths: Vec<String>| {
        paths.retain(|path| reader.may_read(path));
        paths
    };
    let mut info = SessionInfo::default();
    (info.id, info.server, info.timeout_ms) = (whole.id, whole.server, whole.timeout_ms);
    (info.identity, info.opened, info.process) = (whole.identity, whole.opened, whole.process);
    (info.revoked, info.paths) = (readable(whole.revoked), whole.paths.map(readable));
    info
}

fn page(
    view: &impl View,
    after: SessionId,
    is_shown: impl Fn(SessionId) -> bool,
) -> Vec<SessionInfo> {
    let (mut page, mut bytes) = (Vec::new(), 0);
    view.scan(&Key::Session(after), &mut |_, value| match value {
        Value::Session(session) if session.id == after || !is_shown(session.id) => {
            ControlFlow::Continue(())
        }
        Value::Session(session)
            if page.len() < PAGE_SESSIONS_MAX as usize && bytes < LISTED_BYTES_MAX =>
        {
            let info = describe(view, session);
            bytes += info
                .revoked
                .iter()
                .map(|path| 8 + path.len())
                .sum::<usize>();
            bytes += [&info.identity, &info.cut]
                .into_iter()
                .flatten()
                .map(String::len)
                .sum::<usize>();
            page.push(info);
            ControlFlow::Continue(())
        }
        _ => ControlFlow::Break(()),
    });
    page
}

fn describe(view: &impl View, session: &Session) -> SessionInfo {
    let mut info = SessionInfo::default();
    (info.id, info.server, info.timeout_ms) = (session.id, session.server, session.timeout_ms);
    (info.ephemerals, info.waits) = (session.ephemerals, session.waits);
    if let Some(Value::Opener(opener)) = view.value(&Key::Opener(session.id)) {
        (info.opened, info.process) = (Some(opener.opened), opener.process.clone());
    }
    if let Some(credential) = view.credential(session.id) {
        (info.identity, info.proof) = (
            Some(shown_identity(&credential.identity).to_owned()),
            credential.proof,
        );
    }
    info.cut = access::cut(view, session.id).map(|denial| denial.to_string());
    let revocations = revocations::demands_on(view, session.id);
    info.expiring = revocations.expiring;
    let revoked = revocations.grants.into_iter().take(LISTED_PATHS_MAX);
    info.revoked = revoked.map(|grant| grant.path).collect();
    info
}
