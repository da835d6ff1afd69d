//! The capabilities that an operator allows the recipe of a mount (rule R84). Since feature level 5.

use core::fmt;
use core::str::FromStr;
use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::access::Target;
use crate::group::check_name;
use crate::session::KERNEL;
use crate::{MountId, NodePath};

/// The parent of a node for each mount that has [`MountCapabilities`]. The kernel creates it with the
/// first.
pub const CAPABILITIES: &str = "/folkmoot/capabilities";

/// The number of capabilities of a mount. A call that uses one checks the permissions for all.
pub const MOUNT_CAPABILITIES_MAX: usize = 32;

/// The length of an invalid text that its error repeats, in characters.
const ECHO_CHARS: usize = 128;

/// Something that a recipe can do only if an operator has allowed it for the mount. Its text is
/// `revoke`, `clock`, `read:/PATH` or `group:NAME`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
#[non_exhaustive]
pub enum Capability {
    /// The recipe revokes the mount's own grants.
    Revoke,
    /// The recipe reads the date and the time of day.
    Clock,
    /// The recipe reads the node at this path, and all nodes below it.
    Read(String),
    /// The recipe reads the members of this group.
    Group(String),
}

/// The error for a text that names no [`Capability`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid capability {text:?}: {advice}")]
#[non_exhaustive]
pub struct BadCapability {
    /// The beginning of the text.
    pub text: String,
    pub advice: String,
}

impl Capability {
    /// Parses `revoke`, `clock`, `read:/PATH` or `group:NAME`.
    ///
    /// # Errors
    ///
    /// The text is none of these, or its path contains nodes of the kernel.
    pub fn parse(text: &str) -> Result<Self, BadCapability> {
        let bad = |advice: &dyn ToString| BadCapability {
            text: text.chars().take(ECHO_CHARS).collect(),
            advice: advice.to_string(),
        };
        match text.split_once(':') {
            None if text == "revoke" => Ok(Self::Revoke),
            None if text == "clock" => Ok(Self::Clock),
            Some(("read", path)) => {
                let parsed = NodePath::parse(path).map_err(|error| bad(&error))?;
                match advice_on_path(&parsed) {
                    None => Ok(Self::Read(path.to_owned())),
                    Some(advice) => Err(bad(&advice)),
                }
            }
            Some(("group", name)) => {
                check_name("group", name).map_err(|error| bad(&error))?;
                Ok(Self::Group(name.to_owned()))
            }
            _ => Err(bad(&"use revoke, clock, read:/PATH or group:NAME")),
        }
    }

    /// Returns the word by which a recipe declares it in its description: `revoke`, `clock` or
    /// `outside`.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Revoke => "revoke",
            Self::Clock => "clock",
            Self::Read(_) | Self::Group(_) => "outside",
        }
    }

    /// Returns the target outside the mount on which it needs the permission `read`.
    #[must_use]
    pub fn target(&self) -> Option<Target<'_>> {
        match self {
            Self::Revoke | Self::Clock => None,
            Self::Read(path) => Some(Target::Path(path)),
            Self::Group(name) => Some(Target::Group(name)),
        }
    }
}

/// Returns what is wrong with a path that a recipe should read.
fn advice_on_path(path: &NodePath) -> Option<&'static str> {
    let top = path.components().next();
    if top.is_none() || top == KERNEL.strip_prefix('/') {
        Some("a recipe cannot read the kernel's nodes, so name another path, or group:NAME")
    } else if path.as_str().ends_with('*') {
        Some("leave out the '*', because a path covers its whole subtree")
    } else if !path.is_short() {
        Some("name a shorter path, which covers its whole subtree")
    } else {
        None
    }
}

impl fmt::Display for Capability {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Revoke | Self::Clock => out.write_str(self.kind()),
            Self::Read(path) => write!(out, "read:{path}"),
            Self::Group(name) => write!(out, "group:{name}"),
        }
    }
}

impl FromStr for Capability {
    type Err = BadCapability;

    fn from_str(text: &str) -> Result<Self, BadCapability> {
        Self::parse(text)
    }
}

impl TryFrom<String> for Capability {
    type Error = BadCapability;

    fn try_from(text: String) -> Result<Self, BadCapability> {
        Self::parse(&text)
    }
}

impl From<Capability> for String {
    fn from(capability: Capability) -> Self {
        capability.to_string()
    }
}

/// The capabilities of a mount, as its node below [`CAPABILITIES`] has them in JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MountCapabilities {
    pub allowed: BTreeSet<Capability>,
    /// Those before the last change of the mount, to which a rollback returns (rule R71).
    pub previous: BTreeSet<Capability>,
    /// Whether the mount had a team when a path or a group was last allowed, or when its plugin has
    /// changed since. If it has none now, the recipe may read neither.
    pub for_team: bool,
}

impl MountCapabilities {
    /// Returns the path of a mount's node. A mount that has never had a capability has none.
    #[must_use]
    pub fn path(mount: MountId) -> String {
        format!("{CAPABILITIES}/{mount}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_capability_is_its_text() {
        for text in [
            "revoke",
            "clock",
            "read:/a/b:c",
            "read:/folkmoot-a",
            "group:a:b",
        ] {
            let parsed = Capability::parse(text).map(String::from);
            assert_eq!(parsed.as_deref(), Ok(text));
        }
    }

    #[test]
    fn mistakes_get_advice() {
        let long = format!("read:/{}", "a".repeat(256));
        for (text, advice) in [
            ("outside", "use revoke"),
            ("/a", "use revoke"),
            ("clock:a", "use revoke"),
            ("read:a", "begin with"),
            ("read:/a/../b", "'..'"),
            ("read:/", "kernel's nodes"),
            ("read:/folkmoot/groups", "kernel's nodes"),
            ("read:/a*", "whole subtree"),
            (&long, "shorter"),
            ("group:a/b", "group"),
        ] {
            let error = Capability::parse(text).expect_err(text);
            assert!(error.advice.contains(advice), "{error}");
        }
    }
}
