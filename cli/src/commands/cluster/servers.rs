//! `folkmoot cluster add | replace | retire` and `folkmoot rebuild`: the servers of a running cluster.

use std::time::Duration;

use folkmoot_admin::servers::{Changed, NewServer};
use folkmoot_client::{Context, ServerId};
use folkmoot_proto::bootstrap::Bootstrap;
use folkmoot_proto::cluster::Amendment;
use folkmoot_proto::expected::Service;
use folkmoot_server::set_data_aside;

use super::certificate::{authority_directory, explain_denial};
use super::{admin, args};
use crate::args::Global;
use crate::commands::server;
use crate::commands::server::config::ConfigFile;
use crate::connect;
use crate::failure::{CONFIGURATION, Failure, not_started};
use crate::ui::{Output, note};

/// Adds a server to the cluster, and writes its join token.
pub(crate) async fn add(
    global: &Global,
    options: args::AddServer,
    replaces: Option<ServerId>,
    out: Output,
) -> Result<(), Failure> {
    let authority = authority_directory(global, options.authority)?;
    if let Some(file) = options.out.as_ref().filter(|file| file.exists()) {
        let text = format!("{} exists already: choose another file", file.display());
        return Err(Failure::configuration(text));
    }
    let context = connect::context_file(global);
    let ca = Context::load(context.as_deref()).ok().map(|own| own.ca);
    let new = NewServer {
        addresses: options.address,
        observer: options.observer,
        replaces,
        segment_bytes: options.segment_bytes,
        valid_for: Duration::from_secs(options.valid_for),
        authority,
        beside_bootstrap: Vec::from_iter([context, global.ca.clone(), ca].into_iter().flatten()),
    };
    let token = admin(global)?.add_server(&new).await?;
    let server = token.server;
    let default = || format!("server-{server}.join").into();
    let file = options.out.unwrap_or_else(default);
    token.save(&file)?;
    let shown = file.display();
    let time = match new.valid_for.as_secs() {
        seconds @ ..120 => format!("{seconds} s"),
        seconds => format!("{} minutes", seconds / 60),
    };
    let lines = [
        &format!(
            "Added server {server}. Copy {shown} to its machine, and run there within {time}:"
        ),
        &format!("  folkmoot join {shown}"),
        "The token works once. Keep it secret until then: its holder can become this server.",
    ];
    out.print_lines(lines, &Changed::Added { server, file })
}

#[derive(serde::Serialize)]
struct Retired {
    retired: Service,
}

/// Accepts the loss of a service.
pub(crate) async fn retire(global: &Global, service: Service, out: Output) -> Result<(), Failure> {
    admin(global)?.amend(Amendment::Retire(service)).await?;
    let name = service.name();
    let text = format!("The cluster no longer expects {name} from servers without that setting.");
    out.print(&text, &Retired { retired: service })
}

/// Starts a server with an empty data directory, if the cluster works without its data.
pub(crate) async fn rebuild(
    global: &Global,
    file: &ConfigFile,
    only_files: bool,
) -> Result<(), Failure> {
    let config = file.read_used()?;
    let bytes = config
        .read_bootstrap()
        .map_err(|error| Failure::file(&config.bootstrap, &error))?;
    let bootstrap = Bootstrap::from_bytes(&bytes);
    let own = bootstrap.map_err(Failure::configuration)?.cluster;
    let checked = admin(global)?.check_rebuild(own, config.id).await;
    checked.map_err(|failure| explain_denial(failure, true))?;
    let aside = set_data_aside(&config.data)
        .map_err(|error| not_started(error).with_exit(CONFIGURATION))?;
    note(format!(
        "Moved the former data to {}. Delete it once the server votes again.",
        aside.display()
    ));
    match only_files {
        true => Ok(()),
        false => server::run(file, Vec::new()).await,
    }
}
