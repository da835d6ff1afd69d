//! Forwards the loads and samples of clients to the leader. They have no reply and are not stored
//! here: the client reports lost and rejected ones again.

use std::collections::BTreeMap;

use folkmoot_proto::access::Team;
use folkmoot_proto::group::check_name;
use folkmoot_proto::limits::MAP_NAMED_MAX;
use folkmoot_proto::partition::{PartitionLoad, RangeSamples};
use folkmoot_proto::peer::LeaderMessage;
use folkmoot_proto::{SessionId, Tick};

use crate::execution::context::Context;
use crate::fairness::TokenBucket;
use crate::state::{LEVEL_OF_SAMPLES, View};

/// Loads that a session can report in one burst, so that it cannot flood the stream to the leader.
/// A client reports each of its partitions once in 10 s.
const LOADS_MAX: u64 = 64 * 1024;
/// A sample counts as a load. Samples are accepted only up to this sum, so they leave room for loads.
const WITH_SAMPLES_MAX: u64 = LOADS_MAX / 2;
/// Loads that a session can report per second.
const LOADS_PER_S: u64 = 8 * 1024;
/// The minimum that a frame counts for, in loads.
const FRAME_LOADS: u64 = 64;
/// A team can report as much at one server as this many sessions. That is enough for all partitions of
/// a cluster.
const SESSIONS_PER_TEAM: u64 = 16;

/// The loads that a session or a team has reported recently.
#[derive(Clone, Copy, Debug, Default)]
struct LoadsReported {
    /// The loads that still count towards the limit.
    bucket: TokenBucket,
}

impl LoadsReported {
    /// Counts a frame of loads. Returns false if it exceeds the limit of this many sessions.
    fn take(&mut self, now: Tick, (loads, limit): (usize, u64), sessions: u64) -> bool {
        let load_nanos = 1_000_000_000 / (sessions * LOADS_PER_S);
        let cost = (loads as u64).max(FRAME_LOADS).saturating_mul(load_nanos);
        let burst = sessions * limit * load_nanos;
        self.bucket.try_take(now, cost, burst)
    }
}

/// The rate limits of reports.
#[derive(Debug, Default)]
pub(in crate::execution::frontend) struct LoadReports {
    sessions: BTreeMap<SessionId, LoadsReported>,
    teams: BTreeMap<Team, LoadsReported>,
}

/// The message for the leader, none if the report is dropped, or the reason to close the stream.
pub(in crate::execution::frontend) type CheckedReport = Result<Option<LeaderMessage>, &'static str>;

impl LoadReports {
    /// Checks the loads that a client has measured for its partitions.
    pub(in crate::execution::frontend) fn check_loads(
        &mut self,
        cx: &Context,
        session: SessionId,
        team: Option<&Team>,
        group: String,
        loads: Vec<PartitionLoad>,
    ) -> CheckedReport {
        if loads.len() > MAP_NAMED_MAX {
            return Err("the frame contains too many loads");
        }
        let is_admitted = self.admit(cx, session, team, &group, (loads.len(), LOADS_MAX))?;
        Ok(is_admitted.then_some(LeaderMessage::Loads {
            session,
            group,
            loads,
        }))
    }

    /// Checks the samples of a client's ranges.
    pub(in crate::execution::frontend) fn check_samples(
        &mut self,
        cx: &Context,
        session: SessionId,
        team: Option<&Team>,
        group: String,
        ranges: Vec<RangeSamples>,
    ) -> CheckedReport {
        if !RangeSamples::are_valid(&ranges) {
            return Err("the samples are too many, or not in order");
        }
        let count = ranges.iter().map(|it| it.samples.len()).sum();
        // A leader of an earlier release cannot decode the message.
        let is_admitted = cx.state().feature_level() >= LEVEL_OF_SAMPLES
            && self.admit(cx, session, team, &group, (count, WITH_SAMPLES_MAX))?;
        Ok(is_admitted.then_some(LeaderMessage::Samples {
            session,
            group,
            ranges,
        }))
    }

    /// Returns whether to forward a report. `size` is its number of items, and the limit for them.
    fn admit(
        &mut self,
        cx: &Context,
        session: SessionId,
        team: Option<&Team>,
        group: &str,
        size: (usize, u64),
    ) -> Result<bool, &'static str> {
        if check_name("group", group).is_err() {
            return Err("the group name of the reported loads is invalid");
        }
        let own = self.sessions.entry(session).or_default();
        Ok(own.take(cx.tick(), size, 1)
            && team.is_none_or(|team| {
                let reported = self.teams.entry(team.clone()).or_default();
                reported.take(cx.tick(), size, SESSIONS_PER_TEAM)
            }))
    }

    pub(in crate::execution::frontend) fn forget(&mut self, session: SessionId) {
        self.sessions.remove(&session);
    }

    pub(in crate::execution::frontend) fn forget_teams(&mut self) {
        self.teams.clear();
    }
}
