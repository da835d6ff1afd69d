//! The leader's data on each session for failure detectors: its last contact, the intervals between
//! its touches, its groups, and the verdicts on it.

use std::collections::BTreeMap;

use folkmoot_proto::group::{MemberRecord, member_of_live_path, member_of_record_path};
use folkmoot_proto::{ServerId, SessionId, Tick, Zxid};

use super::{CEILING_TIMEOUTS, History};
use crate::mutation::{self, Mutation};
use crate::state::View;
use crate::state::kernel_nodes;

/// The key in a member's metadata that names the class of client.
const CLASS: &str = "class";

/// The arrival of heartbeats at a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Arrival {
    pub(crate) server: ServerId,
    /// The time of arrival, on the server's clock.
    pub(crate) at: Tick,
    /// The round-trip time between the server and its client, in microseconds; 0 if unknown.
    pub(crate) rtt_micros: u32,
}

/// The data on all sessions. It is only in the leader's memory: a new leader starts without any.
#[derive(Debug, Default)]
pub(super) struct Subjects {
    by_session: BTreeMap<SessionId, Subject>,
    /// The session of each live node that has been read.
    by_live_path: BTreeMap<String, SessionId>,
    /// Counts touches and attachments, to number them uniquely within this term.
    touches: u64,
}

#[derive(Debug)]
pub(super) struct Subject {
    /// The number of its last touch or attachment; a verdict on an earlier one is void.
    pub(super) touch: u64,
    /// When the leader received that touch, or was elected, on the leader's active clock.
    pub(super) seen_at: Tick,
    pub(super) timeout_ms: u32,
    /// The server to which it is attached.
    pub(super) server: ServerId,
    /// The last arrival of a heartbeat at a server.
    pub(super) arrived: Option<Arrival>,
    /// Whether the last two touches came through different servers.
    has_hopped: bool,
    /// The state of the connection to its client.
    pub(super) connection: Connection,
    /// Whether its client closed the connection while there was no outage (rule R53).
    pub(super) has_left: bool,
    /// The intervals between its touches.
    pub(super) history: History,
    /// Its groups, zone and class, as last read.
    pub(super) placement: Option<Placement>,
    /// Whether `placement` must be read again.
    pub(super) stale: bool,
    /// The verdicts of detectors that suspect the session or delay its expiry.
    pub(super) verdicts: Vec<DetectorVerdict>,
    /// The recent changes of its suspicion.
    pub(super) suspicion: SuspicionState,
    /// The delays of its expiry since its last contact.
    pub(super) delays: Delays,
}

/// The reasons for which a session has outlasted its timeout.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Delays {
    pub(super) outage: bool,
    /// The last detector that has objected, identified by the zxid of its choice.
    pub(super) detector: Option<Zxid>,
}

/// The state of the connection to a session's client, as in `subjects.connection`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Connection {
    /// There has been no contact in this term.
    Unknown = 0,
    Open = 1,
    /// The connection was lost, or closed by the server.
    Lost = 2,
    /// The client closed the connection.
    Closed = 3,
}

/// The groups of a session.
#[derive(Debug, Default)]
pub(super) struct Placement {
    pub(super) memberships: Vec<Membership>,
    /// The longest restart that its members have announced, in milliseconds.
    pub(super) pause_ms: u64,
}

#[derive(Debug)]
pub(super) struct Membership {
    pub(super) group: String,
    pub(super) member: String,
    /// The outermost part of the member's zone, which can fail as a whole. May be empty.
    pub(super) zone: String,
    /// The class of client: `class` in the member's metadata, or the group.
    pub(super) class: String,
    /// Whether the member's record marks it as suspect.
    pub(super) suspect: bool,
}

/// A detector's verdict on a session.
#[derive(Debug)]
pub(super) struct DetectorVerdict {
    /// The detector, identified by the zxid of its choice.
    pub(super) detector: Zxid,
    /// The touch that the verdict is based on.
    pub(super) touch: u64,
    /// When the detector was asked, on the monotonic clock.
    pub(super) asked_at: Tick,
    /// The session must not expire before this time of the leader's active clock.
    pub(super) hold_until: Tick,
    pub(super) suspect: bool,
    /// The detector's reason.
    pub(super) why: String,
}

/// The recent changes of a session's suspicion, on the monotonic clock.
#[derive(Debug, Default)]
pub(super) struct SuspicionState {
    /// When it was last suspected or found marked as suspect, and after which touch.
    pub(super) last: Option<(Tick, u64)>,
    /// When the mark was last removed.
    pub(super) cleared_at: Option<Tick>,
    /// How long it must not be suspected before the mark is removed.
    pub(super) calm_ms: u64,
}

impl Subjects {
    /// Records that the session was opened or attached, or that this term began. `at` is its
    /// server, and a time of the leader's active clock.
    pub(super) fn attached(&mut self, session: SessionId, at: (ServerId, Tick), timeout_ms: u32) {
        let touch = self.get(session).map(|subject| subject.touch);
        let subject = self.contact(session, at, timeout_ms);
        subject.has_left = false;
        subject.has_hopped = false;
        if let Some(touch) = touch {
            // The session was known, so this is an attachment.
            subject.connection = Connection::Open;
            if mutation::is_on(Mutation::VerdictOfOldAttachment) {
                subject.touch = touch;
            }
        }
    }

    fn contact(
        &mut self,
        session: SessionId,
        (server, seen_at): (ServerId, Tick),
        timeout_ms: u32,
    ) -> &mut Subject {
        self.touches += 1;
        let new = || Subject {
            touch: 0,
            seen_at,
            timeout_ms,
            server,
            arrived: None,
            has_hopped: false,
            connection: Connection::Unknown,
            has_left: false,
            history: History::default(),
            placement: None,
            stale: true,
            verdicts: Vec::new(),
            suspicion: SuspicionState::default(),
            delays: Delays::default(),
        };
        let subject = self.by_session.entry(session).or_insert_with(new);
        subject.touch = self.touches;
        subject.seen_at = subject.seen_at.max(seen_at);
        subject.timeout_ms = timeout_ms;
        subject.server = server;
        subject.delays = Delays::default();
        subject
    }

    /// Records an accepted touch. It reached a server at `arrival`, and the leader at `seen_at`.
    /// Intervals are measured between arrivals at the same server, on its clock, so that delays on
    /// the way to the leader do not matter.
    pub(super) fn touched(
        &mut self,
        session: SessionId,
        arrival: Arrival,
        seen_at: Tick,
        timeout_ms: u32,
    ) {
        let seen_before = self.get(session).map_or(seen_at, |subject| subject.seen_at);
        let subject = self.contact(session, (arrival.server, seen_at), timeout_ms);
        // A closed connection stays closed: the touch was sent before it ended.
        if subject.connection == Connection::Unknown {
            subject.connection = Connection::Open;
        }
        let before = subject.arrived.replace(arrival);
        let hops = before.is_some_and(|before| before.server != arrival.server);
        // One change of the server is a move, whose time says nothing. Behind a load balancer, each touch has
        // another server, and only the leader's clock sees them all (rule R64).
        let times = match (core::mem::replace(&mut subject.has_hopped, hops), hops) {
            (_, false) => before.map(|before| (before.at, arrival.at)),
            (has_hopped, true) => has_hopped.then_some((seen_before, seen_at)),
        };
        // If the clock went back, the server's machine was restarted, and the interval is unknown.
        if let Some((before, at)) = times.filter(|(before, at)| at > before) {
            // No session survives a longer interval, and a larger value would hide all others.
            let longest_ms = CEILING_TIMEOUTS * u64::from(timeout_ms);
            let interval_ms = at.millis_since(before).min(longest_ms);
            subject.history.add(interval_ms as f64);
        }
    }

    pub(super) fn remove(&mut self, session: SessionId) {
        let subject = self.by_session.remove(&session);
        for membership in subject.iter().flat_map(Subject::memberships) {
            let path = live_path_of(&membership.group, &membership.member);
            if self.by_live_path.get(&path) == Some(&session) {
                self.by_live_path.remove(&path);
            }
        }
    }

    /// Handles a changed node of a member. After a change of the live node, the session's placement
    /// is read again; the member's record only affects the announced restart.
    pub(super) fn node_changed(&mut self, view: &impl View, path: &str) {
        if let Some((group, member)) = member_of_record_path(path) {
            let session = self.by_live_path.get(&live_path_of(group, member));
            let subject = session.and_then(|session| self.by_session.get_mut(session));
            if let Some(placement) = subject.and_then(|subject| subject.placement.as_mut()) {
                placement.pause_ms = pause_ms(view, &placement.memberships);
            }
            return;
        }
        if member_of_live_path(path).is_none() {
            return;
        }
        let owner = view.node(path).and_then(|node| node.stat.ephemeral_owner);
        for session in self.by_live_path.remove(path).into_iter().chain(owner) {
            if let Some(subject) = self.by_session.get_mut(&session) {
                subject.stale = true;
            }
        }
    }

    /// Marks all placements as stale, because they may come from a discarded overlay. Until they
    /// are read again, the sessions keep their detectors.
    pub(super) fn invalidate_placements(&mut self) {
        self.by_live_path.clear();
        for subject in self.by_session.values_mut() {
            subject.stale = true;
        }
    }

    pub(super) fn retain(&mut self, exists: impl Fn(SessionId) -> bool) {
        self.by_session.retain(|session, _| exists(*session));
        self.by_live_path.retain(|_, session| exists(*session));
    }

    /// Forgets the verdicts of removed detectors.
    pub(super) fn retain_verdicts(&mut self, is_detector: impl Fn(Zxid) -> bool) {
        for subject in self.by_session.values_mut() {
            subject
                .verdicts
                .retain(|verdict| is_detector(verdict.detector));
        }
    }

    /// Reads the groups, zone and class of up to `limit` sessions that need it. Returns whether
    /// none are left.
    pub(super) fn read_placements(&mut self, view: &impl View, now: Tick, limit: usize) -> bool {
        let unknown = self.by_session.iter_mut();
        let mut unknown = unknown.filter(|(_, subject)| subject.stale);
        for (session, subject) in unknown.by_ref().take(limit) {
            let placement = read_placement(view, *session);
            for membership in &placement.memberships {
                let path = live_path_of(&membership.group, &membership.member);
                self.by_live_path.insert(path, *session);
            }
            let is_marked = placement
                .memberships
                .iter()
                .any(|membership| membership.suspect);
            if is_marked && subject.suspicion.last.is_none() {
                subject.suspicion.last = Some((now, subject.touch));
            }
            subject.placement = Some(placement);
            subject.stale = false;
        }
        unknown.next().is_none()
    }

    pub(super) fn get(&self, session: SessionId) -> Option<&Subject> {
        self.by_session.get(&session)
    }

    pub(super) fn get_mut(&mut self, session: SessionId) -> Option<&mut Subject> {
        self.by_session.get_mut(&session)
    }

    /// Returns all sessions, in ascending order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (SessionId, &Subject)> {
        self.by_session.iter().map(|(id, subject)| (*id, subject))
    }

    pub(super) fn len(&self) -> usize {
        self.by_session.len()
    }
}

impl Subject {
    /// Returns its memberships as last read.
    pub(super) fn memberships(&self) -> &[Membership] {
        self.placement
            .as_ref()
            .map_or(&[], |read| &read.memberships)
    }

    /// Returns how long the session has been silent at `active`, in milliseconds.
    pub(super) fn silent_ms(&self, active: Tick) -> u64 {
        active.millis_since(self.seen_at)
    }
}

fn live_path_of(group: &str, member: &str) -> String {
    format!("{}/{member}", folkmoot_proto::group::live_path(group))
}

/// Returns the longest restart that a member in one of these groups has announced, in milliseconds.
fn pause_ms(view: &impl View, memberships: &[Membership]) -> u64 {
    let records = memberships
        .iter()
        .filter_map(|membership| member_record(view, &membership.group, &membership.member));
    let pauses = records.filter_map(|record| record.restart_delay_ms);
    pauses.max().unwrap_or_default()
}

/// Returns none for a bad value too. These facts only describe a session to its detector, and no verdict
/// ends a session within its lease (rule R76).
fn member_record(view: &impl View, group: &str, member: &str) -> Option<MemberRecord> {
    kernel_nodes::member(group, member).read(view).ok()?
}

fn read_placement(view: &impl View, session: SessionId) -> Placement {
    let mut placement = Placement::default();
    for path in view.memberships(session) {
        let Some((group, member)) = member_of_live_path(&path) else {
            continue;
        };
        // A bad value gives no zone and no class, for the same reason as in `member_record`.
        let spec = kernel_nodes::live_member(group, member)
            .read(view)
            .ok()
            .flatten();
        let zone = spec.as_ref().and_then(|spec| spec.zone.split('/').next());
        let class = spec.as_ref().and_then(|spec| spec.meta.get(CLASS));
        let record = member_record(view, group, member);
        placement.memberships.push(Membership {
            group: group.to_owned(),
            member: member.to_owned(),
            zone: zone.unwrap_or_default().to_owned(),
            class: class.map_or(group, |class| class).to_owned(),
            suspect: record.is_some_and(|record| record.suspect),
        });
    }
    placement.pause_ms = pause_ms(view, &placement.memberships);
    placement
}

#[cfg(test)]
mod tests {
    use super::*;

    const SESSION: SessionId = SessionId(1);

    #[test]
    fn intervals_are_measured_between_arrivals_at_one_server() {
        let mut subjects = Subjects::default();
        let mut touch = |server, seconds: u64| {
            let arrival = Arrival {
                server: ServerId(server),
                at: Tick(seconds * 1_000_000),
                rtt_micros: 0,
            };
            subjects.touched(SESSION, arrival, Tick(0), 10_000);
        };
        // The clock of the second server is far ahead, and then starts again.
        let touches = [(1, 5), (1, 7), (2, 900), (2, 903), (2, 1), (2, 2), (2, 90)];
        for (server, seconds) in touches {
            touch(server, seconds);
        }
        let subject = subjects.get(SESSION).expect("the session was touched");
        let ceiling_ms = 30_000.0;
        let intervals: Vec<f64> = subject.history.last_ms().collect();
        assert_eq!(intervals, [2_000.0, 3_000.0, 1_000.0, ceiling_ms]);
        assert_eq!(subject.touch, 7);
        subjects.remove(SESSION);
        assert_eq!(subjects.len(), 0);
    }

    #[test]
    fn touches_through_different_servers_have_intervals_unless_the_session_has_moved() {
        let mut subjects = Subjects::default();
        for (server, seconds, has_moved) in [
            (3, 0, false),
            (1, 1, false),
            (2, 3, false),
            (3, 9, true),
            (1, 12, false),
        ] {
            let (server, seen_at) = (ServerId(server), Tick(seconds * 1_000_000));
            if has_moved {
                subjects.attached(SESSION, (server, Tick(seen_at.0 - 1_000)), 10_000);
            }
            let arrival = Arrival {
                server,
                at: Tick(0),
                rtt_micros: 0,
            };
            subjects.touched(SESSION, arrival, seen_at, 10_000);
        }
        let subject = subjects.get(SESSION).expect("the session was touched");
        assert_eq!(
            Vec::from_iter(subject.history.last_ms()),
            [2_000.0, 3_000.0]
        );
    }
}
