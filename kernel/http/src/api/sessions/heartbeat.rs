//! Heartbeats, and the leases, grants and partitions in their responses.

use axum::response::IntoResponse;
#[cfg(test)]
use folkmoot_client::schemas;
use folkmoot_proto::Zxid;
use folkmoot_proto::client::Guard;
use folkmoot_proto::partition::{PartitionId, PartitionKey};
use folkmoot_relay::{
    Ask, DataState, Duty, Holding, Interests, Member, Partition, Response, Terms,
};
use serde::{Deserialize, Serialize};

use super::failures;
use super::headers::{Held, seen_header};
use crate::api::error::ApiError;
use crate::api::fields::{Grant, Guards, NoParameters};
use crate::api::input::{Json, Query};
use crate::api::numbers::Id;

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct Heartbeat {
    /// The members of this session whose partitions you want. Name all of them each time.
    #[serde(default)]
    members: Vec<Named>,
    /// Grants to check.
    #[serde(default)]
    #[cfg_attr(test, schemars(with = "Vec<schemas::Guard>"))]
    grants: Guards,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct Named {
    #[cfg_attr(test, schemars(with = "schemas::MemberName"))]
    group: String,
    #[cfg_attr(test, schemars(with = "schemas::MemberName"))]
    member: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct Lease {
    /// All work that relies on the session must have stopped this long after you read your clock,
    /// before you sent this request.
    lease_ms: u64,
    /// The work should begin to stop after this time, counted in the same way.
    jeopardy_ms: u64,
    /// The next heartbeat is due after this time, counted in the same way.
    next_ms: u64,
}

impl From<Terms> for Lease {
    fn from(terms: Terms) -> Self {
        Self {
            lease_ms: terms.lease_ms,
            jeopardy_ms: terms.jeopardy_ms,
            next_ms: terms.next_ms,
        }
    }
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub(super) struct Renewed {
    #[serde(flatten)]
    lease: Lease,
    /// Grants that an operator demands back. Stop their work and release them within one timeout,
    /// or the session expires. Released ones can remain in the list.
    #[cfg_attr(test, schemars(with = "Vec<schemas::SessionGrant>"))]
    revoked: Vec<Grant>,
    /// Those of `grants` that no longer exist.
    #[cfg_attr(test, schemars(with = "Vec<schemas::SessionGrant>"))]
    lost: Vec<Grant>,
    /// One entry for each of `members`, in their order.
    members: Vec<Membership>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[cfg_attr(test, schemars(title = "Membership"))]
struct Membership {
    group: String,
    member: String,
    #[serde(flatten)]
    state: State,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(tag = "state", rename_all = "lowercase")]
enum State {
    Unknown,
    Gone,
    Refused {
        reason: String,
    },
    Listed {
        #[cfg_attr(test, schemars(with = "schemas::Large"))]
        incarnation: Zxid,
        #[cfg_attr(test, schemars(with = "schemas::Large"))]
        layout: Zxid,
        partitions: Vec<Listed>,
        /// Its presence permits a member to delete data, so it is absent without a map.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[cfg_attr(test, schemars(default, with = "Vec<Idle>"))]
        idle: Option<Vec<Idle>>,
    },
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[cfg_attr(test, schemars(title = "MemberPartition"))]
pub(super) struct Listed {
    #[cfg_attr(test, schemars(with = "u32"))]
    partition: PartitionId,
    #[serde(flatten)]
    task: Task,
    #[serde(flatten)]
    key: Key,
    #[serde(flatten)]
    preparation: Option<Preparation>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[cfg_attr(test, schemars(title = "IdleReplica"))]
pub(super) struct Idle {
    #[cfg_attr(test, schemars(with = "u32"))]
    partition: PartitionId,
    #[serde(flatten)]
    key: Key,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct Preparation {
    /// With `prepare`, the state of the member's own data. `empty`: the replica was never ready.
    /// `behind`: it can have missed writes. `current`: it has the data of the last owner.
    data: &'static str,
    /// Released shell scripts find a task only if it contains no other object.
    #[serde(flatten)]
    source: Option<Source>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
struct Source {
    /// With `prepare`, the owner to copy from, if there is one.
    #[serde(rename = "source_member")]
    member: String,
    #[serde(rename = "source_address")]
    address: String,
    #[serde(rename = "source_token")]
    #[cfg_attr(test, schemars(with = "schemas::Large"))]
    token: Zxid,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(tag = "state", rename_all = "lowercase")]
enum Task {
    Prepare {
        #[cfg_attr(test, schemars(with = "schemas::Large"))]
        r#move: Zxid,
    },
    Follow,
    Own {
        #[cfg_attr(test, schemars(with = "schemas::Large"))]
        token: Zxid,
    },
    Release {
        #[cfg_attr(test, schemars(with = "schemas::Large"))]
        token: Zxid,
        #[cfg_attr(test, schemars(with = "schemas::Large"))]
        r#move: Zxid,
    },
}

/// Hashes are texts, because many parsers of JSON round numbers above 2^53.
#[derive(Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(untagged)]
enum Key {
    Range { first: String, last: String },
    Name { name: String },
}

impl From<PartitionKey> for Key {
    fn from(key: PartitionKey) -> Self {
        match key {
            PartitionKey::Range { first, last } => Self::Range {
                first: format!("{first:016x}"),
                last: format!("{last:016x}"),
            },
            PartitionKey::Name(name) => Self::Name { name },
        }
    }
}

pub(super) async fn heartbeat(
    held: Held,
    _: Query<NoParameters>,
    Json(body): Json<Heartbeat>,
) -> Result<impl IntoResponse, ApiError> {
    let member = |Named { group, member: id }| Member { group, id };
    let interests = Interests {
        members: body.members.into_iter().map(member).collect(),
        grants: body.grants.into(),
        seen: held.seen,
    };
    let renewal = match held.ask(Ask::Heartbeat(interests)).await? {
        Response::Renewed(renewal) => renewal,
        other => failures::unexpected(&other),
    };
    let grant = |Guard { path, token }| Grant {
        path,
        token: Id(token),
    };
    let renewed = Renewed {
        lease: renewal.terms.into(),
        revoked: renewal.revoked.into_iter().map(grant).collect(),
        lost: renewal.lost.into_iter().map(grant).collect(),
        members: renewal.members.into_iter().map(membership).collect(),
    };
    Ok((seen_header(renewal.seen), Json(renewed)))
}

fn membership((Member { group, id: member }, holding): (Member, Holding)) -> Membership {
    let state = match holding {
        Holding::Unknown => State::Unknown,
        Holding::Gone => State::Gone,
        Holding::Refused(reason) => State::Refused { reason },
        Holding::Listed {
            incarnation,
            layout,
            partitions,
            idle,
        } => State::Listed {
            incarnation,
            layout,
            partitions: partitions.into_iter().map(listed).collect(),
            idle: (layout != Zxid::ZERO).then(|| idle.into_iter().map(idle_replica).collect()),
        },
    };
    Membership {
        group,
        member,
        state,
    }
}

pub(super) fn idle_replica((partition, key): (PartitionId, PartitionKey)) -> Idle {
    let key = key.into();
    Idle { partition, key }
}

pub(super) fn listed(partition: Partition) -> Listed {
    Listed {
        partition: partition.id,
        task: match partition.duty {
            Duty::Prepare { movement } => Task::Prepare { r#move: movement },
            Duty::Follow => Task::Follow,
            Duty::Own { token } => Task::Own { token },
            Duty::Release { token, movement } => Task::Release {
                token,
                r#move: movement,
            },
        },
        key: partition.key.into(),
        preparation: partition.preparation.map(|it| Preparation {
            data: match it.data {
                DataState::Empty => "empty",
                DataState::Behind => "behind",
                DataState::Current => "current",
            },
            source: it.source.map(|source| Source {
                member: source.member,
                address: source.address,
                token: source.token,
            }),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_with_a_source_contains_no_other_object() {
        let source = Source {
            member: "a".to_owned(),
            address: "a:1".to_owned(),
            token: Zxid(7),
        };
        let task = Listed {
            partition: PartitionId(2),
            task: Task::Prepare { r#move: Zxid(8) },
            key: Key::Name {
                name: "eu".to_owned(),
            },
            preparation: Some(Preparation {
                data: "behind",
                source: Some(source),
            }),
        };
        let expected = serde_json::json!({
            "partition": 2, "state": "prepare", "move": 8, "name": "eu", "data": "behind",
            "source_member": "a", "source_address": "a:1", "source_token": 7,
        });
        assert_eq!(serde_json::to_value(task).unwrap(), expected);
    }
}
