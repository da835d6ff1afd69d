//! Writes the files of one server.
//!
//! Lines are durable before the cursor names them. After a crash, the chain continues behind the last
//! complete line, so that none is lost or written twice.

use std::collections::BTreeMap;

use bytes::Bytes;
use folkmoot_core::audit::{Auditor, Line};
use folkmoot_proto::{ClusterId, ServerId, Zxid};

use super::files::{self, CURSOR, Cursor, FORMAT, Hasher, Header, Seal};
use crate::store::{Store, StoreError};

/// The files of one server.
pub(super) struct Chain {
    store: Store,
    owner: (ClusterId, ServerId),
    /// The size of each file, by its name.
    sizes: BTreeMap<String, u64>,
    /// The cursor as it was last written.
    cursor: Option<Cursor>,
    /// The end of the last file.
    last: Option<Seal>,
    /// The last file, if it can grow.
    open: Option<OpenFile>,
}

struct OpenFile {
    header_bytes: usize,
    hasher: Hasher,
    /// The content, if the store can only replace files.
    content: Option<Vec<u8>>,
}

/// The last file, as [`Chain::open`] has found it.
pub(super) enum Found {
    Nothing,
    /// It can be continued, and begins with this state.
    Intact(Auditor),
    /// The file with this name was changed or removed. It stays as it is, and the next file names
    /// the hash that it should have.
    Damaged(String),
}

impl Chain {
    /// Finds the end of the files. `known` is the last cursor of this process, for a store that has
    /// lost it.
    pub(super) async fn open(
        store: Store,
        owner: (ClusterId, ServerId),
        known: Option<Cursor>,
    ) -> Result<(Self, Found), StoreError> {
        store.create().await?;
        store.delete_partial().await?;
        let mut sizes = store.sizes().await?;
        let stored = match sizes.contains_key(CURSOR) {
            true => serde_json::from_slice(&store.read(CURSOR).await?).ok(),
            false => None,
        };
        sizes.retain(|name, _| files::after(name).is_some());
        let cursor: Option<Cursor> = stored.or(known);
        let sealed = cursor.as_ref().map(|cursor| cursor.last.clone());
        // A file is created before the cursor names it.
        let newest = sizes.keys().next_back().cloned();
        let newest = newest.filter(|name| sealed.as_ref().is_none_or(|seal| *name >= seal.file));
        let mut chain = Self {
            store,
            owner,
            sizes,
            cursor,
            last: sealed,
            open: None,
        };
        let found = match (newest, &chain.last) {
            (Some(name), _) => chain.continue_file(name).await?,
            (None, Some(removed)) => Found::Damaged(removed.file.clone()),
            (None, None) => Found::Nothing,
        };
        Ok((chain, found))
    }

    async fn continue_file(&mut self, name: String) -> Result<Found, StoreError> {
        let mut content = self.store.read(&name).await?;
        let sealed = self.last.take().filter(|seal| seal.file == name);
        let after = files::after(&name).unwrap_or_default();
        let header = Header::parse(&name, &content);
        let is_intact = sealed.as_ref().is_none_or(|seal| seal.holds(&content));
        let Some((header, header_bytes)) = header.filter(|_| is_intact) else {
            self.last = Some(sealed.unwrap_or_else(|| Seal {
                file: name.clone(),
                bytes: content.len(),
                sha256: Hasher::starting_with(&content).digest(),
                zxid: after,
            }));
            return Ok(Found::Damaged(name));
        };
        let (mut bytes, mut zxid) = sealed.map_or((header_bytes, after), |to| (to.bytes, to.zxid));
        for text in files::lines(content.get(bytes..).unwrap_or_default()) {
            match serde_json::from_slice::<Line>(text) {
                Ok(line) if text.ends_with(b"\n") && line.previous() == zxid => {
                    (bytes, zxid) = (bytes + text.len(), line.zxid);
                }
                _ => break,
            }
        }
        content.truncate(bytes);
        if self.store.can_append() {
            // Removes a torn line, and syncs the others.
            self.store.append(&name, bytes, Bytes::new()).await?;
        }
        self.set_open(name, content, header_bytes, zxid);
        Ok(Found::Intact(header.state))
    }

    fn set_open(&mut self, file: String, content: Vec<u8>, header_bytes: usize, zxid: Zxid) {
        let hasher = Hasher::starting_with(&content);
        self.sizes.insert(file.clone(), content.len() as u64);
        self.last = Some(Seal {
            file,
            bytes: content.len(),
            sha256: hasher.digest(),
            zxid,
        });
        self.open = Some(OpenFile {
            header_bytes,
            hasher,
            content: (!self.store.can_append()).then_some(content),
        });
    }

    pub(super) fn store(&self) -> &Store {
        &self.store
    }

    pub(super) fn cursor(&self) -> Option<&Cursor> {
        self.cursor.as_ref()
    }

    /// Returns the zxid up to which lines are written or recorded as a gap; none without files.
    pub(super) fn written(&self) -> Option<Zxid> {
        self.last.as_ref().map(|last| last.zxid)
    }

    /// Returns the bytes of the header and of the lines of the last file, if it can grow.
    pub(super) fn open_bytes(&self) -> Option<(usize, usize)> {
        let (open, last) = self.open.as_ref().zip(self.last.as_ref())?;
        Some((open.header_bytes, last.bytes - open.header_bytes))
    }

    /// Begins a file for the lines after this state, which must not be behind the written ones.
    pub(super) async fn begin(&mut self, state: &Auditor) -> Result<(), StoreError> {
        let (after, written) = (state.zxid(), self.written());
        assert!(
            written <= Some(after),
            "zxid {after} would be written twice"
        );
        let (cluster, server) = self.owner;
        let header = files::encode(&Header {
            audit: FORMAT,
            cluster,
            server,
            previous: self.last.clone(),
            gap: written.is_some_and(|written| written < after),
            state: state.clone(),
        });
        let (name, bytes) = (files::name(after), header.len());
        self.store.replace(&name, header.clone().into()).await?;
        self.set_open(name, header, bytes, after);
        Ok(())
    }

    /// Appends lines up to this zxid, durably. After a failure, the call can be repeated.
    pub(super) async fn append(&mut self, lines: Bytes, zxid: Zxid) -> Result<(), StoreError> {
        let (Some(open), Some(last)) = (&mut self.open, &mut self.last) else {
            panic!("lines up to zxid {zxid} have no file");
        };
        if let Some(content) = &mut open.content {
            let whole = [content, &lines[..]].concat();
            self.store.replace(&last.file, whole.into()).await?;
            content.extend_from_slice(&lines);
        } else {
            (self.store.append(&last.file, last.bytes, lines.clone())).await?;
        }
        open.hasher.add(&lines);
        last.bytes += lines.len();
        (last.sha256, last.zxid) = (open.hasher.digest(), zxid);
        self.sizes.insert(last.file.clone(), last.bytes as u64);
        Ok(())
    }

    /// Writes the cursor if it has changed, and then deletes the oldest files beyond `keep_bytes`.
    /// A reader can thus tell these from files that somebody else has removed.
    pub(super) async fn seal(&mut self, keep_bytes: u64) -> Result<(), StoreError> {
        let Some(last) = self.last.clone() else {
            return Ok(());
        };
        let mut excess = self.sizes.values().sum::<u64>().saturating_sub(keep_bytes);
        let is_outdated = |(name, bytes): &(&String, &u64)| {
            let is_outdated = excess > 0 && **name < last.file;
            excess = excess.saturating_sub(**bytes);
            is_outdated
        };
        let outdated = self.sizes.iter().take_while(is_outdated);
        let outdated: Vec<_> = outdated.map(|(name, _)| name.clone()).collect();
        let first = match &self.cursor {
            Some(cursor) if outdated.is_empty() => &cursor.first,
            _ => self.sizes.keys().nth(outdated.len()).unwrap_or(&last.file),
        };
        let cursor = Cursor {
            cluster: self.owner.0,
            first: first.clone(),
            last,
        };
        if self.cursor.as_ref() != Some(&cursor) {
            let content = files::encode(&cursor);
            self.store.replace(CURSOR, content.into()).await?;
            self.cursor = Some(cursor);
        }
        for name in outdated {
            self.store.delete(&name).await?;
            self.sizes.remove(&name);
        }
        Ok(())
    }
}
