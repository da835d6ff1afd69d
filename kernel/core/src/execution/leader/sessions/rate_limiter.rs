//! The limits on new sessions (rule R55).
//!
//! The cluster's *access document* gives each identity its *roles*, which can have limits. Identities with
//! the same roles form a *team*, which can hold only a *share* of the cluster's sessions.
//!
//! Opening and closing a session each cost a commit. A client that does both in a loop has few sessions
//! at any time, and would escape its role's rate of writes. So each *brief* session, which its client
//! closes within a second, takes tokens from a bucket of each of its roles. While such a bucket is in
//! debt, the role gets no new session.
//!
//! `mutation::is_on` switches on a deliberate bug, to prove that a test finds it. It is false in normal builds.

use folkmoot_proto::access::{Rights, Team};
use folkmoot_proto::{SessionId, Tick};

use crate::access::rights_of;
use crate::fairness::{TokenBuckets, share};
use crate::mutation::{self, Mutation};
use crate::state::team_sums::{Measure, sum};
use crate::state::{View, usage};
use crate::transaction::TransactionBuilder;

/// Only sessions that are closed within this time count against a rate, so that a whole fleet can restart
/// at once. A role's limit on sessions paces the longer ones.
const BRIEF_MS: u64 = 1000;
/// The brief sessions that a role can have each second, even if its rate of writes is lower.
const RATE_MIN: u64 = 100;
/// The size of a bucket. Its tokens are nanoseconds, so a role can be two seconds ahead of its rate.
const BURST_NANOS: u64 = 2_000_000_000;

/// The buckets for brief sessions, by the version of the access document and the name of the role. A new
/// document thus cancels the debts, as it does for writes.
#[derive(Debug, Default)]
pub(in crate::execution::leader) struct SessionRateLimiter(
    TokenBuckets<(u64, String), BURST_NANOS>,
);

/// Returns whether the cluster has room for another session. Its last one is for the administrators, who
/// belong to no team. A share does not ensure that, because it is rounded up.
pub(super) fn cluster_has_room(view: &impl View, team: Option<&Team>) -> bool {
    let leaves_last = team.is_some() && !mutation::is_on(Mutation::TeamsTakeLastSession);
    view.counters().sessions + u64::from(leaves_last) < u64::from(view.limits().sessions_max)
}

/// Returns whether the cluster, the identity's team and each of its roles have room for another session.
pub(super) fn has_room(view: &impl View, identity: Option<&str>) -> bool {
    let Some((access, identity)) = view.access().zip(identity) else {
        // Without a document or an identity, there are no roles and no team.
        return cluster_has_room(view, None);
    };
    // Without a share, one team could open all sessions, and lock the others out.
    let team = access.identity_team(identity);
    let team_has_room = team.as_ref().is_none_or(|team| {
        let own = sum(view, Measure::Sessions, Some(team));
        let others = view.counters().sessions.saturating_sub(own);
        let limit = share(view.limits().sessions_max.into(), others);
        own < limit || mutation::is_on(Mutation::SessionsUnshared)
    });
    cluster_has_room(view, team.as_ref())
        && team_has_room
        && usage::full_role(view, identity).is_none()
}

impl SessionRateLimiter {
    /// Returns whether a role of this identity has had too many brief sessions to get another one now.
    pub(super) fn is_in_debt(&self, view: &impl View, now: Tick, identity: Option<&str>) -> bool {
        let Some((access, identity)) = view.access().zip(identity) else {
            return false;
        };
        let is_in_debt = |(role, _)| self.0.due(&(access.version(), String::from(role))) > now;
        Rights::new(Some(access), identity).roles().any(is_in_debt)
    }

    /// Charges the roles of a session if it is brief. It runs when the leader executes the client's
    /// request to close the session, because only then is its lifetime known.
    pub(in crate::execution::leader) fn closing(
        &mut self,
        builder: &TransactionBuilder,
        now: Tick,
        session: SessionId,
    ) {
        let view = builder.view();
        let is_brief = view
            .session(session)
            .is_some_and(|open| builder.stamp().log_time < open.opened.plus_millis(BRIEF_MS));
        if !is_brief {
            return;
        }
        let version = view.access().map_or(0, |access| access.version());
        for (name, role) in rights_of(view, session).roles() {
            // A role without a rate of writes has no rate that a loop of sessions could escape.
            if let Some(rate) = role.writes_per_second {
                let nanos_per_session = 1_000_000_000 / rate.max(RATE_MIN);
                self.0
                    .take((version, name.to_owned()), now, nanos_per_session);
            }
        }
    }
}
