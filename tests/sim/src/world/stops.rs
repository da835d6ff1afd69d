//! Worlds with lasting cuts between servers. Whenever the status permits stopping a server, stopping it
//! must leave a cluster that commits (rule R72).

use folkmoot_proto::redundancy::Redundancy;

use super::*;
use crate::disk::CrashKind;

const STEP_MS: u64 = 100;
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
    /// Whether a leader hands over before it stops.
    pub(crate) is_graceful: bool,
}

impl Plan {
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
        }
    }
}

/// Stops each server that may stop, in a world of its own. Returns these servers, and the failures that
/// the cluster survives.
pub(crate) fn run(plan: &Plan) -> Result<(Vec<u64>, Option<u32>), Violation> {
    let first = Trial::begin(plan)?;
    let Some(status) = first.status()? else {
        return Ok((Vec::new(), None));
    };
    let may_stop = |number: &u64| {
        status
            .without(first.id(*number))
            .failures_survived()
            .is_some()
    };
    let spare = Vec::from_iter((0..plan.voters).filter(may_stop));
    for number in &spare {
        Trial::begin(plan)?.stop(first.id(*number), plan.is_graceful)?;
    }
    Ok((spare, status.failures_survived()))
}

struct Trial {
    world: World,
    first_leader: ServerId,
}

impl Trial {
    /// Returns a cluster whose faults have lasted for a while.
    fn begin(plan: &Plan) -> Result<Self, Violation> {
        let options = Options {
            seconds: 0,
            layers: Layers::Consensus,
            verbose: false,
            guests: None,
        };
        let dice = Dice::new(plan.seed, "world");
        let mut world = World::with_voters(plan.seed, &options, plan.voters, dice);
        world.servers.truncate(plan.voters as usize);
        world.ctx.network.calm();
        for server in &mut world.servers {
            server.make_roomy();
            let level = server.feature_level();
            world.ctx.checks.servers.supports(server.id, level);
            server.start(&mut world.ctx)?;
        }
        let first_leader = ServerId::ZERO;
        let mut trial = Self {
            world,
            first_leader,
        };
        trial.first_leader = trial.wait_for("the cluster does not start", |trial| {
            let works = |server: &Server| {
                let status = server.consensus().map(|it| it.status());
                status.is_some_and(|it| it.may_vote && it.commit_index > LogIndex(1))
            };
            let leader = trial.leader()?.id;
            trial.world.servers.iter().all(works).then_some(leader)
        })?;
        for (from, to) in &plan.cuts {
            let (from, to) = (trial.id(*from), trial.id(*to));
            trial.world.ctx.network.block(from, to);
        }
        if let Some(dead) = plan.dead.map(|number| trial.id(number)) {
            trial.world.crash(dead, CrashKind::Process);
        }
        trial.pass(SETTLE_MS)?;
        Ok(trial)
    }

    fn id(&self, number: u64) -> ServerId {
        ServerId((self.first_leader.0 - 1 + number) % self.world.servers.len() as u64 + 1)
    }

    fn leader(&self) -> Option<&Server> {
        let leaders = self.world.servers.iter().filter(|it| it.leads());
        leaders.max_by_key(|it| it.consensus().map(|it| it.status().term))
    }

    /// Asks each server for its links, as the status does. The leader's metric must agree.
    fn status(&self) -> Result<Option<Redundancy>, Violation> {
        let now = self.world.ctx.now;
        let links = |id: ServerId| {
            let server = &self.world.servers[place(id)];
            Some(server.health()?.peers.links.own(server.tick(now)))
        };
        let both = self.leader().and_then(|leader| {
            let consensus = leader.consensus()?;
            let metric = leader
                .health()?
                .failures_survived(leader.tick(now), consensus);
            Some((consensus.redundancy(links)?, metric))
        });
        match both {
            Some((status, metric)) if status.failures_survived() != metric => Err(violation!(
                "status",
                "the leader reports {metric:?} for {status:?}"
            )),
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
        for _ in 0..PATIENCE_MS / STEP_MS {
            self.pass(STEP_MS)?;
            if let Some(found) = find(self) {
                return Ok(found);
            }
        }
        Err(Violation::new("progress", failure))
    }

    fn pass(&mut self, millis: u64) -> Checked {
        let world = &mut self.world;
        let end = world.ctx.now.plus_millis(millis);
        world.ctx.queue.push(end, Happening::Fault(Fault::Next));
        while let Some((at, happening)) = world.ctx.queue.pop() {
            world.ctx.now = at;
            match happening {
                Happening::Fault(Fault::Next) => break,
                // An ambush would mend the cuts, or start a server again.
                Happening::Fault(_) => {}
                happening => world.happen(happening)?,
            }
        }
        Ok(())
    }
}
