//! Groups: members join with a session, and a record keeps the state of each.
//!
//! A member's live node is ephemeral, and its `czxid` is the member's incarnation; the record stays
//! (rules R33, R34, R38). Both are ordinary nodes with ordinary effects, and only the kernel writes
//! them.

use folkmoot_proto::access::Target;
use folkmoot_proto::group::{
    GroupConfig, GroupOperation, MemberRecord, MemberSpec, MemberState, check_name, group_path,
    live_path, member_of_live_path, members_path,
};
use folkmoot_proto::group_call::CordonMember;
use folkmoot_proto::limits::{
    GROUP_MEMBERS_MAX, MEMBER_RECORD_BYTES_MAX, RESTART_DELAY_MS_MAX, SESSION_MEMBERSHIPS_MAX,
};
use folkmoot_proto::partition::MapConfig;
use folkmoot_proto::reply::{Outcome, Refusal};
use folkmoot_proto::{LogTime, SessionId, SessionSecret};

use super::TransactionBuilder;
use super::failures::{Failure, FailureHistory, Pace};
use super::group_pool::{count, make_group};
use super::maps::{member_forgotten, member_joined};
use super::sessions::end_session;
use super::shares::Demand;
use super::tree::{
    check_children, check_count, check_limit, check_owner, check_value, delete_unchecked, put,
};
use crate::mutation::{self, Mutation};
use crate::state::{LEVEL_OF_FAILURES, LEVEL_OF_GROUP_CHANGES, View};

/// Default time for which the partitions of an offline member wait for it, in milliseconds. A
/// process that is restarted returns within it.
const OFFLINE_DELAY_MS: u64 = 30_000;

/// Executes a client's operation on a group. After a refusal, the caller rolls the draft back.
pub(crate) fn execute(
    draft: &mut TransactionBuilder,
    session: SessionId,
    (group, member): (&str, &str),
    operation: GroupOperation,
) -> Result<Outcome, Refusal> {
    check_name("group", group).map_err(bad_member)?;
    check_name("member", member).map_err(bad_member)?;
    let member = Member::new(group, member);
    match operation {
        GroupOperation::Join { spec, predecessor } => {
            member.join(draft, session, &spec, predecessor)?
        }
        GroupOperation::Leave => member.leave(draft, session)?,
        GroupOperation::Drain { drain } => member.drain(draft, session, drain)?,
        GroupOperation::Report {
            healthy,
            restart_delay_ms,
        } => member.report(draft, session, healthy, restart_delay_ms)?,
        GroupOperation::Forget => member.forget(draft)?,
    }
    Ok(Outcome::GroupChanged)
}

/// Replaces the configuration of a group, which is created if it does not exist.
pub(crate) fn configure(
    draft: &mut TransactionBuilder,
    group: &str,
    config: GroupConfig,
) -> Result<(), Refusal> {
    config.validate().map_err(bad_member)?;
    make_group(draft, group)?;
    put(draft, &group_path(group), json(&config), None)
}

/// Lets a member keep its partitions and get no new ones, or ends that.
pub(crate) fn cordon(draft: &mut TransactionBuilder, call: &CordonMember) -> Result<(), Refusal> {
    check_name("member", &call.member).map_err(bad_member)?;
    let member = Member::new(&call.group, &call.member);
    let stored = StoredMember::at(draft.view(), &member.record);
    let mut stored = stored.ok_or_else(|| member.unknown())?;
    if core::mem::replace(&mut stored.cordoned, call.cordoned) == call.cordoned {
        return Ok(());
    }
    if stored.record.state == MemberState::Alive {
        "uncordoned".clone_into(&mut stored.record.why);
        stored.record.since = draft.stamp().wall_time;
    }
    member.store(draft, stored)
}

/// Applies another offline delay to the members that are within the former one, except those that
/// have announced their own. If the transaction is full, the remaining ones keep their deadlines.
pub(crate) fn change_offline_delay(
    draft: &mut TransactionBuilder,
    group: &str,
    (former_ms, delay_ms): (u64, u64),
) {
    let now = draft.stamp().log_time;
    let ids = draft
        .view()
        .children(&members_path(group), None, usize::MAX);
    let _ = draft.as_far_as_fits(ids, |draft, id| {
        let member = Member::new(group, &id);
        let mut record = member.known(draft)?;
        let until = record.offline_until.filter(|until| *until > now);
        let Some(until) = until.filter(|_| record.restart_delay_ms.is_none()) else {
            return Ok(());
        };
        record.offline_until = Some(shifted(until, (former_ms, delay_ms)));
        member.put_record(draft, &record)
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
    pub(crate) conduct: FailureHistory,
}

impl StoredMember {
    pub(crate) fn at(view: &impl View, path: &str) -> Option<Self> {
        match serde_json::from_slice(view.node(path)?.data) {
            Ok(stored) => Some(stored),
            Err(error) => panic!("cannot decode {path}, which only the kernel writes: {error}"),
        }
    }
}

/// Deletes the record of a member that is gone. The caller frees its number in the group's map.
pub(crate) fn remove_record(
    draft: &mut TransactionBuilder,
    group: &str,
    member: &str,
) -> Result<(), Refusal> {
    delete_unchecked(draft, &Member::new(group, member).record)
}

/// Records that a member is offline, if this path was its live node.
pub(crate) fn live_node_removed(
    draft: &mut TransactionBuilder,
    path: &str,
    expired: bool,
) -> Result<(), Refusal> {
    let Some((group, member)) = member_of_live_path(path) else {
        return Ok(());
    };
    let member = Member::new(group, member);
    let Some(mut record) = member.record(draft) else {
        panic!("live node {path} has no member record");
    };
    let stamp = draft.stamp();
    let map = draft.view().map_of(group);
    let of_group = map.map_or(OFFLINE_DELAY_MS, |(_, map)| map.config.offline_delay_ms);
    let delay_ms = record.restart_delay_ms.unwrap_or(of_group);
    let until = stamp.log_time.plus_millis(delay_ms);
    let why = if expired {
        "session-expired"
    } else {
        "session-closed"
    };
    let session = record.session.and_then(|id| draft.view().session(id));
    let timeout_ms = session.map_or(0, |session| session.timeout_ms);
    record.end(why, until, stamp.wall_time);
    member.put_with(draft, &record, |conduct, config| {
        match record.restart_delay_ms {
            Some(_) => conduct.stopped(stamp.log_time),
            None => conduct.vanished(config, timeout_ms, stamp.log_time),
        }
    })
}

/// Records a failure of a member in its group's map, so that it gets no partitions for a while.
pub(crate) fn record_failure(
    draft: &mut TransactionBuilder,
    (group, member): (&str, &str),
    (failure, moves): (Failure, usize),
) -> Result<(), Refusal> {
    let now = draft.stamp().log_time;
    Member::new(group, member).change_conduct(draft, |conduct, config| {
        conduct.fail(failure, config, now);
        if failure == Failure::NotReady {
            conduct.slow_down((moves, false), config, now);
        }
    })
}

/// Changes the limit of a member's moves. That is no failure of the member.
pub(crate) fn record_pace(
    draft: &mut TransactionBuilder,
    (group, member): (&str, &str),
    pace: Pace,
) -> Result<(), Refusal> {
    let now = draft.stamp().log_time;
    Member::new(group, member).change_conduct(draft, |conduct, config| match pace {
        Pace::Late { moves, receivers } => {
            for receiver in receivers {
                conduct.sent_late((moves, receiver), config, now);
            }
        }
        Pace::Quick { copies } => conduct.speed_up(copies, config),
    })
}

/// Lets a member get partitions again, if its pause is over.
pub(crate) fn end_pause(
    draft: &mut TransactionBuilder,
    (group, member): (&str, &str),
) -> Result<(), Refusal> {
    let now = draft.stamp().log_time;
    Member::new(group, member).change_conduct(draft, |conduct, _| {
        if conduct.avoided_until().is_some_and(|until| until <= now) {
            conduct.end_pause();
        }
    })
}

/// Marks a member as suspect, or removes the mark (rule R41). Does nothing if the member now lives
/// with another session, or has that mark already.
pub(crate) fn set_suspect(
    draft: &mut TransactionBuilder,
    (group, member): (&str, &str),
    session: SessionId,
    suspect: bool,
    why: &str,
) -> Result<(), Refusal> {
    let member = Member::new(group, member);
    let Some(mut record) = member.record(draft) else {
        return Ok(());
    };
    if record.session != Some(session) || record.suspect == suspect {
        return Ok(());
    }
    record.suspect = suspect;
    record.update_state(why, draft.stamp().wall_time);
    member.put_record(draft, &record)
}

struct Member<'a> {
    group: &'a str,
    id: &'a str,
    live: String,
    record: String,
}

impl<'a> Member<'a> {
    fn new(group: &'a str, id: &'a str) -> Self {
        Self {
            group,
            id,
            live: format!("{}/{id}", live_path(group)),
            record: format!("{}/{id}", members_path(group)),
        }
    }

    fn join(
        &self,
        draft: &mut TransactionBuilder,
        session: SessionId,
        spec: &MemberSpec,
        predecessor: Option<SessionSecret>,
    ) -> Result<(), Refusal> {
        spec.validate().map_err(bad_member)?;
        if self.lives_with(draft) == Some(session) {
            return self.change(draft, spec);
        }
        self.end_predecessor(draft, predecessor)?;
        make_group(draft, self.group)?;
        if draft.view().node(&self.record).is_none() {
            check_children(
                "members of a group",
                draft,
                &members_path(self.group),
                GROUP_MEMBERS_MAX,
            )?;
        }
        check_live_share(draft.view(), session, self.group)?;
        let memberships = draft.view().memberships(session).len() + 1;
        check_count(
            "memberships of a session",
            memberships,
            SESSION_MEMBERSHIPS_MAX,
        )?;
        check_owner(draft, session, &self.live)?;
        self.put_spec(draft, spec, Some(session))?;
        let stamp = draft.stamp();
        let before = self.record(draft);
        let record =
            MemberRecord::joined(before.as_ref(), spec, session, stamp.zxid, stamp.wall_time);
        self.put_with(draft, &record, |conduct, _| conduct.joined(stamp.log_time))?;
        member_joined(draft, self.group, self.id)
    }

    /// Updates the address, zone and capacities of a live member, which stays the same incarnation.
    fn change(&self, draft: &mut TransactionBuilder, spec: &MemberSpec) -> Result<(), Refusal> {
        self.put_spec(draft, spec, None)?;
        let mut record = self.known(draft)?;
        record.zone.clone_from(&spec.zone);
        record.capacity.clone_from(&spec.capacity);
        self.put_record(draft, &record)
    }

    /// Closes the session of the live member, if the caller knows its secret. That session's client
    /// may rely on its lease for one more timeout. Until then, nobody gets the partitions of any of
    /// its memberships (rule R34).
    fn end_predecessor(
        &self,
        draft: &mut TransactionBuilder,
        predecessor: Option<SessionSecret>,
    ) -> Result<(), Refusal> {
        let Some(owner) = self.lives_with(draft) else {
            return Ok(());
        };
        let session = draft.view().session(owner);
        let timeout_ms = session.map_or(0, |session| session.timeout_ms);
        let secret = session.map(|owner| owner.secret);
        let knows = secret.is_some() && predecessor.map(|known| known.hash()) == secret;
        if !knows {
            return Err(self.lives());
        }
        let fenced_until = draft.clock().plus_millis(u64::from(timeout_ms));
        let memberships = draft.view().memberships(owner);
        end_session(draft, owner, false)?;
        for path in &memberships {
            let Some((group, member)) = member_of_live_path(path) else {
                continue;
            };
            let member = Member::new(group, member);
            let mut record = member.known(draft)?;
            record.fenced_until = record.fenced_until.max(Some(fenced_until));
            member.put_record(draft, &record)?;
        }
        Ok(())
    }

    fn leave(&self, draft: &mut TransactionBuilder, session: SessionId) -> Result<(), Refusal> {
        self.check_own(draft, session)?;
        delete_unchecked(draft, &self.live)?;
        let mut record = self.known(draft)?;
        let stamp = draft.stamp();
        record.end("left", stamp.log_time, stamp.wall_time);
        self.put_with(draft, &record, |conduct, _| conduct.stopped(stamp.log_time))
    }

    fn drain(
        &self,
        draft: &mut TransactionBuilder,
        session: SessionId,
        drain: bool,
    ) -> Result<(), Refusal> {
        let stored = StoredMember::at(draft.view(), &self.record);
        let mut stored = stored.ok_or_else(|| self.unknown())?;
        let is_of_operator = stored.record.draining && !stored.own_drain;
        stored.own_drain = drain
            && !is_of_operator
            && self.lives_with(draft) == Some(session)
            && draft.view().feature_level() >= LEVEL_OF_GROUP_CHANGES;
        stored.record.draining = drain;
        let why = if drain { "drained" } else { "undrained" };
        stored.record.update_state(why, draft.stamp().wall_time);
        self.store(draft, stored)
    }

    fn report(
        &self,
        draft: &mut TransactionBuilder,
        session: SessionId,
        healthy: bool,
        restart_delay_ms: Option<u64>,
    ) -> Result<(), Refusal> {
        self.check_own(draft, session)?;
        check_limit(
            "milliseconds of a member's restart delay",
            restart_delay_ms.unwrap_or_default(),
            RESTART_DELAY_MS_MAX,
        )?;
        let mut record = self.known(draft)?;
        // Avoids notifications if nothing has changed.
        if (record.healthy, record.restart_delay_ms) == (healthy, restart_delay_ms) {
            return Ok(());
        }
        record.healthy = healthy;
        record.restart_delay_ms = restart_delay_ms;
        self.put_record(draft, &record)
    }

    fn forget(&self, draft: &mut TransactionBuilder) -> Result<(), Refusal> {
        self.known(draft)?;
        if self.lives_with(draft).is_some() {
            return Err(self.lives());
        }
        check_unfenced(draft, self.id, &self.known(draft)?)?;
        delete_unchecked(draft, &self.record)?;
        member_forgotten(draft, self.group, self.id)
    }

    /// Returns the session with which the member lives.
    fn lives_with(&self, draft: &TransactionBuilder) -> Option<SessionId> {
        draft.view().node(&self.live)?.stat.ephemeral_owner
    }

    fn check_own(&self, draft: &TransactionBuilder, session: SessionId) -> Result<(), Refusal> {
        match self.lives_with(draft) {
            Some(owner) if owner == session => Ok(()),
            Some(_) => Err(self.lives()),
            None => Err(self.unknown()),
        }
    }

    fn known(&self, draft: &TransactionBuilder) -> Result<MemberRecord, Refusal> {
        self.record(draft).ok_or_else(|| self.unknown())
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

    fn record(&self, draft: &TransactionBuilder) -> Option<MemberRecord> {
        StoredMember::at(draft.view(), &self.record).map(|stored| stored.record)
    }

    /// The spec comes from the client, so the limit for values applies.
    fn put_spec(
        &self,
        draft: &mut TransactionBuilder,
        spec: &MemberSpec,
        owner: Option<SessionId>,
    ) -> Result<(), Refusal> {
        let bytes = json(spec);
        check_value(draft, &bytes)?;
        put(draft, &self.live, bytes, owner)
    }

    fn put_record(
        &self,
        draft: &mut TransactionBuilder,
        record: &MemberRecord,
    ) -> Result<(), Refusal> {
        self.put_with(draft, record, |_, _| {})
    }

    /// Writes the record, with a change of the conduct if the group's map keeps one.
    fn put_with(
        &self,
        draft: &mut TransactionBuilder,
        record: &MemberRecord,
        change: impl FnOnce(&mut FailureHistory, &MapConfig),
    ) -> Result<(), Refusal> {
        let before = StoredMember::at(draft.view(), &self.record);
        let (own_drain, cordoned, conduct) = before
            .map(|it| (it.own_drain, it.cordoned, it.conduct))
            .unwrap_or_default();
        let stored = StoredMember {
            record: record.clone(),
            own_drain: own_drain && record.draining,
            cordoned,
            conduct: self.changed(draft, conduct, change),
        };
        self.store(draft, stored)
    }

    fn changed(
        &self,
        draft: &TransactionBuilder,
        mut conduct: FailureHistory,
        change: impl FnOnce(&mut FailureHistory, &MapConfig),
    ) -> FailureHistory {
        let view = draft.view();
        match view.map_of(self.group) {
            Some((_, map)) if view.feature_level() >= LEVEL_OF_FAILURES => {
                change(&mut conduct, &map.config)
            }
            _ => conduct = FailureHistory::default(),
        }
        conduct
    }

    fn change_conduct(
        &self,
        draft: &mut TransactionBuilder,
        change: impl FnOnce(&mut FailureHistory, &MapConfig),
    ) -> Result<(), Refusal> {
        let Some(mut stored) = StoredMember::at(draft.view(), &self.record) else {
            return Ok(());
        };
        let conduct = self.changed(draft, stored.conduct, change);
        let former = core::mem::replace(&mut stored.conduct, conduct);
        if conduct == former {
            return Ok(());
        }
        if stored.record.state == MemberState::Alive && conduct.failed != former.failed {
            "tried-again".clone_into(&mut stored.record.why);
            stored.record.since = draft.stamp().wall_time;
        }
        self.store(draft, stored)
    }

    fn store(
        &self,
        draft: &mut TransactionBuilder,
        mut stored: StoredMember,
    ) -> Result<(), Refusal> {
        // Clients of all releases show this field.
        if let Some(why) = stored
            .cordoned
            .then_some("cordoned")
            .or(stored.conduct.why())
            && stored.record.state == MemberState::Alive
        {
            why.clone_into(&mut stored.record.why);
        }
        let mut bytes = json(&stored);
        // Only a zone that consists of quotes leaves no room.
        if bytes.len() > MEMBER_RECORD_BYTES_MAX {
            stored.conduct = FailureHistory::default();
            bytes = json(&stored);
        }
        assert!(
            bytes.len() <= MEMBER_RECORD_BYTES_MAX,
            "{:?} takes {} bytes",
            stored.record,
            bytes.len()
        );
        put(draft, &self.record, bytes, None)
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
    draft: &TransactionBuilder,
    id: &str,
    record: &MemberRecord,
) -> Result<(), Refusal> {
    let now = draft.stamp().log_time;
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

pub(crate) fn json(value: &impl serde::Serialize) -> Vec<u8> {
    match serde_json::to_vec(value) {
        Ok(bytes) => bytes,
        Err(error) => panic!("cannot encode a plain value as JSON: {error}"),
    }
}
