//! The installed plugins: their names, and their use.

use std::time::Instant;

use folkmoot_client::{
    CalledPlugin, Digest, EndpointStatus, MountInfo, PluginInfo, PluginUsage, ServerId, Term,
};
use serde::Serialize;
use serde_json::Value;

use crate::status::ConsensusRole;
use crate::{Code, Failure};

pub fn with_digest(plugins: &[PluginInfo], digest: Digest) -> Option<&PluginInfo> {
    names_of(plugins, digest).into_iter().next()
}

/// Returns the entries for all names of a component. The name in its description comes first,
/// because any team can add others.
pub fn names_of(plugins: &[PluginInfo], digest: Digest) -> Vec<&PluginInfo> {
    let entries = plugins.iter().filter(|plugin| plugin.digest == digest);
    let mut entries: Vec<_> = entries.collect();
    entries.sort_by_key(|plugin| !describes_itself_as(plugin, &plugin.name));
    entries
}

pub fn describes_itself_as(plugin: &PluginInfo, name: &str) -> bool {
    let description = serde_json::from_str::<Value>(&plugin.description).unwrap_or_default();
    description.get("name").and_then(Value::as_str) == Some(name)
}

/// Returns the name of a plugin with its version, as commands accept it.
pub fn label(plugin: &PluginInfo) -> String {
    match plugin.version() {
        Some(version) => format!("{}@{version}", plugin.name),
        None => plugin.name.clone(),
    }
}

#[derive(Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Listed<'a> {
    #[serde(flatten)]
    pub plugin: &'a PluginInfo,
    /// `recipe`, `rebalancer` or `failure-detector`.
    pub world: String,
    pub mounts: Vec<&'a str>,
}

impl<'a> Listed<'a> {
    pub fn new(plugin: &'a PluginInfo, mounts: &'a [MountInfo]) -> Self {
        let mounted = mounts.iter().filter(|mount| mount.digest == plugin.digest);
        Self {
            plugin,
            world: plugin.world(),
            mounts: mounted.map(|mount| mount.path.as_str()).collect(),
        }
    }
}

/// The leader's figures at one time. They start from zero with each leader.
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Sample {
    pub leader: ServerId,
    pub term: Term,
    pub at: Instant,
    pub plugins: Vec<PluginUsage>,
}

/// Takes the figures of the leader from the answers of all servers.
pub fn sample(endpoints: Vec<EndpointStatus>) -> Result<Sample, Failure> {
    let answered = endpoints.into_iter().flat_map(|asked| asked.status);
    let leaders = answered.filter(|status| status.consensus_role() == ConsensusRole::Leader);
    // A deposed leader may not have noticed it yet.
    let Some(leader) = leaders.max_by_key(|status| status.term) else {
        let text = "the leader cannot be reached: only it has the figures of plugins";
        return Err(Code::NoLeader.because(text));
    };
    let Some(plugins) = leader.plugins else {
        let text = format!(
            "server {} leads, and its release does not report the use of plugins: upgrade it",
            leader.server
        );
        return Err(Code::OldRelease.because(text));
    };
    Ok(Sample {
        leader: leader.server,
        term: leader.term,
        at: Instant::now(),
        plugins,
    })
}

#[derive(Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Totals {
    #[cfg_attr(feature = "_schemas", schemars(with = "u64"))]
    pub leader: ServerId,
    #[cfg_attr(feature = "_schemas", schemars(with = "u64"))]
    pub term: Term,
    pub plugins: Vec<Total>,
}

#[derive(Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Total {
    /// `None` for a policy.
    pub mount: Option<String>,
    pub plugin: String,
    #[serde(flatten)]
    #[cfg_attr(feature = "_schemas", schemars(skip))]
    pub usage: PluginUsage,
}

pub fn totals(sample: &Sample, names: &Names) -> Totals {
    let plugins = sample.plugins.iter().filter_map(|&usage| {
        let (mount, plugin) = names.mount_and_plugin(usage.plugin)?;
        let mount = matches!(usage.plugin, CalledPlugin::Mount(_)).then_some(mount);
        Some(Total {
            mount,
            plugin,
            usage,
        })
    });
    Totals {
        leader: sample.leader,
        term: sample.term,
        plugins: plugins.collect(),
    }
}

#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct Names {
    pub mounts: Vec<MountInfo>,
    pub plugins: Vec<PluginInfo>,
}

impl Names {
    /// Returns the path of the mount, or the kind of the policy, and the name of the plugin. Returns
    /// `None` if the mount was removed in the meantime.
    pub fn mount_and_plugin(&self, called: CalledPlugin) -> Option<(String, String)> {
        let plugin = |digest| with_digest(&self.plugins, digest);
        let name = |digest| plugin(digest).map_or_else(String::new, |found| found.name.clone());
        match called {
            CalledPlugin::Mount(id) => {
                let mount = self.mounts.iter().find(|mount| mount.id == id)?;
                Some((mount.path.clone(), name(mount.digest)))
            }
            CalledPlugin::Policy(digest) => {
                let world = plugin(digest).map_or_else(String::new, PluginInfo::world);
                Some((format!("({world})"), name(digest)))
            }
        }
    }
}
