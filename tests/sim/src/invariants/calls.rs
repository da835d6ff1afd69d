//! The calls of one recipe in the committed log, and those that wait. The invariants of barriers,
//! latches and rate limits compare what clients get with what they have requested. They do not
//! depend on the nodes of the recipe.

use std::collections::BTreeMap;

use folkmoot_proto::batch::Txn;
use folkmoot_proto::client::{Operation, Request};
use folkmoot_proto::effect::Effect;
use folkmoot_proto::reply::{Outcome, Refusal, Reply};
use folkmoot_proto::session::Revocations;
use folkmoot_proto::{LogTime, SessionId, Zxid};
use serde_json::Value;

use crate::runtime::Known;

/// A call of a recipe.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    /// The transaction that executed the call.
    pub(crate) zxid: Zxid,
    pub(crate) session: SessionId,
    pub(crate) operation: String,
    pub(crate) arguments: Value,
}

/// The answer of a recipe to a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    Replied(Value),
    Waits,
    /// The recipe rejected the call with this code.
    Rejected(String),
}

/// The calls of a recipe that wait, by the transactions that executed them.
#[derive(Clone, Debug)]
pub(crate) struct Calls {
    recipe: Known,
    waiting: BTreeMap<Zxid, Call>,
}

/// The part of a transaction that concerns the calls of a recipe.
#[derive(Clone, Debug)]
pub(crate) struct Step {
    pub(crate) now: LogTime,
    /// The call that the transaction executes, unless the kernel refused it or the recipe faulted.
    pub(crate) called: Option<(Call, Answer)>,
    /// The calls that have waited and get their reply, in the order of their arrival. A reply is null
    /// if the kernel withholds it, because the caller has lost its right (rule R54).
    pub(crate) served: Vec<(Call, Value)>,
}

impl Call {
    /// Returns the name of the barrier, latch or bucket.
    pub(crate) fn name(&self) -> &str {
        self.arguments["name"].as_str().unwrap_or_default()
    }
}

impl Step {
    /// Returns the calls that get a reply, in the order of their arrival.
    pub(crate) fn replied(&self) -> impl Iterator<Item = (&Call, &Value)> {
        let called = self
            .called
            .iter()
            .filter_map(|(call, answer)| match answer {
                Answer::Replied(reply) => Some((call, reply)),
                _ => None,
            });
        let served = self.served.iter().map(|(call, reply)| (call, reply));
        served.chain(called)
    }
}

impl Calls {
    pub(crate) fn new(recipe: Known) -> Self {
        Self {
            recipe,
            waiting: BTreeMap::new(),
        }
    }

    /// Records a transaction. `request` is the one that it answers, if any.
    pub(crate) fn step(
        &mut self,
        (zxid, now): (Zxid, LogTime),
        txn: &Txn,
        request: Option<&Request>,
    ) -> Step {
        let mut served = Vec::new();
        for completion in &txn.completions {
            let reply = match &completion.reply {
                Ok(Outcome::Invoked(reply)) => json(reply),
                Err(refusal) if refusal.is_access_denied() && dooms(txn, completion.session) => {
                    Value::Null
                }
                _ => continue,
            };
            let call = self.waiting.get(&Zxid(completion.ticket.0));
            served.extend(call.map(|call| (call.clone(), reply)));
        }
        served.sort_by_key(|(call, _)| call.zxid);
        for effect in &txn.effects {
            if let Effect::EndWait { ticket } = effect {
                self.waiting.remove(&Zxid(ticket.0));
            }
        }
        let called = self.called(zxid, txn, request);
        if let Some((call, Answer::Waits)) = &called {
            self.waiting.insert(zxid, call.clone());
        }
        Step {
            now,
            called,
            served,
        }
    }

    /// Returns the calls that wait, in the order of their arrival.
    pub(crate) fn waiting(&self, operation: &str, name: &str) -> Vec<&Call> {
        let is_wanted = |call: &&Call| call.operation == operation && call.name() == name;
        self.waiting.values().filter(is_wanted).collect()
    }

    fn called(&self, zxid: Zxid, txn: &Txn, request: Option<&Request>) -> Option<(Call, Answer)> {
        let origin = txn.origin.as_ref()?;
        let (operation, arguments) = call_of(self.recipe, request?)?;
        let call = Call {
            zxid,
            session: origin.session,
            operation: operation.to_owned(),
            arguments,
        };
        Some((call, answer(&origin.reply)?))
    }
}

/// Returns the operation and the arguments of a request, if it calls this recipe.
pub(crate) fn call_of(recipe: Known, request: &Request) -> Option<(&str, Value)> {
    match &request.operation {
        Operation::Invoke {
            mount,
            operation,
            payload,
        } if mount == recipe.mount() => Some((operation, serde_json::from_slice(payload).ok()?)),
        _ => None,
    }
}

/// Returns whether a transaction lets a session expire, as it does after withholding a success.
fn dooms(txn: &Txn, session: SessionId) -> bool {
    txn.effects.iter().any(|effect| {
        matches!(effect, Effect::CreateNode { path, .. } | Effect::SetNode { path, .. }
            if *path == Revocations::path(session))
    })
}

fn answer(reply: &Reply) -> Option<Answer> {
    match reply {
        Ok(Outcome::Invoked(reply)) => Some(Answer::Replied(json(reply))),
        Ok(Outcome::Waiting(_)) => Some(Answer::Waits),
        Err(Refusal::Rejected { code, .. }) => Some(Answer::Rejected(code.clone())),
        _ => None,
    }
}

fn json(reply: &[u8]) -> Value {
    serde_json::from_slice(reply).unwrap_or_default()
}
