//! The watches of a session's client.
//!
//! The pages of a snapshot have different zxids. The changes between the first and the latest one follow them,
//! and have whole values, so the client's copy is then exact.

use std::collections::BTreeMap;

use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::client::{Change, ClientFrame, ReadOutcome, ReadRefusal, WatchEnd};
use folkmoot_proto::{NodePath, ReadId, WatchId, Zxid};

use super::feed::Feed;
use super::page::{Found, Page};
use super::{Look, PORTION_BYTES, SnapshotPart, WatchMark, WatchNews, Watched};

/// The pages that are read at once.
const PAGE_READS_MAX: usize = 32;
/// Beyond this size of all pages and events, no page is read, and each feed pauses after one transaction.
const BYTES_MAX: usize = 16 * PORTION_BYTES;

#[derive(Debug)]
struct Follow {
    /// The request for the watch, without its mark.
    watched: Watched,
    page: Page,
    feed: Feed,
}

#[derive(Debug, Default)]
pub(crate) struct Follows {
    all: BTreeMap<u64, Follow>,
    /// The watches of the kernel and the reads without a reply, each with the id of its follow.
    watches: BTreeMap<WatchId, u64>,
    reads: BTreeMap<ReadId, u64>,
    page_reads: usize,
    bytes: usize,
    /// Counts the requests. It chooses the watch that comes first, so that a busy one cannot use up each response.
    turn: usize,
}

fn without_mark(watched: &Watched) -> Watched {
    Watched {
        mark: WatchMark::New,
        ..watched.clone()
    }
}

impl Follows {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn is_reading(&self) -> bool {
        !self.reads.is_empty()
    }

    /// Follows exactly the watches of a new request.
    pub(super) fn replace(&mut self, look: &mut Look<'_>, listed: &[Watched]) {
        self.turn = self.turn.wrapping_add(1);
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
        self.page_reads -= usize::from(follow.page.read.is_some());
        self.bytes -= follow.page.bytes + follow.feed.bytes;
        let result = change(follow);
        self.watches.extend(follow.feed.watch.map(|it| (it, id)));
        self.reads.extend(follow.reads().map(|read| (read, id)));
        self.page_reads += usize::from(follow.page.read.is_some());
        self.bytes += follow.page.bytes + follow.feed.bytes;
        Some(result)
    }

    /// Sends what the watches need, and returns the news of each.
    pub(super) fn news(&mut self, look: &mut Look<'_>, listed: &[Watched]) -> Vec<WatchNews> {
        let mut budget = PORTION_BYTES;
        let (late, early) = listed.split_at(self.turn % listed.len().max(1));
        let mut all = Vec::new();
        for watched in early.iter().chain(late) {
            let may_read = self.page_reads < PAGE_READS_MAX && self.bytes < BYTES_MAX;
            let news = |it: &mut Follow| it.news(look, &watched.mark, may_read, &mut budget);
            all.extend(self.change(watched.id, news));
        }
        all.rotate_right(late.len());
        all
    }

    /// Returns whether the read is one of a follow.
    pub(crate) fn handle_read(
        &mut self,
        (id, zxid): (ReadId, Zxid),
        result: &Result<ReadOutcome, ReadRefusal>,
    ) -> bool {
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
            it.feed.handle_events(zxid, changes, is_last);
            let is_full = is_crowded || it.feed.bytes >= 2 * PORTION_BYTES;
            (is_last && is_full).then(|| {
                it.feed.interrupt();
                ClientFrame::Unwatch { watch }
            })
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
        may_read: bool,
        budget: &mut usize,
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
                if let Some(found) = self.found(look, may_read, false, &mut news) {
                    self.begin(look, found.zxid, budget, &mut news);
                }
            }
            WatchMark::New | WatchMark::Reset | WatchMark::Paging { .. } => {
                self.feed.pause(look);
                self.feed = Feed::default();
                let found = self.found(look, may_read, true, &mut news);
                if let Some(found) = found.filter(|_| *budget > 0) {
                    *budget = budget.saturating_sub(self.page.bytes);
                    self.next_page(found, &mut news);
                }
            }
            WatchMark::Mending { at, latest } => self.mend(look, (at, latest), budget, &mut news),
            WatchMark::Following { at, .. } => self.follow(look, at, budget, &mut news),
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
        budget: &mut usize,
        news: &mut WatchNews,
    ) {
        let from = self.watched.from.unwrap_or(present);
        // Such a zxid is one of another cluster, and would hide events.
        if from > present {
            return self.fail(WatchEnd::Compacted { floor: present }, news);
        }
        self.follow(look, from, budget, news);
        // The client learns of a refusal before it considers the watch as begun.
        if !self.feed.has_begun && news.mark != WatchMark::Reset {
            news.mark = WatchMark::New;
        }
    }

    fn next_page(&self, Found { zxid, is_last }: Found, news: &mut WatchNews) {
        let (first, latest) = match news.mark {
            WatchMark::Paging { first, latest, .. } => (first, latest.max(zxid)),
            _ => (zxid, zxid),
        };
        let is_exact = first == latest || mutation::is_on(Mutation::PagesSkipChanges);
        let rest = self.page.nodes.last().filter(|_| !is_last);
        news.snapshot = Some(SnapshotPart {
            is_first: !matches!(news.mark, WatchMark::Paging { .. }),
            is_last: rest.is_none() && is_exact,
            nodes: self.page.nodes.clone(),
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
        budget: &mut usize,
        news: &mut WatchNews,
    ) {
        self.feed.follow(look, &self.watched, at, latest);
        let portion = self.feed.portion(latest, budget);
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

    fn follow(&mut self, look: &mut Look<'_>, at: Zxid, budget: &mut usize, news: &mut WatchNews) {
        self.feed.follow(look, &self.watched, at, at);
        let portion = self.feed.portion(Zxid(u64::MAX), budget);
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
