//! The open sessions of the cluster, for operators.

use core::ops::ControlFlow;

use folkmoot_proto::SessionId;
use folkmoot_proto::session::{LISTED_PATHS_MAX, PAGE_SESSIONS_MAX, SessionInfo, SessionQuery};

use crate::state::{Key, Session, Value, View};
use crate::transaction::revocations;

/// The bytes of paths after which a page or a list of nodes ends, so that it fits into a frame.
const LISTED_BYTES_MAX: usize = 1024 * 1024;

/// Returns the sessions that a query asks for.
pub(super) fn list(view: &impl View, query: SessionQuery) -> Vec<SessionInfo> {
    let one = |id| view.session(id).map(|session| describe(view, session));
    match query {
        SessionQuery::After(id) => page(view, id),
        SessionQuery::One(id) => one(id).into_iter().collect(),
        SessionQuery::WithPaths(id) => {
            let with_paths = one(id).map(|mut info| {
                let paths = view.first_ephemerals(id, LISTED_PATHS_MAX, LISTED_BYTES_MAX);
                info.paths = Some(paths);
                info
            });
            with_paths.into_iter().collect()
        }
    }
}

fn page(view: &impl View, after: SessionId) -> Vec<SessionInfo> {
    let (mut page, mut revoked) = (Vec::new(), 0);
    view.scan(&Key::Session(after), &mut |_, value| match value {
        Value::Session(session) if session.id == after => ControlFlow::Continue(()),
        Value::Session(session)
            if page.len() < PAGE_SESSIONS_MAX as usize && revoked < LISTED_BYTES_MAX =>
        {
            let info = describe(view, session);
            revoked += info
                .revoked
                .iter()
                .map(|path| 8 + path.len())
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
    let revocations = revocations::of_session(view, session.id);
    info.expiring = revocations.expiring;
    let revoked = revocations.grants.into_iter().take(LISTED_PATHS_MAX);
    info.revoked = revoked.map(|grant| grant.path).collect();
    info
}
