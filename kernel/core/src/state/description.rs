//! The fields of a component's description that the kernel reads. Each is decoded separately,
//! because descriptions of earlier releases lack some of them.

use folkmoot_proto::Digest;
use folkmoot_proto::replacement::DeclaredLayout;
use serde::Deserialize;

use super::{Component, View};

/// The part of a recipe's description that matters for upgrades.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Deserialize)]
#[serde(default)]
pub struct NodeLayout {
    /// The version of the layout; 0 for policies.
    pub state_version: u64,
    /// The earlier version to which the recipe can convert its nodes back.
    pub migrates_back_to: Option<u64>,
}

impl NodeLayout {
    /// Returns whether this recipe converts the nodes when a mount changes to the other one.
    pub(crate) fn converts_back_to(self, other: Self) -> bool {
        self.migrates_back_to == Some(other.state_version)
    }

    /// Returns the layout of an installed recipe.
    pub(crate) fn installed(view: &impl View, digest: Digest) -> Self {
        let component = view.component(digest);
        component.map_or_else(Self::default, Component::layout)
    }
}

impl From<NodeLayout> for DeclaredLayout {
    fn from(layout: NodeLayout) -> Self {
        Self::new(layout.state_version, layout.migrates_back_to)
    }
}

impl Component {
    /// Returns the names under which it is installed, the oldest first.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        let names = core::iter::once(&self.name).chain(&self.aliases);
        names.map(String::as_str)
    }

    /// Returns the layout of the recipe's nodes.
    #[must_use]
    pub fn layout(&self) -> NodeLayout {
        self.described().unwrap_or_default()
    }

    /// Returns the name that the plugin gives itself. All of its versions share it.
    pub(crate) fn described_name(&self) -> String {
        #[derive(Deserialize)]
        struct Field {
            name: String,
        }
        self.described()
            .map(|Field { name }| name)
            .unwrap_or_default()
    }

    /// Returns whether the recipe declares that it honours the grants of the one with this name.
    pub(crate) fn succeeds(&self, name: &str) -> bool {
        #[derive(Deserialize)]
        struct Field {
            succeeds: Vec<String>,
        }
        (self.described()).is_some_and(|Field { succeeds }| succeeds.iter().any(|it| it == name))
    }

    /// Returns the world that the description names. Descriptions that are older than policies name
    /// none: their components are recipes.
    pub(crate) fn world(&self) -> Option<String> {
        #[derive(Deserialize)]
        struct Field {
            world: String,
        }
        self.described().map(|Field { world }| world)
    }

    /// Returns whether the policy lists this column, written as `table.column`, as required or wanted.
    pub(crate) fn needs_column(&self, column: &str) -> bool {
        #[derive(Deserialize)]
        struct Field {
            #[serde(default)]
            needs: Vec<String>,
            /// A policy of an earlier release can have a field of its own with this name.
            #[serde(default)]
            wants: serde_json::Value,
        }
        (self.described()).is_some_and(|Field { needs, wants }| {
            let mut wants = wants.as_array().into_iter().flatten();
            needs.iter().any(|name| name == column) || wants.any(|name| name == column)
        })
    }

    /// Returns whether the recipe declares an optional event.
    pub(crate) fn handles_event(&self, event: &str) -> bool {
        #[derive(Deserialize)]
        struct Field {
            events: Vec<String>,
        }
        (self.described()).is_some_and(|Field { events }| events.iter().any(|name| name == event))
    }

    fn described<T: serde::de::DeserializeOwned>(&self) -> Option<T> {
        serde_json::from_str(&self.description).ok()
    }
}
