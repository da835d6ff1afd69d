//! The watches of a session's client.
//!
//! The pages of a snapshot have different zxids. The changes between the first and the latest one follow them,
//! and have whole values, so the client's copy is then exact.

use std::collections::BTreeMap;

use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::client::{Change, ClientFrame, ReadOutcome, ReadRefusal, WatchEnd};
use folkmoot_proto::{NodePath, ReadId, Tick, WatchId, Zxid};

use super::feed::Feed;
use super::pace::Pace;
use super::page::{Found, Page};
use super::{Look, PORTION_BYTES, READ_AGAIN_MS, SnapshotPart, WatchMark, WatchNews, Watched};

/// The pages that are read at once, together with the feeds that catch up.
const READS_MAX: usize = 32;
/// Beyond this size of all pages and events, a feed pauses in place of taking a transaction. Feeds resume, and
/// pages are read, below half of it.
const BYTES_MAX: usize = 16 * PORTION_BYTES;

#[derive(Debug)]
struct Follow {
    /// The request for the watch, without its mark.
    watched: Watched,
    page: Page,
    feed: Feed,
}

/// What the next watch of a request may use.
struct Allowance {
    /// Whether it may read a page, or catch up.
    may_read: bool,
    /// The room that is left in the response.
    bytes: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Follows {
    all: BTreeMap<u64, Follow>,
    /// The watches of the kernel and the reads without a reply, each with the id of its follow.
    watches: BTreeMap<WatchId, u64>,
    reads: BTreeMap<ReadId, u64>,
    bytes: usize,
    /// The size of the paths in the last request's watches, which stay after its response.
    path_bytes: usize,
    /// The first watch for which the last response had no room, and the one that comes first in the present one.
    /// A busy watch would otherwise use up each response.
    starved: Option<u64>,
    first: Option<u64>,
    pace: Pace,
    /// Whether the last news have used up the room in their response.
    is_response_full: bool,
    /// The last transaction that this server is known to have applied.
    applied: Zxid,
    /// The read that finds that out, and the time of the last one.
    probe: Option<ReadId>,
    probed_at: Option<Tick>,
}

fn without_mark(watched: &Watched) -> Watched {
    Watched {
        mark: WatchMark::New,
        ..watched.clone()
    }
}

fn path_bytes(watched: &Watched) -> usize {
    match &watched.mark {
        WatchMark::Paging { after, .. } => watched.path.len() + after.len(),
        _ => watched.path.len(),
    }
}

impl Follows {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes + self.path_bytes
    }

    pub(super) fn is_reading(&self) -> bool {
        !self.reads.is_empty() || self.probe.is_some()
    }

    /// Follows exactly the watches of a new request.
    pub(super) fn replace(&mut self, look: &mut Look<'_>, listed: &[Watched]) {
        self.first = self.starved.take();
        self.pace.arrived(look.now, look.next_ms);
        self.path_bytes = listed.iter().map(path_bytes).sum();
        let listed = BTreeMap::from_iter(listed.iter().map(|it| (it.id, without_mark(it))));
        let is_gone = |(id, it): &(&u64, &Follow)| listed.get(id) != Some(&it.watched);
        for id in Vec::from_iter(self.all.iter().filter(is_gone).map(|(id, _)| *id)) {
            self.change(id, |it| {
                it.feed.pause(look);
                it.feed = Feed::default();
                it.page = Page::default();
            });
            self.all.remove(&id);
        }
        for (id, watched) in listed {
            self.all.entry(id).or_insert_with(|| Follow {
                watched,
                page: Page::default(),
                feed: Feed::default(),
            });
        }
    }

    /// Changes a follow, and updates the books.
    fn change<T>(&mut self, id: u64, change: impl FnOnce(&mut Follow) -> T) -> Option<T> {
        let follow = self.all.get_mut(&id)?;
        if let Some(watch) = follow.feed.watch {
            self.watches.remove(&watch);
        }
        for read in follow.reads() {
            self.reads.remove(&read);
        }
        self.bytes -= follow.page.bytes + follow.feed.bytes;
        let result = change(follow);
        self.watches.extend(follow.feed.watch.map(|it| (it, id)));
        self.reads.extend(follow.reads().map(|read| (read, id)));
        self.bytes += follow.page.bytes + follow.feed.bytes;
        Some(result)
    }

    /// Sends what the watches need, and returns the news of each. The client has `seen` that transaction.
    pub(super) fn news(
        &mut self,
        look: &mut Look<'_>,
        listed: &[Watched],
        seen: Option<Zxid>,
    ) -> Vec<WatchNews> {
        let lags = !listed.is_empty() && Some(self.applied) < seen;
        if lags {
            self.probe(look);
        }
        let first = listed.iter().position(|it| Some(it.id) == self.first);
        let (late, early) = listed.split_at(first.unwrap_or(0));
        let mut allowance = Allowance {
            may_read: true,
            bytes: self.pace.bytes,
        };
        let mut all = Vec::new();
        self.starved = None;
        let was_full = self.bytes >= BYTES_MAX / 2;
        for watched in early.iter().chain(late) {
            if allowance.bytes == 0 {
                self.starved.get_or_insert(watched.id);
            }
            allowance.may_read = self.reads.len() < READS_MAX && self.bytes < BYTES_MAX / 2;
            let news = |it: &mut Follow| it.news(look, &watched.mark, &mut allowance);
            all.extend(self.change(watched.id, news));
        }
        self.is_response_full = allowance.bytes == 0;
        // The client has confirmed enough events for the watches that have found no room.
        if was_full && self.bytes < BYTES_MAX / 2 {
            look.again_at(look.now.plus_millis(1));
        }
        for news in &mut all {
            if let WatchMark::Following { is_behind, .. } = &mut news.mark {
                *is_behind |= lags;
            }
        }
        all.rotate_right(late.len());
        all
    }

    pub(super) fn responded(&mut self, now: Tick) {
        self.pace.responded(now, self.is_response_full);
    }

    fn probe(&mut self, look: &mut Look<'_>) {
        match self.probed_at.map(|at| at.plus_millis(READ_AGAIN_MS)) {
            _ if self.probe.is_some() => {}
            Some(at) if look.now < at => look.again_at(at),
            _ => {
                self.probe = Some(look.read_position(false));
                self.probed_at = Some(look.now);
            }
        }
    }

    /// Handles the zxid of any reply. The events up to it have arrived before (rule R28).
    pub(crate) fn handle_applied(&mut self, zxid: Zxid) {
        if zxid > self.applied {
            self.applied = zxid;
            self.probed_at = None;
        }
    }

    /// Returns whether the read is one of a follow.
    pub(crate) fn handle_read(
        &mut self,
        (id, zxid): (ReadId, Zxid),
        result: &Result<ReadOutcome, ReadRefusal>,
    ) -> bool {
        if self.probe.take_if(|it| *it == id).is_some() {
            return true;
        }
        let handle = |it: &mut Follow| match it.feed.fence == Some(id) {
            true => it.feed.handle_fence(result.is_ok().then_some(zxid)),
            false => it.page.handle_read(zxid, result, it.watched.with_data),
        };
        let follow = self.reads.get(&id).copied();
        follow.and_then(|it| self.change(it, handle)).is_some()
    }

    /// Keeps events. Returns the frame that ends their watch, if there is no room for further ones.
    pub(crate) fn handle_events(
        &mut self,
        (watch, zxid): (WatchId, Zxid),
        changes: Vec<Change>,
        is_last: bool,
    ) -> Option<ClientFrame> {
        let is_crowded = self.bytes >= BYTES_MAX;
        self.change(*self.watches.get(&watch)?, |it| {
            let is_full = is_crowded || it.feed.bytes >= 2 * PORTION_BYTES;
            // The server's history keeps the transaction, and a feed that resumes begins with it.
            if is_full && !it.feed.is_within_transaction() {
                it.feed.interrupt();
                return Some(ClientFrame::Unwatch { watch });
            }
            it.feed.handle_events(zxid, changes, is_last);
            None
        })?
    }

    pub(crate) fn handle_progress(&mut self, watch: WatchId, zxid: Zxid) {
        if let Some(follow) = self.watches.get(&watch).and_then(|id| self.all.get_mut(id)) {
            follow.feed.handle_progress(zxid);
        }
    }

    pub(crate) fn handle_end(&mut self, watch: WatchId, reason: WatchEnd) {
        let Some(id) = self.watches.get(&watch).copied() else {
            return;
        };
        self.change(id, |it| {
            it.feed.interrupt();
            if !matches!(reason, WatchEnd::TooSlow { .. } | WatchEnd::SessionEnded) {
                it.feed.end = Some(reason);
            }
        });
    }
}

impl Follow {
    fn reads(&self) -> impl Iterator<Item = ReadId> + use<> {
        self.page.read.into_iter().chain(self.feed.fence)
    }

    fn news(
        &mut self,
        look: &mut Look<'_>,
        mark: &WatchMark,
        allowance: &mut Allowance,
    ) -> WatchNews {
        let mut news = WatchNews {
            id: self.watched.id,
            mark: mark.clone(),
            snapshot: None,
            transactions: Vec::new(),
            end: None,
        };
        if let Err(error) = NodePath::check(&self.watched.path) {
            news.end = Some(WatchEnd::BadPath { error });
            return news;
        }
        if self.page.mark != *mark {
            self.page = Page::new(mark.clone());
        }
        let has_snapshot = self.watched.with_snapshot && self.watched.from.is_none();
        match *mark {
            WatchMark::New if !has_snapshot => {
                if let Some(found) = self.found(look, allowance.may_read, false, &mut news) {
                    self.begin(look, found.zxid, allowance, &mut news);
                }
            }
            WatchMark::New | WatchMark::Reset | WatchMark::Paging { .. } => {
                self.feed.pause(look);
                self.feed = Feed::default();
                let found = self.found(look, allowance.may_read, true, &mut news);
                if let Some(found) = found.filter(|_| allowance.bytes > 0) {
                    self.next_page(found, &mut allowance.bytes, &mut news);
                }
            }
            WatchMark::Mending { at, latest } => {
                self.mend(look, (at, latest), allowance, &mut news)
            }
            WatchMark::Following { at, .. } => self.follow(look, at, allowance, &mut news),
        }
        news
    }

    /// Returns the page once it is read.
    fn found(
        &mut self,
        look: &mut Look<'_>,
        may_read: bool,
        with_nodes: bool,
        news: &mut WatchNews,
    ) -> Option<Found> {
        match &self.page.outcome {
            Some(Ok(found)) => return Some(*found),
            Some(Err(end)) => news.end = Some(end.clone()),
            None if may_read && self.page.read.is_none() => {
                self.page.read(look, &self.watched, with_nodes);
            }
            None => {}
        }
        None
    }

    /// Begins a watch without a snapshot. `present` is the cluster's last transaction.
    fn begin(
        &mut self,
        look: &mut Look<'_>,
        present: Zxid,
        allowance: &mut Allowance,
        news: &mut WatchNews,
    ) {
        let from = self.watched.from.unwrap_or(present);
        // Such a zxid is one of another cluster, and would hide events.
        if from > present {
            return self.fail(WatchEnd::Compacted { floor: present }, news);
        }
        self.follow(look, from, allowance, news);
        // The client learns of a refusal before it considers the watch as begun.
        if !self.feed.has_begun && news.mark != WatchMark::Reset {
            news.mark = WatchMark::New;
        }
    }

    fn next_page(&self, Found { zxid, is_last }: Found, room: &mut usize, news: &mut WatchNews) {
        let nodes = self.page.take(room);
        let is_last = is_last && nodes.len() == self.page.nodes.len();
        let (first, latest) = match news.mark {
            WatchMark::Paging { first, latest, .. } => (first, latest.max(zxid)),
            _ => (zxid, zxid),
        };
        let is_exact = first == latest || mutation::is_on(Mutation::PagesSkipChanges);
        let rest = nodes.last().filter(|_| !is_last);
        news.snapshot = Some(SnapshotPart {
            is_first: !matches!(news.mark, WatchMark::Paging { .. }),
            is_last: rest.is_none() && is_exact,
            nodes: nodes.to_vec(),
            changes: Vec::new(),
        });
        news.mark = match rest {
            Some(node) => WatchMark::Paging {
                after: node.path.clone(),
                first,
                latest,
            },
            None if is_exact => WatchMark::Following {
                at: latest,
                is_behind: true,
            },
            None => WatchMark::Mending { at: first, latest },
        };
    }

    fn mend(
        &mut self,
        look: &mut Look<'_>,
        (at, latest): (Zxid, Zxid),
        allowance: &mut Allowance,
        news: &mut WatchNews,
    ) {
        self.feed.confirm(look, at);
        if allowance.may_read {
            self.feed.run(look, &self.watched, latest);
        }
        let portion = self.feed.portion(latest, &mut allowance.bytes);
        let is_last = portion.at >= latest;
        let changes = Vec::from_iter(portion.transactions.into_iter().flat_map(|(_, it)| it));
        if !is_last && changes.is_empty() {
            return self.fail_if_ended(news);
        }
        let at = portion.at;
        news.snapshot = Some(SnapshotPart {
            is_last,
            changes,
            ..SnapshotPart::default()
        });
        news.mark = match is_last {
            true => WatchMark::Following {
                at,
                is_behind: true,
            },
            false => WatchMark::Mending { at, latest },
        };
    }

    fn follow(
        &mut self,
        look: &mut Look<'_>,
        at: Zxid,
        allowance: &mut Allowance,
        news: &mut WatchNews,
    ) {
        self.feed.confirm(look, at);
        if allowance.may_read {
            self.feed.run(look, &self.watched, at);
        }
        let portion = self.feed.portion(Zxid(u64::MAX), &mut allowance.bytes);
        news.transactions = portion.transactions;
        news.mark = WatchMark::Following {
            at: portion.at,
            is_behind: portion.is_behind,
        };
        self.fail_if_ended(news);
    }

    fn fail_if_ended(&self, news: &mut WatchNews) {
        if let Some(end) = self.feed.end.clone().filter(|_| self.feed.is_drained()) {
            self.fail(end, news);
        }
    }

    fn fail(&self, end: WatchEnd, news: &mut WatchNews) {
        match end {
            WatchEnd::Compacted { .. } if self.watched.with_snapshot => {
                news.mark = WatchMark::Reset
            }
            end => news.end = Some(end),
        }
    }
}
