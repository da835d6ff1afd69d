//! Failure detection: a policy assesses silent sessions, and can delay their expiry. The leader
//! decides which sessions expire, within limits that no policy can change (rule R43).
//!
//! - `subjects`: the leader's data on each session. `arrivals`: statistics of its heartbeats.
//! - `tables`: a detector's input and output.
//! - `suspects`: the suspicions in the records of group members.
//! - `outages`: evidence that a silence is the cluster's fault. `holds`: the delay of an expiry.
//! - `comparison`: two detectors on the same question.
//!
//! All of it is in the memory of one leader, which never waits for an answer. The trials of failure
//! detectors check its expiries against the limits.

mod arrivals;
mod comparison;
mod holds;
mod outages;
mod subjects;
mod suspects;
mod tables;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use folkmoot_proto::access::{Target, Team};
use folkmoot_proto::partition::PolicyConfig;
use folkmoot_proto::{LogTime, ServerId, SessionId, Tick, Zxid};

pub use self::arrivals::{Figures, History};
pub(crate) use self::comparison::Differences;
use self::comparison::Observed;
pub use self::holds::CEILING_TIMEOUTS;
use self::outages::Outages;
pub(crate) use self::outages::REPORT_MS;
pub(crate) use self::subjects::Arrival;
use self::subjects::{Connection, DetectorVerdict, Subject, Subjects};
pub(crate) use self::tables::Observer;
use self::tables::{Row, State, Verdict};
use crate::mutation::{self, Mutation};
use crate::policy::client::{Asker, BackOff, Question};
use crate::policy::{PolicyAnswer, PolicyCall, PolicyFailure, PolicyWorld, VERDICT_MS};
use crate::state::{AppliedTxn, Notice, View};
use crate::transaction::detectors;
use crate::turn::Turn;

/// Minimum interval between two questions to a failure detector, in milliseconds.
pub const POLL_INTERVAL_MS: u64 = 100;

/// A detector is asked once a session has been silent for a quarter of its timeout. Clients send a
/// heartbeat in each fifth.
const SILENCE_SHARE: u64 = 4;
/// Subjects per millisecond of the interval between two polls, which is at least
/// [`POLL_INTERVAL_MS`]. A poll takes time in proportion to them. With 100,000, four polls still
/// fit into the lifetime of a verdict.
const SUBJECTS_PER_MS: usize = 400;
/// Maximum number of sessions whose groups one poll reads: each takes two nodes of JSON.
const PLACEMENTS_PER_POLL: usize = 2_000;
/// Time for which an expired session counts in its zone, in milliseconds.
const RECENT_EXPIRY_MS: u64 = 60_000;
/// Maximum number of expired sessions that are counted.
const RECENT_EXPIRIES_MAX: usize = 100_000;

/// The leader's state for failure detection.
#[derive(Debug, Default)]
pub(crate) struct Detection {
    subjects: Subjects,
    /// The chosen detectors, by the zxid of their choice.
    detectors: BTreeMap<Zxid, Detector>,
    /// The detector of each group; the default has an empty name.
    by_group: BTreeMap<String, Zxid>,
    next_poll: Tick,
    /// Whether no member's record marks it as suspect, as far as this leader knows.
    none_marked: bool,
    next_update: Tick,
    expiries: VecDeque<Expiry>,
    outages: Outages,
    /// The groups whose next questions are copied for candidates, by the zxids of the requests.
    observed: BTreeMap<Zxid, Observed>,
    /// Whether the cluster has an access document, as of the last poll.
    has_document: bool,
    standings: Arc<[DetectorStanding]>,
}

/// A session that has expired recently.
#[derive(Debug)]
struct Expiry {
    /// On the active clock.
    at: Tick,
    /// Its groups, each with the zone of its member. The first one counts for the whole cluster.
    zones: Vec<(String, String)>,
}

/// The number of recent expiries in each zone, for a group or for the whole cluster.
type Expiries<'a> = BTreeMap<Option<&'a str>, BTreeMap<&'a str, u32>>;

/// A chosen detector.
#[derive(Debug)]
struct Detector {
    choice: PolicyConfig,
    /// When the question of its latest answer was asked; none after a failure.
    answered: Option<Tick>,
    /// When it last answered, even if it has failed since.
    answered_at: Option<Tick>,
    /// The error of its last fault, until it answers again.
    problem: Option<Arc<str>>,
    back_off: BackOff,
    /// It asked to be called at this time, even if no session is silent.
    poll_at: Option<Tick>,
}

/// The status of a failure detector.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DetectorStanding {
    /// The group that it serves; empty for the default detector.
    pub group: String,
    /// The time of its last result in this term.
    pub answered_at: Option<Tick>,
    /// The number of consecutive faults.
    pub faults: u32,
    /// The last of these faults.
    pub problem: Option<Arc<str>>,
}

/// A session that a detector assesses.
type Judged<'a> = (SessionId, &'a Subject);

impl Detection {
    /// Starts to observe a session without contact with its client, as at the start of a term.
    pub(crate) fn inherited(&mut self, session: SessionId, at: (ServerId, Tick), timeout_ms: u32) {
        self.subjects.attached(session, at, timeout_ms);
    }

    pub(crate) fn attached(&mut self, session: SessionId, at: (ServerId, Tick), timeout_ms: u32) {
        if let Some(subject) = self.subjects.get(session) {
            self.outages.reattached(session, subject, at.1);
        }
        self.contact(session, at, timeout_ms);
        self.subjects.attached(session, at, timeout_ms);
    }

    pub(crate) fn touched(
        &mut self,
        session: SessionId,
        arrival: Arrival,
        seen_at: Tick,
        timeout_ms: u32,
    ) {
        // A client that shares its attachment returns at another server without a new one (rule R64).
        if let Some(subject) = self
            .subjects
            .get(session)
            .filter(|it| it.server != arrival.server)
        {
            self.outages.reattached(session, subject, seen_at);
        }
        self.contact(session, (arrival.server, seen_at), timeout_ms);
        let subjects = &mut self.subjects;
        subjects.touched(session, arrival, seen_at, timeout_ms);
    }

    fn contact(&mut self, session: SessionId, (server, at): (ServerId, Tick), timeout_ms: u32) {
        let before = self.subjects.get(session).map(|subject| subject.seen_at);
        self.outages.contact(server, (before, at), timeout_ms);
    }

    /// Records that the stream of the session's attachment ended.
    pub(crate) fn stream_ended(&mut self, session: SessionId, by_client: bool, active: Tick) {
        let Some(subject) = self.subjects.get_mut(session) else {
            return;
        };
        // Live clients also close a connection, if an outage has kept them waiting.
        let has_given_up =
            self.outages.affects(subject, active) && !mutation::is_on(Mutation::TrustLateClose);
        subject.has_left = by_client && !has_given_up && !mutation::is_on(Mutation::IgnoreClose);
        subject.connection = match by_client {
            true => Connection::Closed,
            false => Connection::Lost,
        };
    }

    /// Records a message from the frontend of a server.
    pub(crate) fn reported(&mut self, server: ServerId, active: Tick) {
        self.outages.reported(server, active);
    }

    /// Records that the leader begins to work, after its election or a long pause.
    pub(crate) fn resumed(&mut self, active: Tick) {
        // Inherited sessions count as seen at this very time.
        self.outages.resumed(Tick(active.0 + 1));
    }

    /// Forgets the sessions and detector choices of transactions after `base`, because the overlay
    /// was discarded. Suspicions that only the overlay recorded are recorded again.
    pub(crate) fn overlay_dropped(&mut self, base: Zxid, exists: impl Fn(SessionId) -> bool) {
        self.detectors.retain(|zxid, _| *zxid <= base);
        self.by_group.retain(|_, zxid| *zxid <= base);
        self.subjects.retain_verdicts(|detector| detector <= base);
        self.subjects.retain(exists);
        self.subjects.invalidate_placements();
        self.none_marked = false;
        self.observed.clear();
    }

    pub(crate) fn applied(&mut self, view: &impl View, txns: &[AppliedTxn]) {
        for txn in txns {
            for change in &txn.changes {
                self.subjects.node_changed(view, &change.path);
            }
            for notice in &txn.notices {
                if let Notice::SessionClosed { session, .. } = *notice {
                    self.subjects.remove(session);
                }
            }
        }
    }

    pub(crate) fn expired(&mut self, session: SessionId, active: Tick) {
        let subject = self.subjects.get(session);
        let memberships = subject.map_or(&[][..], Subject::memberships).iter();
        if memberships.clone().any(|one| !one.zone.is_empty()) {
            let zones = memberships.map(|one| (one.group.clone(), one.zone.clone()));
            self.expiries.push_back(Expiry {
                at: active,
                zones: zones.collect(),
            });
            if self.expiries.len() > RECENT_EXPIRIES_MAX {
                self.expiries.pop_front();
            }
        }
    }

    /// Returns the detectors of a session: those of its groups, or the default. Returns none while
    /// its groups are unknown, and may return a detector more than once.
    fn serving(&self, subject: &Subject) -> impl Iterator<Item = Zxid> {
        let placement = subject.placement.as_ref();
        let memberships = subject.memberships().iter();
        let of_groups = memberships.filter_map(|membership| self.serves(&membership.group));
        let in_none = placement.filter(|placement| placement.memberships.is_empty());
        let by_default = in_none.and_then(|_| self.serves(""));
        of_groups.chain(by_default)
    }

    /// Returns the detector of a group, or the default.
    fn serves(&self, group: &str) -> Option<Zxid> {
        let of_group = self.by_group.get(group);
        of_group.or_else(|| self.by_group.get("")).copied()
    }

    /// Returns a detector's verdict on a session if it is valid: it is based on the session's last
    /// touch, comes from the detector's latest answer, and is recent.
    fn current_verdict<'a>(
        &self,
        subject: &'a Subject,
        detector: Zxid,
        now: Tick,
    ) -> Option<&'a DetectorVerdict> {
        let answered = self.detectors.get(&detector)?.answered?;
        let verdict = subject
            .verdicts
            .iter()
            .find(|verdict| verdict.detector == detector)?;
        let of_touch =
            verdict.touch == subject.touch || mutation::is_on(Mutation::VerdictOfOldTouch);
        let counts = of_touch && verdict.asked_at == answered && is_fresh(answered, now);
        counts.then_some(verdict)
    }

    /// Updates the detectors to the current choices.
    fn adopt(&mut self, view: &impl View) {
        let mut chosen = detectors::chosen(view);
        self.add_stand_ins(&mut chosen);
        let before = self.detectors.len();
        self.detectors
            .retain(|zxid, _| chosen.iter().any(|(_, other)| other == zxid));
        if self.detectors.len() < before {
            let detectors = &self.detectors;
            self.subjects
                .retain_verdicts(|zxid| detectors.contains_key(&zxid));
        }
        for (group, zxid) in &chosen {
            // A bad choice starts no detector. As with one that fails, sessions then expire by their
            // timeouts, and the default detector does not take its place (rule R76).
            if !self.detectors.contains_key(zxid)
                && let Ok(Some(choice)) = detectors::choice(view, group)
            {
                let detector = Detector {
                    choice,
                    answered: None,
                    answered_at: None,
                    problem: None,
                    back_off: BackOff::default(),
                    poll_at: None,
                };
                self.detectors.insert(*zxid, detector);
            }
        }
        self.by_group = chosen.into_iter().collect();
    }

    fn update_standings(&mut self) {
        let standing = |(group, zxid): (&String, &Zxid)| {
            let detector = self.detectors.get(zxid)?;
            Some(DetectorStanding {
                group: group.clone(),
                answered_at: detector.answered_at,
                faults: detector.back_off.faults(),
                problem: detector.problem.clone(),
            })
        };
        self.standings = self.by_group.iter().filter_map(standing).collect();
    }

    /// Returns the sessions that each of these detectors should assess. Detectors are left out if
    /// none of their sessions is silent, unless they asked to be called now.
    fn judged(&self, by: &[Zxid], now: Tick, active: Tick) -> BTreeMap<Zxid, Vec<Judged<'_>>> {
        let is_due = |zxid: &Zxid| {
            let detector = self.detectors.get(zxid);
            detector.is_some_and(|detector| detector.poll_at.is_some_and(|at| at <= now))
        };
        let start = |zxid: &Zxid| (*zxid, (Vec::new(), is_due(zxid)));
        let mut judged: BTreeMap<Zxid, (Vec<Judged<'_>>, bool)> = by.iter().map(start).collect();
        for (session, subject) in self.subjects.iter() {
            let silent = subject.silent_ms(active) * SILENCE_SHARE;
            let is_late = silent >= u64::from(subject.timeout_ms);
            for detector in self.serving(subject) {
                let Some((sessions, is_worth_it)) = judged.get_mut(&detector) else {
                    continue;
                };
                *is_worth_it |= is_late;
                if sessions.last().is_none_or(|(last, _)| *last != session) {
                    sessions.push((session, subject));
                }
            }
        }
        let worth_it = judged
            .into_iter()
            .filter(|(_, (judged, is_worth_it))| *is_worth_it && !judged.is_empty());
        worth_it
            .map(|(zxid, (sessions, _))| (zxid, sessions))
            .collect()
    }

    /// Returns the only group that the detector of `group`, or a candidate, may see (rule R56).
    fn confinement<'a>(&self, group: &'a str) -> Option<&'a str> {
        Some(group).filter(|group| self.has_document && !group.is_empty())
    }

    /// Returns the row of a session, unless it is outside the `only` group.
    fn row<'a>(
        &self,
        view: &impl View,
        (session, subject): Judged<'a>,
        (detector, only): (Zxid, Option<&str>),
        (now, active): (Tick, Tick),
    ) -> Option<Row<'a>> {
        let record = view.session(session);
        let mut memberships = subject.memberships().iter();
        let membership = match only {
            Some(group) => Some(memberships.find(|one| one.group == group)?),
            None => memberships.next(),
        };
        Some(Row {
            session,
            subject,
            membership,
            opened: record.map_or(LogTime::ZERO, |record| record.opened),
            state: self.state_of(subject, detector, now, active),
            server: subject.server.0,
        })
    }

    fn state_of(&self, subject: &Subject, detector: Zxid, now: Tick, active: Tick) -> State {
        let is_over = subject.silent_ms(active) >= u64::from(subject.timeout_ms);
        match self.current_verdict(subject, detector, now) {
            Some(verdict) if is_over && verdict.hold_until > active => State::Held,
            Some(verdict) if verdict.suspect => State::Suspected,
            _ => State::Fine,
        }
    }

    /// Stores a detector's verdicts, except those on sessions with a later or pending touch.
    fn take(
        &mut self,
        now: Tick,
        by: Zxid,
        asked: &Question,
        verdicts: Vec<Verdict>,
        is_pending: impl Fn(SessionId) -> bool,
    ) {
        let mut look_ms: Option<u64> = None;
        for verdict in verdicts {
            if verdict.look_ms > 0 {
                look_ms = Some(look_ms.map_or(verdict.look_ms, |least| least.min(verdict.look_ms)));
            }
            let Some(subject) = self.subjects.get_mut(verdict.session) else {
                continue;
            };
            subject.verdicts.retain(|verdict| verdict.detector != by);
            let of_touch = verdict.touch == subject.touch && !is_pending(verdict.session);
            let counts = of_touch || mutation::is_on(Mutation::VerdictOfOldTouch);
            if counts && (verdict.suspect || verdict.hold_ms > 0) {
                subject.verdicts.push(DetectorVerdict {
                    detector: by,
                    touch: verdict.touch,
                    asked_at: asked.at,
                    hold_until: asked.active.plus_millis(verdict.hold_ms),
                    suspect: verdict.suspect,
                    why: verdict.why,
                });
            }
        }
        if let Some(detector) = self.detectors.get_mut(&by) {
            detector.answered = Some(asked.at);
            detector.answered_at = Some(now);
            detector.back_off.succeeded();
            detector.problem = None;
            let poll_at = |millis: u64| asked.at.plus_millis(millis.max(POLL_INTERVAL_MS));
            detector.poll_at = look_ms.map(poll_at);
        }
    }

    /// Records that a detector failed. Its earlier verdicts are void.
    fn failed(&mut self, detector: Zxid, now: Tick, failure: &PolicyFailure) {
        let Some(detector) = self.detectors.get_mut(&detector) else {
            return;
        };
        detector.answered = None;
        detector.back_off.failed(now, failure);
        if *failure != PolicyFailure::NotReady {
            detector.problem = Some(failure.to_string().into());
        }
    }

    fn forget_old_expiries(&mut self, active: Tick) {
        while let Some(oldest) = self.expiries.front()
            && active.millis_since(oldest.at) > RECENT_EXPIRY_MS
        {
            self.expiries.pop_front();
        }
    }

    fn expiries_by_zone(&self) -> Expiries<'_> {
        let mut counts = Expiries::new();
        for expiry in &self.expiries {
            let overall = expiry.zones.first().map(|(_, zone)| (None, zone));
            let of_groups = expiry.zones.iter().filter(|_| self.has_document);
            let of_groups = of_groups.map(|(group, zone)| (Some(group.as_str()), zone));
            for (group, zone) in of_groups
                .chain(overall)
                .filter(|(_, zone)| !zone.is_empty())
            {
                *counts.entry(group).or_default().entry(zone).or_default() += 1;
            }
        }
        counts
    }
}

fn is_fresh(asked_at: Tick, now: Tick) -> bool {
    now.millis_since(asked_at) <= VERDICT_MS || mutation::is_on(Mutation::StaleVerdict)
}

/// Returns the team of a group's detector. The default detector has none.
pub(crate) fn team_on(view: &impl View, group: &str) -> Option<Team> {
    let access = view.access().filter(|_| !group.is_empty())?;
    access.target_team(Target::Group(group))
}

impl Detection {
    /// Returns the group that has chosen a detector. The name is empty for the default one.
    pub(crate) fn group_with(&self, detector: Zxid) -> Option<&str> {
        let mut groups = self.by_group.iter();
        groups.find_map(|(group, chosen)| (*chosen == detector).then_some(group.as_str()))
    }

    /// Returns the [`PolicyCall::delays_others`] that a detector of this group would have.
    pub(crate) fn would_delay_others(&self, view: &impl View, group: &str) -> bool {
        team_on(view, group).is_some_and(|team| self.serves_others(view, Some(&team)))
    }

    fn serves_others(&self, view: &impl View, team: Option<&Team>) -> bool {
        let mut groups = self.by_group.keys();
        groups.any(|group| team_on(view, group).as_ref() != team)
    }

    /// Returns whether the next poll is due.
    pub(crate) fn is_due(&self, now: Tick) -> bool {
        now >= self.next_poll
    }

    /// Asks the detectors about silent sessions, and records their suspicions. `observer` is the
    /// health of the leader itself.
    pub(crate) fn run(&mut self, turn: &mut impl Turn, observer: Observer) {
        let more_ms = self.subjects.len() / SUBJECTS_PER_MS;
        let pause_ms = POLL_INTERVAL_MS.max(u64::try_from(more_ms).unwrap_or(u64::MAX));
        self.next_poll = turn.tick().plus_millis(pause_ms);
        self.has_document = turn.view().access().is_some();
        self.adopt(turn.view());
        self.update_standings();
        if self.detectors.is_empty() && self.none_marked && self.observed.is_empty() {
            return;
        }
        let all_read = self
            .subjects
            .read_placements(turn.view(), turn.tick(), PLACEMENTS_PER_POLL);
        self.ask_detectors(turn, observer);
        self.record_suspicions(turn, all_read);
    }

    /// Returns the state of the chosen detectors as of the last poll.
    pub(crate) fn standings(&self) -> Arc<[DetectorStanding]> {
        Arc::clone(&self.standings)
    }

    /// Asks each detector that is not busy, and has a session to assess.
    fn ask_detectors(&mut self, turn: &mut impl Turn, observer: Observer) {
        let (now, active) = (turn.tick(), turn.active());
        self.forget_old_expiries(active);
        let busy: Vec<Asker> = turn.askers().collect();
        let is_free = |(zxid, detector): &(&Zxid, &Detector)| {
            detector.back_off.until() <= now && !busy.contains(&Asker::Detector(**zxid))
        };
        let free = self.detectors.iter().filter(is_free);
        let free = free.map(|(zxid, _)| *zxid).chain(self.stand_ins());
        let free: Vec<Zxid> = free.collect();
        let expiries = self.expiries_by_zone();
        let (mut questions, mut copies, none) = (Vec::new(), Vec::new(), BTreeMap::new());
        for (zxid, sessions) in self.judged(&free, now, active) {
            let input = |group: &str| {
                let only = self.confinement(group);
                let row = |session| self.row(turn.view(), session, (zxid, only), (now, active));
                let rows: Vec<Row<'_>> = sessions.iter().copied().filter_map(row).collect();
                let expired = expiries.iter().find(|(group, _)| **group == only);
                let expired = expired.map_or(&none, |(_, zones)| zones);
                let times = (active, turn.log_time());
                (!rows.is_empty()).then(|| tables::input(&rows, times, expired, observer))
            };
            let mut groups = self.by_group.iter();
            if let Some((group, _)) = groups.find(|(_, detector)| **detector == zxid) {
                let team = team_on(turn.view(), group);
                questions.extend(input(group).map(|tables| (zxid, team, tables)));
                copies.extend(self.copies((zxid, group), input));
            }
        }
        for (id, question) in copies {
            self.keep_copy(id, question);
        }
        let is_shared = questions
            .first()
            .is_some_and(|(_, team, _)| self.serves_others(turn.view(), team.as_ref()));
        for (zxid, team, tables) in questions {
            let Some(detector) = self.detectors.get_mut(&zxid) else {
                continue;
            };
            detector.poll_at = None;
            let choice = detector.choice.clone();
            let call = PolicyCall {
                world: PolicyWorld::FailureDetector,
                digest: choice.digest,
                configuration: choice.configuration.into_bytes(),
                tables: Some(tables),
                for_operator: false,
                delays_others: is_shared && team.is_some(),
                team,
            };
            turn.ask(Asker::Detector(zxid), call);
        }
    }

    /// Handles a detector's answer. `is_pending` returns whether a touch of a session waits for its
    /// quorum round: a verdict on such a session does not count.
    pub(crate) fn answered(
        &mut self,
        now: Tick,
        detector: Zxid,
        asked: &Question,
        answer: PolicyAnswer,
        is_pending: impl Fn(SessionId) -> bool,
    ) {
        let verdicts = answer.and_then(|tables| {
            tables::read(&tables).map_err(|message| PolicyFailure::Fault {
                kind: "bad-answer".to_owned(),
                message,
            })
        });
        match verdicts {
            Ok(verdicts) if is_fresh(asked.at, now) => {
                self.take(now, detector, asked, verdicts, is_pending);
            }
            Ok(_) => {}
            Err(failure) => self.failed(detector, now, &failure),
        }
    }
}
