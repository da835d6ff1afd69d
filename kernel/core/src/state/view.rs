//! Reading a state: the committed one, or the leader's speculative one.

use core::ops::ControlFlow;
use std::sync::Arc;

use folkmoot_proto::access::{Access, Credential};
use folkmoot_proto::bootstrap::Bootstrap;
use folkmoot_proto::cluster::ClusterRecord;
use folkmoot_proto::effect::{MountEvent, SessionEnd};
use folkmoot_proto::group::{GROUPS, live_path};
use folkmoot_proto::limits::{Limits, UPLOAD_IDLE_MS_MAX};
use folkmoot_proto::partition::{
    HiddenMap, MapLedger, MapRecord, MemberIndex, PartitionId, PartitionRecord,
    partition_of_owner_path,
};
use folkmoot_proto::zookeeper::{AclEntry, Attributes};
use folkmoot_proto::{
    Digest, LogTime, MapId, MountId, RequestId, SecretHash, SessionId, Ticket, Zxid,
};

use super::kernel_nodes::{self, BadNode};
use super::key::{Due, Key, PathKey, is_within};
use super::value::{
    Component, Counters, EventQueue, Mount, Node, Session, StoredCompletion, StoredReply, Timer,
    Upload, Value, Wait,
};

/// Read access to a state. Everything that a transaction depends on is read through this trait, so
/// that the leader always sees its overlay.
pub trait View {
    /// Returns the last transaction that this state includes.
    fn zxid(&self) -> Zxid;

    /// Returns the log time of that transaction (rule R9).
    fn log_time(&self) -> LogTime;

    /// Returns the payload of the bootstrap entry (rule R21).
    fn bootstrap(&self) -> &Bootstrap;

    fn counters(&self) -> Counters;

    /// Returns the feature level, which stands for everything that the state can contain (rule R5).
    fn feature_level(&self) -> u32 {
        folkmoot_proto::servers::FIRST_FEATURE_LEVEL
    }

    /// Returns the value of a key in any table except nodes.
    fn value(&self, key: &Key) -> Option<&Value>;

    /// Visits the keys of all tables except nodes and replies in ascending order, beginning at
    /// `from`, until `visit` returns `Break`.
    fn scan<'a>(&'a self, from: &Key, visit: &mut dyn FnMut(&'a Key, &'a Value) -> ControlFlow<()>);

    /// Returns the node at a valid path.
    fn node(&self, path: &str) -> Option<Node<'_>>;

    /// Returns the names of a node's children in ascending order: those after `after`, at most
    /// `limit`. Empty if the node does not exist.
    fn children(&self, path: &str, after: Option<&str>, limit: usize) -> Vec<String>;

    /// Returns the cluster's record, which is the default until its first change. Each call decodes a
    /// small node.
    ///
    /// # Errors
    ///
    /// Its value is bad.
    fn cluster_record(&self) -> Result<ClusterRecord, BadNode> {
        let record = kernel_nodes::cluster();
        let node = self.node(record.path());
        node.map_or_else(
            || Ok(ClusterRecord::default()),
            |node| record.decode(node.data),
        )
    }

    /// Returns the attributes of a node, if it has any.
    fn attributes(&self, path: &str) -> Option<&Attributes>;

    /// Returns the time to live of a node in milliseconds, if it has one.
    fn ttl_ms(&self, path: &str) -> Option<u64> {
        self.attributes(path)?.life.ttl_ms()
    }

    /// Returns the access control list of a node. An empty one is open to everybody.
    fn acl(&self, path: &str) -> &[AclEntry] {
        let attributes = self.attributes(path);
        attributes.map_or(&[], |attributes| &attributes.acl)
    }

    /// Returns the limits as of the last applied transaction, also in an overlay (rule R74).
    fn limits(&self) -> &Limits;

    fn session(&self, id: SessionId) -> Option<&Session> {
        match self.value(&Key::Session(id))? {
            Value::Session(session) => Some(session),
            _ => None,
        }
    }

    /// Returns the credential of a session, unless it was last attached below feature level 2.
    fn credential(&self, session: SessionId) -> Option<&Credential> {
        match self.value(&Key::Credential(session))? {
            Value::Credential(credential) => Some(credential),
            _ => None,
        }
    }

    /// Returns the access document, if the cluster has one.
    fn access(&self) -> Option<&Arc<Access>> {
        match self.value(&Key::Access)? {
            Value::Access(access) => Some(access),
            _ => None,
        }
    }

    /// Returns the open session with this secret (rule R10).
    fn session_by_secret(&self, secret: SecretHash) -> Option<SessionId> {
        match self.value(&Key::SessionBySecret(secret))? {
            Value::SessionId(session) => Some(*session),
            _ => None,
        }
    }

    /// Returns all open sessions in ascending order.
    fn sessions(&self) -> Vec<SessionId> {
        let from = Key::Session(SessionId::ZERO);
        collect(self, &from, |key, _| match key {
            &Key::Session(session) => Some(session),
            _ => None,
        })
    }

    /// Returns the reply to a request, until the client has acknowledged it.
    fn reply(&self, session: SessionId, request: RequestId) -> Option<&StoredReply> {
        match self.value(&Key::Reply(session, request))? {
            Value::Reply(reply) => Some(reply),
            _ => None,
        }
    }

    /// Returns the result of a wait, until the client has acknowledged it.
    fn completion(&self, session: SessionId, ticket: Ticket) -> Option<&StoredCompletion> {
        match self.value(&Key::Completion(session, ticket))? {
            Value::Completion(completion) => Some(completion),
            _ => None,
        }
    }

    /// Returns the results of waits that the client has not acknowledged, in ascending order of
    /// tickets.
    fn completions(&self, session: SessionId) -> Vec<(Ticket, &StoredCompletion)> {
        let from = Key::Completion(session, Ticket::ZERO);
        collect(self, &from, |key, value| match (key, value) {
            (&Key::Completion(owner, ticket), Value::Completion(stored)) if owner == session => {
                Some((ticket, &**stored))
            }
            _ => None,
        })
    }

    /// Returns the paths of a session's ephemeral nodes, in the order of [`PathKey`].
    fn ephemerals(&self, session: SessionId) -> Vec<String> {
        let from = Key::EphemeralOf(session, PathKey::new("/"));
        collect(self, &from, |key, _| match key {
            Key::EphemeralOf(owner, path) if *owner == session => Some(path.as_str().to_owned()),
            _ => None,
        })
    }

    /// Returns the first of these paths: at most `count`, and no further one once they have `bytes`.
    fn first_ephemerals(&self, session: SessionId, count: usize, bytes: usize) -> Vec<String> {
        let from = Key::EphemeralOf(session, PathKey::new("/"));
        let mut taken = 0;
        collect_at_most(self, &from, count, |key, _| match key {
            Key::EphemeralOf(owner, path) if *owner == session && taken < bytes => {
                taken += path.as_str().len();
                Some(path.as_str().to_owned())
            }
            _ => None,
        })
    }

    /// Returns the paths of the live nodes that a session has in groups, in the same order.
    fn memberships(&self, session: SessionId) -> Vec<String> {
        let from = Key::EphemeralOf(session, PathKey::new(GROUPS));
        collect(self, &from, |key, _| match key {
            Key::EphemeralOf(owner, path) if *owner == session && path.is_within(GROUPS) => {
                Some(path.as_str().to_owned())
            }
            _ => None,
        })
    }

    /// Returns whether a session has an ephemeral node at this path or below it.
    fn has_ephemeral_within(&self, session: SessionId, top: &str) -> bool {
        let from = Key::EphemeralOf(session, PathKey::new(top));
        let mut found = false;
        self.scan(&from, &mut |key, _| {
            if let Key::EphemeralOf(owner, path) = key {
                found = *owner == session && path.is_within(top);
            }
            ControlFlow::Break(())
        });
        found
    }

    /// Returns how a session ends, if its end has begun (rule R32).
    fn ending(&self, session: SessionId) -> Option<SessionEnd> {
        match self.value(&Key::Ending(session))? {
            Value::Ending(end) => Some(*end),
            _ => None,
        }
    }

    /// Returns the oldest session whose end has begun, and that is `wanted`.
    fn first_ending(&self, wanted: impl Fn(SessionId) -> bool) -> Option<SessionId> {
        if self.counters().ending_sessions == 0 {
            return None;
        }
        let mut first = None;
        self.scan(&Key::Ending(SessionId::ZERO), &mut |key, _| match *key {
            Key::Ending(session) if !wanted(session) => ControlFlow::Continue(()),
            Key::Ending(session) => {
                first = Some(session);
                ControlFlow::Break(())
            }
            _ => ControlFlow::Break(()),
        });
        first
    }

    /// Returns a wait that has not ended.
    fn wait(&self, ticket: Ticket) -> Option<&Wait> {
        match self.value(&Key::Wait(ticket))? {
            Value::Wait(wait) => Some(wait),
            _ => None,
        }
    }

    /// Returns the waits of a session, oldest first.
    fn waits_of_session(&self, session: SessionId) -> Vec<Ticket> {
        let from = Key::WaitOf(session, Ticket::ZERO);
        collect(self, &from, |key, _| match key {
            &Key::WaitOf(owner, ticket) if owner == session => Some(ticket),
            _ => None,
        })
    }

    /// Returns the wait that a request began, if it has not ended.
    fn wait_of_request(&self, session: SessionId, request: RequestId) -> Option<&Wait> {
        let waits = self.waits_of_session(session).into_iter();
        let mut waits = waits.filter_map(|ticket| self.wait(ticket));
        waits.find(|wait| wait.request == request)
    }

    /// Returns the waits of a mount, oldest first.
    fn waits_of_mount(&self, mount: MountId) -> Vec<Ticket> {
        let from = Key::WaitAt(mount, Ticket::ZERO);
        collect(self, &from, |key, _| match key {
            &Key::WaitAt(at, ticket) if at == mount => Some(ticket),
            _ => None,
        })
    }

    /// Returns the waits and timers that are due at or before `now`, earliest first, at most
    /// `limit`.
    fn due(&self, now: LogTime, limit: usize) -> Vec<Due> {
        if self.counters().deadlines == 0 {
            return Vec::new();
        }
        let from = Key::Due(LogTime::ZERO, Due::Wait(Ticket::ZERO));
        collect_at_most(self, &from, limit, |key, _| match key {
            Key::Due(time, due) if *time <= now => Some(due.clone()),
            _ => None,
        })
    }

    /// Returns the earliest time at which a wait, a timer or an upload is due.
    fn next_due(&self) -> Option<LogTime> {
        self.next_due_from(LogTime::ZERO)
    }

    /// The same among the times from `start` on.
    fn next_due_from(&self, start: LogTime) -> Option<LogTime> {
        if self.counters().deadlines == 0 && self.counters().uploads == 0 {
            return None;
        }
        let mut earliest = None;
        let from = Key::Due(start, Due::Wait(Ticket::ZERO));
        self.scan(&from, &mut |key, _| {
            if let &Key::Due(time, _) = key {
                earliest = Some(time);
            }
            ControlFlow::Break(())
        });
        let uploads = self.uploads().into_iter();
        let uploads = uploads.filter_map(|(_, upload)| self.upload_due(upload));
        earliest
            .into_iter()
            .chain(uploads.filter(|due| *due >= start))
            .min()
    }

    fn mount(&self, id: MountId) -> Option<&Mount> {
        match self.value(&Key::Mount(id))? {
            Value::Mount(mount) => Some(mount),
            _ => None,
        }
    }

    /// Returns the mount at exactly this path.
    fn mount_at(&self, path: &str) -> Option<&Mount> {
        match self.value(&Key::MountAt(PathKey::new(path)))? {
            Value::MountId(id) => self.mount(*id),
            _ => None,
        }
    }

    /// Returns the mount at this path or above it.
    fn mount_covering(&self, path: &str) -> Option<&Mount> {
        if self.counters().mounts == 0 {
            return None;
        }
        // The search descends only while there are mounts below, because a path can be very deep.
        let slashes = path.match_indices('/').skip(1).map(|(slash, _)| slash);
        for end in slashes.chain([path.len()]) {
            let mount = self.mount_within(path.get(..end)?)?;
            if is_within(path, &mount.path) {
                return Some(mount);
            }
        }
        None
    }

    /// Returns a mount at this path or below it.
    fn mount_within(&self, path: &str) -> Option<&Mount> {
        let mut found = None;
        self.scan(&Key::MountAt(PathKey::new(path)), &mut |key, value| {
            if let (Key::MountAt(at), Value::MountId(id)) = (key, value)
                && at.is_within(path)
            {
                found = Some(*id);
            }
            ControlFlow::Break(())
        });
        self.mount(found?)
    }

    /// Returns all mounts in ascending order of their ids.
    fn mounts(&self) -> Vec<&Mount> {
        let from = Key::Mount(MountId::ZERO);
        collect(self, &from, |_, value| match value {
            Value::Mount(mount) => Some(&**mount),
            _ => None,
        })
    }

    fn timer(&self, mount: MountId, name: &str) -> Option<&Timer> {
        match self.value(&Key::Timer(mount, name.to_owned()))? {
            Value::Timer(timer) => Some(timer),
            _ => None,
        }
    }

    /// Returns the names of a mount's timers in ascending order, at most `limit`.
    fn timers_of_mount(&self, mount: MountId, limit: usize) -> Vec<String> {
        let from = Key::Timer(mount, String::new());
        collect_at_most(self, &from, limit, |key, _| match key {
            Key::Timer(owner, name) if *owner == mount => Some(name.clone()),
            _ => None,
        })
    }

    /// Returns the range of event numbers in a mount's queue.
    fn event_queue(&self, mount: MountId) -> EventQueue {
        match self.value(&Key::EventQueue(mount)) {
            Some(Value::EventQueue(queue)) => *queue,
            _ => EventQueue::default(),
        }
    }

    /// Returns the oldest event in a mount's queue.
    fn first_event(&self, mount: MountId) -> Option<&MountEvent> {
        match self.value(&Key::Event(mount, self.event_queue(mount).first))? {
            Value::Event(event) => Some(event),
            _ => None,
        }
    }

    /// Returns the mounts after `after` whose queue has events, in ascending order, at most
    /// `limit`.
    fn mounts_with_events(&self, after: MountId, limit: usize) -> Vec<MountId> {
        if self.counters().event_queues == 0 {
            return Vec::new();
        }
        let mut found = Vec::new();
        self.scan(
            &Key::EventQueue(after.next()),
            &mut |key, value| match (key, value) {
                (&Key::EventQueue(mount), Value::EventQueue(queue)) if found.len() < limit => {
                    if queue.count() > 0 {
                        found.push(mount);
                    }
                    ControlFlow::Continue(())
                }
                _ => ControlFlow::Break(()),
            },
        );
        found
    }

    /// Returns the mounts that get an event when this session ends, in ascending order.
    fn followers(&self, session: SessionId) -> Vec<MountId> {
        let from = Key::Follow(session, MountId::ZERO);
        collect(self, &from, |key, _| match key {
            &Key::Follow(followed, mount) if followed == session => Some(mount),
            _ => None,
        })
    }

    /// Returns whether a mount gets an event when this session ends.
    fn is_following(&self, mount: MountId, session: SessionId) -> bool {
        self.value(&Key::Follow(session, mount)).is_some()
    }

    /// Returns the sessions that a mount follows, in ascending order.
    fn followed_by(&self, mount: MountId) -> Vec<SessionId> {
        let from = Key::FollowedBy(mount, SessionId::ZERO);
        collect(self, &from, |key, _| match key {
            &Key::FollowedBy(by, session) if by == mount => Some(session),
            _ => None,
        })
    }

    /// Returns an upload that is not installed yet.
    fn upload(&self, digest: Digest) -> Option<&Upload> {
        match self.value(&Key::Upload(digest))? {
            Value::Upload(upload) => Some(upload),
            _ => None,
        }
    }

    /// Returns all uploads, ordered by digest.
    fn uploads(&self) -> Vec<(Digest, &Upload)> {
        if self.counters().uploads == 0 {
            return Vec::new();
        }
        let from = Key::Upload(Digest([0; 32]));
        collect(self, &from, |key, value| match (key, value) {
            (&Key::Upload(digest), Value::Upload(upload)) => Some((digest, &**upload)),
            _ => None,
        })
    }

    /// Returns the uploads of a session that are not installed yet.
    fn uploads_of_session(&self, session: SessionId) -> Vec<Digest> {
        let from = Key::UploadOf(session, Digest([0; 32]));
        collect(self, &from, |key, _| match key {
            &Key::UploadOf(owner, digest) if owner == session => Some(digest),
            _ => None,
        })
    }

    /// Returns when an upload is dropped, if neither a chunk nor its seal arrives first. A sealed
    /// upload is dropped only after the wait for its examination has ended, and then immediately.
    fn upload_due(&self, upload: &Upload) -> Option<LogTime> {
        match &upload.sealed {
            None => Some(upload.touched.plus_millis(UPLOAD_IDLE_MS_MAX)),
            Some(sealed) if self.wait(sealed.ticket).is_none() => Some(LogTime::ZERO),
            Some(_) => None,
        }
    }

    /// Returns the uploads to drop at `now` (rule R31).
    fn due_uploads(&self, now: LogTime) -> Vec<Digest> {
        let uploads = self.uploads().into_iter();
        let due = uploads.filter(|(_, upload)| self.upload_due(upload).is_some_and(|at| at <= now));
        due.map(|(digest, _)| digest).collect()
    }

    fn component(&self, digest: Digest) -> Option<&Component> {
        match self.value(&Key::Component(digest))? {
            Value::Component(component) => Some(component),
            _ => None,
        }
    }

    /// Returns all installed components, ordered by digest.
    fn components(&self) -> Vec<(Digest, &Component)> {
        let from = Key::Component(Digest([0; 32]));
        collect(self, &from, |key, value| match (key, value) {
            (&Key::Component(digest), Value::Component(component)) => Some((digest, &**component)),
            _ => None,
        })
    }

    /// Returns the offsets of the chunks of an upload or component, in ascending order.
    fn chunk_offsets(&self, digest: Digest) -> Vec<u32> {
        let from = Key::Chunk(digest, 0);
        collect(self, &from, |key, _| match key {
            &Key::Chunk(whole, offset) if whole == digest => Some(offset),
            _ => None,
        })
    }

    /// Returns the bytes of a component, or of an upload as far as they were received.
    fn component_bytes(&self, digest: Digest) -> Vec<u8> {
        let from = Key::Chunk(digest, 0);
        let chunks = collect(self, &from, |key, value| match (key, value) {
            (Key::Chunk(whole, _), Value::Chunk(chunk)) if *whole == digest => Some(&**chunk),
            _ => None,
        });
        chunks.concat()
    }

    fn map(&self, map: MapId) -> Option<&MapRecord> {
        match self.value(&Key::Map(map))? {
            Value::Map(record) => Some(record),
            _ => None,
        }
    }

    /// Returns the partition map of a group.
    fn map_of(&self, group: &str) -> Option<(MapId, &MapRecord)> {
        if self.counters().maps == 0 {
            return None;
        }
        match self.value(&Key::MapOf(group.to_owned()))? {
            Value::MapId(map) => Some((*map, self.map(*map)?)),
            _ => None,
        }
    }

    /// Returns all partition maps in ascending order.
    fn maps(&self) -> Vec<MapId> {
        let from = Key::Map(MapId::ZERO);
        collect(self, &from, |key, _| match key {
            &Key::Map(map) => Some(map),
            _ => None,
        })
    }

    fn hidden_map(&self, map: MapId) -> Option<&HiddenMap> {
        match self.value(&Key::HiddenMap(map))? {
            Value::HiddenMap(hidden) => Some(hidden),
            _ => None,
        }
    }

    /// Returns the maps that are created or deleted in steps, in ascending order (rule R68).
    fn hidden_maps(&self) -> Vec<(MapId, &HiddenMap)> {
        if self.counters().hidden_maps == 0 {
            return Vec::new();
        }
        let from = Key::HiddenMap(MapId::ZERO);
        collect(self, &from, |key, value| match (key, value) {
            (&Key::HiddenMap(map), Value::HiddenMap(hidden)) => Some((map, &**hidden)),
            _ => None,
        })
    }

    /// Returns the part of a map that changes often.
    fn ledger(&self, map: MapId) -> MapLedger {
        match self.value(&Key::Ledger(map)) {
            Some(Value::Ledger(ledger)) => MapLedger::clone(ledger),
            _ => MapLedger::default(),
        }
    }

    /// Returns the last transaction that revoked a partition of any map (rule R35).
    fn last_revoke(&self) -> Zxid {
        let mut last = Zxid::ZERO;
        self.scan(&Key::Ledger(MapId::ZERO), &mut |_, value| {
            let Value::Ledger(ledger) = value else {
                return ControlFlow::Break(());
            };
            last = last.max(ledger.last_revoke);
            ControlFlow::Continue(())
        });
        last
    }

    fn partition(&self, map: MapId, partition: PartitionId) -> Option<&PartitionRecord> {
        match self.value(&Key::Partition(map, partition))? {
            Value::Partition(record) => Some(record),
            _ => None,
        }
    }

    /// Returns the partitions of a map in ascending order.
    fn partitions(&self, map: MapId) -> Vec<PartitionId> {
        let from = Key::Partition(map, PartitionId(0));
        collect(self, &from, |key, _| match key {
            &Key::Partition(within, partition) if within == map => Some(partition),
            _ => None,
        })
    }

    /// Returns the same with their records, without a search for each.
    fn partition_records(&self, map: MapId) -> Vec<(PartitionId, &PartitionRecord)> {
        self.partitions_from(map, PartitionId(0), usize::MAX)
    }

    /// Returns up to `limit` of them, from the id `first` on.
    fn partitions_from(
        &self,
        map: MapId,
        first: PartitionId,
        limit: usize,
    ) -> Vec<(PartitionId, &PartitionRecord)> {
        let from = Key::Partition(map, first);
        collect_at_most(self, &from, limit, |key, value| match (key, value) {
            (&Key::Partition(of, id), Value::Partition(record)) if of == map => {
                Some((id, &**record))
            }
            _ => None,
        })
    }

    /// Returns the moving partitions of a map in ascending order.
    fn moving(&self, map: MapId) -> Vec<PartitionId> {
        let from = Key::Moving(map, PartitionId(0));
        collect(self, &from, |key, _| match key {
            &Key::Moving(within, partition) if within == map => Some(partition),
            _ => None,
        })
    }

    /// Returns the same without those whose catch-ups count against no limit.
    fn handovers(&self, map: MapId) -> Vec<PartitionId> {
        let from = Key::Handover(map, PartitionId(0));
        collect(self, &from, |key, _| match key {
            &Key::Handover(within, partition) if within == map => Some(partition),
            _ => None,
        })
    }

    fn partition_named(&self, map: MapId, name: &str) -> Option<PartitionId> {
        let from = Key::Named(map, name.into(), PartitionId(0));
        let mut found = collect(self, &from, |key, _| match key {
            Key::Named(within, other, id) if (*within, &**other) == (map, name) => Some(*id),
            _ => None,
        });
        found.pop()
    }

    /// Returns the partitions that a member holds or is a move's target for, in ascending order.
    fn held_by(&self, map: MapId, member: MemberIndex) -> Vec<PartitionId> {
        self.held_from((map, member), PartitionId(0), usize::MAX)
    }

    /// Returns up to `limit` of them, from the id `first` on.
    fn held_from(
        &self,
        (map, member): (MapId, MemberIndex),
        first: PartitionId,
        limit: usize,
    ) -> Vec<PartitionId> {
        let from = Key::HeldBy(map, member, first);
        collect_at_most(self, &from, limit, |key, _| match key {
            &Key::HeldBy(within, by, partition) if (within, by) == (map, member) => Some(partition),
            _ => None,
        })
    }

    /// Returns the partitions of a map that changed after `zxid`, in the order of their changes.
    fn changed_after(&self, map: MapId, zxid: Zxid) -> Vec<PartitionId> {
        let from = Key::ChangedAt(map, zxid.next(), PartitionId(0));
        collect(self, &from, |key, _| match key {
            &Key::ChangedAt(within, _, partition) if within == map => Some(partition),
            _ => None,
        })
    }

    /// Returns the current incarnation of a live member (rule R34).
    fn incarnation(&self, group: &str, member: &str) -> Option<Zxid> {
        let node = self.node(&format!("{}/{member}", live_path(group)));
        // A map has an empty name for a removed member, and that path leads to the parent.
        node.filter(|_| !member.is_empty())
            .map(|node| node.stat.czxid)
    }

    /// Returns the token that a guard on this path must name: the node's `czxid` (rule R13). On the
    /// path of a partition's owner, it is the token of the owner's promotion, as long as the owner
    /// lives in the incarnation that was promoted (rule R33).
    fn grant(&self, path: &str) -> Option<Zxid> {
        let Some((group, partition)) = partition_of_owner_path(path) else {
            return self.node(path).map(|node| node.stat.czxid);
        };
        let (map, record) = self.map_of(group)?;
        let owner = self.partition(map, partition)?.assignment.owner?;
        let member = record.members.get(owner.member.0 as usize)?;
        let lives = self.incarnation(group, member) == Some(owner.incarnation);
        lives.then_some(owner.token)
    }
}

/// Collects what `item` returns for the records from `from` on, until it returns none.
fn collect<'a, T>(
    view: &'a (impl View + ?Sized),
    from: &Key,
    item: impl Fn(&'a Key, &'a Value) -> Option<T>,
) -> Vec<T> {
    collect_at_most(view, from, usize::MAX, item)
}

fn collect_at_most<'a, T>(
    view: &'a (impl View + ?Sized),
    from: &Key,
    limit: usize,
    mut item: impl FnMut(&'a Key, &'a Value) -> Option<T>,
) -> Vec<T> {
    let mut found = Vec::new();
    view.scan(from, &mut |key, value| match item(key, value) {
        Some(item) if found.len() < limit => {
            found.push(item);
            ControlFlow::Continue(())
        }
        _ => ControlFlow::Break(()),
    });
    found
}
