//! Refused control requests, on their way into the audit log (rule R57).
//!
//! Each team has a rate for each operation. So a flood neither fills the log, nor hides the refusals
//! of another team or of another kind.

use std::collections::BTreeMap;

use folkmoot_proto::access::Team;
use folkmoot_proto::intent::{Announcement, Refused, UNPROVED};
use folkmoot_proto::peer::LeaderMessage;
use folkmoot_proto::{ServerId, Tick};

use crate::execution::context::Context;
use crate::fairness::TokenBucket;
use crate::mutation::{self, Mutation};
use crate::state::{LEVEL_OF_AUDITED_RIGHTS, View};

/// The number of lines that a team gets at once for one operation.
const BURST: u64 = 10;
/// The time in which it gets one more, in nanoseconds.
const LINE_NANOS: u64 = 10_000_000_000;
/// The time after which a message to the leader counts as lost, in milliseconds.
const REPEAT_MS: u64 = 10_000;

type Refusal = Box<(Announcement, Refused)>;

/// The recent refusals of this server, by team and operation.
#[derive(Clone, Debug, Default)]
pub(in crate::execution::frontend) struct Refusals(BTreeMap<(Option<Team>, String), Recent>);

#[derive(Clone, Debug, Default)]
struct Recent {
    lines: TokenBucket,
    /// The refusals whose lines are not applied yet, each with the time of its next message.
    unconfirmed: Vec<(Refusal, Tick)>,
    /// The last refusal beyond the rate. It counts those before it.
    held: Option<Refusal>,
}

impl Refusals {
    /// Logs a refusal, or counts it. Without an access document, it takes only failed logins.
    pub(in crate::execution::frontend) fn add(
        &mut self,
        cx: &mut Context,
        leader: Option<ServerId>,
        request: Announcement,
        mut refused: Refused,
    ) {
        let (access, identity) = (cx.state().access(), &request.credential.identity);
        let is_wanted = access.is_some() || identity == UNPROVED;
        if !is_wanted || cx.state().feature_level() < LEVEL_OF_AUDITED_RIGHTS {
            return;
        }
        let team = access.and_then(|access| access.identity_team(identity));
        let team = team.filter(|_| !mutation::is_on(Mutation::RefusalsShareRate));
        let recent = self
            .0
            .entry((team, request.intent.operation.clone()))
            .or_default();
        refused.unlogged += recent.held.take().map_or(0, |held| held.1.unlogged + 1);
        recent.held = Some(Box::new((request, refused)));
        recent.send_due(cx, leader);
    }

    pub(in crate::execution::frontend) fn send_due(
        &mut self,
        cx: &mut Context,
        leader: Option<ServerId>,
    ) {
        self.0.retain(|_, recent| {
            recent.send_due(cx, leader);
            recent.is_waiting() || recent.lines.full_at() > cx.tick()
        });
    }

    /// Handles an applied announcement of this server. Returns whether it is that of a refusal.
    pub(super) fn confirm(&mut self, number: u64) -> bool {
        self.0.values_mut().any(|recent| {
            let before = recent.unconfirmed.len();
            recent
                .unconfirmed
                .retain(|(refusal, _)| refusal.0.id.number != number);
            recent.unconfirmed.len() < before
        })
    }

    pub(in crate::execution::frontend) fn is_waiting(&self) -> bool {
        self.0.values().any(Recent::is_waiting)
    }
}

impl Recent {
    fn is_waiting(&self) -> bool {
        self.held.is_some() || !self.unconfirmed.is_empty()
    }

    fn send_due(&mut self, cx: &mut Context, leader: Option<ServerId>) {
        let now = cx.tick();
        let has_room = (self.unconfirmed.len() as u64) < BURST;
        let may_log =
            |_: &mut Refusal| has_room && self.lines.try_take(now, LINE_NANOS, BURST * LINE_NANOS);
        if let Some(refusal) = self.held.take_if(may_log) {
            self.unconfirmed.push((refusal, now));
        }
        for (refusal, due) in &mut self.unconfirmed {
            if let Some(leader) = leader.filter(|_| *due <= now) {
                *due = now.plus_millis(REPEAT_MS);
                cx.send_to_leader(leader, LeaderMessage::AnnounceRefusal(refusal.clone()));
            }
        }
    }
}
