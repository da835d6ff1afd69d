//! The judgement of a server's health (rule R69).
//!
//! A delay alone decides nothing, because all servers may have it. Each server reports its latencies, and
//! acts only if it is far slower than a majority, and another server would do better. All times are on the
//! network stage's [active clock](crate::clock), except for that in [`Symptoms`].
//!
//! ```text
//!  writes ──┐                 ┌─► lead: whether to give way, and to which server
//!           ├─► comparison ───┤
//!  peers ───┘                 └─► verdict: clients, readiness and status
//! ```

mod comparison;
mod lead;
mod links;
mod pauses;
mod peers;
#[cfg(test)]
mod tests;
mod verdict;
mod writes;

use folkmoot_proto::peer::{Fitness, Latencies};
use folkmoot_proto::redundancy::Redundancy;
use folkmoot_proto::servers::{ChangeRefused, ServerChange};
use folkmoot_proto::{LogIndex, ServerId, Tick};

use self::comparison::{Comparison, is_outdone};
use self::lead::{Burden, Candidate, Lead};
pub use self::links::Links;
use self::pauses::Pauses;
pub use self::peers::Peers;
pub use self::verdict::{Fault, Report, Service, SlowDisk, Verdict};
use self::writes::Writes;
use crate::clock::ActiveClock;
use crate::consensus::{Consensus, Handicap, Vitals};
use crate::mutation::{self, Mutation};

/// The shortest time between two reviews. Consensus takes thousands of turns in a second.
const REVIEW_EVERY_MS: u64 = 25;
/// The time without a leader after which a server has a fault. Noticing the loss takes up to a second more.
const LEADERLESS_MS: u64 = 900;
/// The same for any other delay. The fault ends below half of this.
const FAULT_MS: u64 = 1500;
/// The delay up to which a server is well.
const WELL_MS: u64 = 300;
/// The time between two reports to the peers.
const REPORT_EVERY_MS: u64 = 250;
/// The time for which a change must last, so that the reports of all servers can show it.
const LASTS_MS: u64 = 2 * REPORT_EVERY_MS;

/// The state of a server outside consensus.
#[derive(Clone, Copy, Debug, Default)]
pub struct Symptoms {
    /// Whether clients can use it: it is a voter or an observer, and has caught up since its start.
    pub is_listed: bool,
    /// The last entry that execution has applied.
    pub applied: LogIndex,
    /// The last progress of execution on the real clock, if it has work.
    pub executing_since: Option<Tick>,
    /// Whether it still compiles a plugin that is in use, and whether it has failed to.
    pub is_loading: bool,
    pub lacks_plugin: bool,
}

/// The decisions of a leader.
#[derive(Debug, Default)]
struct Succession {
    transfer: Option<(ServerId, Handicap)>,
    /// The servers that come last in any other transfer.
    poor: Vec<ServerId>,
}

#[derive(Debug)]
pub struct Health {
    pub peers: Peers,
    own: ServerId,
    writes: Writes,
    lead: Lead,
    /// The clock at the last review.
    clock: ActiveClock,
    pauses: Pauses,
    /// The last progress of execution, if it has work: on the real clock, and on the active one.
    executing_since: Option<(Tick, Tick)>,
    /// The length of the present stall of execution.
    execution_ms: u64,
    /// The last time with a leader, without one, with a delay, and without a better server.
    led_at: Tick,
    leaderless_at: Tick,
    delayed_at: Tick,
    equal_at: Tick,
    /// The last commit, and the last time at which it advanced, or nothing waited for it.
    committed: (LogIndex, Tick),
    fault: Option<Fault>,
    service: Service,
    report_due: Tick,
}

impl Health {
    #[must_use]
    pub fn new(own: ServerId, clock: &ActiveClock) -> Self {
        let now = clock.now();
        let mut lead = Lead::default();
        lead.follows(now);
        Self {
            peers: Peers::default(),
            own,
            writes: Writes::new(now),
            lead,
            clock: *clock,
            pauses: Pauses::default(),
            executing_since: None,
            execution_ms: 0,
            led_at: now,
            leaderless_at: now,
            delayed_at: now,
            equal_at: now,
            committed: (LogIndex::ZERO, now),
            fault: None,
            service: Service::Serves,
            report_due: now,
        }
    }

    #[must_use]
    pub fn is_due(&self, now: Tick) -> bool {
        now.millis_since(self.clock.now()) >= REVIEW_EVERY_MS
    }

    /// Judges this server after a turn of consensus, which can have further actions afterwards.
    pub fn review(
        &mut self,
        clock: &ActiveClock,
        consensus: &mut Consensus,
        own: Symptoms,
    ) -> Verdict {
        let now = clock.now();
        let (mut verdict, succession) = self.judge(clock, &consensus.take_vitals(), own);
        if let Some(report) = &mut verdict.report {
            let links = self.peers.links.own(now);
            report.round_trip_ms = consensus.round_trip_to_majority(|peer| links.contains(&peer));
        }
        consensus.avoid_successors(succession.poor);
        if let Some((successor, handicap)) = succession.transfer {
            consensus.give_way(now, successor, handicap);
        }
        verdict
    }

    /// Returns how many further servers can fail before writes stop, if this server leads (rule R72).
    #[must_use]
    pub fn failures_survived(&self, now: Tick, consensus: &Consensus) -> Option<u32> {
        self.redundancy(now, consensus)?.failures_survived()
    }

    /// Checks a change against the links, before consensus checks the rest (rule R72).
    ///
    /// # Errors
    ///
    /// The removal of a voter would be safe only if all links worked.
    pub fn check_change(
        &self,
        now: Tick,
        consensus: &Consensus,
        change: &ServerChange,
    ) -> Result<(), ChangeRefused> {
        let ServerChange::Remove {
            server,
            accept_fewer_failures,
        } = *change
        else {
            return Ok(());
        };
        let check = |it: Redundancy| it.check_removal(server, accept_fewer_failures);
        let servers = consensus.servers();
        let depends_on_links = !servers.is_joint()
            && servers.voters().contains(&server)
            && consensus.redundancy(|_| None).map(check) == Some(Ok(()));
        if !depends_on_links || mutation::is_on(Mutation::RemoveWithoutLinks) {
            return Ok(());
        }
        match self.redundancy(now, consensus).map_or(Ok(()), check) {
            Err(_) if self.peers.links.are_forming(now) => Err(ChangeRefused::InProgress),
            checked => checked,
        }
    }

    /// Passes the links to consensus, and returns the missing ones for which a promotion waits (rule R72).
    pub fn review_promotion(
        &self,
        now: Tick,
        consensus: &mut Consensus,
    ) -> Vec<(ServerId, ServerId)> {
        let awaited = consensus.review_promotion(|server| self.links_at(server, now));
        // Each join waits for a moment, which must not fail a check of the status.
        match self.peers.links.are_forming(now) {
            true => Vec::new(),
            false => awaited,
        }
    }

    fn redundancy(&self, now: Tick, consensus: &Consensus) -> Option<Redundancy> {
        consensus.redundancy(|server| self.links_at(server, now))
    }

    fn links_at(&self, server: ServerId, now: Tick) -> Option<Vec<ServerId>> {
        match server == self.own {
            true => Some(self.peers.links.own(now)),
            false => self.peers.links.reported_by(server, now),
        }
    }

    fn judge(
        &mut self,
        clock: &ActiveClock,
        vitals: &Vitals,
        own: Symptoms,
    ) -> (Verdict, Succession) {
        let now = clock.now();
        self.observe(clock, vitals, own);
        let delay_ms = self.find_fault(vitals, own);
        let is_usable =
            own.is_listed && vitals.leader.is_some() && self.fault != Some(Fault::Stalls);
        let latencies = Latencies {
            delay_ms: is_usable.then_some(delay_ms),
            latest_ms: self.writes.last_ms(now).max(self.age(vitals.writing_since)),
            mean_ms: self.writes.mean_ms(),
            spike_ms: self.writes.spike_ms(),
        };
        let voters = vitals.voters.iter().map(|voter| match *voter == self.own {
            true => Some(latencies),
            false => self.peers.latencies(*voter, now),
        });
        let comparison = Comparison::new(latencies, &Vec::from_iter(voters));
        self.service = self.choose_service(vitals, delay_ms, comparison);
        // A majority has each committed entry, so its disks do not explain the lack of one.
        let behind_since = self.peers.ahead_since(own.applied, now);
        let has_all = !vitals.is_overtaken
            && self
                .peers
                .reports(now)
                .all(|it| it.fitness.commit <= vitals.commit);
        let is_level = vitals.leader.is_some() && (has_all || self.age(behind_since) <= FAULT_MS);
        let verdict = Verdict {
            service: self.service,
            fault: self.fault,
            slow_disk: self.writes.slow_disk(),
            tolerance_ms: if is_level {
                comparison.tolerance_ms(latencies)
            } else {
                0
            },
            report: self.report(vitals, own, latencies),
        };
        (
            verdict,
            self.review_lead(vitals, own, latencies, comparison),
        )
    }

    /// Returns the length of a delay.
    fn age(&self, since: Option<Tick>) -> u64 {
        since.map_or(0, |since| self.clock.now().millis_since(since))
    }

    fn observe(&mut self, clock: &ActiveClock, vitals: &Vitals, own: Symptoms) {
        let before = core::mem::replace(&mut self.clock, *clock);
        let now = clock.now();
        let was_paused = self.pauses.observe(&before, clock);
        if was_paused {
            // A server that is mostly paused would otherwise report so rarely that it seemed dead.
            self.report_due = now;
        }
        if was_paused || self.pauses.fault_since.is_some() {
            self.delayed_at = now;
        }
        match vitals.leader {
            Some(_) => self.led_at = now,
            None => self.leaderless_at = now,
        }
        if !vitals.awaits_commit || vitals.leader.is_none() || vitals.commit != self.committed.0 {
            self.committed = (vitals.commit, now);
        }
        self.writes.advance(now);
        for (began, ended) in &vitals.written {
            self.writes.add(ended.millis_since(*began), *ended);
        }
        self.executing_since = own.executing_since.map(|real| match self.executing_since {
            Some(known) if known.0 == real => known,
            // A pause since the last review is not the fault of work that has begun before it.
            _ if clock.paused_ms_since(&before) > 0 => (real, before.now()),
            _ => {
                let age = clock.real().0.saturating_sub(real.0);
                (real, Tick(now.0.saturating_sub(age)))
            }
        });
        let execution_ms = self.age(self.executing_since.map(|(_, active)| active));
        if execution_ms < self.execution_ms {
            self.writes.add_stall(self.execution_ms);
        }
        self.execution_ms = execution_ms;
    }

    /// Records the fault of this server, and returns its longest delay.
    fn find_fault(&mut self, vitals: &Vitals, own: Symptoms) -> u64 {
        let disk = if vitals.is_disk_full {
            Fault::DiskFull
        } else {
            Fault::Disk
        };
        let executing_since = self.executing_since.map(|(_, active)| active);
        let mut behind_since = self.peers.ahead_since(own.applied, self.clock.now());
        if vitals.leader == Some(self.own) && !mutation::is_on(Mutation::BusyLeaderIsBehind) {
            // It applies nothing during a long transaction, for which the clients of all servers wait.
            behind_since = behind_since.and(behind_since.max(executing_since));
        }
        let delays = [
            (Fault::Execution, executing_since),
            (disk, vitals.unwritten_since),
            (Fault::Behind, behind_since),
            // A leader whose followers cannot write would look well, but can attach no session.
            (Fault::NoCommit, Some(self.committed.1)),
        ];
        let delays = delays.map(|(fault, since)| (fault, self.age(since)));
        let limit_ms = match self.fault {
            None | Some(Fault::NoLeader) => FAULT_MS,
            Some(_) => FAULT_MS / 2,
        };
        let is_leaderless = self.age(Some(self.led_at)) > LEADERLESS_MS;
        // Without a leader, a server falls behind, but can still serve local reads.
        let counts = |fault| fault != Fault::Behind || !is_leaderless;
        let first_beyond = |limit_ms| {
            delays
                .iter()
                .find(|(fault, millis)| *millis > limit_ms && counts(*fault))
        };
        // The causes come first, but their effects can seem to begin a moment earlier.
        let cause = first_beyond(limit_ms).and(first_beyond(limit_ms - REPORT_EVERY_MS));
        self.fault = (self.pauses.fault_since.map(|_| Fault::Stalls))
            .or(cause.map(|it| it.0))
            .or(is_leaderless.then_some(Fault::NoLeader));
        let delay_ms = delays.iter().map(|it| it.1).max().unwrap_or(0);
        if delay_ms > WELL_MS {
            self.delayed_at = self.clock.now();
        }
        delay_ms
    }

    fn choose_service(
        &mut self,
        vitals: &Vitals,
        delay_ms: u64,
        comparison: Comparison,
    ) -> Service {
        let now = self.clock.now();
        // Without a leader, no heartbeat passes, so any server with one is better.
        let is_useless = vitals.leader.is_none();
        let is_better = |other: Report| {
            let is_quicker = |its_ms: u64| {
                delay_ms > comparison.tolerance_ms(other.latencies) && is_outdone(delay_ms, its_ms)
            };
            other
                .latencies
                .delay_ms
                .is_some_and(|its_ms| is_useless || is_quicker(its_ms))
        };
        let has_lasted = now.millis_since(self.equal_at) >= LASTS_MS;
        // The others would wait for the same commit. They only look well until the entry has reached them.
        let can_gain =
            self.fault != Some(Fault::NoCommit) || mutation::is_on(Mutation::SendAwayWithoutCommit);
        let any_is_better = can_gain && self.peers.reports(now).any(is_better);
        // An election among the others does not make this server their equal.
        let are_electing = self
            .peers
            .reports(now)
            .all(|it| it.latencies.delay_ms.is_none());
        if !(any_is_better || (are_electing && has_lasted && self.fault.is_some())) {
            self.equal_at = now;
        }
        let Some(fault) = self.fault else {
            return Service::Serves;
        };
        // The clients of such a server look for one that serves.
        let is_worse = |other: Report| {
            let is_late = |its_ms| {
                its_ms > comparison.tolerance_ms(other.latencies) && is_outdone(its_ms, delay_ms)
            };
            !is_useless && other.latencies.delay_ms.is_some_and(is_late)
        };
        let has_better = match self.pauses.fault_since {
            None => any_is_better && has_lasted,
            Some(_) if self.service.sends_away() => self.peers.any_last(Tick::ZERO, |it| it.serves),
            // A server that shares the pauses is not well, from their beginning until after their end.
            Some(since) => self.peers.any_last(since, |it| it.is_well),
        };
        if (has_better || self.may_be_cut_off(vitals)) && !mutation::is_on(Mutation::KeepClients) {
            Service::SendsAway(fault)
        } else if self.peers.reports(now).any(is_worse)
            || self.peers.any_serves(now)
            || self.peers.any_lacks_reports(now)
        {
            Service::Serves
        } else {
            Service::Waits
        }
    }

    /// Returns whether a majority may work without this server.
    fn may_be_cut_off(&self, vitals: &Vitals) -> bool {
        let now = self.clock.now();
        let is_silent = |it: &&ServerId| **it != self.own && self.peers.is_silent(**it, now);
        vitals.leader.is_none()
            && 2 * vitals.voters.iter().filter(is_silent).count() > vitals.voters.len()
    }

    fn report(&mut self, vitals: &Vitals, own: Symptoms, latencies: Latencies) -> Option<Report> {
        let now = self.clock.now();
        if now < self.report_due {
            return None;
        }
        self.report_due = now.plus_millis(REPORT_EVERY_MS);
        let has_lasted = |since| now.millis_since(since) >= LASTS_MS;
        let serves = own.is_listed && self.fault.is_none() && has_lasted(self.leaderless_at);
        let fitness = Fitness {
            commit: vitals.commit,
            serves,
            is_well: serves && has_lasted(self.delayed_at),
            is_loading: own.is_loading || own.lacks_plugin,
        };
        Some(Report {
            fitness,
            latencies,
            round_trip_ms: None,
        })
    }

    fn review_lead(
        &mut self,
        vitals: &Vitals,
        own: Symptoms,
        latencies: Latencies,
        comparison: Comparison,
    ) -> Succession {
        let now = self.clock.now();
        if vitals.leader != Some(self.own) {
            self.lead.follows(now);
            return Succession::default();
        }
        let candidate = |&(server, has_room): &(ServerId, bool)| {
            let its = self.peers.latencies(server, now)?;
            let is_behind = |millis| millis > comparison.patience_ms(its).max(WELL_MS);
            Some(Candidate {
                server,
                latencies: its,
                round_trip_ms: self.peers.round_trip_ms(server, now),
                is_loading: self
                    .peers
                    .fitness(server, now)
                    .is_none_or(|it| it.is_loading),
                is_poor: !has_room
                    || its.delay_ms.is_none_or(is_behind)
                    || comparison.is_slow(its.latest_ms),
            })
        };
        let candidates = Vec::from_iter(vitals.followers.iter().filter_map(candidate));
        let burden = Burden {
            write_ms: self.age(vitals.writing_since.filter(|_| vitals.is_overtaken)),
            execution_ms: self.execution_ms,
            usual_ms: self.writes.usual_ms().min(latencies.latest_ms),
            lateness_ms: vitals.lateness_ms,
            // By then, a peer that shares the pauses has reported the same fault.
            has_pauses: self.age(self.pauses.fault_since) >= LASTS_MS,
            is_loading: own.is_loading,
            lacks_plugin: own.lacks_plugin,
        };
        let times = (now, vitals.election_timeout_ms);
        Succession {
            transfer: self.lead.review(times, burden, comparison, &candidates),
            poor: candidates
                .iter()
                .filter(|it| it.is_poor)
                .map(|it| it.server)
                .collect(),
        }
    }
}
