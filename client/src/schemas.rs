//! Stand-ins for types that have no derived schema, such as those of `folkmoot-proto`.
//!
//! A field names one with `schemars(with = "…")`. A test of `folkmoot-http` derives the schemas.

#![expect(clippy::exhaustive_structs, reason = "no stable interface")]

use schemars::schema::Schema;
use schemars::{JsonSchema, SchemaGenerator};

/// A value whose schema is at the same place in a part of the document that is written by hand.
pub type ByHand = serde_json::Value;

/// A number that can reach 2^53, from where its key has a twin `KEY_text`. No document has a real
/// `u128`, so the test can recognise the format.
pub type Large = u128;

/// Defines references to the schemas with these names.
macro_rules! references {
    ($($name:ident,)*) => {$(
        pub struct $name;

        impl JsonSchema for $name {
            fn is_referenceable() -> bool {
                false
            }

            fn schema_name() -> String {
                stringify!($name).to_owned()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                Schema::new_ref(format!("#/components/schemas/{}", stringify!($name)))
            }
        }
    )*};
}

references! {
    EndedSession,
    FormerHolder,
    Guard,
    Guards,
    Hex,
    Id,
    KeyHash,
    MapConfig,
    MemberName,
    MoveStep,
    NodeOperation,
    NodeStat,
    OpenSession,
    PartitionKey,
    ServerProblem,
    SessionGrant,
    SessionSecret,
    Text,
    TimeToLive,
}
