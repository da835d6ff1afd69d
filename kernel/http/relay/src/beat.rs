//! One heartbeat of a client, and the reads and maps from which its response is made.

use std::collections::{BTreeMap, BTreeSet};

use folkmoot_mutation::{self as mutation, Mutation};
use folkmoot_proto::client::{Guard, Query, ReadOutcome, ReadRefusal};
use folkmoot_proto::group::{check_name, live_path};
use folkmoot_proto::limits::{PATH_BYTES_MAX, SESSION_MEMBERSHIPS_MAX};
use folkmoot_proto::session::Revocations;
use folkmoot_proto::{ReadId, SessionId, Tick, Zxid};

use crate::maps::MapCopy;
use crate::{Failure, Holding, Interests, Member, Renewal, Terms, Unavailable};

/// Grants about which one heartbeat can ask. Each costs a read.
pub const GRANTS_MAX: usize = 128;

/// An acknowledged heartbeat waits for maps and reads for the session timeout divided by this. The
/// lease of the session must not depend on a large map.
const PATIENCE_DIVISOR: u64 = 10;
/// The longest time for which a heartbeat is held back until its server has caught up, in milliseconds.
const HELD_MS_MAX: u64 = 1_000;
/// The pause between the reads at a server that lags. A barrier would wait for later commits too.
const READ_AGAIN_MS: u64 = 25;

/// The object of a read, with its place in [`Interests`].
#[derive(Clone, Copy, Debug)]
enum Subject {
    Revocations,
    Member(usize),
    Grant(usize),
}

/// The state of a server that has applied less than its client has seen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Lag {
    #[default]
    None,
    Noticed,
    ReadAgainAt(Tick),
}

#[derive(Clone, Copy, Debug)]
struct Ack {
    is_accepted: bool,
    position: Option<Zxid>,
    /// The time from which the response waits for nothing.
    until: Tick,
}

#[derive(Debug, Default)]
pub(crate) struct Beat {
    pub(crate) interests: Interests,
    /// Whether the reads and the watches of maps were sent.
    pub(crate) has_begun: bool,
    /// The number of the heartbeat that waits for its acknowledgement.
    pub(crate) sequence: Option<u64>,
    /// The time at which that one was sent.
    pub(crate) sent: Tick,
    /// The end of the heartbeat's wait for the first read.
    held_until: Option<Tick>,
    /// The last transaction that a read has reflected.
    zxid: Zxid,
    lag: Lag,
    /// Whether this server has applied all that the client had seen before the request.
    is_recent: bool,
    has_read: bool,
    /// Whether the heartbeat was sent after that. Only then does its position cover all of it.
    may_list: bool,
    ack: Option<Ack>,
    reads: BTreeMap<ReadId, Subject>,
    revocations: Revocations,
    /// The members that were looked up: the incarnation, if it is alive in this session.
    incarnations: BTreeMap<usize, Option<Zxid>>,
    denials: BTreeMap<usize, String>,
    lost: Vec<Guard>,
}

/// What an accepted heartbeat has confirmed.
#[derive(Debug)]
pub(crate) struct Confirmed {
    /// The time at which the relay sent it.
    pub(crate) sent: Tick,
    /// See [`Renewal::seen`].
    pub(crate) seen: Zxid,
    /// The members of [`Interests`], in their order.
    pub(crate) members: Vec<Standing>,
}

/// A [`Holding`] without its list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    Unknown,
    Gone,
    Refused(String),
    /// The copy of the map has the partitions of this incarnation, and the heartbeat extends their leases.
    Current(Zxid),
}

impl Interests {
    pub(crate) fn check(&self) -> Result<(), Failure> {
        let Self {
            members, grants, ..
        } = self;
        if members.len() > SESSION_MEMBERSHIPS_MAX || grants.len() > GRANTS_MAX {
            return Err(Failure::Invalid(format!(
                "a heartbeat can name at most {SESSION_MEMBERSHIPS_MAX} members and {GRANTS_MAX} \
                 grants"
            )));
        }
        for member in members {
            check_name("group", &member.group)?;
            check_name("member", &member.id)?;
        }
        if grants.iter().any(|of| of.path.len() > PATH_BYTES_MAX) {
            return Err(Failure::Invalid(format!(
                "the path of a grant can have at most {PATH_BYTES_MAX} bytes"
            )));
        }
        Ok(())
    }

    /// Returns the ids of the members in each group.
    pub(crate) fn groups(&self) -> BTreeMap<String, BTreeSet<String>> {
        let mut groups = BTreeMap::<_, BTreeSet<_>>::new();
        for Member { group, id } in self.members.iter().cloned() {
            groups.entry(group).or_default().insert(id);
        }
        groups
    }
}

impl Beat {
    /// Creates a heartbeat for interests that have passed [`Interests::check`].
    pub(crate) fn new(interests: Interests) -> Self {
        Self {
            interests,
            ..Self::default()
        }
    }

    pub(crate) fn is_acknowledged(&self) -> bool {
        self.ack.is_some()
    }

    /// Sends the first read. A server that lags would report a new grant as lost, or list a partition that the
    /// member has given up through another server. So the read is linearizable, which waits for the disks,
    /// unless the client has no interests, or says what it has seen.
    pub(crate) fn begin(
        &mut self,
        now: Tick,
        (session, timeout_ms): (SessionId, u32),
        send: impl FnOnce(bool, Query) -> ReadId,
    ) {
        let Interests {
            members,
            grants,
            seen,
        } = &self.interests;
        let has_interests = !members.is_empty() || !grants.is_empty();
        let can_compare = seen.is_some() && !mutation::is_on(Mutation::BeatWaitsForCommit);
        let linearizable = has_interests && !can_compare && !mutation::is_on(Mutation::BeatBehind);
        let held_ms = (u64::from(timeout_ms) / PATIENCE_DIVISOR).min(HELD_MS_MAX);
        self.lag = Lag::None;
        self.held_until = (!members.is_empty()).then(|| now.plus_millis(held_ms));
        let path = Revocations::path(session);
        let read = send(linearizable, Query::Get { path });
        self.reads.insert(read, Subject::Revocations);
    }

    /// Repeats a heartbeat that was lost with a leader, and its first read if that has failed for the lack of one.
    pub(crate) fn lose(&mut self) {
        self.sequence = None;
        self.has_begun &= self.is_recent || !self.reads.is_empty();
    }

    /// Returns whether to send the heartbeat now. The lease of the session must not depend on the read.
    pub(crate) fn may_send(&mut self, now: Tick) -> bool {
        self.held_until.take_if(|until| *until <= now);
        self.may_list = self.is_recent;
        self.held_until.is_none()
    }

    /// Repeats the first read until it is recent, and then sends the others.
    pub(crate) fn read(
        &mut self,
        now: Tick,
        session: SessionId,
        mut send: impl FnMut(Query) -> ReadId,
    ) {
        match self.lag {
            Lag::Noticed => self.lag = Lag::ReadAgainAt(now.plus_millis(READ_AGAIN_MS)),
            Lag::ReadAgainAt(at) if at <= now => {
                let path = Revocations::path(session);
                self.reads
                    .insert(send(Query::Get { path }), Subject::Revocations);
                self.lag = Lag::None;
            }
            Lag::ReadAgainAt(_) | Lag::None => {}
        }
        if !self.is_recent || std::mem::replace(&mut self.has_read, true) {
            return;
        }
        for (place, member) in self.interests.members.iter().enumerate() {
            let path = format!("{}/{}", live_path(&member.group), member.id);
            (self.reads).insert(send(Query::Exists { path }), Subject::Member(place));
        }
        for (place, grant) in self.interests.grants.iter().enumerate() {
            let path = grant.path.clone();
            (self.reads).insert(send(Query::Exists { path }), Subject::Grant(place));
        }
    }

    pub(crate) fn handle_read(
        &mut self,
        session: SessionId,
        (id, zxid): (ReadId, Zxid),
        result: &Result<ReadOutcome, ReadRefusal>,
    ) {
        let Some(subject) = self.reads.remove(&id) else {
            return;
        };
        self.zxid = self.zxid.max(zxid);
        if let Subject::Revocations = subject {
            if self.interests.seen > Some(zxid) && !mutation::is_on(Mutation::IgnoreSeen) {
                self.lag = Lag::Noticed;
                return;
            }
            self.held_until = None;
            self.is_recent = matches!(result, Ok(_) | Err(ReadRefusal::NoNode { .. }));
        }
        match (subject, result) {
            (Subject::Revocations, Ok(ReadOutcome::Node { data, .. })) => {
                self.revocations = Revocations::parse(data);
            }
            (Subject::Member(place), Ok(ReadOutcome::Exists(stat))) => {
                let own = stat.filter(|stat| stat.ephemeral_owner == Some(session));
                self.incarnations.insert(place, own.map(|stat| stat.czxid));
            }
            (Subject::Member(place), Err(refusal)) if refusal.is_access_denied() => {
                self.denials.insert(place, refusal.to_string());
            }
            (Subject::Grant(place), Ok(ReadOutcome::Exists(stat))) => {
                let grant = self.interests.grants.get(place);
                let lost = grant.filter(|of| stat.map(|stat| stat.czxid) != Some(of.token));
                self.lost.extend(lost.cloned());
            }
            (Subject::Grant(place), Err(ReadRefusal::BadPath { .. })) => {
                self.lost.extend(self.interests.grants.get(place).cloned());
            }
            _ => {}
        }
    }

    /// Records the acknowledgement. `accepted` has the position if it names the session.
    pub(crate) fn handle_ack(
        &mut self,
        now: Tick,
        timeout_ms: u32,
        accepted: Option<Option<Zxid>>,
    ) {
        assert!(
            self.ack.is_none(),
            "heartbeat {:?} is acknowledged again, after {:?}",
            self.sequence,
            self.ack,
        );
        // A heartbeat that was held in vain must still be answered before the next one is due.
        let was_held = !self.may_list && !self.interests.members.is_empty();
        let divisor = PATIENCE_DIVISOR * if was_held { 2 } else { 1 };
        self.ack = Some(Ack {
            is_accepted: accepted.is_some() || mutation::is_on(Mutation::RenewUnnamed),
            position: accepted.flatten().filter(|_| self.may_list),
            until: now.plus_millis(u64::from(timeout_ms) / divisor),
        });
    }

    /// Returns the time at which the heartbeat is sent at the latest, reads again, or gets its response once
    /// it is acknowledged.
    pub(crate) fn due(&self) -> Option<Tick> {
        let until = self.ack.map(|ack| ack.until).or(self.held_until)?;
        Some(match self.lag {
            Lag::ReadAgainAt(at) => at.min(until),
            Lag::Noticed | Lag::None => until,
        })
    }

    /// Returns the result, once it is complete or due.
    pub(crate) fn confirmed(
        &self,
        now: Tick,
        maps: &BTreeMap<String, MapCopy>,
    ) -> Option<Result<Confirmed, Unavailable>> {
        let ack = self.ack?;
        let is_due = ack.until <= now;
        if (!self.reads.is_empty() || self.lag != Lag::None) && !is_due {
            return None;
        }
        if !ack.is_accepted {
            return Some(Err(Unavailable::NotRenewed(self.revocations.clone())));
        }
        let members = self.interests.members.iter().enumerate();
        let members = members.map(|(place, member)| {
            let standing = self.standing(place, member, ack.position, maps.get(&member.group));
            standing.or(is_due.then_some(Standing::Unknown))
        });
        Some(Ok(Confirmed {
            sent: self.sent,
            seen: maps
                .values()
                .map(MapCopy::through)
                .fold(self.zxid, Zxid::max),
            members: members.collect::<Option<_>>()?,
        }))
    }

    /// Returns the response to a heartbeat that is a request of its own, once it is complete or due.
    pub(crate) fn finish(
        &self,
        now: Tick,
        timeout_ms: u32,
        maps: &BTreeMap<String, MapCopy>,
    ) -> Option<Result<Renewal, Failure>> {
        let confirmed = match self.confirmed(now, maps)? {
            Ok(confirmed) => confirmed,
            Err(reason) => return Some(Err(reason.into())),
        };
        let members = self.interests.members.iter().zip(confirmed.members);
        let members = members.map(|(member, standing)| {
            let holding = match (standing, maps.get(&member.group)) {
                (Standing::Current(incarnation), Some(map)) => map.holding(&member.id, incarnation),
                (Standing::Gone, _) => Holding::Gone,
                (Standing::Refused(reason), _) => Holding::Refused(reason),
                (Standing::Unknown | Standing::Current(_), _) => Holding::Unknown,
            };
            (member.clone(), holding)
        });
        let revoked = self.revocations.grants.iter().map(|grant| Guard {
            path: grant.path.clone(),
            token: grant.token,
        });
        Some(Ok(Renewal {
            terms: Terms::for_timeout(timeout_ms),
            seen: confirmed.seen,
            members: members.collect(),
            revoked: revoked.collect(),
            lost: self.lost.clone(),
        }))
    }

    /// Returns the standing of a member, or `None` while its map is on the way.
    fn standing(
        &self,
        place: usize,
        member: &Member,
        position: Option<Zxid>,
        map: Option<&MapCopy>,
    ) -> Option<Standing> {
        let denial = self.denials.get(&place).map(String::as_str);
        if let Some(reason) = denial.or(map.and_then(MapCopy::refusal)) {
            return Some(Standing::Refused(reason.to_owned()));
        }
        match (self.incarnations.get(&place), map.zip(position)) {
            (Some(None), _) => Some(Standing::Gone),
            // An earlier list could extend a partition whose revoke is still on the way (rule R35).
            (Some(Some(incarnation)), Some((map, position))) => {
                map.standing(&member.id, *incarnation, position)
            }
            _ => Some(Standing::Unknown),
        }
    }
}
