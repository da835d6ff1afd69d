//! `folkmoot certificate` and `folkmoot cluster rotate-certificates`: new certificates.

use std::path::{Path, PathBuf};

use folkmoot_admin::certificates::{self, Issued, NewClient, Owner};
use folkmoot_admin::servers::Changed;
use folkmoot_client::{ConfigError, Context, ServerId};
use folkmoot_core::audit::time_text;
use folkmoot_proto::WallTime;

use super::admin;
use super::args::{Certificate, CertificateCommand};
use crate::args::{Global, Lifetime};
use crate::connect;
use crate::failure::{Code, Failure};
use crate::ui::{Output, note};

#[derive(serde::Serialize)]
struct Written {
    #[serde(flatten)]
    issued: Issued,
    expires_ms: WallTime,
}

pub(crate) fn run(global: &Global, options: &Certificate, out: Output) -> Result<(), Failure> {
    let authority = authority_directory(global, options.authority.clone())?;
    let (owner, directory) = match (&options.command, options.owner, &options.out) {
        (None, Some(owner), Some(directory)) => (owner, directory),
        (Some(CertificateCommand::List), None, None)
            if options.name.is_none() && options.valid_for.is_none() =>
        {
            return list(&authority, out);
        }
        _ => {
            return Err(Failure::configuration(
                "`list` takes only --authority: omit the rest",
            ));
        }
    };
    let issued = match owner {
        Owner::Client => {
            let new = NewClient {
                name: options.name.clone(),
                valid_for: options.valid_for.map(|lifetime| lifetime.time),
                endpoints: match endpoints(global, &authority) {
                    Err(failure) if options.name.is_none() => {
                        note(format!("warning: no context file is written: {failure}"));
                        Vec::new()
                    }
                    endpoints => endpoints?,
                },
            };
            certificates::issue_client_with_notes(&authority, &new, directory, &note)?
        }
        Owner::Server(_) if options.name.is_some() || options.valid_for.is_some() => {
            let text = "--name and --valid-for apply only to clients: omit them for a server";
            return Err(Failure::configuration(text));
        }
        Owner::Server(server) => {
            certificates::issue_server_with_notes(&authority, server, directory, &note)?
        }
    };
    let (certificate, key) = (issued.certificate.display(), issued.key.display());
    let mut lines = vec![format!("Wrote {certificate} and {key}")];
    let expires_ms = issued.expires()?;
    lines.push(format!("It expires at {}", time_text(expires_ms)));
    let connect = |file: &PathBuf| format!("Connect with --context {}", file.display());
    lines.extend(issued.context.as_ref().map(connect));
    let warning = options.valid_for.and_then(Lifetime::warning);
    warning.into_iter().for_each(note);
    out.print_lines(lines, &Written { issued, expires_ms })
}

fn list(authority: &Path, out: Output) -> Result<(), Failure> {
    let all = folkmoot_admin::issued::list(authority, &note)?;
    out.list(["IDENTITY", "KEY", "ISSUED", "EXPIRES"], &all, |it| {
        [
            it.identity.clone(),
            it.key.to_string(),
            time_text(it.issued_ms),
            time_text(it.expires_ms),
        ]
    })
}

/// Returns the addresses of the authority's cluster, if they are known. The default context comes
/// last, because it can belong to another cluster.
fn endpoints(global: &Global, authority: &Path) -> Result<Vec<String>, Failure> {
    if !global.endpoints.is_empty() {
        return Ok(global.endpoints.clone());
    }
    let beside = Some(authority.join("context.toml")).filter(|file| file.exists());
    match Context::load(global.context.clone().or(beside).as_deref()) {
        Err(ConfigError::NoContext { .. }) => Ok(Vec::new()),
        context => Ok(context?.endpoints),
    }
}

/// Returns the options with which a command acts as `root`, if the operator has named an authority.
/// Fails for a broken context, which can name another cluster than the authority's.
pub(crate) fn as_root(global: &Global, authority: Option<&Path>) -> Result<Global, Failure> {
    if let Some(authority) = authority
        && endpoints(global, authority)?.is_empty()
        && let Some(context) = &global.context
    {
        return Err(Failure::configuration(format!(
            "{} has no endpoints: add them, or pass --endpoints",
            context.display()
        )));
    }
    as_root_despite_context(global, authority)
}

/// Like [`as_root`], but only warns of a broken context, because scripts with `auth` can rely on that.
pub(crate) fn as_root_despite_context(
    global: &Global,
    authority: Option<&Path>,
) -> Result<Global, Failure> {
    let mut chosen = global.clone();
    if let Some(authority) = authority {
        let endpoints = match endpoints(global, authority) {
            // The authority's own context serves instead, or gives its own error.
            Err(failure) if authority.join("context.toml").exists() => {
                note(format!(
                    "warning: the context is ignored, and the command acts on the cluster of {}: {failure}",
                    authority.display()
                ));
                Vec::new()
            }
            endpoints => endpoints?,
        };
        chosen.root = Some(certificates::root_config_with_notes(
            authority, endpoints, &note,
        )?);
        // Changes of the servers rewrite the context, and the default one can be another cluster's.
        let beside = Some(authority.join("context.toml")).filter(|file| file.exists());
        chosen.context = chosen.context.or(beside);
    }
    Ok(chosen)
}

/// Adds the remedy if the identity of an operator's command lacks a permission.
pub(crate) fn explain_denial(failure: Failure, can_be_root: bool) -> Failure {
    let remedy = match can_be_root {
        true => "Pass an administrator's --context, or the directory with ca.key as --authority",
        false => "Pass an administrator's --context: here, --authority only signs certificates",
    };
    match failure.code == Code::AccessDenied {
        true => failure.and(remedy),
        false => failure,
    }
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
pub(crate) fn authority_directory(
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
