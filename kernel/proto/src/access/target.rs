//! Rights, and the things to which they apply.

use core::fmt;
use core::str::FromStr;
use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use super::shortened;
use crate::group::check_name;
use crate::{InvalidValue, NodePath, PathError};

/// A right. `read` and `call` are independent. `write` includes both, because its refusals reveal
/// versions anyway, and `manage` includes `write`.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    rkyv::Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
)]
#[serde(rename_all = "kebab-case")]
pub enum Right {
    Read,
    Call,
    Write,
    Manage,
}

impl Right {
    pub const ALL: [Self; 4] = [Self::Read, Self::Call, Self::Write, Self::Manage];

    #[must_use]
    pub fn includes(self, other: Self) -> bool {
        self == other || (self >= Self::Write && self > other)
    }

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Call => "call",
            Self::Write => "write",
            Self::Manage => "manage",
        }
    }

    /// Returns the right with this name.
    ///
    /// # Errors
    ///
    /// No right has the name.
    pub fn parse(name: &str) -> Result<Self, UnknownRight> {
        let right = Self::ALL.into_iter().find(|right| right.name() == name);
        right.ok_or_else(|| UnknownRight {
            name: name.to_owned(),
        })
    }
}

/// The error for a text that names no [`Right`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown right {name:?}: use read, call, write or manage")]
#[non_exhaustive]
pub struct UnknownRight {
    pub name: String,
}

impl fmt::Display for Right {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.name())
    }
}

/// [`Right::parse`] has a typed error.
impl FromStr for Right {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::parse(text).map_err(|error| error.to_string())
    }
}

/// A part of the cluster that belongs to no team.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterPart {
    /// The servers, their certificates, the leadership and join tokens.
    Servers,
    Backups,
    /// The document, and the sessions of other identities.
    Access,
    /// The default failure detector.
    Detector,
}

impl ClusterPart {
    pub const ALL: [Self; 4] = [Self::Servers, Self::Backups, Self::Access, Self::Detector];

    const fn text(self) -> &'static str {
        match self {
            Self::Servers => "cluster:servers",
            Self::Backups => "cluster:backups",
            Self::Access => "cluster:access",
            Self::Detector => "cluster:detector",
        }
    }
}

/// The object of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target<'a> {
    Path(&'a str),
    Group(&'a str),
    /// The name under which a component is installed.
    Plugin(&'a str),
    Cluster(ClusterPart),
}

/// The reason why a text is not a [`Target`], or not a pattern for targets. The variants have the
/// beginning of the text, without control characters.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadTarget {
    #[error("invalid path {path:?}: {error}")]
    Path { path: String, error: PathError },
    #[error(transparent)]
    Group(InvalidValue),
    #[error(
        "unknown target {text:?}: use a path, group:NAME, plugin:NAME, cluster:servers, \
         cluster:backups, cluster:access or cluster:detector"
    )]
    Unknown { text: String },
    #[error(
        "the path {path:?} ends in '*': write it without, because a path covers its whole subtree"
    )]
    WildcardInPath { path: String },
    #[error("invalid target {text:?}: '*' can only end a name")]
    MisplacedWildcard { text: String },
}

impl<'a> Target<'a> {
    pub(super) const GROUP: &'static str = "group:";
    pub(super) const PLUGIN: &'static str = "plugin:";

    /// Parses a path, `group:NAME`, `plugin:NAME` or `cluster:PART`.
    ///
    /// # Errors
    ///
    /// The text is none of these.
    pub fn parse(text: &'a str) -> Result<Self, BadTarget> {
        let mut parts = ClusterPart::ALL.into_iter();
        if text.starts_with('/') {
            NodePath::check(text).map_err(|error| BadTarget::Path {
                path: shortened(text),
                error,
            })?;
            Ok(Self::Path(text))
        } else if let Some(name) = text.strip_prefix(Self::GROUP) {
            check_name("group", name).map_err(BadTarget::Group)?;
            Ok(Self::Group(name))
        } else if let Some(name) = text
            .strip_prefix(Self::PLUGIN)
            .filter(|name| !name.is_empty())
        {
            Ok(Self::Plugin(name))
        } else if let Some(part) = parts.find(|part| part.text() == text) {
            Ok(Self::Cluster(part))
        } else {
            let text = shortened(text);
            Err(BadTarget::Unknown { text })
        }
    }

    /// Returns the text that [`Patterns`](super::Patterns) match. A path that is not absolute counts
    /// as the root, so that it cannot pass for a name.
    #[must_use]
    pub fn text(self) -> Cow<'a, str> {
        match self {
            Self::Path(path) if path.starts_with('/') => path.into(),
            Self::Path(_) => "/".into(),
            Self::Group(name) => [Self::GROUP, name].concat().into(),
            Self::Plugin(name) => [Self::PLUGIN, name].concat().into(),
            Self::Cluster(part) => part.text().into(),
        }
    }
}

impl fmt::Display for Target<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Path(path) => out.write_str(&shortened(path)),
            Self::Group(_) | Self::Plugin(_) | Self::Cluster(_) => {
                out.write_str(&shortened(&self.text()))
            }
        }
    }
}

/// Checks a target of a role or a quota, in which names can end in `*`.
pub(super) fn check_pattern(pattern: &str) -> Result<(), BadTarget> {
    let stem = pattern.strip_suffix('*');
    if pattern.starts_with('/') && stem.is_some() {
        let path = shortened(pattern);
        return Err(BadTarget::WildcardInPath { path });
    }
    let name = stem.unwrap_or(pattern);
    if !pattern.starts_with('/') && (name.contains('*') || name.contains(char::is_control)) {
        let text = shortened(pattern);
        return Err(BadTarget::MisplacedWildcard { text });
    }
    match stem {
        Some("" | "cluster:") => Ok(()),
        Some(stem) => Target::parse(&format!("{stem}x")).map(drop),
        None => Target::parse(pattern).map(drop),
    }
}
