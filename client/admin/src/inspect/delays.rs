//! The absent members for which a map still waits (rules R38, R41).
//!
//! The map's present offline delay does not show this: a longer one revives no delay that has passed, and a
//! member that flaps is not awaited. So this reads what the cluster has recorded for each member.

use std::collections::BTreeMap;

use folkmoot_client::{LogTime, MapChanges, MemberInfo, ReadError, Session, WallTime};
use folkmoot_proto::group::{MemberRecord, members_path};
use serde::Deserialize;

use super::awaited::wall_time;
use super::maps::FullMap;
use super::unless_missing;

/// The failed incarnations in a row with which an avoided member flaps, as in the kernel.
const SHORT_LIVES_MAX: u8 = 3;

/// The ends of the delays of absent members. The log clock decides, but it runs no faster than the wall clock.
/// A member whose record leaves a doubt has no delay here.
#[derive(Debug, Default)]
pub struct Delays {
    pub(super) ends: BTreeMap<String, WallTime>,
}

/// The value of a member's node.
#[derive(Deserialize)]
struct Stored {
    #[serde(flatten)]
    record: MemberRecord,
    /// When it last joined or went.
    changed: Option<LogTime>,
    short_lives: Option<u8>,
    failed: Option<Failed>,
}

#[derive(Deserialize)]
struct Failed {
    /// Set while the member is avoided.
    until: Option<LogTime>,
}

impl Delays {
    /// Reads the records of those `members` that may be within their delay.
    pub async fn read(
        session: &Session,
        map: &MapChanges,
        members: &[MemberInfo],
    ) -> Result<Self, ReadError> {
        let mut ends = BTreeMap::new();
        for (id, path) in map
            .read(|full| candidates(full, members))
            .unwrap_or_default()
        {
            let node = unless_missing(session.get(&path).await)?;
            ends.extend(
                node.and_then(|it| end_of_delay(&it.data))
                    .map(|end| (id, end)),
            );
        }
        Ok(Self { ends })
    }

    pub(super) fn is_awaited(&self, id: &str) -> bool {
        self.ends.get(id).is_some_and(|end| wall_time().0 < end.0)
    }
}

/// Returns the ids and the nodes of the absent members whose delay can still run.
fn candidates(full: &FullMap, members: &[MemberInfo]) -> Option<Vec<(String, String)>> {
    let (map, now) = (full.map.as_ref()?, wall_time());
    let is_recent = |MemberInfo { record, .. }: &&MemberInfo| {
        let delay_ms = record
            .restart_delay_ms
            .unwrap_or(map.config.offline_delay_ms);
        record.incarnation.is_none() && now.0 < record.since.0.saturating_add(delay_ms)
    };
    let directory = members_path(&map.group);
    let recent = members.iter().filter(is_recent);
    Some(Vec::from_iter(
        recent.map(|it| (it.id.clone(), format!("{directory}/{}", it.id))),
    ))
}

fn end_of_delay(node: &[u8]) -> Option<WallTime> {
    let stored: Stored = serde_json::from_slice(node).ok()?;
    let is_avoided = stored.failed.is_some_and(|it| it.until.is_some());
    let flaps = is_avoided && stored.short_lives >= Some(SHORT_LIVES_MAX);
    // `changed` and `since` are the same moment on the two clocks.
    let delay_ms = (stored.record.offline_until?.0).saturating_sub(stored.changed?.0);
    (delay_ms > 0 && !flaps).then_some(WallTime(stored.record.since.0.saturating_add(delay_ms)))
}

#[cfg(test)]
pub(super) mod tests {
    use folkmoot_proto::group::MemberSpec;
    use folkmoot_proto::{SessionId, Zxid};
    use serde_json::{Value, json};

    use super::*;

    /// Returns the record of a member that went at 1000 on the wall clock, and is awaited until 80 on the log's.
    pub(in crate::inspect) fn gone() -> MemberRecord {
        let spec = MemberSpec::at("a");
        let mut record = MemberRecord::joined(None, &spec, SessionId(1), Zxid(1), WallTime(0));
        record.end("session-closed", LogTime(80), WallTime(1000));
        record
    }

    #[test]
    fn only_a_recorded_delay_of_a_member_that_does_not_flap_counts() {
        let end = |facts: Value| {
            let mut node = serde_json::to_value(gone()).unwrap();
            let facts = facts.as_object().unwrap().clone();
            node.as_object_mut().unwrap().extend(facts);
            end_of_delay(node.to_string().as_bytes()).map(|it| it.0)
        };
        let avoided = |lives| json!({"changed": 50, "short_lives": lives, "failed": {"until": 99}});
        assert_eq!(end(json!({"changed": 50})), Some(1030));
        assert_eq!(end(avoided(2)), Some(1030));
        assert_eq!(end(avoided(3)), None);
        assert_eq!(end(json!({"changed": 80})), None);
        assert_eq!(end(json!({})), None);
    }
}
