//! The merged audit of the servers equals the committed log (rule R57): it has a line for each
//! transaction, and all servers write the same bytes for it.
//!
//! A server audits the entries that it applies. After a restart or a snapshot it starts over from its
//! state, so that its own lines have gaps and repeats.

use std::collections::{BTreeMap, VecDeque};

use folkmoot_core::audit::{Auditor, Line};
use folkmoot_core::state::State;
use folkmoot_proto::batch::Txn;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::entry::Entry;
use folkmoot_proto::reply::{Outcome, Refusal};
use folkmoot_proto::{LogIndex, ServerId, SessionId, Zxid};

use crate::oracle::Oracle;
use crate::violation::{Checked, violation};

#[derive(Clone, Debug, Default)]
pub(crate) struct Audit {
    entries: BTreeMap<LogIndex, Entry>,
    auditors: BTreeMap<ServerId, Auditor>,
    /// The committed transactions for which no server has written a line yet.
    expected: VecDeque<Facts>,
    merged: BTreeMap<Zxid, String>,
}

/// The facts that the line of a transaction must have.
#[derive(Clone, Debug)]
struct Facts {
    zxid: Zxid,
    /// The session, identity and result of its request.
    request: Option<(SessionId, String, String)>,
    changed: Vec<String>,
}

impl Audit {
    pub(crate) fn committed(&mut self, entry: &Entry) {
        self.entries.insert(entry.index, entry.clone());
    }

    /// Records `txn`, which is about to be applied.
    pub(crate) fn logged(&mut self, oracle: &Oracle, zxid: Zxid, txn: &Txn) {
        let request = txn.origin.as_ref().map(|origin| {
            let result = match &origin.reply {
                Ok(Outcome::Waiting(_)) => "waiting",
                Ok(_) => "ok",
                Err(Refusal::MultiRefused { code, .. }) => code,
                Err(refusal) => refusal.code(),
            };
            let identity = oracle.credential(origin.session).identity.clone();
            (origin.session, identity, result.to_owned())
        });
        let mut changed = Vec::new();
        for effect in &txn.effects {
            match effect {
                Effect::CreateNode { path, .. }
                | Effect::SetNode { path, .. }
                | Effect::DeleteNode { path, .. } => changed.push(path.clone()),
                // The attributes of a node that was just written are part of that change.
                Effect::SetAttributes { path, .. } | Effect::SetHistory { path, .. }
                    if changed.last() != Some(path) =>
                {
                    changed.push(path.clone());
                }
                _ => {}
            }
        }
        self.expected.push_back(Facts {
            zxid,
            request,
            changed,
        });
    }

    /// Records the state on which a server is about to apply entries.
    pub(crate) fn continues(&mut self, server: ServerId, state: &State) {
        if self.auditors.get(&server).map(Auditor::index) != Some(state.position().index) {
            self.auditors.insert(server, Auditor::after(state));
        }
    }

    /// Checks the lines of the entries that a server has applied since.
    pub(crate) fn applied(&mut self, server: ServerId, state: &State) -> Checked {
        let auditor = self.auditors.entry(server).or_default();
        let mut out = Vec::new();
        while auditor.index() < state.position().index {
            let entry = &self.entries[&auditor.index().next()];
            let written = auditor.write(entry, Zxid::ZERO, &mut out);
            written.map_err(|error| violation!("audit", "server {server}: {error}"))?;
        }
        for text in String::from_utf8_lossy(&out).lines() {
            let wrong = |what: String| violation!("audit", "server {server} writes {text}, {what}");
            let line: Line =
                serde_json::from_str(text).map_err(|error| wrong(error.to_string()))?;
            if let Some(first) = self.merged.get(&line.zxid) {
                if first != text {
                    return Err(wrong(format!("but another one has written {first}")));
                }
                continue;
            }
            let facts = self.expected.pop_front();
            if !facts.as_ref().is_some_and(|facts| facts.are_in(&line)) {
                return Err(wrong(format!("but the log has {facts:?}")));
            }
            self.merged.insert(line.zxid, text.to_owned());
        }
        let applied = state.position().zxid;
        match self.expected.front().filter(|facts| facts.zxid <= applied) {
            Some(facts) => Err(violation!("audit", "no server has a line for {facts:?}")),
            None => Ok(()),
        }
    }
}

impl Facts {
    fn are_in(&self, line: &Line) -> bool {
        let is_of_request = |(session, identity, result): &(SessionId, String, String)| {
            line.session == Some(*session)
                && line.identity.as_ref() == Some(identity)
                && line.result == *result
        };
        line.zxid == self.zxid
            && self.request.as_ref().is_none_or(is_of_request)
            && line.paths.ends_with(&self.changed)
    }
}
