//! Partition maps.

use folkmoot_client::{MapView, PartitionKey, PartitionView, PluginInfo, Route, Router, Zxid};
use serde::Serialize;

use super::plugins::with_digest;
use crate::{Code, Failure};

#[derive(Serialize)]
pub struct Summary {
    pub group: String,
    pub partitions: usize,
    pub replicas: u32,
    pub live_members: usize,
    pub unowned: usize,
    pub moving: usize,
    pub policy: String,
    pub frozen: bool,
    pub breaker: Option<String>,
}

pub fn summary(view: MapView, plugins: &[PluginInfo]) -> Summary {
    let live = view.members.iter().filter_map(|member| member.incarnation);
    let count = |is: fn(&&PartitionView) -> bool| view.partitions.iter().filter(is).count();
    Summary {
        partitions: view.partitions.len(),
        replicas: view.config.replicas,
        live_members: live.count(),
        unowned: count(|partition| partition.live_owner().is_none()),
        moving: count(|partition| partition.movement.is_some()),
        policy: policy_name(&view, plugins),
        frozen: view.frozen,
        breaker: view.breaker,
        group: view.group,
    }
}

/// Returns the name of the map's policy.
pub fn policy_name(view: &MapView, plugins: &[PluginInfo]) -> String {
    let Some(choice) = &view.config.policy else {
        return "no policy".to_owned();
    };
    let plugin = with_digest(plugins, choice.digest);
    plugin.map_or_else(|| choice.digest.to_string(), |plugin| plugin.name.clone())
}

/// Describes the keys of a partition.
pub fn key(key: &PartitionKey) -> String {
    match key {
        PartitionKey::Range { first, last } => format!("hashes {first:016x} to {last:016x}"),
        PartitionKey::Name(name) => format!("named {name}"),
    }
}

/// A key and its route.
#[derive(Serialize)]
pub struct Routed<'a> {
    pub routed: &'a str,
    #[serde(flatten)]
    pub route: Route,
}

impl<'a> Routed<'a> {
    pub fn find(router: &Router, group: &str, key: &'a str) -> Result<Self, Failure> {
        if router.layout() == Zxid::ZERO {
            let text = format!("{group} has no partition map");
            return Err(Code::UnknownMap.because(text));
        }
        let Some(route) = router.route(key) else {
            let text = format!("{group} has no partition for {key:?}");
            return Err(Code::UnknownPartition.because(text));
        };
        Ok(Self { routed: key, route })
    }
}
