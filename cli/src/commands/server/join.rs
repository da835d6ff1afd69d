//! `folkmoot join`: exchanges a token for the directory of a new server, and starts the server.

use std::fs;
use std::path::PathBuf;

use folkmoot_admin::join::Token;

use crate::args::Global;
use crate::commands::server;
use crate::connect;
use crate::failure::Failure;
use crate::ui::note;

#[derive(Debug, clap::Args)]
pub(crate) struct JoinCluster {
    /// Join token that `cluster add` or `cluster replace` has written. It works once.
    file: PathBuf,
    /// Directory to create for the server. [default: server-ID]
    #[arg(long, value_name = "DIR")]
    directory: Option<PathBuf>,
    /// Write the files, and do not start the server.
    #[arg(long)]
    only_files: bool,
}

pub(crate) async fn run(global: &Global, options: JoinCluster) -> Result<(), Failure> {
    let token = Token::load(&options.file)?;
    let server = token.server;
    let default = || format!("server-{server}").into();
    let directory = options.directory.unwrap_or_else(default);
    let mut client = connect::with_timeouts(global, token.client_config());
    if !global.endpoints.is_empty() {
        client.endpoints = global.endpoints.clone();
    }
    token.join(client, &directory).await?;
    if let Err(error) = fs::remove_file(&options.file) {
        let file = options.file.display();
        note(format!(
            "cannot delete {file} ({error}): delete it yourself"
        ));
    }
    let config = directory.join("server.toml");
    note(format!(
        "Wrote the files of server {server} to {}. From now on, start it with",
        directory.display()
    ));
    note(format!("  folkmoot server --config {}", config.display()));
    match options.only_files {
        true => Ok(()),
        false => server::run(&server::config::ConfigFile::at(&config), Vec::new()).await,
    }
}
