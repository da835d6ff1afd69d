//! The program of a tenant. It draws from every kind of frame, read and write, within the
//! [yard](crate::yard). Its sessions have very different timeouts.

mod conditional;
mod groups;
mod nodes;
mod reads;
mod selections;
mod writes;

use folkmoot_client_core::MapKey;
use folkmoot_proto::Zxid;
use folkmoot_proto::client::{
    ClientFrame, Guard, NodeKind, Operation, Query, TreeOperation, WatchScope,
};
use folkmoot_proto::partition::{KeySample, MapDetail, PartitionLoad, RangeSamples};

use super::session::{Purpose, Session};
use super::watcher::Watcher;
use crate::ctx::Ctx;
use crate::dice::Dice;
use crate::oracle::Oracle;
use crate::reach::Kind;
use crate::reach::operations::FrameKind;
use crate::wires::Up;
use crate::yard::{LONG, YARD, Yard};

/// The time between two turns, in microseconds.
pub(super) const GAP: u64 = 100_000;
/// A session with this many open requests and reads starts no further work.
const OPEN_MAX: usize = 6;

#[derive(Debug)]
pub(super) struct Tenant {
    dice: Dice,
    /// Its number among the tenants.
    number: usize,
    /// Whether its next sessions name their process.
    pub(super) names_process: bool,
    recordings: u64,
    /// How often it may still fill a session with long names, which takes time.
    fillings: u64,
}

/// A step that concerns the whole process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Upheaval {
    Restart,
    Move,
}

impl Tenant {
    pub(super) fn new(seed: u64, number: usize, yard: Yard) -> Self {
        Self {
            dice: Dice::new(seed, &format!("tenant {number}")),
            number,
            names_process: true,
            recordings: 0,
            fillings: 3 * u64::from(yard.has_long_names),
        }
    }

    /// Returns the timeout of a new session. Servers refuse the shortest.
    pub(super) fn timeout_ms(&mut self) -> u32 {
        [999, 1_000, 3_000, 20_000, 300_000][self.dice.weighted(&[1, 4, 4, 2, 2])]
    }

    /// Starts new work in a session.
    pub(super) fn work(&mut self, ctx: &mut Ctx, session: &mut Session) -> Option<Upheaval> {
        (0..self.dice.between(1, 2)).find_map(|_| self.step(ctx, session))
    }

    fn step(&mut self, ctx: &mut Ctx, session: &mut Session) -> Option<Upheaval> {
        if !session.is_open() || session.in_flight() + session.reads.len() >= OPEN_MAX {
            return None;
        }
        let oracle = &ctx.checks.oracle;
        let mut tops = ["/zk", YARD, LONG].into_iter();
        if let Some(top) = tops.find(|top| !oracle.tree.exists(top)) {
            let create = TreeOperation::create(top, "", NodeKind::PERSISTENT);
            session.ask(create.into(), Vec::new(), Purpose::Plain);
        }
        if session.in_flight() == 0
            && let Some(put) = selections::missing_bulk(&mut self.dice, oracle)
        {
            session.ask(put.into(), Vec::new(), Purpose::Plain);
        }
        let kind = FrameKind::draw_by(&mut self.dice, |kind| match kind {
            FrameKind::Request => 235,
            FrameKind::Read => 75,
            FrameKind::Watch | FrameKind::More => 6,
            FrameKind::Unwatch | FrameKind::WatchMap | FrameKind::UnwatchMap => 3,
            _ => 1,
        });
        match kind {
            FrameKind::Open | FrameKind::OpenFor => {
                self.names_process = kind == FrameKind::OpenFor;
                return Some(Upheaval::Restart);
            }
            FrameKind::Resume | FrameKind::WatchesResumed => return Some(Upheaval::Move),
            FrameKind::Request => {
                let guards = Vec::from_iter(self.guard(oracle));
                for operation in self.write(oracle, session) {
                    session.ask(operation, guards.clone(), Purpose::Plain);
                }
            }
            FrameKind::Read => {
                for query in self.read(oracle) {
                    self.ask_read(ctx, session, query);
                }
            }
            FrameKind::More => self.list_long_names(ctx, session),
            FrameKind::Watch => self.watch(session),
            FrameKind::Unwatch => {
                if let Some((watch, _)) = session.watches.pop_first() {
                    session.core.end_watch(watch);
                }
            }
            FrameKind::WatchMap => drop(session.core.submit_map(self.map())),
            FrameKind::UnwatchMap => session.core.end_map(&self.map()),
            FrameKind::Loads | FrameKind::Samples => self.send_loads(ctx, session, kind),
        }
        None
    }

    /// Returns a guard now and then. It can fail by the time of its request.
    fn guard(&mut self, oracle: &Oracle) -> Option<Guard> {
        let path = self.dice.chance(40).then(|| nodes::node(&mut self.dice))?;
        let token = oracle.tree.now(&path)?.czxid;
        Some(Guard { path, token })
    }

    /// Fills the session with long names, lists them several times at once, and may close the
    /// session. Each listing has several pages, and so takes a view.
    fn list_long_names(&mut self, ctx: &Ctx, session: &mut Session) {
        if !ctx.checks.oracle.tree.has_children(LONG) {
            let Some(left) = self.fillings.checked_sub(1) else {
                return;
            };
            self.fillings = left;
            for operation in nodes::long_names(&mut self.dice) {
                session.ask(operation, Vec::new(), Purpose::Plain);
            }
        }
        for _ in 0..3 {
            let (path, after, limit) = (LONG.to_owned(), None, 4);
            self.ask_read(ctx, session, Query::Children { path, after, limit });
        }
        if self.dice.chance(400) {
            // The session ends before this watch has caught up.
            let what = (LONG.to_owned(), WatchScope::Children);
            session.watch(Watcher::new(what, Some(Zxid(1)), false));
            session.ask(Operation::CloseSession, Vec::new(), Purpose::Plain);
        }
    }

    fn watch(&mut self, session: &mut Session) {
        if session.watches.len() >= 3 {
            return;
        }
        let dice = &mut self.dice;
        let path = match dice.chance(500) {
            true => YARD.to_owned(),
            false => nodes::path(dice),
        };
        let what = (path, selections::scope(dice));
        // A watch from long ago takes a while to catch up.
        let position = dice.one_of(&[None, None, Some(session.last_seen), Some(Zxid(1))]);
        session.watch(Watcher::new(what, position, dice.chance(700)));
    }

    fn map(&mut self) -> MapKey {
        MapKey {
            group: groups::group(&mut self.dice),
            detail: self.dice.one_of(&[MapDetail::Routing, MapDetail::Full]),
        }
    }

    /// Sends the load or a sample of a partition that the session does not own by this token.
    fn send_loads(&mut self, ctx: &mut Ctx, session: &Session, kind: FrameKind) {
        let Some(at) = session.attachment.filter(|at| at.epoch.is_some()) else {
            return;
        };
        let loads = vec![PartitionLoad {
            partition: groups::partition(&mut self.dice),
            token: session.last_seen,
            load: self.dice.bits(),
        }];
        let group = groups::group(&mut self.dice);
        let sampled = |it: &PartitionLoad| RangeSamples {
            partition: it.partition,
            token: it.token,
            samples: vec![KeySample {
                hash: it.load,
                weight: 1,
                before: u32::MAX,
            }],
        };
        let frame = match kind {
            FrameKind::Samples => ClientFrame::Samples {
                group,
                ranges: loads.iter().map(sampled).collect(),
            },
            _ => ClientFrame::Loads { group, loads },
        };
        ctx.send_up(at.connection, Up::Frame(at.stream, frame));
    }
}
