//! The first access document of an upgraded cluster.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};

use crate::Version;

/// The roles: the shared certificate may do only what the load needs.
const DOCUMENT: &str = r#"
[role.admin]
members = ["ops"]
manage = ["*"]

[role.load]
members = ["client"]
write = ["/writes", "/library", "/a", "/b", "/c", "/d", "/e"]
call = ["/locks", "/counter"]
"#;
const APPLY: [&str; 3] = ["auth", "apply", "cluster/access.toml"];

/// Checks that the document is refused while server 3 has the release.
pub(crate) fn check_refused(new: &Version, folder: &Path) -> Result<()> {
    fs::write(folder.join("access.toml"), DOCUMENT)?;
    expect_failure(new, &APPLY, "server 3 at")
}

/// Applies the document, which must cut off no session.
pub(crate) fn apply(new: &Version) -> Result<()> {
    new.ask(&["certificate", "client", "--name", "ops", "--out", "ops"])?;
    let ran = new.ask(&[&APPLY[..], &["--authority", "cluster"]].concat())?;
    let is_harmless = ran.json().get("cut").is_some_and(|cut| cut == 0);
    ensure!(is_harmless, "sessions are cut off: {ran}");
    Ok(())
}

/// Checks that the rights hold for both programs, also against a holder from before the upgrade.
pub(crate) fn check(versions: [&Version; 2]) -> Result<()> {
    for version in versions {
        for (command, needed) in [
            (["delete", "/locks/holders/old"], "but needs write"),
            (["get", "/locks/holders/old"], "but needs read"),
            (["create", "/elsewhere"], "needs write on /elsewhere"),
        ] {
            expect_failure(version, &command, needed)?;
        }
        version.ask(&["--context", "ops/context.toml", "get", "/locks/holders/old"])?;
    }
    Ok(())
}

fn expect_failure(version: &Version, command: &[&str], text: &str) -> Result<()> {
    let ran = version.run(command);
    let is_expected = ran.code == Some(1) && ran.stderr.contains(text);
    ensure!(is_expected, "this must fail with {text:?}: {ran}");
    Ok(())
}
