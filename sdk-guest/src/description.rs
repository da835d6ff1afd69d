//! The description that a recipe gives of itself.

use serde::Serialize;
use serde_json::Value;

use crate::capabilities::Capability;

/// The name, version and operations of a recipe. The kernel reads it when the component is
/// installed.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Description {
    name: &'static str,
    version: &'static str,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    succeeds: Vec<&'static str>,
    pub(crate) state_version: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    migrates_back_to: Option<u64>,
    operations: Vec<OperationDescription>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    events: Vec<&'static str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    views: Vec<View>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    capabilities: Vec<&'static str>,
    #[serde(skip_serializing_if = "Value::is_null")]
    configuration: Value,
}

/// A table of nodes, for operators.
#[derive(Clone, Debug, PartialEq, Serialize)]
struct View {
    title: &'static str,
    nodes: &'static str,
}

/// An operation and its schemas.
#[derive(Clone, Debug, PartialEq, Serialize)]
struct OperationDescription {
    name: &'static str,
    summary: &'static str,
    #[serde(skip_serializing_if = "Value::is_null")]
    arguments: Value,
    #[serde(skip_serializing_if = "Value::is_null")]
    reply: Value,
    rejections: Vec<&'static str>,
    may_wait: bool,
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    grants: bool,
}

impl Description {
    /// Creates a description without operations, with state version 1.
    #[must_use]
    pub const fn new(name: &'static str, version: &'static str) -> Self {
        Self {
            name,
            version,
            succeeds: Vec::new(),
            state_version: 1,
            migrates_back_to: None,
            operations: Vec::new(),
            events: Vec::new(),
            views: Vec::new(),
            capabilities: Vec::new(),
            configuration: Value::Null,
        }
    }

    /// Declares that this recipe and the one called `name` honour each other's grants and waits. Either
    /// can then replace the other at a mount that is in use.
    #[must_use]
    pub fn succeeds(mut self, name: &'static str) -> Self {
        self.succeeds.push(name);
        self
    }

    /// Sets the version of the layout that the plugin's nodes have in the tree. Increase it with
    /// every incompatible layout, and implement
    /// [`Recipe::migrate`](crate::recipe::Recipe::migrate).
    #[must_use]
    pub const fn state_version(mut self, state_version: u64) -> Self {
        self.state_version = state_version;
        self
    }

    /// Declares that the plugin can convert its nodes back to this earlier state version. Implement
    /// [`Recipe::migrate_back`](crate::recipe::Recipe::migrate_back).
    #[must_use]
    pub const fn migrates_back_to(mut self, state_version: u64) -> Self {
        self.migrates_back_to = Some(state_version);
        self
    }

    /// Declares that the recipe handles [`Event::changed_nodes`](crate::event::Event::changed_nodes),
    /// as [`FairQueue::settle_after`](crate::fair_queue::FairQueue::settle_after) does. Without
    /// this, a client's write to the mount's nodes causes an
    /// [`Event::Resync`](crate::event::Event::Resync), which takes longer to handle.
    #[must_use]
    pub fn handles_changed_nodes(mut self) -> Self {
        self.events.push(crate::event::NODES_CHANGED);
        self
    }

    /// Declares that the recipe needs a capability. The commands then warn an operator who mounts it
    /// without allowing that.
    #[must_use]
    pub fn needs(mut self, capability: Capability) -> Self {
        self.capabilities.push(capability.name());
        self
    }

    /// Gives a directory of the mount a title and columns in `folkmoot mount show`. `nodes` is the
    /// directory, a slash, and the pattern of its nodes' names, such as
    /// `holders/{name}#{permits}-{number}`. Each pair of braces is a column, except `{number}`.
    #[must_use]
    pub fn view(mut self, title: &'static str, nodes: &'static str) -> Self {
        self.views.push(View { title, nodes });
        self
    }

    /// Sets the JSON Schema of the configuration. Servers refuse one that does not match it.
    #[must_use]
    pub fn configured_by(mut self, schema: Value) -> Self {
        self.configuration = schema;
        self
    }

    /// Adds an operation. The following methods describe the one that was added last.
    #[must_use]
    pub fn operation(mut self, name: &'static str, summary: &'static str) -> Self {
        self.operations.push(OperationDescription {
            name,
            summary,
            arguments: Value::Null,
            reply: Value::Null,
            rejections: Vec::new(),
            may_wait: false,
            grants: false,
        });
        self
    }

    /// Sets the JSON Schema of the operation's arguments.
    #[must_use]
    pub fn takes(mut self, schema: Value) -> Self {
        if let Some(operation) = self.operations.last_mut() {
            operation.arguments = schema;
        }
        self
    }

    /// Sets the JSON Schema of the operation's reply, whether it is immediate or follows a wait.
    #[must_use]
    pub fn replies(mut self, schema: Value) -> Self {
        if let Some(operation) = self.operations.last_mut() {
            operation.reply = schema;
        }
        self
    }

    /// Adds a code with which the operation can be rejected.
    #[must_use]
    pub fn rejects(mut self, code: &'static str) -> Self {
        if let Some(operation) = self.operations.last_mut() {
            operation.rejections.push(code);
        }
        self
    }

    /// Declares that the operation can answer with a wait.
    #[must_use]
    pub fn may_wait(mut self) -> Self {
        if let Some(operation) = self.operations.last_mut() {
            operation.may_wait = true;
        }
        self
    }

    /// Declares that the operation's reply is a [grant](crate::fair_queue::Grant), which `release` ends.
    #[must_use]
    pub fn grants(mut self) -> Self {
        if let Some(operation) = self.operations.last_mut() {
            operation.grants = true;
        }
        self
    }

    /// Returns the description as JSON.
    #[must_use]
    pub fn to_json(&self) -> String {
        // Strings, numbers and JSON values can always be serialised.
        serde_json::to_string(self).unwrap_or_default()
    }
}
