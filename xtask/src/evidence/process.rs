//! Runs a script whose processes end with this process, however that ends.

use std::fs::File;
use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};

use xtask::{GUESTS_BUILT, Result, without_package_variables};

use crate::{LOCAL_CLUSTER, PROGRAM};

/// Reads the id of a process group, and ends that group when the input closes. SIGINT comes first,
/// so that a check can end the further groups that it has started.
const WATCHDOG: &str = r#"read -r group || exit; read -r
kill -INT -- "-$group"
for _ in {1..50}; do kill -0 -- "-$group" || exit; sleep 0.1; done
kill -KILL -- "-$group""#;

pub(super) struct Script {
    shell: Child,
    watchdog: Child,
}

impl Script {
    /// Starts a script. The watchdog holds `lock` until the script's processes have ended.
    pub(super) fn start(
        script: &str,
        root: &Path,
        out: &Path,
        log: File,
        lock: &File,
    ) -> Result<Self> {
        let mut watchdog = Command::new("bash")
            .args(["-c", WATCHDOG])
            .stdin(Stdio::piped())
            .stdout(lock.try_clone()?)
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()?;
        // A job in the background inherits an ignored SIGINT.
        let shell = without_package_variables(Command::new("env"))
            .args(["--default-signal=INT", "bash", "-euo", "pipefail", "-c"])
            .args([&format!("out=$1; . .ci/env; {script}"), "bash"])
            .arg(out)
            .current_dir(root)
            // These could select the programs of another commit.
            .env_remove(PROGRAM)
            .env_remove(LOCAL_CLUSTER)
            .env_remove(GUESTS_BUILT)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .process_group(0)
            .spawn()?;
        let input = watchdog.stdin.as_mut().ok_or("the watchdog has no input")?;
        writeln!(input, "{}", shell.id())?;
        Ok(Self { shell, watchdog })
    }

    pub(super) fn status(&mut self) -> Result<Option<ExitStatus>> {
        Ok(self.shell.try_wait()?)
    }
}

impl Drop for Script {
    fn drop(&mut self) {
        drop(self.watchdog.stdin.take());
        let _ = self.shell.wait();
        let _ = self.watchdog.wait();
    }
}
