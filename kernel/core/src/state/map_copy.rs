//! A copy of one partition map, on which plans are compared after the map itself has changed.

use core::ops::ControlFlow;

use bytes::Bytes;
use folkmoot_proto::MapId;
use folkmoot_proto::partition::PartitionId;

use super::committed::State;
use super::key::Key;
use super::store::indexes;
use super::view::View;

impl State {
    /// Returns a state that contains only the record and the partitions of a map, without hashes and
    /// counters.
    pub(crate) fn with_map_of(view: &impl View, map: MapId) -> Self {
        let mut copy = Self::empty(view.bootstrap().clone(), Bytes::new(), view.feature_level());
        for first in [Key::Map(map), Key::Partition(map, PartitionId(0))] {
            view.scan(&first, &mut |key, value| match *key {
                Key::Map(other) | Key::Partition(other, _) if other == map => {
                    copy.records.extend(indexes(key, value));
                    copy.records.insert(key.clone(), value.clone());
                    ControlFlow::Continue(())
                }
                _ => ControlFlow::Break(()),
            });
        }
        copy
    }
}
