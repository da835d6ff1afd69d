//! The machine code of the plugins in a release's files.
//!
//! The recorded sessions have no clients, so they run out while their server runs. A server compiles
//! with a low priority, which takes minutes on a busy machine. So a server whose state no test reads
//! compiles the plugins beforehand, once for all tests of a release.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use folkmoot_e2e::{LOADING, program};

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
    let compiled = opened.folder.path().join(DATA).join("compiled");
    let plugins = opened.cli.ask(&["plugin", "list", "--timeout", "50"]);
    let plugins = plugins.as_array().context("no list of plugins")?.iter();
    let digests = plugins.map(|plugin| plugin.get("digest")?.as_str());
    let mut missing: BTreeSet<_> = digests.collect::<Option<_>>().context("no digest")?;
    let deadline = Instant::now() + LOADING;
    while !missing.is_empty() {
        ensure!(
            Instant::now() < deadline,
            "the server has not compiled {missing:?}:\n{}",
            opened.server.stderr()
        );
        std::thread::sleep(Duration::from_millis(100));
        for entry in fs::read_dir(&compiled)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            // The server writes the checksum last.
            if name.ends_with(".sum") && entry.metadata()?.len() > 0 {
                missing.retain(|digest| !name.starts_with(digest));
            }
        }
    }
    opened.server.kill();
    copy_files(&compiled, code)
}

fn copy_files(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        fs::copy(entry.path(), to.join(entry.file_name()))?;
    }
    Ok(())
}
