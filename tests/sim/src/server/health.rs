//! The judgement of a server's health, on its network stage (rule R69).

use folkmoot_proto::handshake::Version;
use folkmoot_replication::consensus::Action;
use folkmoot_replication::driver::drain;
use folkmoot_replication::health::{Health, Symptoms};

use super::gateway_thread::ToGateway;
use super::{Process, Server};
use crate::ctx::Ctx;
use crate::seen::Event;

impl Server {
    pub(crate) fn health(&self) -> Option<&Health> {
        Some(&self.process.as_ref()?.health)
    }
}

/// Reviews a server if that is due, and returns the further actions of its consensus.
pub(super) fn review(server: &mut Server, ctx: &mut Ctx) -> Vec<Action> {
    let own = server.id;
    let now = server.active();
    let process = server.process.as_mut().filter(|it| it.health.is_due(now));
    let Some(Process {
        consensus: Some(consensus),
        engine: Some(engine),
        health,
        clock,
        ..
    }) = process
    else {
        return Vec::new();
    };
    let symptoms = Symptoms {
        is_listed: consensus.servers().voters().contains(&own),
        applied: engine.applied().index,
        executing_since: (server.stalled.contains(&ctx.now))
            .then(|| server.clock.tick(server.stalled.start)),
        ..Symptoms::default()
    };
    let peers = Vec::from_iter(consensus.servers().servers.iter().map(|it| it.id));
    for peer in peers.into_iter().filter(|peer| *peer != own) {
        if let Some(millis) = ctx.round_trip_ms((own, peer)) {
            consensus.set_round_trip(peer, millis);
        }
    }
    let verdict = health.review(clock, consensus, symptoms);
    if verdict.report.is_some() {
        for peer in consensus.servers().servers.iter().filter(|it| it.id != own) {
            // Such a follower sends nothing regularly, so its connection has to suffice.
            if ctx.network.version(own).min(ctx.network.version(peer.id)) < Version::V4
                && ctx.services.contains_key(&peer.id)
                && !ctx.network.is_cut(own, peer.id)
            {
                health.peers.links.received(peer.id, now);
            }
        }
        health.review_promotion(now, consensus);
    }
    let links = health.peers.links.own(now);
    for peer in consensus.servers().servers.iter().filter(|it| it.id != own) {
        let version = ctx.network.version(own).min(ctx.network.version(peer.id));
        if let Some(message) = verdict.report.and_then(|it| it.to_message(version, &links)) {
            ctx.send((own, peer.id), message);
        }
    }
    if let Some(real) = engine.real() {
        real.execution.set_sends_away(verdict.service.sends_away());
    }
    let actions = drain(consensus).collect();
    let before = ctx.services.insert(own, verdict.service);
    if before != Some(verdict.service) {
        ctx.trace
            .note(ctx.now, "health", [own.0], || format!("{own}: {verdict:?}"));
        server.give_gateway(ctx, ToGateway::Service(verdict.service));
        if verdict.service.refuses() && !before.is_some_and(|it| it.refuses()) {
            ctx.seen.count(Event::ClientsSentAway);
        }
    }
    actions
}
