//! Groups: members join with a session, and a record keeps the state of each.
//!
//! A member's live node is ephemeral, and its `czxid` is the member's incarnation; the record stays
//! (rules R33, R34, R38). Both are ordinary nodes with ordinary effects, and only the kernel writes
//! them.

use folkmoot_proto::access::Target;
use folkmoot_proto::effect::SessionEnd;
use folkmoot_proto::group::{
    GroupConfig, GroupOperation, MemberRecord, MemberSpec, MemberState, check_name, live_path,
    member_of_live_path, members_path,
};
use folkmoot_proto::group_call::CordonMember;
use folkmoot_proto::limits::{
    GROUP_MEMBERS_MAX, MEMBER_RECORD_BYTES_MAX, RESTART_DELAY_MS_MAX, SESSION_MEMBERSHIPS_MAX,
};
use folkmoot_proto::partition::MapConfig;
use folkmoot_proto::reply::{Outcome, Refusal};
use folkmoot_proto::{LogTime, SessionId, SessionSecret};

use super::failures::{End, Failure, FailureHistory, Pace};
use super::group_pool::{count, make_group};
use super::maps::{member_forgotten, member_joined};
use super::sessions::end_session;
use super::shares::Demand;
use super::tree::{
    check_children, check_count, check_limit, check_owner, check_value, delete_unchecked,
};
use super::{TransactionBuilder, achievement};
use crate::mutation::{self, Mutation};
use crate::state::kernel_nodes::{self, BadNode, KernelNode};
use crate::state::{LEVEL_OF_FAILURES, LEVEL_OF_GROUP_CHANGES, View};

/// Default time for which the partitions of an offline member wait for it, in milliseconds. A
/// process that is restarted returns within it.
const OFFLINE_DELAY_MS: u64 = 30_000;

/// Executes a client's operation on a group. After a refusal, the caller rolls the transaction back.
pub(crate) fn execute(
    builder: &mut TransactionBuilder,
    session: SessionId,
    (group, member): (&str, &str),
    operation: GroupOperation,
) -> Result<Outcome, Refusal> {
    check_name("group", group).map_err(bad_member)?;
    check_name("member", member).map_err(bad_member)?;
    let member = Member::new(group, member);
    match operation {
        GroupOperation::Join { spec, predecessor } => {
            member.join(builder, session, &spec, predecessor)?
        }
        GroupOperation::Leave => member.leave(builder, session)?,
        GroupOperation::Drain { drain } => member.drain(builder, session, drain)?,
        GroupOperation::Report {
            healthy,
            restart_delay_ms,
        } => member.report(builder, session, healthy, restart_delay_ms)?,
        GroupOperation::Forget => member.forget(builder)?,
    }
    Ok(Outcome::GroupChanged)
}

/// Replaces the configuration of a group, which is created if it does not exist.
pub(crate) fn configure(
    builder: &mut TransactionBuilder,
    group: &str,
    config: GroupConfig,
) -> Result<(), Refusal> {
    config.validate().map_err(bad_member)?;
    make_group(builder, group)?;
    kernel_nodes::group(group).write(builder, &config)
}

/// Lets a member keep its partitions and get no new ones, or ends that.
pub(crate) fn cordon(builder: &mut TransactionBuilder, call: &CordonMember) -> Result<(), Refusal> {
    check_name("member", &call.member).map_err(bad_member)?;
    let member = Member::new(&call.group, &call.member);
    let stored = member.record.read(builder.view())?;
    let mut stored = stored.ok_or_else(|| member.unknown())?;
    if core::mem::replace(&mut stored.cordoned, call.cordoned) == call.cordoned {
        return Ok(());
    }
    if stored.record.state == MemberState::Alive {
        "uncordoned".clone_into(&mut stored.record.why);
        stored.record.since = builder.stamp().wall_time;
    }
    member.store(builder, stored)
}

/// Applies another offline delay to the members that are within the former one, except those that
/// have announced their own. If the transaction is full, the remaining ones keep their deadlines.
pub(crate) fn change_offline_delay(
    builder: &mut TransactionBuilder,
    group: &str,
    (former_ms, delay_ms): (u64, u64),
) {
    let now = builder.stamp().log_time;
    let ids = builder
        .view()
        .children(&members_path(group), None, usize::MAX);
    let _ = builder.as_far_as_fits(ids, |builder, id| {
        let member = Member::new(group, &id);
        // A bad record keeps its deadline, and must not keep those of the members after it.
        let Ok(Some(mut record)) = member.record(builder) else {
            return Ok(());
        };
        let until = record.offline_until.filter(|until| *until > now);
        let Some(until) = until.filter(|_| record.restart_delay_ms.is_none()) else {
            return Ok(());
        };
        record.offline_until = Some(shifted(until, (former_ms, delay_ms)));
        member.put_record(builder, &record)
    });
}

/// Returns the deadline of a wait whose length has changed.
pub(crate) fn shifted(deadline: LogTime, (former_ms, length_ms): (u64, u64)) -> LogTime {
    LogTime(deadline.plus_millis(length_ms).0.saturating_sub(former_ms))
}

/// The value of a member's persistent node. Clients ignore what it adds to the record.
#[derive(serde::Serialize, serde::Deserialize)]
pub(crate) struct StoredMember {
    #[serde(flatten)]
    pub(crate) record: MemberRecord,
    /// Whether the member has drained itself, and no operator has.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub(crate) own_drain: bool,
    /// Whether an operator has cordoned it.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub(crate) cordoned: bool,
    #[serde(flatten)]
    pub(crate) failure_history: FailureHistory,
}

impl StoredMember {
    pub(crate) fn read(view: &impl View, group: &str, id: &str) -> Result<Option<Self>, BadNode> {
        kernel_nodes::member(group, id).holding().read(view)
    }
}

/// Removes a member whose record is bad (rule R76). A live member can own partitions, and needs a record.
pub(super) fn discard_record(
    builder: &mut TransactionBuilder,
    group: &str,
    id: &str,
) -> Result<(), Refusal> {
    let member = Member::new(group, id);
    if member.lives_with(builder).is_some() {
        return Err(member.lives());
    }
    remove_record(builder, group, id)?;
    member_forgotten(builder, group, id)
}

/// Deletes the record of a member that is gone. The caller frees its number in the group's map.
pub(crate) fn remove_record(
    builder: &mut TransactionBuilder,
    group: &str,
    member: &str,
) -> Result<(), Refusal> {
    delete_unchecked(builder, Member::new(group, member).record.path())
}

/// Records that a member is offline, if this path was its live node.
pub(crate) fn live_node_removed(
    builder: &mut TransactionBuilder,
    path: &str,
    end: SessionEnd,
) -> Result<(), Refusal> {
    let Some((group, member)) = member_of_live_path(path) else {
        return Ok(());
    };
    let member = Member::new(group, member);
    let mut record = match member.record(builder) {
        Ok(Some(record)) => record,
        Ok(None) => panic!("live node {path} has no member record"),
        // The session must end, or it would keep its locks. The bad record stays, so the map remains
        // suspended, and gives the member's partitions to nobody (rule R76).
        Err(_) => return Ok(()),
    };
    let stamp = builder.stamp();
    let map = builder.view().map_of(group);
    let of_group = map.map_or(OFFLINE_DELAY_MS, |(_, map)| map.config.offline_delay_ms);
    let delay_ms = record.restart_delay_ms.unwrap_or(of_group);
    let until = stamp.log_time.plus_millis(delay_ms);
    let why = if end.expired {
        "session-expired"
    } else {
        "session-closed"
    };
    let session = record.session.and_then(|id| builder.view().session(id));
    let timeout_ms = session.map_or(0, |session| session.timeout_ms);
    let end = End {
        is_own_close: end.request.is_some(),
        delay_ms: if end.expired { timeout_ms } else { 0 },
        achievement: achievement::find(builder.view(), (group, member.id), record.incarnation),
    };
    record.end(why, until, stamp.wall_time);
    member.put_with(builder, &record, |failure_history, config| {
        match record.restart_delay_ms {
            Some(_) => failure_history.stopped(stamp.log_time),
            None => failure_history.ended(config, end, stamp.log_time),
        }
    })
}

/// Records a failure of a member in its group's map, so that it gets no partitions for a while.
pub(crate) fn record_failure(
    builder: &mut TransactionBuilder,
    (group, member): (&str, &str),
    (failure, moves): (Failure, usize),
) -> Result<(), Refusal> {
    let now = builder.stamp().log_time;
    Member::new(group, member).change_failure_history(builder, |failure_history, config| {
        failure_history.fail(failure, config, now);
        if failure == Failure::NotReady {
            failure_history.slow_down((moves, false), config, now);
        }
    })
}

/// Changes the limit of a member's moves. That is no failure of the member.
pub(crate) fn record_pace(
    builder: &mut TransactionBuilder,
    (group, member): (&str, &str),
    pace: Pace,
) -> Result<(), Refusal> {
    let now = builder.stamp().log_time;
    Member::new(group, member).change_failure_history(builder, |failure_history, config| match pace
    {
        Pace::Late { moves, receivers } => {
            for receiver in receivers {
                failure_history.sent_late((moves, receiver), config, now);
            }
        }
        Pace::Quick { copies } => failure_history.speed_up(copies, config),
        Pace::Crowded => failure_history.restart_slowly(now),
        Pace::Withdrawn => failure_history.withdrawn(config, now),
    })
}

/// Lets a member get partitions again, if its pause is over.
pub(crate) fn end_pause(
    builder: &mut TransactionBuilder,
    (group, member): (&str, &str),
) -> Result<(), Refusal> {
    let now = builder.stamp().log_time;
    Member::new(group, member).change_failure_history(builder, |failure_history, _| {
        if failure_history
            .avoided_until()
            .is_some_and(|until| until <= now)
        {
            failure_history.end_pause();
        }
    })
}

/// Marks a member as suspect, or removes the mark (rule R41). Does nothing if the member now lives
/// with another session, or has that mark already.
pub(crate) fn set_suspect(
    builder: &mut TransactionBuilder,
    (group, member): (&str, &str),
    session: SessionId,
    suspect: bool,
    why: &str,
) -> Result<(), Refusal> {
    let member = Member::new(group, member);
    // A bad record gets no mark. A refusal would hold back the marks of other members (rule R76).
    let Ok(Some(mut record)) = member.record(builder) else {
        return Ok(());
    };
    if record.session != Some(session) || record.suspect == suspect {
        return Ok(());
    }
    record.suspect = suspect;
    record.update_state(why, builder.stamp().wall_time);
    member.put_record(builder, &record)
}

struct Member<'a> {
    group: &'a str,
    id: &'a str,
    live: KernelNode<MemberSpec>,
    record: KernelNode<StoredMember>,
}

impl<'a> Member<'a> {
    fn new(group: &'a str, id: &'a str) -> Self {
        Self {
            group,
            id,
            live: kernel_nodes::live_member(group, id),
            record: kernel_nodes::member(group, id).holding(),
        }
    }

    fn join(
        &self,
        builder: &mut TransactionBuilder,
        session: SessionId,
        spec: &MemberSpec,
        predecessor: Option<SessionSecret>,
    ) -> Result<(), Refusal> {
        spec.validate().map_err(bad_member)?;
        if self.lives_with(builder) == Some(session) {
            return self.change(builder, spec);
        }
        self.end_predecessor(builder, predecessor)?;
        make_group(builder, self.group)?;
        if builder.view().node(self.record.path()).is_none() {
            check_children(
                "members of a group",
                builder,
                &members_path(self.group),
                GROUP_MEMBERS_MAX,
            )?;
        }
        check_live_share(builder.view(), session, self.group)?;
        let memberships = builder.view().memberships(session).len() + 1;
        check_count(
            "memberships of a session",
            memberships,
            SESSION_MEMBERSHIPS_MAX,
        )?;
        check_owner(builder, session, self.live.path())?;
        self.put_spec(builder, spec, Some(session))?;
        let stamp = builder.stamp();
        let before = self.record(builder)?;
        let record =
            MemberRecord::joined(before.as_ref(), spec, session, stamp.zxid, stamp.wall_time);
        self.put_with(builder, &record, |failure_history, _| {
            failure_history.joined(stamp.log_time)
        })?;
        member_joined(builder, self.group, self.id)
    }

    /// Updates the address, zone and capacities of a live member, which stays the same incarnation.
    fn change(&self, builder: &mut TransactionBuilder, spec: &MemberSpec) -> Result<(), Refusal> {
        self.put_spec(builder, spec, None)?;
        let mut record = self.known(builder)?;
        record.zone.clone_from(&spec.zone);
        record.capacity.clone_from(&spec.capacity);
        self.put_record(builder, &record)
    }

    /// Closes the session of the live member, if the caller knows its secret. That session's client
    /// may rely on its lease for one more timeout. Until then, nobody gets the partitions of any of
    /// its memberships (rule R34).
    fn end_predecessor(
        &self,
        builder: &mut TransactionBuilder,
        predecessor: Option<SessionSecret>,
    ) -> Result<(), Refusal> {
        let Some(owner) = self.lives_with(builder) else {
            return Ok(());
        };
        let session = builder.view().session(owner);
        let timeout_ms = session.map_or(0, |session| session.timeout_ms);
        let secret = session.map(|owner| owner.secret);
        let knows = secret.is_some() && predecessor.map(|known| known.hash()) == secret;
        if !knows {
            return Err(self.lives());
        }
        let fenced_until = builder.clock().plus_millis(u64::from(timeout_ms));
        let memberships = builder.view().memberships(owner);
        end_session(builder, owner, false)?;
        for path in &memberships {
            let Some((group, member)) = member_of_live_path(path) else {
                continue;
            };
            let member = Member::new(group, member);
            let mut record = member.known(builder)?;
            record.fenced_until = record.fenced_until.max(Some(fenced_until));
            member.put_record(builder, &record)?;
        }
        Ok(())
    }

    fn leave(&self, builder: &mut TransactionBuilder, session: SessionId) -> Result<(), Refusal> {
        self.check_own(builder, session)?;
        delete_unchecked(builder, self.live.path())?;
        let mut record = self.known(builder)?;
        let stamp = builder.stamp();
        record.end("left", stamp.log_time, stamp.wall_time);
        self.put_with(builder, &record, |failure_history, _| {
            failure_history.stopped(stamp.log_time)
        })
    }

    fn drain(
        &self,
        builder: &mut TransactionBuilder,
        session: SessionId,
        drain: bool,
    ) -> Result<(), Refusal> {
        let stored = self.record.read(builder.view())?;
        let mut stored = stored.ok_or_else(|| self.unknown())?;
        let is_of_operator = stored.record.draining && !stored.own_drain;
        stored.own_drain = drain
            && !is_of_operator
            && self.lives_with(builder) == Some(session)
            && builder.view().feature_level() >= LEVEL_OF_GROUP_CHANGES;
        stored.record.draining = drain;
        let why = if drain { "drained" } else { "undrained" };
        stored.record.update_state(why, builder.stamp().wall_time);
        self.store(builder, stored)
    }

    fn report(
        &self,
        builder: &mut TransactionBuilder,
        session: SessionId,
        healthy: bool,
        restart_delay_ms: Option<u64>,
    ) -> Result<(), Refusal> {
        self.check_own(builder, session)?;
        check_limit(
            "milliseconds of a member's restart delay",
            restart_delay_ms.unwrap_or_default(),
            RESTART_DELAY_MS_MAX,
        )?;
        let mut record = self.known(builder)?;
        // Avoids notifications if nothing has changed.
        if (record.healthy, record.restart_delay_ms) == (healthy, restart_delay_ms) {
            return Ok(());
        }
        record.healthy = healthy;
        record.restart_delay_ms = restart_delay_ms;
        self.put_record(builder, &record)
    }

    fn forget(&self, builder: &mut TransactionBuilder) -> Result<(), Refusal> {
        self.known(builder)?;
        if self.lives_with(builder).is_some() {
            return Err(self.lives());
        }
        check_unfenced(builder, self.id, &self.known(builder)?)?;
        delete_unchecked(builder, self.record.path())?;
        member_forgotten(builder, self.group, self.id)
    }

    /// Returns the session with which the member lives.
    fn lives_with(&self, builder: &TransactionBuilder) -> Option<SessionId> {
        builder.view().node(self.live.path())?.stat.ephemeral_owner
    }

    fn check_own(&self, builder: &TransactionBuilder, session: SessionId) -> Result<(), Refusal> {
        match self.lives_with(builder) {
            Some(owner) if owner == session => Ok(()),
            Some(_) => Err(self.lives()),
            None => Err(self.unknown()),
        }
    }

    fn known(&self, builder: &TransactionBuilder) -> Result<MemberRecord, Refusal> {
        self.record(builder)?.ok_or_else(|| self.unknown())
    }

    fn lives(&self) -> Refusal {
        Refusal::MemberInUse {
            group: self.group.to_owned(),
            member: self.id.to_owned(),
        }
    }

    fn unknown(&self) -> Refusal {
        Refusal::UnknownMember {
            group: self.group.to_owned(),
            member: self.id.to_owned(),
        }
    }

    fn record(&self, builder: &TransactionBuilder) -> Result<Option<MemberRecord>, BadNode> {
        Ok(self
            .record
            .read(builder.view())?
            .map(|stored| stored.record))
    }

    /// The spec comes from the client, so the limit for values applies.
    fn put_spec(
        &self,
        builder: &mut TransactionBuilder,
        spec: &MemberSpec,
        owner: Option<SessionId>,
    ) -> Result<(), Refusal> {
        let bytes = self.live.encode(spec);
        check_value(builder, &bytes)?;
        self.live.write_encoded(builder, bytes, owner)
    }

    fn put_record(
        &self,
        builder: &mut TransactionBuilder,
        record: &MemberRecord,
    ) -> Result<(), Refusal> {
        self.put_with(builder, record, |_, _| {})
    }

    /// Writes the record, with a change of the failure history if the group's map keeps one.
    fn put_with(
        &self,
        builder: &mut TransactionBuilder,
        record: &MemberRecord,
        change: impl FnOnce(&mut FailureHistory, &MapConfig),
    ) -> Result<(), Refusal> {
        let before = self.record.read(builder.view())?;
        let (own_drain, cordoned, failure_history) = before
            .map(|it| (it.own_drain, it.cordoned, it.failure_history))
            .unwrap_or_default();
        let stored = StoredMember {
            record: record.clone(),
            own_drain: own_drain && record.draining,
            cordoned,
            failure_history: self.changed(builder, failure_history, change),
        };
        self.store(builder, stored)
    }

    fn changed(
        &self,
        builder: &TransactionBuilder,
        mut failure_history: FailureHistory,
        change: impl FnOnce(&mut FailureHistory, &MapConfig),
    ) -> FailureHistory {
        let view = builder.view();
        match view.map_of(self.group) {
            Some((_, map)) if view.feature_level() >= LEVEL_OF_FAILURES => {
                change(&mut failure_history, &map.config)
            }
            _ => failure_history = FailureHistory::default(),
        }
        failure_history
    }

    fn change_failure_history(
        &self,
        builder: &mut TransactionBuilder,
        change: impl FnOnce(&mut FailureHistory, &MapConfig),
    ) -> Result<(), Refusal> {
        let Some(mut stored) = self.record.read(builder.view())? else {
            return Ok(());
        };
        let failure_history = self.changed(builder, stored.failure_history, change);
        let former = core::mem::replace(&mut stored.failure_history, failure_history);
        if failure_history == former {
            return Ok(());
        }
        if stored.record.state == MemberState::Alive && failure_history.failed != former.failed {
            "tried-again".clone_into(&mut stored.record.why);
            stored.record.since = builder.stamp().wall_time;
        }
        self.store(builder, stored)
    }

    fn store(
        &self,
        builder: &mut TransactionBuilder,
        mut stored: StoredMember,
    ) -> Result<(), Refusal> {
        // Clients of all releases show this field.
        if let Some(why) = stored
            .cordoned
            .then_some("cordoned")
            .or(stored.failure_history.why())
            && stored.record.state == MemberState::Alive
        {
            why.clone_into(&mut stored.record.why);
        }
        let mut bytes = self.record.encode(&stored);
        // Only a zone that consists of quotes leaves no room.
        if bytes.len() > MEMBER_RECORD_BYTES_MAX {
            stored.failure_history = FailureHistory::default();
            bytes = self.record.encode(&stored);
        }
        assert!(
            bytes.len() <= MEMBER_RECORD_BYTES_MAX,
            "{:?} takes {} bytes",
            stored.record,
            bytes.len()
        );
        self.record.write_encoded(builder, bytes, None)
    }
}

/// Checks a team's share of the live members, in a group that several roles may join (rule R55).
fn check_live_share(view: &impl View, session: SessionId, group: &str) -> Result<(), Refusal> {
    let team = view
        .access()
        .and_then(|it| it.target_team(Target::Group(group)));
    if team.is_none_or(|team| team.roles().len() < 2) {
        return Ok(());
    }
    let live = live_path(group);
    let demand = Demand::one(
        "live members of this group",
        count(view, &live),
        GROUP_MEMBERS_MAX as u64,
    );
    demand.check_session(view, session, |is_own| {
        let ids = view.children(&live, None, usize::MAX).into_iter();
        let owners = ids.filter_map(|id| view.node(&format!("{live}/{id}"))?.stat.ephemeral_owner);
        owners.filter(|owner| is_own(*owner)).count()
    })
}

/// Checks that no former incarnation of a member may still rely on its lease (rule R34).
pub(super) fn check_unfenced(
    builder: &TransactionBuilder,
    id: &str,
    record: &MemberRecord,
) -> Result<(), Refusal> {
    let now = builder.stamp().log_time;
    if record.fenced_until.is_none_or(|until| until <= now)
        || mutation::is_on(Mutation::RemoveFenced)
    {
        return Ok(());
    }
    Err(bad_member(format!(
        "{id} was taken over, and the former process may still rely on its lease: try again later"
    )))
}

pub(crate) fn bad_member(reason: impl ToString) -> Refusal {
    let reason = reason.to_string();
    Refusal::BadMember { reason }
}

/// Encodes a reply.
pub(crate) fn json(value: &impl serde::Serialize) -> Vec<u8> {
    match serde_json::to_vec(value) {
        Ok(bytes) => bytes,
        Err(error) => panic!("cannot encode a plain value as JSON: {error}"),
    }
}
