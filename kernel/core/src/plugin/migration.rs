//! The budget of one migration, and the time that all migrations can take from others (rules R70, R83).

use std::collections::BTreeMap;
use std::sync::Arc;

use folkmoot_proto::Tick;
use folkmoot_proto::limits::TXN_EFFECTS_MAX;

use super::CallCost;
use crate::fairness::TokenBucket;
use crate::mutation::{self, Mutation};
use crate::state::View;

/// The host calls of a migration: eight for each change that fits into a transaction.
pub const MIGRATION_HOST_CALLS_MAX: u32 = 8 * TXN_EFFECTS_MAX as u32;
/// The fuel of a compiled recipe's migration.
pub const MIGRATION_FUEL_MAX: u64 = 5_000_000_000;
/// The CPU time of a migration in a release build, in milliseconds.
pub const MIGRATION_RELEASE_MILLIS_MAX: u64 = 2_000;
/// The same in this build. Host calls are far slower in a debug build.
pub const MIGRATION_MILLIS_MAX: u64 =
    MIGRATION_RELEASE_MILLIS_MAX * if cfg!(debug_assertions) { 4 } else { 1 };

/// The share of time for the migrations of a team, in thousandths.
const SHARE_PERMILLE: u64 = 20;
/// The time by which a team can exceed its share: it admits six of the longest migrations. A dry run and
/// an upgrade with their trials are five. Rollbacks have as much time again.
const BURST_NANOS: u64 = 5 * MIGRATION_MILLIS_MAX * 1_000_000;
/// The duration up to which a migration is like any call, and no rest follows it.
const SHORT_NANOS: u64 = 10_000_000;
/// The time after a rest in which only a waiting rollback can begin, in milliseconds. Its client sends it
/// again several times within that time.
const RESERVED_MS: u64 = 1_000;

type Buckets = BTreeMap<Option<Arc<str>>, TokenBucket>;

/// The time that migrations have used in this term. It does not count for calls, so that a mount serves
/// at once after its upgrade.
#[derive(Debug, Default)]
pub(crate) struct MigrationTime {
    teams: Buckets,
    /// The time of each team's rollbacks, which its trials cannot use up.
    rollbacks: Buckets,
    rests_until: Tick,
    reserved_until: Tick,
}

impl MigrationTime {
    /// Records a migration of the mount at `path`, even one that has failed or is undone.
    pub(crate) fn charge(&mut self, view: &impl View, path: &str, began: Tick, cost: CallCost) {
        take(&mut self.teams, team_at(view, path), began, cost);
    }

    /// Does the same for any call of a rollback.
    pub(crate) fn charge_rollback(
        &mut self,
        view: &impl View,
        path: &str,
        began: Tick,
        cost: CallCost,
    ) {
        take(&mut self.rollbacks, team_at(view, path), began, cost);
    }

    /// Leaves other work as much time as a migration has taken.
    pub(crate) fn rest_after(&mut self, began: Tick, cost: CallCost) {
        if cost.cpu_nanos > SHORT_NANOS && !mutation::is_on(Mutation::MigrateWithoutRest) {
            self.rests_until = began.plus_millis((cost.nanos + cost.cpu_nanos) / 1_000_000);
        }
    }

    /// Returns whether a migration must wait, for the end of a rest or for a rollback.
    pub(crate) fn defers(&self, now: Tick) -> bool {
        now < self.rests_until.max(self.reserved_until)
    }

    /// Returns whether a rollback must wait for the end of a rest. It is then the next migration.
    pub(crate) fn defers_rollback(&mut self, now: Tick) -> bool {
        let rests = now < self.rests_until;
        self.reserved_until = match rests && !mutation::is_on(Mutation::TrialOvertakesRollback) {
            true => self.rests_until.plus_millis(RESERVED_MS),
            false => Tick::ZERO,
        };
        rests
    }

    /// Returns whether the team of a mount has time for a migration.
    pub(crate) fn admits(&self, view: &impl View, path: &str, now: Tick) -> bool {
        due(&self.teams, team_at(view, path), BURST_NANOS) <= now
    }

    /// Returns the same for a rollback.
    pub(crate) fn admits_rollback(&self, view: &impl View, path: &str, now: Tick) -> bool {
        let buckets = match mutation::is_on(Mutation::TrialsUseTimeOfRollbacks) {
            true => &self.teams,
            false => &self.rollbacks,
        };
        due(buckets, team_at(view, path), BURST_NANOS) <= now
    }

    /// Returns the same for a shadow, which leaves most of the time to the upgrade that follows it.
    pub(crate) fn admits_shadow(&self, view: &impl View, path: &str, now: Tick) -> bool {
        !self.defers(now) && due(&self.teams, team_at(view, path), BURST_NANOS / 5) <= now
    }
}

fn take(buckets: &mut Buckets, team: Option<Arc<str>>, began: Tick, cost: CallCost) {
    if !mutation::is_on(Mutation::MigrationsAreFree) {
        let bucket = buckets.entry(team).or_default();
        bucket.take(began, cost.cpu_nanos, SHARE_PERMILLE);
    }
}

fn due(buckets: &Buckets, team: Option<Arc<str>>, burst_nanos: u64) -> Tick {
    let bucket = buckets.get(&team);
    bucket.map_or(Tick::ZERO, |it| it.due(burst_nanos, SHARE_PERMILLE))
}

/// Returns the team that pays for the mount at `path`.
pub(crate) fn team_at(view: &impl View, path: &str) -> Option<Arc<str>> {
    view.access()?.team_at(path).cloned()
}
