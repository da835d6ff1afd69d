//! The faults of a world: how they begin, and how they end.

use super::*;
use crate::disk::Delay;

impl World {
    pub(super) fn fault(&mut self, fault: Fault) -> Checked {
        let after_heal = matches!(
            fault,
            Fault::Start(_)
                | Fault::End(_)
                | Fault::Resume(_)
                | Fault::Mend
                | Fault::MendDisk(_)
                | Fault::StormEnds
                | Fault::ResumeClient(_)
                | Fault::Retire
                | Fault::Administer
                | Fault::CutWire(_)
                | Fault::Quiet
        );
        if self.schedule.healed && !after_heal {
            return Ok(());
        }
        self.ctx
            .trace
            .note(self.ctx.now, "fault", [], || format!("{fault:?}"));
        match fault {
            Fault::Next => self.next_fault(),
            Fault::Crash(id, kind) => self.crash(id, kind),
            Fault::End(id) => self.crash(id, crate::disk::CrashKind::Process),
            Fault::Start(id) => self.start(id)?,
            Fault::Wipe(id) => self.wipe(id),
            Fault::Rot(id) => self.rot(id),
            Fault::Pause(id) => self.server(id).pause(),
            Fault::Resume(id) => self.server(id).resume(),
            Fault::Partition(shape) => {
                let ids: Vec<_> = self.servers.iter().map(|server| server.id).collect();
                self.ctx.seen.count(Event::Partition);
                for (from, to) in shape.blocked(&ids) {
                    self.ctx.network.block(from, to);
                    let give_up = self.ctx.dice.between(1_500, 6_000);
                    let at = self.ctx.now.plus_millis(give_up);
                    self.ctx
                        .queue
                        .push(at, Happening::Fault(Fault::GiveUp(from, to)));
                }
            }
            Fault::Mend => {
                for (at, parcel) in self.ctx.network.open_all(self.ctx.now) {
                    self.ctx.queue.push(at, Happening::Parcel(parcel));
                }
            }
            Fault::BreakLink(a, b) => self.ctx.break_connection(a, b),
            Fault::GiveUp(a, b) => {
                if self.ctx.network.is_cut(a, b) {
                    self.ctx.break_connection(a, b);
                }
            }
            Fault::StallAppends(id, micros) => {
                let until = self.ctx.now.plus_micros(micros);
                self.ctx.network.stall_ordered(id, until);
            }
            Fault::ReadEverywhere => {
                for server in &mut self.servers {
                    server.probe_read(&mut self.ctx);
                }
            }
            Fault::Storm => self.ctx.network.set_storm(true),
            Fault::StormEnds => self.ctx.network.set_storm(false),
            Fault::SlowDisk(id) => self.servers[place(id)].disk.set_slow(true),
            Fault::DelayDisk(id, delay) => self.servers[place(id)].disk.set_delay(Some(delay)),
            Fault::SlowDisks(micros) => {
                self.ctx.seen.count(Event::AllDisksSlow);
                for server in &mut self.servers {
                    server.disk.set_delay(Some(Delay::lasting(micros / 1000)));
                }
            }
            Fault::MendSlowDisks => {
                for server in &mut self.servers {
                    server.disk.set_delay(None);
                }
            }
            Fault::FailSync(id) => self.servers[place(id)].disk.fail_next(),
            Fault::FullDisk(id) => self.servers[place(id)].disk.set_full(true),
            Fault::MendDisk(id) => self.servers[place(id)].disk.heal(),
            Fault::StallExecution(id, micros) => {
                let until = self.ctx.now.plus_micros(micros);
                self.servers[place(id)].stall_execution(self.ctx.now..until);
            }
            Fault::JumpWallClock(id, millis) => {
                self.ctx.seen.count(Event::ClockJump);
                self.servers[place(id)].jump_wall_clock(millis);
            }
            Fault::Transfer(id) => self
                .server(id)
                .give_network(ConsensusInput::TransferLeadership),
            Fault::PauseClient(id) => self.clients[id.0].pause(&mut self.ctx),
            Fault::ResumeClient(id) => return self.clients[id.0].resume(&mut self.ctx),
            Fault::WakeHolder(session) => {
                let mut clients = self.clients.iter_mut();
                if let Some(client) = clients.find(|client| client.is_paused_with(session)) {
                    self.ctx.seen.count(Event::ResumedDuringExpiry);
                    return client.resume(&mut self.ctx);
                }
            }
            Fault::CrashClient(id) => self.clients[id.0].crash(&mut self.ctx),
            Fault::MoveClient(id) => self.clients[id.0].move_away(&mut self.ctx),
            Fault::BlockClient(id) => {
                self.clients[id.0].block_link(&mut self.ctx, Blocked::Everything);
            }
            Fault::StallClient(id) => {
                self.clients[id.0].block_link(&mut self.ctx, Blocked::Streams);
            }
            Fault::Operate => return self.operate(),
            Fault::Control => return self.control(),
            Fault::Administer => return self.administer(),
            Fault::CutWire(connection) => self.ctx.cut_wire(connection),
            Fault::Retire => self.retire(),
            Fault::BackUp => self.back_up(),
            Fault::Restore => return self.restore(),
            Fault::Quiet => {
                self.orphans = self.ctx.checks.orphans();
                self.overdue = self.ctx.checks.overdue_items();
                self.due = Due::of(&self.ctx.checks);
                self.unserved = self.ctx.checks.owners();
                self.quiet_since = self.ctx.checks.zxid();
                for client in &mut self.clients {
                    client.become_quiet(&mut self.ctx);
                }
                for client in &mut self.http_clients {
                    client.become_quiet();
                }
            }
            Fault::Heal => {
                self.ctx.bug = None;
                return self.heal();
            }
        }
        Ok(())
    }

    pub(super) fn next_fault(&mut self) {
        self.note_admissions();
        let views: Vec<_> = self.servers.iter().map(view).collect();
        for (after, fault) in self.schedule.draw(&views) {
            let at = self.ctx.now.plus_micros(after);
            self.ctx.queue.push(at, Happening::Fault(fault));
        }
        let next = self.schedule.next_at(self.ctx.now);
        self.ctx.queue.push(next, Happening::Fault(Fault::Next));
    }

    pub(super) fn crash(&mut self, id: ServerId, kind: crate::disk::CrashKind) {
        let Self { ctx, servers, .. } = self;
        if !servers[place(id)].is_up() {
            return;
        }
        servers[place(id)].crash(ctx, kind);
        for peer in servers
            .iter()
            .map(|server| server.id)
            .filter(|peer| *peer != id)
        {
            ctx.break_connection(id, peer);
        }
    }

    /// Starts a server that is down. If its data directory is damaged beyond repair, empties it
    /// first, as an operator would do.
    pub(super) fn start(&mut self, id: ServerId) -> Checked {
        if !self.is_used(id) {
            return Ok(());
        }
        let least = self.least_feature_level();
        let Self { ctx, servers, .. } = self;
        let server = &mut servers[place(id)];
        if server.is_up() {
            return Ok(());
        }
        ctx.network.draw_release(id);
        server.draw_feature_level(least);
        ctx.checks.servers.supports(id, server.feature_level());
        if server.start(ctx)? {
            return Ok(());
        }
        server.wipe(ctx);
        ctx.seen.count(Event::Wiped);
        self.wiped = true;
        match server.start(ctx)? {
            true => Ok(()),
            false => Err(violation!(
                "recovery",
                "server {id} does not start with an empty data directory"
            )),
        }
    }

    /// Returns whether a server that is down may lose acknowledged data. Only one disk at a time
    /// may, even one that a majority needs: other servers still have each committed entry, and this
    /// one does not vote before it has everything back (rules R21, R23).
    pub(super) fn may_lose(&mut self, id: ServerId) -> bool {
        let listed = self.ctx.checks.servers.committed();
        if let Some(damaged) = self.damaged
            && let Some(consensus) = self.servers[place(damaged)].consensus()
            && consensus.status().may_vote
            && listed.voters().contains(&damaged)
        {
            self.damaged = None;
            self.wiped = false;
        }
        self.note_admissions();
        let alone = self.damaged.is_none_or(|damaged| damaged == id)
            && self.unadmitted.iter().all(|unadmitted| *unadmitted == id)
            && !self.wiped;
        let is_tolerated = self.ctx.checks.servers.can_lose(id);
        alone && is_tolerated && !self.servers[place(id)].is_up()
    }

    /// Records which of the running servers have been admitted.
    fn note_admissions(&mut self) {
        let listed = self.ctx.checks.servers.committed();
        self.unadmitted.retain(|id| {
            let consensus = self.servers[place(*id)].consensus();
            let may_vote = consensus.is_some_and(|machine| machine.status().may_vote);
            !may_vote && listed.get(*id).is_some()
        });
    }

    /// Records that a server's disk lost data.
    pub(super) fn note_loss(&mut self, id: ServerId) {
        self.damaged = Some(id);
        if !self.ctx.checks.logs.covered_without(id) {
            self.ctx.seen.count(Event::MajorityDamaged);
        }
        self.ctx.checks.logs.lose(id);
    }

    pub(super) fn wipe(&mut self, id: ServerId) {
        if self.may_lose(id) {
            self.note_loss(id);
            self.wiped = true;
            let Self { ctx, servers, .. } = self;
            servers[place(id)].wipe(ctx);
            ctx.seen.count(Event::Wiped);
        }
    }

    pub(super) fn rot(&mut self, id: ServerId) {
        if self.may_lose(id) && self.servers[place(id)].disk.rot() {
            self.note_loss(id);
            self.servers[place(id)].rotted = true;
            self.ctx.seen.count(Event::BitRot);
        }
    }

    /// Ends all faults.
    pub(super) fn heal(&mut self) -> Checked {
        self.schedule.healed = true;
        self.ctx.network.calm();
        self.ctx.links.iter_mut().for_each(Links::calm);
        self.fault(Fault::Mend)?;
        let in_use = self.ctx.checks.servers.feature_level();
        for place in 0..self.servers.len() {
            self.servers[place].disk.heal();
            self.servers[place].limit_state(u64::MAX);
            let id = ServerId(place as u64 + 1);
            // A former release was installed when the level had just risen, and that is undone.
            if self.servers[place].feature_level() < in_use {
                self.crash(id, crate::disk::CrashKind::Process);
            }
            self.start(id)?;
            let Self { ctx, servers, .. } = self;
            if servers[place].is_paused() {
                servers[place].resume(ctx);
            }
            servers[place].give_execution(ctx, ToExecution::Heal);
        }
        for connection in self.ctx.wires.calm() {
            self.ctx.cut_wire(connection);
        }
        for client in &mut self.clients {
            client.resume(&mut self.ctx)?;
        }
        let quiet_at = Moment(self.ctx.now.0 + (self.end.0 - self.ctx.now.0) / 2);
        self.ctx
            .queue
            .push(quiet_at, Happening::Fault(Fault::Quiet));
        self.healed_at = Some(self.ctx.checks.last_committed());
        Ok(())
    }
}
