//! The projects of plugin authors. Those of all tests share their builds, so that the SDK is
//! compiled once.

use std::fs::{self, File};
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use crate::{Cli, PAUSE_MIN, Process, program};

/// The time limit for building everything that a plugin needs, on a busy machine.
pub const BUILD: Duration = Duration::from_secs(1200);

/// The line with which `plugin dev` ends each attempt to replace the plugin.
const WAITING: &str = "Waiting for changes.";

/// Returns an author whose intermediate build files are below `CARGO_TARGET_TMPDIR` of the test.
/// The results are in the directory `target` of each project.
#[must_use]
pub fn author(home: &Path, temporary: &str) -> Cli {
    Cli::at_home(home)
        .with(
            "CARGO_BUILD_BUILD_DIR",
            Path::new(temporary).join("projects"),
        )
        .with("CARGO_TARGET_DIR", "target")
}

/// Gives the SDK in a new project the modification time of the program that contains it. Cargo
/// then compiles the SDK again only if the program has changed.
pub fn share_sdk(project: &Path) {
    let program = fs::metadata(program("folkmoot")).and_then(|file| file.modified());
    let crates = project.join(".folkmoot/crates");
    if crates.is_dir() {
        set_modified(&crates, program.expect("a modification time"));
    }
}

fn set_modified(path: &Path, time: SystemTime) {
    if path.is_dir() {
        for entry in fs::read_dir(path).expect("a directory") {
            set_modified(&entry.expect("an entry").path(), time);
        }
    }
    let changed = File::open(path).and_then(|file| file.set_modified(time));
    changed.expect("a file of this user");
}

/// Waits until `plugin dev` has made this number of attempts to replace its plugin. Returns its
/// output during the last one.
pub fn attempt(dev: &mut Process, number: usize) -> String {
    let deadline = Instant::now() + BUILD;
    loop {
        let output = dev.stderr();
        let attempts: Vec<_> = output.split(WAITING).collect();
        if attempts.len() > number {
            return attempts[number - 1].to_owned();
        }
        assert!(
            !dev.has_ended() && Instant::now() < deadline,
            "`plugin dev` did not finish attempt {number}:\n{}",
            dev.stderr()
        );
        std::thread::sleep(PAUSE_MIN);
    }
}
