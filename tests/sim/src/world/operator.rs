//! An operator who changes the servers of the cluster while it runs.

use folkmoot_proto::servers::{ServerChange, ServerRole};

use super::*;
use crate::invariants::changes;
use crate::reach::operations::ChangeKind;
use crate::reach::refusals::ChangeRefusedKind;

/// The number of servers that can be added to a world.
const SPARES: u64 = 3;
/// How many of a thousand worlds have an operator.
const OPERATED_WORLDS: u64 = 500;
/// How many of a thousand worlds lose their cluster, and restore it from a backup.
const LOST_WORLDS: u64 = 120;

#[derive(Debug)]
pub(super) struct Operator {
    dice: Dice,
    /// The last server that was added, or could have been.
    last: u64,
    last_max: u64,
    backups: Dice,
}

impl Operator {
    pub(super) fn new(seed: u64, voters: u64) -> Self {
        let mut dice = Dice::new(seed, "operator");
        let is_busy = dice.chance(OPERATED_WORLDS);
        Self {
            dice,
            last: voters,
            last_max: voters + if is_busy { SPARES } else { 0 },
            backups: Dice::new(seed, "backups"),
        }
    }

    /// Continues with a new cluster of this size.
    pub(super) fn start_over(&mut self, voters: u64) {
        self.last = voters;
    }

    /// Returns when to take a backup, in a world that loses its cluster afterwards.
    pub(super) fn backup_at(&mut self, heal_at: Moment) -> Option<Moment> {
        let at = self.backups.between(heal_at.0 / 10, heal_at.0 / 2);
        self.backups.chance(LOST_WORLDS).then_some(Moment(at))
    }

    /// Returns the highest id that a server can get.
    pub(super) fn servers(&self) -> u64 {
        self.last_max
    }

    /// Returns the time of the next change, if there are further ones.
    pub(super) fn next_at(&mut self, now: Moment) -> Option<Moment> {
        let wait = self.dice.between(500, 12_000);
        (self.last < self.last_max).then(|| now.plus_millis(wait))
    }
}

impl World {
    /// Changes the servers, if there is a leader that accepts it.
    pub(super) fn operate(&mut self) -> Checked {
        let Some(next) = self.operator.next_at(self.ctx.now) else {
            return Ok(());
        };
        self.ctx.queue.push(next, Happening::Fault(Fault::Operate));
        let Some(leader) = self
            .servers
            .iter()
            .find(|server| server.leads())
            .map(|server| server.id)
        else {
            return Ok(());
        };
        let listed = self.ctx.checks.servers.committed();
        let voters = listed.voters();
        let anyone = self.operator.dice.pick(&listed.servers);
        let Some(victim) = anyone.map(|record| (record.id, record.role)) else {
            return Ok(());
        };
        let next = self.operator.last + 1;
        let add = |votes, replaces| ServerChange::Add {
            peer_address: format!("server-{next}:1"),
            client_address: format!("server-{next}:2"),
            votes,
            replaces,
        };
        let change = match self.operator.dice.below(6) {
            0 if voters.len() > 3 || victim.1 != ServerRole::Voter => ServerChange::Remove {
                server: victim.0,
                accept_fewer_failures: false,
            },
            1 => add(false, None),
            2 | 3 => add(true, None),
            _ => add(true, Some(victim.0)),
        };
        self.change_servers(leader, &change)
    }

    /// Asks a server for a change, and starts the server that it adds.
    pub(super) fn change_servers(&mut self, id: ServerId, change: &ServerChange) -> Checked {
        let Self { ctx, servers, .. } = self;
        let server = &mut servers[place(id)];
        let Some(before) = server.consensus().map(|of| of.servers().clone()) else {
            return Ok(());
        };
        let changed = server.change_servers(ctx, change);
        // The call may be what makes the leader notice that it has lost its quorum.
        let leads = server.leads();
        ctx.trace.note(ctx.now, "operate", [id.0], || {
            format!("{change:?}: {changed:?}")
        });
        changes::check((&before, leads), change, &changed)?;
        match changed {
            Ok(listed) => {
                ctx.seen.count(Event::ServersChanged);
                ctx.checks.reached.note::<ChangeKind>(change);
                if listed.last_id.0 == self.operator.last + 1 {
                    self.operator.last += 1;
                    return self.start(listed.last_id);
                }
            }
            Err(refusal) => ctx.checks.reached.note::<ChangeRefusedKind>(&refusal),
        }
        Ok(())
    }

    /// Stops the servers for good that are no longer part of the cluster. They had some time to
    /// cause trouble.
    pub(super) fn retire(&mut self) {
        for id in (1..=self.operator.last).map(ServerId) {
            if !self.is_used(id) {
                self.crash(id, crate::disk::CrashKind::Process);
            }
        }
    }

    /// Returns whether a server belongs to the cluster, as far as the operator knows.
    pub(super) fn is_used(&self, id: ServerId) -> bool {
        let listed = self.ctx.checks.servers.committed();
        let is_new = id > listed.last_id && id.0 <= self.operator.last;
        is_new || listed.get(id).is_some()
    }
}
