//! The comparison of two failure detectors on the same question (`folkmoot plugin shadow`).

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::partition::PolicyConfig;
use folkmoot_proto::{SessionId, Zxid};
use serde_json::{Value, json};

use super::Detection;
use super::subjects::{Membership, Subject};
use super::tables::{self, Verdict, u64s};
use crate::policy::{PolicyAnswer, Table};

/// Maximum number of sessions that the description of a difference lists. Others are counted.
const LISTED_MAX: usize = 50;

/// A request for a copy of the next question to a group's detector.
#[derive(Debug)]
pub(super) struct Observed {
    /// The group; empty for the default detector.
    group: String,
    question: Option<DetectorQuestion>,
}

/// A question to a failure detector.
#[derive(Debug)]
pub(crate) struct DetectorQuestion {
    /// The active detector, or none if no detector is chosen. Then sessions expire after their
    /// timeout, and no member becomes suspect.
    pub(crate) active: Option<PolicyConfig>,
    pub(crate) tables: Vec<Table>,
    /// Whether this is the group's part of a question to the default detector, whose configuration
    /// the group's team cannot read.
    pub(crate) is_excerpt: bool,
}

/// The sessions on which two detectors differ, with the decisions of both.
pub(crate) type Differences = BTreeMap<SessionId, [Decision; 2]>;

/// The effect of a verdict.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Decision {
    suspects: bool,
    /// Whether the session outlives its timeout.
    delays_expiry: bool,
}

/// The decisions of a detector, with its reasons.
type Decisions = BTreeMap<SessionId, (Decision, String)>;

impl Detection {
    /// Requests a copy of the next question to a group's detector. `id` is the zxid of the request
    /// that needs it, and stands for the detector if none is chosen.
    pub(crate) fn observe(&mut self, group: &str, id: Zxid) {
        self.observed.entry(id).or_insert_with(|| Observed {
            group: group.to_owned(),
            question: None,
        });
    }

    /// Ends the request for a copy, and returns the question if there was one.
    pub(crate) fn take_question(&mut self, id: Zxid) -> Option<DetectorQuestion> {
        self.observed.remove(&id)?.question
    }

    /// Adds the ids that stand for the detectors of observed groups, where none is chosen.
    pub(super) fn add_stand_ins(&self, chosen: &mut Vec<(String, Zxid)>) {
        for (id, observed) in &self.observed {
            let serves = |(group, _): &(String, Zxid)| group.is_empty() || *group == observed.group;
            if !chosen.iter().any(serves) {
                chosen.push((observed.group.clone(), *id));
            }
        }
    }

    /// Returns those of these ids that are in use.
    pub(super) fn stand_ins(&self) -> impl Iterator<Item = Zxid> {
        let observed = self.observed.iter();
        observed.filter_map(|(id, observed)| self.serves(&observed.group).filter(|by| by == id))
    }

    /// Returns the requested copies of the question to the detector of a group. `input` returns the
    /// tables that a group's team may see, unless they have no session.
    pub(super) fn copies(
        &self,
        (detector, group): (Zxid, &str),
        input: impl Fn(&str) -> Option<Vec<Table>>,
    ) -> Vec<(Zxid, DetectorQuestion)> {
        let copy = |(id, observed): (&Zxid, &Observed)| {
            self.serves(&observed.group).filter(|by| *by == detector)?;
            let chosen = self.detectors.get(&detector);
            let question = DetectorQuestion {
                active: chosen.map(|chosen| chosen.choice.clone()),
                tables: input(&observed.group)?,
                is_excerpt: self.has_document && observed.group != group,
            };
            Some((*id, question))
        };
        self.observed.iter().filter_map(copy).collect()
    }

    /// Keeps a copy until it is taken.
    pub(super) fn keep_copy(&mut self, id: Zxid, question: DetectorQuestion) {
        if let Some(observed) = self.observed.get_mut(&id) {
            observed.question = Some(question);
        }
    }

    /// Compares two answers to the same question, for the members of a group, or for all sessions
    /// if `group` is empty. Returns whether they differ, and describes the differences that are not
    /// `known` from the question before. Without an answer of the active detector, the kernel alone
    /// decides.
    pub(crate) fn compare(
        &self,
        group: &str,
        tables: &[Table],
        (active, candidate): (Option<PolicyAnswer>, PolicyAnswer),
        known: &mut Differences,
    ) -> (bool, Option<Value>) {
        // The default detector also assesses the members of other groups.
        let read = |answer| -> Result<Decisions, String> {
            let mut decisions = decisions(answer, tables)?;
            decisions.retain(|session, _| group.is_empty() || self.is_member(*session, group));
            Ok(decisions)
        };
        let active = active.map_or_else(|| Ok(Decisions::new()), read);
        let candidate = read(candidate);
        let subjects = tables.iter().find(|table| table.name == "subjects");
        let mut difference = json!({
            "call": { "sessions": subjects.map_or(0, |table| table.rows) },
            "active": summary(&active),
            "candidate": summary(&candidate),
        });
        let (active, candidate) = match (active, candidate) {
            (Ok(active), Ok(candidate)) => (active, candidate),
            (active, candidate) => {
                let is_different = active != candidate;
                return (is_different, is_different.then_some(difference));
            }
        };
        let sessions: BTreeSet<&SessionId> = active.keys().chain(candidate.keys()).collect();
        let both = |session: &SessionId| {
            let by = |all: &Decisions| all.get(session).map(|(made, _)| *made).unwrap_or_default();
            [by(&active), by(&candidate)]
        };
        let differences = sessions
            .into_iter()
            .map(|session| (*session, both(session)));
        let differences: Differences = differences.filter(|(_, [a, b])| a != b).collect();
        let before = core::mem::replace(known, differences);
        let new = known
            .iter()
            .filter(|(session, both)| before.get(session) != Some(both));
        let new: Vec<SessionId> = new.map(|(session, _)| *session).collect();
        if new.is_empty() {
            return (!known.is_empty(), None);
        }
        if let Some(fields) = difference.as_object_mut() {
            let listed = new.iter().take(LISTED_MAX);
            let listed =
                listed.map(|session| self.describe(*session, group, tables, [&active, &candidate]));
            fields.insert("differently".to_owned(), json!(new.len()));
            fields.insert("members".to_owned(), listed.collect());
        }
        (true, Some(difference))
    }

    fn memberships(&self, session: SessionId) -> &[Membership] {
        self.subjects.get(session).map_or(&[], Subject::memberships)
    }

    fn is_member(&self, session: SessionId, group: &str) -> bool {
        let mut memberships = self.memberships(session).iter();
        memberships.any(|membership| membership.group == group)
    }

    fn describe(
        &self,
        session: SessionId,
        group: &str,
        tables: &[Table],
        by: [&Decisions; 2],
    ) -> Value {
        let only = self.confinement(group);
        let memberships = self.memberships(session).iter();
        let memberships = memberships.filter(|one| only.is_none_or(|group| one.group == group));
        let names =
            memberships.map(|membership| format!("{}/{}", membership.group, membership.member));
        let [active, candidate] = by.map(|by| match by.get(&session) {
            Some((decision, why)) => described(*decision, why),
            None => described(Decision::default(), ""),
        });
        let [_, silent_ms, timeout_ms] = subject(session, tables).unwrap_or_default();
        json!({
            "session": session,
            "member": names.collect::<Vec<_>>(),
            "silent_ms": silent_ms,
            "timeout_ms": timeout_ms,
            "active": active,
            "candidate": candidate,
        })
    }
}

fn described(decision: Decision, why: &str) -> Value {
    json!({ "suspects": decision.suspects, "delays_expiry": decision.delays_expiry, "says": why })
}

/// Reads the verdicts that have an effect.
fn decisions(answer: PolicyAnswer, tables: &[Table]) -> Result<Decisions, String> {
    let answer = answer.map_err(|failure| failure.to_string())?;
    let decide = |verdict: Verdict| {
        let [touch, silent_ms, timeout_ms] = subject(verdict.session, tables)?;
        let decision = Decision {
            suspects: verdict.suspect,
            delays_expiry: verdict.hold_ms > 0
                && silent_ms.saturating_add(verdict.hold_ms) > timeout_ms,
        };
        // The kernel ignores a verdict on an earlier touch.
        let has_effect = verdict.touch == touch && decision != Decision::default();
        has_effect.then_some((verdict.session, (decision, verdict.why)))
    };
    Ok(tables::read(&answer)?
        .into_iter()
        .filter_map(decide)
        .collect())
}

/// Returns the last touch of a session at the time of the question, for how long it was silent, and
/// its timeout.
fn subject(session: SessionId, tables: &[Table]) -> Option<[u64; 3]> {
    let subjects = tables.iter().find(|table| table.name == "subjects")?;
    let row = u64s(subjects, "key").ok()?.binary_search(&session.0).ok()?;
    let cell = |column| u64s(subjects, column).ok()?.get(row).copied();
    Some([cell("touch")?, cell("silent-ms")?, cell("timeout-ms")?])
}

fn summary(decisions: &Result<Decisions, String>) -> Value {
    let decisions = match decisions {
        Ok(decisions) => decisions.values(),
        Err(problem) => return json!({ "problem": problem }),
    };
    let suspects = decisions
        .clone()
        .filter(|(decision, _)| decision.suspects)
        .count();
    let delayed = decisions
        .filter(|(decision, _)| decision.delays_expiry)
        .count();
    json!({ "suspects": suspects, "delays": delayed })
}
