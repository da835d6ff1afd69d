//! A member of the group under test. It owns partitions through the client library's own state
//! machine (rule R35), prepares replicas, and releases partitions on request, or fails to.

mod shelf;

use std::collections::BTreeMap;

use folkmoot_client_core::{
    Followers, HolderKey, MapKey, OwnerEvent, OwnershipTracker, SessionCore, SharedCopy,
    SharedTable,
};
use folkmoot_proto::client::{Guard, KernelOperation, Operation};
use folkmoot_proto::group::{GroupOperation, MemberSpec};
use folkmoot_proto::group_call::{DeclineKind, DeclinePartitions};
use folkmoot_proto::limits::MAP_NAMED_MAX;
use folkmoot_proto::partition::{
    MapDetail, MapOperation, PartitionId, PartitionReport, owner_path,
};
use folkmoot_proto::{SessionSecret, Tick, Zxid};

use self::shelf::Shelf;
use super::Client;
use super::session::{Purpose, Session};
use crate::ctx::Ctx;
use crate::dice::Dice;
use crate::oracle::Oracle;
use crate::seen::Event;
use crate::violation::Checked;

/// The group whose partition map is checked.
pub(crate) const GROUP: &str = "shards";
/// Another group with a map, but without members. Its changes come between those of the first one.
pub(crate) const OTHER: &str = "others";
/// The number of partitions with which the map begins.
pub(crate) const PARTITIONS: u32 = 8;

/// Work that the program behind a member still has to do for a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Duty {
    /// Bring a replica up to date.
    Prepare { movement: Zxid },
    /// Stop serving it.
    Revoke { token: Zxid, gains: u64 },
}

/// A member in one incarnation.
#[derive(Debug)]
struct Owning {
    incarnation: Zxid,
    key: HolderKey,
    table: SharedTable,
    duties: Vec<(PartitionId, Duty)>,
}

/// The role of a session in the group.
#[derive(Debug)]
pub(crate) struct Worker {
    pub(crate) name: String,
    zone: &'static str,
    joining: bool,
    owning: Option<Owning>,
    holders: HolderKey,
    /// The secret of the session that is this member now, if it is to be taken over (rule R34).
    predecessor: Option<SessionSecret>,
    copy: Option<SharedCopy>,
    /// The zxid up to which the current stream has delivered the map: no reply may overtake an
    /// update.
    map_position: Option<Zxid>,
    /// By partition, the newest token that the member was given.
    tokens: BTreeMap<PartitionId, Zxid>,
    /// A report has no reply yet.
    reporting: bool,
    /// Reports that were sent, to be repeated when their moves have ended (rule R36).
    pub(crate) sent_reports: Vec<PartitionReport>,
    /// A map was denied, and must be requested again.
    lacks_map: bool,
    /// The member does not release partitions on request.
    stubborn: bool,
    pub(super) shelf: Shelf,
}

fn map_of(group: &str) -> MapKey {
    MapKey {
        group: group.to_owned(),
        detail: MapDetail::Full,
    }
}

impl Worker {
    pub(crate) fn new(name: String, dice: &mut Dice) -> Self {
        Self {
            name,
            zone: dice.pick(&["east", "west"]).copied().unwrap_or("east"),
            joining: false,
            owning: None,
            holders: 0,
            predecessor: None,
            copy: None,
            map_position: None,
            tokens: BTreeMap::new(),
            reporting: false,
            sent_reports: Vec::new(),
            lacks_map: false,
            stubborn: dice.chance(150),
            shelf: Shelf::default(),
        }
    }

    /// Subscribes to both maps when the session begins.
    pub(super) fn follow_maps(&mut self, core: &mut SessionCore) {
        let (copy, _) = core.submit_map(map_of(GROUP));
        self.copy = Some(copy);
        core.submit_map(map_of(OTHER));
    }

    pub(super) fn detach(&mut self) {
        self.map_position = None;
    }

    /// Returns the member's incarnation, if it has joined.
    pub(crate) fn incarnation(&self) -> Option<Zxid> {
        self.owning.as_ref().map(|owning| owning.incarnation)
    }

    /// Returns the zxid up to which the current stream has delivered the map, if it has delivered
    /// anything.
    pub(crate) fn map_position(&self) -> Option<Zxid> {
        self.map_position
    }

    /// Returns the partitions that the member considers its own, with their tokens.
    pub(crate) fn claims(&self, tick: Tick) -> Vec<(PartitionId, Zxid)> {
        let Some(owning) = &self.owning else {
            return Vec::new();
        };
        let table = owning.table.read();
        let grants = table.grants(tick);
        grants.map(|grant| (grant.partition, grant.token)).collect()
    }

    /// Returns all tokens that the member was given, valid or not.
    pub(crate) fn tokens(&self) -> impl Iterator<Item = (PartitionId, Zxid)> {
        self.tokens
            .iter()
            .map(|(partition, token)| (*partition, *token))
    }

    /// Returns the present followers of each partition that the member has owned, with its own last token.
    pub(super) fn followers(&self) -> Vec<(PartitionId, Zxid, Followers)> {
        let copy = self.copy.as_ref().map(SharedCopy::read);
        let Some(map) = copy.as_ref().and_then(|copy| copy.full()) else {
            return Vec::new();
        };
        let find = |(partition, token)| {
            let assignment = &map.partitions.get(&partition)?.assignment;
            Some((partition, token, Followers::find(map, assignment)?))
        };
        self.tokens().filter_map(find).collect()
    }

    /// Begins to own partitions as a member in this incarnation.
    fn own(&mut self, core: &mut SessionCore, tick: Tick, incarnation: Zxid) {
        self.holders += 1;
        let (key, table) = (self.holders, SharedTable::default());
        let (group, name) = (GROUP.to_owned(), self.name.clone());
        self.owning = Some(Owning {
            incarnation,
            key,
            table: table.clone(),
            duties: Vec::new(),
        });
        core.hold(
            tick,
            key,
            OwnershipTracker::new(group, name, incarnation, table),
        );
    }

    /// Handles an event for the owner, as the client library does when it calls the program back.
    pub(super) fn handle(&mut self, ctx: &mut Ctx, key: HolderKey, event: OwnerEvent) -> Checked {
        let Some(owning) = self.owning.as_mut().filter(|owning| owning.key == key) else {
            return Ok(());
        };
        self.shelf.handle(ctx, owning.incarnation, &event)?;
        ctx.claims_changed = true;
        let duties = &mut owning.duties;
        match event {
            OwnerEvent::Began
            | OwnerEvent::Started(_)
            | OwnerEvent::SourceChanged { .. }
            | OwnerEvent::FollowersChanged(_)
            | OwnerEvent::Follow { .. } => {}
            OwnerEvent::Dropped { partition, .. }
            | OwnerEvent::Split { partition, .. }
            | OwnerEvent::Merged { partition, .. } => {
                owning.table.write().end_retired(partition);
            }
            OwnerEvent::Prepare {
                partition,
                movement,
                ..
            } => duties.push((partition, Duty::Prepare { movement })),
            OwnerEvent::CancelPrepare { partition } => duties
                .retain(|(of, duty)| *of != partition || !matches!(duty, Duty::Prepare { .. })),
            OwnerEvent::Assign(grant) => {
                ctx.seen.count(Event::PartitionGained);
                self.tokens.insert(grant.partition, grant.token);
            }
            OwnerEvent::Revoke {
                partition,
                token,
                gains,
            } => duties.push((partition, Duty::Revoke { token, gains })),
            OwnerEvent::Release {
                partition,
                token,
                gains,
            } => owning.table.write().release(partition, token, gains),
            OwnerEvent::Lost {
                partition,
                token,
                gains,
            } => {
                duties
                    .retain(|(of, duty)| *of != partition || !matches!(duty, Duty::Revoke { .. }));
                owning.table.write().release(partition, token, gains);
            }
            OwnerEvent::Ended(_) => self.owning = None,
        }
        Ok(())
    }

    /// Does some of the outstanding work, and returns the request with what is due. Now and then, it
    /// declines one of `partitions`.
    fn work(
        &mut self,
        oracle: &Oracle,
        partitions: &[PartitionId],
        dice: &mut Dice,
        tick: Tick,
        quiet: bool,
        may_decline: bool,
    ) -> Option<Operation> {
        let owning = self.owning.as_mut()?;
        let mut table = owning.table.write();
        let per_mille = if quiet { 600 } else { 250 };
        let stubborn = self.stubborn && !quiet;
        owning.duties.retain(|(partition, duty)| match duty {
            _ if !dice.chance(per_mille) => true,
            Duty::Revoke { .. } if stubborn => true,
            Duty::Revoke { token, gains } => {
                table.release(*partition, *token, *gains);
                false
            }
            Duty::Prepare { movement } => {
                self.shelf.prepare(oracle, *partition);
                table.prepared(*partition, *movement);
                false
            }
        });
        if !quiet && dice.chance(20) {
            for partition in self.tokens.keys() {
                table.measured(*partition, dice.below(1_000), tick);
            }
        }
        if !quiet && may_decline && dice.chance(8) {
            let kinds = [
                DeclineKind::Failed,
                DeclineKind::GiveBack,
                DeclineKind::Unready,
                DeclineKind::Unserved,
            ];
            let partition = dice.one_of(partitions);
            table.decline(partition, dice.one_of(&kinds));
        }
        if quiet || dice.chance(50) {
            partitions.iter().for_each(|it| table.end_unserved(*it));
        }
        if self.reporting {
            return None;
        }
        let (group, member) = (GROUP.to_owned(), self.name.clone());
        let declines = table.take_declines(tick);
        if !declines.is_empty() {
            return Some(
                KernelOperation::DeclinePartitions(DeclinePartitions {
                    group,
                    member,
                    declines,
                })
                .into(),
            );
        }
        let reports = Some(table.take_reports(tick, MAP_NAMED_MAX)).filter(|it| !it.is_empty())?;
        self.sent_reports.extend(&reports);
        let operation = MapOperation::Report { member, reports };
        Some(Operation::Map { group, operation })
    }
}

/// Returns the guard that an owner's write carries.
pub(crate) fn fence((partition, token): (PartitionId, Zxid)) -> Guard {
    Guard {
        path: owner_path(GROUP, partition),
        token,
    }
}

impl Session {
    /// Handles the loss of the right to read a map. The library has then ended the ownership, so a
    /// member closes its session, like a program that fails.
    pub(super) fn map_denied(&mut self, group: &str) {
        let Some(worker) = &mut self.worker else {
            return;
        };
        worker.lacks_map = true;
        if group == GROUP {
            worker.map_position = None;
            if worker.owning.is_some() && !self.closing {
                self.ask(Operation::CloseSession, Vec::new(), Purpose::Plain);
            }
        }
    }
}

impl Client {
    /// Lets members join the group, do their work and report it.
    pub(super) fn tend_workers(&mut self, ctx: &Ctx) -> Checked {
        // A decline is a fault: the only member gets a partition back 10 s after it has failed at it.
        let may_decline =
            ctx.checks.servers.committed().feature_level() >= 3 && ctx.now < ctx.exchanges.calm_at;
        let tick = self.clock.tick(ctx.now);
        let (oracle, reshapes) = (&ctx.checks.oracle, self.workload.reshapes);
        let partitions = match reshapes && oracle.maps.has_ranges() {
            true => Vec::from_iter(oracle.maps.now.keys().copied()),
            false => Vec::from_iter((0..PARTITIONS).map(PartitionId)),
        };
        for session in &mut self.sessions {
            if !session.is_open() {
                continue;
            }
            let Some(worker) = &mut session.worker else {
                continue;
            };
            if worker.lacks_map && (self.quiet || self.dice.chance(200)) {
                worker.lacks_map = false;
                worker.follow_maps(&mut session.core);
            }
            if worker.owning.is_none() {
                if !worker.joining && self.dice.chance(500) {
                    worker.joining = true;
                    let operation = join(worker);
                    session.ask(operation, Vec::new(), Purpose::Join);
                }
                continue;
            }
            if let Some(owning) = worker.owning.as_ref().filter(|_| reshapes && !self.quiet) {
                shelf::serve(ctx, &mut self.dice, &owning.table, tick)?;
            }
            if let Some(operation) = worker.work(
                oracle,
                &partitions,
                &mut self.dice,
                tick,
                self.quiet,
                may_decline,
            ) {
                worker.reporting = true;
                session.ask(operation, Vec::new(), Purpose::Report);
            }
        }
        Ok(())
    }

    /// Handles the reply to a join.
    pub(super) fn joined(&mut self, ctx: &mut Ctx, place: usize, zxid: Zxid, done: bool) {
        let tick = self.clock.tick(ctx.now);
        let Session {
            core,
            worker,
            secret,
            ..
        } = &mut self.sessions[place];
        let Some(worker) = worker else {
            return;
        };
        worker.joining = false;
        if done {
            if worker.predecessor.is_some() {
                ctx.seen.count(Event::MemberTakenOver);
            }
            ctx.seen.count(Event::MemberJoined);
            ctx.secrets.insert(worker.name.clone(), *secret);
            worker.own(core, tick, zxid);
        } else {
            // A live session has this name. Its successor can be given the secret of that session.
            let known = ctx.secrets.get(&worker.name).copied();
            worker.predecessor = known.filter(|_| self.dice.chance(300));
        }
    }

    /// Handles a refused request to leave the group: the member owns partitions again.
    pub(super) fn stayed(&mut self, ctx: &mut Ctx, place: usize, incarnation: Zxid) {
        let tick = self.clock.tick(ctx.now);
        let Session { core, worker, .. } = &mut self.sessions[place];
        if let Some(worker) = worker.as_mut().filter(|worker| worker.owning.is_none()) {
            worker.own(core, tick, incarnation);
        }
    }

    pub(super) fn reported(&mut self, place: usize) {
        if let Some(worker) = &mut self.sessions[place].worker {
            worker.reporting = false;
        }
    }

    /// Handles an update that brings the session's copy of the map up to `zxid`.
    pub(super) fn map_received(&mut self, ctx: &mut Ctx, place: usize, zxid: Zxid) -> Checked {
        let Some(worker) = &mut self.sessions[place].worker else {
            return Ok(());
        };
        worker.map_position = Some(zxid);
        ctx.seen.count(Event::MapUpdate);
        let copy = worker.copy.as_ref().map(SharedCopy::read);
        match copy.as_ref().and_then(|copy| copy.full()) {
            Some(map) => ctx.checks.map_received(map),
            None => Ok(()),
        }
    }

    /// Returns the partition tokens of an ended session. Its client may still write with them.
    pub(super) fn stale_tokens(session: &Session) -> Vec<(PartitionId, Zxid)> {
        let worker = session.worker.as_ref();
        worker.map_or_else(Vec::new, |worker| worker.tokens().collect())
    }
}

fn join(worker: &Worker) -> Operation {
    let spec = MemberSpec {
        zone: worker.zone.to_owned(),
        ..MemberSpec::at(worker.name.clone())
    };
    Operation::Group {
        group: GROUP.to_owned(),
        member: worker.name.clone(),
        operation: GroupOperation::Join {
            spec,
            predecessor: worker.predecessor,
        },
    }
}
