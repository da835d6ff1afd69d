//! The limits on new sessions (rule R55).

use folkmoot_proto::access::Rights;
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
/// The time by which a role can be ahead of its rate.
const BURST_NANOS: u64 = 2_000_000_000;

/// The buckets for brief sessions, by the version of the document and the role. A new document thus
/// cancels the debts, as it does for writes.
#[derive(Debug, Default)]
pub(in crate::execution::leader) struct SessionRateLimiter(
    TokenBuckets<(u64, String), BURST_NANOS>,
);

impl SessionRateLimiter {
    /// Returns whether the cluster, the identity's roles and its team have room for another session.
    pub(in crate::execution::leader) fn admits(
        &self,
        view: &impl View,
        now: Tick,
        identity: Option<&str>,
    ) -> bool {
        let (limit, total) = (
            u64::from(view.limits().sessions_max),
            view.counters().sessions,
        );
        let Some((access, identity)) = view.access().zip(identity) else {
            return total < limit;
        };
        let has_share = access.identity_team(identity).is_none_or(|team| {
            let own = sum(view, Measure::Sessions, Some(&team));
            own < share(limit, total.saturating_sub(own))
                || mutation::is_on(Mutation::SessionsUnshared)
        });
        let is_ahead = |(role, _)| self.0.due(&(access.version(), String::from(role))) > now;
        total < limit
            && has_share
            && usage::full_role(view, identity).is_none()
            && !Rights::new(Some(access), identity).roles().any(is_ahead)
    }

    /// Records that a client closes its session.
    pub(in crate::execution::leader) fn closing(
        &mut self,
        builder: &TransactionBuilder,
        now: Tick,
        session: SessionId,
    ) {
        let ripe_at = builder
            .view()
            .session(session)
            .map(|open| open.opened.plus_millis(BRIEF_MS));
        if ripe_at.is_none_or(|at| at <= builder.stamp().log_time) {
            return;
        }
        let version = builder.view().access().map_or(0, |access| access.version());
        for (name, role) in rights_of(builder.view(), session).roles() {
            if let Some(rate) = role.writes_per_second {
                let nanos = 1_000_000_000 / rate.max(RATE_MIN);
                self.0.take((version, name.to_owned()), now, nanos);
            }
        }
    }
}
