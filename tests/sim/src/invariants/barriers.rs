//! Nobody enters a barrier before enough participants are there, and then all of them enter. Nobody
//! who waits for the others when leaving returns before all have left.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_proto::batch::Txn;
use folkmoot_proto::client::Request;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::{LogTime, SessionId, Zxid};

use super::calls::{Answer, Call, Calls, Step};
use crate::runtime::Known;
use crate::seen::Event;
use crate::violation::Violation;

/// Returns the number of participants for which clients wait at a barrier. All participants of a
/// barrier must agree on it.
pub(crate) fn participants(name: &str) -> usize {
    match name {
        "0" => 2,
        _ => 3,
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Barriers {
    calls: Calls,
    barriers: BTreeMap<String, Barrier>,
}

#[derive(Clone, Debug, Default)]
struct Barrier {
    /// The participants that have entered: the token and the session of each.
    inside: BTreeMap<Zxid, SessionId>,
    /// The calls of participants that have left and must wait for those inside.
    leaving: BTreeSet<Zxid>,
}

impl Barrier {
    /// Removes participants. When the last one has left, all who wait for that can return.
    fn retain(&mut self, stays: impl Fn(Zxid, SessionId) -> bool) {
        self.inside.retain(|token, session| stays(*token, *session));
        if self.inside.is_empty() {
            self.leaving.clear();
        }
    }
}

impl Default for Barriers {
    fn default() -> Self {
        Self {
            calls: Calls::new(Known::Barrier),
            barriers: BTreeMap::new(),
        }
    }
}

impl Barriers {
    /// Checks a transaction. `request` is the one that it answers, if any.
    pub(crate) fn check(
        &mut self,
        at: (Zxid, LogTime),
        txn: &Txn,
        request: Option<&Request>,
    ) -> Result<Vec<Event>, Violation> {
        let step = self.calls.step(at, txn, request);
        for effect in &txn.effects {
            if let Effect::CloseSession { session, .. } = effect {
                for barrier in self.barriers.values_mut() {
                    barrier.retain(|_, of| of != *session);
                }
            }
        }
        let checked = self.leave(&step).and_then(|()| self.enter(&step));
        checked.map_err(|what| {
            let facts = format!("zxid {}: {what}: {step:?}, {:?}", at.0, self.barriers);
            Violation::new("barriers", facts)
        })
    }

    fn leave(&mut self, step: &Step) -> Result<(), &'static str> {
        let is_leave = |call: &Call| call.operation == "leave";
        if let Some((call, answer)) = step.called.as_ref().filter(|(call, _)| is_leave(call)) {
            let token = Zxid(call.arguments["token"].as_u64().unwrap_or_default());
            let mut barriers = self.barriers.values_mut();
            let barrier = barriers.find(|of| of.inside.contains_key(&token));
            let (barrier, answer) = match (barrier, answer) {
                (None, Answer::Rejected(_)) => return Ok(()),
                (None, _) => return Err("a participant leaves that was not inside"),
                (Some(_), Answer::Rejected(_)) => return Err("a participant cannot leave"),
                (Some(barrier), answer) => (barrier, answer),
            };
            barrier.retain(|of, _| of != token);
            if !barrier.inside.is_empty() {
                match answer {
                    Answer::Waits => barrier.leaving.insert(call.zxid),
                    _ => return Err("a participant does not wait for those inside"),
                };
            }
        }
        let mut served = step.served.iter().filter(|(call, _)| is_leave(call));
        let must_wait = |call: &Call| {
            let mut barriers = self.barriers.values();
            barriers.any(|of| of.leaving.contains(&call.zxid))
        };
        match served.any(|(call, _)| must_wait(call)) {
            true => Err("a participant returns while others are inside"),
            false => Ok(()),
        }
    }

    fn enter(&mut self, step: &Step) -> Result<Vec<Event>, &'static str> {
        let mut entered: BTreeMap<&str, Vec<&Call>> = BTreeMap::new();
        for (call, reply) in step.replied().filter(|(call, _)| call.operation == "enter") {
            if !reply.is_null() && reply["token"] != call.zxid.0 {
                return Err("the token is not that of the participant");
            }
            entered.entry(call.name()).or_default().push(call);
        }
        let mut events = Vec::new();
        for (name, calls) in entered {
            let barrier = self.barriers.entry(name.to_owned()).or_default();
            if barrier.inside.is_empty() {
                if calls.len() < participants(name) {
                    return Err("participants enter before enough are there");
                }
                events.push(Event::BarrierPassed);
            }
            let sessions = calls.iter().map(|call| (call.zxid, call.session));
            barrier.inside.extend(sessions);
        }
        let is_enter = |(call, _): &&(Call, Answer)| call.operation == "enter";
        let Some((call, answer)) = step.called.as_ref().filter(is_enter) else {
            return Ok(events);
        };
        let name = call.name();
        let waiting = self.calls.waiting("enter", name).len();
        let has_round = self
            .barriers
            .get(name)
            .is_some_and(|of| !of.inside.is_empty());
        let present = waiting + usize::from(matches!(answer, Answer::Rejected(_)));
        let may_enter = has_round || present >= participants(name);
        match answer {
            Answer::Rejected(code) if code != "incomplete" => Ok(events),
            _ if may_enter && (waiting > 0 || matches!(answer, Answer::Rejected(_))) => {
                Err("a participant does not enter, although enough are there")
            }
            _ => Ok(events),
        }
    }
}
