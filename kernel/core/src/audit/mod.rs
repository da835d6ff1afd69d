//! The audit log: one line of JSON for each committed transaction (rule R57).
//!
//! A line depends only on the log, so all servers write the same bytes. It never contains a value,
//! a payload, a secret or the message of a plugin.
//!
//! - `intent`: what the leader adds to a transaction whose effects do not show the request.
//! - `summary`: the operation, the paths and the result of a transaction.
//! - `line`: their encoding.
//! - `document`: the versions of the access document.

mod document;
pub(crate) mod intent;
mod line;
mod summary;

use std::collections::BTreeMap;

use folkmoot_proto::access::{Access, CLIENT, Credential, Difference};
use folkmoot_proto::batch::{Batch, Txn};
use folkmoot_proto::bootstrap::Bootstrap;
use folkmoot_proto::codec::{Compact as _, DecodeError, Input};
use folkmoot_proto::effect::Effect;
use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::servers::Servers;
use folkmoot_proto::{LogIndex, MapId, MountId, SessionId, Zxid};
use serde::{Deserialize, Serialize};

pub use self::document::{Piece, StoredDocument, UnreadableDocument};
use self::line::PlainWrites;
pub use self::line::{Change, EndedWait, Line, Loss, RevokedGrant, time_text};
use crate::mutation::{self, Mutation};
use crate::state::{LEVEL_OF_AUDITED_RIGHTS, State, View};

/// Turns entries into lines. It is the part of the state that lines need, and serialisable, so that
/// a file of lines can begin with it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Auditor {
    /// The last entry that it has seen.
    index: LogIndex,
    /// The last transaction that it has seen.
    #[serde(rename = "after")]
    zxid: Zxid,
    sessions: BTreeMap<SessionId, Client>,
    /// The path of each mount.
    mounts: BTreeMap<MountId, String>,
    /// The group of each partition map, as `group:NAME`.
    maps: BTreeMap<MapId, String>,
    /// `None` in the header of an earlier release.
    access: Option<StoredDocument>,
    /// Whether the feature level permits lines to show how the document changes.
    #[serde(default)]
    edits: bool,
}

impl Default for Auditor {
    fn default() -> Self {
        Self {
            index: LogIndex::default(),
            zxid: Zxid::ZERO,
            sessions: BTreeMap::new(),
            mounts: BTreeMap::new(),
            maps: BTreeMap::new(),
            access: Some(StoredDocument::default()),
            edits: false,
        }
    }
}

/// The client of an open session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Client {
    identity: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    address: Option<String>,
}

impl Client {
    fn new(credential: Option<&Credential>) -> Self {
        Self {
            identity: credential.map_or(CLIENT, |of| &of.identity).to_owned(),
            address: credential.and_then(|of| of.address.clone()),
        }
    }
}

/// The reason why an entry has no lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadEntry {
    #[error("entry {index} does not follow entry {after}")]
    NotNext { index: LogIndex, after: LogIndex },
    #[error("the entry cannot be decoded: {0}")]
    Damaged(#[from] DecodeError),
    #[error("the entry changes an access document that the last file does not contain")]
    UnknownDocument,
}

impl Auditor {
    /// Creates an auditor for the entries after those in a state. The default one begins with entry
    /// 1.
    #[must_use]
    pub fn after(state: &State) -> Self {
        let session = |id| (id, Client::new(state.credential(id)));
        let mounts = state.mounts().into_iter();
        let access = state.access().map(|access| StoredDocument::new(access));
        let map = |id| Some((id, intent::group_target(&state.map(id)?.group)));
        Self {
            index: state.position().index,
            zxid: state.zxid(),
            sessions: state.sessions().into_iter().map(session).collect(),
            mounts: mounts.map(|mount| (mount.id, mount.path.clone())).collect(),
            maps: state.maps().into_iter().filter_map(map).collect(),
            access: Some(access.unwrap_or_default()),
            edits: state.feature_level() >= LEVEL_OF_AUDITED_RIGHTS,
        }
    }

    /// Returns the last entry that it has seen.
    #[must_use]
    pub const fn index(&self) -> LogIndex {
        self.index
    }

    /// Returns the last transaction that it has seen.
    #[must_use]
    pub const fn zxid(&self) -> Zxid {
        self.zxid
    }

    /// Returns the access document, unless the auditor comes from a file of an earlier release.
    #[must_use]
    pub const fn document(&self) -> Option<&StoredDocument> {
        self.access.as_ref()
    }

    /// Returns whether a file that begins with this state shows each version of the document.
    #[must_use]
    pub const fn shows_documents(&self) -> bool {
        self.edits && self.access.is_some()
    }

    /// Takes the next committed entry, and appends the lines of its transactions after `written` to
    /// `out`. Each ends with a line break, and decodes as a [`Line`].
    ///
    /// # Errors
    ///
    /// The entry is not the next one, and nothing changes. After any other error, no entry can follow.
    pub fn write(
        &mut self,
        entry: &Entry,
        written: Zxid,
        out: &mut Vec<u8>,
    ) -> Result<(), BadEntry> {
        let not_next = BadEntry::NotNext {
            index: entry.index,
            after: self.index,
        };
        if entry.index.0.checked_sub(1) != Some(self.index.0) {
            return Err(not_next);
        }
        if entry.kind == EntryKind::Batch {
            let mut input = Input::new(&entry.payload);
            let (batch, count) = Batch::decode_head(&mut input)?;
            if batch.base_zxid != self.zxid {
                return Err(not_next);
            }
            let time = time_text(batch.wall_time);
            let mut plain = PlainWrites::at(&time);
            for zxid in (batch.first_zxid.0..).map(Zxid).take(count) {
                let bytes = input.byte_string()?;
                if zxid <= written || !plain.write(self, zxid, bytes, out) {
                    let txn = Txn::from_compact(bytes)?;
                    self.add(zxid, &txn);
                    if zxid > written || mutation::is_on(Mutation::AuditRepeatsLines) {
                        let change = self.change_of_access(&txn)?;
                        line::write(self, (zxid, &time), &txn, change, out);
                    }
                    self.remove(&txn);
                }
                self.zxid = zxid;
            }
        }
        self.edits |= feature_level(entry) >= Some(LEVEL_OF_AUDITED_RIGHTS);
        self.index = entry.index;
        Ok(())
    }

    /// Returns how a transaction changes the document, if its line shows that.
    fn change_of_access(&self, txn: &Txn) -> Result<Option<(Difference, Vec<Piece>)>, BadEntry> {
        let is_shown = self.edits || mutation::is_on(Mutation::AuditAheadOfLevel);
        let Some(next) = new_access(txn).filter(|_| is_shown) else {
            return Ok(None);
        };
        let stored = self.access.as_ref().ok_or(BadEntry::UnknownDocument)?;
        let former = stored.decode().or(Err(BadEntry::UnknownDocument))?;
        let difference = Difference::between(former.as_ref(), next);
        Ok(Some((difference, stored.edit_to(next.stored()))))
    }

    /// Adds the sessions, mounts and maps that a transaction creates.
    fn add(&mut self, zxid: Zxid, txn: &Txn) {
        for effect in &txn.effects {
            match effect {
                Effect::OpenSession { .. } => {
                    self.sessions.insert(SessionId(zxid.0), Client::new(None));
                }
                Effect::IdentifySession {
                    session,
                    credential,
                } => {
                    _ = self
                        .sessions
                        .insert(*session, Client::new(Some(credential)))
                }
                Effect::PutMount { mount, path, .. } => {
                    self.mounts.insert(*mount, path.clone());
                }
                Effect::PublishMap { map, record } => {
                    self.maps.insert(*map, intent::group_target(&record.group));
                }
                Effect::CreateMap { record, .. } => {
                    let group = intent::group_target(&record.group);
                    self.maps.insert(MapId(zxid.0), group);
                }
                _ => {}
            }
        }
    }

    /// Removes those that it deletes, and the former document, once its line has named them.
    fn remove(&mut self, txn: &Txn) {
        for effect in &txn.effects {
            match effect {
                Effect::CloseSession { session, .. } => _ = self.sessions.remove(session),
                Effect::RemoveMount { mount } => _ = self.mounts.remove(mount),
                Effect::RemoveMap { map } | Effect::HideMap { map } => _ = self.maps.remove(map),
                Effect::SetAccess { access } => self.access = Some(StoredDocument::new(access)),
                _ => {}
            }
        }
    }
}

fn new_access(txn: &Txn) -> Option<&Access> {
    txn.effects.iter().find_map(|effect| match effect {
        Effect::SetAccess { access } => Some(&**access),
        _ => None,
    })
}

/// Returns the feature level that an entry sets.
fn feature_level(entry: &Entry) -> Option<u32> {
    match entry.kind {
        EntryKind::Bootstrap => Bootstrap::from_bytes(&entry.payload).ok()?.feature_level,
        EntryKind::Servers => Some(Servers::from_bytes(&entry.payload).ok()?.feature_level()),
        EntryKind::NoOp | EntryKind::Batch => None,
    }
}
