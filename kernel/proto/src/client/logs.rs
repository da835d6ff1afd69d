//! The logs of plugins, which only the leader has.

use rkyv::{Archive, Deserialize, Serialize};

use crate::access::{ClusterPart, Target};
use crate::{Digest, Term, WallTime};

/// A read of the lines that plugins have logged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PluginLogQuery {
    /// See [`PluginLine::place`]. Empty for all places that the reader manages.
    pub place: String,
    /// Empty for all components.
    pub digests: Vec<Digest>,
    /// From the previous page. The leader of another term begins with its oldest line.
    pub after: (Term, u64),
}

/// The next lines, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PluginLogPage {
    /// Each with the number of lines that its component has logged at its place before.
    pub lines: Vec<(u64, PluginLine)>,
    /// The leader's term, and the position of this page's end. The term is 0 below feature level 4.
    pub end: (Term, u64),
    /// The position of the leader's last line.
    pub last: u64,
}

/// An entry in the log of a plugin.
#[derive(Clone, Debug, PartialEq, Eq, Archive, Serialize, Deserialize, serde::Serialize)]
#[non_exhaustive]
pub struct PluginLine {
    /// The time on the leader's clock.
    pub at_ms: WallTime,
    /// The path of a mount, `group:NAME`, or `cluster:detector` for the default detector.
    pub place: String,
    /// The component.
    pub digest: Digest,
    /// Chosen by the kernel, so that a plugin cannot forge it.
    pub kind: PluginLineKind,
    /// It can contain line breaks and other control characters.
    pub text: String,
}

/// The origin of a [`PluginLine`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Archive, Serialize, Deserialize, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum PluginLineKind {
    /// The plugin has written it.
    Log,
    /// A call has ended with a fault or an exception, or a policy has rejected it.
    Fault,
    /// It stands for lines that were dropped.
    Dropped,
}

impl PluginLine {
    /// Creates a line of a component at a place.
    #[must_use]
    pub fn new(
        at_ms: WallTime,
        (place, digest): (String, Digest),
        kind: PluginLineKind,
        text: String,
    ) -> Self {
        Self {
            at_ms,
            place,
            digest,
            kind,
            text,
        }
    }
}

/// Returns the target whose managers may read the lines of a place.
#[must_use]
pub fn log_target(place: &str) -> Target<'_> {
    match place.strip_prefix("group:") {
        Some(group) => Target::Group(group),
        None if place == "cluster:detector" => Target::Cluster(ClusterPart::Detector),
        None => Target::Path(place),
    }
}

/// Returns the place of a group's policies. The empty name stands for the default detector.
#[must_use]
pub fn log_place(group: &str) -> String {
    match group {
        "" => "cluster:detector".to_owned(),
        group => format!("group:{group}"),
    }
}
