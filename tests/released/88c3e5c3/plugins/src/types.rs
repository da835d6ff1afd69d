//! The public types and functions that the release added. This module only has to compile.

use std::fmt::Debug;

use folkmoot_sdk::fair_queue::{Grant, MaxWait, TimedGrant};
use folkmoot_sdk::policy::PolicyDescription;
use folkmoot_sdk::prelude::{Description, LogTime, SessionId, Zxid};
use folkmoot_sdk::rebalancer::PartitionDetails;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde_json::Value;

type Release = folkmoot_sdk::fair_queue::Release<u8>;

const _: [fn() -> Value; 4] = [
    folkmoot_sdk::schema::<u8>,
    folkmoot_sdk::prelude::schema::<u8>,
    folkmoot_sdk::detector::prelude::schema::<u8>,
    folkmoot_sdk::rebalancer::prelude::schema::<u8>,
];

open_structs! {
    PartitionDetails [] { earlier_loads: Option<Vec<f64>> }
    Release [Clone, Debug, DeserializeOwned, JsonSchema] { outcome: Option<u8> }
}
opaque! {
    Grant [JsonSchema]
    LogTime [JsonSchema]
    MaxWait [JsonSchema]
    SessionId [JsonSchema]
    TimedGrant [JsonSchema]
    Zxid [JsonSchema]
}
functions! {
    Description::configured_by(Description, Value) -> Description;
    Description::grants(Description) -> Description;
    Description::succeeds(Description, &'static str) -> Description;
    PolicyDescription::configured_by(PolicyDescription, Value) -> PolicyDescription;
    PolicyDescription::wants_earlier_loads(PolicyDescription) -> PolicyDescription;
    Release::grant(&Release) -> Grant;
}
