//! The limits on new sessions (rule R55).

use std::collections::BTreeMap;

use folkmoot_proto::access::Rights;
use folkmoot_proto::{SessionId, Tick};

use crate::access::rights_of;
use crate::fairness::share;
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
const BURST_MS: u64 = 2000;

/// For each role with a rate: the time at which it has paid for its brief sessions.
#[derive(Debug, Default)]
pub(in crate::execution::leader) struct SessionRateLimiter(BTreeMap<String, Tick>);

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
        let has_share = access.team_of(identity).is_none_or(|team| {
            let own = sum(view, Measure::Sessions, Some(&team));
            own < share(limit, total.saturating_sub(own))
                || mutation::is_on(Mutation::SessionsUnshared)
        });
        let is_ahead = |(role, _)| {
            self.0
                .get::<str>(role)
                .is_some_and(|paid| *paid > now.plus_millis(BURST_MS))
        };
        total < limit
            && has_share
            && usage::full_role(view, identity).is_none()
            && !Rights::new(Some(access), identity).roles().any(is_ahead)
    }

    /// Records that a client closes its session.
    pub(in crate::execution::leader) fn closing(
        &mut self,
        draft: &TransactionBuilder,
        now: Tick,
        session: SessionId,
    ) {
        let ripe_at = draft
            .view()
            .session(session)
            .map(|open| open.opened.plus_millis(BRIEF_MS));
        if ripe_at.is_none_or(|at| at <= draft.stamp().log_time) {
            return;
        }
        self.0.retain(|_, paid| *paid > now);
        for (name, role) in rights_of(draft.view(), session).roles() {
            if let Some(rate) = role.writes_per_second {
                self.0.entry(name.to_owned()).or_insert(now).0 += 1_000_000 / rate.max(RATE_MIN);
            }
        }
    }
}
