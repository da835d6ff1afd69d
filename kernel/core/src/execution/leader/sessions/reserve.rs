//! The few sessions that a team can open beyond its limits (rule R55).
//!
//! An application that leaks sessions uses up those of its roles. Without a reserve, the team could not
//! even list these sessions, or end them. A client asks for the reserve by the name of its program. Any
//! client can do that, so the reserve is small, and each team has its own.

use std::collections::BTreeSet;

use folkmoot_proto::SessionId;
use folkmoot_proto::access::Team;
use folkmoot_proto::session::ClientProcess;

use super::rate_limiter::cluster_has_room;
use crate::mutation::{self, Mutation};
use crate::state::{Key, Value, View};

/// The name of the program with which a client asks for a session of the reserve.
pub const RESERVE_PROGRAM: &str = "folkmoot (reserve)";
/// The sessions in the reserve of one team.
const RESERVE_SESSIONS_MAX: usize = 4;

/// The open sessions of all reserves, and some that have ended. It is `None` until a client asks for one,
/// because finding those of former leaders takes a pass over all sessions.
#[derive(Debug, Default)]
pub(in crate::execution::leader) struct Reserve(Option<BTreeSet<SessionId>>);

impl Reserve {
    pub(super) fn is_requested_by(process: &ClientProcess) -> bool {
        process.program.as_deref() == Some(RESERVE_PROGRAM)
    }

    /// Returns whether the leader may open a session of the reserve for a client with this identity.
    pub(super) fn has_room(&mut self, view: &impl View, identity: Option<&str>) -> bool {
        let team_of = |identity: &str| -> Option<Team> { view.access()?.identity_team(identity) };
        let team = identity.and_then(team_of);
        let sessions = self
            .0
            .get_or_insert_with(|| BTreeSet::from_iter(view.sessions()));
        sessions.retain(|session| is_in_reserve(view, *session));
        let own = sessions.iter().filter(|session| {
            let credential = view.credential(**session);
            credential.and_then(|it| team_of(&it.identity)) == team
        });
        let reserve_has_room =
            own.count() < RESERVE_SESSIONS_MAX || mutation::is_on(Mutation::ReserveUnlimited);
        reserve_has_room
            && cluster_has_room(view, team.as_ref())
            && !mutation::is_on(Mutation::NoSessionReserve)
    }

    /// Records a session that the leader has opened after [`Reserve::has_room`].
    pub(super) fn add(&mut self, session: SessionId) {
        if let Some(sessions) = &mut self.0 {
            sessions.insert(session);
        }
    }
}

fn is_in_reserve(view: &impl View, session: SessionId) -> bool {
    let is_open = view.session(session).is_some();
    match view.value(&Key::Opener(session)) {
        Some(Value::Opener(opener)) => is_open && Reserve::is_requested_by(&opener.process),
        _ => false,
    }
}
