//! The request that carries a session's life: it states the client's wishes, and waits for news (rule R87).
//!
//! A wish takes *steps*, such as an acquisition and a release. Each is a write of the session, whose number is
//! the wish's *version*. The client gives out the numbers, because the relays of several servers could not agree
//! on them. It also carries each wish's *mark*, so that a relay needs no memory of earlier requests.
//!
//! This file decides when to send the steps and the response. `steps` has the life of one wish, `review` and
//! `repeats` that of all wishes in a request, `renewal` the leases, and `follows` the watches.

mod feed;
mod follows;
mod lookout;
mod mark;
mod pace;
mod page;
mod renewal;
mod repeats;
mod request;
mod review;
mod steps;

use std::collections::BTreeSet;

use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::client::{NotAdmitted, Query};
use folkmoot_proto::session::Revocations;
use folkmoot_proto::{NodePath, ReadId, RequestId, SessionId, Tick, Zxid};

pub(crate) use self::follows::Follows;
pub(crate) use self::lookout::Lookout;
pub(crate) use self::mark::Listed;
pub use self::mark::{Mark, WatchMark};
use self::renewal::{Basis, Renewal};
pub use self::request::{
    Difference, Hold, Membership, News, SnapshotPart, Subject, Synced, WATCHES_MAX, WISHES_MAX,
    WatchNews, Watched, Wish, WishState, Wishes,
};
use self::review::{FirstWishes, Review};
use self::steps::Progress;
use crate::attached::Attached;
use crate::beat::Beat;
use crate::task::Check;
use crate::wire::Wire;
use crate::{Answer, Failure, Outbox, Response, Terms};

/// The versions that one request carries out.
pub const STEPS_MAX: usize = 256;
/// The size of the events and pages after which a response takes no further ones, even on a fast link.
const PORTION_BYTES: usize = 256 * 1024;
/// The same for replies.
const REPLIES_BYTES: usize = 1024 * 1024;
/// The time for which news waits for the other steps and reads of its request, in milliseconds.
const LINGER_MS: u64 = 100;
/// The pause before a read is repeated at a server that lags or is busy.
pub(crate) const READ_AGAIN_MS: u64 = 25;
/// The pause before steps are sent again that the leader has not admitted. It doubles up to [`LINGER_MS`].
const RESEND_MS: u64 = 10;

/// The means of one search for news.
pub(crate) struct Look<'a> {
    now: Tick,
    session: SessionId,
    next_ms: u64,
    wire: &'a mut Wire,
    outbox: &'a mut Outbox,
    /// The time at which there can be news without a further frame.
    again_at: Option<Tick>,
}

impl Look<'_> {
    fn again_at(&mut self, at: Tick) {
        self.again_at = Some(self.again_at.map_or(at, |other| other.min(at)));
    }

    /// Sends a read for the sake of its zxid. Each session may read this node.
    fn read_position(&mut self, linearizable: bool) -> ReadId {
        let path = Revocations::path(self.session);
        self.wire
            .read(self.outbox, linearizable, Query::Exists { path })
    }
}

/// What a search for news has found.
#[derive(Default)]
struct Findings {
    answered: RequestId,
    /// One for each wish of the request.
    wishes: Vec<News>,
    watches: Vec<WatchNews>,
    is_urgent: bool,
}

/// A request while it waits.
#[derive(Debug)]
pub(crate) struct SyncCall {
    request: Wishes,
    /// The places of the wishes with unanswered versions, in the order of these.
    steps: Vec<usize>,
    /// Whether a step can get a grant that the wait of another hold has got before. Without the result of that wait,
    /// the first hold would release the grant, and the other one would then still use it.
    needs_results: bool,
    arrived: Tick,
    renewal: Renewal,
    has_begun: bool,
    /// The steps in a row that have replies, from the first on.
    replied: usize,
    resend_at: Tick,
    refusals: u32,
    /// The stream's count of frames with possible news at the last search.
    searched: Option<u64>,
    search_at: Option<Tick>,
    /// Whether the response waits only for its lease.
    is_due: bool,
    /// Whether a later request has reached this relay. The lookout and the follows then serve that one.
    is_replaced: bool,
    /// The time of the next timeout, once the stream is attached.
    pub(crate) due: Option<Tick>,
}

impl SyncCall {
    pub(crate) fn new(now: Tick, request: Wishes) -> Result<Self, Failure> {
        check_lists(&request)?;
        let wishes = request.wishes.iter().enumerate();
        let unanswered = wishes.filter_map(|(place, wish)| {
            let version = wish.version.filter(|it| *it > request.answered)?;
            Some((version, place))
        });
        let unanswered = BTreeSet::from_iter(unanswered);
        for (expected, (version, _)) in (request.answered.0..).zip(&unanswered) {
            if version.0 - 1 != expected {
                return Err(Failure::Invalid(format!(
                    "the versions after `answered` must follow each other, but {version} comes after \
                     {expected}: give each number to one wish, and send it until it is answered"
                )));
            }
        }
        let subjects = request.wishes.iter().map(|it| &it.subject);
        let holds = subjects.filter(|it| matches!(it, Subject::Hold(_))).count();
        let needs_results = holds > 1 && !unanswered.is_empty();
        let steps = unanswered.into_iter().map(|(_, place)| place);
        Ok(Self {
            steps: steps.take(STEPS_MAX).collect(),
            needs_results,
            renewal: Renewal::new(now, &request)?,
            request,
            arrived: now,
            has_begun: false,
            replied: 0,
            resend_at: now,
            refusals: 0,
            searched: None,
            search_at: None,
            is_due: false,
            is_replaced: false,
            due: None,
        })
    }

    pub(crate) fn beat(&mut self) -> Option<&mut Beat> {
        self.renewal.beat()
    }

    /// Returns the first write whose reply the call needs.
    pub(crate) fn first_needed(&self) -> Option<RequestId> {
        (!self.steps.is_empty()).then(|| self.version(0))
    }

    pub(crate) fn replace(&mut self) {
        self.is_replaced = true;
    }

    /// Handles the refusal of a write that has consumed no number. Returns whether the call fails, so that its
    /// client tries another server.
    pub(crate) fn not_admitted(&mut self, now: Tick, reason: NotAdmitted) -> bool {
        let pause_ms = (RESEND_MS << self.refusals.min(4)).min(LINGER_MS);
        self.resend_at = now.plus_millis(pause_ms);
        self.refusals += 1;
        reason == NotAdmitted::NoLeader && !self.steps.is_empty()
    }

    fn version(&self, step: usize) -> RequestId {
        RequestId(self.request.answered.0 + 1 + step as u64)
    }

    /// Sends what the call needs, and returns its response once that is complete. It fails if a heartbeat has no
    /// acknowledgement after `call_ms`.
    pub(crate) fn advance(
        &mut self,
        now: Tick,
        (attached, outbox): (&mut Attached, &mut Outbox),
        (check, call_ms): (&mut Check, u64),
    ) -> Option<Answer> {
        if !std::mem::replace(&mut self.has_begun, true) {
            self.begin(now, attached, outbox);
        }
        if self.is_out_of_order(attached) && attached.check(outbox, check).is_some() {
            let expected = attached.writes.next();
            return Some(Err(Failure::WrongNumber { expected }));
        }
        self.send_steps(now, attached, outbox);
        let mut fence_at = None;
        if self.lacks_results(attached) {
            let path = Revocations::path(attached.id);
            let wire = &mut attached.wire;
            let read = || wire.read(outbox, false, Query::Exists { path });
            fence_at = attached.writes.fence_results(now, read);
        }

        let next_ms = attached.terms().next_ms;
        let lingers_until = self.arrived.plus_millis(LINGER_MS.min(next_ms));
        let wait_ms = self.request.wait_ms.unwrap_or(next_ms).min(next_ms);
        let waits_until = self.arrived.plus_millis(wait_ms);
        if !self.is_due && self.has_waited(now, (attached, outbox), (lingers_until, waits_until)) {
            self.is_due = true;
            let is_lease_due = self.request.wait_ms.is_none() || waits_until <= now;
            if !self.is_replaced && (is_lease_due || self.renewal.needs_list(&attached.maps)) {
                self.renewal.begin(now);
            }
        }

        let mut times = vec![lingers_until, waits_until, self.resend_at];
        times.extend(self.search_at);
        times.extend(fence_at);
        if let Err(reason) = (self.renewal).advance(now, (attached, outbox), call_ms, &mut times) {
            return Some(Err(reason.into()));
        }
        if self.is_due
            && let Some(basis) = self.renewal.basis(now, attached, &mut times)
        {
            let response = basis.map(|basis| self.respond(now, attached, outbox, basis));
            return Some(response.map_err(Failure::from));
        }
        self.due = times.into_iter().filter(|at| now < *at).min();
        assert!(self.due.is_some(), "{self:?} would wait for ever");
        None
    }

    fn begin(&mut self, now: Tick, attached: &mut Attached, outbox: &mut Outbox) {
        // This heartbeat runs beside the commit of the steps.
        if self.request.wait_ms == Some(0) {
            self.renewal.begin(now);
        }
        let last = attached.writes.last();
        // Another server has passed these steps on, or the client has lost the response.
        let versions = (0..self.steps.len()).map(|step| self.version(step));
        for version in versions.take_while(|it| *it <= last) {
            if let Some(frame) = attached.writes.ask_again(version) {
                attached.wire.send(outbox, frame);
            }
        }
        if self.is_replaced {
            return;
        }
        self.renewal.follow_maps(attached, outbox);
        let paths = review::nodes_to_check(attached.id, &self.request.wishes);
        let mut look = look(
            now,
            (attached.id, attached.timeout_ms),
            &mut attached.wire,
            outbox,
        );
        attached.lookout.retain(&mut look, &paths);
        attached.follows.replace(&mut look, &self.request.watches);
    }

    /// Returns whether the versions do not fit what this stream has seen so far.
    fn is_out_of_order(&self, attached: &Attached) -> bool {
        let writes = &attached.writes;
        let is_gone = |first: RequestId| first <= writes.last() && writes.reply(first).is_none();
        self.request.answered > writes.last() || self.first_needed().is_some_and(is_gone)
    }

    fn send_steps(&mut self, now: Tick, attached: &mut Attached, outbox: &mut Outbox) {
        while self.replied < self.steps.len()
            && attached.writes.reply(self.version(self.replied)).is_some()
        {
            self.replied += 1;
        }
        let mut number = attached.writes.unsent();
        let sent = number.0.checked_sub(self.version(0).0);
        let unsent = sent.and_then(|sent| self.steps.get(usize::try_from(sent).ok()?..));
        let Some(unsent) = unsent.filter(|it| !it.is_empty() && self.resend_at <= now) else {
            return;
        };
        let wishes = &self.request.wishes;
        let first = FirstWishes::new(wishes.iter().map(|it| (it, it.mark.phase)));
        let lines = repeats::Lines::new(wishes.iter().map(|it| (it, &it.mark)));
        for wish in unsent.iter().filter_map(|place| wishes.get(*place)) {
            let is_blocked = first.blocks(wish) || lines.ahead_of(wish, &wish.mark).is_some();
            let write = Progress::new(wish, is_blocked, self.request.clock_ms).write();
            let acknowledged = match mutation::is_on(Mutation::StepAcknowledgesUnseen) {
                true => RequestId(number.0 - 1),
                false => self.request.answered,
            };
            let frame = attached.writes.send(number, acknowledged, write);
            attached.wire.send(outbox, frame);
            number = number.next();
        }
    }

    /// Returns whether the call has news, or has waited for long enough.
    fn has_waited(
        &mut self,
        now: Tick,
        (attached, outbox): (&mut Attached, &mut Outbox),
        (lingers_until, waits_until): (Tick, Tick),
    ) -> bool {
        if self.is_replaced {
            return true;
        }
        let may_linger = now < lingers_until;
        if may_linger && self.expects_more(attached) {
            return false;
        }
        let is_stirred =
            self.searched != Some(attached.stirs) || self.search_at.is_some_and(|at| at <= now);
        let has_news = is_stirred && self.search(now, attached, outbox).is_urgent;
        // The search can have sent reads, whose replies belong into the same response.
        if may_linger && self.expects_more(attached) {
            self.searched = None;
            return false;
        }
        // The client has sent a later request to another server.
        let is_overtaken = attached.writes.next() > self.version(self.steps.len());
        has_news || self.renewal.needs_list(&attached.maps) || is_overtaken || waits_until <= now
    }

    fn lacks_results(&self, attached: &Attached) -> bool {
        self.needs_results && !attached.writes.has_all_results()
    }

    /// Returns whether replies to steps or reads are on their way.
    fn expects_more(&self, attached: &Attached) -> bool {
        // The replies so far can be the reason why the leader admits no further step (rule R10).
        let is_stalled = self.refusals > 0 && self.replied > 0;
        let expects_replies = self.replied < self.steps.len() && !is_stalled;
        let is_reading = attached.lookout.is_reading() || attached.follows.is_reading();
        expects_replies || is_reading || self.lacks_results(attached)
    }

    fn search(&mut self, now: Tick, attached: &mut Attached, outbox: &mut Outbox) -> Findings {
        let mut bytes = 0;
        let fits = |step: &usize| {
            let has_room = bytes < REPLIES_BYTES;
            bytes += attached.writes.reply_bytes(self.version(*step));
            has_room
        };
        let count = match self.lacks_results(attached) {
            true => 0,
            false => (0..self.replied).take_while(fits).count(),
        };
        let answered = RequestId(self.request.answered.0 + count as u64);
        let mut look = look(
            now,
            (attached.id, attached.timeout_ms),
            &mut attached.wire,
            outbox,
        );
        let mut review = Review {
            writes: &attached.writes,
            lookout: &mut attached.lookout,
            answered: (self.request.answered, answered),
            clock_ms: self.request.clock_ms + now.millis_since(self.arrived),
        };
        let (wishes, is_urgent) = review.news(&mut look, &self.request.wishes);
        let watches = attached
            .follows
            .news(&mut look, &self.request.watches, self.request.seen);
        self.searched = Some(attached.stirs);
        self.search_at = look.again_at;
        let mut pairs = self.request.watches.iter().zip(&watches);
        Findings {
            answered,
            is_urgent: is_urgent || count > 0 || pairs.any(|(it, news)| is_news(it, news)),
            wishes,
            watches,
        }
    }

    fn respond(
        &mut self,
        now: Tick,
        attached: &mut Attached,
        outbox: &mut Outbox,
        basis: Basis,
    ) -> Response {
        let mut findings = match self.is_replaced {
            true => Findings {
                answered: self.request.answered,
                ..Findings::default()
            },
            false => self.search(now, attached, outbox),
        };
        if !self.is_replaced {
            attached.follows.responded(now);
        }
        let (mut terms, seen) = (self.renewal).lease(now, attached, basis, &mut findings.wishes);
        if self.is_replaced {
            // A copy can have replaced the request. Its client still needs the leases of its partitions.
            terms.next_ms = 0;
        }
        let seen = self.request.seen.unwrap_or_default().max(seen);
        let versions = self.request.answered.0 + 1..=findings.answered.0;
        let replies = versions.filter_map(|it| attached.writes.reply(RequestId(it)));
        let results = findings.wishes.iter().filter_map(|it| it.result.as_ref());
        let zxids = replies.map(|it| it.0).chain(results.map(|it| it.0));
        let seen = zxids.fold(seen, Zxid::max);
        let pairs = self.request.wishes.iter().zip(findings.wishes);
        let wishes = pairs.filter(|(wish, news)| {
            let has_facts =
                news.result.is_some() || news.partitions.is_some() || news.refusal.is_some();
            has_facts || news.needs_version || news.is_forgotten || news.mark != wish.mark
        });
        Response::Synced(Box::new(Synced {
            terms,
            answered: findings.answered,
            seen,
            wishes: wishes.map(|(_, news)| news).collect(),
            watches: findings.watches,
        }))
    }
}

fn look<'a>(
    now: Tick,
    (session, timeout_ms): (SessionId, u32),
    wire: &'a mut Wire,
    outbox: &'a mut Outbox,
) -> Look<'a> {
    Look {
        now,
        session,
        next_ms: Terms::for_timeout(timeout_ms).next_ms,
        wire,
        outbox,
        again_at: None,
    }
}

/// Returns whether the entry of a watch is a reason to respond. Mere progress is none.
fn is_news(watched: &Watched, news: &WatchNews) -> bool {
    let has_content = news.snapshot.is_some() || !news.transactions.is_empty();
    let has_caught_up = watched.mark.is_behind() && !news.mark.is_behind();
    let is_next_stage = std::mem::discriminant(&watched.mark) != std::mem::discriminant(&news.mark);
    has_content || has_caught_up || is_next_stage || news.end.is_some()
}

fn check_lists(request: &Wishes) -> Result<(), Failure> {
    let Wishes {
        wishes, watches, ..
    } = request;
    let invalid = |text: String| Err(Failure::Invalid(text));
    if wishes.len() > WISHES_MAX || watches.len() > WATCHES_MAX {
        return invalid(format!(
            "a request can have at most {WISHES_MAX} wishes and {WATCHES_MAX} watches: send the highest versions later, and list holds in turns"
        ));
    }
    let wish_ids = BTreeSet::from_iter(wishes.iter().map(|it| it.id));
    let watch_ids = BTreeSet::from_iter(watches.iter().map(|it| it.id));
    if wish_ids.len() < wishes.len() || watch_ids.len() < watches.len() {
        return invalid("two wishes or two watches have the same id: give each its own".to_owned());
    }
    if request.answered > crate::session::LAST_ID_MAX {
        return invalid("`answered` is too high: send that of the last response".to_owned());
    }
    for watched in watches {
        if matches!(&watched.mark, WatchMark::Paging { after, .. } if NodePath::check(after).is_err())
        {
            let id = watched.id;
            return invalid(format!(
                "the mark of watch {id} is invalid: send it unchanged"
            ));
        }
    }
    Ok(())
}
