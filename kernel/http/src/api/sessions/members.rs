//! The members of groups, and their reports about partitions.

use std::collections::BTreeMap;

use axum::Router;
use axum::response::Response;
use axum::routing::{post, put};
#[cfg(test)]
use folkmoot_client::schemas;
use folkmoot_proto::client::{KernelOperation, Operation};
use folkmoot_proto::group::{GroupOperation, MemberSpec};
use folkmoot_proto::group_call::{Decline, DeclineKind, DeclinePartitions};
use folkmoot_proto::partition::{
    KeySample, MapOperation, PartitionId, PartitionLoad, PartitionReport, RangeSamples,
    WithdrawFollowers, Withdrawal,
};
use folkmoot_relay::Ask;
use serde::Deserialize;

use super::Empty;
use super::headers::{Held, Numbered, parse_secret};
use crate::api::caller::Caller;
use crate::api::error::ApiError;
use crate::api::fields::{NoParameters, present};
use crate::api::input::{Json, Path, Query};
use crate::api::numbers::Id;
use crate::api::replies;
use crate::api::writes::reply_of;

fn path(end: &str) -> String {
    format!("/v1/groups/{{group}}/members/{{member}}{end}")
}

pub(super) fn routes() -> Router {
    write_routes()
        .route(&path("/loads"), post(loads))
        .route(&path("/samples"), post(samples))
}

pub(super) fn write_routes() -> Router {
    Router::new()
        .route(&path(""), put(join).delete(leave))
        .route(&path("/drain"), post(drain))
        .route(&path("/health"), post(health))
        .route(&path("/report"), post(report))
        .route(&path("/decline"), post(decline))
        .route(&path("/withdraw"), post(withdraw))
}

#[cfg(test)]
pub(super) fn describe(schemas: &mut crate::api::schemas::Schemas) {
    let member = "/v1/groups/{group}/members/{member}";
    schemas.request::<Join>("put", member);
    schemas.request::<Drain>("post", &format!("{member}/drain"));
    schemas.request::<Health>("post", &format!("{member}/health"));
    schemas.request::<Reports>("post", &format!("{member}/report"));
    schemas.request::<Declines>("post", &format!("{member}/decline"));
    schemas.request::<Withdrawals>("post", &format!("{member}/withdraw"));
    schemas.request::<Loads>("post", &format!("{member}/loads"));
    schemas.request::<Samples>("post", &format!("{member}/samples"));
}

#[derive(Deserialize)]
struct Member {
    group: String,
    member: String,
}

impl Member {
    fn operation(self, operation: GroupOperation) -> Operation {
        Operation::Group {
            group: self.group,
            member: self.member,
            operation,
        }
    }
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct Join {
    #[serde(default)]
    address: String,
    /// The location, such as `zone/rack`.
    #[serde(default)]
    zone: String,
    #[serde(default)]
    #[cfg_attr(test, schemars(with = "schemas::ByHand"))]
    capacity: Vec<u64>,
    #[serde(default)]
    meta: BTreeMap<String, String>,
    /// The secret of the session in which the member is alive. That session is closed.
    #[serde(default, deserialize_with = "present")]
    #[cfg_attr(test, schemars(with = "schemas::SessionSecret"))]
    predecessor: Option<String>,
}

async fn join(
    numbered: Numbered,
    Path(member): Path<Member>,
    _: Query<NoParameters>,
    Json(body): Json<Join>,
) -> Result<Response, ApiError> {
    let spec = MemberSpec {
        address: body.address,
        zone: body.zone,
        capacity: body.capacity,
        meta: body.meta,
    };
    let predecessor = body.predecessor.as_deref().map(parse_secret).transpose()?;
    let join = member.operation(GroupOperation::Join { spec, predecessor });
    numbered.respond(join, Vec::new()).await
}

async fn leave(
    numbered: Numbered,
    Path(member): Path<Member>,
    _: Query<NoParameters>,
) -> Result<Response, ApiError> {
    let leave = member.operation(GroupOperation::Leave);
    numbered.respond(leave, Vec::new()).await
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct Drain {
    /// False ends the draining.
    #[serde(default, deserialize_with = "present")]
    #[cfg_attr(test, schemars(with = "bool"))]
    drain: Option<bool>,
}

/// Needs no session, because operators drain the members of others.
async fn drain(
    caller: Caller,
    numbered: Option<Numbered>,
    Path(member): Path<Member>,
    _: Query<NoParameters>,
    Json(body): Json<Drain>,
) -> Result<Response, ApiError> {
    let drain = body.drain.unwrap_or(true);
    let operation = member.operation(GroupOperation::Drain { drain });
    if let Some(numbered) = numbered {
        return numbered.respond(operation, Vec::new()).await;
    }
    let session = caller.session().await?;
    let (zxid, reply) = reply_of(session.request_with(operation.clone(), Vec::new()).await)?;
    Ok(replies::respond(&operation, None, zxid, reply))
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct Health {
    healthy: bool,
    /// The time for which its partitions wait for it if its session ends. By default, that of the
    /// map.
    #[serde(default, deserialize_with = "present")]
    #[cfg_attr(test, schemars(with = "u64"))]
    restart_delay_ms: Option<u64>,
}

async fn health(
    numbered: Numbered,
    Path(member): Path<Member>,
    _: Query<NoParameters>,
    Json(body): Json<Health>,
) -> Result<Response, ApiError> {
    let report = member.operation(GroupOperation::Report {
        healthy: body.healthy,
        restart_delay_ms: body.restart_delay_ms,
    });
    numbered.respond(report, Vec::new()).await
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct Reports {
    #[serde(default)]
    ready: Vec<Ready>,
    #[serde(default)]
    released: Vec<Released>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct Ready {
    #[cfg_attr(test, schemars(with = "u32"))]
    partition: PartitionId,
    #[cfg_attr(test, schemars(with = "schemas::Id"))]
    r#move: Id,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct Released {
    #[cfg_attr(test, schemars(with = "u32"))]
    partition: PartitionId,
    #[cfg_attr(test, schemars(with = "schemas::Id"))]
    r#move: Id,
    #[cfg_attr(test, schemars(with = "schemas::Id"))]
    token: Id,
}

async fn report(
    numbered: Numbered,
    Path(Member { group, member }): Path<Member>,
    _: Query<NoParameters>,
    Json(body): Json<Reports>,
) -> Result<Response, ApiError> {
    let ready = body.ready.iter().map(|of| PartitionReport::Ready {
        partition: of.partition,
        movement: of.r#move.0,
    });
    let released = body.released.iter().map(|of| PartitionReport::Released {
        partition: of.partition,
        movement: of.r#move.0,
        token: of.token.0,
    });
    let reports = ready.chain(released).collect();
    let operation = MapOperation::Report { member, reports };
    let report = Operation::Map { group, operation };
    numbered.respond(report, Vec::new()).await
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct Declines {
    declines: Vec<Declined>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct Declined {
    #[cfg_attr(test, schemars(with = "u32"))]
    partition: PartitionId,
    #[cfg_attr(test, schemars(with = "String"))]
    kind: DeclineKind,
    /// The token of an owner that has failed. Send it only when its work has ended.
    #[cfg_attr(test, schemars(default, with = "schemas::Id"))]
    token: Option<Id>,
}

async fn decline(
    numbered: Numbered,
    Path(Member { group, member }): Path<Member>,
    _: Query<NoParameters>,
    Json(Declines { declines }): Json<Declines>,
) -> Result<Response, ApiError> {
    let declines = declines.into_iter().map(|of| Decline {
        partition: of.partition,
        kind: of.kind,
        token: of.token.map(|token| token.0),
    });
    let call = DeclinePartitions {
        group,
        member,
        declines: declines.collect(),
    };
    let operation = KernelOperation::DeclinePartitions(call).into();
    numbered.respond(operation, Vec::new()).await
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct Withdrawals {
    withdrawals: Vec<WithdrawnFollower>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct WithdrawnFollower {
    #[cfg_attr(test, schemars(with = "u32"))]
    partition: PartitionId,
    /// The owner's token.
    #[cfg_attr(test, schemars(with = "schemas::Id"))]
    token: Id,
    /// The follower's `member`, as in the owner's list.
    follower: String,
    /// The follower's `incarnation`, as in the owner's list.
    #[cfg_attr(test, schemars(with = "schemas::Id"))]
    incarnation: Id,
}

async fn withdraw(
    numbered: Numbered,
    Path(Member { group, member }): Path<Member>,
    _: Query<NoParameters>,
    Json(Withdrawals { withdrawals }): Json<Withdrawals>,
) -> Result<Response, ApiError> {
    let withdrawals = withdrawals.into_iter().map(|it| Withdrawal {
        partition: it.partition,
        token: it.token.0,
        follower: it.follower,
        incarnation: it.incarnation.0,
    });
    let call = WithdrawFollowers {
        group,
        member,
        withdrawals: withdrawals.collect(),
    };
    let operation = KernelOperation::WithdrawFollowers(Box::new(call)).into();
    numbered.respond(operation, Vec::new()).await
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct Loads {
    loads: Vec<Load>,
    /// The load of the member as a whole. It counts as one of the 4,096.
    #[serde(default, deserialize_with = "present")]
    #[cfg_attr(test, schemars(with = "MemberLoad"))]
    member: Option<MemberLoad>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct MemberLoad {
    #[cfg_attr(test, schemars(with = "schemas::Id"))]
    incarnation: Id,
    load: u64,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct Load {
    #[cfg_attr(test, schemars(with = "u32"))]
    partition: PartitionId,
    #[cfg_attr(test, schemars(with = "schemas::Id"))]
    token: Id,
    load: u64,
}

/// Ignores the member's id: the leader finds the owner by its session and token.
async fn loads(
    held: Held,
    Path(Member { group, .. }): Path<Member>,
    _: Query<NoParameters>,
    Json(body): Json<Loads>,
) -> Result<Json<Empty>, ApiError> {
    let loads = body.loads.iter().map(|of| PartitionLoad {
        partition: of.partition,
        token: of.token.0,
        load: of.load,
    });
    let own = body
        .member
        .map(|it| PartitionLoad::for_member(it.incarnation.0, it.load));
    let loads = loads.chain(own).collect();
    held.ask(Ask::Loads { group, loads }).await?;
    Ok(Json(Empty {}))
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct Samples {
    ranges: Vec<SampledRange>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct SampledRange {
    #[cfg_attr(test, schemars(with = "u32"))]
    partition: PartitionId,
    #[cfg_attr(test, schemars(with = "schemas::Id"))]
    token: Id,
    /// Different hashes, in ascending order. `weight` is that of the hash alone, and `before` that
    /// of all hashes since the previous sample. Both count relative to their sum in the range.
    samples: Vec<Sample>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct Sample {
    #[serde(deserialize_with = "hash")]
    #[cfg_attr(test, schemars(with = "String"))]
    hash: u64,
    weight: u32,
    before: u32,
}

fn hash<'de, D: serde::Deserializer<'de>>(input: D) -> Result<u64, D::Error> {
    let text = String::deserialize(input)?;
    let is_valid = text.len() == 16 && !text.starts_with('+');
    let hash = u64::from_str_radix(&text, 16).ok().filter(|_| is_valid);
    hash.ok_or_else(|| serde::de::Error::custom("a hash must have 16 hexadecimal digits"))
}

/// Ignores the member's id, like [`loads`].
async fn samples(
    held: Held,
    Path(Member { group, .. }): Path<Member>,
    _: Query<NoParameters>,
    Json(body): Json<Samples>,
) -> Result<Json<Empty>, ApiError> {
    let sample = |it: &Sample| KeySample {
        hash: it.hash,
        weight: it.weight,
        before: it.before,
    };
    let ranges = body.ranges.iter().map(|it| RangeSamples {
        partition: it.partition,
        token: it.token.0,
        samples: it.samples.iter().map(sample).collect(),
    });
    let ranges = ranges.collect();
    held.ask(Ask::Samples { group, ranges }).await?;
    Ok(Json(Empty {}))
}
