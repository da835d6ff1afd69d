//! An operator who draws from every kind of control request, with any client's credential and at any
//! server, and who makes mistakes. Meanwhile, the servers run short of memory and disk space.

use folkmoot_core::access::control::{Control, OperatorRequest};
use folkmoot_core::state::View as _;
use folkmoot_proto::access::{BearerToken, Credential, ROOT, Right};
use folkmoot_proto::client::ControlRequest;
use folkmoot_proto::handshake::Version;
use folkmoot_proto::intent::Intent;
use folkmoot_proto::join::{Deposit, JoinRequest};
use folkmoot_proto::servers::{FIRST_FEATURE_LEVEL, ServerChange};

use super::*;
use crate::carriage::round_trip;
use crate::oracle::access::Rules;
use crate::reach::Kind;
use crate::reach::operations::{ChangeKind, ControlKind};
use crate::server::engine::all_records;

/// The typical time between two requests, in microseconds.
const GAP: u64 = 700_000;

#[derive(Debug)]
pub(super) struct Controls {
    dice: Dice,
    yard: Yard,
}

impl Controls {
    pub(super) fn new(seed: u64, yard: Yard) -> Self {
        Self {
            dice: Dice::new(seed, "controls"),
            yard,
        }
    }

    /// Returns a request to a server that counts by `listed`.
    fn draw(&mut self, ctx: &Ctx, listed: &Servers) -> ControlRequest {
        let dice = &mut self.dice;
        let weight = |kind| {
            if kind == ControlKind::ChangeServers {
                24
            } else {
                1
            }
        };
        match ControlKind::draw_by(dice, weight) {
            ControlKind::Hello => ControlRequest::Hello {
                cluster: Some(CLUSTER),
            },
            ControlKind::HelloWithToken => {
                ControlRequest::HelloWithToken(Box::new((None, BearerToken([1; 32]))))
            }
            // It must extend none of these sessions, because they have other connections.
            ControlKind::Heartbeat => {
                let sessions = ctx.checks.oracle.sessions.iter();
                let open = sessions.filter(|(_, life)| life.ended.is_none());
                ControlRequest::Heartbeat {
                    sequence: 1,
                    sessions: open.map(|(id, life)| (*id, life.epoch)).collect(),
                }
            }
            ControlKind::Status => ControlRequest::Status,
            ControlKind::Health => ControlRequest::Health,
            ControlKind::ChangeServers => {
                ControlRequest::ChangeServers(Box::new(change(dice, listed)))
            }
            ControlKind::TransferLeadership => ControlRequest::TransferLeadership {
                to: dice.chance(700).then(|| any_server(dice, listed)),
            },
            ControlKind::BackUp => ControlRequest::BackUp,
            ControlKind::Join => ControlRequest::Join(Box::new(JoinRequest::Deposit(Deposit {
                server: listed.last_id,
                is_issuer: true,
                certificates: String::new(),
                sealed_key: Vec::new(),
            }))),
            ControlKind::RenewCertificate => ControlRequest::RenewCertificate {
                certificate: Vec::new(),
                key: Vec::new(),
            },
        }
    }
}

/// Returns a server of the cluster, a former one, or one that does not exist yet.
fn any_server(dice: &mut Dice, listed: &Servers) -> ServerId {
    ServerId(dice.between(1, listed.last_id.0 + 1))
}

/// Returns a change that needs no new machine. The operator of the servers adds those.
fn change(dice: &mut Dice, listed: &Servers) -> ServerChange {
    let server = any_server(dice, listed);
    let taken = listed.servers[0].peer_address.clone();
    let free = format!("moved-{}:1", dice.below(1_000));
    let client_address = format!("server-{}:3", dice.below(1_000));
    match ChangeKind::draw_by(dice, |kind| if kind == ChangeKind::Move { 1 } else { 3 }) {
        ChangeKind::Add => {
            let mut replaced = listed.servers.iter().filter_map(|record| record.replaces);
            let replaces = replaced.next().unwrap_or(server);
            let is_refused = replaces != server || !listed.voters().contains(&server);
            ServerChange::Add {
                peer_address: match is_refused {
                    true => free,
                    false => dice.one_of(&[taken.as_str(), "no port"]).to_owned(),
                },
                client_address,
                votes: true,
                replaces: Some(replaces),
            }
        }
        ChangeKind::Remove => ServerChange::Remove {
            server,
            accept_fewer_failures: false,
        },
        ChangeKind::Move => ServerChange::Move {
            server,
            peer_address: if dice.chance(700) { free } else { taken },
            client_address,
        },
    }
}

/// Returns whether a credential may send a request.
fn permits(rules: Rules<'_>, credential: &Credential, kind: ControlKind) -> bool {
    let has = |right, target| rules.permits(&credential.identity, right, target);
    rules.admits(credential)
        && match kind {
            ControlKind::Hello
            | ControlKind::HelloWithToken
            | ControlKind::Heartbeat
            | ControlKind::Status
            | ControlKind::Health => true,
            ControlKind::ChangeServers
            | ControlKind::TransferLeadership
            | ControlKind::Join
            | ControlKind::RenewCertificate => has(Right::Manage, "cluster:servers"),
            ControlKind::BackUp => has(Right::Read, "cluster:backups"),
        }
}

impl World {
    /// Takes a turn of this operator.
    pub(super) fn control(&mut self) -> Checked {
        let Self { ctx, servers, .. } = self;
        let Some(controls) = &mut self.controls else {
            return Ok(());
        };
        let dice = &mut controls.dice;
        let next = ctx.now.plus_micros(dice.between(GAP / 10, 2 * GAP));
        ctx.queue.push(next, Happening::Fault(Fault::Control));
        if controls.yard.fills_disks && dice.chance(40) {
            let until = ctx.now.plus_millis(dice.between(2_000, 8_000));
            for id in servers.iter().map(|server| server.id) {
                ctx.queue
                    .push(ctx.now, Happening::Fault(Fault::FullDisk(id)));
                ctx.queue.push(until, Happening::Fault(Fault::MendDisk(id)));
            }
        }
        let leader = servers.iter().position(Server::leads);
        let anywhere = dice.below(servers.len() as u64) as usize;
        let server = &mut servers[leader.filter(|_| dice.chance(800)).unwrap_or(anywhere)];
        if controls.yard.limits_memory && dice.chance(200) {
            let size = server
                .real_engine()
                .map(|real| real.execution.state().counters().bytes);
            let near = size.filter(|_| dice.chance(500));
            let limit = near.map(|size| (size + dice.below(8_000)).saturating_sub(4_000));
            server.limit_state(limit.unwrap_or(u64::MAX));
        }
        // A peer greets as the first release, which cannot change servers. Its next message ends that.
        let peer = ServerId(dice.between(1, 3));
        let is_first_level = ctx.checks.servers.feature_level() == FIRST_FEATURE_LEVEL;
        if is_first_level && peer != server.id && dice.chance(200) {
            server.set_peer_level(peer, 0);
        }
        let credential = match dice.chance(600) {
            true => Credential::named(ROOT),
            false => {
                let client = dice.below(self.clients.len() as u64) as usize;
                (**self.clients[client].credential()).clone()
            }
        };
        let listed = server.consensus().map(|consensus| consensus.servers());
        let listed = listed.filter(|of| !of.servers.is_empty() && !server.is_paused());
        let Some(request) = listed.map(|listed| controls.draw(ctx, listed)) else {
            return Ok(());
        };
        let Some((gate, zxid)) = server.gate() else {
            return Ok(());
        };
        let (id, request) = (server.id, round_trip(&request, Version::NEWEST));
        let control = gate.permit(&credential, request.clone());
        let rules = ctx.checks.oracle.documents.at(zxid);
        if control.is_ok() != permits(rules, &credential, ControlKind::of(&request)) {
            return Err(violation!(
                "permitted_controls",
                "server {id} gives {control:?} for {request:?} of {credential:?}, with {}",
                rules.describe(&credential)
            ));
        }
        let Ok(control) = control else {
            if matches!(request, ControlRequest::BackUp) {
                server.announce_refusal(
                    ctx,
                    credential,
                    Intent::new("back-up", "", "cluster:backups"),
                );
            }
            return Ok(());
        };
        ctx.checks.reached.note::<ControlKind>(&request);
        self.carry_out(id, credential, &control)
    }

    /// Does what the listener and the network stage of a server do with a permitted request.
    fn carry_out(&mut self, id: ServerId, credential: Credential, control: &Control) -> Checked {
        let Self { ctx, servers, .. } = self;
        let server = &mut servers[place(id)];
        match control {
            // The rest is a matter of TLS, which worlds do not have.
            Control::Hello | Control::Renew(_) | Control::Join(_) => {}
            Control::Heartbeat(heartbeat) => {
                let event = ClientEvent::Heartbeat {
                    connection: ConnectionId(0),
                    sequence: heartbeat.sequence,
                    arrived: server.tick(ctx.now),
                    rtt_micros: 0,
                    sessions: heartbeat.sessions.clone(),
                };
                self.server(id).give_client_event(event);
            }
            Control::BackUp(_) => {
                let intent = Intent::new("back-up", "", "cluster:backups");
                server.announce(ctx, credential, intent);
                let state = server.real_engine().map(|real| real.execution.state_mut());
                if let Some((meta, records)) = state.and_then(all_records) {
                    restore::state_of(&meta, &records)?;
                }
            }
            Control::Operator(request) => match &**request {
                OperatorRequest::Status | OperatorRequest::Health => {
                    let status = server.real_engine().map(|real| real.execution.status());
                    let open = |zxid| ctx.checks.oracle.open_at(zxid).count() as u64;
                    if let Some(status) = status.filter(|of| of.sessions != open(of.applied_zxid)) {
                        return Err(violation!("status", "server {id} reports {status:?}"));
                    }
                }
                OperatorRequest::Transfer(to) => server.transfer_leadership(ctx, *to),
                OperatorRequest::Change(change) => return self.change_servers(id, change),
            },
        }
        Ok(())
    }
}
