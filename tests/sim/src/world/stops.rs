//! Worlds with lasting cuts between servers. Whenever the status permits stopping a server, stopping it
//! must leave a cluster that commits (rule R72).

use folkmoot_proto::handshake::Version;
use folkmoot_proto::redundancy::Redundancy;
use folkmoot_proto::servers::{ChangeRefused, ServerChange};

use super::*;
use crate::disk::CrashKind;

/// The time in which the reports show a cut.
const SETTLE_MS: u64 = 3_000;
/// The time for which a stopping leader tries to hand over.
const TRANSFER_MS: u64 = 700;
/// The time in which a majority must elect a leader and commit.
const PATIENCE_MS: u64 = 15_000;

/// The faults of a world. The servers count from the first leader, which is 0.
#[derive(Clone, Debug, Default)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    pub(crate) voters: u64,
    /// The senders and receivers between which no message passes.
    pub(crate) cuts: Vec<(u64, u64)>,
    pub(crate) dead: Option<u64>,
    /// A server that speaks an earlier protocol.
    pub(crate) outdated: Option<(u64, Version)>,
    /// Whether a leader hands over before it stops.
    pub(crate) is_graceful: bool,
    /// The voter whose place a new server takes, which has the next number.
    pub(crate) replaced: Option<u64>,
    /// Whether the stop comes during that change, while two majorities decide.
    pub(crate) is_joint: bool,
}

impl Plan {
    fn servers(&self) -> u64 {
        self.voters + u64::from(self.replaced.is_some())
    }

    pub(crate) fn draw(seed: u64) -> Self {
        let mut dice = Dice::new(seed, "stops");
        let voters: u64 = dice.one_of(&[3, 5, 5]);
        let mut cuts = Vec::new();
        for _ in 0..dice.between(1, voters - 1) {
            let from = dice.below(voters);
            let to = (from + dice.between(1, voters - 1)) % voters;
            cuts.push((from, to));
            cuts.extend(dice.chance(500).then_some((to, from)));
        }
        Self {
            seed,
            voters,
            cuts,
            dead: dice.chance(250).then(|| dice.below(voters)),
            is_graceful: dice.chance(500),
            ..Self::default()
        }
    }
}

/// Stops each server that may stop, in a world of its own. Returns these servers, and the failures that
/// the cluster survives.
pub(crate) fn run(plan: &Plan) -> Result<(Vec<u64>, Option<u32>), Violation> {
    let first = Trial::begin(plan)?;
    let Some(status) = first.status(plan)? else {
        return Ok((Vec::new(), None));
    };
    let may_stop = |number: &u64| {
        status
            .without(first.id(*number))
            .failures_survived()
            .is_some()
    };
    let spare = Vec::from_iter((0..plan.servers()).filter(may_stop));
    for number in &spare {
        Trial::begin(plan)?.stop(first.id(*number), plan.is_graceful)?;
    }
    Ok((spare, status.failures_survived()))
}

/// Removes and stops each voter that the leader lets go, in a world of its own. Returns these voters.
pub(crate) fn remove_each(plan: &Plan) -> Result<Vec<u64>, Violation> {
    let mut removed = Vec::new();
    for number in 0..plan.voters {
        let mut trial = Trial::begin(plan)?;
        // Until then, the leader expects further links.
        trial.pass(SETTLE_MS)?;
        let server = trial.id(number);
        let change = ServerChange::Remove {
            server,
            accept_fewer_failures: true,
        };
        match trial.change(&change) {
            Ok(()) => removed.push(number),
            Err(ChangeRefused::NoMajority { .. }) => continue,
            Err(other) => return Err(violation!("changes", "{change:?} gives {other:?}")),
        }
        trial.wait_until_removed(server)?;
        trial.stop(server, false)?;
    }
    Ok(removed)
}

/// Returns whether the replacement of a running voter waits. It must end once the links are repaired, or
/// else once that voter is dead.
pub(crate) fn replacement_waits(plan: &Plan, repairs: bool) -> Result<bool, Violation> {
    let mut trial = Trial::before_replacement(plan)?;
    let former = trial.id(plan.replaced.expect("the plan replaces a voter"));
    trial.add_successor(former)?;
    trial.pass(PATIENCE_MS)?;
    let ctx = &mut trial.world.ctx;
    if ctx.checks.servers.committed().get(former).is_none() {
        return Ok(false);
    }
    if repairs {
        for (at, parcel) in ctx.network.open_all(ctx.now) {
            ctx.queue.push(at, Happening::Parcel(parcel));
        }
    } else {
        trial.world.crash(former, CrashKind::Process);
    }
    trial.wait_until_removed(former)?;
    Ok(true)
}

struct Trial {
    voters: u64,
    world: World,
    first_leader: ServerId,
}

impl Trial {
    /// Returns a cluster whose faults have lasted for a while.
    fn begin(plan: &Plan) -> Result<Self, Violation> {
        let mut trial = Self::before_replacement(plan)?;
        if let Some(former) = plan.replaced.map(|number| trial.id(number)) {
            trial.replace(former, plan.is_joint)?;
        }
        Ok(trial)
    }

    fn before_replacement(plan: &Plan) -> Result<Self, Violation> {
        let options = Options {
            seconds: 0,
            layers: Layers::Consensus,
            verbose: false,
            guests: None,
        };
        // Only some worlds have servers to add.
        let mut seed = plan.seed;
        while Operator::new(seed, plan.voters).servers() < plan.servers() {
            seed += 1;
        }
        let mut world = World::with_voters(seed, &options, plan.voters, Dice::new(seed, "world"));
        world.servers.truncate(plan.servers() as usize);
        world.ctx.network.calm();
        for server in &mut world.servers {
            server.make_roomy();
            let level = server.feature_level();
            world.ctx.checks.servers.supports(server.id, level);
            if server.id.0 <= plan.voters {
                server.start(&mut world.ctx)?;
            }
        }
        let first_leader = ServerId::ZERO;
        let mut trial = Self {
            voters: plan.voters,
            world,
            first_leader,
        };
        trial.first_leader = trial.wait_for("the cluster does not start", |trial| {
            let works = |server: &Server| {
                let status = server.consensus().map(|it| it.status());
                status.is_some_and(|it| it.may_vote && it.commit_index > LogIndex(1))
            };
            let leader = trial.leader()?.id;
            let mut founders = trial.world.servers.iter().take(plan.voters as usize);
            founders.all(works).then_some(leader)
        })?;
        for (from, to) in &plan.cuts {
            let (from, to) = (trial.id(*from), trial.id(*to));
            trial.world.ctx.network.block(from, to);
        }
        if let Some((number, version)) = plan.outdated {
            let server = trial.id(number);
            trial.world.ctx.network.set_version(server, version);
        }
        if let Some(dead) = plan.dead.map(|number| trial.id(number)) {
            trial.world.crash(dead, CrashKind::Process);
        }
        trial.pass(SETTLE_MS)?;
        Ok(trial)
    }

    fn change(&mut self, change: &ServerChange) -> Result<(), ChangeRefused> {
        let World { ctx, servers, .. } = &mut self.world;
        let leader = &mut servers[place(self.first_leader)];
        if let Some((health, consensus)) = leader.health().zip(leader.consensus()) {
            health.check_change(leader.active(), consensus, change)?;
        }
        leader.change_servers(ctx, change).map(drop)
    }

    fn add_successor(&mut self, former: ServerId) -> Checked {
        let new = self.id(self.voters);
        let change = ServerChange::Add {
            peer_address: format!("server-{new}:1"),
            client_address: format!("server-{new}:2"),
            votes: true,
            replaces: Some(former),
        };
        self.change(&change)
            .map_err(|refusal| violation!("changes", "{change:?} gives {refusal:?}"))?;
        self.world.servers[place(new)].start(&mut self.world.ctx)?;
        Ok(())
    }

    fn replace(&mut self, former: ServerId, only_begin: bool) -> Checked {
        self.add_successor(former)?;
        self.wait_for("the new server gets no vote", |trial| {
            trial
                .leader()?
                .consensus()?
                .servers()
                .is_joint()
                .then_some(())
        })?;
        if !only_begin {
            self.wait_until_removed(former)?;
            self.pass(SETTLE_MS)?;
        }
        Ok(())
    }

    fn wait_until_removed(&mut self, id: ServerId) -> Checked {
        self.wait_for("the change does not end", |trial| {
            let listed = trial.world.ctx.checks.servers.committed();
            listed.get(id).is_none().then_some(())
        })
    }

    fn id(&self, number: u64) -> ServerId {
        match number < self.voters {
            true => ServerId((self.first_leader.0 - 1 + number) % self.voters + 1),
            false => ServerId(number + 1),
        }
    }

    fn leader(&self) -> Option<&Server> {
        let leaders = self.world.servers.iter().filter(|it| it.leads());
        leaders.max_by_key(|it| it.consensus().map(|it| it.status().term))
    }

    /// Asks each server for its links, as the status does. The leader's metric must agree, once the
    /// reports have had time to arrive.
    fn status(&self, plan: &Plan) -> Result<Option<Redundancy>, Violation> {
        let links = |id: ServerId| {
            let server = &self.world.servers[place(id)];
            Some(server.health()?.peers.links.own(server.active()))
        };
        let both = self.leader().and_then(|leader| {
            let consensus = leader.consensus()?;
            let metric = leader
                .health()?
                .failures_survived(leader.active(), consensus);
            Some((consensus.redundancy(links)?, metric))
        });
        match both {
            Some((status, metric)) if !plan.is_joint && status.failures_survived() != metric => {
                Err(violation!(
                    "status",
                    "the leader reports {metric:?} for {status:?}"
                ))
            }
            both => Ok(both.map(|(status, _)| status)),
        }
    }

    fn stop(mut self, id: ServerId, is_graceful: bool) -> Checked {
        let server = &mut self.world.servers[place(id)];
        if is_graceful && server.leads() {
            server.transfer_leadership(&mut self.world.ctx, None);
            self.pass(TRANSFER_MS)?;
        }
        let running = self.world.servers.iter().filter_map(Server::consensus);
        let last = running.map(|it| it.status().last_index).max();
        self.world.crash(id, CrashKind::Process);
        let failure = format!("server {id} may stop, but nothing commits without it");
        self.wait_for(&failure, |trial| {
            (Some(trial.world.ctx.checks.last_committed()) > last).then_some(())
        })
    }

    fn wait_for<T>(
        &mut self,
        failure: &str,
        find: impl Fn(&Self) -> Option<T>,
    ) -> Result<T, Violation> {
        let found = self.run_until(PATIENCE_MS, find)?;
        found.ok_or_else(|| Violation::new("progress", failure))
    }

    fn pass(&mut self, millis: u64) -> Checked {
        self.run_until(millis, |_| None::<()>).map(drop)
    }

    /// Looks after each event, because a phase of a change can be short.
    fn run_until<T>(
        &mut self,
        millis: u64,
        find: impl Fn(&Self) -> Option<T>,
    ) -> Result<Option<T>, Violation> {
        let end = self.world.ctx.now.plus_millis(millis);
        while self.world.ctx.now < end
            && let Some((at, happening)) = self.world.ctx.queue.pop()
        {
            self.world.ctx.now = at;
            // An ambush would mend the cuts, or start a server again.
            if !matches!(happening, Happening::Fault(_)) {
                self.world.happen(happening)?;
            }
            if let Some(found) = find(self) {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }
}
