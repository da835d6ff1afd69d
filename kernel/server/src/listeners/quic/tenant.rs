//! The team to which a connection is charged (rule R55). A new document can change it.

use std::sync::{Arc, Mutex};

use folkmoot_proto::access::Team;

use crate::lock::lock;
use crate::services::QueueShare;
use crate::shares::{BeyondShare, PoolPermit, SharedPool};

/// The charges that the tasks of one connection share. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Tenant(Arc<Mutex<Charges>>);

#[derive(Debug)]
struct Charges {
    team_queue: Option<QueueShare>,
    /// The streams that count for the team, from the first such one on.
    streams: Option<PoolPermit>,
}

/// The charge for one stream, until it is dropped.
#[derive(Debug)]
pub(super) struct StreamCharge(Tenant);

impl Tenant {
    pub(super) fn new(team_queue: Option<QueueShare>) -> Self {
        Self(Arc::new(Mutex::new(Charges {
            team_queue,
            streams: None,
        })))
    }

    pub(super) fn team(&self) -> Option<Team> {
        self.team_queue().map(|team_queue| team_queue.team)
    }

    /// Returns the team's part of the queue of execution, through which the connection sends its frames.
    pub(super) fn team_queue(&self) -> Option<QueueShare> {
        lock(&self.0).team_queue.clone()
    }

    /// Charges the streams and all further frames to another team, even beyond its share.
    pub(super) fn transfer(&self, team_queue: Option<QueueShare>) {
        let mut charges = lock(&self.0);
        if let Some(streams) = &mut charges.streams {
            streams.transfer(team_queue.as_ref().map(|team_queue| &team_queue.team));
        }
        charges.team_queue = team_queue;
    }

    /// Charges a stream to the team, if there is one, in a pool of the size `limit`.
    pub(super) fn charge_stream(
        &self,
        pool: &SharedPool,
        limit: usize,
    ) -> Result<Option<StreamCharge>, BeyondShare> {
        let mut charges = lock(&self.0);
        let Some(QueueShare { team, .. }) = charges.team_queue.clone() else {
            return Ok(None);
        };
        let empty = || pool.empty(Some(&team), limit);
        match charges.streams.get_or_insert_with(empty).grow(1) {
            true => Ok(Some(StreamCharge(self.clone()))),
            false => Err(BeyondShare {
                team,
                pool: "streams of sessions",
            }),
        }
    }
}

impl Drop for StreamCharge {
    fn drop(&mut self) {
        let Tenant(charges) = &self.0;
        if let Some(streams) = &mut lock(charges).streams {
            streams.shrink(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::Services;

    #[test]
    fn r55_the_streams_of_a_connection_follow_its_team() {
        let services = Services::idle().0;
        let pool = SharedPool::default();
        let [shop, pay] = ["shop", "pay"].map(Team::from);
        let tenant = Tenant::new(Some(services.queue.team_queue(shop.clone())));
        let streams = [(); 3].map(|()| tenant.charge_stream(&pool, 64).unwrap());
        tenant.transfer(Some(services.queue.team_queue(pay.clone())));
        assert_eq!([&shop, &pay].map(|team| pool.used().held_by(team)), [0, 3]);
        drop(streams);
        assert_eq!(pool.total(), 0);
    }
}
