//! Reads the previous plugins, the capabilities of mounts, and the installations of components.

use folkmoot_proto::MountId;
use folkmoot_proto::capability::MountCapabilities;
use folkmoot_proto::plugin_history::{
    Installation, Installations, PluginUser, PreviousPlugin, installations_path,
};

use super::{PLUGINS, PluginInfo, PluginNode};
use crate::ReadRefusal;
use crate::error::ReadError;
use crate::session::{Session, decode_kernel_node, unexpected_reply};

impl Session {
    /// Returns the plugin and the configuration that a mount, a map or a detector had before their last
    /// change. Changes are recorded once no server runs release 0.1.1 or an earlier one.
    ///
    /// # Errors
    ///
    /// This identity may not read the mount or the group, or no reply arrived.
    pub async fn previous_plugin(
        &self,
        user: PluginUser<'_>,
    ) -> Result<Option<PreviousPlugin>, ReadError> {
        if !self.has_kernel_directory("previous").await? {
            return Ok(None);
        }
        let value = self.value_if_present(&user.previous_path()).await?;
        Ok(value.as_deref().map(PreviousPlugin::decode))
    }

    /// Returns the capabilities that operators have allowed a mount, now and before its last change.
    ///
    /// # Errors
    ///
    /// This identity may not read the mount, or no reply arrived.
    pub async fn capabilities(&self, mount: MountId) -> Result<MountCapabilities, ReadError> {
        let path = MountCapabilities::path(mount);
        if self.has_kernel_directory("capabilities").await?
            && let Some(value) = self.value_if_present(&path).await?
        {
            return Ok(decode_kernel_node(&path, &value)?);
        }
        Ok(MountCapabilities::default())
    }

    /// Returns the entries of [`Session::plugins`], each with its latest installation.
    ///
    /// # Errors
    ///
    /// No reply arrived.
    pub async fn installations(&self) -> Result<Vec<(PluginInfo, Installation)>, ReadError> {
        let mut all = Vec::new();
        for (digits, node, stat) in self.kernel_nodes::<PluginNode>(PLUGINS).await? {
            let digest = digits.parse().map_err(|_| unexpected_reply(&digits))?;
            let first = Installation::new(stat.czxid, stat.ctime);
            let mut later = Installations::new();
            if stat.num_children > 0
                && let Some(value) = self.value_if_present(&installations_path(digest)).await?
            {
                later = decode_kernel_node(&installations_path(digest), &value)?;
            }
            for name in node.aliases.into_iter().chain([node.name]) {
                let installation = later.get(&name).copied().unwrap_or(first);
                let plugin = PluginInfo {
                    digest,
                    name,
                    size: node.size,
                    description: node.description.clone(),
                };
                all.push((plugin, installation));
            }
        }
        all.sort_by_cached_key(|(plugin, at)| (plugin.name.clone(), at.zxid));
        Ok(all)
    }

    /// Returns whether `/folkmoot` has this child. A server of an earlier release would deny a team the
    /// read of a path that it does not know.
    async fn has_kernel_directory(&self, name: &str) -> Result<bool, ReadError> {
        let directories = self.children("/folkmoot").await?.names;
        Ok(directories.iter().any(|it| it == name))
    }

    async fn value_if_present(&self, path: &str) -> Result<Option<Vec<u8>>, ReadError> {
        match self.get(path).await {
            Ok(node) => Ok(Some(node.data)),
            Err(ReadError::Refused(ReadRefusal::NoNode { .. })) => Ok(None),
            Err(error) => Err(error),
        }
    }
}
