//! Listings of children, sent in pages that all reflect the same zxid.

use std::collections::BTreeMap;

use folkmoot_proto::access::{Denial, Team};
use folkmoot_proto::client::{ReadOutcome, ReadRefusal, ServerFrame, Stat};
use folkmoot_proto::limits::CHUNK_BYTES_MAX;
use folkmoot_proto::{NodePath, ReadId, Tick, Zxid};

use crate::execution::StreamId;
use crate::execution::context::Context;
use crate::state::{Span, State, View, ViewId};

/// Names in one page: as many names of 16 bytes as fit into a chunk.
const PAGE_NAMES_MAX: usize = CHUNK_BYTES_MAX / 16;
/// The bytes that a frame contains for each name, in addition to the name.
const NAME_ENVELOPE_BYTES: usize = 8;
/// The time after which a listing ends if the client does not request its next page, in
/// milliseconds. Views are limited in number, and each keeps old values in memory.
const IDLE_MS_MAX: u64 = 10_000;

/// Listings that have further pages.
#[derive(Debug, Default)]
pub(super) struct Listings {
    open: BTreeMap<(StreamId, ReadId), Listing>,
}

#[derive(Debug)]
struct Listing {
    path: String,
    view: ViewId,
    zxid: Zxid,
    stat: Stat,
    /// The number of names that can follow.
    left: usize,
    asked_at: Tick,
}

impl Listings {
    /// Returns the first page of a listing. If more pages follow, the listing keeps a view open.
    pub(super) fn list(
        &mut self,
        cx: &mut Context,
        (stream, read): (StreamId, ReadId),
        team: Option<&Team>,
        path: &NodePath,
        after: Option<String>,
        limit: u32,
    ) -> Result<ReadOutcome, ReadRefusal> {
        let Some(node) = cx.state().node(path.as_str()) else {
            return Err(ReadRefusal::NoNode {
                path: path.to_string(),
            });
        };
        let stat = node.stat;
        let limit = match usize::try_from(limit) {
            Ok(0) | Err(_) => usize::MAX,
            Ok(limit) => limit,
        };
        let needs_pages = after.is_none() && limit.min(stat.num_children as usize) > PAGE_NAMES_MAX;
        if !needs_pages {
            let wanted = limit.min(PAGE_NAMES_MAX + 1);
            let mut copied = 0;
            let has_room = |name: &&str| {
                let before = copied;
                copied += name.len();
                before <= CHUNK_BYTES_MAX
            };
            let names = cx.state().child_names(path.as_str(), after.as_deref());
            let names = names.take(wanted).take_while(has_room);
            let names: Vec<_> = names.map(str::to_owned).collect();
            if names.len() <= PAGE_NAMES_MAX && bytes_of(&names) <= CHUNK_BYTES_MAX {
                let more = false;
                return Ok(ReadOutcome::Children { names, stat, more });
            }
            cx.search_bytes += size_of_val(names.as_slice()) + bytes_of(&names);
        }
        let span = Span::ChildrenAfter(path.to_string(), after);
        let view = cx.state_mut().open_view_for(team, span);
        let view = view.map_err(|_| ReadRefusal::TooManyViews)?;
        let listing = Listing {
            path: path.to_string(),
            view,
            zxid: cx.state().zxid(),
            stat,
            left: limit,
            asked_at: cx.tick(),
        };
        if let Some(older) = self.open.remove(&(stream, read)) {
            cx.state_mut().close_view(older.view);
        }
        Ok(self.page(cx, (stream, read), listing))
    }

    /// Sends the next page of a listing, if there is such a listing.
    pub(super) fn send_more(&mut self, cx: &mut Context, stream: StreamId, id: ReadId) {
        if let Some(listing) = self.open.remove(&(stream, id)) {
            let zxid = listing.zxid;
            let result = Ok(self.page(cx, (stream, id), listing));
            cx.send_frame(stream, ServerFrame::ReadReply { id, zxid, result });
        }
    }

    /// Ends a listing whose next page would overtake events (rule R28). The client repeats its read,
    /// which waits for the watches without keeping a view.
    pub(super) fn repeat(&mut self, cx: &mut Context, stream: StreamId, id: ReadId) {
        if let Some(listing) = self.open.remove(&(stream, id)) {
            cx.state_mut().close_view(listing.view);
            cx.send_read(stream, id, Err(ReadRefusal::BehindWatch));
        }
    }

    /// Reads the next page, and keeps the listing if more follow.
    fn page(
        &mut self,
        cx: &mut Context,
        key: (StreamId, ReadId),
        mut listing: Listing,
    ) -> ReadOutcome {
        let mut names = Vec::new();
        let mut bytes = 0;
        let at_end = cx
            .state_mut()
            .read_view_nodes(listing.view, &mut |path, _| {
                let name = path.rsplit('/').next().unwrap_or_default().to_owned();
                bytes += name.len() + NAME_ENVELOPE_BYTES;
                names.push(name);
                let has_room = bytes < CHUNK_BYTES_MAX && names.len() < PAGE_NAMES_MAX;
                has_room && names.len() < listing.left
            });
        listing.left -= names.len();
        listing.asked_at = cx.tick();
        let stat = listing.stat;
        let more = !at_end && listing.left > 0;
        if more {
            self.open.insert(key, listing);
        } else {
            cx.state_mut().close_view(listing.view);
        }
        ReadOutcome::Children { names, stat, more }
    }

    /// Ends the listings of a stream that ended.
    pub(super) fn forget(&mut self, cx: &mut Context, stream: StreamId) {
        self.end_where(cx, |other, _| other == stream);
    }

    /// Refuses the rest of the listings that have lost their right.
    pub(super) fn end_denied(
        &mut self,
        cx: &mut Context,
        denial: impl Fn(&State, StreamId, &str) -> Option<Denial>,
    ) {
        self.open.retain(|&(stream, id), listing| {
            let Some(denial) = denial(cx.state(), stream, &listing.path) else {
                return true;
            };
            cx.state_mut().close_view(listing.view);
            cx.send_read(stream, id, Err(denial.into()));
            false
        });
    }

    /// Refuses the rest of the listing that has this view, if there is one.
    pub(super) fn end_view(&mut self, cx: &mut Context, view: ViewId) {
        for ((stream, id), _) in self.open.extract_if(.., |_, listing| listing.view == view) {
            cx.state_mut().close_view(view);
            cx.send_read(stream, id, Err(ReadRefusal::TooManyViews));
        }
    }

    /// Ends listings whose next page has not been requested for too long.
    pub(super) fn end_idle(&mut self, cx: &mut Context) {
        let now = cx.tick();
        self.end_where(cx, |_, listing| {
            now.millis_since(listing.asked_at) > IDLE_MS_MAX
        });
    }

    fn end_where(&mut self, cx: &mut Context, which: impl Fn(StreamId, &Listing) -> bool) {
        let ended = self
            .open
            .extract_if(.., |(stream, _), listing| which(*stream, listing));
        for (_, listing) in ended.collect::<Vec<_>>() {
            cx.state_mut().close_view(listing.view);
        }
    }
}

fn bytes_of(names: &[String]) -> usize {
    names
        .iter()
        .map(|name| name.len() + NAME_ENVELOPE_BYTES)
        .sum()
}
