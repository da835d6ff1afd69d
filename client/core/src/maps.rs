//! The partition maps that a session watches.

use std::collections::BTreeMap;

use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::client::ClientFrame;
use folkmoot_proto::partition::{FullBody, MapDetail, MapUpdate, RoutingBody};
use folkmoot_proto::{RequestId, Tick, Zxid};

use super::Violation;
use super::copies::{ChangedPartitions, MapCopy, SharedCopy};
use super::holder::{HolderEnd, OwnerEvent, OwnershipTracker};

/// A group's map, and the level of detail.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MapKey {
    pub group: String,
    pub detail: MapDetail,
}

/// Identifies an [`OwnershipTracker`] between a handle and the session's task.
pub type HolderKey = u64;

/// An event of a partition map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MapEvent {
    /// The copy reflects everything up to this zxid.
    Through(Zxid),
    /// The server refused to send the map.
    Refused { reason: String },
    /// The session ended.
    SessionEnded { expired: bool },
}

/// The events that result from a frame, or from the end of the session.
#[derive(Debug, Default)]
pub(crate) struct MapOutput {
    pub(crate) map_events: Vec<(MapKey, MapEvent)>,
    pub(crate) owner_events: Vec<(HolderKey, OwnerEvent)>,
}

#[derive(Debug)]
struct Subscription {
    copy: SharedCopy,
    /// The parts that have arrived so far, while the server sends a complete map in several parts.
    parts: Option<MapCopy>,
    /// The parts of a difference, until the one that advances the copy.
    pending: Vec<MapUpdate>,
    /// The last transaction that the copy reflects.
    through: Option<Zxid>,
    sent: bool,
    /// The copy is from an earlier stream, and the present one has not updated it yet.
    is_catching_up: bool,
}

/// A group, and the id of a member.
type MemberKey = (String, String);

/// The maps of a session.
#[derive(Debug, Default)]
pub(crate) struct Maps {
    subscriptions: BTreeMap<MapKey, Subscription>,
    trackers: BTreeMap<HolderKey, OwnershipTracker>,
    /// Requests to leave a group that have no reply.
    leaving: BTreeMap<RequestId, MemberKey>,
    /// The transaction in which each member last left. Its earlier incarnations own nothing, even
    /// if an older map names one of them as an owner.
    left: BTreeMap<MemberKey, Zxid>,
    /// Maps whose watch has ended here but not yet on the server.
    unwatch: Vec<MapKey>,
}

/// The next frame for a map.
#[derive(Debug)]
pub(crate) enum MapFrame {
    Watch { map: MapKey, since: Option<Zxid> },
    Unwatch(MapKey),
}

impl Maps {
    /// Starts to watch a map. Returns its copy and, if the map was already watched, the last
    /// transaction that the copy reflects.
    pub(crate) fn submit(&mut self, map: MapKey) -> (SharedCopy, Option<Zxid>) {
        self.unwatch.retain(|other| *other != map);
        let detail = map.detail;
        let subscription = self
            .subscriptions
            .entry(map)
            .or_insert_with(|| Subscription {
                copy: SharedCopy::new(detail),
                parts: None,
                pending: Vec::new(),
                through: None,
                sent: false,
                is_catching_up: false,
            });
        (subscription.copy.clone(), subscription.through)
    }

    /// Ends the watch of a map.
    pub(crate) fn end(&mut self, map: &MapKey) {
        if self.subscriptions.remove(map).is_some_and(|of| of.sent) {
            self.unwatch.push(map.clone());
        }
    }

    /// Tracks the partitions of a member. Its map must have been submitted.
    pub(crate) fn hold(&mut self, key: HolderKey, tracker: OwnershipTracker) {
        self.trackers.insert(key, tracker);
    }

    /// Returns the number of members whose partitions are tracked.
    pub(crate) fn tracked(&self) -> usize {
        self.trackers.len()
    }

    /// Returns whether the incarnation has left, or its request to leave is in progress. A member
    /// that joins after that request is tracked only once both have a reply, in this order.
    pub(crate) fn has_left(&self, tracker: &OwnershipTracker) -> bool {
        let member = (tracker.group.to_string(), tracker.member.clone());
        let left = self.left.get(&member);
        left.is_some_and(|left| tracker.incarnation <= *left)
            || self.leaving.values().any(|leaving| *leaving == member)
    }

    /// Ends the ownership of a member that is leaving with request `id`. Once that request is sent,
    /// others can own its partitions.
    pub(crate) fn leave(
        &mut self,
        id: RequestId,
        group: String,
        member: String,
    ) -> Vec<(HolderKey, OwnerEvent)> {
        let leaves =
            |tracker: &OwnershipTracker| *tracker.group == *group && tracker.member == member;
        let events = self.end_trackers(leaves, &HolderEnd::Left);
        self.leaving.insert(id, (group, member));
        events
    }

    /// Records the reply to a request: the zxid if it was executed, `None` if it was refused. After
    /// a refused request to leave, the member can be tracked again.
    pub(crate) fn handle_answer(&mut self, id: RequestId, executed: Option<Zxid>) {
        let member = self.leaving.remove(&id);
        if let (Some(member), Some(zxid)) = (member, executed) {
            self.left.insert(member, zxid);
        }
    }

    /// Ends trackers, and returns their remaining events.
    pub(crate) fn end_trackers(
        &mut self,
        which: impl Fn(&OwnershipTracker) -> bool,
        why: &HolderEnd,
    ) -> Vec<(HolderKey, OwnerEvent)> {
        let mut events = Vec::new();
        for (key, mut tracker) in self.trackers.extract_if(.., |_, tracker| which(tracker)) {
            tracker.end(why.clone());
            events.extend(tracker.take_events().into_iter().map(|event| (key, event)));
        }
        events
    }

    /// Ends a tracker whose handle was dropped.
    pub(crate) fn end_tracker(&mut self, key: HolderKey) {
        if let Some(mut tracker) = self.trackers.remove(&key) {
            tracker.end(HolderEnd::Session { expired: false });
        }
    }

    /// Requests all maps again on a new stream, from the last transaction of each copy.
    pub(crate) fn attached(&mut self) {
        self.unwatch.clear();
        for subscription in self.subscriptions.values_mut() {
            subscription.parts = None;
            subscription.pending.clear();
            subscription.sent = false;
            subscription.is_catching_up = subscription.through.is_some();
        }
    }

    pub(crate) fn have_caught_up(&self) -> bool {
        !self.subscriptions.values().any(|of| of.is_catching_up)
    }

    pub(crate) fn poll(&mut self) -> Option<MapFrame> {
        if let Some(map) = self.unwatch.pop() {
            return Some(MapFrame::Unwatch(map));
        }
        let mut unsent = self.subscriptions.iter_mut().filter(|(_, of)| !of.sent);
        let (map, subscription) = unsent.next()?;
        subscription.sent = true;
        let (map, since) = (map.clone(), subscription.through);
        Some(MapFrame::Watch { map, since })
    }

    pub(crate) fn handle_update(&mut self, update: &MapUpdate) -> Result<MapOutput, Violation> {
        let map = MapKey {
            group: update.group.clone(),
            detail: update.detail,
        };
        let Some(subscription) = self.subscriptions.get_mut(&map) else {
            // The update was sent before the server received the `UnwatchMap`.
            return Ok(MapOutput::default());
        };
        let out_of_order = || Violation::MapOutOfOrder {
            group: update.group.clone(),
            base: update.base,
            through: update.through,
        };
        if !subscription.sent {
            return Err(out_of_order());
        }
        let before = subscription.through;
        let changed = match subscription.apply(update)? {
            Applied::Part => return Ok(MapOutput::default()),
            Applied::Changed(changed) => changed,
            Applied::OutOfOrder => return Err(out_of_order()),
        };
        if subscription.is_catching_up {
            subscription.is_catching_up = subscription.awaits_parts();
        }
        let (through, of_copy) = (subscription.through, subscription.copy.read().through());
        assert!(
            before <= through && through == Some(of_copy),
            "the map {map:?} went from {before:?} to {through:?}, and its copy to zxid {of_copy}"
        );
        self.update_trackers(&map, &changed);
        Ok(MapOutput {
            map_events: vec![(map, MapEvent::Through(update.through))],
            owner_events: Vec::new(),
        })
    }

    /// Applies the changes of a copy to the trackers of its group.
    fn update_trackers(&mut self, map: &MapKey, changed: &ChangedPartitions) {
        let Some(subscription) = self.subscriptions.get(map) else {
            return;
        };
        let copy = subscription.copy.read();
        let Some(full) = copy.full() else { return };
        for tracker in self.trackers.values_mut() {
            if *tracker.group == *map.group {
                tracker.handle_map(full, changed);
                tracker.handle_followers(&subscription.copy, full, changed);
            }
        }
    }

    /// Applies the whole copy of a group's map to its trackers, because one was added.
    pub(crate) fn apply_copy(&mut self, group: &str) {
        let map = MapKey {
            group: group.to_owned(),
            detail: MapDetail::Full,
        };
        let has_arrived = |of: &Subscription| of.through.is_some();
        if self.subscriptions.get(&map).is_some_and(has_arrived) {
            self.update_trackers(&map, &ChangedPartitions::All);
        }
    }

    /// Handles the acknowledgement of the heartbeat that was sent at `sent`. It extends the leases
    /// of partitions once their map has been applied up to `position` (rule R35).
    pub(crate) fn handle_acknowledgement(&mut self, now: Tick, sent: Tick, position: Option<Zxid>) {
        for tracker in self.trackers.values_mut() {
            let map = MapKey {
                group: tracker.group.to_string(),
                detail: MapDetail::Full,
            };
            // Until the first update of this map has arrived, the position refers to other maps.
            let of = self.subscriptions.get(&map);
            if of.is_some_and(|of| of.through.is_some()) {
                tracker.handle_acknowledgement(now, sent, position);
            }
        }
    }

    pub(crate) fn handle_refused(&mut self, map: MapKey, reason: String) -> MapOutput {
        let mut output = MapOutput::default();
        if self.subscriptions.remove(&map).is_none() {
            return output;
        }
        if map.detail == MapDetail::Full {
            let why = HolderEnd::Refused {
                reason: reason.clone(),
            };
            let refused = |tracker: &OwnershipTracker| *tracker.group == *map.group;
            output.owner_events = self.end_trackers(refused, &why);
        }
        output.map_events = vec![(map, MapEvent::Refused { reason })];
        output
    }

    /// Extends and ends leases, and returns the resulting events.
    pub(crate) fn settle(&mut self, now: Tick, timeout_ms: u32) -> Vec<(HolderKey, OwnerEvent)> {
        let mut events = Vec::new();
        for (key, tracker) in &mut self.trackers {
            let map = MapKey {
                group: tracker.group.to_string(),
                detail: MapDetail::Full,
            };
            let known = self.subscriptions.get(&map).and_then(|of| of.through);
            tracker.settle(now, known, timeout_ms);
            events.extend(tracker.take_events().into_iter().map(|event| (*key, event)));
        }
        events
    }

    /// Returns whether any tracker needs an extra heartbeat now. One serves all of them.
    pub(crate) fn take_heartbeat(&mut self, now: Tick) -> bool {
        let trackers = self.trackers.values_mut();
        trackers.fold(false, |is_due, tracker| {
            is_due | tracker.take_heartbeat(now)
        })
    }

    /// Returns the next frame with loads or samples.
    pub(crate) fn take_loads(&mut self, now: Tick) -> Option<ClientFrame> {
        self.trackers.values_mut().find_map(|tracker| {
            let loads = tracker.take_loads(now);
            if !loads.is_empty() {
                let group = tracker.group.to_string();
                return Some(ClientFrame::Loads { group, loads });
            }
            let ranges = tracker.take_samples(now);
            (!ranges.is_empty()).then(|| ClientFrame::Samples {
                group: tracker.group.to_string(),
                ranges,
            })
        })
    }

    /// Returns the time at which loads must be sent.
    pub(crate) fn loads_at(&self, now: Tick) -> Option<Tick> {
        let trackers = self.trackers.values();
        trackers.filter_map(|tracker| tracker.loads_at(now)).min()
    }

    pub(crate) fn timeout(&self) -> Option<Tick> {
        self.trackers
            .values()
            .filter_map(OwnershipTracker::timeout)
            .min()
    }

    /// Removes all maps, because the session has ended.
    pub(crate) fn drain(&mut self, expired: bool) -> MapOutput {
        let maps = std::mem::take(&mut self.subscriptions).into_keys();
        let map_events = maps.map(|map| (map, MapEvent::SessionEnded { expired }));
        MapOutput {
            map_events: map_events.collect(),
            owner_events: self.end_trackers(|_| true, &HolderEnd::Session { expired }),
        }
    }
}

fn has_partitions(update: &MapUpdate) -> bool {
    // An unreadable body ends the stream when it is applied.
    match update.detail {
        MapDetail::Routing => {
            (update.decode::<RoutingBody>()).is_ok_and(|(body, _)| !body.partitions.is_empty())
        }
        MapDetail::Full => {
            (update.decode::<FullBody>()).is_ok_and(|(body, _)| !body.partitions.is_empty())
        }
    }
}

/// The result of applying an update.
enum Applied {
    /// The update is a part of a complete map, and more parts follow.
    Part,
    Changed(ChangedPartitions),
    OutOfOrder,
}

impl Subscription {
    /// Returns whether the last update was a part of a difference, and not the empty answer to a resumption.
    fn awaits_parts(&self) -> bool {
        self.pending.last().is_some_and(has_partitions)
    }

    /// Applies an update. The copy changes only when all parts have arrived, so that it never has a gap or
    /// an overlap (rule R67).
    fn apply(&mut self, update: &MapUpdate) -> Result<Applied, Violation> {
        let is_complete = update.through != Zxid::ZERO;
        let parts = match update.base {
            None => Some(MapCopy::new(update.detail)),
            Some(Zxid::ZERO) => self.parts.take(),
            Some(_) => None,
        };
        if let Some(mut parts) = parts {
            self.pending.clear();
            parts.apply(update, update.through)?;
            if !is_complete {
                self.parts = Some(parts);
                return Ok(Applied::Part);
            }
            if self.through > Some(update.through) {
                return Ok(Applied::OutOfOrder);
            }
            parts.begin_history();
            *self.copy.write() = parts;
            self.through = Some(update.through);
            return Ok(Applied::Changed(ChangedPartitions::All));
        }
        if update.base != self.through || Some(update.through) < self.through {
            return Ok(Applied::OutOfOrder);
        }
        let mut changed = ChangedPartitions::Some(Vec::new());
        if update.base == Some(update.through) && !mutation::is_on(Mutation::DifferenceShownInParts)
        {
            // This can also be the empty answer to a resumption, which is harmless to apply later.
            self.pending.push(update.clone());
            return Ok(Applied::Changed(changed));
        }
        let mut copy = self.copy.write();
        for part in std::mem::take(&mut self.pending).iter().chain([update]) {
            changed.add(copy.apply(part, update.through)?);
        }
        self.through = Some(update.through);
        Ok(Applied::Changed(changed))
    }
}
