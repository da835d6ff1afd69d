//! The health of mounts: each has a circuit breaker and a share of execution time (rule R7).

use std::collections::BTreeMap;

use folkmoot_proto::{MountId, Tick};

use crate::plugin::CallCost;

/// Faults in a row after which a mount's breaker opens. Fewer can come from a single bad request.
const FAULTS_BEFORE_OPEN: u32 = 3;
/// Time for which a breaker opens at first, in milliseconds. It doubles with each further fault.
const OPEN_MS_MIN: u64 = 100;
/// Maximum time for which a breaker opens, in milliseconds.
const OPEN_MS_MAX: u64 = 10_000;
/// Share of time that all guests can use together, in thousandths. The rest suffices to apply
/// entries, serve clients and expire sessions.
const GUESTS_SHARE_PERMILLE: u64 = 800;
/// Time by which a mount can exceed its share before its calls let others go first, in nanoseconds:
/// some usual calls.
const AHEAD_NANOS: u64 = 100_000;
/// Time by which a mount can exceed its share in a burst, in nanoseconds: 20 calls at their budget
/// of 10 ms.
const BURST_NANOS: u64 = 200_000_000;
/// Duration beyond which a client's call is long, in nanoseconds. One that uses up its fuel, or
/// makes all of its host calls, takes half as long. While a call runs, all others wait. Only CPU time
/// counts, because any call is long on a busy machine.
const LONG_NANOS: u64 = 3_000_000;
/// Share of time that a mount can use for long calls while others are called, in thousandths. Fewer
/// than one in a hundred calls of the others then wait for one.
const LONG_SHARE_PERMILLE: u64 = 5;
/// Time by which a mount can exceed that share, in nanoseconds: three calls at their budget.
const LONG_BURST_NANOS: u64 = 30_000_000;
/// Time without calls after which a mount no longer counts when time is divided, in microseconds.
const ACTIVE_MICROS: u64 = 1_000_000;

/// Faults and used time of each mount. They are only in the leader's memory: a new leader starts
/// from zero.
#[derive(Debug, Default)]
pub(super) struct MountHealth {
    mounts: BTreeMap<MountId, Health>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Health {
    faults: u32,
    closed_until: Tick,
    event_after: Tick,
    event_faults: u32,
    /// The used time that the mount's share has not paid yet.
    debt_nanos: u64,
    /// The same for long calls alone.
    long_nanos: u64,
    debt_at: Tick,
    called_at: Tick,
}

impl MountHealth {
    /// Returns whether calls of clients are refused: the breaker is open, or a share is used up.
    pub(super) fn is_throttled(&self, mount: MountId, now: Tick) -> bool {
        let health = self.mounts.get(&mount);
        health.is_some_and(|health| now < health.closed_until)
            || self.paid_at(mount, now) > now
            || self.has_long_debt(mount, now)
    }

    /// Returns whether calls of the mount let others go first, because it has recently used more
    /// than its share. Calls that would be refused do not wait for that.
    pub(super) fn yields(&self, mount: MountId, now: Tick) -> bool {
        let Some(health) = self.mounts.get(&mount) else {
            return false;
        };
        health.debt_nanos > AHEAD_NANOS
            && health.after(now, self.share_permille(now)).debt_nanos > AHEAD_NANOS
            && !self.is_throttled(mount, now)
    }

    /// Records a client's call.
    pub(super) fn called(&mut self, mount: MountId, now: Tick, cost: CallCost, faulted: bool) {
        let health = self.charge(mount, now, cost.nanos);
        if cost.cpu_nanos > LONG_NANOS {
            health.long_nanos = health.long_nanos.saturating_add(cost.cpu_nanos);
        }
        if !faulted {
            health.faults = 0;
            return;
        }
        health.faults = health.faults.saturating_add(1);
        if let Some(beyond) = health.faults.checked_sub(FAULTS_BEFORE_OPEN) {
            health.closed_until = now.plus_millis(back_off_ms(beyond));
        }
    }

    /// Records the delivery of an event. After a fault, it is retried with back-off.
    pub(super) fn event_handled(&mut self, mount: MountId, now: Tick, nanos: u64, faulted: bool) {
        let health = self.charge(mount, now, nanos);
        if faulted {
            health.event_after = now.plus_millis(back_off_ms(health.event_faults));
            health.event_faults = health.event_faults.saturating_add(1);
        } else {
            health.event_faults = 0;
        }
    }

    fn charge(&mut self, mount: MountId, now: Tick, nanos: u64) -> &mut Health {
        let rate = self.share_permille(now);
        let health = self.mounts.entry(mount).or_default();
        *health = health.after(now, rate);
        health.debt_nanos = health.debt_nanos.saturating_add(nanos);
        health.called_at = now;
        health
    }

    /// Returns when the mount's next event can be delivered; `now` if that is possible already.
    pub(super) fn event_due(&self, mount: MountId, now: Tick) -> Tick {
        let event_after = self.mounts.get(&mount).map(|health| health.event_after);
        event_after.unwrap_or(now).max(self.paid_at(mount, now))
    }

    /// Returns when the mount will have paid for the time beyond its burst; `now` if it has.
    fn paid_at(&self, mount: MountId, now: Tick) -> Tick {
        let health = self.mounts.get(&mount);
        // Debts only become smaller, and the share depends on all mounts.
        let Some(health) = health.filter(|health| health.debt_nanos > BURST_NANOS) else {
            return now;
        };
        let rate = self.share_permille(now);
        let debt = health.after(now, rate).debt_nanos;
        let over = debt.saturating_sub(BURST_NANOS);
        Tick(now.0.saturating_add(over.div_ceil(rate)))
    }

    /// Returns whether the mount has used up its time for long calls, and others are called.
    fn has_long_debt(&self, mount: MountId, now: Tick) -> bool {
        let health = self.mounts.get(&mount);
        let mut others = self.mounts.iter().filter(|(other, _)| **other != mount);
        health.is_some_and(|health| health.after(now, 0).long_nanos > LONG_BURST_NANOS)
            && others.any(|(_, other)| other.is_active(now))
    }

    pub(super) fn retain(&mut self, exists: impl Fn(MountId) -> bool) {
        self.mounts.retain(|mount, _| exists(*mount));
    }

    pub(super) fn forget(&mut self, mount: MountId) {
        self.mounts.remove(&mount);
    }

    fn share_permille(&self, now: Tick) -> u64 {
        let active = self.mounts.values().filter(|health| health.is_active(now));
        let active = u64::try_from(active.count()).unwrap_or(u64::MAX);
        (GUESTS_SHARE_PERMILLE / active.max(1)).max(1)
    }
}

impl Health {
    fn is_active(&self, now: Tick) -> bool {
        now.0.saturating_sub(self.called_at.0) < ACTIVE_MICROS
    }

    /// Returns the health after the time since the last call has paid for a part of the debt. A
    /// thousandth of a microsecond is a nanosecond, so that nothing is rounded.
    fn after(mut self, now: Tick, rate_permille: u64) -> Self {
        let elapsed = now.0.saturating_sub(self.debt_at.0);
        let paid = |debt: u64, rate| debt.saturating_sub(elapsed.saturating_mul(rate));
        self.debt_nanos = paid(self.debt_nanos, rate_permille);
        self.long_nanos = paid(self.long_nanos, LONG_SHARE_PERMILLE);
        self.debt_at = now;
        self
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

    const MOUNT: MountId = MountId(7);

    fn ms(millis: u64) -> Tick {
        Tick::ZERO.plus_millis(10_000 + millis)
    }

    fn took(nanos: u64) -> CallCost {
        CallCost {
            nanos,
            cpu_nanos: nanos,
            fuel: 0,
        }
    }

    #[test]
    fn a_breaker_opens_after_three_faults_in_a_row_and_backs_off() {
        let mut health = MountHealth::default();
        for _ in 0..2 {
            health.called(MOUNT, ms(0), took(0), true);
            assert!(!health.is_throttled(MOUNT, ms(0)));
        }
        health.called(MOUNT, ms(0), took(0), true);
        assert!(health.is_throttled(MOUNT, ms(99)));
        assert!(!health.is_throttled(MOUNT, ms(100)));
        health.called(MOUNT, ms(100), took(0), true);
        assert!(health.is_throttled(MOUNT, ms(299)));
        health.called(MOUNT, ms(300), took(0), false);
        health.called(MOUNT, ms(300), took(0), true);
        assert!(!health.is_throttled(MOUNT, ms(300)));
    }

    #[test]
    fn r7_a_mount_over_its_share_is_throttled_and_the_others_are_not() {
        let mut health = MountHealth::default();
        let other = MountId(9);
        for call in 0..100 {
            health.called(MOUNT, ms(call * 10), took(10_000_000), false);
            health.called(other, ms(call * 10), took(10_000), false);
        }
        assert!(health.is_throttled(MOUNT, ms(1000)));
        assert!(!health.is_throttled(other, ms(1000)));
        assert!(health.event_due(MOUNT, ms(1000)) > ms(1000));
        assert!(!health.is_throttled(MOUNT, ms(3000)));
    }

    /// However short the steps are in which the clock advances.
    #[test]
    fn r7_a_small_share_is_paid_completely() {
        let mut health = MountHealth::default();
        for other in 0..99 {
            health.called(MountId(100 + other), ms(0), took(0), false);
        }
        // A hundredth of 80 % pays 8 ns in each microsecond.
        health.event_handled(MOUNT, ms(0), BURST_NANOS, false);
        for micros in 1..=1000 {
            health.called(MOUNT, Tick(ms(0).0 + micros), took(8), false);
        }
        assert!(!health.is_throttled(MOUNT, ms(1)));
        health.called(MOUNT, ms(1), took(9), false);
        assert!(health.is_throttled(MOUNT, ms(1)));
    }

    #[test]
    fn r7_long_calls_are_rare_while_other_mounts_are_called() {
        let other = MountId(9);
        let calls = |with_other: bool, nanos: u64| {
            let mut health = MountHealth::default();
            let mut calls = 0;
            for now in (0..10_000).step_by(10).map(ms) {
                if with_other {
                    health.called(other, now, took(0), false);
                }
                if !health.is_throttled(MOUNT, now) {
                    health.called(MOUNT, now, took(nanos), false);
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

    #[test]
    fn a_faulting_event_is_retried_later_each_time() {
        let mut health = MountHealth::default();
        health.event_handled(MOUNT, ms(0), 0, true);
        assert_eq!(health.event_due(MOUNT, ms(0)), ms(100));
        health.event_handled(MOUNT, ms(100), 0, true);
        assert_eq!(health.event_due(MOUNT, ms(100)), ms(300));
        health.event_handled(MOUNT, ms(300), 0, false);
        assert_eq!(health.event_due(MOUNT, ms(300)), ms(300));
    }
}
