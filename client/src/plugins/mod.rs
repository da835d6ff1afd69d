//! Installs and mounts plugins.

pub(crate) mod call;
mod history;
pub(crate) mod logs;
pub(crate) mod recording;
pub(crate) mod replacement;

use std::collections::VecDeque;
use std::time::Duration;

use folkmoot_proto::client::KernelOperation;
use folkmoot_proto::client::{Operation, Stat};
use folkmoot_proto::limits::CHUNK_BYTES_MAX;
use folkmoot_proto::partition::PolicyConfig;
use folkmoot_proto::reply::{NodeChanges, Outcome};
use folkmoot_proto::session::{RemoveName, SkipEvent};
use folkmoot_proto::{Digest, MountId, Zxid};

use crate::error::{InstallError, ReadError, WriteError};
#[cfg(feature = "_schemas")]
use crate::schemas;
use crate::session::pending::ReplyHandle;
use crate::session::{Session, decode_kernel_node, unexpected_reply};

/// The number of chunks in flight, 1 MiB in total: enough to fill a round trip without delaying
/// others.
const CHUNKS_IN_FLIGHT: usize = 16;

/// The maximum size of a component, which has 32 bits in the protocol.
const COMPONENT_BYTES_MAX: usize = u32::MAX as usize;

/// The nodes of installed components, by digest.
const PLUGINS: &str = "/folkmoot/plugins";
/// The nodes of mounts, by id.
const MOUNTS: &str = "/folkmoot/mounts";

/// An installed component.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct PluginInfo {
    /// The SHA-256 hash of the component.
    #[cfg_attr(feature = "_schemas", schemars(with = "String"))]
    pub digest: Digest,
    /// A name under which it was installed.
    pub name: String,
    /// The size in bytes.
    pub size: u64,
    /// The plugin's description of itself, in JSON: its name, its version, and its operations with
    /// their schemas.
    pub description: String,
}

/// A plugin that is mounted at a path.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[cfg_attr(feature = "_schemas", derive(schemars::JsonSchema))]
#[expect(clippy::exhaustive_structs, reason = "released")]
pub struct MountInfo {
    /// The id of the mount, which an upgrade keeps.
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::Large"))]
    pub id: MountId,
    /// The path of the mount.
    pub path: String,
    /// The installed component that it runs.
    #[cfg_attr(feature = "_schemas", schemars(with = "String"))]
    pub digest: Digest,
    /// The configuration that the plugin's `configure` received.
    pub config: String,
    /// The zxid of the transaction that last changed the mount.
    #[cfg_attr(feature = "_schemas", schemars(with = "schemas::Large"))]
    pub version: Zxid,
}

impl PluginInfo {
    /// Returns the kind of plugin: `recipe` (can be mounted), `rebalancer` (plans partition maps)
    /// or `failure-detector`.
    #[must_use]
    pub fn world(&self) -> String {
        // Components without this field were installed when recipes were the only plugins.
        self.described("world")
            .unwrap_or_else(|| "recipe".to_owned())
    }

    /// Returns the version that the plugin reports.
    #[must_use]
    pub fn version(&self) -> Option<String> {
        self.described("version")
    }

    /// Returns the version of the layout that a recipe's nodes have in the tree; 0 for policies.
    #[must_use]
    pub fn state_version(&self) -> u64 {
        self.described("state_version").unwrap_or_default()
    }

    /// Returns the earlier state version to which a recipe can convert its nodes back.
    #[must_use]
    pub fn migrates_back_to(&self) -> Option<u64> {
        self.described("migrates_back_to")
    }

    /// Returns the capabilities that a recipe declares, such as `revoke`, `clock` and `outside`.
    #[must_use]
    pub fn capabilities(&self) -> Vec<String> {
        self.described("capabilities").unwrap_or_default()
    }

    fn described<T: serde::de::DeserializeOwned>(&self, field: &str) -> Option<T> {
        let description: serde_json::Value = serde_json::from_str(&self.description).ok()?;
        serde_json::from_value(description.get(field)?.clone()).ok()
    }
}

#[derive(serde::Deserialize)]
struct PluginNode {
    name: String,
    size: u64,
    description: String,
    #[serde(default)]
    aliases: Vec<String>,
}

#[derive(serde::Deserialize)]
struct MountNode {
    path: String,
    digest: Digest,
    config: String,
    version: Zxid,
}

impl Session {
    /// Installs a component. It is uploaded in chunks, examined, and compiled by every server. If
    /// it is already installed, nothing is uploaded. In a cluster with an access document, it then
    /// gets `name` as a further name; otherwise it keeps its first one.
    ///
    /// ```no_run
    /// # async fn example(session: folkmoot_client::Session) -> Result<(), Box<dyn std::error::Error>> {
    /// let digest = session.install(&std::fs::read("lock.wasm")?, "lock").await?;
    /// session.mount("/locks", digest, "").await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// The component is too large, or cannot be a plugin. In the second case,
    /// [`Refusal::ComponentRefused`](crate::Refusal::ComponentRefused) has the reason.
    pub async fn install(&self, component: &[u8], name: &str) -> Result<Digest, InstallError> {
        let digest = Digest::sha256(component);
        let Ok(size) = u32::try_from(component.len()) else {
            let (bytes, limit) = (component.len(), COMPONENT_BYTES_MAX);
            return Err(InstallError::TooLarge { bytes, limit });
        };
        let node = self.get(&format!("{PLUGINS}/{digest}")).await.ok();
        match node.and_then(|node| serde_json::from_slice::<PluginNode>(&node.data).ok()) {
            Some(known) if known.name == name || known.aliases.iter().any(|it| it == name) => {
                return Ok(digest);
            }
            Some(_) => {}
            None => self.upload(digest, size, component).await?,
        }
        self.reinstall(digest, name).await?;
        Ok(digest)
    }

    /// Installs a component that the cluster has. Unlike [`Session::install`], this makes it the latest
    /// [installation](Session::installations) under a name that it has already.
    ///
    /// # Errors
    ///
    /// The cluster lacks the component, or this identity does not manage the name.
    pub async fn reinstall(&self, digest: Digest, name: &str) -> Result<(), WriteError> {
        let install = Operation::Install {
            digest,
            name: name.to_owned(),
        };
        match self.request(install).await? {
            (_, Outcome::Installed) => Ok(()),
            (_, other) => Err(unexpected_reply(&other).into()),
        }
    }

    async fn upload(&self, digest: Digest, size: u32, component: &[u8]) -> Result<(), WriteError> {
        let mut in_flight: VecDeque<ReplyHandle> = VecDeque::new();
        let mut offset: u32 = 0;
        for chunk in component.chunks(CHUNK_BYTES_MAX) {
            if in_flight.len() >= CHUNKS_IN_FLIGHT
                && let Some(mut oldest) = in_flight.pop_front()
            {
                oldest.reply(self.request_timeout()).await?;
            }
            let data = chunk.to_vec();
            let operation = Operation::UploadChunk {
                digest,
                size,
                offset,
                data,
            };
            in_flight.push_back(self.submit(operation, Vec::new())?);
            offset = offset.saturating_add(u32::try_from(chunk.len()).unwrap_or(u32::MAX));
        }
        for mut rest in in_flight {
            rest.reply(self.request_timeout()).await?;
        }
        Ok(())
    }

    /// Mounts an installed component at a path, or replaces the component or the configuration of
    /// an existing mount.
    ///
    /// If the new component stores its nodes in another format, they are converted in the same
    /// transaction. To return to the previous component, mount it again. To create a mount without ever
    /// replacing one, pass [`Replacement::only_new`](crate::Replacement::only_new) to [`Session::replace_plugin`].
    ///
    /// # Errors
    ///
    /// The component is not installed, rejects its configuration or cannot convert the existing
    /// nodes, or another mount is above or below the path. Or the mount is in use, as for
    /// [`Session::replace_plugin`]. Nothing changed.
    pub async fn mount(
        &self,
        path: &str,
        digest: Digest,
        config: impl Into<Vec<u8>>,
    ) -> Result<Zxid, WriteError> {
        let operation = Operation::Mount {
            path: path.to_owned(),
            digest,
            config: config.into(),
        };
        match self.request(operation).await? {
            (zxid, Outcome::Mounted) => Ok(zxid),
            (_, other) => Err(unexpected_reply(&other).into()),
        }
    }

    /// Does the same as [`Session::mount`] in a transaction that is undone, and returns how many
    /// nodes it would change.
    ///
    /// # Errors
    ///
    /// The same errors as [`Session::mount`].
    pub async fn check_mount(
        &self,
        path: &str,
        digest: Digest,
        config: impl Into<Vec<u8>>,
    ) -> Result<NodeChanges, WriteError> {
        let operation = Operation::CheckMount {
            path: path.to_owned(),
            digest,
            config: config.into(),
        };
        match self.request(operation).await? {
            (_, Outcome::MountAccepted(changes)) => Ok(changes),
            (_, other) => Err(unexpected_reply(&other).into()),
        }
    }

    /// Removes a mount. Its waits end, and its nodes remain.
    ///
    /// # Errors
    ///
    /// Nothing is mounted at the path.
    pub async fn unmount(&self, path: &str) -> Result<Zxid, WriteError> {
        match self
            .request(Operation::Unmount {
                path: path.to_owned(),
            })
            .await?
        {
            (zxid, Outcome::Unmounted) => Ok(zxid),
            (_, other) => Err(unexpected_reply(&other).into()),
        }
    }

    /// Drops the next event of a mount, for which its handler keeps failing. The plugin gets `resync`
    /// after its other events. The status of the leader has the id of the `event`.
    ///
    /// # Errors
    ///
    /// Nothing is mounted at the path, or another event is next (the rejection `unknown-event`). A
    /// leader of a release before 0.1.1 refuses this request.
    pub async fn skip_event(&self, path: &str, event: &str) -> Result<Zxid, WriteError> {
        let (mount, event) = (path.to_owned(), event.to_owned());
        let skip = KernelOperation::SkipEvent(SkipEvent { mount, event }).into();
        match self.request(skip).await? {
            (zxid, Outcome::Invoked(_)) => Ok(zxid),
            (_, other) => Err(unexpected_reply(&other).into()),
        }
    }

    /// Removes an installed component. To mount it again, install it again.
    ///
    /// It loses all names that this identity manages, and stays installed under any others.
    ///
    /// # Errors
    ///
    /// The component is not installed, or is still in use.
    pub async fn remove_plugin(&self, digest: Digest) -> Result<Zxid, WriteError> {
        match self.request(Operation::RemoveComponent { digest }).await? {
            (zxid, Outcome::ComponentRemoved) => Ok(zxid),
            (_, other) => Err(unexpected_reply(&other).into()),
        }
    }

    /// Removes one name of an installed component. The last name takes the component with it.
    ///
    /// # Errors
    ///
    /// The component has no such name (the rejection `unknown-name`), or it is its last one and the
    /// component is in use. A leader of a release before 0.1.1 refuses this request.
    pub async fn remove_plugin_name(&self, digest: Digest, name: &str) -> Result<Zxid, WriteError> {
        let name = name.to_owned();
        let remove = KernelOperation::RemoveName(RemoveName { digest, name }).into();
        match self.request(remove).await? {
            (zxid, Outcome::Invoked(_)) => Ok(zxid),
            (_, other) => Err(unexpected_reply(&other).into()),
        }
    }

    /// Checks whether an installed policy accepts a configuration, without changing anything.
    /// Policies are deterministic, so a configuration that is accepted now is also accepted later.
    ///
    /// # Errors
    ///
    /// - [`Refusal::Rejected`](crate::Refusal::Rejected): the policy rejects the configuration.
    /// - [`Refusal::PluginFault`](crate::Refusal::PluginFault): the policy failed, or did not
    ///   answer within 10 s.
    /// - The component is not installed, or is not a policy.
    pub async fn check_policy(&self, choice: PolicyConfig) -> Result<(), WriteError> {
        match self.request(Operation::CheckPolicy { choice }).await? {
            (_, Outcome::PolicyAccepted) => Ok(()),
            (_, other) => Err(unexpected_reply(&other).into()),
        }
    }

    /// Runs an installed plugin beside the active one, without effect, and returns a report as JSON:
    /// how many calls were compared, what they cost, and the first differences in full.
    ///
    /// `mount` is the path of a mount for a recipe, and the name of a group for a rebalancer or a failure
    /// detector. `@default` stands for the default failure detector. The cluster runs one comparison
    /// at a time, or one of each role if it has an access document.
    ///
    /// # Errors
    ///
    /// - Nothing is mounted at the path, or the group has no partition map.
    /// - The component is not installed, or is of the wrong kind.
    /// - [`Refusal::DeadlineExceeded`](crate::Refusal::DeadlineExceeded): the leader has changed,
    ///   and the comparison was lost.
    pub async fn shadow(
        &self,
        mount: &str,
        candidate: Digest,
        duration: Duration,
    ) -> Result<Vec<u8>, WriteError> {
        let shadow = Operation::Shadow {
            mount: mount.to_owned(),
            digest: candidate,
            millis: u32::try_from(duration.as_millis()).unwrap_or(u32::MAX),
        };
        match self.request(shadow).await? {
            (_, Outcome::Invoked(report)) => Ok(report),
            (_, other) => Err(unexpected_reply(&other).into()),
        }
    }

    /// Returns the installed components, ordered by name, and then from the earliest installation to the
    /// latest. One with several names has an entry for each.
    ///
    /// # Errors
    ///
    /// No reply arrived.
    pub async fn plugins(&self) -> Result<Vec<PluginInfo>, ReadError> {
        let installed = self.installations().await?.into_iter();
        Ok(installed.map(|(plugin, _)| plugin).collect())
    }

    /// Returns the mounts, ordered by path.
    ///
    /// # Errors
    ///
    /// No reply arrived.
    pub async fn mounts(&self) -> Result<Vec<MountInfo>, ReadError> {
        let mut mounts = Vec::new();
        for (name, node, _) in self.kernel_nodes::<MountNode>(MOUNTS).await? {
            let id = name.parse().map_err(|_| unexpected_reply(&name))?;
            let MountNode {
                path,
                digest,
                config,
                version,
            } = node;
            mounts.push(MountInfo {
                id: MountId(id),
                path,
                digest,
                config,
                version,
            });
        }
        mounts.sort_by(|one, other| one.path.cmp(&other.path));
        Ok(mounts)
    }

    /// Reads the nodes in one of the kernel's directories, and parses them as JSON.
    async fn kernel_nodes<T: serde::de::DeserializeOwned>(
        &self,
        directory: &str,
    ) -> Result<Vec<(String, T, Stat)>, ReadError> {
        let mut nodes = Vec::new();
        for name in self.children(directory).await?.names {
            let path = format!("{directory}/{name}");
            let node = match self.get(&path).await {
                Ok(node) => node,
                // The node was deleted after its name was listed.
                Err(ReadError::Refused(crate::ReadRefusal::NoNode { .. })) => continue,
                Err(error) => return Err(error),
            };
            let parsed = decode_kernel_node(&path, &node.data)?;
            nodes.push((name, parsed, node.stat));
        }
        Ok(nodes)
    }
}
