//! The public types and functions that the release added. This module only has to compile.

use std::fmt::Debug;
use std::ops::RangeFull;
use std::time::Duration;

use folkmoot_admin::access::{Report, Revocable};
use folkmoot_admin::certificates::Issued;
use folkmoot_admin::inspect::awaited::{Awaited, AwaitedData, WaitEnd, awaited};
use folkmoot_admin::inspect::maps::{FullMap, Summary, Totals, totals};
use folkmoot_admin::issued::Listed;
use folkmoot_admin::status::{
    Advice, Assessment, ClusterStatus, Headline, Observation, SETTLE, Server,
};
use folkmoot_admin::{Admin, Code, Failure};
use folkmoot_client::{
    Digest, ErrorKind, LogIndex, MemberInfo, OnLoss, PartitionId, PluginInfo, Session, WallTime,
};
use serde::Serialize;

const _: Duration = SETTLE;

open_structs! {
    Assessment [Debug] { headline: Headline, advice: Vec<Advice>, failure: Option<Failure> }
    Awaited [Clone, Debug, Eq, Serialize] {
        member: Option<String>, has_returned: bool, ends: WaitEnd, until: Option<WallTime>,
        until_unless_flapping: Option<WallTime>,
    }
    AwaitedData [Debug, Serialize] { wait: Awaited, partitions: Vec<PartitionId>, text: String }
    Observation [Clone, Debug] { status: ClusterStatus }
    Totals [Serialize] { summary: Summary, catching_up: usize }
}
open_enums! {
    WaitEnd [Copy, Debug, Eq, Serialize] { Timeout, Command, NextReplica }
}
functions! {
    Admin::observe(&Admin, Duration).await -> Result<Observation, Failure>;
    Admin::revoke_listing_unknown(
        &Admin, &Session, &[Revocable], &[Listed], bool,
    ).await -> Result<(Report, Vec<Digest>), Failure>;
    Awaited::text(&Awaited, &str) -> String;
    ClusterStatus::assess(&ClusterStatus, LogIndex) -> Assessment;
    ClusterStatus::failures_survived(&ClusterStatus, LogIndex) -> Option<u32>;
    ClusterStatus::serving(&ClusterStatus) -> Result<&Server, Failure>;
    Code::from(ErrorKind) -> Code;
    Issued::expires(&Issued) -> Result<WallTime, Failure>;
    Observation::assess(&Observation) -> Assessment;
    Observation::has_declined(&Observation, &str) -> bool;
    awaited(&FullMap, RangeFull, &[MemberInfo], OnLoss) -> Option<Vec<AwaitedData>>;
    totals(&FullMap, &[PluginInfo]) -> Option<Totals>;
}
