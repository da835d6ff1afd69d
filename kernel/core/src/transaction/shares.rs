//! The shares that teams have of the replicated pools (rule R55).
//!
//! No sums are kept: a team's items are counted when it asks for more, and only if the pool is three
//! quarters full. Below that, no share can be exceeded.

use std::collections::BTreeMap;

use folkmoot_proto::SessionId;
use folkmoot_proto::access::{Access, Target, Team};
use folkmoot_proto::reply::Refusal;

use crate::access::identity_of;
use crate::fairness::share;
use crate::mutation::{self, Mutation};
use crate::state::View;

/// A request for more of a pool. The caller checks the limit of the pool itself.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Demand {
    /// The name of the items, in the plural.
    pub(crate) measure: &'static str,
    pub(crate) limit: u64,
    /// The amount that all teams hold.
    pub(crate) total: u64,
    pub(crate) more: u64,
}

impl Demand {
    pub(crate) fn one(measure: &'static str, total: u64, limit: u64) -> Self {
        Self {
            measure,
            limit,
            total,
            more: 1,
        }
    }

    /// Checks the share of a target's team. `held` adds up the amounts of the targets that pass its test.
    pub(crate) fn check_target(
        self,
        view: &impl View,
        target: Target<'_>,
        held: impl FnOnce(&dyn Fn(Target<'_>) -> bool) -> usize,
    ) -> Result<(), Refusal> {
        self.check(view, |access| {
            let team = access.target_team(target)?;
            let own = held(&|other| access.target_team(other).as_ref() == Some(&team));
            Some((team, own))
        })
    }

    /// The same for a session's team, with a test of sessions.
    pub(crate) fn check_session(
        self,
        view: &impl View,
        session: SessionId,
        held: impl FnOnce(&mut dyn FnMut(SessionId) -> bool) -> usize,
    ) -> Result<(), Refusal> {
        self.check(view, |access| {
            let team = access.identity_team(identity_of(view, session))?;
            let mut known = BTreeMap::new();
            let own = held(&mut |other| {
                let identity = identity_of(view, other);
                let is_own = || access.identity_team(identity).as_ref() == Some(&team);
                *known.entry(identity).or_insert_with(is_own)
            });
            Some((team, own))
        })
    }

    fn check(
        self,
        view: &impl View,
        count: impl FnOnce(&Access) -> Option<(Team, usize)>,
    ) -> Result<(), Refusal> {
        if self.total + self.more <= share(self.limit, 0)
            || mutation::is_on(Mutation::StateUnshared)
        {
            return Ok(());
        }
        let Some((team, own)) = view.access().and_then(|access| count(access)) else {
            return Ok(());
        };
        let limit = share(self.limit, self.total.saturating_sub(own as u64));
        match own as u64 + self.more {
            actual if actual <= limit => Ok(()),
            actual => Err(Refusal::beyond_share(
                &team.to_string(),
                self.measure,
                limit,
                actual,
            )),
        }
    }
}
