//! The encoding of a line. Every server writes one for every transaction, so it is appended directly
//! to the output, without a [`Line`] in between.

use folkmoot_proto::access::Difference;
use folkmoot_proto::access::shown_identity;
use folkmoot_proto::batch::Txn;
pub use folkmoot_proto::calendar::time_text;
use folkmoot_proto::intent::TEXT_BYTES_MAX;
use folkmoot_proto::partition::PartitionId;
use folkmoot_proto::reply::TreeOutcome;
use folkmoot_proto::{Digest, SessionId, Zxid};
use serde::{Deserialize, Serialize};

use super::summary::{self, Summary};
use super::{Auditor, Piece};

/// A decoded line.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Line {
    pub zxid: Zxid,
    /// The zxid of the previous line, if an import has made the zxid jump.
    pub after: Option<Zxid>,
    /// The leader's time, as [`time_text`] writes it.
    pub time: String,
    pub session: Option<SessionId>,
    /// `None` if the kernel acts for no client.
    pub identity: Option<String>,
    pub address: Option<String>,
    /// The hash of the key or token, where a client has shown it.
    pub credential: Option<Digest>,
    pub operation: String,
    /// The operation of a plugin or on partitions, a member, a component, a session or a server.
    pub name: Option<String>,
    /// The targets of the request, and then all changed nodes.
    #[serde(default)]
    pub paths: Vec<String>,
    /// The change of each path. Empty if there is none, or if `operation` names it.
    #[serde(default)]
    pub changes: Vec<Option<Change>>,
    /// The number of further targets of a refused request.
    #[serde(default)]
    pub omitted: u32,
    /// The version of a new access document.
    pub version: Option<u64>,
    /// The rights, tokens and revocations that it changes. Since feature level 3.
    pub difference: Option<Difference>,
    /// Its text, in pieces of the former one. Since feature level 3.
    pub edit: Option<Vec<Piece>>,
    /// `ok`, `waiting`, or the code of a refusal.
    pub result: String,
    /// The code of a rejection, or the explanation of a denial.
    pub reason: Option<String>,
    /// The number of earlier refusals of this team and operation that have no line.
    #[serde(default)]
    pub unlogged: u64,
    #[serde(default)]
    pub waits: Vec<EndedWait>,
    /// Since feature level 4.
    #[serde(default)]
    pub losses: Vec<Loss>,
    /// The grants that a recipe revokes. Since feature level 5.
    #[serde(default)]
    pub revoked: Vec<RevokedGrant>,
}

impl Line {
    /// Returns the zxid of the previous line.
    #[must_use]
    pub fn previous(&self) -> Zxid {
        self.after.unwrap_or(Zxid(self.zxid.0.saturating_sub(1)))
    }

    #[must_use]
    pub fn is_refused(&self) -> bool {
        !["ok", "waiting"].contains(&self.result.as_str())
    }
}

/// The change of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Change {
    Create,
    Set,
    Delete,
    /// Its access control list has changed, or an import has replaced its stat.
    Attributes,
}

/// The result of a request that has waited.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedWait {
    /// The line of the request.
    pub zxid: Zxid,
    pub session: SessionId,
    pub result: String,
}

/// Partitions that continue without their newest data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Loss {
    /// The group, as `group:NAME`.
    pub target: String,
    pub partitions: Vec<PartitionId>,
    /// The member that has the data; empty if it has reported its replica as failed.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub holder: String,
    /// Whether an operator has accepted the loss.
    pub accepted: bool,
}

/// A grant whose holder must release it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RevokedGrant {
    pub path: String,
    pub token: Zxid,
    pub session: SessionId,
}

/// Appends the line of a transaction. The auditor has the zxid of the previous one.
pub(super) fn write(
    auditor: &Auditor,
    (zxid, time): (Zxid, &str),
    txn: &Txn,
    access: Option<(Difference, Vec<Piece>)>,
    out: &mut Vec<u8>,
) {
    let summary = Summary::new(zxid, txn);
    put(out, b"{\"zxid\":", &zxid);
    if auditor.zxid.next() != zxid {
        put(out, b",\"after\":", &auditor.zxid);
    }
    write_client(auditor, time, &summary, out);
    put(out, b",\"operation\":", summary.operation);
    if let Some(intent) = summary.intent.filter(|intent| !intent.name.is_empty()) {
        put(out, b",\"name\":", &intent.name);
    }
    write_paths(auditor, &summary, txn, out);
    if let Some(version) = summary.version {
        put(out, b",\"version\":", &version);
    }
    if let Some((difference, edit)) = access {
        put(out, b",\"difference\":", &difference);
        put(out, b",\"edit\":", &edit);
    }
    let reply = txn.origin.as_ref().map(|origin| &origin.reply);
    let (result, reason) = match summary.refused {
        Some(refused) => (refused.code.as_str(), Some(refused.reason.as_str())),
        None => (
            reply.map_or("ok", summary::result),
            reply.and_then(summary::reason),
        ),
    };
    put(out, b",\"result\":", result);
    if let Some(reason) = reason {
        let (first, _) = reason.split_at(reason.floor_char_boundary(TEXT_BYTES_MAX));
        put(out, b",\"reason\":", first);
    }
    if let Some(refused) = summary.refused.filter(|refused| refused.unlogged > 0) {
        put(out, b",\"unlogged\":", &refused.unlogged);
    }
    if !txn.completions.is_empty() {
        let waits = txn.completions.iter().map(|completion| EndedWait {
            zxid: completion.ticket.zxid(),
            session: completion.session,
            result: summary::result(&completion.reply).to_owned(),
        });
        put(out, b",\"waits\":", &waits.collect::<Vec<_>>());
    }
    let losses = summary::losses(auditor, &txn.effects);
    if !losses.is_empty() {
        put(out, b",\"losses\":", &losses);
    }
    let revoked = summary::revoked(&txn.effects);
    if !revoked.is_empty() {
        put(out, b",\"revoked\":", &revoked);
    }
    out.extend_from_slice(b"}\n");
}

/// Writes the same lines as [`write()`] for the plain writes of a batch, without decoding their
/// values. A busy cluster has mostly these, in runs from one session.
pub(super) struct PlainWrites<'a> {
    time: &'a str,
    /// The session of the previous line, if that was a plain write.
    session: Option<SessionId>,
    /// The time and the client of that line.
    client: Vec<u8>,
}

impl<'a> PlainWrites<'a> {
    pub(super) const fn at(time: &'a str) -> Self {
        Self {
            time,
            session: None,
            client: Vec::new(),
        }
    }

    /// Appends the line of an encoded transaction. Returns false if it is no plain write.
    pub(super) fn write(
        &mut self,
        auditor: &Auditor,
        zxid: Zxid,
        txn: &[u8],
        out: &mut Vec<u8>,
    ) -> bool {
        let previous = self.session.take();
        let write = Txn::peek_write(txn).filter(|_| auditor.zxid.next() == zxid);
        let Some((session, outcome, path)) = write else {
            return false;
        };
        let operation: &[u8] = match outcome {
            TreeOutcome::Created { .. } => br#","operation":"create","paths":["#,
            TreeOutcome::Set { .. } => br#","operation":"set","paths":["#,
            TreeOutcome::Deleted => br#","operation":"delete","paths":["#,
            TreeOutcome::Checked => return false,
        };
        self.session = Some(session);
        if self.session != previous {
            let summary = Summary {
                session: self.session,
                ..Summary::default()
            };
            self.client.clear();
            write_client(auditor, self.time, &summary, &mut self.client);
        }
        put(out, b"{\"zxid\":", &zxid);
        out.extend_from_slice(&self.client);
        put(out, operation, path);
        out.extend_from_slice(b"],\"result\":\"ok\"}\n");
        true
    }
}

fn write_client(auditor: &Auditor, time: &str, summary: &Summary<'_>, out: &mut Vec<u8>) {
    put(out, b",\"time\":", time);
    if let Some(session) = summary.session {
        put(out, b",\"session\":", &session);
    }
    let client = match summary.credential {
        Some(credential) => Some((&credential.identity, &credential.address)),
        None => (summary.session)
            .and_then(|session| auditor.sessions.get(&session))
            .map(|client| (&client.identity, &client.address)),
    };
    if let Some((identity, address)) = client {
        put(out, b",\"identity\":", shown_identity(identity));
        if let Some(address) = address {
            put(out, b",\"address\":", address);
        }
    }
    if let Some(hash) = summary.credential.and_then(|shown| shown.proof.hash()) {
        put(out, b",\"credential\":", &hash);
    }
}

fn write_paths(auditor: &Auditor, summary: &Summary<'_>, txn: &Txn, out: &mut Vec<u8>) {
    let mut changes = summary::changes(&txn.effects);
    if summary.is_plain {
        let first = (changes.next(), changes.next());
        if let (Some((path, _)), None) = first {
            return put(out, b",\"paths\":", &[path]);
        }
    }
    let mut paths: Vec<&str> = match summary.intent {
        Some(intent) => intent.targets.iter().map(String::as_str).collect(),
        None => Vec::from_iter(summary::targets(auditor, &txn.effects)),
    };
    let mut kinds = vec![None; paths.len()];
    for (path, change) in summary::changes(&txn.effects) {
        paths.push(path);
        kinds.push(Some(change));
    }
    if !paths.is_empty() {
        put(out, b",\"paths\":", &paths);
    }
    if kinds.last().is_some_and(Option::is_some) {
        put(out, b",\"changes\":", &kinds);
    }
    if let Some(intent) = summary.intent.filter(|intent| intent.omitted > 0) {
        put(out, b",\"omitted\":", &intent.omitted);
    }
}

#[inline]
fn put<T: Serialize + ?Sized>(out: &mut Vec<u8>, key: &[u8], value: &T) {
    out.extend_from_slice(key);
    let written = serde_json::to_writer(out, value);
    assert!(written.is_ok(), "texts and numbers can be encoded");
}
