//! The standard plugins, which this program contains. A command installs one when it
//! first needs it (`docs/internals/design-interfaces.md`).

use std::time::Duration;

use folkmoot_client::{
    Digest, ErrorKind, Guard, MountInfo, NoResponse, NodeKind, PluginInfo, Refusal, Replacement,
    Session, WriteError, Zxid,
};
use folkmoot_proto::reply::{INSTALLING, STANDARD_MOUNTS};
use folkmoot_standard::COMPONENTS;
use serde::Serialize;
use tokio::time::Instant;

use crate::connect::retry_transient;
use crate::failure::{Code, Failure};
use crate::ui::{Output, note};

/// The time limit for the wait for another command. The cluster ends an installation after 300 s.
const TURN_WITHIN: Duration = Duration::from_secs(360);
/// The time between two checks whether the other command has finished.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// The time for which a new leader can load a plugin before its mount fails.
const LOADED_WITHIN: Duration = Duration::from_secs(60);
/// The first version of each standard plugin.
const FIRST_VERSION: [u64; 3] = [0, 1, 0];

/// A standard plugin.
#[derive(Clone, Copy)]
pub(crate) struct Standard {
    pub(crate) name: &'static str,
    /// The plugin's own version. It does not follow that of the program, because scripts name it.
    version: &'static str,
    pub(crate) component: &'static [u8],
}

/// Returns the standard mount that `path` is at or below: `/locks` for `/locks/db/migrate`.
pub(crate) fn mount_of(path: &str) -> Option<&'static str> {
    let mut mounts = STANDARD_MOUNTS.iter().map(|(_, mount)| *mount);
    mounts.find(|mount| {
        let rest = path.strip_prefix(mount);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    })
}

/// Mounts the standard recipe of `path`, if this is a standard mount and has no node.
pub(crate) async fn mount_if_unused(session: &Session, path: &str) -> Result<(), Failure> {
    match Standard::at(path) {
        Some(recipe) => recipe.mount(session, path).await.map(|_| ()),
        None => Ok(()),
    }
}

/// Returns whether a mount is the one that [`mount_if_unused`] creates.
pub(super) async fn is_automatic(session: &Session, mount: &MountInfo) -> Result<bool, Failure> {
    let Some(recipe) = Standard::at(&mount.path).filter(|_| mount.config.is_empty()) else {
        return Ok(false);
    };
    let installed = session.plugins().await?;
    let versions = recipe.among(&installed);
    Ok(versions.iter().any(|plugin| plugin.digest == mount.digest))
}

/// Runs `mount` while no other command mounts a standard recipe at or above `path`. A leader of 0.1.2
/// or earlier cannot require a new mount, so the later of two would replace the earlier one.
pub(super) async fn without_rivals(
    session: &Session,
    path: &str,
    mount: impl AsyncFnOnce(&Session) -> Result<Zxid, Failure>,
) -> Result<Zxid, Failure> {
    // The node of a mount outlasts it, and no command mounts a recipe on a node by itself.
    if let Some(standard) = mount_of(path)
        && let Some(recipe) = Standard::at(standard)
        && !is_mounted(session, standard).await?
    {
        return recipe.in_turn(session, mount).await;
    }
    mount(session).await
}

/// Installs all standard plugins that the cluster lacks, and mounts the recipes at those of their
/// paths that are unused.
pub(crate) async fn install_all(session: &Session) -> Result<Vec<Provided>, Failure> {
    let before = session.linearizable().plugins().await?;
    let mut all = Vec::new();
    for plugin in Standard::all() {
        let mut mount = None;
        if let Some(path) = plugin.path() {
            mount = Some((path, plugin.mount(session, path).await?));
        }
        plugin.install(session, plugin.name).await?;
        all.push(Provided {
            name: plugin.name,
            is_new: !plugin.is_among(&before),
            mount,
        });
    }
    Ok(all)
}

/// The result of [`install_all`] for one plugin.
pub(crate) struct Provided {
    name: &'static str,
    is_new: bool,
    mount: Option<(&'static str, Mounted)>,
}

/// The result of an attempt to mount a recipe at its standard path.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mounted {
    Now,
    /// The path has a mount already, of any plugin.
    Before,
    /// The path has a node without a mount.
    PathUsed,
    /// The name belongs to another plugin in this cluster, or to several.
    NameUsed,
}

impl Mounted {
    fn word(self) -> &'static str {
        match self {
            Self::Now => "mounted",
            Self::Before => "kept",
            Self::PathUsed => "path-in-use",
            Self::NameUsed => "name-in-use",
        }
    }
}

impl Provided {
    /// Returns why the recipe's path has no mount.
    pub(crate) fn obstacle(&self) -> Option<String> {
        let (name, (path, mounted)) = (self.name, self.mount?);
        let reason = match mounted {
            Mounted::Now | Mounted::Before => return None,
            Mounted::PathUsed => "a node exists there",
            Mounted::NameUsed => "the cluster has other plugins of this name",
        };
        Some(format!(
            "{name} was not mounted at {path}, because {reason}: use `folkmoot mount add`"
        ))
    }
}

#[derive(Serialize)]
struct Row {
    name: &'static str,
    plugin: &'static str,
    path: Option<&'static str>,
    mount: Option<&'static str>,
}

/// Runs `folkmoot plugin install --standard`.
pub(crate) async fn run(session: &Session, out: Output) -> Result<(), Failure> {
    let mut rows = Vec::new();
    for provided in install_all(session).await? {
        provided.obstacle().into_iter().for_each(note);
        rows.push(Row {
            name: provided.name,
            plugin: if provided.is_new { "installed" } else { "kept" },
            path: provided.mount.map(|(path, _)| path),
            mount: provided.mount.map(|(_, mounted)| mounted.word()),
        });
    }
    out.list(["NAME", "PLUGIN", "PATH", "MOUNT"], &rows, |row| {
        let cells = [Some(row.name), Some(row.plugin), row.path, row.mount];
        cells.map(|cell| cell.unwrap_or("-").to_owned())
    })
}

impl Standard {
    pub(crate) fn all() -> impl Iterator<Item = Self> {
        let components = COMPONENTS.iter();
        components.map(|&(name, version, component)| Self {
            name,
            version,
            component,
        })
    }

    /// Returns the plugin that `wanted` names, as NAME or as NAME@VERSION. The version can be an
    /// earlier one, because scripts outlast it.
    pub(crate) fn named(wanted: &str) -> Option<Self> {
        Self::all().find(|plugin| wanted == plugin.name || plugin.version_in(wanted).is_some())
    }

    /// Returns the version in NAME@VERSION, if that names this plugin or an earlier version of it.
    fn version_in(self, label: &str) -> Option<[u64; 3]> {
        let version = numbers(label.strip_prefix(self.name)?.strip_prefix('@')?)?;
        let known = FIRST_VERSION..=numbers(self.version)?;
        known.contains(&version).then_some(version)
    }

    /// Returns the label that stands for NAME@VERSION: that of the same version, or else that of
    /// the next later one.
    pub(super) fn nearest(
        self,
        wanted: &str,
        labels: impl Iterator<Item = String>,
    ) -> Option<String> {
        let least = self.version_in(wanted)?;
        let later = labels.filter(|label| self.version_in(label) >= Some(least));
        later.min_by_key(|label| self.version_in(label))
    }

    /// Returns the plugin that `wanted` names, or an error that lists all.
    pub(crate) fn required(wanted: &str) -> Result<Self, Failure> {
        Self::named(wanted).ok_or_else(|| {
            let text = format!("{wanted:?} is not a standard plugin");
            Code::UnknownComponent.because(text).and(Self::listed())
        })
    }

    /// Returns a sentence with all names.
    pub(super) fn listed() -> String {
        let names: Vec<_> = Self::all().map(|plugin| plugin.name).collect();
        format!("The standard plugins are: {}", names.join(", "))
    }

    fn at(path: &str) -> Option<Self> {
        Self::all().find(|plugin| plugin.path() == Some(path))
    }

    fn path(self) -> Option<&'static str> {
        let mut mounts = STANDARD_MOUNTS.iter();
        mounts.find_map(|(name, path)| (*name == self.name).then_some(*path))
    }

    /// Returns the installed plugins that the name stands for: those of this name, or else this
    /// component under another name. The cluster stores a component only once.
    pub(super) fn among(self, installed: &[PluginInfo]) -> Vec<&PluginInfo> {
        let named = installed.iter().filter(|plugin| plugin.name == self.name);
        let mut found: Vec<_> = named.collect();
        if found.is_empty() {
            found.extend(super::with_digest(
                installed,
                Digest::sha256(self.component),
            ));
        }
        found
    }

    fn is_among(self, installed: &[PluginInfo]) -> bool {
        !self.among(installed).is_empty()
    }

    /// Returns the label of the newest installed version, unless another plugin has this name too.
    pub(super) fn newest(self, installed: &[PluginInfo]) -> Option<String> {
        let named = || installed.iter().filter(|plugin| plugin.name == self.name);
        let is_standard = |plugin| {
            super::describes_itself_as(plugin, self.name)
                && self.version_in(&super::label(plugin)).is_some()
        };
        if !named().all(is_standard) {
            return None;
        }
        named()
            .max_by_key(|plugin| numbers(&plugin.version()?))
            .map(super::label)
    }

    /// Returns whether the cluster has no plugin of this name, or no version that stands for `wanted`.
    fn is_missing(self, wanted: &str, installed: &[PluginInfo]) -> bool {
        let is_upgrade = self.version_in(wanted).is_some()
            && self.newest(installed).is_some()
            && self
                .nearest(wanted, installed.iter().map(super::label))
                .is_none();
        is_upgrade || !self.is_among(installed)
    }

    /// Installs the plugin, unless the cluster has one for `wanted`. Returns all installed plugins.
    pub(super) async fn install(
        self,
        session: &Session,
        wanted: &str,
    ) -> Result<Vec<PluginInfo>, Failure> {
        let installed = session.plugins().await?;
        if !self.is_missing(wanted, &installed) {
            return Ok(installed);
        }
        let install = async |session: &Session| {
            if self.is_missing(wanted, &session.plugins().await?) {
                note(format!("installing the standard plugin {}", self.name));
                session.install(self.component, self.name).await?;
            }
            Ok(session.plugins().await?)
        };
        self.in_turn(session, install).await
    }

    /// Mounts the recipe at `path` if no node is there, and installs it first if necessary.
    async fn mount(self, session: &Session, path: &str) -> Result<Mounted, Failure> {
        if is_mounted(session, path).await? {
            return Ok(Mounted::Before);
        }
        let mount = async |session: &Session| {
            if session.exists(path).await?.is_some() {
                return occupant(session, path).await;
            }
            let (name, installed) = (self.name, session.plugins().await?);
            let digest = match self.among(&installed).as_slice() {
                [] => {
                    note(format!(
                        "installing the standard plugin {name}, and mounting it at {path}"
                    ));
                    session.install(self.component, name).await?
                }
                // Its digest can differ: it can come from another release.
                [one] if super::describes_itself_as(one, name) => {
                    note(format!("mounting the installed plugin {name} at {path}"));
                    one.digest
                }
                _ => return Ok(Mounted::NameUsed),
            };
            mount_on_new_node(session, path, digest).await
        };
        self.in_turn(session, mount).await
    }

    /// Runs `work` while no other command installs or mounts this plugin. Its writes are guarded, and
    /// its reads follow a write of this session, so that they include the work of earlier turns.
    async fn in_turn<T>(
        self,
        session: &Session,
        work: impl AsyncFnOnce(&Session) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let path = format!("{INSTALLING}{}", self.name);
        let until = Instant::now() + TURN_WITHIN;
        let token = loop {
            match session.create(&path, "", NodeKind::EPHEMERAL).await {
                Err(WriteError::Refused(Refusal::NodeExists { .. })) => {}
                // A team may mount or install without rights at the top of the tree.
                Err(WriteError::Refused(refusal)) if refusal.is_access_denied() => {
                    return work(session).await;
                }
                // A leader of an earlier release treats this node as a grant, but accepts the work.
                Err(error) if error.kind() == ErrorKind::FormerLeases => {
                    return work(session).await;
                }
                created => break created?.zxid,
            }
            while let Some(stat) = session.exists(&path).await? {
                if stat.ephemeral_owner.is_none() || Instant::now() > until {
                    let text = format!(
                        "the node {path} blocks the installation of {}: delete it, and try again",
                        self.name
                    );
                    return Err(Code::NodeExists.because(text));
                }
                tokio::time::sleep(LOOK_EVERY).await;
            }
        };
        let guarded = session.guarded_by(Guard {
            path: path.clone(),
            token,
        });
        let result = work(&guarded).await;
        // If this fails, the node ends with the session.
        let _ = guarded.delete(&path, None).await;
        result
    }
}

/// Returns the numbers of a version such as `0.1.0`.
fn numbers(version: &str) -> Option<[u64; 3]> {
    let numbers: Option<Vec<u64>> = version.split('.').map(|part| part.parse().ok()).collect();
    numbers?.try_into().ok()
}

/// Mounts a plugin on a node that this function creates. A mount alone would adopt a node that
/// another client has created meanwhile.
async fn mount_on_new_node(
    session: &Session,
    path: &str,
    digest: Digest,
) -> Result<Mounted, Failure> {
    // An interrupt between the node and its mount would leave the path used. So wait here, not there.
    let check = async || session.check_mount(path, digest, "").await;
    let is_loading = |error: &WriteError| {
        error.is_retryable() || matches!(error, WriteError::NoResponse(NoResponse::TimedOut { .. }))
    };
    let checked = retry_transient(LOADED_WITHIN, is_loading, check).await;
    if session.exists(path).await?.is_some() {
        return occupant(session, path).await;
    }
    checked?;
    let token = match session.create(path, "", NodeKind::PERSISTENT).await {
        Err(WriteError::Refused(Refusal::NodeExists { .. })) => {
            return occupant(session, path).await;
        }
        created => created?.zxid,
    };
    let guarded = session.guarded_by(Guard {
        path: path.to_owned(),
        token,
    });
    let creation = || Replacement::new(digest).only_new();
    let mount = async || guarded.replace_plugin(path, creation()).await;
    let mounted = retry_transient(LOADED_WITHIN, WriteError::is_retryable, mount).await;
    match &mounted {
        Err(error) if error.kind() == ErrorKind::MountChanged => return Ok(Mounted::Before),
        // The kernel refuses the deletion if another client uses the node by now.
        Err(WriteError::Refused(_)) => _ = guarded.delete(path, Some(0)).await,
        _ => {}
    }
    mounted?;
    Ok(Mounted::Now)
}

async fn is_mounted(session: &Session, path: &str) -> Result<bool, Failure> {
    let mounts = session.mounts().await?;
    Ok(mounts.iter().any(|mount| mount.path == path))
}

/// Returns the result for a path that has a node.
async fn occupant(session: &Session, path: &str) -> Result<Mounted, Failure> {
    Ok(match is_mounted(session, path).await? {
        true => Mounted::Before,
        false => Mounted::PathUsed,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_belongs_to_the_mount_at_or_above_it() {
        for (path, mount) in [
            ("/locks", Some("/locks")),
            ("/locks/db/migrate", Some("/locks")),
            ("/rate-limits/a", Some("/rate-limits")),
            ("/locksmith", None),
            ("/counters", None),
            ("/zk/locks", None),
            ("locks", None),
            ("", None),
        ] {
            assert_eq!(mount_of(path), mount, "{path}");
        }
    }

    #[test]
    fn a_plugin_is_named_with_its_own_version_or_without_one() {
        let found = |wanted| Standard::named(wanted).map(|plugin| plugin.name);
        assert_eq!(["lock", "lock@0.1.0"].map(found), [Some("lock"); 2]);
        assert_eq!(["lock@0.0.9", "lock@", "@0.1.0"].map(found), [None; 3]);
        for Standard { name, version, .. } in Standard::all() {
            let label = format!("{name}@{version}");
            assert!(Standard::named(&label).is_some(), "{label}");
        }
    }

    #[test]
    fn an_earlier_version_stands_for_the_nearest_installed_one() {
        let lock = Standard {
            name: "lock",
            version: "0.10.0",
            component: &[],
        };
        let installed = ["latch@0.1.0", "lock@0.10.0", "lock@0.2.0", "lock@7.0.0"];
        for (wanted, found) in [
            ("lock@0.1.0", Some("lock@0.2.0")),
            ("lock@0.2.0", Some("lock@0.2.0")),
            ("lock@0.9.1", Some("lock@0.10.0")),
            ("lock@0.10.0", Some("lock@0.10.0")),
            ("lock@0.10.1", None),
            ("lock@0.0.9", None),
            ("lock@0.1", None),
            ("lock", None),
        ] {
            let nearest = lock.nearest(wanted, installed.into_iter().map(str::to_owned));
            assert_eq!(nearest.as_deref(), found, "{wanted}");
        }
    }

    #[test]
    fn the_program_contains_the_recipe_of_each_standard_mount() {
        for (name, path) in STANDARD_MOUNTS {
            let recipe = Standard::at(path).unwrap();
            assert_eq!(recipe.name, *name);
            assert!(wasmparser::Parser::is_component(recipe.component), "{name}");
        }
    }

    #[test]
    fn only_a_named_version_is_installed_beside_an_earlier_one() {
        let lock = Standard {
            name: "lock",
            version: "0.10.0",
            component: &[],
        };
        let plugin = |described: &str, version: &str| PluginInfo {
            digest: Digest::sha256(version.as_bytes()),
            name: "lock".to_owned(),
            size: 1,
            description: serde_json::json!({"name": described, "version": version}).to_string(),
        };
        let missing = |installed: &[PluginInfo]| {
            ["lock", "lock@0.1.0", "lock@0.10.0"].map(|wanted| lock.is_missing(wanted, installed))
        };
        assert_eq!(missing(&[]), [true; 3]);
        assert_eq!(missing(&[plugin("lock", "0.2.0")]), [false, false, true]);
        let both = [plugin("lock", "0.10.0"), plugin("lock", "0.2.0")];
        assert_eq!(missing(&both), [false; 3]);
        assert_eq!(lock.newest(&both).as_deref(), Some("lock@0.10.0"));
        let foreign = [plugin("lock", "0.1.0"), plugin("mine", "0.2.0")];
        assert_eq!(missing(&foreign), [false; 3]);
        assert_eq!(lock.newest(&foreign), None);
    }
}
