//! Finds the news of all wishes in a request.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::group::live_path;
use folkmoot_proto::reply::Refusal;
use folkmoot_proto::session::Revocations;
use folkmoot_proto::{RequestId, SessionId, Zxid};

use super::lookout::{Lookout, Sight};
use super::mark::{Mark, Phase};
use super::steps::Progress;
use super::{Look, Membership, News, Subject, Wish, WishState, repeats};
use crate::Member;
use crate::writes::Writes;

/// For each member, the wish that has it, or else the first one that wants it.
pub(super) struct FirstWishes<'a>(BTreeMap<&'a Member, u64>);

impl<'a> FirstWishes<'a> {
    pub(super) fn new(wishes: impl Iterator<Item = (&'a Wish, Phase)>) -> Self {
        let members = wishes.filter_map(|(wish, phase)| match &wish.subject {
            Subject::Member(it) if phase != Phase::Over => {
                Some((phase == Phase::New, wish.id, &it.member))
            }
            _ => None,
        });
        let mut first = BTreeMap::new();
        for (_, id, member) in BTreeSet::from_iter(members) {
            first.entry(member).or_insert(id);
        }
        Self(first)
    }

    pub(super) fn blocks(&self, wish: &Wish) -> bool {
        let Subject::Member(it) = &wish.subject else {
            return false;
        };
        let first = self.0.get(&it.member);
        first.is_some_and(|id| *id != wish.id) && !mutation::is_on(Mutation::JoinOvertakesLeave)
    }
}

/// Returns the node whose end is the end of a wish's grant or membership, and a transaction in which it existed.
fn node_to_check(wish: &Wish, mark: &Mark) -> Option<(String, Zxid)> {
    let is_used = mark.phase == Phase::Held && wish.is_wanted && !mark.is_lost;
    match (&wish.subject, mark.grants.as_slice()) {
        (Subject::Hold(hold), [only]) if is_used => {
            let guard = hold.guard(only);
            Some((guard.path, guard.token))
        }
        (Subject::Member(Membership { member, .. }), _) if is_used => {
            let path = format!("{}/{}", live_path(&member.group), member.id);
            Some((path, mark.joined))
        }
        _ => None,
    }
}

/// Returns the nodes that the wishes of a new request need.
pub(super) fn nodes_to_check(session: SessionId, wishes: &[Wish]) -> BTreeSet<String> {
    let nodes = wishes.iter().filter_map(|it| node_to_check(it, &it.mark));
    let paths = nodes.map(|(path, _)| path);
    paths.chain([Revocations::path(session)]).collect()
}

/// Returns the member whose partitions a wish wants.
pub(super) fn owner(wish: &Wish) -> Option<&Membership> {
    let mark = &wish.mark;
    let is_live = wish.is_wanted && mark.phase == Phase::Held && !mark.is_lost;
    match &wish.subject {
        Subject::Member(it) if it.with_partitions && is_live && mark.incarnation.is_some() => {
            Some(it)
        }
        _ => None,
    }
}

fn check_timers(look: &mut Look<'_>, progress: &mut Progress<'_>) {
    let clock_ms = progress.clock_ms;
    let mark = &mut progress.mark;
    mark.pause.take_if(|it| it.left(clock_ms) == 0);
    let patience = mark.patience.filter(|_| mark.phase == Phase::Repeated);
    for timer in mark.pause.iter().chain(&patience) {
        look.again_at(look.now.plus_millis(timer.left(clock_ms).min(look.next_ms)));
    }
    if patience.is_some_and(|it| it.left(clock_ms) == 0) {
        progress.fail(Refusal::DeadlineExceeded);
    }
}

/// The sources of news.
pub(super) struct Review<'a> {
    pub(super) writes: &'a Writes,
    pub(super) lookout: &'a mut Lookout,
    /// The last version that the client has the reply to, before and after this response.
    pub(super) answered: (RequestId, RequestId),
    pub(super) clock_ms: u64,
}

impl Review<'_> {
    /// Returns the news of each wish, and whether any is a reason to respond.
    pub(super) fn news(&mut self, look: &mut Look<'_>, wishes: &[Wish]) -> (Vec<News>, bool) {
        let first = FirstWishes::new(wishes.iter().map(|it| (it, it.mark.phase)));
        let begin = |wish| Progress::new(wish, first.blocks(wish), self.clock_ms);
        let mut all = Vec::from_iter(wishes.iter().map(begin));
        for progress in &mut all {
            self.take_replies(progress);
        }
        repeats::find(&mut all);
        for progress in all.iter_mut().filter(|it| !self.is_unanswered(it.wish)) {
            progress.end_if_idle();
        }
        repeats::join_lines(&mut all, |wish| self.is_unanswered(wish));
        repeats::pass_turns(&mut all);
        let first = FirstWishes::new(all.iter().map(|it| (it.wish, it.mark.phase)));
        let (earlier, later) = all.split_at_mut(self.lookout.first_place(wishes.len()));
        for progress in later.iter_mut().chain(earlier) {
            self.check_node(look, progress);
        }
        let mut is_urgent = false;
        let mut news = Vec::new();
        for mut progress in all {
            progress.is_blocked = first.blocks(progress.wish);
            check_timers(look, &mut progress);
            let before = Progress::new(progress.wish, false, self.clock_ms).state();
            let it = self.describe(progress);
            is_urgent |= it.state != before || it.result.is_some();
            is_urgent |= it.needs_version || it.is_forgotten;
            news.push(it);
        }
        (news, is_urgent)
    }

    fn is_unanswered(&self, wish: &Wish) -> bool {
        wish.version > Some(self.answered.1)
    }

    fn take_replies(&self, progress: &mut Progress<'_>) {
        // The next attempt with this version must continue from the same point.
        if self.is_unanswered(progress.wish) {
            return;
        }
        if let Some(version) = progress.wish.version.filter(|it| *it > self.answered.0)
            && let Some((zxid, reply)) = self.writes.reply(version)
        {
            progress.handle_reply(version, zxid, reply);
        }
        if let Some(wait) = progress.mark.wait
            && let Some((zxid, reply)) = self.writes.result(wait.request)
        {
            progress.handle_result(zxid, reply);
        }
    }

    fn check_node(&mut self, look: &mut Look<'_>, progress: &mut Progress<'_>) {
        let Some((path, since)) = node_to_check(progress.wish, &progress.mark) else {
            return;
        };
        let is_member = matches!(progress.wish.subject, Subject::Member(_));
        if !is_member
            && let Some(Sight::Revocations(demands)) =
                (self.lookout).see(look, &Revocations::path(look.session), Zxid::ZERO)
        {
            progress.mark.is_revoked |= demands.covers(&path, since);
        }
        let created = match self.lookout.see(look, &path, since) {
            Some(Sight::Node(stat)) if is_member => {
                let is_own = stat.ephemeral_owner == Some(look.session) && stat.czxid <= since;
                is_own.then_some(stat.czxid)
            }
            Some(Sight::Node(stat)) => (stat.czxid == since).then_some(since),
            Some(Sight::Missing) => None,
            Some(Sight::Hidden | Sight::Revocations(_)) => Some(since),
            None => return,
        };
        match created {
            Some(created) if is_member => _ = progress.mark.incarnation.get_or_insert(created),
            Some(_) => {}
            None => progress.mark.is_lost = true,
        }
    }

    fn describe(&self, progress: Progress<'_>) -> News {
        let is_idle = !self.is_unanswered(progress.wish);
        let mark = &progress.mark;
        let state = progress.state();
        News {
            id: progress.wish.id,
            state,
            needs_version: is_idle && progress.needs_version(),
            is_forgotten: is_idle && mark.phase == Phase::Over && mark.results.is_empty(),
            incarnation: mark.incarnation.filter(|_| state == WishState::Held),
            partitions: None,
            refusal: None,
            result: progress.result,
            mark: progress.mark,
        }
    }
}
