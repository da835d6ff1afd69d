//! The transactions of one watch that its client has not confirmed yet.

use std::collections::VecDeque;

use folkmoot_proto::client::{Change, ClientFrame, Watch, WatchEnd};
use folkmoot_proto::{ReadId, Tick, WatchId, Zxid};

use super::{Look, READ_AGAIN_MS, Watched};

/// The size of a change in a response, in addition to its path and its value.
const CHANGE_BYTES: usize = 64;

fn size(changes: &[Change]) -> usize {
    let size = |it: &Change| CHANGE_BYTES + it.path.len() + it.data.len();
    changes.iter().map(size).sum()
}

#[derive(Debug)]
struct Transaction {
    zxid: Zxid,
    changes: Vec<Change>,
    bytes: usize,
}

#[derive(Debug, Default)]
pub(super) struct Feed {
    /// `None` while the feed is paused.
    pub(super) watch: Option<WatchId>,
    /// A read behind the watch. Its reply follows all events up to its zxid (rule R28).
    pub(super) fence: Option<ReadId>,
    fenced_at: Tick,
    /// Whether the present watch has caught up with its server.
    is_live: bool,
    /// Whether the server has accepted a watch.
    pub(super) has_begun: bool,
    /// The feed has all transactions after `base`, up to `through`.
    base: Zxid,
    through: Zxid,
    transactions: VecDeque<Transaction>,
    /// The changes of a transaction whose last frame is missing (rule R29).
    partial: Vec<Change>,
    pub(super) bytes: usize,
    pub(super) end: Option<WatchEnd>,
}

/// The next transactions for a client.
#[derive(Debug)]
pub(super) struct Portion {
    pub(super) transactions: Vec<(Zxid, Vec<Change>)>,
    /// The client's position after them.
    pub(super) at: Zxid,
    pub(super) is_behind: bool,
}

impl Feed {
    /// Drops the transactions up to the client's position.
    pub(super) fn confirm(&mut self, look: &mut Look<'_>, at: Zxid) {
        if at < self.base {
            self.pause(look);
            *self = Self::default();
        }
        while let Some(confirmed) = self.transactions.pop_front_if(|it| it.zxid <= at) {
            self.bytes -= confirmed.bytes;
        }
        // Another server has got the client past the point at which this one has failed.
        if at > self.through {
            self.end = None;
        }
        self.base = at;
        self.through = self.through.max(at);
    }

    /// Begins or resumes the kernel's watch if necessary. It must get at least as far as `goal`.
    pub(super) fn run(&mut self, look: &mut Look<'_>, watched: &Watched, goal: Zxid) {
        let resumes = self.watch.is_none() && self.transactions.is_empty() && self.end.is_none();
        if resumes {
            self.watch = Some(look.wire.watch(look.outbox, |id| Watch {
                id,
                path: watched.path.clone(),
                scope: watched.scope,
                from: Some(self.through),
                with_snapshot: false,
                with_data: watched.with_data,
            }));
        }
        let is_short = !self.is_live || self.through < goal;
        if self.watch.is_none() || self.fence.is_some() || !is_short {
            return;
        }
        let retry_at = self.fenced_at.plus_millis(READ_AGAIN_MS);
        if !resumes && look.now < retry_at {
            return look.again_at(retry_at);
        }
        self.fence = Some(look.read_position(false));
        self.fenced_at = look.now;
    }

    /// Ends the kernel's watch. The replies of the session share its stream, so the relay cannot leave events unread.
    pub(super) fn pause(&mut self, look: &mut Look<'_>) {
        if let Some(watch) = self.watch {
            look.wire.send(look.outbox, ClientFrame::Unwatch { watch });
        }
        self.interrupt();
    }

    pub(super) fn interrupt(&mut self) {
        self.watch = None;
        self.fence = None;
        self.is_live = false;
        self.bytes -= size(&std::mem::take(&mut self.partial));
    }

    /// Returns the transactions up to `limit`, until `budget` is used up.
    pub(super) fn portion(&self, limit: Zxid, budget: &mut usize) -> Portion {
        let mut portion = Portion {
            transactions: Vec::new(),
            at: self.base,
            is_behind: true,
        };
        for next in self.transactions.iter().take_while(|it| it.zxid <= limit) {
            if *budget == 0 {
                return portion;
            }
            *budget = budget.saturating_sub(next.bytes);
            portion.transactions.push((next.zxid, next.changes.clone()));
            portion.at = next.zxid;
        }
        portion.at = self.through.min(limit).max(self.base);
        portion.is_behind = !self.is_live;
        portion
    }

    pub(super) fn is_drained(&self) -> bool {
        self.transactions.is_empty()
    }

    pub(super) fn is_within_transaction(&self) -> bool {
        !self.partial.is_empty()
    }

    pub(super) fn handle_events(&mut self, zxid: Zxid, changes: Vec<Change>, is_last: bool) {
        self.bytes += size(&changes);
        self.partial.extend(changes);
        if !is_last {
            return;
        }
        let changes = std::mem::take(&mut self.partial);
        let bytes = size(&changes);
        // The client can have got further through another server.
        if zxid <= self.through {
            self.bytes -= bytes;
        } else {
            self.transactions.push_back(Transaction {
                zxid,
                changes,
                bytes,
            });
        }
        self.handle_progress(zxid);
    }

    pub(super) fn handle_progress(&mut self, zxid: Zxid) {
        self.has_begun = true;
        if self.partial.is_empty() {
            self.through = self.through.max(zxid);
        }
    }

    /// Handles the reply to the fence, which has no zxid if it is a refusal.
    pub(super) fn handle_fence(&mut self, zxid: Option<Zxid>) {
        self.fence = None;
        if let Some(zxid) = zxid {
            self.is_live = true;
            self.handle_progress(zxid);
        }
    }
}
