//! `folkmoot plugin dev`: builds a plugin and replaces it in a local cluster after every change.

use std::path::Path;

use clap::Args;
use folkmoot_client::{
    ClientConfig, Context, ContextChoice, Digest, MapView, PartitionMap, PluginInfo, PolicyConfig,
    Session,
};
use folkmoot_core::policy::PolicyWorld;

use super::component::{self, Component};
use super::drafts::Drafts;
use super::sources::Sources;
use crate::args::{self, Global};
use crate::commands::partition;
use crate::commands::server::dev;
use crate::components::capabilities::Amendment;
use crate::components::mounting::Place;
use crate::components::{latest, with_digest};
use crate::connect::{self, Interrupts, with_session_of};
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
    #[command(flatten)]
    capabilities: Amendment,
    #[command(flatten, next_help_heading = "Options of the server, if none runs")]
    server: dev::Dev,
}

pub(super) async fn run(global: &Global, arguments: &Dev) -> Result<(), Failure> {
    super::Language::detect(&arguments.project.directory)?;
    let in_development = async |context: &Path| {
        let config = development(global, context)?;
        let (endpoints, file) = (config.endpoints.join(","), context.display());
        note(format!(
            "Using the development cluster at {endpoints}, from {file}."
        ));
        let is_other = global.context.as_deref().is_some_and(|it| it != context);
        if is_other || !global.endpoints.is_empty() {
            note("The cluster in the environment is ignored: to use it, pass --context.");
        }
        let drafts = Drafts::remembered(&arguments.project.directory, &config);
        Box::pin(replace_after_changes(global, &config, drafts, arguments)).await
    };
    if let Some(config) = named(global)? {
        let endpoints = config.endpoints.join(",");
        note(format!(
            "Using the cluster at {endpoints}, from the command line."
        ));
        let work = replace_after_changes(global, &config, Drafts::default(), arguments);
        return beside_server(Box::pin(work)).await;
    }
    match dev::running(global.context.clone(), &arguments.server) {
        Some(context) => beside_server(in_development(&context)).await,
        None => {
            dev::serve(&arguments.server, async |context| {
                in_development(&context).await
            })
            .await
        }
    }
}

/// Returns the cluster that the command line names.
fn named(global: &Global) -> Result<Option<ClientConfig>, Failure> {
    let typed = &global.typed;
    if typed.context.is_none() && typed.endpoints.is_empty() {
        return Ok(None);
    }
    if typed.endpoints == global.endpoints {
        return connect::config(global).map(Some);
    }
    // The servers in the environment would take the place of those in the named file.
    Ok(Some(connect::with_timeouts(
        global,
        typed.clone().resolve()?,
    )))
}

/// Returns the cluster of a context file, whichever servers and credentials the environment has.
fn development(global: &Global, file: &Path) -> Result<ClientConfig, Failure> {
    let (context, typed) = (Context::load(Some(file))?, global.typed.clone());
    let choice = ContextChoice {
        endpoints: context.endpoints,
        context: Some(file.to_owned()),
        ca: Some(context.ca),
        certificate: typed.certificate.or(Some(context.certificate)),
        key: typed.key.or(Some(context.key)),
    };
    Ok(connect::with_timeouts(global, choice.resolve()?))
}

/// Works with the server of another process, until this one is interrupted.
async fn beside_server(work: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    note("`folkmoot plugin logs` shows what the plugin logs.");
    tokio::select! {
        never = work => never,
        () = connect::interrupt() => Ok(()),
    }
}

/// Builds and installs the plugin, now and after every change. Errors are printed, because the next
/// change can repair them.
async fn replace_after_changes(
    global: &Global,
    config: &ClientConfig,
    mut drafts: Drafts,
    arguments: &Dev,
) -> Result<(), Failure> {
    let mut sources = Sources::watch(&arguments.project.directory);
    loop {
        if let Err(failure) = replace(global, config, &mut drafts, arguments).await {
            crate::failure::report(&failure, args::Format::Text);
        }
        note("Waiting for changes. Press Ctrl-C to stop.");
        sources.changed().await;
    }
}

async fn replace(
    global: &Global,
    config: &ClientConfig,
    drafts: &mut Drafts,
    arguments: &Dev,
) -> Result<(), Failure> {
    let directory = arguments.project.directory.clone();
    let built = tokio::task::spawn_blocking(move || component::build(&directory)).await;
    let component = built.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()))?;
    // A session for each change, because a session can expire while the machine is asleep.
    let body = async |session: &_| install(session, &component, drafts, arguments).await;
    with_session_of(global, config.clone(), Interrupts::HandledByCommand, body).await
}

/// Installs the component, and puts it in the place of the former one.
async fn install(
    session: &Session,
    component: &Component,
    drafts: &mut Drafts,
    arguments: &Dev,
) -> Result<(), Failure> {
    let Component { name, bytes, .. } = component;
    let before = session.plugins().await?;
    let digest = progress::install(session, bytes, name).await?;
    drafts.record(&before, digest)?;
    let plugins = session.plugins().await?;
    let Some(plugin) = with_digest(&plugins, digest) else {
        let text = format!("{name} was removed by somebody else");
        return Err(Code::UnknownComponent.because(text));
    };
    // An undone edit returns to an installed build, for which the name must stand again.
    if latest(&plugins, plugin) != digest {
        session.reinstall(digest, name).await?;
    }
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
    drafts.remove(session, &plugins, &former, name).await?;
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
    let place = Place::read(session, &path).await?;
    let config = arguments.config.clone();
    place
        .mount(
            session,
            plugin.digest,
            config,
            &arguments.capabilities,
            false,
        )
        .await?;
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
