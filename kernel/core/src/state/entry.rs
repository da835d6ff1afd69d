use bytes::Bytes;
use folkmoot_proto::batch::{Batch, Txn};
use folkmoot_proto::client::ChangeKind;
use folkmoot_proto::effect::Effect;
use folkmoot_proto::entry::{Entry, EntryKind};
use folkmoot_proto::servers::FEATURE_LEVEL;
use folkmoot_proto::{MapId, SessionId, split_last};

use super::applied::{AppliedTxn, ChangedAcls, NodeChange, Notice, SharedAcl};
use super::apply::{ApplyError, Stamp, apply_effect, finish_txn};
use super::chronicle::Occasion;
use super::committed::{Position, State};
use super::view::View;
use crate::mutation::planted::{self, Site};

/// The number of transactions from which on their nodes are loaded into the cache together.
const PREFETCH_TXNS_MIN: usize = 8;

impl State {
    /// Applies the next entry of the log. Returns the results of its transactions in order.
    ///
    /// # Errors
    ///
    /// If a precondition does not hold. The state of this server is wrong, or the entry was applied
    /// halfway: the server must stop (rules R3, R5, R6).
    pub fn apply_entry(&mut self, entry: &Entry) -> Result<Vec<AppliedTxn>, ApplyError> {
        self.apply_decoded(entry, None)
    }

    /// The same for a caller that may have decoded the entry's payload already.
    pub(crate) fn apply_decoded(
        &mut self,
        entry: &Entry,
        decoded: Option<Batch>,
    ) -> Result<Vec<AppliedTxn>, ApplyError> {
        let before = self.position();
        let next = before.index.next();
        if entry.index != next {
            return Err(ApplyError::NotNextEntry {
                expected: next,
                got: entry.index,
            });
        }
        if entry.term < before.term {
            return Err(bad_term(entry, before.term));
        }
        let mut applied = Vec::new();
        let mut position = Position {
            index: entry.index,
            term: entry.term,
            ..before
        };
        match entry.kind {
            EntryKind::NoOp => {}
            EntryKind::Bootstrap => {
                if entry.index.0 != 1 || entry.payload != *self.bootstrap_bytes() {
                    return Err(ApplyError::BadBootstrap);
                }
            }
            EntryKind::Servers => {
                let set = self.set_servers(&entry.payload);
                set.map_err(|_| ApplyError::BadServers)?;
                if self.feature_level > FEATURE_LEVEL {
                    return Err(ApplyError::FeatureLevel {
                        level: self.feature_level,
                    });
                }
            }
            EntryKind::Batch => {
                let batch = decoded.map_or_else(|| Batch::decode(&entry.payload), Ok)?;
                check_batch(entry, &batch, before)?;
                position.zxid = batch.last_zxid();
                position.log_time = batch.log_time;
                let results = self.apply_batch(batch);
                self.hash_large_parents();
                applied = results?;
            }
        }
        if entry.last_zxid != position.zxid {
            return Err(ApplyError::BadEnd {
                says: entry.last_zxid,
                ends: position.zxid,
            });
        }
        self.move_to(position);
        Ok(applied)
    }

    /// Loads the nodes that the next `txns` transactions change into the processor's cache, if they
    /// are enough to gain from it.
    pub(crate) fn prefetch<'a>(&self, txns: usize, paths: impl Iterator<Item = &'a str>) {
        if txns >= PREFETCH_TXNS_MIN {
            self.tree.prefetch(txns, paths);
        }
    }

    fn apply_batch(&mut self, batch: Batch) -> Result<Vec<AppliedTxn>, ApplyError> {
        let effects = batch.txns.iter().flat_map(|txn| &txn.effects);
        let paths = effects.filter_map(|effect| match effect {
            Effect::SetNode { path, .. } | Effect::DeleteNode { path, .. } => Some(&**path),
            _ => None,
        });
        self.prefetch(batch.txns.len(), paths);
        let mut applied = Vec::with_capacity(batch.txns.len());
        let mut stamp = Stamp {
            zxid: batch.first_zxid,
            log_time: batch.log_time,
            wall_time: batch.wall_time,
        };
        for txn in batch.txns {
            applied.push(self.apply_txn(stamp, txn)?);
            stamp.zxid = stamp.zxid.next();
        }
        Ok(applied)
    }

    fn apply_txn(&mut self, stamp: Stamp, mut txn: Txn) -> Result<AppliedTxn, ApplyError> {
        let mut changes = Vec::with_capacity(txn.effects.len());
        let ended = super::ended::ended_by(self, stamp, &txn);
        let mut notices = Vec::from_iter(ended.map(Notice::SessionDescribed));
        let occasion = Occasion::new(stamp, &txn);
        for (done, effect) in txn.effects.iter_mut().enumerate() {
            super::progress::report(done);
            let acls = match effect {
                Effect::CreateNode { path, .. }
                | Effect::SetNode { path, .. }
                | Effect::DeleteNode { path, .. } => self.acls(path),
                _ => None,
            };
            let loss = occasion.describe_loss(self, effect).map(Box::new);
            notices.extend(loss.map(Notice::Happened));
            let happened = occasion.describe(self, effect).map(Box::new);
            notices.extend(happened.map(Notice::Happened));
            planted::trip(Site::Apply, effect);
            apply_effect(self, stamp, effect, &mut changes)?;
            notices.extend(notice_of(stamp, effect));
            notices.extend(removed_by(effect));
            changes.extend(change_of(effect, acls));
            if let Effect::SetAttributes { path, .. } = effect
                && let Some(created) = changes.last_mut().filter(|change| change.path == *path)
            {
                created.acls = self.acls(path);
            }
            if let Effect::SetHistory { path, history } = effect
                && let Some(copied) = changes.last_mut().filter(|change| change.path == *path)
            {
                copied.version = history.version.into();
            }
        }
        finish_txn(self, stamp, &txn)?;
        Ok(AppliedTxn {
            zxid: stamp.zxid,
            log_time: stamp.log_time,
            wall_time: stamp.wall_time,
            origin: txn.origin,
            completions: txn.completions,
            notices,
            changes,
        })
    }
}

impl State {
    /// Returns the access control lists that apply to a change of a node.
    fn acls(&self, path: &str) -> Option<Box<ChangedAcls>> {
        if self.counters().attributes == 0 {
            return None;
        }
        let (parent, _) = split_last(path)?;
        let acls = ChangedAcls {
            node: SharedAcl(self.shared_attributes(path).cloned()),
            parent: SharedAcl(self.shared_attributes(parent).cloned()),
        };
        let are_open = acls.node.is_empty() && acls.parent.is_empty();
        (!are_open).then(|| Box::new(acls))
    }
}

fn bad_term(entry: &Entry, expected: folkmoot_proto::Term) -> ApplyError {
    ApplyError::BadTerm {
        index: entry.index,
        term: entry.term,
        expected,
    }
}

fn check_batch(entry: &Entry, batch: &Batch, before: Position) -> Result<(), ApplyError> {
    if batch.term != entry.term {
        return Err(bad_term(entry, batch.term));
    }
    if batch.base_zxid != before.zxid {
        return Err(ApplyError::Chain {
            base: batch.base_zxid,
            applied: before.zxid,
        });
    }
    if batch.log_time < before.log_time {
        return Err(ApplyError::TimeWentBack {
            applied: before.log_time,
            got: batch.log_time,
        });
    }
    Ok(())
}

fn notice_of(stamp: Stamp, effect: &Effect) -> Option<Notice> {
    Some(match *effect {
        Effect::OpenSession { server, .. } => Notice::SessionOpened {
            session: SessionId(stamp.zxid.0),
            server,
        },
        Effect::AttachSession {
            session,
            epoch,
            server,
        } => Notice::SessionAttached {
            session,
            epoch,
            server,
        },
        Effect::BeginSessionEnd { session, end } if end.request.is_none() => {
            Notice::SessionEnding { session }
        }
        Effect::CloseSession { session, expired } => Notice::SessionClosed { session, expired },
        Effect::SetAccess { .. } => Notice::AccessChanged,
        Effect::Announce { ref announcement } => Notice::Announced {
            id: announcement.id,
        },
        Effect::QueueEvent { mount, .. } => Notice::EventQueued { mount },
        Effect::PutMount { mount, .. } => Notice::MountPut { mount },
        Effect::RemoveMount { mount } => Notice::MountRemoved { mount },
        Effect::SealUpload { digest, .. } => Notice::UploadSealed { digest },
        Effect::PutComponent { digest, .. } => Notice::ComponentPut { digest },
        Effect::RemoveComponent { digest } => Notice::ComponentRemoved { digest },
        Effect::Assign { map, partition, .. } => Notice::Assigned { map, partition },
        Effect::PutPartition { map, partition, .. } => {
            Notice::PartitionDescribed { map, partition }
        }
        Effect::LoseData {
            map,
            ref partitions,
            ref holder,
            accepted,
        } => Notice::DataLost {
            map,
            partitions: partitions.clone(),
            holder: holder.clone(),
            accepted,
        },
        Effect::CreateMap { .. } => Notice::MapChanged {
            map: MapId(stamp.zxid.0),
        },
        Effect::PutMap { map, .. }
        | Effect::PutWholeMap { map, .. }
        | Effect::RemoveMap { map }
        | Effect::PublishMap { map, .. }
        | Effect::HideMap { map }
        | Effect::AddPartitions { map, .. }
        | Effect::RemovePartitions { map, .. }
        | Effect::MergePartitions { map, .. }
        | Effect::SplitPartition { map, .. } => Notice::MapChanged { map },
        _ => return None,
    })
}

fn removed_by(effect: &Effect) -> Option<Notice> {
    let (map, partitions) = match effect {
        Effect::SplitPartition { map, partition, .. } => (*map, vec![*partition]),
        Effect::MergePartitions {
            map, partitions, ..
        }
        | Effect::RemovePartitions { map, partitions } => (*map, partitions.clone()),
        _ => return None,
    };
    Some(Notice::PartitionsRemoved { map, partitions })
}

/// Converts a node effect into the change that watches report. Moves the path and value out of the
/// effect.
fn change_of(effect: &mut Effect, acls: Option<Box<ChangedAcls>>) -> Option<NodeChange> {
    let (path, kind, data, version) = match effect {
        Effect::CreateNode { path, data, .. } => (path, ChangeKind::Created, data, 0),
        Effect::SetNode {
            path,
            data,
            version,
        } => (path, ChangeKind::Set, data, *version),
        Effect::DeleteNode { path, .. } => (path, ChangeKind::Deleted, &mut Vec::new(), 0),
        _ => return None,
    };
    Some(NodeChange {
        path: core::mem::take(path),
        kind,
        data: Bytes::from(core::mem::take(data)),
        version,
        acls,
    })
}
