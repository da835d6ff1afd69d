//! The previous plugins of mounts, maps and detectors, and the installations of components (rule R71).
//! Both are nodes that only the kernel writes, from feature level 4.

use std::collections::BTreeMap;

use crate::detector::{DEFAULT, group_of_node};
use crate::partition::PolicyConfig;
use crate::{Digest, MountId, WallTime, Zxid};

/// The parent of a node for each [`PluginUser`] that has changed. The kernel creates it with the first.
pub const PREVIOUS: &str = "/folkmoot/previous";

/// The hexadecimal digits of a digest.
const DIGITS: usize = 64;

/// A place at which a plugin runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PluginUser<'a> {
    Mount(MountId),
    /// The partition map of this group.
    Map(&'a str),
    /// The failure detector of this group, or the default one if the name is empty.
    Detector(&'a str),
}

impl<'a> PluginUser<'a> {
    /// Returns the path of the node with its [`PreviousPlugin`].
    #[must_use]
    pub fn previous_path(self) -> String {
        match self {
            Self::Mount(id) => format!("{PREVIOUS}/mount-{id}"),
            Self::Map(group) => format!("{PREVIOUS}/map-{group}"),
            Self::Detector("") => format!("{PREVIOUS}/detector-{DEFAULT}"),
            Self::Detector(group) => format!("{PREVIOUS}/detector-{group}"),
        }
    }

    /// Returns the user for the name of a node below [`PREVIOUS`].
    #[must_use]
    pub fn from_node(name: &'a str) -> Option<Self> {
        match name.split_once('-')? {
            ("mount", id) => id.parse().ok().map(MountId).map(Self::Mount),
            ("map", group) => Some(Self::Map(group)),
            ("detector", group) => Some(Self::Detector(group_of_node(group))),
            _ => None,
        }
    }
}

/// The plugin and the configuration of a [`PluginUser`] before their last change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PreviousPlugin {
    /// The component, which can have been removed since. `None` if there was no policy.
    pub digest: Option<Digest>,
    pub configuration: Vec<u8>,
}

impl PreviousPlugin {
    #[must_use]
    pub fn new(digest: Digest, configuration: &[u8]) -> Self {
        Self {
            digest: Some(digest),
            configuration: configuration.to_vec(),
        }
    }

    #[must_use]
    pub fn from_policy(choice: Option<&PolicyConfig>) -> Self {
        let chosen = choice.map(|it| Self::new(it.digest, it.configuration.as_bytes()));
        chosen.unwrap_or_default()
    }

    /// Returns the value of its node: a line with the digest, and then the configuration. It is not JSON,
    /// because a mount's configuration can have any bytes, and a search for digests must not parse it.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let line = self.digest.map(|digest| format!("{digest}\n"));
        let mut value = line.unwrap_or_default().into_bytes();
        value.extend_from_slice(&self.configuration);
        value
    }

    #[must_use]
    pub fn decode(value: &[u8]) -> Self {
        Self {
            digest: Self::digest_in(value),
            configuration: value.get(DIGITS + 1..).unwrap_or_default().to_vec(),
        }
    }

    /// Decodes only the digest.
    #[must_use]
    pub fn digest_in(value: &[u8]) -> Option<Digest> {
        core::str::from_utf8(value.get(..DIGITS)?)
            .ok()?
            .parse()
            .ok()
    }
}

/// The transaction that has last installed a component under a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub struct Installation {
    pub zxid: Zxid,
    /// The leader's clock. Only the zxids order installations.
    #[serde(rename = "time_ms")]
    pub time: WallTime,
}

impl Installation {
    #[must_use]
    pub fn new(zxid: Zxid, time: WallTime) -> Self {
        Self { zxid, time }
    }
}

/// The installations of a component after its first one, by name. For any other name, the creation of the
/// component's node counts.
pub type Installations = BTreeMap<String, Installation>;

/// Returns the path of the node that has a component's [`Installations`] as JSON, if there are any.
#[must_use]
pub fn installations_path(digest: Digest) -> String {
    format!("/folkmoot/plugins/{digest}/installations")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_forms_do_not_change() {
        for (user, name) in [
            (PluginUser::Mount(MountId(7)), "mount-7"),
            (PluginUser::Map("a-b"), "map-a-b"),
            (PluginUser::Detector("a"), "detector-a"),
            (PluginUser::Detector(""), "detector-@default"),
        ] {
            assert_eq!(user.previous_path(), format!("/folkmoot/previous/{name}"));
            assert_eq!(PluginUser::from_node(name), Some(user));
        }
        let binary = PreviousPlugin::new(Digest([0x11; 32]), b"\n\xff");
        let value = [&[b'1'; 64][..], &b"\n\n\xff"[..]].concat();
        for (previous, value) in [(binary, value), (PreviousPlugin::default(), Vec::new())] {
            assert_eq!(previous.encode(), value);
            assert_eq!(PreviousPlugin::decode(&value), previous);
        }
        let json = serde_json::to_string(&Installation::new(Zxid(1), WallTime(2)));
        assert_eq!(json.unwrap(), r#"{"zxid":1,"time_ms":2}"#);
    }
}
