//! The options that change the capabilities of a mount, and the warning about missing ones.

use std::collections::BTreeSet;

use folkmoot_client::{Capability, ChangePlugin, MountCapabilities, PluginInfo};

use crate::ui::note;

/// The kinds of capabilities that a recipe can declare, each with the options that allow it.
const KINDS: [(&str, &str); 3] = [
    ("revoke", "--allow revoke"),
    ("clock", "--allow clock"),
    ("outside", "--allow read:/PATH or --allow group:NAME"),
];

#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Amendment {
    /// Allow the recipe a capability: revoke, clock, read:/PATH or group:NAME. Can be repeated. The
    /// mount keeps the capabilities that it has.
    #[arg(long, value_name = "CAPABILITY")]
    allow: Vec<Capability>,
    /// Take a capability from the mount. Can be repeated.
    #[arg(long, value_name = "CAPABILITY")]
    withdraw: Vec<Capability>,
}

impl Amendment {
    /// Returns the amendment that restores a mount's previous capabilities.
    pub(crate) fn restoring(capabilities: &MountCapabilities) -> Self {
        let allowed = &capabilities.allowed;
        let previous = &capabilities.previous;
        Self {
            allow: previous.difference(allowed).cloned().collect(),
            withdraw: allowed.difference(previous).cloned().collect(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.allow.is_empty() && self.withdraw.is_empty()
    }

    pub(crate) fn add_to(&self, change: ChangePlugin) -> ChangePlugin {
        let change = self.allow.iter().fold(change, ChangePlugin::allow);
        self.withdraw.iter().fold(change, ChangePlugin::withdraw)
    }

    /// Returns the capabilities of a mount that has the `present` ones, after the amendment.
    pub(crate) fn applied_to(&self, present: &BTreeSet<Capability>) -> BTreeSet<Capability> {
        let all = present.iter().chain(&self.allow);
        let kept = all.filter(|it| !self.withdraw.contains(it));
        kept.cloned().collect()
    }

    /// Warns of a withdrawal that takes nothing away, because the operator has probably meant another one.
    pub(crate) fn warn_of_mistakes(&self, path: &str, present: &BTreeSet<Capability>) {
        for absent in self.withdraw.iter().filter(|it| !present.contains(it)) {
            note(format!(
                "warning: the mount at {path} has no capability {absent} to withdraw: it has {}",
                listed(present)
            ));
        }
    }
}

/// Returns capabilities as text for people.
pub(crate) fn listed(capabilities: &BTreeSet<Capability>) -> String {
    match capabilities.is_empty() {
        true => "none".to_owned(),
        false => Vec::from_iter(capabilities.iter().map(Capability::to_string)).join(", "),
    }
}

/// Warns of each capability that a recipe declares, and that its mount lacks.
pub(crate) fn warn_of_missing(path: &str, plugin: &PluginInfo, allowed: &BTreeSet<Capability>) {
    let declared = plugin.capabilities();
    for (kind, options) in KINDS {
        if declared.iter().any(|it| it == kind) && allowed.iter().all(|it| it.kind() != kind) {
            note(format!(
                "warning: the recipe needs the capability {kind}, which the mount at {path} lacks, so \
                 its calls and its waiting requests can fail with not-granted. If one of its events \
                 fails, all later ones wait, and a free lock can stay unused: mount it with {options}"
            ));
        }
    }
}
