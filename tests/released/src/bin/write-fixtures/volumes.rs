//! The volumes of servers with `[auto]`.

use std::fs;
use std::path::Path;

use anyhow::Result;
use folkmoot_e2e::{Address, Cli};
use folkmoot_released::UNUSED;
use folkmoot_released::auto::Volumes;

use crate::await_level;

/// Writes the directory `auto`. The server of volume 1 has founded a cluster, and that of volume 2
/// still waits for one.
pub(crate) fn write(home: &Path) -> Result<()> {
    let [one, two, three] = [(); 3].map(|()| Address::free());
    let servers = format!("1={one},2={two},3={three}");
    Cli::at_home(home).run_ok(&["init", "--servers", &servers, "--out", "auto"]);
    // Only the certificates of two servers remain.
    let directory = home.join("auto");
    fs::remove_dir_all(directory.join("server-3"))?;
    fs::remove_file(directory.join("bootstrap.json"))?;
    for server in ["server-1", "server-2"] {
        for file in ["bootstrap.json", "ca.pem", "server.toml"] {
            fs::remove_file(directory.join(server).join(file))?;
        }
    }
    let shared = "tls.ca = \"ca.pem\"\nlog.segment_bytes = \"8MiB\"\n";
    fs::write(directory.join("server.toml"), shared)?;

    let volumes = Volumes::in_home(home);
    let waiting = volumes.start(2, two, two, &[one, two, three]);
    waiting.note("its wait", |line| line.contains("has no cluster yet"));
    waiting.kill();

    let founder = volumes.start(1, one, one, &[one]);
    founder.note("its start", |line| line.contains("serves clients"));
    let cli = volumes.cli(one);
    await_level(&cli);
    cli.run_ok(&["create", "/kept", "value"]);
    cli.run_ok(&["cluster", "move", "1", &UNUSED.to_string()]);
    founder.kill();
    Ok(())
}
