//! The types and functions of the module `inspect`.

mod explain {
    use folkmoot_admin::Failure;
    use folkmoot_admin::inspect::explain::{Explained, explain};
    use folkmoot_client::{Explanation, MapChanges, PartitionId, Session};
    use serde::Serialize;

    structs! {
        Explained [Serialize] {
            explanation: Explanation, members_total: u64, keys: String, why_here: Vec<String>,
            why_moving: Vec<String>,
        }
    }
    functions! {
        explain(&Session, &MapChanges, PartitionId).await -> Result<Explained, Failure>;
    }
}

mod groups {
    use folkmoot_admin::Failure;
    use folkmoot_admin::inspect::groups::{
        Size, check_group_name, member_ids, members, names, size,
    };
    use folkmoot_client::{MemberInfo, Session};
    use serde::Serialize;

    structs! {
        Size [Serialize] { group: String, members_total: u64, members_live: u64 }
    }
    functions! {
        check_group_name(&str) -> Result<(), Failure>;
        names(&Session, Option<&str>, u32).await -> Result<(Vec<String>, Option<String>), Failure>;
        size(&Session, &str).await -> Result<Option<Size>, Failure>;
        member_ids(
            &Session, &str, Option<&str>, u32,
        ).await -> Result<(Vec<String>, Option<String>), Failure>;
        members(&Session, &str, Vec<String>).await -> Result<Vec<MemberInfo>, Failure>;
    }
}

mod maps {
    use std::collections::BTreeMap;
    use std::fmt::Debug;

    use folkmoot_admin::Failure;
    use folkmoot_admin::inspect::maps::{
        Filter, FullMap, Page, Share, Summary, key, page, policy_name, shares, summary,
    };
    use folkmoot_client::{
        MapConfig, MapView, PartitionId, PartitionKey, PluginInfo, Route, Router,
    };
    use serde::Serialize;
    use serde::de::DeserializeOwned;

    type Routed = folkmoot_admin::inspect::maps::Routed<'static>;

    structs! {
        Summary [Serialize] {
            group: String, partitions: usize, replicas: u32, live_members: usize, unowned: usize,
            moving: usize, policy: String, frozen: bool, breaker: Option<String>,
        }
        Share [Copy, Debug, Default, Eq, Serialize] {
            owned: usize, ready: usize, arriving: usize, leaving: usize,
        }
        Filter [Default] {
            member: Option<String>, moving: bool, unowned: bool, first: Option<PartitionId>,
            last: Option<PartitionId>,
        }
        Page [Serialize] {
            view: MapView, policy_name: String, total: usize, next: Option<PartitionId>,
        }
        FullMap [Clone, Debug, Default] {
            through: folkmoot_client::Zxid, layout: folkmoot_client::Zxid, map: Option<_>,
            members: BTreeMap<_, _>, partitions: BTreeMap<PartitionId, _>,
        }
        Routed [Serialize] { routed: &str, route: Route }
    }
    functions! {
        summary(&FullMap, &[PluginInfo]) -> Option<Summary>;
        shares(&FullMap) -> BTreeMap<String, Share>;
        page(&FullMap, &[PluginInfo], &Filter, Option<PartitionId>, u32) -> Option<Page>;
        policy_name(&MapConfig, &[PluginInfo]) -> String;
        key(&PartitionKey) -> String;
        Routed::find(&Router, &str, &str) -> Result<Routed, Failure>;
    }
}

mod mounts {
    use folkmoot_admin::Failure;
    use folkmoot_admin::inspect::mounts::{
        Counted, Extent, MountedName, Mounts, Row, Table, list, nothing_mounted,
    };
    use folkmoot_client::{MountInfo, Session, Stat};
    use serde::Serialize;

    structs! {
        Mounts [Serialize] { mounts: Vec<Counted>, total: usize, next: Option<String> }
        Counted [Serialize] { mount: MountInfo, plugin: String, holders: u64, waiting: u64 }
        Extent [] {
            limit: u32, directory: Option<String>, after: Option<String>, rows_max: u32,
            value_bytes_max: usize,
        }
        MountedName [] { mount: MountInfo, name: Option<String> }
    }
    open_structs! {
        Table [] { rows: Vec<Row> }
        Row [] { path: String, stat: Stat }
    }
    functions! {
        list(&Session, Option<&str>, u32).await -> Result<Mounts, Failure>;
        Extent::first(u32) -> Extent;
        MountedName::find(&Session, &str).await -> Result<Option<MountedName>, Failure>;
        MountedName::find_readable(&Session, &str).await -> Result<Option<MountedName>, Failure>;
        MountedName::node_name(&MountedName) -> Option<String>;
        MountedName::tables(
            &MountedName, &Session, &Extent,
        ).await -> Result<(Vec<Table>, Option<String>), Failure>;
        nothing_mounted(&str) -> Failure;
        Table::is_queue(&Table) -> bool;
    }
}

mod overview {
    use std::fmt::Debug;

    use folkmoot_admin::inspect::maps::{Filter, FullMap, Summary};
    use folkmoot_admin::inspect::overview::{Cell, Overview, overview};
    use folkmoot_client::{PartitionId, PluginInfo, Zxid};
    use serde::Serialize;

    structs! {
        Overview [Serialize] {
            summary: Summary, zxid: Zxid, total: usize, exact: bool, cells: Vec<Cell>,
        }
        Cell [Debug, Eq, Serialize] {
            first: PartitionId, last: PartitionId, count: usize, owner: Option<String>,
            owned: usize, owners: usize, target: Option<String>, moving: usize, unowned: usize,
        }
    }
    functions! {
        overview(&FullMap, &[PluginInfo], &Filter, usize) -> Option<Overview>;
    }
}

mod plugins {
    use std::time::Instant;

    use folkmoot_admin::Failure;
    use folkmoot_admin::inspect::plugins::{
        Names, Sample, Total, Totals, describes_itself_as, label, names_of, sample, totals,
        with_digest,
    };
    use folkmoot_client::{
        CalledPlugin, Digest, EndpointStatus, MountInfo, PluginInfo, PluginUsage, ServerId, Term,
    };
    use serde::Serialize;

    type Listed = folkmoot_admin::inspect::plugins::Listed<'static>;

    structs! {
        Listed [Serialize] { plugin: &PluginInfo, world: String, mounts: Vec<&str> }
        Sample [] { leader: ServerId, term: Term, at: Instant, plugins: Vec<PluginUsage> }
        Totals [Serialize] { leader: ServerId, term: Term, plugins: Vec<Total> }
        Total [Serialize] { mount: Option<String>, plugin: String, usage: PluginUsage }
        Names [] { mounts: Vec<MountInfo>, plugins: Vec<PluginInfo> }
    }
    functions! {
        with_digest(&[PluginInfo], Digest) -> Option<&PluginInfo>;
        names_of(&[PluginInfo], Digest) -> Vec<&PluginInfo>;
        describes_itself_as(&PluginInfo, &str) -> bool;
        label(&PluginInfo) -> String;
        Listed::new(&PluginInfo, &[MountInfo]) -> Listed;
        sample(Vec<EndpointStatus>) -> Result<Sample, Failure>;
        totals(&Sample, &Names) -> Totals;
        Names::mount_and_plugin(&Names, CalledPlugin) -> Option<(String, String)>;
        Listed::of(&PluginInfo, &[MountInfo]) -> Listed;
        Names::of(&Names, CalledPlugin) -> Option<(String, String)>;
    }
}

mod ranges {
    use std::error::Error;
    use std::fmt::{Debug, Display};
    use std::ops::RangeInclusive;
    use std::str::FromStr;

    use folkmoot_admin::inspect::maps::FullMap;
    use folkmoot_admin::inspect::ranges::{
        InvalidHash, KeyHash, PlacedKey, RangeNotes, Ranges, Span, hashes, merging_text,
        origin_text,
    };
    use folkmoot_client::{
        Merging, Origin, PartitionId, PartitionKey, PartitionMap, RangeLimits, ReadError,
    };
    use serde::Serialize;
    use serde::de::DeserializeOwned;

    const _: fn(u64) -> KeyHash = KeyHash;

    structs! {
        InvalidHash [Debug, Error] {}
    }
    open_structs! {
        Ranges [Debug, Default, Serialize] {
            range_limits: Option<RangeLimits>, ranges: Vec<Span>, merging: Vec<Merging>,
            hot_keys: Vec<PlacedKey>,
        }
        Span [Debug, Serialize] {
            first: KeyHash, last: KeyHash, share: f64, count: usize, partition: PartitionId,
            owner: Option<String>, load: Option<u64>, origin: Option<Origin>,
        }
        PlacedKey [Debug, Serialize] {
            hash: KeyHash, partition: PartitionId, load: u64, reason: String,
        }
    }
    opaque! {
        KeyHash [Copy, Debug, Ord, FromStr, Display, Serialize, DeserializeOwned]
        RangeNotes [Default]
    }
    functions! {
        hashes(&PartitionKey) -> Option<RangeInclusive<u64>>;
        origin_text(&Origin) -> String;
        merging_text(&Merging) -> String;
        RangeNotes::read(&PartitionMap).await -> Result<RangeNotes, ReadError>;
        RangeNotes::ranges(&RangeNotes, &FullMap, RangeInclusive<u64>, usize) -> Ranges;
    }
}

mod sessions {
    use std::collections::{BTreeMap, BTreeSet};

    use folkmoot_admin::Failure;
    use folkmoot_admin::inspect::sessions::{
        Filter, Membership, MountNode, OpenSession, describe, host, list, list_ended, of_read,
        read_failure, state_of, upgrade_needed,
    };
    use folkmoot_client::{
        EndedSession, ReadError, Session, SessionId, SessionInfo, WallTime, Zxid,
    };
    use serde::Serialize;

    type Sessions = folkmoot_admin::inspect::sessions::Sessions<(), ()>;

    structs! {
        Sessions [Serialize] { sessions: Vec<()>, next: Option<()> }
        OpenSession [Serialize] {
            info: SessionInfo, grants: Vec<MountNode>, waiting: Vec<MountNode>,
            memberships: Vec<Membership>,
        }
        Membership [Serialize] { group: String, member: String }
    }
    open_structs! {
        MountNode [Serialize] {
            path: String, mount: String, name: Option<_>, token: Zxid, ctime_ms: WallTime,
        }
    }
    opaque! {
        Filter []
    }
    functions! {
        Filter::new(Option<String>, Option<&str>) -> Filter;
        list(
            &Session, &Filter, SessionId, u32,
        ).await -> Result<folkmoot_admin::inspect::sessions::Sessions<SessionInfo, SessionId>, Failure>;
        list_ended(
            &Session, &Filter, bool, Option<Zxid>, u32,
        ).await -> Result<folkmoot_admin::inspect::sessions::Sessions<EndedSession, Zxid>, Failure>;
        OpenSession::read(&Session, SessionId).await -> Result<Option<OpenSession>, Failure>;
        describe(
            &Session, BTreeSet<SessionId>,
        ).await -> Result<BTreeMap<SessionId, SessionInfo>, Failure>;
        read_failure(ReadError) -> Failure;
        of_read(ReadError) -> Failure;
        host(&SessionInfo) -> Option<String>;
        state_of(&SessionInfo, Option<&String>) -> Option<&'static str>;
        upgrade_needed() -> Failure;
    }
}

mod tables {
    use folkmoot_admin::Failure;
    use folkmoot_admin::inspect::mounts::{Extent, MountedName};
    use folkmoot_admin::inspect::tables::{ShownMount, ShownRow, ShownTable};
    use folkmoot_client::{ClientProcess, Session, SessionId, WallTime, Zxid};
    use serde::Serialize;
    use serde_json::{Map, Value};

    structs! {
        ShownMount [Serialize] {
            mount: String, name: Option<String>, plugin: String, tables: Vec<ShownTable>,
            next: Option<String>,
        }
        ShownTable [Serialize] {
            title: String, directory: String, total: u64, rows: Vec<ShownRow>, next: Option<String>,
        }
        ShownRow [Serialize] {
            path: String, name: Option<Value>, token: Zxid, ctime_ms: WallTime,
            session: Option<SessionId>, identity: Option<String>, process: Option<ClientProcess>,
            revoked: bool, fields: Map<String, Value>, host: Option<String>,
            state: Option<&'static str>,
        }
    }
    functions! {
        ShownMount::read(&Session, &MountedName, &Extent).await -> Result<ShownMount, Failure>;
    }
}
