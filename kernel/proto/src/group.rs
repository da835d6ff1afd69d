//! Groups and their members.
//!
//! The nodes of a group are below [`GROUPS`], where every client can read and watch them. Each
//! member has two nodes, which the kernel writes in the same transaction (rules R33, R38):
//!
//! - `GROUP/live/ID` is ephemeral, so that it is deleted with the member's session. Its value is
//!   the [`MemberSpec`], and its `czxid` is the member's *incarnation*.
//! - `GROUP/members/ID` is persistent. Its value is the [`MemberRecord`].
//!
//! The value of `GROUP` itself is the [`GroupConfig`], or empty for the defaults.

use std::collections::BTreeMap;

use crate::limits::{
    GROUP_NAME_BYTES_MAX, MEMBER_CAPACITIES_MAX, MEMBER_META_BYTES_MAX, MEMBER_META_MAX,
    MEMBER_TEXT_BYTES_MAX, RETENTION_MS_MAX,
};
use crate::{InvalidValue, LogTime, SessionId, SessionSecret, WallTime, Zxid};

/// The parent of all groups.
pub const GROUPS: &str = "/folkmoot/groups";

#[must_use]
pub fn group_path(group: &str) -> String {
    format!("{GROUPS}/{group}")
}

/// Returns the path of the parent of a group's member records.
#[must_use]
pub fn members_path(group: &str) -> String {
    format!("{GROUPS}/{group}/members")
}

/// Returns the path of the parent of a group's live nodes.
#[must_use]
pub fn live_path(group: &str) -> String {
    format!("{GROUPS}/{group}/live")
}

/// Returns the group and the member to which the path of a live node belongs.
#[must_use]
pub fn member_of_live_path(path: &str) -> Option<(&str, &str)> {
    member_below(path, "live/")
}

/// Returns the group and the member to which the path of a member record belongs.
#[must_use]
pub fn member_of_record_path(path: &str) -> Option<(&str, &str)> {
    member_below(path, "members/")
}

fn member_below<'a>(path: &'a str, kind: &str) -> Option<(&'a str, &'a str)> {
    let below = path.strip_prefix(GROUPS)?.strip_prefix('/')?;
    let (group, rest) = below.split_once('/')?;
    let member = rest.strip_prefix(kind)?;
    (!member.contains('/')).then_some((group, member))
}

/// The configuration of a group.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    serde::Serialize,
    serde::Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
#[serde(default)]
#[non_exhaustive]
pub struct GroupConfig {
    /// The time for which the group keeps the record of a member that is gone, in milliseconds on
    /// the log clock. It begins at the end of the member's offline delay. `None` keeps all records
    /// (rule R60).
    pub retention_ms: Option<u64>,
}

impl Default for GroupConfig {
    fn default() -> Self {
        // An operator who follows an alert still finds the members that have failed.
        let retention_ms = Some(60 * 60 * 1000);
        Self { retention_ms }
    }
}

impl GroupConfig {
    /// Decodes the value of a group's node.
    #[must_use]
    pub fn from_node(value: &[u8]) -> Self {
        serde_json::from_slice(value).unwrap_or_default()
    }

    /// Checks the limits.
    ///
    /// # Errors
    ///
    /// A value is out of bounds.
    pub fn validate(&self) -> Result<(), InvalidValue> {
        match self.retention_ms {
            Some(millis) if millis > RETENTION_MS_MAX => {
                Err(InvalidValue::RetentionTooLong { millis })
            }
            _ => Ok(()),
        }
    }
}

/// The description that a member provides when it joins.
#[derive(
    Clone,
    Debug,
    PartialEq,
    Eq,
    serde::Serialize,
    serde::Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
#[serde(deny_unknown_fields)]
pub struct MemberSpec {
    /// The address at which the member serves, in a format that the application defines.
    pub address: String,
    /// The location, from the outermost level to the innermost, such as `zone/rack`; empty if it
    /// does not matter.
    #[serde(default)]
    pub zone: String,
    /// The capacity in each dimension of weight. Missing dimensions have no limit.
    #[serde(default)]
    pub capacity: Vec<u64>,
    /// Metadata that the application defines.
    #[serde(default)]
    pub meta: BTreeMap<String, String>,
}

impl MemberSpec {
    /// Creates a description with an address only: no zone, no limits on capacity, no metadata.
    #[must_use]
    pub fn at(address: impl Into<String>) -> Self {
        Self {
            address: address.into(),
            zone: String::new(),
            capacity: Vec::new(),
            meta: BTreeMap::new(),
        }
    }

    /// Checks the limits and the format.
    ///
    /// # Errors
    ///
    /// A value exceeds its limit or is malformed.
    pub fn validate(&self) -> Result<(), InvalidValue> {
        check_text("an address", &self.address)?;
        check_text("a zone", &self.zone)?;
        if !self.zone.is_empty() && self.zone.split('/').any(str::is_empty) {
            let zone = self.zone.clone();
            return Err(InvalidValue::Zone { zone });
        }
        if self.capacity.len() > MEMBER_CAPACITIES_MAX {
            let count = self.capacity.len();
            return Err(InvalidValue::TooManyCapacities { count });
        }
        if self.capacity.contains(&0) {
            return Err(InvalidValue::ZeroCapacity);
        }
        if self.meta.len() > MEMBER_META_MAX {
            let count = self.meta.len();
            return Err(InvalidValue::TooManyMetadataEntries { count });
        }
        let bytes: usize = self
            .meta
            .iter()
            .map(|(key, value)| key.len() + value.len())
            .sum();
        if bytes > MEMBER_META_BYTES_MAX {
            return Err(InvalidValue::MetadataTooLarge { bytes });
        }
        Ok(())
    }
}

/// Checks the name of a group or partition, or the id of a member: letters, digits, `-`, `_`, `.`
/// and `:`, but neither `.` nor `..`. `what` is the kind of name, for the message.
///
/// # Errors
///
/// The name is invalid.
pub fn check_name(what: &'static str, name: &str) -> Result<(), InvalidValue> {
    let allowed = |char: char| char.is_ascii_alphanumeric() || "-_.:".contains(char);
    let fits = (1..=GROUP_NAME_BYTES_MAX).contains(&name.len());
    if fits && name.chars().all(allowed) && name != "." && name != ".." {
        return Ok(());
    }
    let name = name.chars().take(GROUP_NAME_BYTES_MAX).collect();
    Err(InvalidValue::Name { what, name })
}

/// Checks an address, a zone, or the label of a partition: the size, and that there are no control
/// characters. `what` is the kind of text, for the message.
///
/// # Errors
///
/// The text is invalid.
pub fn check_text(what: &'static str, text: &str) -> Result<(), InvalidValue> {
    if text.len() > MEMBER_TEXT_BYTES_MAX {
        let bytes = text.len();
        return Err(InvalidValue::TextTooLong { what, bytes });
    }
    if text.chars().any(char::is_control) {
        return Err(InvalidValue::ControlCharacter { what });
    }
    Ok(())
}

/// The state of a member.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
)]
#[serde(rename_all = "kebab-case")]
pub enum MemberState {
    /// The member's session is open.
    Alive,
    /// The failure detector suspects the member: it gets no new partitions, and keeps its own (rule
    /// R41).
    Suspect,
    /// The member is alive, and its partitions are being moved away.
    Draining,
    /// The member has left, or its session has ended.
    Gone,
}

impl MemberState {
    /// Returns the name that is used in JSON.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Alive => "alive",
            Self::Suspect => "suspect",
            Self::Draining => "draining",
            Self::Gone => "gone",
        }
    }
}

/// The record of a member, which remains for some time after the member has left.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct MemberRecord {
    pub state: MemberState,
    /// The wall time of the last change of state, for display only.
    pub since: WallTime,
    /// The reason for the last change of state: `joined`, `left`, `session-closed`,
    /// `session-expired`, `drained`, …
    pub why: String,
    /// The zxid of the transaction by which the member joined; `None` if it is not alive.
    pub incarnation: Option<Zxid>,
    /// `None` if the member is not alive.
    pub session: Option<SessionId>,
    /// Whether the member is being drained. This survives restarts of the member.
    pub draining: bool,
    /// Whether the member reports that it can do its work.
    pub healthy: bool,
    /// Whether the failure detector suspects the member.
    pub suspect: bool,
    pub zone: String,
    pub capacity: Vec<u64>,
    /// The time for which the partitions wait during the announced restart, in milliseconds.
    pub restart_delay_ms: Option<u64>,
    /// If the member is not alive, the time on the log clock until which its partitions wait for it
    /// (rule R38).
    pub offline_until: Option<LogTime>,
    /// The time on the log clock until which a former incarnation, whose session was taken over,
    /// can still rely on its partitions. No other member gets them before (rule R34).
    #[serde(default)]
    pub fenced_until: Option<LogTime>,
}

impl MemberRecord {
    /// Creates the record of a member that joins. It keeps `draining` and `fenced_until` of the
    /// previous record.
    #[must_use]
    pub fn joined(
        before: Option<&Self>,
        spec: &MemberSpec,
        session: SessionId,
        zxid: Zxid,
        now: WallTime,
    ) -> Self {
        let mut record = Self {
            state: MemberState::Alive,
            since: now,
            why: "joined".to_owned(),
            incarnation: Some(zxid),
            session: Some(session),
            draining: before.is_some_and(|before| before.draining),
            healthy: true,
            suspect: false,
            zone: spec.zone.clone(),
            capacity: spec.capacity.clone(),
            restart_delay_ms: None,
            offline_until: None,
            fenced_until: before.and_then(|before| before.fenced_until),
        };
        record.state = record.state_now();
        record
    }

    /// Records that the member has left or lost its session, and until when its partitions wait for
    /// it.
    pub fn end(&mut self, why: &str, offline_until: LogTime, now: WallTime) {
        self.incarnation = None;
        self.session = None;
        self.suspect = false;
        self.offline_until = Some(offline_until);
        self.update_state(why, now);
    }

    /// Derives the state from the other fields. If it has changed, records the time and the reason.
    pub fn update_state(&mut self, why: &str, now: WallTime) {
        let state = self.state_now();
        if state != self.state {
            self.state = state;
            self.since = now;
            why.clone_into(&mut self.why);
        }
    }

    fn state_now(&self) -> MemberState {
        if self.incarnation.is_none() {
            MemberState::Gone
        } else if self.suspect {
            MemberState::Suspect
        } else if self.draining {
            MemberState::Draining
        } else {
            MemberState::Alive
        }
    }
}

/// An operation on a member of a group.
#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub enum GroupOperation {
    /// Joins the group, which is created if it does not exist. The reply's zxid is the incarnation
    /// of the member. If the session has already joined as this member, the operation replaces the
    /// description.
    Join {
        spec: MemberSpec,
        /// The secret of the session in which the member is alive. That session is closed first.
        /// Without the secret, a live member cannot be taken over (rule R34).
        predecessor: Option<SessionSecret>,
    },
    /// Leaves the group. The partitions do not wait for the member. Only the member's own session
    /// can request this.
    Leave,
    /// Begins or ends draining the member.
    Drain { drain: bool },
    /// Reports the member's health. Only the member's own session can do this.
    Report {
        /// Whether the member can do its work.
        healthy: bool,
        /// The time for which the partitions wait for the member if its session ends, in
        /// milliseconds. `None`: as configured for the partition map.
        restart_delay_ms: Option<u64>,
    },
    /// Removes the record of a member that is not alive.
    Forget,
}

impl GroupOperation {
    /// Returns the approximate size of the strings and lists in the operation.
    #[must_use]
    pub fn text_bytes(&self) -> usize {
        match self {
            Self::Join { spec, .. } => {
                let meta = spec
                    .meta
                    .iter()
                    .map(|(key, value)| key.len() + value.len() + 16);
                spec.address.len() + spec.zone.len() + spec.capacity.len() * 8 + meta.sum::<usize>()
            }
            Self::Leave | Self::Drain { .. } | Self::Report { .. } | Self::Forget => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_live_nodes_path_names_group_and_member() {
        let path = format!("{}/w-1", live_path("workers"));
        assert_eq!(member_of_live_path(&path), Some(("workers", "w-1")));
        for other in [
            "/folkmoot/groups/g/members/a",
            "/folkmoot/groups/g/live",
            "/a/live/b",
        ] {
            assert_eq!(member_of_live_path(other), None, "{other}");
        }
    }

    #[test]
    fn the_description_of_a_member_is_checked() {
        let spec = MemberSpec::at("10.0.0.1:80");
        assert_eq!(spec.validate(), Ok(()));
        let bad = [
            MemberSpec {
                capacity: vec![0],
                ..spec.clone()
            },
            MemberSpec {
                capacity: vec![1; 5],
                ..spec.clone()
            },
            MemberSpec {
                zone: "a//b".to_owned(),
                ..spec.clone()
            },
            MemberSpec {
                address: "x".repeat(1000),
                ..spec.clone()
            },
            MemberSpec {
                meta: [("k".to_owned(), "v".repeat(10_000_000))].into(),
                ..spec
            },
        ];
        for spec in bad {
            assert!(spec.validate().is_err());
        }
        for name in ["", ".", "..", "a/b", "a b", &"n".repeat(200)] {
            assert!(check_name("group", name).is_err(), "{name:?}");
        }
        assert_eq!(check_name("group", "workers-1.eu:x"), Ok(()));
    }

    #[test]
    fn the_state_follows_from_the_other_fields() {
        let spec = MemberSpec::at("a");
        let (one, two) = (WallTime(1), WallTime(2));
        let mut record = MemberRecord::joined(None, &spec, SessionId(3), Zxid(4), one);
        assert_eq!(record.state, MemberState::Alive);
        record.draining = true;
        record.update_state("drained", two);
        assert_eq!((record.state, record.since), (MemberState::Draining, two));
        record.end("session-expired", LogTime(5), WallTime(3));
        assert_eq!(
            (record.state, record.why.as_str()),
            (MemberState::Gone, "session-expired")
        );
        let again = MemberRecord::joined(Some(&record), &spec, SessionId(6), Zxid(7), one);
        assert_eq!(
            again.state,
            MemberState::Draining,
            "a member stays drained when it joins again"
        );
    }
}
