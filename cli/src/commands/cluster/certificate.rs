//! `folkmoot certificate` and `folkmoot cluster rotate-certificates`: new certificates.

use std::path::{Path, PathBuf};
use std::time::Duration;

use folkmoot_admin::certificates::{self, NewClient, Owner};
use folkmoot_admin::servers::Changed;
use folkmoot_client::{Context, ServerId};

use super::admin;
use super::args::Certificate;
use crate::args::Global;
use crate::connect;
use crate::failure::Failure;
use crate::ui::Output;

pub(crate) fn issue(global: &Global, options: &Certificate, out: Output) -> Result<(), Failure> {
    let authority = authority_directory(global, options.authority.clone())?;
    let issued = match options.owner {
        Owner::Client => {
            let new = NewClient {
                name: options.name.clone(),
                valid_for: options.valid_for.map(Duration::from_secs),
                endpoints: endpoints(global, &authority),
            };
            certificates::issue_client(&authority, &new, &options.out)?
        }
        Owner::Server(_) if options.name.is_some() || options.valid_for.is_some() => {
            let text = "--name and --valid-for apply only to clients: omit them for a server";
            return Err(Failure::configuration(text));
        }
        Owner::Server(server) => certificates::issue_server(&authority, server, &options.out)?,
    };
    let (certificate, key) = (issued.certificate.display(), issued.key.display());
    let mut lines = vec![format!("Wrote {certificate} and {key}")];
    let connect = |file: &PathBuf| format!("Connect with --context {}", file.display());
    lines.extend(issued.context.as_ref().map(connect));
    out.print_lines(lines, &issued)
}

/// Returns the addresses of the authority's cluster, if they are known. The default context comes
/// last, because it can belong to another cluster.
pub(crate) fn endpoints(global: &Global, authority: &Path) -> Vec<String> {
    if !global.endpoints.is_empty() {
        return global.endpoints.clone();
    }
    let beside = Some(authority.join("context.toml")).filter(|file| file.exists());
    let context = Context::load(global.context.clone().or(beside).as_deref());
    context.map(|context| context.endpoints).unwrap_or_default()
}

pub(crate) async fn rotate(
    global: &Global,
    authority: Option<PathBuf>,
    out: Output,
) -> Result<(), Failure> {
    let authority = authority_directory(global, authority)?;
    let renewed = admin(global)?.rotate_certificates(&authority).await?;
    let servers: Vec<_> = renewed.iter().map(ServerId::to_string).collect();
    let text = format!(
        "Renewed the certificates of these servers, which use them for new connections within \
         seconds: {}",
        servers.join(", ")
    );
    out.print(&text, &Changed::Renewed(renewed))
}

/// Returns the directory that `folkmoot init` created, in which the authority of the cluster is:
/// the one that the operator has `named`, or that of the context.
pub(super) fn authority_directory(
    global: &Global,
    named: Option<PathBuf>,
) -> Result<PathBuf, Failure> {
    if let Some(directory) = named {
        return Ok(directory);
    }
    let file = connect::context_file(global);
    let context = Context::load(file.as_deref())?;
    let directory = context.ca.parent().unwrap_or(Path::new("."));
    match directory.join("ca.key").exists() {
        true => Ok(directory.to_owned()),
        false => Err(Failure::configuration(format!(
            "{} does not contain ca.key, which is needed for new certificates: pass the directory \
             that `folkmoot init` created with --authority",
            directory.display()
        ))),
    }
}
