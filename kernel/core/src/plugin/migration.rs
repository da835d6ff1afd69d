//! The budget of one migration, and the time that all migrations can take from others (rule R70).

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
/// The fuel of a migration. An interpreter needs far more for each node than compiled code.
pub const MIGRATION_FUEL_MAX: u64 = 5_000_000_000;
/// The CPU time of a migration, in milliseconds. Host calls are far slower in a debug build.
pub const MIGRATION_MILLIS_MAX: u64 = if cfg!(debug_assertions) { 8_000 } else { 2_000 };

/// The share of time for the migrations of a team, in thousandths.
const SHARE_PERMILLE: u64 = 20;
/// The time by which a team can exceed its share: it admits six of the longest migrations, which are two
/// rounds of a dry run, the upgrade and the way back.
const BURST_NANOS: u64 = 5 * MIGRATION_MILLIS_MAX * 1_000_000;
/// The duration up to which a migration is like any call, and no rest follows it.
const SHORT_NANOS: u64 = 10_000_000;

/// The time that migrations have used in this term. It does not count for calls, so that a mount serves
/// at once after its upgrade.
#[derive(Debug, Default)]
pub(crate) struct MigrationTime {
    teams: BTreeMap<Option<Arc<str>>, TokenBucket>,
    rests_until: Tick,
}

impl MigrationTime {
    /// Records a migration of the mount at `path`, even one that has failed or is undone.
    pub(crate) fn charge(&mut self, view: &impl View, path: &str, began: Tick, cost: CallCost) {
        if !mutation::is_on(Mutation::MigrationsAreFree) {
            let bucket = self.teams.entry(team_at(view, path)).or_default();
            bucket.take(began, cost.cpu_nanos, SHARE_PERMILLE);
        }
        if cost.cpu_nanos > SHORT_NANOS && !mutation::is_on(Mutation::MigrateWithoutRest) {
            self.rests_until = began.plus_millis((cost.nanos + cost.cpu_nanos) / 1_000_000);
        }
    }

    /// Returns whether other work has had less time since the last migration than that one took.
    pub(crate) fn rests(&self, now: Tick) -> bool {
        now < self.rests_until
    }

    /// Returns whether the team of a mount has time for a migration.
    pub(crate) fn admits(&self, view: &impl View, path: &str, now: Tick) -> bool {
        self.due(view, path, BURST_NANOS) <= now
    }

    /// Returns the same for a shadow, which leaves most of the time to the upgrade that follows it.
    pub(crate) fn admits_shadow(&self, view: &impl View, path: &str, now: Tick) -> bool {
        !self.rests(now) && self.due(view, path, BURST_NANOS / 5) <= now
    }

    fn due(&self, view: &impl View, path: &str, burst_nanos: u64) -> Tick {
        let bucket = self.teams.get(&team_at(view, path));
        bucket.map_or(Tick::ZERO, |it| it.due(burst_nanos, SHARE_PERMILLE))
    }
}

fn team_at(view: &impl View, path: &str) -> Option<Arc<str>> {
    view.access()?.team_at(path).cloned()
}
