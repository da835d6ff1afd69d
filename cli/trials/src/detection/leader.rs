//! Plays a trace to the kernel's leader, which asks a policy and expires sessions.

use core::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use folkmoot_core::policy::PolicyWorld;
use folkmoot_core::state::View;
use folkmoot_proto::SessionId;
use folkmoot_proto::client::Operation;
use folkmoot_proto::group::{GroupOperation, MemberSpec};
use folkmoot_proto::limits::{GROUP_MEMBERS_MAX, Limits, RESTART_DELAY_MS_MAX};
use folkmoot_sdk::detector::{Assessment, Verdict};
use folkmoot_test_kernel::{Heartbeat, Server};

use crate::detection::trace::{Session, Trace};
use crate::execute;

/// The interval between two turns of a healthy leader, in milliseconds. A quorum round takes a turn.
const TURN_MS: u64 = 50;
/// The part of a longer interval for which the leader counts as running, in milliseconds.
const RUNNING_MS_MAX: u64 = 100;
/// The characters of a class that count. The metadata of a member is limited.
const CLASS_MAX: usize = 1_000;

/// The expiry of a session. Durations leave out the pauses of the leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Expiry {
    /// The index in [`Trace::sessions`].
    pub(crate) session: usize,
    pub(crate) at_ms: u64,
    /// The time since a leader received the last heartbeat.
    pub(crate) silent_ms: u64,
    /// The time since the leader was elected.
    pub(crate) led_ms: u64,
}

/// Plays a trace, and returns the expiries. A live client whose session has expired opens another
/// one with its next heartbeat.
///
/// `judged` receives each verdict that counts, with the index of its session and the time. A
/// heartbeat voids the verdict on its session, and is passed as a verdict without suspicion.
///
/// With `can_hold`, the policy can keep every session up to the kernel's ceiling. The members announce
/// a restart for this, which the policy does not see.
pub(crate) fn run(
    trace: &Trace,
    can_hold: bool,
    mut assess: impl FnMut(&Assessment) -> Vec<Verdict>,
    mut judged: impl FnMut(usize, u64, &Verdict),
) -> Vec<Expiry> {
    let mut leader = Leader::start(trace, can_hold);
    while leader.at_ms < trace.length_ms {
        let touched = leader.take_turn();
        while let Some((id, tables)) = leader.server.take_question() {
            let verdicts = match Assessment::from_tables(&tables) {
                Ok(mut assessment) => {
                    for subject in &mut assessment.subjects {
                        subject.declared_pause_ms = 0;
                    }
                    assess(&assessment)
                }
                Err(error) => panic!("the kernel's tables are invalid: {error}"),
            };
            for verdict in &verdicts {
                let open = leader.open.get(&SessionId(verdict.key));
                if let Some(open) = open.filter(|open| open.touched_ms < leader.running_ms) {
                    judged(open.session, leader.at_ms, verdict);
                }
            }
            leader.server.answer(id, vec![Verdict::to_table(verdicts)]);
        }
        for session in touched {
            judged(session, leader.at_ms, &Verdict::default());
        }
        leader.collect_expiries();
    }
    leader.expiries
}

struct Leader<'a> {
    trace: &'a Trace,
    can_hold: bool,
    server: Server,
    at_ms: u64,
    running_ms: u64,
    /// The value of `running_ms` at the last election.
    elected_ms: u64,
    /// The next heartbeat of each client: the time at which the leader receives it, and the indices
    /// of the session and of the heartbeat.
    next: BinaryHeap<Reverse<(u64, usize, usize)>>,
    /// The kernel's session for each one of the trace.
    ids: BTreeMap<usize, SessionId>,
    open: BTreeMap<SessionId, Open>,
    /// The numbers of members that have expired. They are used again, because groups are limited.
    vacant: Vec<usize>,
    expiries: Vec<Expiry>,
}

struct Open {
    session: usize,
    member: usize,
    /// The value of `running_ms` at its last heartbeat.
    touched_ms: u64,
}

impl<'a> Leader<'a> {
    fn start(trace: &'a Trace, can_hold: bool) -> Self {
        // A recording can have any number of sessions, with any timeout.
        let mut server = Server::for_policies(Limits {
            sessions_max: u32::MAX,
            session_timeout_min_ms: 1,
            session_timeout_max_ms: u32::MAX,
            ..Limits::default()
        });
        let mut operator = server.open();
        let choose = Operation::SetDetector {
            group: String::new(),
            choice: Some(server.install_policy(&mut operator, PolicyWorld::FailureDetector)),
        };
        execute(&mut server, &mut operator, choose);
        execute(&mut server, &mut operator, Operation::CloseSession);
        let first = |(index, session): (usize, &Session)| Reverse((session.opened_ms(), index, 0));
        Self {
            trace,
            can_hold,
            server,
            at_ms: 0,
            running_ms: 0,
            elected_ms: 0,
            next: trace.sessions.iter().enumerate().map(first).collect(),
            ids: BTreeMap::new(),
            open: BTreeMap::new(),
            vacant: Vec::new(),
            expiries: Vec::new(),
        }
    }

    /// Takes the next turn, and returns the sessions whose heartbeats the leader has received.
    fn take_turn(&mut self) -> Vec<usize> {
        let leaders = &self.trace.leaders;
        let mut millis = leaders.runs_at(self.at_ms + TURN_MS) - self.at_ms;
        if let Some(election) = leaders.election_within(self.at_ms, self.at_ms + millis) {
            self.server.elect_after(election.to_ms - self.at_ms);
            (self.at_ms, self.elected_ms, millis) = (election.to_ms, self.running_ms, TURN_MS);
        }
        self.at_ms += millis;
        self.running_ms += millis.min(RUNNING_MS_MAX);
        let (mut touched, mut heartbeats) = (Vec::new(), Vec::new());
        while let Some(&Reverse((known_ms, index, place))) = self.next.peek()
            && known_ms <= self.at_ms
            && let Some(session) = self.trace.sessions.get(index)
            && let Some(touch) = session.touches.get(place)
        {
            self.next.pop();
            let next = session.touches.get(place + 1);
            self.next
                .extend(next.map(|next| Reverse((next.known_ms, index, place + 1))));
            touched.push(index);
            if let Some(id) = self.ids.get(&index)
                && let Some(open) = self.open.get_mut(id)
            {
                open.touched_ms = self.running_ms;
                heartbeats.push(Heartbeat {
                    session: *id,
                    server: touch.server,
                    arrived_ms: touch.arrived_ms,
                });
            }
        }
        self.server.take_turn(millis, &heartbeats);
        for index in &touched {
            if !self.ids.contains_key(index) {
                self.join(*index);
            }
        }
        touched
    }

    /// Opens a session. It joins a group, because only members have a zone and a class.
    fn join(&mut self, index: usize) {
        let Some(session) = self.trace.sessions.get(index) else {
            return;
        };
        let timeout_ms = u32::try_from(session.timeout_ms).unwrap_or(u32::MAX);
        let mut client = self.server.open_with_timeout(timeout_ms);
        let member = self.vacant.pop().unwrap_or(self.open.len());
        let class = session.class.chars().take(CLASS_MAX).collect();
        let of_member = |operation| Operation::Group {
            group: format!("clients-{}", member / GROUP_MEMBERS_MAX),
            member: member.to_string(),
            operation,
        };
        let join = GroupOperation::Join {
            spec: MemberSpec {
                zone: format!("zone-{}", session.zone),
                meta: [("class".to_owned(), class)].into(),
                ..MemberSpec::at("")
            },
            predecessor: None,
        };
        execute(&mut self.server, &mut client, of_member(join));
        if self.can_hold {
            let restart = GroupOperation::Report {
                healthy: true,
                restart_delay_ms: Some(RESTART_DELAY_MS_MAX),
            };
            execute(&mut self.server, &mut client, of_member(restart));
        }
        let open = Open {
            session: index,
            member,
            touched_ms: self.running_ms,
        };
        self.ids.insert(index, client.session);
        self.open.insert(client.session, open);
    }

    fn collect_expiries(&mut self) {
        let state = self.server.state();
        if state.counters().sessions == self.open.len() as u64 {
            return;
        }
        for (_, open) in self
            .open
            .extract_if(.., |id, _| state.session(*id).is_none())
        {
            self.ids.remove(&open.session);
            self.vacant.push(open.member);
            self.expiries.push(Expiry {
                session: open.session,
                at_ms: self.at_ms,
                silent_ms: self.running_ms - open.touched_ms,
                led_ms: self.running_ms - self.elected_ms,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::detection::trace::{Leaders, Span, Touch};

    #[test]
    fn intervals_are_measured_by_the_server_that_received_the_heartbeats() {
        let stall = Span {
            from_ms: 4_500,
            to_ms: 9_500,
        };
        let touch = |(arrived_ms, server)| Touch {
            arrived_ms,
            known_ms: if stall.has(arrived_ms) {
                stall.to_ms
            } else {
                arrived_ms
            },
            server,
        };
        // The first heartbeat opens the session. The leader is stopped while a server receives
        // further ones. After that, another server receives one.
        let touches = [
            (0, 1),
            (2_000, 1),
            (4_000, 1),
            (6_000, 1),
            (8_000, 1),
            (9_900, 0),
        ];
        let trace = Trace {
            length_ms: 15_000,
            sessions: vec![Session {
                class: String::new(),
                zone: 0,
                timeout_ms: 10_000,
                died_ms: None,
                touches: touches.map(touch).into(),
            }],
            leaders: Leaders {
                stalls: vec![stall],
                ..Leaders::default()
            },
            ..Trace::default()
        };
        let mut intervals = Vec::new();
        let assess = |assessment: &Assessment| {
            intervals = Vec::from_iter(assessment.samples.iter().map(|sample| sample.interval_ms));
            Vec::new()
        };
        assert!(run(&trace, false, assess, |_, _, _| {}).is_empty());
        assert_eq!(intervals, [2_000.0; 3]);
    }
}
