//! `folkmoot mount upgrade`.

use std::path::Path;

use folkmoot_client::{
    BudgetUse, Digest, ErrorKind, MountInfo, NodeChanges, PluginInfo, Refusal, Replaced,
    Replacement, Session, WriteError, Zxid,
};
use serde::Serialize;

use crate::components;
use crate::components::standard::{self, Standard};
use crate::components::{find_or_install, label, read, remove_unless_in};
use crate::failure::{Code, Failure};
use crate::ui::{Output, progress};

#[derive(Debug, clap::Args)]
pub(crate) struct Upgrade {
    /// Path of the mount.
    path: String,
    /// The new plugin: a file, which is installed under the name of the present plugin, or a
    /// standard or installed plugin as NAME, NAME@VERSION, or the first digits of its digest.
    plugin: String,
    /// Take the standard plugin of this name from this binary, even if the cluster has another
    /// plugin of that name, such as the one of an earlier release.
    #[arg(long)]
    standard: bool,
    /// Check the upgrade and print what it would change. Nothing changes.
    #[arg(long)]
    dry_run: bool,
    /// Upgrade even if the new plugin cannot convert its nodes back for the present one.
    #[arg(long)]
    no_way_back: bool,
    /// Accept an unrelated recipe although the mount has holders or waiters.
    #[arg(long)]
    force: bool,
}

/// The options of a replacement.
#[derive(Clone, Copy, Debug)]
pub(super) struct How {
    pub verb: Verb,
    pub dry_run: bool,
    pub force: bool,
    pub no_way_back: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Verb {
    Upgrade,
    RollBack,
}

pub(crate) async fn upgrade(
    session: &Session,
    arguments: Upgrade,
    out: Output,
) -> Result<(), Failure> {
    let path = &arguments.path;
    let mut mounts = session.mounts().await?.into_iter();
    let Some(mount) = mounts.find(|mount| mount.path == *path) else {
        let mount = path.clone();
        let text = match standard::mount_of(path) == Some(path) {
            true => Refusal::UnknownMount { mount }.to_string(),
            false => format!("nothing is mounted at {path}: see `folkmoot mount list`"),
        };
        return Err(Code::UnknownMount.because(text));
    };
    let installed = session.plugins().await?;
    let present = with_digest(&installed, mount.digest)?;
    let file = Path::new(&arguments.plugin);
    let digest = if arguments.standard {
        let plugin = Standard::required(&arguments.plugin)?;
        progress::install(session, plugin.component, plugin.name).await?
    } else if file.is_file() {
        install_beside(session, &read(file)?, &installed, present).await?
    } else {
        find_or_install(session, &arguments.plugin).await?
    };
    let how = How {
        verb: Verb::Upgrade,
        dry_run: arguments.dry_run,
        force: arguments.force,
        no_way_back: arguments.no_way_back,
    };
    let result = replace(session, &mount, digest, mount.config.clone(), how, out).await;
    // A refused stranger would stay installed under the name of the present plugin.
    let is_stranger =
        matches!(&result, Err(failure) if failure.code.name() == ErrorKind::MountInUse.code());
    if arguments.dry_run || is_stranger {
        remove_unless_in(&installed, session, digest).await;
    }
    result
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
    let (path, plugins) = (&mount.path, session.plugins().await?);
    let change = Change {
        from: with_digest(&plugins, mount.digest)?,
        to: with_digest(&plugins, digest)?,
    };
    let (noun, verb, done) = match how.verb {
        Verb::Upgrade => ("upgrade", "upgrade", "upgraded"),
        Verb::RollBack => ("rollback", "roll back", "rolled back"),
    };
    if !change.has_way_back() && !how.no_way_back && !how.dry_run {
        let text = format!(
            "there is no way back from this {noun}, because {}: add --no-way-back to {verb} \
             anyway, or --dry-run to see what would change",
            change.obstacle()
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
    let replaced = session.replace_plugin(path, replacement).await;
    let Replaced {
        zxid,
        nodes,
        budget,
        ..
    } = replaced.map_err(|error| change.failure(error))?;
    if !how.dry_run {
        let document = change.document(path, Effect::Zxid(zxid), budget);
        let lines = [change.lines(format!("{done} {path}")), configs].concat();
        return out.print_lines(lines, &document);
    }
    let (created, changed, deleted) = (nodes.created, nodes.changed, nodes.deleted);
    let mut lines = change.lines(format!("would {verb} {path}"));
    lines.extend(configs);
    lines.push(format!(
        "  nodes: {created} created, {changed} changed, {deleted} deleted"
    ));
    if !budget.is_empty() {
        let parts = budget.iter().map(|it| {
            let percent = it.used.saturating_mul(100) / it.limit.max(1);
            format!("{percent} % of {}", it.measure)
        });
        lines.push(format!("  budget: {}", Vec::from_iter(parts).join(", ")));
    }
    if !change.has_way_back() {
        lines.push(format!("  no way back: {}", change.obstacle()));
    }
    out.print_lines(lines, &change.document(path, Effect::Nodes(nodes), budget))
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

/// Installs a component under the first name of the present one that this identity manages.
async fn install_beside(
    session: &Session,
    component: &[u8],
    installed: &[PluginInfo],
    present: &PluginInfo,
) -> Result<Digest, Failure> {
    let mut result = progress::install(session, component, &present.name).await;
    for other in components::names_of(installed, present.digest)
        .iter()
        .skip(1)
    {
        if matches!(&result, Err(failure) if failure.code == Code::AccessDenied) {
            result = progress::install(session, component, &other.name).await;
        }
    }
    result
}

/// The change of a mount from one plugin to another.
struct Change<'a> {
    from: &'a PluginInfo,
    to: &'a PluginInfo,
}

impl Change<'_> {
    /// Returns whether the previous plugin can be mounted again. After a return to an earlier state
    /// version it can, because it has migrated the nodes before.
    fn has_way_back(&self) -> bool {
        let before = self.from.state_version();
        self.to.state_version() <= before || self.to.migrates_back_to() == Some(before)
    }

    fn document<'a>(
        &'a self,
        path: &'a str,
        effect: Effect,
        budget: Vec<BudgetUse>,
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
            way_back: self.has_way_back(),
            effect,
            budget,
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
        let failure = Failure::from(error);
        if !is_over_budget || self.from.state_version() == self.to.state_version() {
            return failure;
        }
        failure.and(
            "If the mount is too large for one migration, keep the state version, and convert each \
             node when a call touches it: see \"Convert a large mount\" in docs/extend/plugins.md.",
        )
    }

    /// Returns why there is no way back.
    fn obstacle(&self) -> String {
        let (to, before) = (label(self.to), self.from.state_version());
        format!("{to} cannot convert its nodes back to state version {before}")
    }

    /// Returns the title, and a line for each plugin.
    fn lines(&self, title: String) -> Vec<String> {
        let plugins = [("from", self.from), ("to  ", self.to)].map(|(which, plugin)| {
            let (label, digest) = (label(plugin), plugin.digest.to_string());
            let state_version = plugin.state_version();
            format!("  {which} {label}, digest {digest:.12}, state version {state_version}")
        });
        [title].into_iter().chain(plugins).collect()
    }
}

fn with_digest(plugins: &[PluginInfo], digest: Digest) -> Result<&PluginInfo, Failure> {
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
    way_back: bool,
    #[serde(flatten)]
    effect: Effect,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    budget: Vec<BudgetUse>,
}

#[derive(Serialize)]
struct Described<'a> {
    name: &'a str,
    version: Option<String>,
    digest: Digest,
    state_version: u64,
}

/// The nodes that a dry run would change, or the transaction of the upgrade.
#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum Effect {
    Nodes(NodeChanges),
    Zxid(Zxid),
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_a_later_state_version_can_have_no_way_back() {
        let plugin = |description: Value| PluginInfo {
            digest: Digest::sha256(b""),
            name: "counter".to_owned(),
            size: 1,
            description: description.to_string(),
        };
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
            let change = Change { from, to };
            assert_eq!(change.has_way_back(), has_way_back, "{from:?} to {to:?}");
        }
    }
}
