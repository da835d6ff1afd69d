//! The part of a pool that one team can hold (rule R55).
//!
//! A team gets three quarters of what the others have left. This needs no configuration, wastes little,
//! and leaves room for a team that comes late (Choudhury and Hahne, "Dynamic Queue Length Thresholds for
//! Shared-Memory Packet Switches").

use std::collections::BTreeMap;

use folkmoot_proto::access::Team;

/// Returns how much of a pool a team can hold, while all others together hold `others`.
#[must_use]
pub const fn share(limit: u64, others: u64) -> u64 {
    let left = limit.saturating_sub(others);
    left - left / 4
}

/// Returns the [`share`] of a pool that teams can overfill, because some growth cannot be refused. It has
/// a minimum, so that the excess of one team does not stop the others.
#[must_use]
pub fn soft_share(limit: u64, others: u64) -> u64 {
    share(limit, others).max(limit / 16)
}

/// Returns how much of a queue a team can fill. A [`share`] divides space, but this bounds a delay: all
/// other teams wait behind these items. So it is small, even while the rest of the queue is empty.
#[must_use]
pub const fn queue_share(limit: usize) -> usize {
    limit.div_ceil(8)
}

/// The use of a pool, in total and by team. Users without a team count only in the total.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pool {
    total: u64,
    teams: BTreeMap<Team, u64>,
}

impl Pool {
    #[must_use]
    pub fn total(&self) -> u64 {
        self.total
    }

    #[must_use]
    pub fn held_by(&self, team: &Team) -> u64 {
        self.teams.get(team).copied().unwrap_or_default()
    }

    /// Returns the teams that hold something.
    pub fn teams(&self) -> impl Iterator<Item = &Team> {
        self.teams.keys()
    }

    /// Returns how much more a user can take.
    #[must_use]
    pub fn room(&self, team: Option<&Team>, limit: u64) -> u64 {
        match team.map(|team| self.held_by(team)) {
            Some(own) => share(limit, self.total - own).saturating_sub(own),
            None => limit.saturating_sub(self.total),
        }
    }

    pub fn add(&mut self, team: Option<&Team>, amount: u64) {
        self.total += amount;
        if let Some(team) = team.filter(|_| amount > 0) {
            *self.teams.entry(team.clone()).or_default() += amount;
        }
    }

    /// Undoes [`Pool::add`]. Keep the team that has added the amount, because a new document can
    /// give its user another one.
    pub fn remove(&mut self, team: Option<&Team>, amount: u64) {
        self.total -= amount;
        if let Some(team) = team {
            match self.held_by(team) - amount {
                0 => self.teams.remove(team),
                left => self.teams.insert(team.clone(), left),
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn users_stay_within_the_limit_and_can_return_everything(
            limit in 0..2000_u64,
            wishes in vec((0..4_usize, 0..1000_u64), 0..30),
        ) {
            let teams = ["a", "b", "c"].map(Team::from);
            let (mut pool, mut taken) = (Pool::default(), Vec::new());
            for (user, wish) in wishes {
                let (team, free) = (teams.get(user), limit - pool.total());
                let amount = wish.min(pool.room(team, limit));
                let reserved = if team.is_some() { free / 4 } else { 0 };
                pool.add(team, amount);
                prop_assert!(pool.total() + reserved <= limit);
                let newcomer = pool.room(Some(&Team::from("new")), limit);
                prop_assert!(4 * newcomer >= 3 * (limit - pool.total()));
                taken.push((team, amount));
            }
            for (team, amount) in taken {
                pool.remove(team, amount);
            }
            prop_assert_eq!(pool, Pool::default());
        }
    }

    #[test]
    fn an_overfilled_pool_leaves_a_soft_share() {
        let shares = [0, 768, 1024, 5000].map(|others| soft_share(1024, others));
        assert_eq!(shares, [768, 192, 64, 64]);
    }

    #[test]
    fn each_team_leaves_room_for_the_next() {
        let mut pool = Pool::default();
        let teams = ["a", "b", "c"].map(Team::from);
        for (team, expected) in teams.iter().zip([768, 192, 48]) {
            assert_eq!(pool.room(Some(team), 1024), expected);
            pool.add(Some(team), expected);
            assert_eq!(pool.room(Some(team), 1024), 0);
        }
        assert_eq!(pool.room(None, 1024), 16);
        for team in &teams {
            pool.remove(Some(team), pool.held_by(team));
        }
        assert_eq!(pool, Pool::default());
    }
}
