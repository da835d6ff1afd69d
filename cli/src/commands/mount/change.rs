//! The request and the report that `mount upgrade` and `mount rollback` share.

use std::collections::BTreeSet;

use folkmoot_client::{
    BudgetUse, Capability, ChangePlugin, Digest, ErrorKind, MountInfo, NodeChanges, PluginChanged,
    PluginInfo, Refusal, Replacement, Session, WriteError, Zxid,
};
use serde::Serialize;

use super::consequences::{Consequences, shares};
use crate::components::capabilities::{Amendment, listed, warn_of_missing};
use crate::components::{self, label};
use crate::failure::{Code, Failure};
use crate::ui::Output;

/// The options of a replacement.
#[derive(Clone, Debug)]
pub(super) struct How {
    pub verb: Verb,
    pub dry_run: bool,
    pub force: bool,
    pub no_way_back: bool,
    pub end_grants: bool,
    pub capabilities: Amendment,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verb {
    Upgrade,
    RollBack,
}

/// Replaces the plugin and the configuration of a mount, unless it has changed since it was read, and
/// prints the result.
pub(super) async fn replace(
    session: &Session,
    mount: &MountInfo,
    digest: Digest,
    config: String,
    how: How,
    out: Output,
) -> Result<(), Failure> {
    let path = &mount.path;
    let plugins = session.plugins().await?;
    let change = Change {
        from: with_digest(&plugins, mount.digest)?,
        to: with_digest(&plugins, digest)?,
    };
    let (noun, verb, done) = match how.verb {
        Verb::Upgrade => ("upgrade", "upgrade", "upgraded"),
        Verb::RollBack => ("rollback", "roll back", "rolled back"),
    };
    let undeclared = change.undeclared_way_back();
    if let Some(obstacle) = undeclared
        .as_ref()
        .filter(|_| !how.no_way_back && !how.dry_run)
    {
        let text = format!(
            "there is no way back from this {noun}, because {obstacle}: add --no-way-back to {verb} \
             anyway, or --dry-run to see what would change"
        );
        return Err(Code::NoWayBack.because(text));
    }
    let mut replacement = Replacement::new(digest)
        .if_version(mount.version)
        .force(how.force)
        .dry_run(how.dry_run);
    let configs = config_lines(&mount.config, &config);
    // The kernel keeps the exact bytes, even if they are not text.
    replacement.config = (config != mount.config).then_some(config);
    // A rollback is urgent, so it never waits for a trial.
    let request = ChangePlugin::new(path, replacement)
        .try_way_back(how.verb == Verb::Upgrade && !how.no_way_back)
        .end_grants(how.end_grants);
    let before = session.capabilities(mount.id).await?.allowed;
    let after = how.capabilities.applied_to(&before);
    let result = session
        .change_plugin(how.capabilities.add_to(request))
        .await;
    let mut result = result.map_err(|error| {
        let is_harmless = how.dry_run && error.outcome_is_unknown();
        let remark = is_harmless.then(|| "A dry run changes nothing, so repeat it.".to_owned());
        change.failure(error).and_all(remark)
    })?;
    result.obstacle = undeclared.or(result.obstacle);

    let title = match how.dry_run {
        true => format!("would {verb} {path}"),
        false => format!("{done} {path}"),
    };
    let mut lines = [change.lines(title), configs].concat();
    if after != before {
        lines.push(format!("  capabilities from {}", listed(&before)));
        lines.push(format!("  capabilities to   {}", listed(&after)));
    }
    how.capabilities.warn_of_mistakes(path, &before);
    warn_of_missing(path, change.to, &after);
    let document = change.document(path, &result, after, how.dry_run);
    if let Effect::Nodes(nodes) = document.effect {
        lines.push(format!(
            "  nodes: {} created, {} changed, {} deleted",
            nodes.created, nodes.changed, nodes.deleted
        ));
        if !document.budget.is_empty() {
            lines.push(format!("  budget: {}", shares(document.budget)));
        }
    }
    lines.extend(document.consequences.lines(how.end_grants));
    out.print_lines(lines, &document)
}

/// Returns a line for each configuration, if they differ.
fn config_lines(from: &str, to: &str) -> Vec<String> {
    if from == to {
        return Vec::new();
    }
    let lines = [("from", from), ("to  ", to)].map(|(which, config)| {
        let config = if config.is_empty() { "(empty)" } else { config };
        format!("  configuration {which} {config}")
    });
    lines.into()
}

/// The change of a mount from one plugin to another.
struct Change<'a> {
    from: &'a PluginInfo,
    to: &'a PluginInfo,
}

impl Change<'_> {
    /// Returns why the previous plugin cannot be mounted again, if the descriptions show that. After a return
    /// to an earlier state version it can, because it has migrated the nodes before.
    fn undeclared_way_back(&self) -> Option<String> {
        let before = self.from.state_version();
        let is_declared =
            self.to.state_version() <= before || self.to.migrates_back_to() == Some(before);
        let to = label(self.to);
        (!is_declared)
            .then(|| format!("{to} cannot convert its nodes back to state version {before}"))
    }

    fn document<'a>(
        &'a self,
        path: &'a str,
        result: &'a PluginChanged,
        capabilities: BTreeSet<Capability>,
        dry_run: bool,
    ) -> Upgraded<'a> {
        let [from, to] = [self.from, self.to].map(|plugin| Described {
            name: &plugin.name,
            version: plugin.version(),
            digest: plugin.digest,
            state_version: plugin.state_version(),
        });
        Upgraded {
            path,
            from,
            to,
            capabilities,
            way_back: result.obstacle.is_none(),
            effect: match dry_run {
                true => Effect::Nodes(result.replaced.nodes),
                false => Effect::Zxid(result.replaced.zxid),
            },
            budget: &result.replaced.budget,
            consequences: Consequences::new(self.from, self.to, result),
        }
    }

    /// Converts the error of the replacement, with advice if a migration has exceeded its budget.
    fn failure(&self, error: WriteError) -> Failure {
        let limits = [
            "too-large",
            "host-calls",
            "out-of-fuel",
            "timeout",
            "memory",
        ];
        let is_over_budget = matches!(
            &error,
            WriteError::Refused(Refusal::PluginFault { kind, .. }) if limits.contains(&kind.as_str())
        );
        let is_rejected = error.kind() == ErrorKind::Rejected;
        let failure = components::mounting::explain(error);
        if is_rejected {
            let to = label(self.to);
            return failure.and(format!(
                "The mount is unchanged, because a plugin has rejected the change to {to}. `folkmoot \
                 plugin logs` shows what it has logged."
            ));
        }
        let from = self.from.state_version();
        let to = self.to.state_version();
        if !is_over_budget || from == to {
            return failure;
        }
        failure.and(match to < from {
            true => format!(
                "The mount may have grown too large for one conversion back. Remove data that you can \
                 spare, and try again. Or correct the plugin, and upgrade to a version that keeps state \
                 version {from}, which needs no migration."
            ),
            false => "If the mount is too large for one migration, keep the state version, and convert \
                      each node when a call touches it: see \"Convert a large mount\" in \
                      docs/extend/plugins.md."
                .to_owned(),
        })
    }

    /// Returns the title, and a line for each plugin.
    fn lines(&self, title: String) -> Vec<String> {
        let plugins = [("from", self.from), ("to  ", self.to)].map(|(which, plugin)| {
            let label = label(plugin);
            let digest = plugin.digest.to_string();
            let state_version = plugin.state_version();
            format!("  {which} {label}, digest {digest:.12}, state version {state_version}")
        });
        [title].into_iter().chain(plugins).collect()
    }
}

pub(super) fn with_digest(plugins: &[PluginInfo], digest: Digest) -> Result<&PluginInfo, Failure> {
    components::with_digest(plugins, digest).ok_or_else(|| {
        let text = format!("the plugin {digest} was replaced or removed meanwhile: try again");
        Code::UnknownComponent.because(text)
    })
}

#[derive(Serialize)]
struct Upgraded<'a> {
    path: &'a str,
    from: Described<'a>,
    to: Described<'a>,
    /// Those of the mount after the change.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    capabilities: BTreeSet<Capability>,
    way_back: bool,
    #[serde(flatten)]
    effect: Effect,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    budget: &'a [BudgetUse],
    #[serde(flatten)]
    consequences: Consequences<'a>,
}

#[derive(Serialize)]
struct Described<'a> {
    name: &'a str,
    version: Option<String>,
    digest: Digest,
    state_version: u64,
}

/// The nodes that a dry run would change, or the transaction of the upgrade.
#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
enum Effect {
    Nodes(NodeChanges),
    Zxid(Zxid),
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn plugin(description: Value) -> PluginInfo {
        PluginInfo {
            digest: Digest::sha256(b""),
            name: "counter".to_owned(),
            size: 1,
            description: description.to_string(),
        }
    }

    #[test]
    fn only_a_later_state_version_can_have_no_way_back() {
        let one = plugin(json!({"version": "1", "state_version": 1}));
        let two = plugin(json!({"version": "2", "state_version": 2}));
        let both = plugin(json!({"version": "3", "state_version": 2, "migrates_back_to": 1}));
        let three = plugin(json!({"version": "4", "state_version": 3, "migrates_back_to": 2}));
        for (from, to, has_way_back) in [
            (&one, &one, true),
            (&one, &two, false),
            (&one, &both, true),
            (&one, &three, false),
            (&two, &both, true),
            (&two, &three, true),
            (&two, &one, true),
        ] {
            let obstacle = Change { from, to }.undeclared_way_back();
            assert_eq!(obstacle.is_none(), has_way_back, "{from:?} to {to:?}");
        }
    }

    #[test]
    fn a_rollback_that_does_not_fit_has_advice_of_its_own() {
        let [one, two] = [1, 2].map(|version| plugin(json!({"state_version": version})));
        let advice = |from, to| {
            let fault = Refusal::PluginFault {
                kind: "too-large".to_owned(),
                message: String::new(),
            };
            let failure = Change { from, to }.failure(WriteError::Refused(fault));
            failure.details.concat()
        };
        assert!(advice(&one, &two).contains("Convert a large mount"));
        assert!(advice(&two, &one).contains("keeps state version 2"));
    }
}
