//! Adds up what plugins use. The leader's own figures restart at each election, and lose those
//! of a removed mount; a counter must not fall.

use std::collections::BTreeMap;
use std::time::Duration;

use folkmoot_core::fairness::Pool;
use folkmoot_proto::MountId;
use folkmoot_proto::access::Team;
use folkmoot_proto::client::{CalledPlugin, PluginUsage};

/// The sums of all recipes and policies.
#[derive(Clone, Debug, Default)]
pub(super) struct Uses {
    /// By the paths of their mounts.
    pub(super) named: BTreeMap<String, Use>,
    /// The other recipes.
    pub(super) recipes: Use,
    pub(super) policies: Use,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Use {
    pub(super) calls: u64,
    pub(super) faults: u64,
    pub(super) time: Duration,
    /// The mounts that are throttled now.
    pub(super) throttled: u64,
}

#[derive(Debug, Default)]
pub(super) struct Plugins {
    /// The leader's figures at the last update.
    seen: BTreeMap<CalledPlugin, PluginUsage>,
    pub(super) uses: Uses,
}

impl Plugins {
    pub(super) fn elected(&mut self) {
        self.seen.clear();
    }

    /// Adds the use since the last update. At most `names_max` mounts have sums of their own,
    /// and each team has a share of these.
    pub(super) fn update<'a>(
        &mut self,
        usages: &[PluginUsage],
        (path_of, team_on): (
            impl Fn(MountId) -> Option<&'a str>,
            impl Fn(&str) -> Option<Team>,
        ),
        names_max: usize,
    ) {
        let Uses {
            named,
            recipes,
            policies,
        } = &mut self.uses;
        for sum in named.values_mut().chain([&mut *recipes, &mut *policies]) {
            sum.throttled = 0;
        }
        let mut names = Pool::default();
        for path in named.keys() {
            names.add(team_on(path).as_ref(), 1);
        }
        let mut takes_name = |path: &str| {
            let team = team_on(path);
            let has_room = names.room(team.as_ref(), names_max as u64) > 0;
            names.add(team.as_ref(), u64::from(has_room));
            has_room
        };
        for usage in usages {
            let sum = match usage.plugin {
                CalledPlugin::Policy(_) => &mut *policies,
                CalledPlugin::Mount(mount) => match path_of(mount) {
                    Some(path) if named.contains_key(path) || takes_name(path) => {
                        named.entry(path.to_owned()).or_default()
                    }
                    _ => &mut *recipes,
                },
            };
            let seen = self.seen.get(&usage.plugin);
            let new = |of: fn(&PluginUsage) -> u64| of(usage).saturating_sub(seen.map_or(0, of));
            sum.calls += new(|usage| usage.calls + usage.events);
            sum.faults += new(|usage| usage.faults);
            sum.time += Duration::from_nanos(new(|usage| usage.nanos));
            sum.throttled += u64::from(usage.throttled);
        }
        self.seen = usages.iter().map(|usage| (usage.plugin, *usage)).collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage((mount, calls): (u64, &u64)) -> PluginUsage {
        PluginUsage {
            plugin: CalledPlugin::Mount(MountId(mount)),
            calls: *calls,
            events: 0,
            rejections: 0,
            faults: 0,
            fuel: 0,
            nanos: 0,
            throttled: false,
        }
    }

    #[test]
    fn r55_the_mounts_of_one_team_leave_labels_for_another() {
        let (mut plugins, paths) = (Plugins::default(), ["a/1", "a/2", "a/3", "a/4", "b/1"]);
        let usages = Vec::from_iter((0..).zip(&[1; 5]).map(usage));
        let path_of = |mount: MountId| Some(paths[mount.0 as usize]);
        let team_on = |path: &str| path.split('/').next().map(Team::from);
        plugins.update(&usages, (path_of, team_on), 4);
        assert_eq!(
            Vec::from_iter(plugins.uses.named.keys()),
            ["a/1", "a/2", "a/3", "b/1"]
        );
    }

    #[test]
    fn sums_outlast_elections_and_mounts_and_have_few_names() {
        let mut plugins = Plugins::default();
        let update = |plugins: &mut Plugins, calls: &[u64]| {
            let usages: Vec<_> = (0..).zip(calls).map(usage).collect();
            let path_of = |mount: MountId| Some(["/a", "/b", "/c"][mount.0 as usize]);
            plugins.update(&usages, (path_of, |_: &str| None), 1);
            assert_eq!(plugins.uses.named.len(), 1);
            (plugins.uses.named["/a"].calls, plugins.uses.recipes.calls)
        };
        assert_eq!(update(&mut plugins, &[1, 10, 100]), (1, 110));
        assert_eq!(update(&mut plugins, &[2, 20]), (2, 120));
        plugins.elected();
        assert_eq!(update(&mut plugins, &[5, 1]), (7, 121));
    }
}
