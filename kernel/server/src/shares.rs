//! The shares of teams in the pools of one server (rule R55).
//!
//! A [`SharedPool`] refuses a team beyond its share, and [`TeamSemaphores`] let it wait behind its own work. Until a
//! client has proved an identity, its address can take the part of its team.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, Weak};

use folkmoot_core::fairness::Pool;
use folkmoot_io::urgency::Urgency;
use folkmoot_proto::access::Team;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::lock::lock;

/// The refusal of a client whose team holds its share of a pool. It can try again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the team {team} has its share of this server's {pool}: use fewer at a time, or try another server"
)]
pub struct BeyondShare {
    pub team: Team,
    pub pool: &'static str,
}

/// A pool whose users hold a [`PoolPermit`]. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct SharedPool(Arc<Mutex<Pool>>);

impl SharedPool {
    pub(crate) fn total(&self) -> usize {
        lock(&self.0).total() as usize
    }

    /// Returns a copy of the present use.
    pub(crate) fn used(&self) -> Pool {
        lock(&self.0).clone()
    }

    /// Returns how much more a user can take.
    #[must_use]
    pub fn room(&self, team: Option<&Team>, limit: usize) -> usize {
        lock(&self.0).room(team, limit as u64) as usize
    }

    /// Returns a permit that holds nothing yet, in a pool of the size `limit`.
    #[must_use]
    pub fn empty(&self, team: Option<&Team>, limit: usize) -> PoolPermit {
        PoolPermit {
            pool: self.clone(),
            team: team.cloned(),
            amount: 0,
            limit,
        }
    }

    /// Returns a permit of the size one, unless the user has its share.
    #[must_use]
    pub fn take(&self, team: Option<&Team>, limit: usize) -> Option<PoolPermit> {
        let mut permit = self.empty(team, limit);
        permit.grow(1).then_some(permit)
    }

    /// Returns such a permit without a team, even beyond the limit.
    pub(crate) fn force(&self, limit: usize) -> PoolPermit {
        let mut permit = self.empty(None, limit);
        lock(&self.0).add(None, 1);
        permit.amount = 1;
        permit
    }
}

/// A part of a pool, until it is dropped.
#[derive(Debug)]
pub struct PoolPermit {
    pool: SharedPool,
    team: Option<Team>,
    amount: u64,
    limit: usize,
}

impl PoolPermit {
    pub(crate) fn team(&self) -> Option<&Team> {
        self.team.as_ref()
    }

    /// Returns whether this permit's user can take less than a further eighth of the pool.
    #[must_use]
    pub fn is_crowded(&self) -> bool {
        self.pool.room(self.team(), self.limit) < self.limit / 8
    }

    /// Takes more of the pool. Returns false, and takes nothing, if that exceeds the share.
    pub fn grow(&mut self, amount: usize) -> bool {
        let (mut pool, amount) = (lock(&self.pool.0), amount as u64);
        let fits = amount <= pool.room(self.team.as_ref(), self.limit as u64);
        if fits {
            pool.add(self.team.as_ref(), amount);
            self.amount += amount;
        }
        fits
    }

    /// Gives back a part of the permit.
    pub(crate) fn shrink(&mut self, amount: u64) {
        lock(&self.pool.0).remove(self.team.as_ref(), amount);
        self.amount -= amount;
    }

    /// Charges the permit to the team that its user has after a change of roles. This can exceed the
    /// team's share, because a new document closes no connection that it admits.
    pub(crate) fn transfer(&mut self, team: Option<&Team>) {
        let mut pool = lock(&self.pool.0);
        pool.remove(self.team.as_ref(), self.amount);
        self.team = team.cloned();
        pool.add(team, self.amount);
    }

    /// Charges the permit of a connection to another team.
    pub(crate) fn assign(&mut self, team: &Team, urgency: Urgency) -> Result<(), BeyondShare> {
        if self.team() == Some(team) {
            return Ok(());
        }
        let mut pool = lock(&self.pool.0);
        pool.remove(self.team.as_ref(), self.amount);
        let fits = self.amount <= pool.room(Some(team), usable(self.limit, urgency) as u64);
        if fits {
            self.team = Some(team.clone());
        }
        pool.add(self.team.as_ref(), self.amount);
        fits.then_some(()).ok_or_else(|| too_many_connections(team))
    }
}

impl Drop for PoolPermit {
    fn drop(&mut self) {
        lock(&self.pool.0).remove(self.team.as_ref(), self.amount);
    }
}

pub(crate) fn too_many_connections(team: &Team) -> BeyondShare {
    BeyondShare {
        team: team.clone(),
        pool: "connections",
    }
}

/// Returns the usable part of a limit of connections. New clients leave an eighth to sessions that resume.
pub(crate) fn usable(limit: usize, urgency: Urgency) -> usize {
    match urgency {
        Urgency::New => limit - limit / 8,
        Urgency::Operator | Urgency::Resuming | Urgency::Unknown => limit,
    }
}

/// The permits of one socket, which it takes before its client has an identity. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct ConnectionPermits(Arc<Mutex<SocketPermits>>);

#[derive(Debug, Default)]
struct SocketPermits {
    permits: Vec<PoolPermit>,
    /// False while the permits count for the client's address, or for nobody.
    have_team: bool,
}

impl ConnectionPermits {
    pub fn new(permits: impl IntoIterator<Item = PoolPermit>) -> Self {
        Self(Arc::new(Mutex::new(SocketPermits {
            permits: Vec::from_iter(permits),
            have_team: false,
        })))
    }

    /// Charges the permits to the client's team.
    ///
    /// # Errors
    ///
    /// The team has its share of one of the pools. The caller must not keep the connection for this team.
    pub fn assign(&self, team: &Team, urgency: Urgency) -> Result<(), BeyondShare> {
        let mut socket = lock(&self.0);
        socket.have_team = true;
        let mut permits = socket.permits.iter_mut();
        permits.try_for_each(|permit| permit.assign(team, urgency))
    }

    /// Charges the permits to the client's team after a change of roles, even beyond its share.
    pub(crate) fn transfer(&self, team: Option<&Team>) {
        let mut socket = lock(&self.0);
        // A client that has never had a team keeps counting for its address.
        if socket.have_team || team.is_some() {
            socket.have_team = team.is_some();
            for permit in &mut socket.permits {
                permit.transfer(team);
            }
        }
    }
}

/// A semaphore for each team, in front of a common queue. It limits the work of one team that
/// another one can find before its own. Cheap to clone.
#[derive(Clone, Debug)]
pub struct TeamSemaphores {
    permits: usize,
    teams: Arc<Mutex<HashMap<Team, Weak<Semaphore>>>>,
}

impl TeamSemaphores {
    #[must_use]
    pub fn new(permits: usize) -> Self {
        Self {
            permits,
            teams: Arc::default(),
        }
    }

    pub(crate) fn get(&self, team: &Team) -> Arc<Semaphore> {
        let mut teams = lock(&self.teams);
        teams.get(team).and_then(Weak::upgrade).unwrap_or_else(|| {
            teams.retain(|_, semaphore| semaphore.strong_count() > 0);
            let semaphore = Arc::new(Semaphore::new(self.permits));
            teams.insert(team.clone(), Arc::downgrade(&semaphore));
            semaphore
        })
    }

    /// Waits for one permit. A user without a team needs none.
    pub async fn turn(&self, team: Option<&Team>) -> Option<OwnedSemaphorePermit> {
        self.get(team?).acquire_owned().await.ok()
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn one_address_cannot_take_all_connections() {
        let pool = SharedPool::default();
        let take_all = |last| {
            let from = Team::at(IpAddr::from([10, 0, 0, last]));
            Vec::from_iter(std::iter::from_fn(|| pool.take(Some(&from), 64)))
        };
        let taken = [1, 2, 3, 4, 5].map(take_all);
        assert_eq!(taken.each_ref().map(Vec::len), [48, 12, 3, 1, 0]);
        drop(taken);
        assert_eq!(*lock(&pool.0), Pool::default());
    }

    #[test]
    fn a_pool_is_crowded_for_the_last_permits_of_a_share() {
        let pool = SharedPool::default();
        let from = Team::from("shop");
        let take = || pool.take(Some(&from), 64).map(|it| (it.is_crowded(), it));
        let taken = Vec::from_iter(std::iter::from_fn(take));
        let crowded = taken.iter().position(|(is_crowded, _)| *is_crowded);
        assert_eq!((crowded, taken.len()), (Some(40), 48));
    }

    #[test]
    fn r55_a_team_waits_only_in_its_own_lane() {
        let semaphores = TeamSemaphores::new(1);
        let turn = |team: &str| semaphores.turn(Some(&team.into())).now_or_never();
        let first = turn("shop");
        assert!(turn("shop").is_none() && turn("pay").is_some());
        drop(first);
        assert!(turn("shop").is_some());
        assert_eq!(lock(&semaphores.teams).len(), 1);
    }
}
