//! The sessions whose end this server has applied, for operators.

use std::collections::{BTreeMap, VecDeque};

use folkmoot_proto::access::Team;
use folkmoot_proto::ended::{ENDED_SESSIONS_MAX, EndCause, EndedSession};
use folkmoot_proto::{SessionId, Zxid};

use crate::access::Reader;
use crate::state::View;

/// The number of sessions on a page. The largest has 4 KiB, so a page fits into a frame.
const PAGE_MAX: usize = 256;

/// The last ended sessions, oldest first. Each short-lived command closes a session, so these have a
/// queue of their own, and displace at most half of the expiries. Each team has both queues, and the
/// longest of all loses a session (rule R55).
#[derive(Debug, Default)]
pub(super) struct Ended {
    /// By team, and by whether the sessions were closed.
    queues: BTreeMap<(Option<Team>, bool), VecDeque<EndedSession>>,
}

impl Ended {
    pub(super) fn add(&mut self, team: Option<Team>, session: EndedSession) {
        if self.queues.values().map(VecDeque::len).sum::<usize>() >= ENDED_SESSIONS_MAX
            && let Some(longest) = self.queues.values_mut().max_by_key(|queue| queue.len())
        {
            longest.pop_front();
            self.queues.retain(|_, queue| !queue.is_empty());
        }
        let queue = self.queues.entry((team, !session.cause.is_expiry()));
        queue.or_default().push_back(session);
    }

    /// Returns the sessions that ended before a zxid, newest first. `reader` is given if it may not
    /// see all of them.
    pub(super) fn page(
        &self,
        reader: Option<&Reader<'_, impl View>>,
        before: Zxid,
        limit: u32,
    ) -> Vec<EndedSession> {
        let limit = PAGE_MAX.min(limit as usize);
        let mut page = Vec::new();
        for queue in self.queues.values() {
            let earlier = queue.range(..queue.partition_point(|session| session.zxid < before));
            let is_shown = |session: &&EndedSession| {
                reader.is_none_or(|reader| reader.has_identity(session.identity.as_deref()))
            };
            page.extend(earlier.rev().filter(is_shown).take(limit));
        }
        page.sort_by_key(|session| core::cmp::Reverse(session.zxid));
        page.into_iter()
            .take(limit)
            .cloned()
            .map(explained)
            .collect()
    }

    pub(super) fn one(
        &self,
        reader: Option<&Reader<'_, impl View>>,
        id: SessionId,
    ) -> Option<EndedSession> {
        let mut all = self.queues.values().flatten();
        let session = all.find(|session| session.id == id)?.clone();
        let shown = match reader {
            Some(reader) if !reader.has_identity(session.identity.as_deref()) => {
                foreign(reader, session)?
            }
            _ => session,
        };
        Some(explained(shown))
    }
}

fn explained(mut session: EndedSession) -> EndedSession {
    session.explanation = session.cause.explain();
    session
}

/// Keeps what a team learns about another's session, if that has held something of its own.
fn foreign(reader: &Reader<'_, impl View>, mut session: EndedSession) -> Option<EndedSession> {
    session.paths.retain(|path| reader.may_read(path));
    session.ephemerals = u32::try_from(session.paths.len()).ok()?;
    session.waits = 0;
    session.cause = match session.cause {
        EndCause::Revoked { grant } if reader.may_read(&grant) => EndCause::Revoked { grant },
        cause if cause.is_expiry() => EndCause::Expired,
        _ => EndCause::Closed,
    };
    (!session.paths.is_empty()).then_some(session)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::State;

    #[test]
    fn r55_a_team_displaces_only_its_own_ended_sessions() {
        let mut ended = Ended::default();
        for number in 0..=ENDED_SESSIONS_MAX as u64 {
            let mut session = EndedSession::default();
            (session.id, session.zxid) = (SessionId(number), Zxid(number));
            let team = if number == 0 { "shop" } else { "pay" };
            ended.add(Some(team.into()), session);
        }
        let is_kept = |id| {
            ended
                .one(None::<&Reader<'_, State>>, SessionId(id))
                .is_some()
        };
        assert_eq!([0, 1, 2].map(is_kept), [true, false, true]);
    }

    #[test]
    fn closed_sessions_displace_at_most_half_of_the_expiries() {
        let (mut ended, max) = (Ended::default(), ENDED_SESSIONS_MAX as u64);
        let everyone = None::<&Reader<'_, State>>;
        for number in 1..=3 * max {
            let mut session = EndedSession::default();
            (session.id, session.zxid) = (SessionId(number), Zxid(number));
            if number <= max {
                session.cause = EndCause::Expired;
            }
            ended.add(None, session);
            if number == max {
                assert!(ended.one(everyone, SessionId(1)).is_some());
            }
        }
        let mut listed = Vec::new();
        loop {
            let before = listed.last().copied().unwrap_or(u64::MAX);
            let page = ended.page(everyone, Zxid(before), u32::MAX);
            assert!(page.len() <= PAGE_MAX);
            if page.is_empty() {
                break;
            }
            listed.extend(page.iter().map(|session| session.zxid.0));
        }
        let kept = (max / 2 + 1..=max).chain(3 * max - max / 2 + 1..=3 * max);
        assert_eq!(listed, Vec::from_iter(kept.rev()));
    }
}
