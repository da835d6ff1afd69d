//! The pools that the callers of a team share, however many tokens and addresses it has (rule R55).

use axum::body::HttpBody as _;
use axum::response::Response;
use folkmoot_proto::access::Team;
use folkmoot_server::{BeyondShare, PoolPermit, SharedPool, TeamSemaphores};

use crate::unsent::keep_until_sent;

/// The size of all bodies that are being read or handled. The heartbeats of teams have a further quarter.
pub(super) const BODIES_BYTES_MAX: usize = 64 << 20;
/// The open requests and streams of events of all teams.
const REQUESTS_MAX: usize = 64 * 1024;
/// The size of the responses that wait for their readers.
const UNREAD_BYTES_MAX: usize = 128 << 20;
/// The requests that a team begins before the thread turns to other work.
const TURN_REQUESTS: usize = 16;

pub(super) struct Pools {
    pub(super) bodies: SharedPool,
    pub(super) bodies_bytes_max: usize,
    requests: SharedPool,
    unread: SharedPool,
    turns: TeamSemaphores,
}

impl Pools {
    pub(super) fn new(bodies_bytes_max: usize) -> Self {
        Self {
            bodies: SharedPool::default(),
            bodies_bytes_max,
            requests: SharedPool::default(),
            unread: SharedPool::default(),
            turns: TeamSemaphores::new(TURN_REQUESTS),
        }
    }

    /// Admits a request, and waits for its turn.
    pub(super) async fn begin(&self, team: &Team) -> Result<PoolPermit, BeyondShare> {
        self.unread_room(team)?;
        let place = self.requests.take(Some(team), REQUESTS_MAX);
        let place = place.ok_or_else(|| BeyondShare {
            team: team.clone(),
            pool: "open requests and streams of events",
        })?;
        let _turn = self.turns.turn(Some(team)).await;
        tokio::task::yield_now().await;
        Ok(place)
    }

    /// Charges a response until it is sent. Only a read can still be refused, because it has no effect.
    pub(super) async fn end(
        &self,
        team: &Team,
        request: PoolPermit,
        is_read: bool,
        response: Response,
    ) -> Result<Response, BeyondShare> {
        let room = match self.unread_room(team) {
            Err(refusal) if is_read => return Err(refusal),
            room => room.unwrap_or(0),
        };
        let mut unread = self.unread.empty(Some(team), UNREAD_BYTES_MAX);
        // An excess must not reduce the shares of others.
        let whole = response.body().size_hint().lower() as usize;
        let streamed = response.extensions().get::<Buffered>();
        unread.grow(room.min(streamed.map_or(whole, |buffered| buffered.0)));
        Ok(keep_until_sent(response, (request, unread)).await)
    }

    fn unread_room(&self, team: &Team) -> Result<usize, BeyondShare> {
        match self.unread.room(Some(team), UNREAD_BYTES_MAX) {
            0 => Err(BeyondShare {
                team: team.clone(),
                pool: "unread responses",
            }),
            room => Ok(room),
        }
    }
}

/// The bytes that a streamed response keeps in memory until it is read. Its body does not show them.
#[derive(Clone, Copy)]
pub(super) struct Buffered(pub(super) usize);

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use axum::body::{Body, to_bytes};
    use bytes::Bytes;
    use futures_util::{future, stream};

    use super::*;

    async fn get(pools: &Pools, team: &str, body: Body) -> Result<Body, BeyondShare> {
        let team = team.into();
        let request = pools.begin(&team).await?;
        let response = pools.end(&team, request, true, Response::new(body)).await?;
        Ok(response.into_body())
    }

    #[tokio::test]
    async fn r55_unread_responses_stop_only_their_team() {
        let (pools, value) = (Pools::new(0), Bytes::from(vec![0; 4 << 20]));
        let (read, mut queued) = (|team| get(&pools, team, value.clone().into()), Vec::new());
        for _ in 0..24 {
            queued.push(to_bytes(read("shop").await.unwrap(), usize::MAX).await);
        }
        assert_eq!(read("shop").await.unwrap_err().pool, "unread responses");
        assert!(read("pay").await.is_ok());
        queued.pop();
        assert!(read("shop").await.is_ok());
    }

    #[tokio::test]
    async fn r55_streams_of_events_count_among_the_requests_of_their_team() {
        let pools = Pools::new(0);
        let mut others = pools.requests.empty(Some(&"shop".into()), REQUESTS_MAX);
        assert!(others.grow(REQUESTS_MAX / 4 * 3 - 1));
        let events = stream::pending::<std::io::Result<Bytes>>;
        let follow = |team| get(&pools, team, Body::from_stream(events()));
        let last = follow("shop").await.unwrap();
        assert!(follow("shop").await.is_err() && follow("pay").await.is_ok());
        drop(last);
        assert!(follow("shop").await.is_ok());
    }

    #[tokio::test]
    async fn r55_teams_take_turns_at_the_thread_of_http() {
        let (pools, begun) = (Pools::new(0), RefCell::new(Vec::new()));
        let begin = async |team: &'static str| {
            pools.begin(&team.into()).await.unwrap();
            begun.borrow_mut().push(team);
        };
        let flood = future::join_all(["shop"; 24].map(&begin));
        future::join(flood, begin("pay")).await;
        assert_eq!(begun.borrow()[TURN_REQUESTS], "pay");
    }
}
