//! The connections of a client. Its sessions share one. A session that its server does not serve
//! moves to another connection, as in the client library's connector.

use std::sync::Arc;

use folkmoot_client_core::Heartbeats;
use folkmoot_core::execution::ConnectionId;
use folkmoot_proto::access::Credential;
use folkmoot_proto::{ServerId, Tick};
use folkmoot_replication::health::Service;

use super::Reach;
use crate::ctx::Ctx;
use crate::dice::Dice;
use crate::time::Moment;
use crate::wires::{Blocked, ClientId, Up};

/// The time after which a silent connection is given up.
const IDLE_MICROS: u64 = 1_500_000;

/// A connection, with the heartbeats of the sessions that are attached to it.
#[derive(Debug)]
struct Link {
    connection: ConnectionId,
    server: ServerId,
    received_at: Moment,
    heartbeats: Heartbeats,
}

#[derive(Debug, Default)]
pub(super) struct Links {
    up: Vec<Link>,
    /// The connection to which further sessions are attached.
    current: Option<ConnectionId>,
    /// The server that the client left last.
    left: Option<ServerId>,
    retry_at: Moment,
    /// The time between two heartbeats, if that is long. A connection is not silent meanwhile.
    pub(super) quiet_micros: u64,
}

/// Returns whether a server sends its clients away, and another one serves.
fn has_better(ctx: &Ctx, server: ServerId) -> bool {
    ctx.services.get(&server).is_some_and(|it| it.sends_away())
        && ctx.services.values().any(|it| *it == Service::Serves)
}

impl Links {
    /// Returns a connection for a session, other than `avoid`. None if no server can be reached
    /// now.
    pub(super) fn connect(
        &mut self,
        ctx: &mut Ctx,
        dice: &mut Dice,
        (client, credential): (ClientId, Arc<Credential>),
        avoid: Option<ConnectionId>,
        reach: &Reach,
    ) -> Option<ConnectionId> {
        if self.current.is_some() && self.current != avoid {
            return self.current;
        }
        if let Some(left) = self.current.take() {
            self.left = self.server(left);
        }
        if ctx.now < self.retry_at {
            return None;
        }
        let servers = 1..=reach.len() as u64;
        let mut choices: Vec<_> = servers.map(ServerId).collect();
        if choices.len() > 1 {
            choices.retain(|server| Some(*server) != self.left);
        }
        // The client library tries all servers within moments, but this client only one at each step.
        let is_up = |server: &ServerId| reach[server.0 as usize - 1].is_some();
        if self.left.is_some_and(|left| !is_up(&left)) && choices.iter().any(is_up) {
            choices.retain(is_up);
        }
        if self.left.is_some_and(|left| has_better(ctx, left)) {
            choices.retain(|server| {
                ctx.services
                    .get(server)
                    .is_some_and(|it| *it == Service::Serves)
            });
        }
        let server = dice.pick(&choices).copied()?;
        let Some(life) = reach[server.0 as usize - 1] else {
            self.left = Some(server);
            self.retry_at = ctx.now.plus_micros(dice.delay(60_000));
            return None;
        };
        let connection = ctx.wires.connect((Some(client), credential), server, life);
        self.up.push(Link {
            connection,
            server,
            received_at: ctx.now,
            heartbeats: Heartbeats::default(),
        });
        self.current = Some(connection);
        Some(connection)
    }

    /// Records that something arrived on a connection. Returns false if the client has given it up.
    pub(super) fn received(&mut self, now: Moment, connection: ConnectionId) -> bool {
        let link = self.link(connection);
        link.map(|link| link.received_at = now).is_some()
    }

    /// Returns the connections that are silent, that no session uses any more, or whose server has a better one.
    pub(super) fn useless(
        &self,
        ctx: &Ctx,
        is_used: impl Fn(ConnectionId) -> bool,
    ) -> Vec<ConnectionId> {
        let is_useless = |link: &&Link| {
            let is_kept = Some(link.connection) == self.current || is_used(link.connection);
            !is_kept
                || ctx.now.micros_since(link.received_at) > IDLE_MICROS + self.quiet_micros
                || has_better(ctx, link.server)
        };
        let useless = self.up.iter().filter(is_useless);
        useless.map(|link| link.connection).collect()
    }

    /// Removes a lost connection. The next one goes to another server.
    pub(super) fn lose(&mut self, connection: ConnectionId, retry_at: Moment) {
        if self.current == Some(connection) {
            self.current = None;
            self.left = self.server(connection);
            self.retry_at = retry_at;
        }
        self.up.retain(|link| link.connection != connection);
    }

    pub(super) fn all(&self) -> Vec<ConnectionId> {
        self.up.iter().map(|link| link.connection).collect()
    }

    /// Drops these messages on all connections from now on.
    pub(super) fn block(&self, ctx: &mut Ctx, what: Blocked) {
        for link in &self.up {
            ctx.wires.block(link.connection, what);
        }
    }

    pub(super) fn server(&self, connection: ConnectionId) -> Option<ServerId> {
        let link = self.up.iter().find(|link| link.connection == connection);
        link.map(|link| link.server)
    }

    pub(super) fn heartbeats(&mut self, connection: ConnectionId) -> Option<&mut Heartbeats> {
        Some(&mut self.link(connection)?.heartbeats)
    }

    /// Sends the heartbeats that are due.
    pub(super) fn beat(&mut self, ctx: &mut Ctx, tick: Tick) {
        for link in &mut self.up {
            if let Some(due) = link.heartbeats.poll(tick) {
                ctx.send_up(link.connection, Up::Heartbeat(due.sequence, due.sessions));
            }
        }
    }

    fn link(&mut self, connection: ConnectionId) -> Option<&mut Link> {
        self.up
            .iter_mut()
            .find(|link| link.connection == connection)
    }
}
