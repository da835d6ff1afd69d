//! The public types and functions that the release added. This module only has to compile.

use std::collections::BTreeMap;
use std::fmt::Debug;

use folkmoot_sdk::rebalancer::prelude::PolicyDescription;
use folkmoot_sdk::rebalancer::{
    HashRange, Input, Load, MemberDetails, MemberRow, PartitionDetails, PartitionRow, Plan,
    RangeLimits, SPLIT_POINTS_MAX, Sample,
};

type Split = folkmoot_sdk::rebalancer::Split<'static>;
type Merge = folkmoot_sdk::rebalancer::Merge<'static>;
type HotKey = folkmoot_sdk::rebalancer::HotKey<'static>;

const _: usize = SPLIT_POINTS_MAX;

structs! {
    HashRange [Copy, Debug, Ord] { first: u64, last: u64 }
    Sample [Copy, Debug, PartialEq] { hash: u64, load: f64, before: f64 }
    RangeLimits [Copy, Debug, Eq] { min: u32, max: u32 }
}
open_structs! {
    MemberDetails [Clone, Debug, Default, PartialEq] {
        meta: BTreeMap<String, String>, failures: u32, failed_ms: u64, load: Option<Load>,
    }
    PartitionDetails [Clone, Debug, Default, PartialEq] {
        name: String, since_ms: u64, range: Option<HashRange>, samples: Vec<Sample>,
        created_ms: u64, merging: bool,
    }
    Split [Copy, Debug, Eq] { partition: PartitionRow, points: &[u64], reason: &str }
    Merge [Copy, Debug, Eq] { partition: PartitionRow, into: PartitionRow, reason: &str }
    HotKey [Copy, Debug, PartialEq] { hash: u64, load: f64, reason: &str }
}
functions! {
    PolicyDescription::needs_ranges(PolicyDescription) -> PolicyDescription;
    Input::member_details(&Input, MemberRow) -> &MemberDetails;
    Input::partition_details(&Input, PartitionRow) -> &PartitionDetails;
    Input::meta(&Input, MemberRow, &str) -> Option<&str>;
    Input::with_details(Input, &[MemberDetails], &[PartitionDetails]) -> Input;
    HashRange::contains(HashRange, u64) -> bool;
    HashRange::width(HashRange) -> f64;
    HashRange::adjoins(HashRange, HashRange) -> bool;
    Input::range(&Input, PartitionRow) -> Option<HashRange>;
    Input::ranges(&Input) -> Vec<(HashRange, PartitionRow)>;
    Input::samples(&Input, PartitionRow) -> &[Sample];
    Input::range_limits(&Input) -> Option<RangeLimits>;
    Input::with_range_limits(Input, Option<RangeLimits>) -> Input;
    Plan::clear_hot_keys(&mut Plan) -> ();
}
