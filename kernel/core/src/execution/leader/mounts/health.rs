//! The health of mounts: each has a share of execution time, and a circuit breaker for each of its
//! callers (rule R7). Time is divided among teams first, so that more mounts buy none (rule R55).

use std::collections::BTreeMap;
use std::sync::Arc;

use folkmoot_proto::{MountId, Tick};

use crate::fairness::TokenBucket;
use crate::plugin::{CallCost, HEAVY_FUEL, LONG_NANOS};
use crate::state::View;

/// Stands for the calls that mount or upgrade a plugin. They have an account of their own in each
/// team, so that a mount that faults or exceeds its share can be upgraded.
pub(super) const MOUNTING: MountId = MountId::ZERO;
/// Faults in a row after which a caller's breaker opens. Fewer can come from a single bad request.
const FAULTS_BEFORE_OPEN: u32 = 3;
/// Time for which a breaker opens at first, in milliseconds. It doubles with each further fault.
const OPEN_MS_MIN: u64 = 100;
/// Maximum time for which a breaker opens, in milliseconds.
const OPEN_MS_MAX: u64 = 10_000;
/// Time after which the heavy call of an identity can be forgotten, in milliseconds.
const SUSPECT_MS: u64 = 6 * OPEN_MS_MAX;
/// Share of time that all guests can use together, in thousandths. The rest suffices to apply
/// entries, serve clients and expire sessions.
const GUESTS_SHARE_PERMILLE: u64 = 800;
/// Time by which a mount can exceed its share before its calls let others go first, in nanoseconds:
/// some usual calls.
const AHEAD_NANOS: u64 = 100_000;
/// Time by which a mount can exceed its share in a burst, in nanoseconds: 20 calls at their budget
/// of 10 ms.
const BURST_NANOS: u64 = 200_000_000;
/// Share of time that a mount can use for long calls while others are called, in thousandths. Fewer
/// than one in a hundred calls of the others then wait for one.
const LONG_SHARE_PERMILLE: u64 = 5;
/// Time by which a mount can exceed that share, in nanoseconds: three calls at their budget.
const LONG_BURST_NANOS: u64 = 30_000_000;
/// Time without calls after which a mount no longer counts when time is divided, in microseconds.
const ACTIVE_MICROS: u64 = 1_000_000;

/// A mount and its team.
#[derive(Clone, Debug)]
pub(in crate::execution::leader) struct Account {
    team: Option<Arc<str>>,
    mount: MountId,
}

impl Account {
    pub(in crate::execution::leader) fn new(view: &impl View, mount: MountId, path: &str) -> Self {
        let team = view.access().and_then(|access| access.team_at(path));
        let team = team.cloned();
        Self { team, mount }
    }
}

/// Faults and used time of each mount. They are only in the leader's memory: a new leader starts
/// from zero.
#[derive(Debug, Default)]
pub(in crate::execution::leader) struct MountHealth {
    /// Mounts without a team are limited only one by one.
    teams: BTreeMap<Option<Arc<str>>, TeamHealth>,
}

#[derive(Debug, Default)]
struct TeamHealth {
    time: Time,
    mounts: BTreeMap<MountId, Health>,
}

#[derive(Debug, Default)]
struct Health {
    time: Time,
    /// The identities whose last call was heavy. Only they suffer for such calls.
    suspects: BTreeMap<String, Breaker>,
    event_after: Tick,
    event_faults: u32,
    event_was_heavy: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Breaker {
    faults: u32,
    closed_until: Tick,
    called_at: Tick,
}

#[derive(Clone, Copy, Debug, Default)]
struct Time {
    /// The time for all calls.
    all: TokenBucket,
    /// The time for a mount's long calls alone, or for a team's heavy ones.
    long: TokenBucket,
    called_at: Tick,
}

impl MountHealth {
    fn find(&self, account: &Account) -> Option<(&TeamHealth, Option<&Health>)> {
        let team = self.teams.get(&account.team)?;
        Some((team, team.mounts.get(&account.mount)))
    }

    /// Returns whether an identity's calls are refused: its breaker is open, or a share is used up.
    pub(super) fn is_throttled(&self, account: &Account, identity: &str, now: Tick) -> bool {
        let health = self.find(account).and_then(|(_, health)| health);
        let suspect = health.and_then(|health| health.suspects.get(identity));
        self.due(account, BURST_NANOS, now) > now
            || suspect.is_some_and(|breaker| {
                now < breaker.closed_until
                    || self.heavy_due(account, now) > now
                    || self.has_long_debt(account, now)
            })
    }

    /// Returns whether the calls of any identity are refused.
    pub(super) fn throttles_some(&self, mount: MountId, now: Tick) -> bool {
        self.teams.iter().any(|(name, team)| {
            team.mounts.get(&mount).is_some_and(|health| {
                let team = name.clone();
                let account = Account { team, mount };
                let mut identities = health.suspects.keys().map(String::as_str).chain([""]);
                identities.any(|identity| self.is_throttled(&account, identity, now))
            })
        })
    }

    /// Returns whether calls of the mount let others go first, because it or its team has recently
    /// used more than its share. Calls that would be refused for this do not wait.
    pub(in crate::execution::leader) fn yields(&self, account: &Account, now: Tick) -> bool {
        self.due(account, AHEAD_NANOS, now) > now && self.due(account, BURST_NANOS, now) <= now
    }

    /// Records a client's call.
    pub(in crate::execution::leader) fn called(
        &mut self,
        (account, identity): (&Account, &str),
        now: Tick,
        cost: CallCost,
        faulted: bool,
    ) {
        let (health, is_heavy) = self.charge(account, now, cost, faulted);
        if !is_heavy {
            health.suspects.remove(identity);
            return;
        }
        if cost.cpu_nanos > LONG_NANOS {
            health.time.charge_long(now, cost);
        }
        if !health.suspects.contains_key(identity) {
            (health.suspects).retain(|_, other| now.millis_since(other.called_at) < SUSPECT_MS);
        }
        let breaker = health.suspects.entry(identity.to_owned()).or_default();
        breaker.called_at = now;
        breaker.faults = match faulted {
            true => breaker.faults.saturating_add(1),
            false => 0,
        };
        if let Some(beyond) = breaker.faults.checked_sub(FAULTS_BEFORE_OPEN) {
            breaker.closed_until = now.plus_millis(back_off_ms(beyond));
        }
    }

    /// Records the delivery of an event. After a fault, it is retried with back-off.
    pub(super) fn event_handled(
        &mut self,
        account: &Account,
        now: Tick,
        cost: CallCost,
        faulted: bool,
    ) {
        let (health, is_heavy) = self.charge(account, now, cost, faulted);
        health.event_was_heavy = is_heavy;
        if faulted {
            health.event_after = now.plus_millis(back_off_ms(health.event_faults));
            health.event_faults = health.event_faults.saturating_add(1);
        } else {
            (health.event_faults, health.event_after) = (0, now);
        }
    }

    /// Charges a call to a mount and its team. Returns the mount, and whether the call was heavy.
    fn charge(
        &mut self,
        account: &Account,
        now: Tick,
        cost: CallCost,
        faulted: bool,
    ) -> (&mut Health, bool) {
        let (of_team, of_mount) = self.shares_permille(account, now);
        let team = self.teams.entry(account.team.clone()).or_default();
        team.time.charge(now, of_team, cost.nanos);
        let (is_wasteful, is_long) = (
            faulted || cost.fuel > HEAVY_FUEL * cost.fuel_factor(),
            cost.cpu_nanos > LONG_NANOS,
        );
        // After an election, the first call of each mount creates its instance.
        if is_wasteful || (is_long && team.mounts.contains_key(&account.mount)) {
            team.time.charge_long(now, cost);
        }
        let health = team.mounts.entry(account.mount).or_default();
        health.time.charge(now, of_mount, cost.nanos);
        (health, is_wasteful || is_long)
    }

    /// Returns when the mount's next event can be delivered; `now` if that is possible already.
    pub(super) fn event_due(&self, account: &Account, now: Tick) -> Tick {
        let health = self.find(account).and_then(|(_, health)| health);
        let after = health.map_or(now, |health| health.event_after);
        after.max(self.new_event_due(account, now))
    }

    /// Returns the same for an event that has not failed yet.
    pub(super) fn new_event_due(&self, account: &Account, now: Tick) -> Tick {
        let due = self.due(account, BURST_NANOS, now);
        let health = self.find(account).and_then(|(_, health)| health);
        match health.is_some_and(|health| health.event_was_heavy) {
            true => due.max(self.heavy_due(account, now)),
            false => due,
        }
    }

    /// Returns when the mount and its team will owe at most `nanos`; `now` if they do.
    fn due(&self, account: &Account, nanos: u64, now: Tick) -> Tick {
        let Some((team, health)) = self.find(account) else {
            return now;
        };
        let own = health.map(|health| health.time).unwrap_or_default();
        // A team that has used up its time must be able to replace the cause.
        let is_shared = account.team.is_some() && account.mount != MOUNTING;
        let shared = if is_shared {
            team.time
        } else {
            Time::default()
        };
        // Debts only become smaller, and the shares depend on all mounts.
        if own.all.is_within(nanos) && shared.all.is_within(nanos) {
            return now;
        }
        let (of_team, of_mount) = self.shares_permille(account, now);
        let due = own.all.due(nanos, of_mount);
        due.max(shared.all.due(nanos, of_team)).max(now)
    }

    /// Returns when the team has time for heavy calls again; `now` if it has.
    fn heavy_due(&self, account: &Account, now: Tick) -> Tick {
        let team = self.find(account).filter(|_| account.team.is_some());
        team.map_or(now, |(team, _)| team.time.long_due().max(now))
    }

    /// Returns whether the mount has used up its time for long calls, and others are called.
    fn has_long_debt(&self, account: &Account, now: Tick) -> bool {
        let health = self.find(account).and_then(|(_, health)| health);
        let mounts = self.teams.values().flat_map(|team| &team.mounts);
        let mut others = mounts.filter(|(other, _)| **other != account.mount);
        health.is_some_and(|health| health.time.long_due() > now)
            && others.any(|(_, other)| other.time.is_active(now))
    }

    pub(in crate::execution::leader) fn retain(&mut self, exists: impl Fn(MountId) -> bool) {
        for team in self.teams.values_mut() {
            team.mounts.retain(|mount, _| exists(*mount));
        }
    }

    pub(in crate::execution::leader) fn forget(&mut self, mount: MountId) {
        self.retain(|other| other != mount);
    }

    /// Returns the shares of an account's team and of its mount.
    fn shares_permille(&self, account: &Account, now: Tick) -> (u64, u64) {
        let teams = self.teams.values().filter(|team| team.time.is_active(now));
        let mounts = self.find(account).into_iter();
        let mounts = mounts.flat_map(|(team, _)| team.mounts.values());
        let mounts = mounts.filter(|health| health.time.is_active(now));
        let divide = |share: u64, among: usize| (share / (among as u64).max(1)).max(1);
        let of_team = divide(GUESTS_SHARE_PERMILLE, teams.count());
        (of_team, divide(of_team, mounts.count()))
    }
}

impl Time {
    fn is_active(&self, now: Tick) -> bool {
        now.0.saturating_sub(self.called_at.0) < ACTIVE_MICROS
    }

    fn charge(&mut self, now: Tick, rate_permille: u64, nanos: u64) {
        self.all.take(now, nanos, rate_permille);
        self.called_at = now;
    }

    fn charge_long(&mut self, now: Tick, cost: CallCost) {
        self.long.take(now, cost.cpu_nanos, LONG_SHARE_PERMILLE);
    }

    fn long_due(&self) -> Tick {
        self.long.due(LONG_BURST_NANOS, LONG_SHARE_PERMILLE)
    }
}

fn back_off_ms(doublings: u32) -> u64 {
    OPEN_MS_MIN
        .saturating_mul(1_u64.checked_shl(doublings).unwrap_or(u64::MAX))
        .min(OPEN_MS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOUNT: &Account = &Account {
        team: None,
        mount: MountId(7),
    };

    fn account(team: Option<&str>, mount: u64) -> Account {
        Account {
            team: team.map(Arc::from),
            mount: MountId(mount),
        }
    }

    fn ms(millis: u64) -> Tick {
        Tick::ZERO.plus_millis(10_000 + millis)
    }

    fn took(nanos: u64) -> CallCost {
        CallCost {
            nanos,
            cpu_nanos: nanos,
            ..CallCost::default()
        }
    }

    #[test]
    fn identities_that_have_left_are_forgotten() {
        let mut health = MountHealth::default();
        for (identity, at) in [("a", 0), ("b", 1), ("c", SUSPECT_MS)] {
            health.called((MOUNT, identity), ms(at), took(1), true);
        }
        let suspects = &health.find(MOUNT).unwrap().1.unwrap().suspects;
        assert_eq!(Vec::from_iter(suspects.keys()), ["b", "c"]);
    }

    #[test]
    fn a_breaker_opens_after_three_faults_in_a_row_and_backs_off() {
        let mut health = MountHealth::default();
        for _ in 0..2 {
            health.called((MOUNT, "a"), ms(0), took(0), true);
            assert!(!health.is_throttled(MOUNT, "a", ms(0)));
        }
        health.called((MOUNT, "a"), ms(0), took(0), true);
        assert!(health.is_throttled(MOUNT, "a", ms(99)));
        assert!(!health.is_throttled(MOUNT, "a", ms(100)));
        health.called((MOUNT, "a"), ms(100), took(0), true);
        assert!(health.is_throttled(MOUNT, "a", ms(299)));
        health.called((MOUNT, "a"), ms(300), took(0), false);
        health.called((MOUNT, "a"), ms(300), took(0), true);
        assert!(!health.is_throttled(MOUNT, "a", ms(300)));
    }

    #[test]
    fn r7_a_mount_over_its_share_is_throttled_and_the_others_are_not() {
        let mut health = MountHealth::default();
        let other = &account(None, 9);
        for call in 0..100 {
            health.called((MOUNT, "a"), ms(call * 10), took(10_000_000), false);
            health.called((other, "a"), ms(call * 10), took(10_000), false);
        }
        assert!(health.is_throttled(MOUNT, "a", ms(1000)));
        assert!(!health.is_throttled(other, "a", ms(1000)));
        assert!(health.event_due(MOUNT, ms(1000)) > ms(1000));
        assert!(!health.is_throttled(MOUNT, "a", ms(3000)));
    }

    /// However short the steps are in which the clock advances.
    #[test]
    fn r7_a_small_share_is_paid_completely() {
        let mut health = MountHealth::default();
        for other in 0..99 {
            health.called((&account(None, 100 + other), "a"), ms(0), took(0), false);
        }
        // A hundredth of 80 % pays 8 ns in each microsecond.
        health.event_handled(MOUNT, ms(0), took(BURST_NANOS), false);
        for micros in 1..=1000 {
            health.called((MOUNT, "a"), Tick(ms(0).0 + micros), took(8), false);
        }
        assert!(!health.is_throttled(MOUNT, "a", ms(1)));
        health.called((MOUNT, "a"), ms(1), took(9), false);
        assert!(health.is_throttled(MOUNT, "a", ms(1)));
    }

    #[test]
    fn r7_long_calls_are_rare_while_other_mounts_are_called() {
        let other = &account(None, 9);
        let calls = |with_other: bool, nanos: u64| {
            let mut health = MountHealth::default();
            let mut calls = 0;
            for now in (0..10_000).step_by(10).map(ms) {
                if with_other {
                    health.called((other, "a"), now, took(0), false);
                }
                if !health.is_throttled(MOUNT, "a", now) {
                    health.called((MOUNT, "a"), now, took(nanos), false);
                    calls += 1;
                }
            }
            calls
        };
        // 30 ms at first and 0.5 % of 10 s; alone, 200 ms at first and 80 %.
        assert_eq!(calls(true, 10_000_000), 8);
        assert_eq!(calls(false, 10_000_000), 820);
        assert_eq!(calls(true, LONG_NANOS), 1000);
    }

    /// Calls a team's mounts in turn for ten seconds beside another team, and returns the part of
    /// the time that they get, in thousandths.
    fn permille_of(mounts: u64, cost: CallCost, faults: bool) -> u64 {
        let (mut health, other) = (MountHealth::default(), account(Some("shop"), 1));
        let (mut now, mut used) = (ms(0), 0);
        for mount in (0..mounts).cycle().take(20_000) {
            health.called((&other, "shop"), now, took(0), false);
            assert!(!health.is_throttled(&other, "shop", now));
            let own = account(Some("pay"), 10 + mount);
            if !health.is_throttled(&own, "pay", now) {
                health.called((&own, "pay"), now, cost, faults);
                used += cost.nanos;
            }
            now.0 += 500;
        }
        used / 10_000_000
    }

    #[test]
    fn r55_more_mounts_get_a_team_no_more_time() {
        let usual = took(500_000);
        let burns = CallCost {
            fuel: HEAVY_FUEL + 1,
            ..usual
        };
        for mounts in [1, 20] {
            // Both shares are preceded by a burst.
            assert!((400..=420).contains(&permille_of(mounts, usual, false)));
            assert_eq!(permille_of(mounts, burns, false), 8);
            let interprets = CallCost {
                is_interpreted: true,
                ..burns
            };
            assert!(permille_of(mounts, interprets, false) >= 400);
            assert!(permille_of(mounts, usual, true) <= 8);
        }
    }

    #[test]
    fn r55_heavy_calls_throttle_only_their_caller_and_mount() {
        let mut health = MountHealth::default();
        let [broken, sound] = [7, 8].map(|mount| account(Some("pay"), mount));
        health.called((&sound, "a"), ms(0), took(0), false);
        for _ in 0..4 {
            health.called((&broken, "a"), ms(0), took(10_000_000), true);
        }
        assert!(health.is_throttled(&broken, "a", ms(500)));
        assert!(!health.is_throttled(&broken, "b", ms(0)));
        assert!(!health.is_throttled(&sound, "a", ms(0)));
        assert_eq!(health.event_due(&broken, ms(0)), ms(0));
        health.event_handled(&broken, ms(0), took(10_000_000), false);
        assert_eq!(health.event_due(&broken, ms(0)), ms(4000));
    }

    #[test]
    fn r55_slow_first_calls_of_many_mounts_throttle_none() {
        let mut health = MountHealth::default();
        for mount in (1..=10).map(|mount| account(Some("pay"), mount)) {
            health.called((&mount, "a"), ms(0), took(5_000_000), false);
            assert!(!health.is_throttled(&mount, "a", ms(0)));
        }
    }

    #[test]
    fn a_faulting_event_is_retried_later_each_time() {
        let mut health = MountHealth::default();
        health.event_handled(MOUNT, ms(0), took(0), true);
        assert_eq!(health.event_due(MOUNT, ms(0)), ms(100));
        health.event_handled(MOUNT, ms(100), took(0), true);
        assert_eq!(health.event_due(MOUNT, ms(100)), ms(300));
        health.event_handled(MOUNT, ms(300), took(0), false);
        assert_eq!(health.event_due(MOUNT, ms(300)), ms(300));
    }
}
