//! `folkmoot certificate` and `folkmoot cluster rotate-certificates`: new certificates.

use std::path::{Path, PathBuf};

use folkmoot_admin::certificates;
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
    let issued = certificates::issue(&authority, options.owner, &options.out)?;
    let (certificate, key) = (issued.certificate.display(), issued.key.display());
    out.print(&format!("Wrote {certificate} and {key}"), &issued)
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
