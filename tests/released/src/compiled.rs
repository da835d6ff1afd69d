//! The machine code of the plugins in a release's files.
//!
//! The recorded sessions have no clients, so they run out while their server runs. A server compiles
//! with a low priority, which takes minutes on a busy machine. So a server whose state no test reads
//! compiles the plugins beforehand, once for all tests of a release.

use std::fs::{self, File};
use std::path::Path;

use anyhow::{Context as _, Result};
use folkmoot_e2e::program;

use crate::{DATA, Opened, Release};

/// Puts the machine code into the data directory of a server that has not started yet.
pub fn provide(release: &Release, data: &Path) -> Result<()> {
    let folkmoot = program("folkmoot");
    let name = release.0.file_name().context("no name")?;
    let cache = folkmoot.with_file_name("released-plugins").join(name);
    let (code, stamp) = (cache.join("compiled"), cache.join("stamp"));
    fs::create_dir_all(&cache)?;
    // Tests can be threads or processes.
    let lock = File::create(cache.join("lock"))?;
    lock.lock()?;
    // Each build of the program must show that it compiles the release's components.
    let built = folkmoot.metadata()?.modified()?;
    let written = release.file("files.tar.xz").metadata()?.modified()?;
    let inputs = format!("{built:?} {written:?}");
    if fs::read_to_string(&stamp).ok().as_ref() != Some(&inputs) {
        if code.exists() {
            fs::remove_dir_all(&code)?;
        }
        compile(release, &code)?;
        fs::write(stamp, inputs)?;
    }
    copy_files(&code, &data.join("compiled"))
}

fn compile(release: &Release, code: &Path) -> Result<()> {
    let opened = Opened::start_in(release, release.unpack()?)?;
    let data = opened.folder.path().join(DATA);
    opened.cli.await_compiled(&data, &opened.server);
    opened.server.kill();
    copy_files(&data.join("compiled"), code)
}

fn copy_files(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        fs::copy(entry.path(), to.join(entry.file_name()))?;
    }
    Ok(())
}
