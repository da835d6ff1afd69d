//! `folkmoot plugin dev`: builds a plugin and replaces it in a local cluster after every change.

use clap::Args;
use folkmoot_client::{Digest, MapView, PartitionMap, PluginInfo, PolicyConfig, Session};
use folkmoot_core::policy::PolicyWorld;

use super::component::{self, Component};
use super::sources::Sources;
use crate::args::{self, Global};
use crate::commands::partition;
use crate::commands::server::dev;
use crate::components::{mount_at, remove, with_digest};
use crate::connect::{Interrupts, with_session};
use crate::failure::{Code, Failure};
use crate::ui::{note, progress};

#[derive(Debug, Args)]
pub(crate) struct Dev {
    #[command(flatten)]
    project: super::Directory,
    /// Path at which to mount a recipe. [default: / and the name of the plugin]
    #[arg(long, value_name = "PATH")]
    at: Option<String>,
    /// Configuration of the plugin. [default: that of the existing mount, or empty]
    #[arg(long, value_parser = args::plugin_text)]
    config: Option<String>,
    #[command(flatten, next_help_heading = "Options of the server, if none runs")]
    server: dev::Dev,
}

pub(super) async fn run(global: &Global, arguments: &Dev) -> Result<(), Failure> {
    super::Language::detect(&arguments.project.directory)?;
    let chosen = global.context.is_some() || !global.endpoints.is_empty();
    if chosen || dev::is_running() {
        note("The server's own output shows what the plugin logs.");
        return tokio::select! {
            never = replace_after_changes(global, arguments) => never,
            () = crate::connect::interrupt() => Ok(()),
        };
    }
    dev::serve(&arguments.server, async |context| {
        let global = Global {
            context: Some(context),
            ..global.clone()
        };
        replace_after_changes(&global, arguments).await
    })
    .await
}

/// Builds and installs the plugin, now and after every change. Errors are printed, because the next
/// change can repair them.
async fn replace_after_changes(global: &Global, arguments: &Dev) -> Result<(), Failure> {
    let mut sources = Sources::watch(&arguments.project.directory);
    loop {
        if let Err(failure) = replace(global, arguments).await {
            crate::failure::report(&failure, args::Format::Text);
        }
        note("Waiting for changes. Press Ctrl-C to stop.");
        sources.changed().await;
    }
}

async fn replace(global: &Global, arguments: &Dev) -> Result<(), Failure> {
    let directory = arguments.project.directory.clone();
    let built = tokio::task::spawn_blocking(move || component::build(&directory)).await;
    let component = built.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()))?;
    // A session for each change, because a session can expire while the machine is asleep.
    let body = async |session: &_| install(session, &component, arguments).await;
    with_session(global, Interrupts::HandledByCommand, body).await
}

/// Installs the component, and puts it in the place of the former one.
async fn install(session: &Session, component: &Component, arguments: &Dev) -> Result<(), Failure> {
    let Component { name, bytes, .. } = component;
    let digest = progress::install(session, bytes, name).await?;
    let plugins = session.plugins().await?;
    let Some(plugin) = with_digest(&plugins, digest) else {
        let text = format!("{name} was removed by somebody else");
        return Err(Code::UnknownComponent.because(text));
    };
    let namesakes = plugins.iter().filter(|other| other.name == *name);
    let digests = namesakes.map(|other| other.digest);
    let former: Vec<_> = digests.filter(|other| *other != digest).collect();
    let place = match PolicyWorld::from_name(&plugin.world()) {
        None => mount(session, plugin, arguments).await?,
        Some(PolicyWorld::Rebalancer) => use_in_maps(session, plugin, &former, arguments).await?,
        Some(PolicyWorld::FailureDetector) => {
            use_as_detector(session, plugin, &former, arguments).await?
        }
    };
    for digest in former {
        // It remains if something else uses it.
        let _ = remove(session, &plugins, digest, name).await;
    }
    let version = plugin.version().unwrap_or_default();
    let size = bytes.len().div_ceil(1000);
    note(format!("{name} {version} ({size} kB) {place}"));
    Ok(())
}

async fn mount(session: &Session, plugin: &PluginInfo, arguments: &Dev) -> Result<String, Failure> {
    let path = match &arguments.at {
        Some(path) => path.clone(),
        None => format!("/{}", plugin.name),
    };
    mount_at(session, &path, plugin.digest, arguments.config.clone()).await?;
    Ok(format!(
        "is mounted at {path}: call it with `folkmoot call {path} OPERATION ARGUMENTS`"
    ))
}

/// Chooses a rebalancer for the partition maps that use a former version.
async fn use_in_maps(
    session: &Session,
    plugin: &PluginInfo,
    former: &[Digest],
    arguments: &Dev,
) -> Result<String, Failure> {
    let mut users = Vec::new();
    for MapView {
        group, mut config, ..
    } in partition::maps(session).await?
    {
        let Some(policy) = &mut config.policy else {
            continue;
        };
        if policy.digest == plugin.digest || former.contains(&policy.digest) {
            *policy = choice(plugin.digest, &policy.configuration, arguments);
            session.check_policy(policy.clone()).await?;
            PartitionMap::new(session, &group).configure(config).await?;
            users.push(group);
        }
    }
    Ok(match users.as_slice() {
        [] => {
            format!(
                "is installed: use it with `folkmoot partition create GROUP --policy {}`",
                plugin.name
            )
        }
        users => format!("plans the partitions of {}", users.join(", ")),
    })
}

/// Chooses a failure detector for the groups that use a former version.
async fn use_as_detector(
    session: &Session,
    plugin: &PluginInfo,
    former: &[Digest],
    arguments: &Dev,
) -> Result<String, Failure> {
    let mut users = Vec::new();
    for detector in session.detectors().await? {
        if detector.digest == plugin.digest || former.contains(&detector.digest) {
            let choice = choice(plugin.digest, &detector.configuration, arguments);
            session.set_detector(&detector.group, Some(choice)).await?;
            users.push(match detector.group.as_str() {
                "" => "all other groups".to_owned(),
                group => group.to_owned(),
            });
        }
    }
    Ok(match users.as_slice() {
        [] => format!(
            "is installed: use it with `folkmoot detector set GROUP {}`",
            plugin.name
        ),
        users => format!("watches {}", users.join(", ")),
    })
}

fn choice(digest: Digest, present: &str, arguments: &Dev) -> PolicyConfig {
    PolicyConfig {
        digest,
        configuration: arguments.config.as_deref().unwrap_or(present).to_owned(),
    }
}
