//! The body of a request.

#[cfg(test)]
use folkmoot_client::schemas;
use folkmoot_proto::RequestId;
use folkmoot_proto::group::MemberSpec;
use folkmoot_relay::{self as relay, Mark, STEPS_MAX, Subject};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use super::writes::{Write, Writes};
use crate::api::call::payload;
use crate::api::caller::Caller;
use crate::api::error::ApiError;
use crate::api::fields::present;
use crate::api::inspect::now_ms;
use crate::api::numbers::Id;
use crate::api::sessions::headers::parse_secret;
use crate::api::watch::Scope;

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(in crate::api) struct Wishes {
    /// That of the last response, or 0.
    #[serde(default)]
    #[cfg_attr(test, schemars(with = "u64"))]
    answered: RequestId,
    /// That of the last response. Without it, lists of partitions wait for the disks.
    #[cfg_attr(test, schemars(default, with = "schemas::Id"))]
    seen: Option<Id>,
    /// The time until you need the next lease. Earlier news comes without one. Without this key, each response has a
    /// lease, and can wait 50 ms for it.
    #[cfg_attr(test, schemars(default, with = "u64"))]
    wait_ms: Option<u64>,
    #[serde(default)]
    wishes: Vec<Wish>,
    #[serde(default)]
    watches: Vec<Watch>,
}

/// It has exactly one of `hold`, `member` and `write`.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[cfg_attr(test, schemars(title = "Wish"))]
#[serde(deny_unknown_fields)]
struct Wish {
    id: u64,
    /// The session's next number when the wish was added or given up, or when its news had `again`.
    #[cfg_attr(test, schemars(default, with = "u64"))]
    version: Option<RequestId>,
    /// False gives the wish up, for ever.
    #[cfg_attr(test, schemars(default, with = "bool"))]
    wanted: Option<bool>,
    /// That of the wish's last news.
    #[cfg_attr(test, schemars(default, with = "String"))]
    mark: Option<String>,
    #[cfg_attr(test, schemars(default, with = "Hold"))]
    hold: Option<Hold>,
    #[cfg_attr(test, schemars(default, with = "Member"))]
    member: Option<Member>,
    #[cfg_attr(test, schemars(default, with = "Write"))]
    write: Option<Write>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[cfg_attr(test, schemars(title = "WishedHold"))]
#[serde(deny_unknown_fields)]
struct Hold {
    mount: String,
    /// The operation that grants. The default is `acquire`.
    #[cfg_attr(test, schemars(default, with = "String"))]
    operation: Option<String>,
    #[serde(default, deserialize_with = "present")]
    #[cfg_attr(test, schemars(with = "schemas::ByHand"))]
    argument: Option<Box<RawValue>>,
    #[cfg_attr(test, schemars(default, with = "schemas::Text"))]
    data: Option<String>,
    #[cfg_attr(test, schemars(default, with = "schemas::Hex"))]
    data_hex: Option<String>,
    /// The operation that gives a grant back. The default is `release`, and null leaves the grant alone.
    #[serde(default, deserialize_with = "present")]
    #[cfg_attr(test, schemars(with = "schemas::ByHand"))]
    release: Option<Option<String>>,
    #[serde(default)]
    #[cfg_attr(test, schemars(with = "schemas::ByHand"))]
    release_with: Map<String, Value>,
    #[serde(default, deserialize_with = "present")]
    #[cfg_attr(test, schemars(with = "schemas::ByHand"))]
    outcome: Option<Box<RawValue>>,
    /// Accept a grant that another hold of this session has. That is safe only if the recipe counts its grants.
    #[serde(default)]
    nested: bool,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[cfg_attr(test, schemars(title = "WishedMember"))]
#[serde(deny_unknown_fields)]
struct Member {
    #[cfg_attr(test, schemars(with = "schemas::MemberName"))]
    group: String,
    #[cfg_attr(test, schemars(with = "schemas::MemberName"))]
    member: String,
    #[serde(default)]
    spec: Spec,
    /// The secret of the session in which the member is alive. That session is closed.
    #[cfg_attr(test, schemars(default, with = "schemas::SessionSecret"))]
    predecessor: Option<String>,
    /// Whether the member owns partitions.
    #[serde(default)]
    partitions: bool,
    /// Whether its partitions come with their followers, and with the map's `min_replicas`.
    #[serde(default)]
    followers: bool,
}

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
struct Spec {
    address: String,
    /// The location, such as `zone/rack`.
    zone: String,
    capacity: Vec<u64>,
    meta: std::collections::BTreeMap<String, String>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[cfg_attr(test, schemars(title = "WishedWatch"))]
#[serde(deny_unknown_fields)]
struct Watch {
    id: u64,
    path: String,
    #[serde(default)]
    #[cfg_attr(test, schemars(with = "schemas::ByHand"))]
    scope: Scope,
    /// Whether changes have their values.
    #[serde(default)]
    data: bool,
    /// Whether the watch begins with the nodes, and again after it has missed changes.
    #[serde(default)]
    snapshot: bool,
    /// The watch begins after this transaction, and without a snapshot.
    #[cfg_attr(test, schemars(default, with = "schemas::Id"))]
    from: Option<Id>,
    /// That of the watch's last entry.
    #[cfg_attr(test, schemars(default, with = "String"))]
    mark: Option<String>,
}

impl Wishes {
    /// Returns the request for the relay, and the writes that wait for their replies.
    pub(super) async fn read(self, caller: &Caller) -> Result<(relay::Wishes, Writes), ApiError> {
        let mut writes = Writes::new(caller);
        let mut wishes = Vec::new();
        for wish in self.wishes {
            wishes.push(wish.read(self.answered, &mut writes).await?);
        }
        let watches = self.watches.into_iter().map(Watch::read);
        let seen = self.seen.filter(|_| caller.entrance().all_report_seen());
        let request = relay::Wishes {
            answered: self.answered,
            seen: seen.map(|Id(zxid)| zxid),
            wait_ms: self.wait_ms,
            clock_ms: now_ms(),
            wishes,
            watches: watches.collect::<Result<_, _>>()?,
        };
        Ok((request, writes))
    }
}

impl Wish {
    async fn read(self, answered: RequestId, writes: &mut Writes) -> Result<relay::Wish, ApiError> {
        let id = self.id;
        let mark: Mark = read_mark(self.mark.as_deref(), "wish", id)?;
        let is_carried_out = |version: &RequestId| {
            (1..=STEPS_MAX as u64).contains(&version.0.saturating_sub(answered.0))
        };
        let first_step = self
            .version
            .filter(is_carried_out)
            .filter(|_| mark.is_unbegun());
        let subject = match (self.hold, self.member, self.write, first_step) {
            (Some(hold), None, None, _) => Subject::Hold(hold.read()?),
            (None, Some(member), None, _) => Subject::Member(member.read()?),
            (None, None, Some(write), Some(version)) => {
                Subject::Write(writes.prepare(id, version, write).await)
            }
            (None, None, Some(_), None) => Subject::Write(None),
            _ => {
                return Err(ApiError::bad_request(format!(
                    "wish {id} must have exactly one of `hold`, `member` and `write`"
                )));
            }
        };
        Ok(relay::Wish {
            id,
            version: self.version,
            is_wanted: self.wanted.unwrap_or(true),
            mark,
            subject,
        })
    }
}

impl Hold {
    fn read(self) -> Result<relay::Hold, ApiError> {
        Ok(relay::Hold {
            mount: self.mount,
            operation: self.operation.unwrap_or_else(|| "acquire".to_owned()),
            argument: payload(self.argument, self.data, self.data_hex)?,
            release: self.release.unwrap_or_else(|| Some("release".to_owned())),
            release_with: self.release_with,
            outcome: self.outcome.map(|json| json.get().to_owned()),
            is_nested: self.nested,
        })
    }
}

impl Member {
    fn read(self) -> Result<relay::Membership, ApiError> {
        Ok(relay::Membership {
            member: relay::Member {
                group: self.group,
                id: self.member,
            },
            spec: MemberSpec {
                address: self.spec.address,
                zone: self.spec.zone,
                capacity: self.spec.capacity,
                meta: self.spec.meta,
            },
            predecessor: self.predecessor.as_deref().map(parse_secret).transpose()?,
            with_partitions: self.partitions,
            with_followers: self.followers,
        })
    }
}

impl Watch {
    fn read(self) -> Result<relay::Watched, ApiError> {
        Ok(relay::Watched {
            id: self.id,
            path: self.path,
            scope: self.scope.into(),
            with_data: self.data,
            with_snapshot: self.snapshot,
            from: self.from.map(|Id(zxid)| zxid),
            mark: read_mark(self.mark.as_deref(), "watch", self.id)?,
        })
    }
}

/// A mark is JSON within a text, so that no client rounds its numbers.
fn read_mark<T: Default + DeserializeOwned>(
    text: Option<&str>,
    kind: &str,
    id: u64,
) -> Result<T, ApiError> {
    let mark = text.map_or_else(|| Ok(T::default()), serde_json::from_str);
    let problem =
        || format!("the mark of {kind} {id} is invalid: send that of its last news, unchanged");
    mark.map_err(|_| ApiError::bad_request(problem()))
}
